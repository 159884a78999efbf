//! A cluster that fails one of the mutating requests.
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use millstream::cluster::{
    Admin, Cluster, ClusterError, Consumer, ConsumerConfig, ErrorClass, GroupAdmin, GroupClient, GroupDescription,
    GroupMembers, Isolation, OffsetToCommit, Producer, ProducerConfig, Result, TopicInfo, TopicPartition, Waker,
    codes::UNSTABLE_OFFSET_COMMIT, memory::MemoryCluster,
};

/// Lets the first `remaining_successes` offset commits and group or topic deletions succeed, and fails all later ones.
#[derive(Clone)]
pub struct Faulty {
    pub cluster: MemoryCluster,
    pub remaining_successes: Arc<AtomicI64>,
    /// Whether the failing request takes effect and only its response is lost.
    pub takes_effect: bool,
    /// Whether an open transaction always has a pending offset.
    pub is_committing: bool,
}

impl Faulty {
    fn change(&self, change: impl FnOnce() -> Result<()>) -> Result<()> {
        let should_fail = self.remaining_successes.fetch_sub(1, SeqCst) <= 0;
        if !should_fail || self.takes_effect {
            change()?;
        }
        if !should_fail {
            return Ok(());
        }
        Err(ClusterError::new(ErrorClass::Fatal, 0, "broken off"))
    }
}

struct FaultyClient<T: ?Sized>(Faulty, Box<T>);

impl Cluster for Faulty {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.cluster.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        self.cluster.producer(config, waker)
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        self.cluster.group(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        Ok(Box::new(FaultyClient(self.clone(), self.cluster.admin(client_id)?)))
    }
    fn group_admin(&self, client_id: &str) -> Result<Option<Box<dyn GroupAdmin>>> {
        let admin = self.cluster.group_admin(client_id)?;
        Ok(admin.map(|admin| Box::new(FaultyClient(self.clone(), admin)) as Box<dyn GroupAdmin>))
    }
}

impl GroupAdmin for FaultyClient<dyn GroupAdmin> {
    fn describe(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupDescription>> {
        self.1.describe(group, timeout)
    }
    fn members(&mut self, group: &str, timeout: Duration) -> Result<Option<GroupMembers>> {
        self.1.members(group, timeout)
    }
    fn committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        match self.0.is_committing {
            true => Err(ClusterError::new(ErrorClass::Retry, UNSTABLE_OFFSET_COMMIT, "unstable")),
            false => self.1.committed(group, timeout),
        }
    }
    fn last_committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        self.1.last_committed(group, timeout)
    }
    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> Result<()> {
        let Self(faulty, admin) = self;
        faulty.change(|| admin.commit(group, offsets, timeout))
    }
    fn delete(&mut self, group: &str, timeout: Duration) -> Result<()> {
        let Self(faulty, admin) = self;
        faulty.change(|| admin.delete(group, timeout))
    }
}

impl Admin for FaultyClient<dyn Admin> {
    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>> {
        self.1.partition_counts(topics, timeout)
    }
    fn topics(&mut self, timeout: Duration) -> Result<Vec<String>> {
        self.1.topics(timeout)
    }
    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> Result<()> {
        self.1.create_topics(topics, timeout)
    }
    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()> {
        let Self(faulty, admin) = self;
        faulty.change(|| admin.delete_topics(topics, timeout))
    }
    fn offsets(
        &mut self,
        partitions: &[TopicPartition],
        isolation: Isolation,
        timeout: Duration,
    ) -> Result<Vec<(i64, i64)>> {
        self.1.offsets(partitions, isolation, timeout)
    }
    fn offsets_since(
        &mut self,
        partitions: &[TopicPartition],
        since_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>> {
        self.1.offsets_since(partitions, since_ms, timeout)
    }
    fn delete_records(&mut self, below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()> {
        self.1.delete_records(below, timeout)
    }
}
