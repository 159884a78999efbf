//! Requests the creation of missing output topics at start-up.
//!
//! Producers do not request automatic topic creation, because it would recreate a deleted changelog without compaction.
use std::time::Duration;

use crate::{cluster::Admin, dsl::engine::Topology, runtime::shared::topology::external_names};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the brokers to create missing output topics. A failure is only logged, because the topic may never be written.
pub(crate) fn request(topology: &Topology, admin: &mut dyn Admin) {
    let sinks = topology.subtopologies().iter().flat_map(|s| &s.sinks);
    let mut topics: Vec<String> = external_names(sinks).collect();
    topics.extend(topology.dead_letter_topics().iter().map(|(topic, _)| topic.to_string()));
    topics.sort();
    topics.dedup();
    if topics.is_empty() {
        return;
    }
    match admin.auto_create_topics(&topics, TIMEOUT) {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => tracing::warn!(
            topics = missing.join(", "),
            "output topics are missing or not authorized; create them, or their first record stops the application"
        ),
        Err(error) => tracing::warn!(%error, "could not check that the output topics exist"),
    }
}
