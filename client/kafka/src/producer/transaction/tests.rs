//! Tests the transaction state machine against each kind of coordinator response.
use std::time::{Duration, Instant};

use millstream_cluster::{ErrorClass, GroupIdentity, OffsetToCommit, TopicPartition};

use super::{Ended, Outcome, Records, Transaction};
use crate::{
    batch::encode::ProducerIdentity,
    producer::errors::{Call, verdict},
};

const ACKNOWLEDGED: Records = Records {
    to_add: false,
    all_acknowledged: true,
    quiet: true,
    lost: false,
};
const UNDER_WAY: Records = Records {
    to_add: false,
    all_acknowledged: false,
    quiet: false,
    lost: false,
};

/// Steps a transaction through requests and responses.
struct Play {
    transaction: Transaction,
    now: Instant,
}

impl Play {
    fn new(implicit: bool) -> Self {
        let mut play = Self {
            transaction: Transaction::new(),
            now: Instant::now(),
        };
        play.transaction.initialise();
        play.transaction.set_implicit(implicit);
        assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::Initialise));
        assert_eq!(play.yes(Call::Initialise, Some(epoch(0))), Some(Ended::AsAsked));
        play.transaction.begin();
        play
    }

    /// Sends the request that is due.
    fn ask(&mut self, records: Records) -> Option<Call> {
        let call = self.transaction.due(records, self.now);
        if let Some(call) = call {
            self.transaction.asked(call);
        }
        call
    }

    fn answer(&mut self, call: Call, answer: Outcome) -> Option<Ended> {
        let ended = self
            .transaction
            .answered(call, self.transaction.round(), answer, self.now);
        self.now += Duration::from_secs(1);
        ended
    }

    fn yes(&mut self, call: Call, identity: Option<ProducerIdentity>) -> Option<Ended> {
        self.answer(call, Outcome::Yes(identity))
    }

    fn code(&mut self, call: Call, code: i16) -> Option<Ended> {
        self.answer(call, Outcome::No(verdict(call, code)))
    }

    fn commit(&mut self, offsets: usize) {
        let offset = |partition| OffsetToCommit {
            partition: TopicPartition::new("t", partition),
            offset: 5,
            metadata: String::new(),
        };
        let group = GroupIdentity {
            group_id: "g".into(),
            member_id: "m".into(),
            member_epoch: 3,
        };
        let offsets: Vec<_> = (0..offsets as i32).map(offset).collect();
        self.transaction.commit(&offsets, &group);
    }
}

fn epoch(epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: 9, epoch }
}

#[test]
fn offsets_leave_beside_the_last_records_and_the_end_after_both() {
    let mut play = Play::new(true);
    play.transaction.sends();
    play.commit(1);
    assert_eq!(play.ask(UNDER_WAY), Some(Call::CommitOffsets));
    assert_eq!(play.ask(UNDER_WAY), None);
    assert_eq!(play.ask(ACKNOWLEDGED), None, "the offsets are not answered");
    // The previous transaction is still being completed.
    assert_eq!(play.code(Call::CommitOffsets, 51), None);
    assert_eq!(play.ask(UNDER_WAY), Some(Call::CommitOffsets));
    assert_eq!(play.yes(Call::CommitOffsets, None), None);
    assert_eq!(play.ask(UNDER_WAY), None);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
    assert!(play.transaction.commits());
    assert_eq!(play.yes(Call::End, Some(epoch(1))), Some(Ended::AsAsked));
    assert_eq!(play.transaction.identity(), Some(epoch(1)));
    assert!(play.transaction.is_ready() && play.transaction.is_settled());
}

#[test]
fn an_end_without_an_answer_is_asked_again_which_only_an_epoch_makes_harmless() {
    for implicit in [true, false] {
        let mut play = Play::new(implicit);
        play.transaction.sends();
        play.commit(0);
        for lost in [Outcome::NotSent, Outcome::Lost] {
            assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
            assert!(play.transaction.is_settled());
            assert_eq!(play.answer(Call::End, lost), None);
        }
        assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
        assert_eq!(play.yes(Call::End, implicit.then_some(epoch(1))), Some(Ended::AsAsked));
        assert_eq!(play.transaction.is_settled(), implicit);
    }
}

