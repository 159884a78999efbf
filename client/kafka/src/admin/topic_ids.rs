//! Topic IDs (KIP-516) from Metadata.
use kafka_protocol::messages::MetadataResponse;
use millstream_cluster::{Result, TopicId};

use crate::{
    connection::errors::malformed,
    pool::{
        Pool,
        errors::{Call, broker_error},
    },
};

/// Returns the ID of a topic, or `None` if the broker has no IDs. Fails if the topic does not exist.
pub(crate) fn find(metadata: &MetadataResponse, topic: &str) -> Result<Option<TopicId>> {
    let mut topics = metadata.topics.iter();
    let found = topics.find(|found| found.name.as_ref().is_some_and(|name| **name == *topic));
    let found = found.ok_or_else(|| malformed("Metadata"))?;
    match found.error_code {
        0 => Ok(TopicId::new(found.topic_id.as_u128())),
        code => Err(broker_error(
            Call::DescribeTopics,
            code,
            &format!("topic {topic}"),
            None,
        )),
    }
}

/// Returns the IDs in the order of `topics`, with `None` also for a topic that does not exist.
pub(crate) async fn all(pool: &mut Pool, topics: &[String]) -> Result<Vec<Option<TopicId>>> {
    let metadata = pool.metadata(topics.iter().map(String::as_str)).await?;
    let ids = topics.iter().map(|topic| match find(&metadata, topic) {
        Err(error) if error.is_unknown_topic() => Ok(None),
        id => id,
    });
    ids.collect()
}
