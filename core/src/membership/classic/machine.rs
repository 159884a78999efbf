//! The state of a classic group member, and the interface for its driver.
//!
//! The *driver* is the caller, which sends the requests and opens and closes the tasks. A *plan* is the assignment that
//! the leader computes. A JoinGroup request *claims* the tasks that it reports as owned.
use super::{ClassicAction, ClassicConfig, Response};
use crate::{
    cluster::{
        ClusterError, ErrorClass,
        internal::{GroupIdentity, TaskLists, classic::JoinedGroup},
    },
    membership::{Timing, tasks},
};

/// How long the leader retries computing an assignment. Other members cannot commit meanwhile, and some abort their
/// transaction after five seconds.
const PLAN_TIMEOUT_MS: i64 = 3_000;

/// The member's stage in the group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Sending `JoinGroup`.
    Joining,
    /// Computing the assignment as the leader.
    Planning,
    /// Sending `SyncGroup`.
    Syncing,
    /// Sending heartbeats.
    Stable,
    /// Left or failed.
    Finished,
}

/// The action that the driver has not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    Nothing,
    /// Commit and close these tasks.
    Revoke(TaskLists),
    /// Open these tasks. The driver may already have done so.
    Assign(TaskLists),
    /// Drop all tasks. A join must wait for this, or it would claim lost tasks or immediately get them back.
    Drop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestKind {
    Join,
    Sync,
    Heartbeat,
    Leave,
}

/// A request that awaits its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlight {
    pub(super) kind: RequestKind,
    pub(super) since_ms: i64,
    /// Whether the request belongs to a membership that has since ended.
    pub(super) outdated: bool,
}

/// An assignment that the leader is computing.
#[derive(Debug)]
pub(super) struct Planning {
    pub(super) group: JoinedGroup,
    since_ms: i64,
    failures: u32,
    pub(super) retry_at_ms: i64,
}

/// A member of a classic group. It is driven like [`Membership`](crate::membership::Membership).
#[derive(Debug)]
pub struct ClassicMembership {
    pub(super) config: ClassicConfig,
    pub(super) phase: Phase,
    /// The member ID that the broker assigned; empty if not a member.
    pub(super) member_id: String,
    /// The generation of the last join response, or -1.
    pub(super) generation: i32,
    pub(super) protocol: String,
    pub(super) is_leader: bool,
    pub(super) planning: Option<Planning>,
    /// The leader's assignments for the next `SyncGroup`.
    pub(super) assignments: Vec<(String, Vec<u8>)>,

    pub(super) pending: Pending,
    /// The tasks that the driver last acknowledged.
    pub(super) owned: TaskLists,
    /// The last assignment, and its generation.
    pub(super) target: TaskLists,
    pub(super) target_generation: i32,
    /// When a join last failed without a response, since the last assignment. That join may still reach the broker.
    pub(super) abandoned_join_ms: Option<i64>,
    /// When a join failed without a response before the last assignment. That join claims an outdated set of tasks.
    pub(super) outdated_join_ms: Option<i64>,
    /// Set if the coordinator has accepted an outdated join in place of the current join. The leader may then have
    /// reassigned this member's tasks. The value is the generation in which this member received those tasks.
    pub(super) superseded_generation: Option<i32>,
    /// The tasks that the last join reported as owned. No other member gets them until a later join omits them.
    pub(super) claimed: TaskLists,
    /// Whether the group is waiting for a claimed task, so that the member must rejoin once it is revoked.
    pub(super) handover_pending: bool,
    /// Whether to rejoin as soon as no action is pending.
    pub(super) rejoin_requested: bool,
    pub(super) join_again_ms: i64,

    pub(super) in_flight: Option<InFlight>,
    pub(super) next_request_ms: i64,
    pub(super) failures: u32,
    /// FENCED_INSTANCE_ID is not fatal for a request sent before this time. The member's own earlier join may cause it.
    pub(super) self_fencing_until_ms: i64,
    /// The last two times that the member was fenced.
    pub(super) fenced_ms: [i64; 2],
    /// The number of consecutive assignments that omitted this member.
    pub(super) omissions: u32,
    /// The last time that the coordinator is known to have renewed the session.
    pub(super) session_renewed_ms: i64,
    /// Whether a session timeout has passed since then.
    pub(super) is_unconfirmed: bool,
    /// When the member was first rejected because the group has members of another protocol.
    pub(super) rejected_since_ms: Option<i64>,

