//! Checks the calls that every path of the commit protocol makes on scripted clients.

use std::{collections::VecDeque, time::Duration};

use super::*;
use crate::cluster::{
    ClusterError, ErrorClass, OffsetToCommit, TopicPartition,
    internal::{
        GroupIdentity, GroupRequest, GroupResponse, RequestId, Step,
        codes::{COORDINATOR_NOT_AVAILABLE, UNSTABLE_OFFSET_COMMIT},
    },
};

/// After an aborted transaction, the task's next owner commits the same offsets. If the first owner took that for its
/// own commit, its state would reflect changelog records that were rolled back.
#[test]
fn equal_offsets_of_another_attempt_do_not_match() {
    let offsets = vec![offset(1, 26)];
    let [own, other] = [7, 8].map(|signature| Attempt::new(offsets.clone()).signed(signature));
    assert!(own.matches_committed(own.offsets()));
    assert!(!own.matches_committed(other.offsets()));
}

type Reply<T> = Result<T, ClusterError>;

fn error(class: ErrorClass, code: i32) -> ClusterError {
    ClusterError::new(class, code, format!("{class:?}"))
}

/// Records each call and returns the next scripted result of its kind, by default success.
#[derive(Default)]
struct Script {
    calls: Vec<String>,
    init: VecDeque<Reply<Step<()>>>,
    begin: VecDeque<Reply<()>>,
    flush: VecDeque<Reply<Step<()>>>,
    commit: VecDeque<Reply<Step<()>>>,
    responses: VecDeque<Reply<GroupResponse>>,
    epochs: VecDeque<Option<i32>>,
    unsettled: bool,
    sent: u64,
}

fn script() -> Script {
    Script::default()
}

impl Script {
    fn on_init(mut self, replies: impl IntoIterator<Item = Reply<Step<()>>>) -> Self {
        self.init.extend(replies);
        self
    }

    fn on_flush(mut self, replies: impl IntoIterator<Item = Reply<Step<()>>>) -> Self {
        self.flush.extend(replies);
        self
    }

    fn on_commit(mut self, replies: impl IntoIterator<Item = Reply<Step<()>>>) -> Self {
        self.commit.extend(replies);
        self
    }

    fn on_request(mut self, replies: impl IntoIterator<Item = Reply<GroupResponse>>) -> Self {
        self.responses.extend(replies);
        self
    }
}

fn done() -> Reply<Step<()>> {
    Ok(Step::Done(()))
}

impl CommitIo for Script {
    fn renew_producer(&mut self) -> Reply<()> {
        self.calls.push("renew".into());
        Ok(())
    }
    fn poll_init_transactions(&mut self) -> Reply<Step<()>> {
        self.calls.push("init".into());
        self.init.pop_front().unwrap_or_else(done)
    }
    fn ensure_begun(&mut self) -> Reply<()> {
        self.calls.push("begin".into());
        self.begin.pop_front().unwrap_or(Ok(()))
    }
    fn poll_flush(&mut self) -> Reply<Step<()>> {
        self.calls.push("flush".into());
        self.flush.pop_front().unwrap_or_else(done)
    }
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], identity: &GroupIdentity) -> Reply<Step<()>> {
        self.calls
            .push(format!("commit {} as epoch {}", offsets.len(), identity.member_epoch));
        self.commit.pop_front().unwrap_or_else(done)
    }
    fn is_settled(&self) -> bool {
        !self.unsettled
    }
    fn send(&mut self, request: GroupRequest) -> RequestId {
        self.calls.push(match request {
            GroupRequest::CommitOffsets { identity, offsets } => {
                format!("offsets {} as epoch {}", offsets.len(), identity.member_epoch)
            }
            GroupRequest::FetchOffsets {
                identity,
                require_stable,
                ..
            } => {
                format!("read back fenced={} stable={require_stable}", identity.is_some())
            }
            GroupRequest::Heartbeat(_) => "heartbeat".into(),
            GroupRequest::DescribeMember { .. } => "describe".into(),
        });
        self.sent += 1;
        RequestId(self.sent)
    }
    fn answer(&mut self, id: RequestId) -> Option<Reply<GroupResponse>> {
        assert_eq!(id, RequestId(self.sent), "takes the response to its latest request");
        self.responses.pop_front()
    }
    fn identity(&self) -> Option<GroupIdentity> {
        let epoch = match self.epochs.front() {
            Some(e) => *e,
            None => Some(7),
        };
        epoch.map(|member_epoch| GroupIdentity::new("app", "m", member_epoch))
    }
}

