//! A cluster whose producers fail permanently after a number of requests, which simulates a killed process.
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use millstream::{
    cluster::{Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, OffsetToCommit, Result, memory::MemoryCluster},
    internal::cluster::{
        ClassicMember, Consumer, ConsumerConfig, GroupClient, GroupIdentity, Producer, ProducerConfig, ProducerRecord,
        Sent, Step, TopicHandle, Waker,
    },
};

use crate::forwarding::{Forwarding, ProducerWrapper};

/// Decides when the simulated crash happens. Each record and each commit uses up one unit of `remaining_requests`.
#[derive(Default)]
pub(super) struct CrashTrigger {
    pub(super) remaining_requests: AtomicI64,
    /// Whether requests count against the budget. It is set when the key migration starts to move rows of the store
    /// `counts` to other partitions.
    pub(super) is_armed: AtomicBool,
    /// If not 0, the crash happens once a task that reads `clicks` has committed this phase of moving its rows.
    pub(super) phase: AtomicI64,
}

impl CrashTrigger {
    pub(super) fn has_crashed(&self) -> bool {
        self.remaining_requests.load(SeqCst) < 0
    }

    fn spend(&self, requests: i64) -> Result<()> {
        self.remaining_requests
            .fetch_sub(requests * i64::from(self.is_armed.load(SeqCst)), SeqCst);
        match self.has_crashed() {
            true => Err(ClusterError::new(ErrorClass::Fatal, 0, "crashed")),
            false => Ok(()),
        }
    }
}

pub(super) struct CrashingCluster(pub(super) MemoryCluster, pub(super) Arc<CrashTrigger>);

impl Cluster for CrashingCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.0.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        Ok(Box::new(Forwarding(CrashingProducer {
            inner: self.0.producer(config, waker)?,
            trigger: self.1.clone(),
            cluster: self.0.clone(),
            counts: None,
        })))
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        self.0.group(client_id, group_id, waker)
    }
    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.0.classic_member(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        self.0.admin(client_id)
    }
    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        self.0.group_admin(client_id)
    }
}

struct CrashingProducer {
    inner: Box<dyn Producer>,
    trigger: Arc<CrashTrigger>,
    cluster: MemoryCluster,
    counts: Option<TopicHandle>,
}

impl CrashingProducer {
    fn has_reached(&self, phase: i64) -> bool {
        let entry = [&b"millstream-move"[..], &phase.to_be_bytes()].concat();
        let mut offsets = self.cluster.committed_offsets("keys").into_iter();
        offsets.any(|offset| {
            let metadata = STANDARD.decode(offset.metadata).unwrap();
            &*offset.partition.topic == "keys-clicks-repartition"
                && metadata.windows(entry.len()).any(|bytes| bytes == entry)
        })
    }
}

impl ProducerWrapper for CrashingProducer {
    fn inner(&self) -> &dyn Producer {
        &*self.inner
    }
    fn inner_mut(&mut self) -> &mut dyn Producer {
        &mut *self.inner
    }
    fn topic(&mut self, name: &str) -> Result<TopicHandle> {
        let handle = self.inner.topic(name)?;
        self.counts = self.counts.or((name == "keys-counts-changelog").then_some(handle));
        Ok(handle)
    }
    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent> {
        let is_staged = record.key.and_then(millstream::internal::state::unstaged).is_some();
        self.trigger
            .is_armed
            .fetch_or(is_staged && Some(record.topic) == self.counts, SeqCst);
        if let Err(crash) = self.trigger.spend(1) {
            // Flush first, so that the records before this one reach the brokers.
            while matches!(self.inner.poll_flush(), Ok(Step::Pending)) {}
            return Err(crash);
        }
        self.inner.send(record)
    }
    fn serve(&mut self) -> Result<()> {
        let phase = self.trigger.phase.load(SeqCst);
        if phase > 0 && self.has_reached(phase) {
            self.trigger.remaining_requests.store(-1, SeqCst);
        }
        self.trigger.spend(0).and_then(|()| self.inner.serve())
    }
    fn poll_flush(&mut self) -> Result<Step<()>> {
        self.trigger.spend(0).and_then(|()| self.inner.poll_flush())
    }
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>> {
        self.trigger.spend(0)?;
        let step = self.inner.poll_commit(offsets, group)?;
        // A crash here leaves the local state behind the commit.
        self.trigger.spend(i64::from(matches!(step, Step::Done(()))))?;
        Ok(step)
    }
}