    pub(super) leaving: bool,
    /// When a rebalance began waiting for this member to leave.
    pub(super) blocking_since_ms: Option<i64>,
    /// When the first leave was sent.
    pub(super) leave_since_ms: Option<i64>,
    pub(super) failure: Option<ClusterError>,
}

impl ClassicMembership {
    /// Creates a member. The first `step` returns the join request.
    pub fn new(config: ClassicConfig) -> Self {
        Self {
            config,
            phase: Phase::Joining,
            member_id: String::new(),
            generation: -1,
            protocol: String::new(),
            is_leader: false,
            planning: None,
            assignments: Vec::new(),
            pending: Pending::Nothing,
            owned: TaskLists::default(),
            target: TaskLists::default(),
            target_generation: -1,
            abandoned_join_ms: None,
            outdated_join_ms: None,
            superseded_generation: None,
            claimed: TaskLists::default(),
            handover_pending: false,
            rejoin_requested: false,
            join_again_ms: i64::MAX,
            in_flight: None,
            next_request_ms: i64::MIN,
            failures: 0,
            self_fencing_until_ms: i64::MIN,
            fenced_ms: [i64::MIN; 2],
            omissions: 0,
            session_renewed_ms: i64::MIN,
            is_unconfirmed: false,
            rejected_since_ms: None,
            leaving: false,
            blocking_since_ms: None,
            leave_since_ms: None,
            failure: None,
        }
    }

    /// Advances the state machine. `response` is the result of the last request, once it is known.
    pub fn step(&mut self, now_ms: i64, response: Option<Result<Response, ClusterError>>) -> Vec<ClassicAction> {
        let mut actions = Vec::new();
        if let Some(response) = response
            && let Some(request) = self.in_flight.take()
            && self.phase != Phase::Finished
            && !request.outdated
        {
            match response {
                Ok(response) => self.on_response(now_ms, request, response, &mut actions),
                Err(error) => self.on_error(now_ms, request, error, &mut actions),
            }
        }
        // The session may have expired. But if the coordinator was down, its successor starts a new one.
        self.is_unconfirmed |= now_ms >= self.session_end_ms();
        if self.is_unconfirmed && self.leaving && self.phase != Phase::Finished {
            self.lose_membership(now_ms, &mut actions);
        }
        self.reconcile(&mut actions);
        self.send_next_request(now_ms, &mut actions);
        actions
    }

    /// Reports the result of [`ClassicAction::Plan`]: an assignment for each member ID. A result that omits a member is
    /// ignored. Call `step` soon after.
    ///
    /// After a retriable error the plan is requested again. A rejoin would cost another rebalance, and yield the same
    /// subscriptions. If the errors persist, the leader rejoins anyway. That lets the other members commit between the
    /// two rebalances, and it keeps the coordinator from removing the leader for an overdue SyncGroup.
    pub fn planned(&mut self, now_ms: i64, generation: i32, plan: Result<Vec<(String, Vec<u8>)>, ClusterError>) {
        let current = self.phase == Phase::Planning && generation == self.generation;
        let Some(planning) = self.planning.as_mut().filter(|_| current) else {
            return;
        };
        match plan {
            // A new coordinator can reuse a generation number for a different set of members. Ignore a plan for the
            // earlier set, because the additional members may own tasks.
            Ok(assignments) if !covers_all_members(&assignments, &planning.group) => {}
            Ok(assignments) => {
                self.assignments = assignments;
                self.planning = None;
                self.phase = Phase::Syncing;
                self.next_request_ms = now_ms;
            }
            Err(error) if matches!(error.class, ErrorClass::Retry | ErrorClass::Unknown) => {
                planning.failures += 1;
                planning.retry_at_ms = now_ms + Timing::default().retry_ms(planning.failures);
                if now_ms >= planning.since_ms + PLAN_TIMEOUT_MS {
                    self.join_at(now_ms);
                }
            }
            Err(error) => self.fail(error),
        }
    }

