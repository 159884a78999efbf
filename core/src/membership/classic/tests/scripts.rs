//! Checks the exact actions of one member against scripted coordinator responses.
//!
//! An expected line such as `join a-1 5 [1, 2]` shows the request, the member ID, the generation and the owned tasks.
//! Upper-case lines are actions for the caller. The error codes are 16 NOT_COORDINATOR, 22 ILLEGAL_GENERATION,
//! 23 INCONSISTENT_GROUP_PROTOCOL, 25 UNKNOWN_MEMBER_ID, 27 REBALANCE_IN_PROGRESS, -185 timeout and -195 disconnect.
use super::{
    coordinator::error_of,
    leader::lists,
    process::new_member,
    show::show,
    world::{HEARTBEAT_MS, SESSION_MS},
};
use crate::{
    cluster::{
        ClusterError, ErrorClass, Result,
        internal::classic::{JoinedGroup, JoinedMember},
    },
    membership::classic::{Assigned, ClassicMembership, Response},
};

struct Script {
    member: ClassicMembership,
    now_ms: i64,
    log: Vec<String>,
}

impl Script {
    fn new() -> Self {
        let mut script = Self {
            member: new_member("a"),
            now_ms: 0,
            log: Vec::new(),
        };
        script.step(None);
        script
    }

    fn step(&mut self, response: Option<Result<Response>>) -> &mut Self {
        let actions = self.member.step(self.now_ms, response);
        self.log.extend(actions.iter().map(show));
        self
    }

    /// Advances to the member's next deadline.
    fn wake(&mut self) -> &mut Self {
        self.now_ms = self.now_ms.max(self.member.next_wake_ms());
        assert_ne!(self.now_ms, i64::MAX, "nothing to wait for");
        self.step(None)
    }

    fn respond(&mut self, response: Response) -> &mut Self {
        self.now_ms += 1;
        self.step(Some(Ok(response)))
    }

    fn fail(&mut self, code: i32) -> &mut Self {
        self.now_ms += 1;
        self.step(Some(Err(error_of(code))))
    }

    fn joined(&mut self, generation: i32, leader: &str) -> &mut Self {
        let member = JoinedMember {
            member_id: "a-1".into(),
            ..JoinedMember::default()
        };
        self.respond(Response::Joined(JoinedGroup {
            generation,
            protocol: "millstream".into(),
            leader: leader.into(),
            member_id: "a-1".into(),
            members: if leader == "a-1" { vec![member] } else { Vec::new() },
            skip_assignment: false,
        }))
    }

    fn synced(&mut self, tasks: &[u8]) -> &mut Self {
        self.respond(Response::Synced(Some(Assigned {
            tasks: lists(tasks.iter().copied()),
            join_again_ms: None,
        })))
    }

    fn planned(&mut self, generation: i32, plan: Result<Vec<(String, Vec<u8>)>>) -> &mut Self {
        self.member.planned(self.now_ms, generation, plan);
        self.step(None)
    }

    fn owns(&mut self, tasks: &[u8]) -> &mut Self {
        self.member.acknowledge(lists(tasks.iter().copied()));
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

    /// Returns a follower in generation 5 with these tasks and a heartbeat in flight.
    fn settled(tasks: &[u8]) -> Self {
        let mut script = Self::new();
        script.joined(5, "b-1").synced(tasks).owns(tasks);
        assert!(script.member.is_settled());
        script.wake().log.clear();
        script
    }
}

fn fatal() -> ClusterError {
    error_of(29).of_class(ErrorClass::Fatal)
}

#[test]
fn first_member_becomes_leader_and_gets_all_tasks() {
    let mut a = Script::new();
    a.respond(Response::Named("a-1".into())).joined(1, "a-1");
    a.expect(&["join new -1 []", "join a-1 -1 []", "PLAN 1 for 1"]);
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(1));
    a.wake().planned(1, Ok(vec![("a-1".into(), vec![0, 7])]));
    a.expect(&["beat a-1 1"]);
    a.respond(Response::Beaten).synced(&[7]).owns(&[7]);
    a.expect(&["sync a-1 1 with 1", "ASSIGN [7]"]);
    assert!(a.member.is_settled() && a.member.is_leader());
}

