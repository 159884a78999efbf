//! Checks the exact actions of a member against scripted broker responses.
//!
//! An expected line such as `11 beat 2 owned [0_0]` shows the time in ms, a heartbeat, its member epoch and the owned
//! tasks. Upper-case lines are actions for the *driver*: the caller, which opens and closes the tasks.
mod audit;

use std::{fmt::Write, sync::Arc};

use super::{Action, MemberConfig, Membership, StatusCode, Timing};
use crate::cluster::{
    ClusterError, ErrorClass, TaskId,
    internal::{HeartbeatRequest, HeartbeatResponse, TaskLists, TopologyDescription},
};

fn active(partitions: &[i32]) -> TaskLists {
    TaskLists::of_active(partitions.iter().map(|&partition| TaskId::new(0, partition)))
}

fn show_tasks(lists: &TaskLists) -> String {
    let role = |name: &str, tasks: &[TaskId]| {
        let tasks: Vec<_> = tasks
            .iter()
            .map(|t| format!("{}_{}", t.subtopology, t.partition))
            .collect();
        if tasks.is_empty() {
            String::new()
        } else {
            format!("{name}[{}]", tasks.join(" "))
        }
    };
    let all = role("", &lists.active) + &role("standby", &lists.standby) + &role("warmup", &lists.warmup);
    if all.is_empty() { "[]".into() } else { all }
}

fn show_request(request: &HeartbeatRequest) -> String {
    let mut line = match request.member_epoch {
        0 => "join".to_string(),
        -1 => "leave".to_string(),
        epoch => format!("beat {epoch}"),
    };
    if let (Some(owned), true) = (&request.owned, request.member_epoch > 0) {
        let _ = write!(line, " owned {}", show_tasks(owned));
    }
    if request.shutdown_application {
        line.push_str(" shutdown");
    }
    line
}

fn show(action: &Action) -> String {
    match action {
        Action::Send(request) => show_request(request),
        Action::Describe => "describe".into(),
        Action::Revoke(tasks) => format!("REVOKE {}", show_tasks(tasks)),
        Action::Assign(tasks) => format!("ASSIGN {}", show_tasks(tasks)),
        Action::Lost => "LOST".into(),
        Action::Status(status) => format!("STATUS {:?}", status.iter().map(|s| s.code).collect::<Vec<_>>()),
        Action::Fatal(error) => format!("FATAL {error}"),
        Action::Left => "LEFT".into(),
    }
}

/// A scripted member and the log of its actions.
struct Script {
    member: Membership,
    now_ms: i64,
    log: Vec<String>,
}

impl Script {
    fn new(member_id: &str) -> Self {
        let config = MemberConfig {
            group_id: "app".into(),
            member_id: member_id.into(),
            process_id: "process".into(),
            topology: Arc::new(TopologyDescription::default()),
            rebalance_timeout_ms: 300_000,
            user_endpoint: None,
            client_tags: Vec::new(),
            timing: Timing::default(),
        };
        Self {
            member: Membership::new(config),
            now_ms: 0,
            log: Vec::new(),
        }
    }

    fn step(&mut self, result: Option<crate::cluster::Result<HeartbeatResponse>>) -> &mut Self {
        let actions = self.member.step(self.now_ms, result);
        self.log
            .extend(actions.iter().map(|action| format!("{} {}", self.now_ms, show(action))));
        self
    }

    /// Advances to the member's next deadline.
    fn wake(&mut self) -> &mut Self {
        self.now_ms = self.now_ms.max(self.member.next_wake_ms());
        assert_ne!(self.now_ms, i64::MAX, "nothing to wait for");
        self.step(None)
    }

    fn respond(&mut self, epoch: i32, assigned: Option<&[i32]>) -> &mut Self {
        self.respond_with(epoch, assigned, &[])
    }

    fn respond_with(&mut self, epoch: i32, assigned: Option<&[i32]>, status: &[(i8, &str)]) -> &mut Self {
        self.now_ms += 1;
        let response = HeartbeatResponse {
            member_epoch: epoch,
            heartbeat_interval_ms: 5_000,
            status: status
                .iter()
                .map(|&(code, detail)| (code, detail.to_string()))
                .collect(),
            assigned: assigned.map(active),
            endpoint_epoch: 0,
        };
        self.step(Some(Ok(response)))
    }

    fn fail(&mut self, class: ErrorClass, code: i32) -> &mut Self {
        self.now_ms += 1;
        let error = ClusterError::new(class, code, format!("error {code}"));
        self.step(Some(Err(error)))
    }

    fn owns(&mut self, partitions: &[i32]) -> &mut Self {
        self.member.acknowledge(active(partitions));
        self.step(None)
    }

