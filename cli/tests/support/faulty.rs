//! A cluster that fails one of the mutating requests.
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
    time::Duration,
};

use millstream::{
    cluster::{Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, OffsetToCommit, Result, memory::MemoryCluster},
    internal::cluster::{
        ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker,
        codes::UNSTABLE_OFFSET_COMMIT,
    },
};

use super::forwarding::{AdminWrapper, Forwarding, GroupAdminWrapper};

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
        Ok(Box::new(Forwarding(FaultyClient(
            self.clone(),
            self.cluster.admin(client_id)?,
        ))))
    }
    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        let admin = self.cluster.group_admin(client_id)?;
        Ok(Box::new(Forwarding(FaultyClient(self.clone(), admin))))
    }
    fn classic_member(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.cluster.classic_member(client, group, waker)
    }
}

impl GroupAdminWrapper for FaultyClient<dyn GroupAdmin> {
    fn inner(&self) -> &dyn GroupAdmin {
        &*self.1
    }
    fn inner_mut(&mut self) -> &mut dyn GroupAdmin {
        &mut *self.1
    }
    fn committed(&mut self, group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>> {
        match self.0.is_committing {
            true => Err(ClusterError::new(ErrorClass::Retry, UNSTABLE_OFFSET_COMMIT, "unstable")),
            false => self.1.committed(group, timeout),
        }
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

impl AdminWrapper for FaultyClient<dyn Admin> {
    fn inner(&self) -> &dyn Admin {
        &*self.1
    }
    fn inner_mut(&mut self) -> &mut dyn Admin {
        &mut *self.1
    }
    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()> {
        let Self(faulty, admin) = self;
        faulty.change(|| admin.delete_topics(topics, timeout))
    }
}