#[test]
fn rebalance_revokes_nothing_before_the_assignment() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27)
        .joined(6, "b-1")
        .synced(&[1])
        .wake()
        .respond(Response::Beaten);
    a.expect(&["join a-1 5 [1, 2]", "sync a-1 6", "REVOKE [2]", "beat a-1 6"]);
    a.owns(&[1]).joined(7, "b-1").synced(&[1]);
    a.expect(&["join a-1 6 [1]", "sync a-1 7"]);
}

#[test]
fn revocation_during_a_join_causes_another_join() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27).joined(6, "b-1").synced(&[1]).wake().fail(27);
    a.expect(&[
        "join a-1 5 [1, 2]",
        "sync a-1 6",
        "REVOKE [2]",
        "beat a-1 6",
        "join a-1 6 [1, 2]",
    ]);
    a.owns(&[1]).joined(7, "b-1").synced(&[1]);
    a.expect(&["sync a-1 7", "join a-1 7 [1]"]);
}

#[test]
fn join_claims_pending_tasks_and_suspends_further_assignment() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27).joined(6, "b-1").synced(&[1, 3]).wake().fail(27);
    a.log.clear();
    // Task 3 was never claimed, so it may have another owner by now.
    a.owns(&[1]).expect(&[]);
    a.joined(7, "b-1")
        .synced(&[1, 4])
        .expect(&["sync a-1 7", "ASSIGN [4]", "join a-1 7 [1, 4]"]);
}

/// If the member rejoined while it was still opening a revoked task, the group would rebalance again and again.
#[test]
fn pending_tasks_are_revoked_before_the_next_join() {
    let mut a = Script::new();
    a.joined(1, "b-1").synced(&[1, 2]).wake().fail(27).joined(2, "b-1");
    a.log.clear();
    a.synced(&[1]).expect(&[]);
    a.owns(&[1, 2]).owns(&[1]).expect(&["REVOKE [2]", "join a-1 2 [1]"]);
}

#[test]
fn illegal_generation_causes_a_rejoin_and_keeps_the_tasks() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(22).joined(9, "b-1").fail(22).joined(10, "b-1").synced(&[1, 2]);
    a.expect(&["join a-1 5 [1, 2]", "sync a-1 9", "join a-1 5 [1, 2]", "sync a-1 10"]);
    assert!(a.member.is_settled());
}

#[test]
fn removed_member_rejoins_after_dropping_its_tasks() {
    let mut a = Script::settled(&[1]);
    a.fail(25).expect(&["LOST"]);
    assert_eq!((a.member.identity(), a.member.next_wake_ms()), (None, i64::MAX));
    a.owns(&[]).expect(&["join new -1 []"]);
}

#[test]
fn after_a_session_timeout_the_coordinator_decides_whether_the_tasks_are_lost() {
    for is_removed in [false, true] {
        let mut a = Script::settled(&[1]);
        let sent_ms = a.now_ms - HEARTBEAT_MS;
        while !a.member.is_unconfirmed() {
            a.fail(-195).wake();
        }
        assert!(a.now_ms <= sent_ms + i64::from(SESSION_MS), "{}", a.now_ms);
        while a.now_ms < 10 * i64::from(SESSION_MS) {
            if a.member.next_wake_ms() < i64::MAX {
                a.wake();
            }
            a.fail(-195);
        }
        assert!(a.member.is_unconfirmed() && !a.log.contains(&"LOST".into()));
        match is_removed {
            true => a.wake().fail(25),
            false => a.wake().respond(Response::Beaten),
        };
        assert!(!a.member.is_unconfirmed());
        assert_eq!(a.log.contains(&"LOST".into()), is_removed);
    }
}

#[test]
fn a_member_without_a_session_does_not_wait_for_the_coordinator_to_leave() {
    let mut a = Script::settled(&[1]);
    a.wake();
    assert!(a.member.is_unconfirmed());
    a.member.leave();
    a.step(None).expect(&["LOST", "LEFT"]);
}

#[test]
fn join_that_outlasts_the_session_timeout_keeps_the_tasks() {
    let mut a = Script::settled(&[1]);
    a.fail(27);
    a.now_ms += 10 * i64::from(SESSION_MS);
    a.step(None).fail(-195).wake().joined(6, "b-1").synced(&[1]);
    a.expect(&["join a-1 5 [1]", "join a-1 5 [1]", "sync a-1 6"]);
}

