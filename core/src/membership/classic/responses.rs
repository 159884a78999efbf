//! Handles the coordinator's responses and errors. A JoinGroup request *claims* the tasks that it reports as owned.
use super::{
    Assigned, ClassicAction, Response,
    machine::{ClassicMembership, InFlight, Pending, Phase, RequestKind},
};
use crate::cluster::internal::codes::*;
use crate::{
    cluster::{
        ClusterError, ErrorClass,
        internal::{TaskLists, classic::JoinedGroup},
    },
    membership::{Timing, tasks},
};

/// Being fenced three times within this many session timeouts means that another process shares the state directory.
const FENCED_SESSIONS: i64 = 3;
/// Extra time for slow members of another protocol to leave. Killed members expire after one session timeout.
const OTHER_PROTOCOL_GRACE_MS: i64 = 15_000;
/// How long a failed leave is retried, since the tasks would otherwise idle until the session expires. Also how long a
/// leaving member may delay a rebalance.
const LEAVE_TIMEOUT_MS: i64 = 3_000;

impl ClassicMembership {
    pub(super) fn on_response(
        &mut self,
        now_ms: i64,
        request: InFlight,
        response: Response,
        actions: &mut Vec<ClassicAction>,
    ) {
        self.failures = 0;
        // A heartbeat renews the session when it reaches the coordinator, so count from the time it was sent. A join or
        // a sync renews the session when the coordinator responds.
        self.renew_session(match request.kind {
            RequestKind::Heartbeat => request.since_ms,
            _ => now_ms,
        });
        match response {
            Response::Joined(group) => self.on_joined(now_ms, group, actions),
            Response::Named(member_id) => {
                // Rebalances wait for every member that was given an ID, so rejoin immediately.
                self.member_id = member_id;
                self.join_at(now_ms);
            }
            Response::Synced(assigned) => self.on_synced(now_ms, assigned, actions),
            // The phase changed during the heartbeat, so do not delay the next request.
            Response::Beaten if !matches!(self.phase, Phase::Stable | Phase::Planning) => {}
            Response::Beaten => self.next_request_ms = now_ms + self.config.beat_interval_ms,
            Response::Left => self.finish(actions),
        }
    }

    fn renew_session(&mut self, at_ms: i64) {
        (self.session_renewed_ms, self.is_unconfirmed) = (at_ms, false);
    }

    fn on_joined(&mut self, now_ms: i64, group: JoinedGroup, actions: &mut Vec<ClassicAction>) {
        self.member_id.clone_from(&group.member_id);
        // The member skipped a generation without being removed. The coordinator must have accepted a delayed duplicate
        // of an earlier join, which claimed fewer tasks than the member owns now.
        if self.outdated_join_ms.is_some() && group.generation > self.generation + 1 {
            self.superseded_generation.get_or_insert(self.target_generation);
        }
        self.generation = group.generation;
        self.protocol.clone_from(&group.protocol);
        self.is_leader = group.leader == group.member_id;
        self.assignments.clear();
        // Brokers without `skip_assignment` name a restarted leader's old member ID as the leader. No member would then
        // monitor the topics, so force an election by joining with a different subscription.
        self.rejoin_requested |= self.target_generation < 0 && !self.is_leader && self.is_own_member_id(&group.leader);
        if self.is_leader && !group.skip_assignment {
            actions.push(ClassicAction::Plan(group.clone()));
            self.begin_planning(now_ms, group);
            // Creating topics can outlast the session timeout, so the leader keeps sending heartbeats.
            self.next_request_ms = now_ms + self.config.beat_interval_ms;
        } else {
            self.phase = Phase::Syncing;
            self.next_request_ms = now_ms;
        }
    }

    /// Returns whether `member_id` was derived from this member's instance ID.
    fn is_own_member_id(&self, member_id: &str) -> bool {
        let suffix = member_id.strip_prefix(self.config.instance_id.as_str());
        suffix.is_some_and(|rest| rest.starts_with('-'))
    }

