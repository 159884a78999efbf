//! Automatic topic creation, which a metadata request triggers on brokers that allow it.
use std::time::Duration;

use millstream_cluster::Result;

use crate::connection::metadata::{self, topic_name};
use crate::pool::Pool;

/// The number of requests. A response does not show whether creation has begun, so the request is repeated.
const ATTEMPTS: u32 = 5;
const BACKOFF: Duration = Duration::from_millis(100);

/// Requests the automatic creation of the topics, and returns those that still have no partitions.
pub(super) async fn request(pool: &mut Pool, mut missing: Vec<String>) -> Result<Vec<String>> {
    for attempt in 0..ATTEMPTS {
        if missing.is_empty() {
            break;
        }
        tokio::time::sleep(BACKOFF * attempt).await;
        let request = metadata::request(missing.iter().map(String::as_str));
        let response = pool
            .request_metadata(request.with_allow_auto_topic_creation(true))
            .await?;
        for found in response.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
            missing.retain(|name| found.name != Some(topic_name(name)));
        }
    }
    Ok(missing)
}
