//! Checks the exact actions of one member against scripted coordinator responses.
use super::{
    coordinator::refusal,
    leader::lists,
    show::show,
    world::{BEAT_MS, SESSION_MS},
};
use crate::{
    cluster::{
        ClusterError, ErrorClass, Result,
        classic::{JoinedGroup, JoinedMember},
    },
    membership::classic::{Answer, Assigned, ClassicConfig, ClassicMembership},
};

struct Script {
    member: ClassicMembership,
    now_ms: i64,
    log: Vec<String>,
}

impl Script {
    fn new() -> Self {
        let config = ClassicConfig {
            group_id: "app".into(),
            instance_id: "a".into(),
            session_timeout_ms: SESSION_MS,
            beat_interval_ms: BEAT_MS,
        };
        let mut script = Self {
            member: ClassicMembership::new(config),
            now_ms: 0,
            log: Vec::new(),
        };
        script.step(None);
        script
    }

    fn step(&mut self, answer: Option<Result<Answer>>) -> &mut Self {
        let actions = self.member.step(self.now_ms, answer);
        self.log.extend(actions.iter().map(show));
        self
    }

    /// Advances to the member's next deadline.
    fn wake(&mut self) -> &mut Self {
        self.now_ms = self.now_ms.max(self.member.next_wake_ms());
        assert_ne!(self.now_ms, i64::MAX, "nothing to wait for");
        self.step(None)
    }

    fn answer(&mut self, answer: Answer) -> &mut Self {
        self.now_ms += 1;
        self.step(Some(Ok(answer)))
    }

    fn fail(&mut self, code: i32) -> &mut Self {
        self.now_ms += 1;
        self.step(Some(Err(refusal(code))))
    }

    fn joined(&mut self, generation: i32, leader: &str) -> &mut Self {
        let member = JoinedMember {
            member_id: "a-1".into(),
            ..JoinedMember::default()
        };
        self.answer(Answer::Joined(JoinedGroup {
            generation,
            protocol: "millstream".into(),
            leader: leader.into(),
            member_id: "a-1".into(),
            members: if leader == "a-1" { vec![member] } else { Vec::new() },
            skip_assignment: false,
        }))
    }

    fn synced(&mut self, tasks: &[u8]) -> &mut Self {
        self.answer(Answer::Synced(Some(Assigned {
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

    fn check(&mut self, golden: &[&str]) -> &mut Self {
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
    ClusterError {
        class: ErrorClass::Fatal,
        ..refusal(29)
    }
}

#[test]
fn the_first_member_is_named_joins_leads_and_has_all_tasks() {
    let mut a = Script::new();
    a.answer(Answer::Named("a-1".into())).joined(1, "a-1");
    a.check(&["join new -1 []", "join a-1 -1 []", "PLAN 1 for 1"]);
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(1));
    a.wake().planned(1, Ok(vec![("a-1".into(), vec![0, 7])]));
    a.check(&["beat a-1 1"]);
    a.answer(Answer::Beaten).synced(&[7]).owns(&[7]);
    a.check(&["sync a-1 1 with 1", "ASSIGN [7]"]);
    assert!(a.member.is_settled() && a.member.is_leader());
}

#[test]
fn a_rebalance_takes_nothing_away_before_the_assignment_does() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27).joined(6, "b-1").synced(&[1]).wake().answer(Answer::Beaten);
    a.check(&["join a-1 5 [1, 2]", "sync a-1 6", "REVOKE [2]", "beat a-1 6"]);
    a.owns(&[1]).joined(7, "b-1").synced(&[1]);
    a.check(&["join a-1 6 [1]", "sync a-1 7"]);
}

#[test]
fn what_the_driver_gives_back_while_the_join_waits_is_told_with_one_more() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27).joined(6, "b-1").synced(&[1]).wake().fail(27);
    a.check(&[
        "join a-1 5 [1, 2]",
        "sync a-1 6",
        "REVOKE [2]",
        "beat a-1 6",
        "join a-1 6 [1, 2]",
    ]);
    a.owns(&[1]).joined(7, "b-1").synced(&[1]);
    a.check(&["sync a-1 7", "join a-1 7 [1]"]);
}

#[test]
fn what_the_driver_is_about_to_take_is_claimed_and_nothing_is_taken_after_that() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(27).joined(6, "b-1").synced(&[1, 3]).wake().fail(27);
    a.log.clear();
    // Task 3 was never claimed, so it may have another owner by now.
    a.owns(&[1]).check(&[]);
    a.joined(7, "b-1")
        .synced(&[1, 4])
        .check(&["sync a-1 7", "ASSIGN [4]", "join a-1 7 [1, 4]"]);
}

/// Otherwise the group would rebalance repeatedly while the driver is slow.
#[test]
fn what_is_being_taken_is_given_back_before_the_next_join() {
    let mut a = Script::new();
    a.joined(1, "b-1").synced(&[1, 2]).wake().fail(27).joined(2, "b-1");
    a.log.clear();
    a.synced(&[1]).check(&[]);
    a.owns(&[1, 2]).owns(&[1]).check(&["REVOKE [2]", "join a-1 2 [1]"]);
}

#[test]
fn an_old_generation_drops_nothing() {
    let mut a = Script::settled(&[1, 2]);
    a.fail(22).joined(9, "b-1").fail(22).joined(10, "b-1").synced(&[1, 2]);
    a.check(&["join a-1 5 [1, 2]", "sync a-1 9", "join a-1 5 [1, 2]", "sync a-1 10"]);
    assert!(a.member.is_settled());
}