    fn on_synced(&mut self, now_ms: i64, assigned: Option<Assigned>, actions: &mut Vec<ClassicAction>) {
        self.rejected_since_ms = None;
        let Some(assigned) = assigned else {
            // Without an assignment the member keeps its tasks. Back off, because the leader may omit it repeatedly.
            let wait_ms = match self.omissions {
                0 => 0,
                times => Timing::default().retry_ms(times),
            };
            self.omissions += 1;
            self.rejoin_unless_leaving(now_ms, now_ms + wait_ms);
            return;
        };
        self.omissions = 0;
        self.phase = Phase::Stable;
        self.next_request_ms = now_ms + self.config.beat_interval_ms;
        self.target = tasks::normalized(assigned.tasks);
        self.target_generation = self.generation;
        self.join_again_ms = assigned.join_again_ms.unwrap_or(i64::MAX);
        // Compare with the claimed tasks, not the owned ones: the group does not know of revocations since the join.
        // Standbys need no handover.
        self.handover_pending = !tasks::difference(&self.claimed, &self.target).active.is_empty();
        if self.superseded_generation.is_some() {
            // Another member may have run these tasks meanwhile, and a commit would overwrite its offsets. So drop the
            // tasks without committing. The next `Assign` reopens the tasks that are still assigned to this member.
            self.drop_all_tasks(actions);
            self.superseded_generation = self.superseded_generation.filter(|_| self.pending == Pending::Drop);
        }
        let session_ms = i64::from(self.config.session_timeout_ms);
        let before = self.outdated_join_ms.filter(|at_ms| now_ms < at_ms + session_ms);
        self.outdated_join_ms = self.abandoned_join_ms.take().or(before);
    }

    pub(super) fn on_error(
        &mut self,
        now_ms: i64,
        request: InFlight,
        error: ClusterError,
        actions: &mut Vec<ClassicAction>,
    ) {
        let retriable = matches!(error.class, ErrorClass::Retry | ErrorClass::Unknown);
        match (request.kind, error.code) {
            (RequestKind::Leave, _) => {
                let since_ms = self.leave_since_ms.unwrap_or(now_ms);
                match retriable && now_ms < since_ms + LEAVE_TIMEOUT_MS {
                    true => self.retry(now_ms, request, &error),
                    false => self.finish(actions),
                }
            }
            (_, FENCED_INSTANCE_ID)
                if request.since_ms < self.self_fencing_until_ms || self.fencing_may_be_transient(now_ms) =>
            {
                self.lose_membership(now_ms, actions);
                self.retry(now_ms, request, &error);
            }
            (_, FENCED_INSTANCE_ID) => self.on_fenced(&error, now_ms, actions),
            (_, UNKNOWN_MEMBER_ID) if !self.member_id.is_empty() => self.lose_membership(now_ms, actions),
            (RequestKind::Heartbeat, GROUP_ID_NOT_FOUND) => self.lose_membership(now_ms, actions),
            // The member is still in the group and keeps its tasks.
            (RequestKind::Heartbeat | RequestKind::Sync, ILLEGAL_GENERATION) => {
                self.renew_session(now_ms);
                self.join_at(now_ms);
            }
            (RequestKind::Heartbeat | RequestKind::Sync, REBALANCE_IN_PROGRESS) => {
                self.renew_session(now_ms);
                self.failures = 0;
                self.rejoin_unless_leaving(now_ms, now_ms);
            }
            (RequestKind::Join | RequestKind::Sync, INCONSISTENT_GROUP_PROTOCOL | GROUP_ID_NOT_FOUND) => {
                self.on_inconsistent_protocol(now_ms, request, error);
            }
            (_, UNKNOWN_MEMBER_ID | ILLEGAL_GENERATION | REBALANCE_IN_PROGRESS) => self.retry(now_ms, request, &error),
            _ if retriable => self.retry(now_ms, request, &error),
            _ if error.class == ErrorClass::Migrated => self.lose_membership(now_ms, actions),
            _ => {
                self.retry(now_ms, request, &error);
                self.fail(error);
            }
        }
    }

    /// Schedules a retry of the request after a backoff.
    fn retry(&mut self, now_ms: i64, request: InFlight, error: &ClusterError) {
        // A join or a sync may wait at the coordinator for longer than the session timeout, and the session does not
        // expire meanwhile. If the wait ends with a broken connection or a broker error, such as NOT_COORDINATOR, the
        // session timeout therefore counts from now.
        let waited =
            matches!(request.kind, RequestKind::Join | RequestKind::Sync) && (error.code == LOST || error.code > 0);
        if waited && self.failures == 0 {
            self.session_renewed_ms = now_ms;
        }
        if self.target_generation < 0 && error.code != FENCED_INSTANCE_ID {
            // Before its first assignment, a member can be fenced although no other process uses its instance ID. Its
            // failed first join may arrive after the retry, and be given a newer member ID. Or a new coordinator may
            // know only the instance's previous member ID, because member IDs are persisted only with an assignment.
            self.self_fencing_until_ms = now_ms + i64::from(self.config.session_timeout_ms);
        }
        if request.kind == RequestKind::Join && error.code < 0 && error.code != NOT_SENT {
            self.abandoned_join_ms = Some(now_ms);
        }
        self.failures = self.failures.saturating_add(1);
        self.next_request_ms = now_ms + Timing::default().retry_ms(self.failures);
    }

