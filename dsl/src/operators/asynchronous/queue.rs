//! Queues the *held* records of one task. A record is held until its result is forwarded. The queue decides which calls
//! may start and which result is forwarded next. Records get consecutive sequence numbers as they arrive.
use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use rustc_hash::FxHashMap;

use super::{CallError, CallOrder, row::HeldRecord};
use crate::engine::{ProcessError, poll::LaneStamp};

/// The serialized state of a key, or `None` if it has no state.
pub(super) type StateBytes = Option<Vec<u8>>;

pub(super) enum Outcome<W> {
    /// The result of the call, and the new state if the operator is stateful.
    Done(W, Option<StateBytes>),
    Failed(CallError),
    /// A serde or a store failed, so neither retries nor the fallback apply.
    Error(Box<ProcessError>),
}

pub(super) struct Entry<W> {
    pub(super) held: HeldRecord,
    /// The record's key in the store, once it is stored.
    pub(super) row: Option<[u8; 16]>,
    pub(super) arrived_at: Duration,
    pub(super) attempt: u32,
    /// Whether a response to `attempt` is expected.
    pub(super) is_in_flight: bool,
    pub(super) outcome: Option<Outcome<W>>,
    /// The serialized size of the key's state. The record's call, and later its outcome, keeps a copy of that state.
    state_bytes: usize,
}

/// The held records of one key.
#[derive(Default)]
struct KeyQueue {
    sequences: VecDeque<u64>,
    /// How many records at the front of `sequences` have an outcome. The next record's call is ready or in flight.
    finished: usize,
    /// The state that the last successful call returned. It is stored only when that call's result is forwarded.
    state: Option<StateBytes>,
}

/// Tracks the minimum value in a sliding range of sequence numbers. Each element is `(sequence, value)`.
#[derive(Default)]
struct SlidingMinimum<T>(VecDeque<(u64, T)>);

impl<T: Ord + Copy> SlidingMinimum<T> {
    fn push(&mut self, sequence: u64, value: T) {
        while self.0.pop_back_if(|(_, last)| *last >= value).is_some() {}
        self.0.push_back((sequence, value));
    }

    fn start_at(&mut self, first: u64) {
        while self.0.pop_front_if(|(sequence, _)| *sequence < first).is_some() {}
    }

    fn get(&self) -> Option<T> {
        self.0.front().map(|(_, value)| *value)
    }
}

pub(super) struct Queue<W> {
    order: CallOrder,
    /// The held records by key, or `None` if calls for the same key may overlap.
    key_queues: Option<HashMap<Vec<u8>, KeyQueue>>,
    pub(super) entries: FxHashMap<u64, Entry<W>>,
    /// The lowest sequence number that is held, and the next to assign.
    pub(super) first: u64,
    pub(super) next: u64,
    pub(super) bytes: usize,
    state_bytes: usize,
    /// Records whose call can start.
    pub(super) ready: BTreeSet<u64>,
    /// Under [`CallOrder::Key`], the records with an outcome.
    finished: VecDeque<u64>,
    timestamps: SlidingMinimum<i64>,
    stamps: SlidingMinimum<LaneStamp>,
}

impl<W> Queue<W> {
    pub(super) fn new(order: CallOrder, has_state: bool, first: u64) -> Self {
        Self {
            order,
            key_queues: (has_state || order == CallOrder::Key).then(HashMap::new),
            entries: FxHashMap::default(),
            first,
            next: first,
            bytes: 0,
            state_bytes: 0,
            ready: BTreeSet::new(),
            finished: VecDeque::new(),
            timestamps: SlidingMinimum::default(),
            stamps: SlidingMinimum::default(),
        }
    }

    pub(super) fn push(&mut self, held: HeldRecord, row: Option<[u8; 16]>) {
        let sequence = self.next;
        self.next += 1;
        self.bytes += held.size();
        self.timestamps.push(sequence, held.context.timestamp);
        self.stamps.push(sequence, held.stamp);
        let is_ready = self
            .key_queues
            .as_mut()
            .zip(held.input.key.as_ref())
            .is_none_or(|(key_queues, key)| {
                let key_queue = key_queues.entry(key.clone()).or_default();
                key_queue.sequences.push_back(sequence);
                key_queue.sequences.len() == key_queue.finished + 1
            });
        self.ready.extend(is_ready.then_some(sequence));
        let entry = Entry {
            held,
            row,
            arrived_at: Duration::ZERO,
            attempt: 0,
            is_in_flight: false,
            outcome: None,
            state_bytes: 0,
        };
        self.entries.insert(sequence, entry);
    }

    /// Returns the state from the key's last successful call, if the key is queued. The store may have an older state.
    pub(super) fn state(&self, key: &[u8]) -> Option<&StateBytes> {
        self.key_queues.as_ref()?.get(key)?.state.as_ref()
    }