    fn leave(&mut self) -> &mut Self {
        self.member.leave();
        self.step(None)
    }

    fn expect(&mut self, golden: &[&str]) -> &mut Self {
        assert_eq!(std::mem::take(&mut self.log), golden);
        self
    }

    /// A settled member with these tasks at epoch 2.
    fn settled(partitions: &[i32]) -> Self {
        let mut script = Self::new("a");
        script
            .wake()
            .respond(2, Some(partitions))
            .owns(partitions)
            .respond(2, None);
        script.log.clear();
        assert!(script.member.is_settled());
        script
    }
}

#[test]
fn two_members_share_the_tasks_without_ever_owning_one_twice() {
    let (mut a, mut b) = (Script::new("a"), Script::new("b"));
    a.now_ms = 10;
    a.step(None).respond(2, Some(&[0, 1, 2, 3]));
    a.expect(&["10 join", "11 ASSIGN [0_0 0_1 0_2 0_3]"]);
    a.owns(&[0, 1, 2, 3]).respond(2, None);
    a.expect(&["11 beat 2 owned [0_0 0_1 0_2 0_3]"]);

    b.now_ms = 100;
    b.step(None).respond(3, Some(&[])).wake();
    b.expect(&["100 join", "201 beat 3 owned []"]);

    // A revocation does not advance the epoch, but its acknowledgement does.
    a.wake().respond(2, Some(&[0, 1]));
    a.expect(&["1012 beat 2", "1013 REVOKE [0_2 0_3]"]);
    a.owns(&[0, 1]).respond(3, None);
    a.expect(&["1013 beat 2 owned [0_0 0_1]"]);
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(3));

    b.respond(3, Some(&[2, 3])).owns(&[2, 3]).respond(3, None);
    b.expect(&["202 ASSIGN [0_2 0_3]", "202 beat 3 owned [0_2 0_3]"]);
    assert!(a.member.is_settled() && b.member.is_settled());

    a.leave().owns(&[]).respond(-1, None);
    a.expect(&["1014 REVOKE [0_0 0_1]", "1014 leave", "1015 LEFT"]);
    assert_eq!(a.member.identity(), None);
    b.wake()
        .respond(4, Some(&[0, 1, 2, 3]))
        .owns(&[0, 1, 2, 3])
        .respond(4, None);
    b.expect(&[
        "1203 beat 3",
        "1204 ASSIGN [0_0 0_1]",
        "1204 beat 4 owned [0_0 0_1 0_2 0_3]",
    ]);
}

#[test]
fn lost_response_causes_revocation_and_rejoin_with_the_same_id() {
    let mut a = Script::settled(&[0, 1]);
    let start_ms = a.now_ms;
    a.wake()
        .fail(ErrorClass::Retry, -195)
        .wake()
        .fail(ErrorClass::Retry, 16)
        .wake();
    let beat = |after: i64, what: &str| format!("{} {what}", start_ms + after);
    assert_eq!(
        std::mem::take(&mut a.log),
        [
            beat(1_000, "beat 2"),
            beat(1_101, "beat 2 owned [0_0 0_1]"),
            beat(1_302, "beat 2 owned [0_0 0_1]"),
        ]
    );
    // The coordinator is back and sends no assignment, but the lost response may have had one.
    a.respond(3, None);
    assert_eq!(
        a.member.identity().map(|i| i.member_epoch),
        Some(3),
        "the last commit needs the current epoch"
    );
    a.owns(&[]).respond(3, Some(&[0, 1, 2]));
    let t = start_ms + 1_303;
    a.expect(&[
        &format!("{t} REVOKE [0_0 0_1]"),
        &format!("{t} join"),
        &format!("{} ASSIGN [0_0 0_1 0_2]", t + 1),
    ]);
    a.owns(&[0, 1, 2]).respond(3, None);
    assert!(a.member.is_settled());
}

/// The member has closed its tasks in order to rejoin. If a stale response cancelled the rejoin, the coordinator would
/// still believe that the member runs those tasks.
#[test]
fn stale_response_does_not_cancel_a_rejoin() {
    let mut a = Script::settled(&[0, 1]);
    a.wake().fail(ErrorClass::Retry, -195).wake().respond(2, None);
    // A heartbeat is sent while the driver commits and revokes.
    a.wake();
    a.log.clear();
    a.owns(&[]);
    a.expect(&[]);
    let t = a.now_ms;
    a.respond(2, None);
    a.respond(2, Some(&[0, 1]));
    a.expect(&[&format!("{} join", t + 1), &format!("{} ASSIGN [0_0 0_1]", t + 2)]);
}

