//! Scheduled events: added partitions, temporarily revoked ACLs, and network partitions during a commit.

use super::{
    random::Random,
    run::{MS, SECOND, micros},
    simulator::Plan,
};
use crate::cluster::internal::codes::*;
use crate::cluster::{ClusterError, memory::RequestKind};

/// Mixed into the seed, so that this random sequence differs from that of the faults.
const SEED_SALT: u64 = 0x6a09_e667_f3bc_c908;

#[derive(Clone, Debug)]
pub(super) enum Change {
    /// The topic grows to this partition count.
    Grow { topic: String, partitions: i32 },
    /// The permission is denied to all clients until this time.
    Deny { permission: Permission, until_us: u64 },
    /// The instance becomes unreachable for this long at its next commit.
    CutOffCommit { instance: usize, for_us: u64 },
}

/// A permission that an authorizer can deny.
#[derive(Clone, Copy, Debug)]
pub(super) enum Permission {
    Group,
    Topics,
    Transactions,
}

impl Permission {
    const ALL: [Self; 3] = [Self::Group, Self::Topics, Self::Transactions];

    pub(super) fn error_code(self, kind: RequestKind) -> Option<i32> {
        use RequestKind as R;
        match (self, kind) {
            (Self::Group, R::Heartbeat | R::CommitOffsets | R::FetchOffsets | R::DescribeMember) => {
                Some(GROUP_AUTHORIZATION_FAILED)
            }
            (Self::Topics, R::Produce | R::AddPartition) => Some(TOPIC_AUTHORIZATION_FAILED),
            (Self::Transactions, R::InitProducerId | R::AddOffsets | R::EndTransaction) => {
                Some(TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
            }
            _ => None,
        }
    }
}

/// Returns whether an instance failed with an authorization error. It is then restarted, as a supervisor would do.
pub(super) fn is_denial(error: &crate::Error) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(next) = cause {
        if let Some(ClusterError { code, .. }) = next.downcast_ref() {
            return is_denied(*code);
        }
        cause = next.source();
    }
    false
}

pub(super) fn is_denied(code: i32) -> bool {
    [
        GROUP_AUTHORIZATION_FAILED,
        TOPIC_AUTHORIZATION_FAILED,
        TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ]
    .contains(&code)
}

/// The pending events with their times in microseconds. The next event is last.
pub(super) struct Changes {
    pending: Vec<(u64, Change)>,
}

impl Changes {
    pub(super) fn draw(plan: &Plan, seed: u64) -> Self {
        let mut random = Random::new(seed ^ SEED_SALT);
        let fault_period_us = micros(plan.fault_period);
        let mut pending = Vec::new();
        for name in &plan.growing {
            let partitions = plan.topics.iter().find(|(topic, _)| topic == name).map_or(0, |t| t.1);
            let more = i32::try_from(random.between(1, 3)).unwrap_or(1);
            let change = Change::Grow {
                topic: name.clone(),
                partitions: partitions + more,
            };
            pending.push((random.between(0, fault_period_us), change));
        }
        for _ in 0..if plan.denials { random.between(1, 2) } else { 0 } {
            let at = random.between(0, fault_period_us);
            if let Some(permission) = random.pick(&Permission::ALL).copied() {
                let until_us = at + random.log_uniform(20 * MS, 10 * SECOND);
                pending.push((at, Change::Deny { permission, until_us }));
            }
        }
        if plan.cut_off_commits {
            let instance = random.next_below(plan.instances);
            // Long enough for the transaction to time out and another instance to repeat the work.
            let for_us = random.between(12 * SECOND, 25 * SECOND);
            pending.push((
                random.between(0, fault_period_us / 2),
                Change::CutOffCommit { instance, for_us },
            ));
        }
        pending.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        Self { pending }
    }

    pub(super) fn next_us(&self) -> u64 {
        self.pending.last().map_or(u64::MAX, |(at, _)| *at)
    }

    pub(super) fn take_due(&mut self, now_us: u64) -> Option<Change> {
        self.pending.pop_if(|(at, _)| *at <= now_us).map(|(_, change)| change)
    }

    /// Cancels all pending events.
    pub(super) fn end(&mut self) {
        self.pending.clear();
    }
}
