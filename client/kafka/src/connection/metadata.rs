//! Cached cluster metadata: broker addresses, and the leader and leader epoch of each partition.
use std::{sync::Arc, time::Instant};

use kafka_protocol::{
    messages::{
        MetadataRequest, MetadataResponse, TopicName, metadata_request::MetadataRequestTopic,
        metadata_response::MetadataResponseTopic,
    },
    protocol::StrBytes,
};
use millstream_cluster::internal::codes::UNKNOWN_TOPIC_OR_PARTITION;
use rustc_hash::FxHashMap;
use uuid::Uuid;

use super::Address;

/// Version 4 can disable auto-creation, version 10 has topic IDs, and version 13 can demand a rebootstrap.
pub(crate) const VERSIONS: (i16, i16) = (4, 13);

/// The leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// `None` while the partition has no leader.
    pub(crate) node: Option<i32>,
    /// Increases with each leader change.
    pub(crate) epoch: i32,
}

/// The latest metadata of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    /// Changes when the topic is deleted and recreated.
    pub(crate) id: Uuid,
    /// Indexed by partition number.
    pub(crate) leaders: Vec<Leader>,
    /// Kafka's error code, or 0.
    pub(crate) error: i16,
    /// Since when every response has reported the topic as unknown. A new topic takes time to reach all brokers.
    pub(crate) unknown_since: Option<Instant>,
}

impl Topic {
    /// Returns whether the topic has no error and every partition has a leader.
    fn is_complete(&self) -> bool {
        self.error == 0 && self.leaders.iter().all(|leader| leader.node.is_some())
    }
}

/// The merged result of all Metadata responses.
#[derive(Default)]
pub(crate) struct Metadata {
    nodes: FxHashMap<i32, Address>,
    topics: FxHashMap<Arc<str>, Topic>,
}

impl Metadata {
    pub(crate) fn node(&self, node: i32) -> Option<&Address> {
        self.nodes.get(&node)
    }

    pub(crate) fn forget_nodes(&mut self) {
        self.nodes.clear();
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    pub(crate) fn remove_topic(&mut self, name: &str) {
        self.topics.remove(name);
    }

    /// Adds a broker that another response, such as a leader hint, has named.
    pub(crate) fn add_node(&mut self, node: i32, host: &str, port: i32) {
        if let Ok(port) = u16::try_from(port) {
            self.nodes.insert(node, (host.into(), port));
        }
    }

    pub(crate) fn update_nodes(&mut self, response: &MetadataResponse) {
        if !response.brokers.is_empty() {
            self.nodes.clear();
        }
        for broker in &response.brokers {
            self.add_node(broker.node_id.0, &broker.host, broker.port);
        }
    }

    /// Applies a Metadata response. Returns `false` if it is incomplete and must be refreshed soon.
    pub(crate) fn update(&mut self, response: &MetadataResponse, now: Instant) -> bool {
        self.update_nodes(response);
        let mut complete = !response.brokers.is_empty();
        for described in &response.topics {
            let Some(name) = &described.name else { continue };
            let previous = self.topics.get(&***name);
            let topic = topic(described, previous, now);
            complete &= topic.is_complete();
            self.topics.insert((&***name).into(), topic);
        }
        complete
    }
}

fn topic(described: &MetadataResponseTopic, previous: Option<&Topic>, now: Instant) -> Topic {
    let unknown = i32::from(described.error_code) == UNKNOWN_TOPIC_OR_PARTITION;
    let unknown_since = unknown.then(|| previous.and_then(|previous| previous.unknown_since).unwrap_or(now));
    if let (Some(previous), true) = (previous, described.partitions.is_empty() && described.error_code != 0) {
        return Topic {
            error: described.error_code,
            unknown_since,
            ..previous.clone()
        };
    }
    let previous = previous.filter(|previous| previous.id == described.topic_id);
    let no_leader = Leader { node: None, epoch: -1 };
    let mut leaders = vec![no_leader; described.partitions.len()];
    for partition in &described.partitions {
        let at = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
        let Some(leader) = leaders.get_mut(at) else { continue };
        *leader = Leader {
            node: Some(partition.leader_id.0).filter(|node| *node >= 0),
            epoch: partition.leader_epoch,
        };
        // The response may come from a broker with stale metadata, so keep the cached leader if its epoch is higher.
        if let Some(newer) = previous.and_then(|previous| previous.leaders.get(at))
            && newer.epoch > leader.epoch
        {
            *leader = *newer;
        }
    }
    Topic {
        id: described.topic_id,
        leaders,
        error: described.error_code,
        unknown_since,
    }
}

/// Builds a request for these topics that never creates them.
pub(crate) fn request<'a>(topics: impl IntoIterator<Item = &'a str>) -> MetadataRequest {
    let topic = |name| MetadataRequestTopic::default().with_name(Some(topic_name(name)));
    MetadataRequest::default()
        .with_topics(Some(topics.into_iter().map(topic).collect()))
        .with_allow_auto_topic_creation(false)
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_string()))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use kafka_protocol::{
        messages::{
            BrokerId, MetadataResponse, TopicName,
            metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
        },
        protocol::StrBytes,
    };
    use uuid::Uuid;

    use super::{Leader, Metadata};

    fn response(id: u128, leaders: &[(i32, i32)], error: i16) -> MetadataResponse {
        let partitions = leaders.iter().enumerate().map(|(index, (node, epoch))| {
            MetadataResponsePartition::default()
                .with_partition_index(index as i32)
                .with_leader_id(BrokerId(*node))
                .with_leader_epoch(*epoch)
        });
        let topic = MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
            .with_topic_id(Uuid::from_u128(id))
            .with_error_code(error)
            .with_partitions(partitions.collect());
        let broker = MetadataResponseBroker::default()
            .with_node_id(BrokerId(1))
            .with_host(StrBytes::from_static_str("h"))
            .with_port(9092);
        MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_topics(vec![topic])
    }

    fn leader(metadata: &Metadata) -> Leader {
        metadata.topic("t").unwrap().leaders[0]
    }

    #[test]
    fn stale_leader_is_ignored_unless_the_topic_id_changed() {
        let now = Instant::now();
        let mut metadata = Metadata::default();
        assert!(metadata.update(&response(7, &[(1, 5)], 0), now));
        assert!(metadata.update(&response(7, &[(2, 4)], 0), now));
        let first = Leader {
            node: Some(1),
            epoch: 5,
        };
        assert_eq!(leader(&metadata), first);
        assert!(metadata.update(&response(8, &[(2, 0)], 0), now));
        assert_eq!(
            leader(&metadata),
            Leader {
                node: Some(2),
                epoch: 0
            }
        );
        assert!(
            !metadata.update(&response(8, &[(-1, 1)], 0), now),
            "refreshed until there is a leader"
        );
        assert_eq!(leader(&metadata), Leader { node: None, epoch: 1 });
    }

    #[test]
    fn unknown_since_keeps_the_time_of_the_first_report() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut metadata = Metadata::default();
        assert!(!metadata.update(&response(0, &[], 3), now));
        assert!(!metadata.update(&response(0, &[], 3), later));
        assert_eq!(metadata.topic("t").unwrap().unknown_since, Some(now));
        assert!(metadata.update(&response(1, &[(1, 0)], 0), later));
        assert_eq!(metadata.topic("t").unwrap().unknown_since, None);
    }
}