#[test]
fn missing_assignment_keeps_the_tasks() {
    let mut a = Script::settled(&[1]);
    a.fail(27)
        .joined(6, "b-1")
        .respond(Response::Synced(None))
        .joined(7, "b-1")
        .synced(&[1]);
    a.expect(&["join a-1 5 [1]", "sync a-1 6", "join a-1 5 [1]", "sync a-1 7"]);
}

/// The delayed join claims no tasks, so the member's task may go to another member.
#[test]
fn delayed_duplicate_join_drops_tasks_without_committing() {
    let mut a = Script::new();
    a.fail(-195).wake().joined(5, "b-1").synced(&[1]).owns(&[1]).wake();
    a.log.clear();
    a.fail(22).joined(7, "b-1");
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(5));
    a.synced(&[1])
        .owns(&[])
        .expect(&["join a-1 5 [1]", "sync a-1 7", "LOST", "ASSIGN [1]"]);
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(7));
}

#[test]
fn inconsistent_protocol_is_retried_then_fatal() {
    let mut a = Script::new();
    while !a.fail(23).log.last().unwrap().starts_with("FATAL") {
        a.wake();
    }
    assert!((21_000..23_000).contains(&a.now_ms), "{}", a.now_ms);
    let message = a.log.last().unwrap();
    assert!(
        message.contains("the group app has members that are not of this kind"),
        "{message}"
    );
}

#[test]
fn leave_does_not_wait_for_a_pending_join() {
    let mut a = Script::settled(&[1]);
    a.fail(27).leave().owns(&[]).respond(Response::Left);
    a.expect(&["join a-1 5 [1]", "REVOKE [1]", "leave a-1 5", "LEFT"]);
    // The member does not know its ID yet.
    let mut new = Script::new();
    new.leave().fail(25).expect(&["join new -1 []", "leave new -1", "LEFT"]);
}

#[test]
fn leaving_member_does_not_rejoin() {
    let mut a = Script::settled(&[1]);
    a.leave()
        .fail(27)
        .wake()
        .fail(27)
        .owns(&[])
        .fail(16)
        .wake()
        .respond(Response::Left);
    a.expect(&["REVOKE [1]", "beat a-1 5", "leave a-1 5", "leave a-1 5", "LEFT"]);
}

#[test]
fn failed_plan_is_retried_then_causes_a_rejoin() {
    let mut a = Script::new();
    a.joined(1, "a-1").planned(1, Err(error_of(-185))).wake();
    a.expect(&["join new -1 []", "PLAN 1 for 1", "PLAN 1 for 1"]);
    a.now_ms += 3_000;
    a.planned(1, Err(error_of(-185))).expect(&["join a-1 -1 []"]);
}

/// A generation number can repeat after the coordinator has moved.
#[test]
fn plan_for_other_members_is_ignored() {
    let mut a = Script::new();
    a.joined(3, "a-1");
    a.log.clear();
    a.planned(3, Ok(vec![("b-1".into(), vec![0])])).expect(&[]);
    a.planned(3, Ok(vec![("a-1".into(), vec![0])]))
        .expect(&["sync a-1 3 with 1"]);
}

/// The final commit would be rejected while the group waits for the assignment.
#[test]
fn fatal_plan_error_ends_the_rebalance_and_leaves() {
    let mut a = Script::settled(&[1]);
    a.fail(27).joined(6, "a-1").planned(6, Err(fatal()));
    a.expect(&["join a-1 5 [1]", "PLAN 6 for 1", "REVOKE [1]", "sync a-1 6"]);
    a.respond(Response::Synced(None)).owns(&[]).respond(Response::Left);
    a.expect(&["leave a-1 6", "FATAL error 29"]);
}

#[test]
fn requested_rejoin_waits_for_pending_actions() {
    let mut a = Script::new();
    a.joined(1, "b-1").synced(&[1]);
    a.log.clear();
    a.member.join_again();
    a.step(None).expect(&[]);
    a.owns(&[1]).expect(&["join a-1 1 [1]"]);

    a.joined(2, "b-1");
    a.respond(Response::Synced(Some(Assigned {
        tasks: lists([1]),
        join_again_ms: Some(100),
    })));
    a.wake().expect(&["sync a-1 2", "join a-1 2 [1]"]);
    assert_eq!(a.now_ms, 100);
}
