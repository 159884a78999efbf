//! Warns if the loss of one broker would lose state, as with the topics of an earlier release or `replication_factor(1)`.

use super::REQUEST_TIMEOUT;
use crate::{cluster::Admin, dsl::topology::Topology};

/// A one-time check for changelogs with a single replica.
pub(super) struct ReplicationCheck {
    /// The changelogs to check. Empty after the check.
    changelogs: Vec<String>,
}

impl ReplicationCheck {
    pub(super) fn new(topology: &Topology, application_id: &str) -> Self {
        let stores = topology.subtopologies().iter().flat_map(|s| &s.stores);
        let changelogs = stores.filter_map(|s| s.changelog.as_ref());
        Self {
            changelogs: changelogs.map(|t| t.full_name(application_id)).collect(),
        }
    }

    pub(super) fn check(&mut self, admin: &mut dyn Admin) {
        let changelogs = std::mem::take(&mut self.changelogs);
        if changelogs.is_empty() {
            return;
        }
        let unreplicated_topics = match admin.replication(&changelogs, REQUEST_TIMEOUT) {
            Ok(found) => {
                let is_exposed = |(_, replicas): &(String, usize)| *replicas == 1 && found.brokers > 1;
                Vec::from_iter(found.replicas.into_iter().filter(is_exposed).map(|(topic, _)| topic))
            }
            Err(error) => {
                tracing::debug!(%error, "could not look up the replication factor of changelogs");
                return;
            }
        };
        if !unreplicated_topics.is_empty() {
            tracing::warn!(
                "changelogs with one replica: {}. Losing one broker would lose state: give the topics more replicas \
                 with kafka-reassign-partitions",
                unreplicated_topics.join(", ")
            );
        }
    }
}
