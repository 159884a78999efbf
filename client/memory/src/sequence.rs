//! The per-partition producer state that detects duplicate batches, sequence gaps and fenced epochs.
use std::collections::VecDeque;

#[cfg(feature = "mutants")]
thread_local! {
    /// Injects a bug on this thread for a mutation test of the simulation: retried batches are appended again.
    pub static NO_DEDUPLICATION: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Kafka remembers this many batches per producer and partition; clients keep at most as many in flight.
const REMEMBERED_BATCHES: usize = 5;

/// The producer ID, epoch and base sequence of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchIdentity {
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// The sequence number of the batch's first record in this partition.
    pub(crate) sequence: i32,
}

pub(crate) enum SequenceCheck {
    Next,
    /// The batch is already in the log, at this base offset.
    Duplicate(i64),
    OldEpoch,
    OutOfOrder,
}

#[derive(Default)]
pub(crate) struct ProducerState {
    epoch: i16,
    next_sequence: Option<i32>,
    /// The base sequence, record count and base offset of the most recent batches.
    recent: VecDeque<(i32, i64, i64)>,
}

/// Returns the sequence number after `count` records. It wraps from `i32::MAX` to 0.
pub(crate) fn sequence_after(sequence: i32, count: i64) -> i32 {
    let modulus = i64::from(i32::MAX) + 1;
    i32::try_from((i64::from(sequence) + count) % modulus).unwrap_or(0)
}

impl ProducerState {
    pub(crate) fn check(&self, identity: BatchIdentity, count: i64, transactional: bool) -> SequenceCheck {
        if identity.epoch < self.epoch {
            return SequenceCheck::OldEpoch;
        }
        #[cfg(feature = "mutants")]
        if NO_DEDUPLICATION.get() {
            return SequenceCheck::Next;
        }
        let expected = if identity.epoch > self.epoch {
            Some(0)
        } else {
            self.next_sequence
        };
        match expected {
            Some(expected) if expected == identity.sequence => SequenceCheck::Next,
            // An unknown producer may start at any sequence number, unless it is transactional.
            None if !transactional || identity.sequence == 0 => SequenceCheck::Next,
            _ => self
                .recent
                .iter()
                .find(|(first, n, _)| identity.epoch == self.epoch && *first == identity.sequence && *n == count)
                .map_or(SequenceCheck::OutOfOrder, |(_, _, base)| {
                    SequenceCheck::Duplicate(*base)
                }),
        }
    }

    pub(crate) fn record_append(&mut self, identity: BatchIdentity, count: i64, base_offset: i64) {
        if identity.epoch != self.epoch {
            self.epoch = identity.epoch;
            self.recent.clear();
        }
        self.next_sequence = Some(sequence_after(identity.sequence, count));
        self.recent.push_back((identity.sequence, count, base_offset));
        if self.recent.len() > REMEMBERED_BATCHES {
            self.recent.pop_front();
        }
    }

    /// Applies a transaction marker. A marker with a newer epoch fences all older epochs and restarts the sequence.
    pub(crate) fn apply_marker(&mut self, epoch: i16) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.recent.clear();
            self.next_sequence = None;
        }
    }
}