#[test]
fn assignment_in_the_next_response_avoids_a_rejoin() {
    let mut a = Script::settled(&[0, 1]);
    a.wake().fail(ErrorClass::Unknown, -185).wake();
    a.log.clear();
    a.respond(2, Some(&[0]));
    let t = a.now_ms;
    a.owns(&[0]).respond(3, None);
    a.expect(&[&format!("{t} REVOKE [0_1]"), &format!("{t} beat 2 owned [0_0]")]);
    assert!(a.member.is_settled());
}

/// The group treats an omitted task as released, and would assign it to a second member.
#[test]
fn pending_tasks_are_reported_as_owned() {
    let mut a = Script::new("a");
    a.step(None).respond(2, Some(&[0, 1]));
    let since = a.log.len();
    a.wake().fail(ErrorClass::Unknown, -185).wake();
    let beats: Vec<_> = a.log[since..].iter().filter(|line| line.contains("owned")).collect();
    assert_eq!(beats.len(), 1, "{:?}", a.log);
    assert!(beats[0].ends_with("beat 2 owned [0_0 0_1]"), "{}", beats[0]);
    // The group revokes one task meanwhile. The driver must acknowledge the assignment before the revocation.
    a.respond(2, Some(&[0]));
    a.log.clear();
    let t = a.now_ms;
    a.owns(&[0, 1]);
    a.expect(&[&format!("{t} REVOKE [0_1]"), &format!("{t} beat 2")]);
}

/// The tasks are lost while the acknowledgement of an earlier action is in flight.
#[test]
fn stale_acknowledgement_is_ignored() {
    let mut a = Script::new("a");
    a.step(None).respond(2, Some(&[0]));
    a.wake().fail(ErrorClass::Migrated, 110);
    a.log.clear();
    a.owns(&[0]);
    a.now_ms += 1_000;
    a.step(None).expect(&[]);
    a.owns(&[]);
    assert!(a.log.last().is_some_and(|line| line.ends_with("join")), "{:?}", a.log);
}

#[test]
fn rejected_heartbeat_keeps_the_tasks() {
    for code in [14, 15, 16, -187] {
        let mut a = Script::settled(&[0, 1]);
        a.wake().fail(ErrorClass::Retry, code).wake();
        let last = a.log.last().cloned().unwrap_or_default();
        assert!(last.ends_with("beat 2"), "after {code}: {last}");
        a.respond(2, None);
        assert!(a.member.is_settled());
    }
}

#[test]
fn fenced_member_drops_its_tasks_before_it_rejoins() {
    for code in [110, 25] {
        let mut a = Script::settled(&[0, 1]);
        a.wake();
        a.log.clear();
        a.fail(ErrorClass::Migrated, code);
        let t = a.now_ms;
        assert_eq!(a.member.identity(), None, "nothing may be committed any more");
        a.now_ms += 10_000;
        a.step(None);
        a.expect(&[&format!("{t} LOST")]);
        assert_eq!(a.member.next_wake_ms(), i64::MAX, "waits for the driver");
        a.owns(&[]).respond(7, Some(&[1]));
        a.expect(&[&format!("{} join", t + 10_000), &format!("{} ASSIGN [0_1]", t + 10_001)]);
    }
}

#[test]
fn group_id_not_found_makes_a_member_rejoin_but_is_fatal_for_a_join() {
    let mut a = Script::settled(&[0]);
    a.wake();
    a.log.clear();
    a.fail(ErrorClass::Fatal, 69).owns(&[]);
    let t = a.now_ms;
    a.expect(&[&format!("{t} LOST"), &format!("{t} join")]);

    let mut b = Script::new("b");
    b.wake();
    b.fail(ErrorClass::Fatal, 69);
    assert!(b.log.iter().any(|line| line.ends_with("FATAL error 69")));
    assert_eq!(b.member.next_wake_ms(), i64::MAX);
    b.step(None);
    assert_eq!(b.log.len(), 2, "a finished member does nothing more: {:?}", b.log);
}

#[test]
fn failed_join_is_retried_with_backoff() {
    let mut a = Script::new("a");
    a.step(None)
        .fail(ErrorClass::Retry, -185)
        .wake()
        .fail(ErrorClass::Retry, 15)
        .wake();
    a.expect(&["0 join", "101 join", "302 join"]);
}

#[test]
fn heartbeats_are_frequent_while_the_broker_reports_a_status() {
    let mut a = Script::new("a");
    a.step(None)
        .respond_with(1, Some(&[]), &[(3, "Internal topics are missing: r, s"), (5, "delay")]);
    a.wake()
        .respond_with(1, None, &[(3, "Internal topics are missing: r, s"), (5, "delay")]);
    a.wake().respond(2, Some(&[0]));
    a.expect(&[
        "0 join",
        "1 STATUS [MissingInternalTopics, AssignmentDelayed]",
        "101 beat 1 owned []",
        "202 beat 1",
        "203 STATUS []",
        "203 ASSIGN [0_0]",
    ]);
}