    fn on_inconsistent_protocol(&mut self, now_ms: i64, request: InFlight, mut error: ClusterError) {
        self.retry(now_ms, request, &error);
        self.phase = Phase::Joining;
        let since_ms = *self.rejected_since_ms.get_or_insert(now_ms);
        if now_ms >= since_ms + i64::from(self.config.session_timeout_ms) + OTHER_PROTOCOL_GRACE_MS {
            error.class = ErrorClass::Fatal;
            error.message = format!(
                "the group {} has members that are not of this kind (another version of the application, Kafka Streams in Java, a \
                 plain consumer with this group id, or a streams group): stop all of them, then start again, or choose another \
                 application id ({})",
                self.config.group_id, error.message
            );
            self.fail(error);
        }
    }

    /// Records a fencing, and returns whether a delayed join of an earlier process could explain it. Such a join fences
    /// once, whereas a live process with the same instance ID would do so repeatedly.
    fn fencing_may_be_transient(&mut self, now_ms: i64) -> bool {
        let [earlier, last] = self.fenced_ms;
        self.fenced_ms = [last, now_ms];
        earlier.saturating_add(FENCED_SESSIONS * i64::from(self.config.session_timeout_ms)) < now_ms
    }

    fn on_fenced(&mut self, error: &ClusterError, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        // Being fenced while leaving is not an error.
        if !self.leaving {
            self.failure = Some(ClusterError {
                class: ErrorClass::Fatal,
                message: format!(
                    "another process has joined the group {} as {}: two processes run on one state directory, or on \
                     copies of one. Give each process its own directory ({})",
                    self.config.group_id, self.config.instance_id, error.message
                ),
                ..error.clone()
            });
            self.leaving = true;
        }
        self.lose_membership(now_ms, actions);
    }

    /// Starts leaving after a fatal error. The driver receives the error only after the tasks are revoked and the
    /// member has left, so that the others need not wait for the session timeout.
    pub(super) fn fail(&mut self, error: ClusterError) {
        if !self.leaving {
            self.leaving = true;
            self.failure = Some(error);
        }
        if self.phase == Phase::Planning {
            // This member is the leader, and its final commit must wait until the rebalance ends. So send SyncGroup
            // without assignments. That ends the rebalance, and makes the other members rejoin.
            self.planning = None;
            self.phase = Phase::Syncing;
            self.next_request_ms = i64::MIN;
        }
    }

    /// Drops all tasks after the group has reassigned them. No commit would be accepted.
    pub(super) fn lose_membership(&mut self, now_ms: i64, actions: &mut Vec<ClassicAction>) {
        self.member_id.clear();
        self.is_unconfirmed = false;
        self.generation = -1;
        self.target_generation = -1;
        self.is_leader = false;
        self.outdated_join_ms = None;
        self.superseded_generation = None;
        self.target = TaskLists::default();
        self.join_at(now_ms);
        if let Some(request) = &mut self.in_flight {
            request.outdated = true;
        }
        self.drop_all_tasks(actions);
        if self.leaving {
            self.finish(actions);
        }
    }

    fn drop_all_tasks(&mut self, actions: &mut Vec<ClassicAction>) {
        if !tasks::is_empty(&self.owned) || self.pending != Pending::Nothing {
            self.pending = Pending::Drop;
            actions.push(ClassicAction::Lost);
        }
    }

    pub(super) fn join_at(&mut self, at_ms: i64) {
        self.phase = Phase::Joining;
        self.planning = None;
        self.next_request_ms = at_ms;
    }

    /// Rejoins at `at_ms`. A leaving member does not rejoin, so that the current rebalance waits for its LeaveGroup and
    /// no second rebalance is needed. If its final commit outlasts `LEAVE_TIMEOUT_MS`, the member rejoins anyway.
    /// Otherwise the coordinator would eventually remove the member and reassign its tasks.
    fn rejoin_unless_leaving(&mut self, now_ms: i64, at_ms: i64) {
        self.join_at(at_ms);
        if self.leaving && now_ms < *self.blocking_since_ms.get_or_insert(now_ms) + LEAVE_TIMEOUT_MS {
            self.phase = Phase::Stable;
            self.next_request_ms = at_ms + self.config.beat_interval_ms;
        }
    }

    pub(super) fn finish(&mut self, actions: &mut Vec<ClassicAction>) {
        self.phase = Phase::Finished;
        actions.push(match self.failure.take() {
            Some(error) => ClassicAction::Fatal(error),
            None => ClassicAction::Left,
        });
    }
}