#[test]
fn a_member_that_was_thrown_out_joins_when_everything_is_dropped() {
    let mut a = Script::settled(&[1]);
    a.fail(25).check(&["LOST"]);
    assert_eq!((a.member.identity(), a.member.next_wake_ms()), (None, i64::MAX));
    a.owns(&[]).check(&["join new -1 []"]);
}

#[test]
fn tasks_are_lost_with_the_session() {
    let mut a = Script::settled(&[1]);
    let sent_ms = a.now_ms - BEAT_MS;
    while a.log.last().is_none_or(|line| line != "LOST") {
        a.fail(-195).wake();
    }
    assert!(a.now_ms <= sent_ms + i64::from(SESSION_MS), "{}", a.now_ms);
    // The response in flight belongs to the lost membership.
    let mut b = Script::settled(&[1]);
    b.wake()
        .owns(&[])
        .answer(Answer::Beaten)
        .check(&["LOST", "join new -1 []"]);
}

#[test]
fn a_join_that_waits_for_longer_than_a_session_loses_nothing() {
    let mut a = Script::settled(&[1]);
    a.fail(27);
    a.now_ms += 10 * i64::from(SESSION_MS);
    a.step(None).fail(-195).wake().joined(6, "b-1").synced(&[1]);
    a.check(&["join a-1 5 [1]", "join a-1 5 [1]", "sync a-1 6"]);
}

#[test]
fn no_assignment_is_not_an_empty_one() {
    let mut a = Script::settled(&[1]);
    a.fail(27)
        .joined(6, "b-1")
        .answer(Answer::Synced(None))
        .joined(7, "b-1")
        .synced(&[1]);
    a.check(&["join a-1 5 [1]", "sync a-1 6", "join a-1 5 [1]", "sync a-1 7"]);
}

/// The delayed join claims no tasks, so the member's task may go to another member.
#[test]
fn a_copy_of_an_old_join_that_arrives_late_costs_the_tasks_but_no_commit_of_others() {
    let mut a = Script::new();
    a.fail(-195).wake().joined(5, "b-1").synced(&[1]).owns(&[1]).wake();
    a.log.clear();
    a.fail(22).joined(7, "b-1");
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(5));
    a.synced(&[1])
        .owns(&[])
        .check(&["join a-1 5 [1]", "sync a-1 7", "LOST", "ASSIGN [1]"]);
    assert_eq!(a.member.identity().map(|identity| identity.member_epoch), Some(7));
}

#[test]
fn members_of_another_kind_are_waited_for_and_then_named() {
    let mut a = Script::new();
    while !a.fail(23).log.last().unwrap().starts_with("FATAL") {
        a.wake();
    }
    assert!((21_000..23_000).contains(&a.now_ms), "{}", a.now_ms);
    let said = a.log.last().unwrap();
    assert!(
        said.contains("the group app has members that are not of this kind"),
        "{said}"
    );
}

#[test]
fn leaving_waits_for_nobody() {
    let mut a = Script::settled(&[1]);
    a.fail(27).leave().owns(&[]).answer(Answer::Left);
    a.check(&["join a-1 5 [1]", "REVOKE [1]", "leave a-1 5", "LEFT"]);
    // The member does not know its ID yet.
    let mut new = Script::new();
    new.leave().fail(25).check(&["join new -1 []", "leave new -1", "LEFT"]);
}

#[test]
fn who_leaves_does_not_make_the_others_join_twice() {
    let mut a = Script::settled(&[1]);
    a.leave()
        .fail(27)
        .wake()
        .fail(27)
        .owns(&[])
        .fail(16)
        .wake()
        .answer(Answer::Left);
    a.check(&["REVOKE [1]", "beat a-1 5", "leave a-1 5", "leave a-1 5", "LEFT"]);
}

#[test]
fn a_plan_that_fails_is_made_again_and_in_the_end_with_a_new_join() {
    let mut a = Script::new();
    a.joined(1, "a-1").planned(1, Err(refusal(-185))).wake();
    a.check(&["join new -1 []", "PLAN 1 for 1", "PLAN 1 for 1"]);
    a.now_ms += 3_000;
    a.planned(1, Err(refusal(-185))).check(&["join a-1 -1 []"]);
}

/// A generation number can repeat after the coordinator has moved.
#[test]
fn a_plan_for_other_members_does_not_count() {
    let mut a = Script::new();
    a.joined(3, "a-1");
    a.log.clear();
    a.planned(3, Ok(vec![("b-1".into(), vec![0])])).check(&[]);
    a.planned(3, Ok(vec![("a-1".into(), vec![0])]))
        .check(&["sync a-1 3 with 1"]);
}

/// The final commit would be rejected while the group waits for the assignment.
#[test]
fn a_plan_that_cannot_be_made_ends_the_round_gives_back_and_leaves() {
    let mut a = Script::settled(&[1]);
    a.fail(27).joined(6, "a-1").planned(6, Err(fatal()));
    a.check(&["join a-1 5 [1]", "PLAN 6 for 1", "REVOKE [1]", "sync a-1 6"]);
    a.answer(Answer::Synced(None)).owns(&[]).answer(Answer::Left);
    a.check(&["leave a-1 6", "FATAL error 29"]);
}

#[test]
fn a_wish_waits_for_what_is_going_on() {
    let mut a = Script::new();
    a.joined(1, "b-1").synced(&[1]);
    a.log.clear();
    a.member.join_again();
    a.step(None).check(&[]);
    a.owns(&[1]).check(&["join a-1 1 [1]"]);

    a.joined(2, "b-1");
    a.answer(Answer::Synced(Some(Assigned {
        tasks: lists([1]),
        join_again_ms: Some(100),
    })));
    a.wake().check(&["sync a-1 2", "join a-1 2 [1]"]);
    assert_eq!(a.now_ms, 100);
}
