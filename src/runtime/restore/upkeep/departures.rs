//! Aborts the open transactions of members that have left the group.
//!
//! Such a transaction blocks the restoration of its tasks and every reader of their output. The brokers end it only
//! after `transaction_timeout` and up to 10 s more, which would dominate a failover with a short session timeout.
//!
//! Initializing a producer with the same transactional ID ends it at once. That is always safe: a member that has
//! returned meanwhile is fenced, and recovers as after any lost transaction. It would be an abort for every quick restart,
//! though, so an ID without an open transaction is left alone.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::REQUEST_TIMEOUT;
use crate::{
    cluster::{
        self, GroupAdmin,
        internal::{Producer, ProducerConfig, Step, Waker},
    },
    dsl::internal::IntoOrdered,
    runtime::{
        Next,
        shared::{blueprint::Blueprint, ids::transactional_id_of},
    },
};

/// How often the epoch is compared. Only a change causes a request.
const INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Departures {
    blueprint: Arc<Blueprint>,
    client_id: String,
    waker: Arc<dyn Waker>,
    groups: Box<dyn GroupAdmin>,
    /// The transactional IDs of the group's members, as listed in `epoch`.
    members: BTreeSet<String>,
    epoch: Option<i32>,
    retry_at: Duration,
    /// The producers that are initializing, with their deadlines.
    fencing: Vec<(Box<dyn Producer>, Duration)>,
}

impl Departures {
    pub(super) fn new(b: &Arc<Blueprint>, client_id: &str, waker: Arc<dyn Waker>) -> cluster::Result<Option<Self>> {
        let group = &b.config.group;
        if !(group.avoids_pauses() || group.is_service || group.is_exact && group.session_timeout.is_some()) {
            return Ok(None);
        }
        let client_id = format!("{client_id}-failover");
        let groups = b.cluster.group_admin(&client_id)?;
        Ok(Some(Self {
            blueprint: b.clone(),
            client_id,
            waker,
            groups,
            members: BTreeSet::new(),
            epoch: None,
            retry_at: Duration::ZERO,
            fencing: Vec::new(),
        }))
    }

    pub(super) fn step(&mut self, now: Duration) -> Next {
        let epoch = self.blueprint.owners.assignment().epoch;
        if epoch.is_some() && epoch != self.epoch && self.retry_at <= now {
            match self.fence_departed(now) {
                Ok(()) => self.epoch = epoch,
                Err(error) if error.code == cluster::internal::codes::UNSUPPORTED_VERSION => {
                    tracing::warn!(
                        %error,
                        "the cluster does not describe its groups, so the open transaction of an instance that dies \
                         delays the others until its transaction_timeout"
                    );
                    self.retry_at = Duration::MAX;
                }
                Err(error) => {
                    tracing::debug!(%error, "could not look for members that have left the group; retrying");
                    self.retry_at = now + REQUEST_TIMEOUT * 2;
                }
            }
        }
        self.fencing
            .retain_mut(|(producer, deadline)| match producer.poll_init_transactions() {
                Ok(step) => matches!(step, Step::Pending) && now < *deadline,
                // Usually another instance was faster. Otherwise the transaction times out.
                Err(error) => {
                    tracing::debug!(%error, "could not fence a member that has left the group");
                    false
                }
            });
        Next::WaitUntil(now + INTERVAL)
    }

    fn fence_departed(&mut self, now: Duration) -> cluster::Result<()> {
        let Blueprint { config, cluster, .. } = &*self.blueprint;
        let group = self.groups.members(&config.application_id, REQUEST_TIMEOUT)?;
        let listed = group.iter().flat_map(|group| &group.members);
        let members = listed
            .filter_map(|member| transactional_id_of(config, &member.id))
            .into_set();
        for id in self.members.difference(&members) {
            if !self.groups.has_open_transaction(id, REQUEST_TIMEOUT).unwrap_or(true) {
                continue;
            }
            tracing::info!(
                transactional_id = id,
                "a member has left the group; ending its open transaction"
            );
            let settings = ProducerConfig::new(&self.client_id, Some(id), config.transaction_timeout);
            let producer = cluster.producer(&settings, self.waker.clone())?;
            self.fencing.push((producer, now + config.transaction_timeout));
        }
        self.members = members;
        Ok(())
    }
}