#[test]
fn heartbeats_continue_but_report_only_acknowledged_tasks() {
    let mut a = Script::settled(&[0, 1]);
    a.wake().respond(2, Some(&[0]));
    a.log.clear();
    let t = a.now_ms;
    a.wake().respond(2, None);
    a.expect(&[&format!("{} beat 2", t + 100)]);
    a.owns(&[0]);
    a.expect(&[&format!("{} beat 2 owned [0_0]", t + 101)]);
}

#[test]
fn a_failed_acknowledgement_is_sent_again() {
    let mut a = Script::settled(&[0, 1]);
    a.wake()
        .respond(2, Some(&[0]))
        .owns(&[0])
        .fail(ErrorClass::Retry, 16)
        .wake()
        .respond(3, None);
    assert!(
        a.log.iter().filter(|line| line.ends_with("beat 2 owned [0_0]")).count() == 2,
        "{:?}",
        a.log
    );
    assert!(a.member.is_settled());
}

#[test]
fn leave_waits_for_the_join_response() {
    let mut a = Script::new("a");
    a.step(None).leave().respond(2, Some(&[0, 1])).respond(-1, None);
    a.expect(&["0 join", "1 leave", "2 LEFT"]);

    let mut never = Script::new("b");
    never.leave();
    never.expect(&["0 LEFT"]);
}

#[test]
fn failed_leave_still_ends_the_membership() {
    let mut a = Script::settled(&[0]);
    a.leave().owns(&[]).fail(ErrorClass::Retry, -195);
    assert_eq!(a.log.last().map(|line| line.ends_with("LEFT")), Some(true));
}

#[test]
fn member_fenced_while_leaving_loses_its_tasks_and_finishes() {
    let mut a = Script::settled(&[0]);
    a.wake().leave().fail(ErrorClass::Migrated, 110);
    let t = a.now_ms;
    a.owns(&[]);
    assert_eq!(a.log[2..], [format!("{t} LOST"), format!("{t} LEFT")]);
}

#[test]
fn leave_is_sent_despite_an_uncertain_assignment() {
    let mut a = Script::settled(&[0]);
    a.wake().fail(ErrorClass::Retry, -195).wake().respond(2, None).leave();
    a.log.clear();
    a.owns(&[]).respond(-1, None);
    let t = a.now_ms;
    a.expect(&[&format!("{} leave", t - 1), &format!("{t} LEFT")]);
}

#[test]
fn application_shutdown_is_requested_and_reported() {
    let mut a = Script::settled(&[0]);
    a.member.request_shutdown();
    let t = a.now_ms;
    a.step(None).respond_with(2, None, &[(4, "stop")]);
    a.expect(&[
        &format!("{t} beat 2 shutdown"),
        &format!("{} STATUS [ShutdownApplication]", t + 1),
    ]);
    assert_eq!(
        a.member.status().first().map(|s| s.code),
        Some(StatusCode::ShutdownApplication)
    );
}

/// From Kafka 4.4, one response can promote or demote a task. Older brokers first wait for its revocation.
#[test]
fn task_that_changes_role_in_one_response_is_revoked_before_it_is_assigned() {
    let standby = TaskLists {
        standby: vec![TaskId::new(0, 0)],
        ..TaskLists::default()
    };
    let demotion = HeartbeatResponse {
        member_epoch: 2,
        heartbeat_interval_ms: 5_000,
        status: Vec::new(),
        assigned: Some(standby.clone()),
        endpoint_epoch: 0,
    };
    let mut script = Script::settled(&[0]);
    script.wake().step(Some(Ok(demotion)));
    script.expect(&["1002 beat 2", "1002 REVOKE [0_0]"]);
    script.owns(&[]).respond(2, None);
    script.expect(&["1002 ASSIGN standby[0_0]", "1002 beat 2"]);
    script.member.acknowledge(standby);
    script.step(None).expect(&["1003 beat 2 owned standby[0_0]"]);

    script.respond(3, Some(&[0])).expect(&["1004 REVOKE standby[0_0]"]);
    script.owns(&[]).respond(3, None);
    script.expect(&["1004 ASSIGN [0_0]", "1004 beat 3"]);
    script.owns(&[0]).respond(3, None).expect(&["1005 beat 3 owned [0_0]"]);
    assert!(script.member.is_settled());
}