    /// Reports that the driver has completed its actions and owns exactly these tasks. Call `step` soon after.
    pub fn acknowledge(&mut self, owned: TaskLists) {
        self.owned = tasks::normalized(owned);
        let done = match &self.pending {
            Pending::Nothing => true,
            Pending::Revoke(lists) => tasks::difference(lists, &self.owned) == *lists,
            Pending::Assign(lists) => tasks::is_empty(&tasks::difference(lists, &self.owned)),
            Pending::Drop => tasks::is_empty(&self.owned),
        };
        // Otherwise this acknowledges an earlier action, and the latest is still pending.
        if done {
            self.superseded_generation = self.superseded_generation.filter(|_| self.pending != Pending::Drop);
            self.pending = Pending::Nothing;
        }
    }

    /// Requests a rebalance, because topics have changed or a replica has caught up. Call `step` soon after.
    pub fn join_again(&mut self) {
        self.rejoin_requested = true;
    }

    /// Leaves the group: emits [`ClassicAction::Revoke`] for owned tasks, then [`ClassicAction::Left`]. Call `step`
    /// soon after.
    pub fn leave(&mut self) {
        self.leaving = true;
    }

    /// Returns the current identity for commits, or `None` if not a member. Read it when building each commit.
    ///
    /// If the group may have reassigned the tasks without a revocation, this returns the old generation until they are
    /// dropped. With the new generation, this member could overwrite the offsets that the new owners have committed.
    pub fn identity(&self) -> Option<GroupIdentity> {
        let is_member = self.phase != Phase::Finished && self.generation >= 0;
        is_member.then(|| GroupIdentity {
            group_id: self.config.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.superseded_generation.unwrap_or(self.generation),
        })
    }

    /// Returns whether the coordinator has been silent for a session timeout. The member keeps its tasks until it learns
    /// otherwise, but must not process them, because another member may have them.
    pub fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed
    }

    /// Returns whether the member has had its session up to a request that waits for the other members.
    pub fn is_rebalancing(&self) -> bool {
        !self.is_unconfirmed && !self.member_id.is_empty() && self.session_end_ms() == i64::MAX
    }

    /// Returns the assigned tasks, whether or not the member owns them yet.
    pub fn target(&self) -> &TaskLists {
        &self.target
    }

    /// Returns whether the member owns its whole assignment and has no handover pending.
    pub fn is_settled(&self) -> bool {
        self.phase == Phase::Stable
            && self.pending == Pending::Nothing
            && self.owned == self.target
            && !self.handover_pending
            && !self.leaving
    }

    /// Returns whether this member leads the current generation, and thus monitors the topics.
    pub fn is_leader(&self) -> bool {
        self.is_leader && self.phase != Phase::Finished
    }

    /// Returns the deadline for the next `step`, or `i64::MAX` if only a response or a call can change the state.
    pub fn next_wake_ms(&self) -> i64 {
        let planning = self.planning.as_ref().map_or(i64::MAX, |planning| planning.retry_at_ms);
        let request = match self.phase {
            Phase::Finished => return i64::MAX,
            _ if self.in_flight.is_some() || self.waits_for_driver() => i64::MAX,
            Phase::Stable => self.next_request_ms.min(self.join_due_ms()),
            _ => self.next_request_ms,
        };
        request.min(planning).min(self.session_end_ms())
    }

    pub(super) fn begin_planning(&mut self, now_ms: i64, group: JoinedGroup) {
        self.phase = Phase::Planning;
        self.planning = Some(Planning {
            group,
            since_ms: now_ms,
            failures: 0,
            retry_at_ms: i64::MAX,
        });
    }
}

fn covers_all_members(assignments: &[(String, Vec<u8>)], group: &JoinedGroup) -> bool {
    let has_assignment = |id: &String| assignments.iter().any(|(member_id, _)| member_id == id);
    assignments.len() == group.members.len() && group.members.iter().all(|member| has_assignment(&member.member_id))
}