fn offset(partition: i32, offset: i64) -> OffsetToCommit {
    OffsetToCommit::new(TopicPartition::new("in", partition), offset, "AgAAAAAAAAAF")
}

fn machine(exactly_once: bool) -> CommitMachine {
    CommitMachine::new(Settings {
        exactly_once,
        backoff: Duration::from_millis(100),
        commit_timeout: Duration::from_secs(10),
        task_timeout: Duration::from_secs(10),
    })
}

/// Steps until done, advancing the time by 100 ms per step.
fn run(machine: &mut CommitMachine, script: &mut Script) -> Outcome {
    let mut now = Duration::ZERO;
    for _ in 0..1000 {
        match machine.step(script, now) {
            CommitStep::Done(outcome) => {
                assert!(machine.is_idle());
                return outcome;
            }
            CommitStep::Pending { .. } => now += Duration::from_millis(100),
        }
    }
    panic!("never done: {:?}", script.calls);
}

fn commit(exactly_once: bool, script: &mut Script) -> Outcome {
    let mut m = machine(exactly_once);
    m.start_commit(Attempt::new(vec![offset(1, 20), offset(0, 10)]));
    run(&mut m, script)
}

#[test]
fn at_least_once_flushes_then_commits_offsets() {
    let mut s = script()
        .on_flush([Ok(Step::Pending), done()])
        .on_request([Ok(GroupResponse::CommitOffsets)]);
    assert!(matches!(commit(false, &mut s), Outcome::Committed));
    assert_eq!(s.calls, ["flush", "flush", "offsets 2 as epoch 7"]);
}

#[test]
fn at_least_once_without_offsets_only_flushes() {
    let mut m = machine(false);
    let mut s = script();
    m.start_commit(Attempt::default());
    assert!(matches!(run(&mut m, &mut s), Outcome::Committed));
    assert_eq!(s.calls, ["flush"]);
}

#[test]
fn at_least_once_retries_offsets_after_a_lost_response() {
    let mut s = script().on_request([
        Err(error(ErrorClass::Retry, 16)),
        Err(error(ErrorClass::Unknown, 0)),
        Ok(GroupResponse::CommitOffsets),
    ]);
    assert!(matches!(commit(false, &mut s), Outcome::Committed));
    assert_eq!(
        s.calls,
        [
            "flush",
            "offsets 2 as epoch 7",
            "offsets 2 as epoch 7",
            "offsets 2 as epoch 7"
        ]
    );
}

#[test]
fn at_least_once_retries_with_the_current_epoch() {
    let mut s = Script {
        responses: [Err(error(ErrorClass::Migrated, 113)), Ok(GroupResponse::CommitOffsets)].into(),
        epochs: [Some(7)].into(),
        ..Script::default()
    };
    let mut m = machine(false);
    m.start_commit(Attempt::new(vec![offset(0, 10)]));
    assert!(matches!(m.step(&mut s, Duration::ZERO), CommitStep::Pending { .. }));
    s.epochs = [Some(8)].into();
    assert!(matches!(run(&mut m, &mut s), Outcome::Committed));
    assert_eq!(s.calls, ["flush", "offsets 1 as epoch 7", "offsets 1 as epoch 8"]);
}

#[test]
fn both_kinds_of_commit_wait_for_a_new_generation_but_not_for_ever() {
    for (exactly_once, code) in [(false, 22), (false, 113), (true, 22)] {
        let rejected = |times| match exactly_once {
            true => script().on_commit((0..times).map(|_| Err(error(ErrorClass::Retry, code)))),
            false => {
                let errors = (0..times).map(|_| Err(error(ErrorClass::Migrated, code)));
                script().on_request(errors.chain([Ok(GroupResponse::CommitOffsets)]))
            }
        };
        let mut s = rejected(2);
        assert!(matches!(commit(exactly_once, &mut s), Outcome::Committed));
        assert!(!s.calls.contains(&"renew".into()), "{:?}", s.calls);
        assert!(matches!(commit(exactly_once, &mut rejected(30)), Outcome::Migrated(_)));
    }
}

