//! The admin client: manages topics, lists offsets and deletes records.
use std::time::Duration;

use millstream_cluster::{Admin, Isolation, Replication, Result, TopicId, TopicInfo, TopicPartition};

use crate::{broker::Broker, dispatch::MemoryCluster, request_kind::RequestKind};

/// Administers topics, and also groups (see the module `group_admin`).
pub(crate) struct MemoryAdmin(pub(crate) MemoryCluster);

impl MemoryAdmin {
    /// Runs `work` on the broker as one admin request.
    pub(crate) fn request<T>(&self, work: impl FnOnce(&mut Broker) -> Result<T>) -> Result<T> {
        self.0.dispatch(RequestKind::Admin, work)
    }
}

impl Admin for MemoryAdmin {
    fn cluster_id(&mut self, _timeout: Duration) -> Result<Option<String>> {
        Ok(Some(self.0.id().to_owned()))
    }

    fn topic_ids(&mut self, topics: &[String], _timeout: Duration) -> Result<Vec<Option<TopicId>>> {
        self.request(|broker| Ok(topics.iter().map(|name| broker.topics.id(name)).collect()))
    }

    fn topic_setting(&mut self, topics: &[String], name: &str, _timeout: Duration) -> Result<Vec<Option<String>>> {
        self.request(|broker| Ok(topics.iter().map(|topic| broker.topics.setting(topic, name)).collect()))
    }

    fn topic_settings(&mut self, topic: &str, names: &[&str], _timeout: Duration) -> Result<Vec<Option<String>>> {
        self.request(|broker| Ok(names.iter().map(|name| broker.topics.setting(topic, name)).collect()))
    }

    fn partition_counts(&mut self, topics: &[String], _timeout: Duration) -> Result<Vec<(String, i32)>> {
        self.request(|broker| {
            let count = |name: &String| Some((name.clone(), broker.topics.get(name)?.partitions.len() as i32));
            Ok(topics.iter().filter_map(count).collect())
        })
    }

    fn broker_setting(&mut self, name: &str, _timeout: Duration) -> Result<Option<String>> {
        self.request(|_| {
            Ok((name == "offset.metadata.max.bytes").then(|| crate::groups::MAX_METADATA_BYTES.to_string()))
        })
    }

    fn replication(&mut self, topics: &[String], _timeout: Duration) -> Result<Replication> {
        self.request(|broker| {
            let replicas = |name: &String| Some((name.clone(), broker.topics.get(name)?.replicas));
            Ok(Replication {
                brokers: broker.config.brokers,
                replicas: topics.iter().filter_map(replicas).collect(),
            })
        })
    }

    fn topics(&mut self, _timeout: Duration) -> Result<Vec<String>> {
        self.request(|broker| Ok(broker.topics.names()))
    }

    /// Tries every topic, and reports the first failure.
    fn create_topics(&mut self, topics: &[TopicInfo], _timeout: Duration) -> Result<()> {
        self.request(|broker| {
            let default = broker.config.default_partitions;
            let outcomes: Vec<Result<()>> = topics.iter().map(|info| broker.topics.create(info, default)).collect();
            outcomes.into_iter().collect()
        })
    }

    /// Tries every topic, and reports the first failure.
    fn delete_topics(&mut self, topics: &[String], _timeout: Duration) -> Result<()> {
        self.request(|broker| {
            let outcomes: Vec<Result<()>> = topics.iter().map(|name| broker.topics.delete(name)).collect();
            outcomes.into_iter().collect()
        })
    }

    fn offsets(
        &mut self,
        partitions: &[TopicPartition],
        isolation: Isolation,
        _timeout: Duration,
    ) -> Result<Vec<(i64, i64)>> {
        self.request(|broker| partitions.iter().map(|p| broker.offsets(p, isolation)).collect())
    }

    fn offsets_since(
        &mut self,
        partitions: &[TopicPartition],
        since_ms: i64,
        _timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        self.request(|broker| {
            let find = |partition| Ok(broker.topics.log(partition)?.first_offset_since(since_ms));
            partitions.iter().map(find).collect()
        })
    }

    fn set_topic_configs(&mut self, topic: &str, configs: &[(String, String)], _timeout: Duration) -> Result<()> {
        self.request(|broker| broker.topics.configure(topic, configs))
    }

    fn delete_records(&mut self, below: &[(TopicPartition, i64)], _timeout: Duration) -> Result<()> {
        self.request(|broker| {
            for (partition, offset) in below {
                let (log, _) = broker.topics.log_mut(partition)?;
                log.delete_below(*offset).map_err(|error| error.at(partition.clone()))?;
            }
            Ok(())
        })
    }
}
