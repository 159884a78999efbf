//! Client bugs for mutation tests, injected between the runtime and the cluster without changing either.
//!
//! Bugs inside the runtime are in `mutants`. [`Mutant`] lists both kinds.

mod control;
mod records;

use std::sync::Arc;

use self::{
    control::{BuggyAdmin, BuggyGroup},
    records::{BuggyConsumer, BuggyProducer},
};
use crate::{
    cluster::{
        Admin, Cluster, GroupAdmin, Isolation, OffsetToCommit, Result,
        internal::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker},
    },
    mutants::{Mutant, is_injected},
};

/// A cluster whose clients exhibit the injected bug, if any.
pub struct Mistaken<C> {
    cluster: C,
}
millstream_dsl::internal::opaque_debug!(Mistaken<C>);

impl<C: Cluster> Mistaken<C> {
    /// Wraps a cluster.
    pub fn new(cluster: C) -> Self {
        Self { cluster }
    }
}

impl<C: Cluster> Cluster for Mistaken<C> {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        let config = with_injected_bug(config);
        Ok(BuggyConsumer::wrap_if_restoring(
            self.cluster.consumer(&config, waker)?,
            &config,
        ))
    }

    fn consumer_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        let config = with_injected_bug(config);
        let consumer = self.cluster.consumer_of(group_id, &config, waker)?;
        Ok(BuggyConsumer::wrap_if_restoring(consumer, &config))
    }

    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        Ok(Box::new(BuggyProducer(self.cluster.producer(config, waker)?)))
    }

    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        Ok(Box::new(BuggyGroup(self.cluster.group(client_id, group_id, waker)?)))
    }

    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.cluster.classic_member(client_id, group_id, waker)
    }

    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        Ok(Box::new(BuggyAdmin(self.cluster.admin(client_id)?)))
    }

    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        self.cluster.group_admin(client_id)
    }
}

fn is_for_restore(config: &ConsumerConfig) -> bool {
    config.client_id.ends_with("-restore-consumer")
}

fn with_injected_bug(config: &ConsumerConfig) -> ConsumerConfig {
    let mut config = config.clone();
    if is_for_restore(&config) && is_injected(Mutant::RestoreUncommitted) {
        config.isolation = Isolation::ReadUncommitted;
    }
    config
}

/// Shifts the offsets up or down by one if that bug is injected.
fn offsets(offsets: &[OffsetToCommit]) -> Vec<OffsetToCommit> {
    let shift = i64::from(is_injected(Mutant::OffsetTooHigh)) - i64::from(is_injected(Mutant::OffsetTooLow));
    let moved = |offset: &OffsetToCommit| OffsetToCommit {
        offset: offset.offset + shift,
        ..offset.clone()
    };
    offsets.iter().map(moved).collect()
}