    pub(super) fn finish(&mut self, sequence: u64, outcome: Outcome<W>) {
        let Some(entry) = self.entries.get_mut(&sequence) else {
            return;
        };
        if let Some((key_queues, key)) = self.key_queues.as_mut().zip(entry.held.input.key.as_ref())
            && let Some(key_queue) = key_queues.get_mut(key)
        {
            if let Outcome::Done(_, state) = &outcome {
                key_queue.state.clone_from(state);
                let size = state.iter().flatten().map(Vec::len).sum();
                self.state_bytes = self.state_bytes - std::mem::replace(&mut entry.state_bytes, size) + size;
            }
            key_queue.finished += 1;
            self.ready.extend(key_queue.sequences.get(key_queue.finished));
        }
        (entry.outcome, entry.is_in_flight) = (Some(outcome), false);
        self.finished.extend((self.order == CallOrder::Key).then_some(sequence));
    }

    /// Returns the sequence number of the next result to forward, or `None` if that result is not ready.
    pub(super) fn next_result(&self) -> Option<u64> {
        match self.order {
            CallOrder::Input => self.entries.get(&self.first)?.outcome.as_ref().map(|_| self.first),
            CallOrder::Key => self.finished.front().copied(),
        }
    }

    /// Returns the sequence number of the next call to start. If the records' copies of key state total `limit` bytes
    /// or more, only the call of the oldest record may start.
    pub(super) fn next_call(&self, limit: usize) -> Option<u64> {
        self.ready
            .first()
            .copied()
            .filter(|sequence| self.state_bytes < limit || *sequence == self.first)
    }

    /// Records the start of the next attempt and the size of its state.
    pub(super) fn start_attempt(&mut self, sequence: u64, state_bytes: usize) -> Option<&Entry<W>> {
        let entry = self.entries.get_mut(&sequence)?;
        self.state_bytes = self.state_bytes - std::mem::replace(&mut entry.state_bytes, state_bytes) + state_bytes;
        (entry.attempt, entry.is_in_flight) = (entry.attempt.saturating_add(1), true);
        Some(entry)
    }

    pub(super) fn pop(&mut self) -> Option<Entry<W>> {
        let sequence = self.next_result()?;
        let entry = self.entries.remove(&sequence)?;
        self.finished.pop_front();
        self.bytes -= entry.held.size();
        self.state_bytes -= entry.state_bytes;
        if let Some((key_queues, key)) = self.key_queues.as_mut().zip(entry.held.input.key.as_ref())
            && let Some(key_queue) = key_queues.get_mut(key)
        {
            key_queue.sequences.pop_front();
            key_queue.finished -= 1;
            if key_queue.sequences.is_empty() {
                key_queues.remove(key);
            }
        }
        while self.first < self.next && !self.entries.contains_key(&self.first) {
            self.first += 1;
        }
        self.update_minimums();
        Some(entry)
    }

    fn update_minimums(&mut self) {
        self.timestamps.start_at(self.first);
        self.stamps.start_at(self.first);
        // While one call hangs, `first` cannot advance, so the two `SlidingMinimum`s keep the values of all records
        // that overtake it. Rebuild them from the held records to bound their memory.
        if self.timestamps.0.len().max(self.stamps.0.len()) > 2 * self.entries.len() + 1024 {
            let mut held: Vec<_> = self
                .entries
                .iter()
                .map(|(sequence, entry)| (*sequence, &entry.held))
                .collect();
            held.sort_unstable_by_key(|(sequence, _)| *sequence);
            (self.timestamps, self.stamps) = Default::default();
            for (sequence, held) in held {
                self.timestamps.push(sequence, held.context.timestamp);
                self.stamps.push(sequence, held.stamp);
            }
        }
    }

    /// Repeats the calls of a key, because they started from a state that the store has rejected.
    pub(super) fn restart_calls(&mut self, key: &[u8]) {
        let Some(key_queue) = self.key_queues.as_mut().and_then(|key_queues| key_queues.get_mut(key)) else {
            return;
        };
        (key_queue.finished, key_queue.state) = (0, None);
        for sequence in &key_queue.sequences {
            let Some(entry) = self.entries.get_mut(sequence) else {
                continue;
            };
            (entry.outcome, entry.is_in_flight) = (None, false);
        }
        let is_other = |sequence: &u64| key_queue.sequences.binary_search(sequence).is_err();
        self.finished.retain(is_other);
        self.ready.retain(is_other);
        self.ready.extend(key_queue.sequences.front());
    }

    /// Returns lower bounds for the timestamps and the stamps (positions in an ordered repartition) of the held
    /// records.
    pub(super) fn lower_bounds(&self) -> Option<(i64, LaneStamp)> {
        self.timestamps.get().zip(self.stamps.get())
    }
}
