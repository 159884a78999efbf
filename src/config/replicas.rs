//! Chooses the replicas of a new topic. The brokers' default is one in Apache Kafka, so it is used only with a single broker.

use crate::cluster::{Replication, TopicInfo};

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Returns the replicas for a topic beside those of `found`, or `None` for the brokers' default.
///
/// Stopped brokers are not listed, but the replicas of the other topics still show them. A cluster in which these all have
/// more than three replicas may need that many.
pub(crate) fn default_replicas(found: &Replication) -> Option<i16> {
    let of_others = || found.replicas.iter().map(|(_, replicas)| *replicas);
    let usual = of_others().fold(found.brokers, usize::max).min(3);
    let replicas = usual.max(of_others().min().unwrap_or(0));
    i16::try_from(replicas).ok().filter(|replicas| *replicas > 1)
}

/// With three replicas, a write needs two. It then survives the loss of any broker, and one broker may be down.
pub(crate) fn replicate(topic: &mut TopicInfo, replicas: i16) {
    topic.replication_factor = replicas;
    if replicas == 3 && topic.configs.iter().all(|(name, _)| name != MIN_IN_SYNC) {
        topic.configs.push((MIN_IN_SYNC.to_owned(), "2".to_owned()));
    }
}
