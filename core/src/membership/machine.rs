//! The state machine of one member of a streams group.
//!
//! The *driver* is the caller, which sends the requests and opens and closes the tasks. An *audit* is a
//! StreamsGroupDescribe request that checks whether the member has missed an assignment.
use super::{Action, GroupStatus, MemberConfig, StatusCode, audit::Audit, requests, tasks};
use crate::{
    cluster::{
        ClusterError, ErrorClass, Result,
        internal::{GroupIdentity, HeartbeatResponse, MemberDescription, TaskLists, codes::GROUP_ID_NOT_FOUND},
    },
    mutants::{Mutant, is_injected},
};

/// Errors that prove that a request was rejected or never sent, so that no response was lost:
/// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, and librdkafka's "all brokers down", which
/// the native clients also report when they cannot connect.
const REJECTED: [i32; 4] = [14, 15, 16, -187];

/// The member's stage in the group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Not a member; the next heartbeat joins.
    Joining,
    Member,
    Leaving,
    /// Left or failed.
    Finished,
}

/// The action that the driver has not yet acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pending {
    Nothing,
    /// Revoke or assign tasks. Heartbeats continue meanwhile.
    Reconcile,
    /// Revoke or drop all tasks. The first heartbeat after the acknowledgement rejoins.
    ReleaseAll,
}

/// One member of a streams group. See the module's documentation for how to drive it.
#[derive(Debug)]
pub struct Membership {
    config: MemberConfig,
    phase: Phase,
    pending: Pending,
    epoch: i32,
    endpoint_epoch: i32,
    broker_interval_ms: i64,
    /// The broker's latest assignment.
    target: TaskLists,
    /// The tasks that the driver last acknowledged.
    owned: TaskLists,
    /// The tasks that the driver may have opened but has not acknowledged.
    assigning: TaskLists,
    /// Whether `owned` must still be reported to the broker.
    report_owned: bool,
    /// Whether a response may have been lost, so that `target` may be stale.
    target_may_be_stale: bool,
    /// Set while a heartbeat is in flight; true if it reported the current `owned`.
    in_flight: Option<bool>,
    /// Whether the heartbeat in flight belongs to an ended membership, so that its response must be ignored.
    outdated: bool,
    audit: Audit,
    failures: u32,
    next_heartbeat_ms: i64,
    unsettled_since_ms: Option<i64>,
    had_tasks: bool,
    status: Vec<GroupStatus>,
    shutdown_requested: bool,
    leave_sent: bool,
}

impl Membership {
    /// Creates a member. The first `step` returns the join request.
    pub fn new(config: MemberConfig) -> Self {
        Self {
            config,
            phase: Phase::Joining,
            pending: Pending::Nothing,
            epoch: requests::JOIN,
            endpoint_epoch: -1,
            broker_interval_ms: 0,
            target: TaskLists::default(),
            owned: TaskLists::default(),
            assigning: TaskLists::default(),
            report_owned: false,
            target_may_be_stale: false,
            in_flight: None,
            outdated: false,
            audit: Audit::default(),
            failures: 0,
            next_heartbeat_ms: i64::MIN,
            unsettled_since_ms: None,
            had_tasks: false,
            status: Vec::new(),
            shutdown_requested: false,
            leave_sent: false,
        }
    }