#[test]
fn a_transaction_continues_in_the_new_generation_unless_its_producer_has_given_it_up() {
    for class in [ErrorClass::Retry, ErrorClass::Migrated] {
        let (mut s, mut m) = (
            script().on_commit([Ok(Step::Pending), Err(error(class, 22))]),
            machine(true),
        );
        m.start_commit(Attempt::new(vec![offset(0, 10)]));
        assert!(matches!(m.step(&mut s, Duration::ZERO), CommitStep::Pending { .. }));
        s.epochs = [Some(8)].into();
        let is_committed = matches!(run(&mut m, &mut s), Outcome::Committed);
        assert_eq!(is_committed, class == ErrorClass::Retry);
        assert_eq!(s.calls.contains(&"commit 1 as epoch 8".into()), is_committed);
    }
}

#[test]
fn at_least_once_delivery_failure_aborts_without_committing_offsets() {
    let mut s = script().on_flush([Err(error(ErrorClass::Unknown, -192))]);
    assert!(matches!(commit(false, &mut s), Outcome::Aborted(_)));
    assert_eq!(
        s.calls,
        ["flush", "renew"],
        "offsets of lost output are never committed"
    );
}

#[test]
fn exactly_once_begins_then_commits_with_the_identity_of_the_first_call() {
    let mut s = script().on_commit([Ok(Step::Pending), done()]);
    assert!(matches!(commit(true, &mut s), Outcome::Committed));
    assert_eq!(s.calls, ["begin", "commit 2 as epoch 7", "commit 2 as epoch 7"]);
}

#[test]
fn exactly_once_retriable_error_repeats_the_call() {
    let mut s = script().on_commit([Err(error(ErrorClass::Retry, 51)), done()]);
    assert!(matches!(commit(true, &mut s), Outcome::Committed));
    assert_eq!(s.calls, ["begin", "commit 2 as epoch 7", "commit 2 as epoch 7"]);
}

#[test]
fn exactly_once_unsettled_commit_replaces_the_producer() {
    let mut s = Script {
        unsettled: true,
        init: [Ok(Step::Pending), Err(error(ErrorClass::Migrated, 90)), done()].into(),
        ..Script::default()
    };
    assert!(matches!(commit(true, &mut s), Outcome::Committed));
    assert_eq!(
        s.calls,
        ["begin", "commit 2 as epoch 7", "renew", "init", "init", "renew", "init"]
    );
}

#[test]
fn exactly_once_unknown_outcome_with_matching_offsets_was_committed() {
    let mut s = script()
        .on_commit([Err(error(ErrorClass::Unknown, -185))])
        .on_request([Ok(GroupResponse::FetchOffsets(vec![offset(0, 10), offset(1, 20)]))]);
    assert!(matches!(commit(true, &mut s), Outcome::Committed));
    assert_eq!(
        s.calls,
        [
            "begin",
            "commit 2 as epoch 7",
            "renew",
            "init",
            "read back fenced=false stable=true"
        ]
    );
}

#[test]
fn exactly_once_unknown_outcome_with_other_offsets_was_aborted() {
    for committed in [
        vec![],
        vec![offset(0, 10)],
        vec![offset(0, 10), offset(1, 19)],
        vec![
            offset(0, 10),
            OffsetToCommit {
                metadata: "other".into(),
                ..offset(1, 20)
            },
        ],
    ] {
        let mut s = script().on_commit([Err(error(ErrorClass::Unknown, -185))]).on_request([
            Err(error(ErrorClass::Retry, 88)),
            Ok(GroupResponse::FetchOffsets(committed)),
        ]);
        assert!(matches!(commit(true, &mut s), Outcome::Aborted(_)));
        assert_eq!(
            s.calls.iter().filter(|c| c.starts_with("read back")).count(),
            2,
            "waits for stable offsets"
        );
    }
}

#[test]
fn exactly_once_without_offsets_an_unknown_outcome_counts_as_aborted() {
    let mut m = machine(true);
    m.start_commit(Attempt::default());
    let mut s = script().on_commit([Err(error(ErrorClass::Unknown, -185))]);
    assert!(matches!(run(&mut m, &mut s), Outcome::Aborted(_)));
    assert_eq!(s.calls, ["begin", "commit 0 as epoch 7", "renew", "init"]);
}

#[test]
fn exactly_once_rejected_commit_replaces_the_producer() {
    let mut s = script().on_commit([Err(error(ErrorClass::AbortTransaction, 10))]);
    assert!(matches!(commit(true, &mut s), Outcome::Aborted(_)));
    assert_eq!(s.calls, ["begin", "commit 2 as epoch 7", "renew", "init"]);
}

