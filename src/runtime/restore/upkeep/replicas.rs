//! Warns if the loss of one broker would lose state.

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
        let unreplicated_topics = match admin.single_replicas(&changelogs, REQUEST_TIMEOUT) {
            Ok(unreplicated_topics) => unreplicated_topics,
            Err(error) => {
                tracing::debug!(%error, "could not look up the replication factor of changelogs");
                return;
            }
        };
        if !unreplicated_topics.is_empty() {
            tracing::warn!(
                "changelogs with one replica: {}. Losing one broker would lose state: set replication_factor before \
                 the first start, or give the topics more replicas with kafka-reassign-partitions",
                unreplicated_topics.join(", ")
            );
        }
    }
}