#[test]
fn a_refused_epoch_is_a_time_out_if_the_transaction_can_still_be_aborted_and_a_rival_if_not() {
    for (code, ended) in [(0, Ended::TimedOut), (90, Ended::Failed(ErrorClass::Migrated))] {
        let mut play = Play::new(true);
        play.transaction.sends();
        play.transaction.decide();
        assert_eq!(play.ask(UNDER_WAY), None, "records are still on their way");
        assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
        assert!(!play.transaction.commits());
        // The fencing producer's transaction is being completed.
        assert_eq!(play.code(Call::End, 51), None);
        assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
        let seen = match code {
            0 => play.yes(Call::End, Some(epoch(2))),
            code => play.code(Call::End, code),
        };
        assert_eq!(seen, Some(ended));
        assert_eq!(play.transaction.is_ready(), code == 0);
    }
}

#[test]
fn nothing_is_asked_for_a_transaction_in_which_nothing_happened() {
    for implicit in [true, false] {
        let mut play = Play::new(implicit);
        play.commit(0);
        assert_eq!(play.ask(ACKNOWLEDGED), None);
        assert!(play.transaction.ends_by_itself(ACKNOWLEDGED) && play.transaction.is_ready());
        play.transaction.begin();
        play.transaction.abort();
        assert_eq!(play.ask(ACKNOWLEDGED), None);
        assert!(play.transaction.ends_by_itself(ACKNOWLEDGED) && play.transaction.is_ready());
    }
}

#[test]
fn older_clusters_are_told_of_partitions_and_groups_first() {
    let mut play = Play::new(false);
    let to_add = Records {
        to_add: true,
        ..UNDER_WAY
    };
    assert_eq!(play.ask(to_add), Some(Call::AddPartitions));
    assert_eq!(play.ask(to_add), None);
    assert_eq!(play.code(Call::AddPartitions, 51), None);
    assert_eq!(play.ask(to_add), Some(Call::AddPartitions));
    assert_eq!(play.yes(Call::AddPartitions, None), None);
    // Another partition receives records later.
    assert_eq!(play.ask(to_add), Some(Call::AddPartitions));
    assert_eq!(play.yes(Call::AddPartitions, None), None);
    play.commit(2);
    assert_eq!(play.ask(UNDER_WAY), Some(Call::AddOffsets));
    assert_eq!(play.ask(ACKNOWLEDGED), None);
    assert_eq!(play.yes(Call::AddOffsets, None), None);
    assert_eq!(play.ask(UNDER_WAY), Some(Call::CommitOffsets));
    assert_eq!(play.yes(Call::CommitOffsets, None), None);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
    assert_eq!(play.yes(Call::End, None), Some(Ended::AsAsked));
    assert_eq!(play.transaction.identity(), Some(epoch(0)), "the epoch stays");
}

#[test]
fn after_an_abort_an_older_cluster_gives_a_new_epoch_when_asked() {
    let mut play = Play::new(false);
    play.transaction.sends();
    play.transaction.abort();
    assert_eq!(play.ask(UNDER_WAY), None);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
    assert_eq!(play.yes(Call::End, None), None);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::Initialise));
    assert_eq!(play.yes(Call::Initialise, Some(epoch(1))), Some(Ended::AsAsked));
    assert_eq!(play.transaction.identity(), Some(epoch(1)));
}

/// The late batch has the epoch of the transaction, and would be committed with the next one.
#[test]
fn records_without_an_answer_are_left_to_the_next_producer_where_the_end_has_no_epoch() {
    let lost = Records {
        lost: true,
        ..ACKNOWLEDGED
    };
    for (implicit, end) in [(true, Some(Call::End)), (false, None)] {
        let mut play = Play::new(implicit);
        play.transaction.sends();
        play.transaction.abort();
        assert_eq!(play.ask(lost), end);
        assert_eq!(play.transaction.is_given_up(lost), !implicit);
        assert_eq!(play.transaction.is_new(), !implicit);
    }
}

#[test]
fn a_member_that_is_gone_can_abort_and_answers_of_former_transactions_say_nothing() {
    let mut play = Play::new(true);
    play.commit(1);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::CommitOffsets));
    let former = play.transaction.round();
    assert_eq!(
        play.code(Call::CommitOffsets, 25),
        Some(Ended::Failed(ErrorClass::Migrated))
    );
    play.transaction.abort();
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::End));
    assert_eq!(play.yes(Call::End, Some(epoch(1))), Some(Ended::AsAsked));
    play.transaction.begin();
    play.commit(1);
    assert_eq!(play.ask(ACKNOWLEDGED), Some(Call::CommitOffsets));
    let late = play
        .transaction
        .answered(Call::CommitOffsets, former, Outcome::Yes(None), play.now);
    assert_eq!(late, None);
    assert_eq!(play.ask(ACKNOWLEDGED), None, "its own offsets are not answered yet");
}