#[test]
fn exactly_once_fenced_commit_replaces_the_producer_and_reports_migrated() {
    let mut s = script().on_commit([Err(error(ErrorClass::Migrated, 22))]);
    assert!(matches!(commit(true, &mut s), Outcome::Migrated(_)));
    assert_eq!(s.calls, ["begin", "commit 2 as epoch 7", "renew", "init"]);
}

#[test]
fn exactly_once_former_member_does_not_commit() {
    let mut s = Script {
        epochs: [None].into(),
        ..Script::default()
    };
    assert!(matches!(commit(true, &mut s), Outcome::Migrated(_)));
    assert_eq!(s.calls, ["begin", "renew", "init"]);
}

#[test]
fn exactly_once_endless_retries_end_in_a_read_back() {
    let mut s = script()
        .on_commit((0..200).map(|_| Err(error(ErrorClass::Retry, 51))))
        .on_request([Ok(GroupResponse::FetchOffsets(vec![offset(0, 10), offset(1, 20)]))]);
    assert!(matches!(commit(true, &mut s), Outcome::Committed));
    assert_eq!(
        s.calls[s.calls.len() - 3..],
        ["renew", "init", "read back fenced=false stable=true"]
    );
}

/// A commit needs its own timeout, because librdkafka can wait forever after the coordinator aborts the transaction.
#[test]
fn exactly_once_pending_commit_times_out_into_a_read_back() {
    let mut s = script()
        .on_commit((0..200).map(|_| Ok(Step::Pending)))
        .on_request([Ok(GroupResponse::FetchOffsets(vec![]))]);
    assert!(matches!(commit(true, &mut s), Outcome::Aborted(_)));
    assert_eq!(
        s.calls[s.calls.len() - 3..],
        ["renew", "init", "read back fenced=false stable=true"]
    );
}

/// A broker that skips a transaction marker leaves the offsets unstable forever, although the coordinator is healthy.
#[test]
fn read_back_names_the_open_transaction_that_blocks_it() {
    let mut s = script().on_commit([Err(error(ErrorClass::Unknown, 0))]).on_request(
        [UNSTABLE_OFFSET_COMMIT, COORDINATOR_NOT_AVAILABLE].map(|code| Err(error(ErrorClass::Retry, code))),
    );
    let mut m = machine(true);
    m.start_commit(Attempt::new(vec![offset(0, 10)]));
    let mut reasons = Vec::new();
    for second in 0..6 {
        assert!(matches!(
            m.step(&mut s, Duration::from_secs(second)),
            CommitStep::Pending { .. }
        ));
        reasons.push(m.waits_for().contains("UNSTABLE_OFFSET_COMMIT"));
    }
    reasons.dedup();
    assert_eq!(reasons, [false, true, false]);
}

#[test]
fn abort_replaces_the_producer_without_using_it() {
    let mut m = machine(true);
    m.start_abort(error(ErrorClass::AbortTransaction, 10));
    let mut s = script().on_init([Ok(Step::Pending), Err(error(ErrorClass::Retry, 51)), done()]);
    assert!(matches!(run(&mut m, &mut s), Outcome::Aborted(_)));
    assert_eq!(s.calls, ["renew", "init", "init", "init"]);
}

#[test]
fn producer_fenced_during_init_is_replaced() {
    let mut m = machine(true);
    m.start_init();
    let mut s = script().on_init([Err(error(ErrorClass::Migrated, 90)), done()]);
    assert!(matches!(run(&mut m, &mut s), Outcome::Ready));
    assert_eq!(s.calls, ["init", "renew", "init"]);
}

#[test]
fn fatal_errors_end_the_machine_at_every_step() {
    let fatal = || error(ErrorClass::Fatal, 29);
    let at_flush = script().on_flush([Err(fatal())]);
    let at_offsets = script().on_request([Err(fatal())]);
    for mut s in [at_flush, at_offsets] {
        assert!(matches!(commit(false, &mut s), Outcome::Failed(_)));
    }
    let at_begin = Script {
        begin: [Err(fatal())].into(),
        ..Script::default()
    };
    let at_commit = script().on_commit([Err(fatal())]);
    let at_init = script()
        .on_commit([Err(error(ErrorClass::Unknown, 0))])
        .on_init([Err(fatal())]);
    for mut s in [at_begin, at_commit, at_init] {
        assert!(matches!(commit(true, &mut s), Outcome::Failed(_)));
    }
}
