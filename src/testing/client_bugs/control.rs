//! Injected bugs in offset commits and topic administration.

use std::time::Duration;

use super::offsets;
use crate::{
    cluster::{
        Admin, Isolation, QueryEndpoint, Replication, Result, TopicId, TopicInfo, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse, RequestId},
    },
    mutants::{Mutant, is_injected},
};

pub(super) struct BuggyGroup(pub(super) Box<dyn GroupClient>);

impl GroupClient for BuggyGroup {
    fn send(&mut self, request: GroupRequest) -> RequestId {
        self.0.send(match request {
            GroupRequest::CommitOffsets {
                identity,
                offsets: committed,
            } => GroupRequest::CommitOffsets {
                identity,
                offsets: offsets(&committed),
            },
            other => other,
        })
    }

    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)> {
        self.0.poll()
    }

    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>> {
        self.0.take_endpoints()
    }
}

pub(super) struct BuggyAdmin(pub(super) Box<dyn Admin>);

impl Admin for BuggyAdmin {
    fn cluster_id(&mut self, timeout: Duration) -> Result<Option<String>> {
        self.0.cluster_id(timeout)
    }

    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>> {
        self.0.topic_ids(topics, timeout)
    }

    fn topic_setting(&mut self, topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>> {
        self.0.topic_setting(topics, name, timeout)
    }

    fn topic_settings(&mut self, topic: &str, names: &[&str], timeout: Duration) -> Result<Vec<Option<String>>> {
        self.0.topic_settings(topic, names, timeout)
    }

    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>> {
        self.0.partition_counts(topics, timeout)
    }

    fn topics(&mut self, timeout: Duration) -> Result<Vec<String>> {
        self.0.topics(timeout)
    }

    fn partitions(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<TopicPartition>> {
        self.0.partitions(topics, timeout)
    }

    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> Result<()> {
        self.0.create_topics(topics, timeout)
    }

    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()> {
        self.0.delete_topics(topics, timeout)
    }

    fn offsets(
        &mut self,
        partitions: &[TopicPartition],
        isolation: Isolation,
        timeout: Duration,
    ) -> Result<Vec<(i64, i64)>> {
        self.0.offsets(partitions, isolation, timeout)
    }

    fn offsets_since(
        &mut self,
        partitions: &[TopicPartition],
        since_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        self.0.offsets_since(partitions, since_ms, timeout)
    }

    fn delete_records(&mut self, below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()> {
        let more = i64::from(is_injected(Mutant::PurgedTooMuch));
        let below: Vec<_> = below.iter().map(|(p, offset)| (p.clone(), offset + more)).collect();
        self.0.delete_records(&below, timeout)
    }

    fn set_topic_configs(&mut self, topic: &str, configs: &[(String, String)], timeout: Duration) -> Result<()> {
        self.0.set_topic_configs(topic, configs, timeout)
    }

    fn broker_setting(&mut self, name: &str, timeout: Duration) -> Result<Option<String>> {
        self.0.broker_setting(name, timeout)
    }

    fn replication(&mut self, topics: &[String], timeout: Duration) -> Result<Replication> {
        self.0.replication(topics, timeout)
    }
}