    /// Advances the state machine. `result` is the result of the last [`Action::Send`], once it is known.
    pub fn step(&mut self, now_ms: i64, result: Option<Result<HeartbeatResponse>>) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(result) = result {
            let reported = self.in_flight.take().unwrap_or(false);
            match result {
                _ if self.leave_sent => self.finish(Action::Left, &mut actions),
                _ if self.phase == Phase::Finished => {}
                _ if std::mem::take(&mut self.outdated) => {}
                Ok(response) => self.on_response(now_ms, response, reported, &mut actions),
                Err(error) => self.on_failure(now_ms, error, reported, &mut actions),
            }
        }
        self.reconcile(&mut actions);
        self.start_audit(now_ms, &mut actions);
        self.send_heartbeat(now_ms, &mut actions);
        actions
    }

    /// Returns the deadline for the next `step`, or `i64::MAX` if only a response or a call can change the state.
    pub fn next_wake_ms(&self) -> i64 {
        match self.phase {
            Phase::Finished => i64::MAX,
            _ if self.in_flight.is_some() || self.audit.is_in_flight() || self.waits_for_driver() => i64::MAX,
            _ if self.may_audit() => self.next_heartbeat_ms.min(self.audit.next_ms()),
            _ => self.next_heartbeat_ms,
        }
    }

    /// Reports that the driver has completed its actions and owns exactly these tasks. Call `step` soon after.
    pub fn acknowledge(&mut self, owned: TaskLists) {
        self.owned = tasks::normalized(owned);
        let done = match self.pending {
            Pending::Nothing => true,
            Pending::Reconcile => tasks::is_empty(&tasks::difference(&self.assigning, &self.owned)),
            Pending::ReleaseAll => tasks::is_empty(&self.owned),
        };
        if !done {
            // This acknowledges an earlier action, and the latest is still pending.
            return;
        }
        self.assigning = TaskLists::default();
        if self.pending == Pending::ReleaseAll {
            self.target = TaskLists::default();
            self.target_may_be_stale = false;
            // A leaving member keeps its epoch, because it must still send the leave.
            if self.phase == Phase::Member {
                self.phase = Phase::Joining;
                self.epoch = requests::JOIN;
                // Ignore the response to a heartbeat that is still in flight. It would restore the old epoch and cancel
                // the rejoin. The member would then have no tasks, because the broker does not resend an assignment.
                self.outdated = self.in_flight.is_some() && !is_injected(Mutant::OutdatedHeartbeat);
            }
        }
        self.pending = Pending::Nothing;
        self.report_owned = self.phase == Phase::Member;
        self.next_heartbeat_ms = i64::MIN;
    }

    /// Reports the result of [`Action::Describe`]: `None` if the member is unknown. Call `step` soon after.
    pub fn described(&mut self, now_ms: i64, result: Result<Option<MemberDescription>>) {
        self.audit.end(now_ms, &self.config.timing);
        // If the member was removed, the next heartbeat reports it.
        let Ok(Some(description)) = result else { return };
        let same = description.member_epoch == self.epoch && tasks::normalized(description.assigned) == self.target;
        if self.may_audit() && !same {
            // `reconcile` will commit, revoke all tasks and rejoin. Do not adopt the described epoch: it would allow
            // commits for tasks that have been reassigned.
            tracing::warn!(
                member = self.config.member_id,
                "this member missed a heartbeat response from the group; rejoining"
            );
            self.target_may_be_stale = true;
        }
    }

    /// Leaves the group: emits [`Action::Revoke`] for owned tasks, then [`Action::Left`]. Call `step` soon after.
    pub fn leave(&mut self) {
        if !matches!(self.phase, Phase::Finished | Phase::Leaving) {
            self.phase = Phase::Leaving;
        }
    }

    /// Asks all members of the group to stop: each gets [`StatusCode::ShutdownApplication`].
    #[doc(alias = "SHUTDOWN_APPLICATION")]
    pub fn request_shutdown(&mut self) {
        self.shutdown_requested = true;
        self.next_heartbeat_ms = i64::MIN;
    }

    /// Returns the current identity for commits, or `None` if not a member. Read it when building each commit.
    pub fn identity(&self) -> Option<GroupIdentity> {
        (self.epoch > requests::JOIN)
            .then(|| GroupIdentity::new(&self.config.group_id, &self.config.member_id, self.epoch))
    }

    /// Returns the last reported group status.
    pub fn status(&self) -> &[GroupStatus] {
        &self.status
    }

    /// Returns the assigned tasks, whether or not the member owns them yet.
    pub fn target(&self) -> &TaskLists {
        &self.target
    }

    /// Returns whether the whole assignment is owned, acknowledged and confirmed.
    pub fn is_settled(&self) -> bool {
        self.phase == Phase::Member
            && self.pending == Pending::Nothing
            && !self.target_may_be_stale
            && !self.report_owned
            && self.owned == self.target
            && self.status.is_empty()
    }

    fn on_response(&mut self, now_ms: i64, response: HeartbeatResponse, reported: bool, actions: &mut Vec<Action>) {
        self.failures = 0;
        self.epoch = response.member_epoch;
        self.endpoint_epoch = response.endpoint_epoch;
        self.broker_interval_ms = i64::from(response.heartbeat_interval_ms);
        if self.phase == Phase::Joining {
            self.phase = Phase::Member;
            self.audit.joined(now_ms, &self.config.timing);
        }
        match response.assigned {
            // Task lists are always complete, so they resolve any uncertainty.
            Some(lists) => {
                self.target = tasks::normalized(lists);
                self.had_tasks |= !tasks::is_empty(&self.target);
                self.target_may_be_stale = false;
                self.report_owned = true;
            }
            None => self.report_owned &= !reported,
        }
        let status = response.status.into_iter().map(|(code, detail)| GroupStatus {
            code: StatusCode::of(code),
            detail,
        });
        let status: Vec<_> = status.collect();
        if status != self.status {
            self.status = status.clone();
            actions.push(Action::Status(status));
        }
        self.schedule_next_heartbeat(now_ms);
    }

    /// Schedules the next heartbeat, sooner if the group is unsettled.
    fn schedule_next_heartbeat(&mut self, now_ms: i64) {
        // An assignment that requires no action can be acknowledged at the normal interval.
        let unsettled =
            !self.status.is_empty() || !self.had_tasks || self.owned != self.target || self.target_may_be_stale;
        let since = self.unsettled_since_ms.take().unwrap_or(now_ms);
        self.unsettled_since_ms = unsettled.then_some(since);
        let unsettled_ms = self.unsettled_since_ms.map(|since| now_ms - since);
        self.next_heartbeat_ms = now_ms + self.config.timing.interval_ms(unsettled_ms, self.broker_interval_ms);
    }

    fn on_failure(&mut self, now_ms: i64, error: ClusterError, reported: bool, actions: &mut Vec<Action>) {
        self.failures = self.failures.saturating_add(1);
        self.next_heartbeat_ms = now_ms + self.config.timing.retry_ms(self.failures);
        let is_member = self.epoch > requests::JOIN;
        let group_was_deleted = error.code == GROUP_ID_NOT_FOUND && is_member;
        match error.class {
            ErrorClass::Migrated => self.lose_membership(actions),
            _ if group_was_deleted => self.lose_membership(actions),
            ErrorClass::Retry | ErrorClass::Unknown => {
                self.report_owned |= reported;
                let rejected = REJECTED.contains(&error.code);
                if !rejected {
                    // The heartbeat may still arrive and change the assignment unnoticed.
                    self.audit.restart(now_ms, &self.config.timing);
                }
                if is_member && !rejected {
                    // The lost response may have held an assignment, which the broker never repeats. It may also have
                    // advanced the epoch, and the broker accepts the previous epoch only with task lists, so the next
                    // heartbeat includes them. If its response has no assignment either, `reconcile` revokes all tasks
                    // and rejoins.
                    self.target_may_be_stale = true;
                    self.report_owned = true;
                }
            }
            _ => self.finish(Action::Fatal(error), actions),
        }
    }

    /// Drops all tasks after the member was fenced or removed. No commit would be accepted.
    fn lose_membership(&mut self, actions: &mut Vec<Action>) {
        self.epoch = requests::JOIN;
        self.target = TaskLists::default();
        self.assigning = TaskLists::default();
        self.report_owned = false;
        self.target_may_be_stale = false;
        self.had_tasks = false;
        self.audit = Audit::default();
        if self.phase == Phase::Leaving {
            actions.push(Action::Lost);
            self.finish(Action::Left, actions);
            return;
        }
        // Rejoin only after the driver has dropped its tasks, because they could be reassigned immediately.
        self.phase = Phase::Joining;
        let busy = !tasks::is_empty(&self.owned) || self.pending != Pending::Nothing;
        if busy {
            self.pending = Pending::ReleaseAll;
            actions.push(Action::Lost);
        }
    }

    fn finish(&mut self, last: Action, actions: &mut Vec<Action>) {
        if self.phase != Phase::Finished {
            self.phase = Phase::Finished;
            actions.push(last);
        }
        if matches!(actions.last(), Some(Action::Left)) {
            self.epoch = requests::JOIN;
        }
    }

    /// Moves the owned tasks towards the target, revoking before assigning.
    fn reconcile(&mut self, actions: &mut Vec<Action>) {
        if self.pending != Pending::Nothing {
            return;
        }
        match self.phase {
            Phase::Leaving if !tasks::is_empty(&self.owned) => {
                self.pending = Pending::Reconcile;
                actions.push(Action::Revoke(self.owned.clone()));
            }
            // The coordinator is reachable again, but the assignment is uncertain. Revoke all tasks, committing under
            // the still valid epoch, and rejoin with the same ID. The join response has the full assignment.
            Phase::Member if self.target_may_be_stale && self.failures == 0 && !self.report_owned => {
                self.pending = Pending::ReleaseAll;
                if tasks::is_empty(&self.owned) {
                    self.acknowledge(TaskLists::default());
                } else {
                    actions.push(Action::Revoke(self.owned.clone()));
                }
            }
            Phase::Member if self.target_may_be_stale => {}
            Phase::Member => {
                let surplus = tasks::difference(&self.owned, &self.target);
                let missing = tasks::difference(&self.target, &self.owned);
                if !tasks::is_empty(&surplus) {
                    self.pending = Pending::Reconcile;
                    actions.push(Action::Revoke(surplus));
                } else if !tasks::is_empty(&missing) {
                    self.pending = Pending::Reconcile;
                    self.assigning.clone_from(&missing);
                    actions.push(Action::Assign(missing));
                }
            }
            _ => {}
        }
    }

    fn waits_for_driver(&self) -> bool {
        // A removed member must drop its tasks before it rejoins, and a leaving member never rejoins.
        self.epoch == requests::JOIN && (self.pending != Pending::Nothing || self.phase == Phase::Leaving)
    }

    /// Returns whether the member has reached its target, so that it can be compared with the group's description.
    fn may_audit(&self) -> bool {
        let certain = !self.target_may_be_stale && !self.report_owned && self.failures == 0;
        self.phase == Phase::Member && self.pending == Pending::Nothing && self.owned == self.target && certain
    }

    fn start_audit(&mut self, now_ms: i64, actions: &mut Vec<Action>) {
        let idle = self.in_flight.is_none() && !self.audit.is_in_flight();
        // An audit would repair the effect of this injected bug, so the mutation test could not detect the bug.
        let audits = !is_injected(Mutant::OutdatedHeartbeat);
        if idle && audits && self.may_audit() && now_ms >= self.audit.next_ms() {
            self.audit.begin();
            actions.push(Action::Describe);
        }
    }

    fn send_heartbeat(&mut self, now_ms: i64, actions: &mut Vec<Action>) {
        if self.audit.is_in_flight() {
            // Wait for the audit. A heartbeat could change the assignment, and make the audit report a false mismatch.
            return;
        }
        if self.phase == Phase::Leaving && self.pending == Pending::Nothing && self.in_flight.is_none() {
            if self.epoch == requests::JOIN {
                self.finish(Action::Left, actions);
            } else if !self.leave_sent {
                self.leave_sent = true;
                self.in_flight = Some(false);
                let mut request = requests::leave(&self.config, self.endpoint_epoch);
                request.shutdown_application = self.shutdown_requested;
                actions.push(Action::Send(request));
            }
            return;
        }
        let due = self.phase != Phase::Finished && now_ms >= self.next_heartbeat_ms;
        if !due || self.in_flight.is_some() || self.waits_for_driver() {
            return;
        }
        let mut request = if self.epoch == requests::JOIN {
            requests::join(&self.config)
        } else {
            // While the driver is busy, `owned` is stale, so it is reported only if the assignment is uncertain. The
            // report then includes the tasks being opened, because the broker may immediately reassign any omitted
            // task.
            let report = self.report_owned && (self.pending == Pending::Nothing || self.target_may_be_stale);
            self.in_flight = Some(report);
            requests::heartbeat(
                &self.config,
                self.epoch,
                self.endpoint_epoch,
                report.then(|| tasks::union(&self.owned, &self.assigning)),
            )
        };
        self.in_flight.get_or_insert(false);
        request.shutdown_application = self.shutdown_requested;
        actions.push(Action::Send(request));
    }
}
