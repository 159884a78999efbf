//! Tests the describe requests that verify a member's assignment.
use super::{Script, active, show_tasks};
use crate::cluster::{ClusterError, ErrorClass, internal::MemberDescription};

impl Script {
    /// Responds to heartbeats until the member sends a describe request, and returns that time.
    fn run_until_audit(&mut self) -> i64 {
        let deadline_ms = self.now_ms + 600_000;
        while !self.log.last().is_some_and(|line| line.ends_with("describe")) {
            assert!(self.now_ms < deadline_ms, "no describe request is sent");
            if !self.log.last().is_some_and(|line| line.contains(" beat ")) {
                self.wake();
            } else {
                let epoch = self.member.identity().map_or(0, |identity| identity.member_epoch);
                self.respond(epoch, None).log.push("responded".into());
            }
        }
        self.log.clear();
        self.now_ms
    }

    fn described(&mut self, epoch: i32, assigned: &[i32]) -> &mut Self {
        let description = MemberDescription {
            member_epoch: epoch,
            assigned: active(assigned),
        };
        self.now_ms += 1;
        self.member.described(self.now_ms, Ok(Some(description)));
        self.step(None)
    }
}

/// The broker can assign a task in its response to a delayed heartbeat of a killed process. Its successor never
/// receives that response, so without an audit the task would stall.
#[test]
fn audit_detects_a_missed_assignment() {
    for (epoch, described_tasks) in [(2, &[0, 1][..]), (2, &[0, 1, 2]), (3, &[0, 1, 2])] {
        let mut a = Script::settled(&[0, 1, 3]);
        let t = a.run_until_audit();
        assert_eq!(
            a.member.next_wake_ms(),
            i64::MAX,
            "no heartbeat while the group describes"
        );
        a.described(epoch, described_tasks);
        a.expect(&[&format!("{} REVOKE [0_0 0_1 0_3]", t + 1)]);
        assert_eq!(
            a.member.identity().map(|i| i.member_epoch),
            Some(2),
            "for the last commit"
        );
        a.owns(&[]).respond(epoch, Some(described_tasks));
        let t = a.now_ms;
        a.expect(&[
            &format!("{} join", t - 1),
            &format!("{t} ASSIGN {}", show_tasks(&active(described_tasks))),
        ]);
        a.owns(described_tasks).respond(epoch, None);
        assert!(a.member.is_settled());
    }
}

#[test]
fn describe_interval_doubles_while_assignments_match() {
    let mut a = Script::settled(&[0]);
    let mut before = a.now_ms;
    for interval_ms in [5_000, 10_000, 20_000, 40_000, 80_000, 160_000, 300_000, 300_000] {
        let at = a.run_until_audit();
        let waited = at - before;
        assert!(
            (interval_ms - 1_001..=interval_ms + 1_001).contains(&waited),
            "{waited} for {interval_ms}"
        );
        a.described(2, &[0]);
        a.expect(&[]);
        assert!(a.member.is_settled());
        before = a.now_ms;
    }
}

#[test]
fn lost_response_resets_the_audit_interval() {
    let mut a = Script::settled(&[0]);
    for _ in 0..8 {
        a.run_until_audit();
        a.described(2, &[0]);
    }
    a.wake()
        .fail(ErrorClass::Retry, -195)
        .wake()
        .respond(2, Some(&[0]))
        .owns(&[0])
        .respond(2, None);
    let before = a.now_ms;
    assert!(a.run_until_audit() - before <= 6_000);
}

#[test]
fn rejoin_after_an_audit_keeps_the_interval_growing() {
    let mut a = Script::settled(&[0]);
    let mut intervals = Vec::new();
    for _ in 0..4 {
        let before = a.now_ms;
        intervals.push((a.run_until_audit() - before + 500) / 1_000);
        // The group's description never matches.
        a.described(2, &[0, 1])
            .owns(&[])
            .respond(2, Some(&[0]))
            .owns(&[0])
            .respond(2, None);
        a.log.clear();
    }
    assert!(
        intervals.windows(2).all(|two| two[1] >= two[0] * 2 - 2),
        "{intervals:?}"
    );
}

#[test]
fn failed_describe_request_keeps_the_assignment() {
    let mut a = Script::settled(&[0]);
    a.run_until_audit();
    let error = ClusterError::new(ErrorClass::Retry, 16, "moved");
    a.member.described(a.now_ms, Err(error));
    a.wake();
    a.member.described(a.now_ms, Ok(None));
    assert!(a.log.iter().all(|line| line.ends_with("beat 2")), "{:?}", a.log);
    a.respond(2, None);
    assert!(a.member.is_settled());
}

#[test]
fn leave_waits_for_a_pending_describe() {
    let mut a = Script::settled(&[0]);
    a.run_until_audit();
    a.leave().owns(&[]);
    let t = a.now_ms;
    a.described(2, &[]).respond(-1, None);
    a.expect(&[
        &format!("{t} REVOKE [0_0]"),
        &format!("{} leave", t + 1),
        &format!("{} LEFT", t + 2),
    ]);
}
