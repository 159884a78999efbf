//! Restores the order of records that leave a task, pass through other tasks, and return.
//!
//! The task numbers what it sends. Ordered topics already return most records in that order. The exceptions are the
//! records that one input record has become, and input that is later than `max_delay`. A record that is early is *held*
//! in a store until those before it have returned.
//!
//! The store has one row with the [`Progress`], and a row `number(8) ++ arrival(8)` for each held record. Both kinds of
//! key start with [`OF_TASK`]. Only exactly-once processing keeps them consistent with the topics.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::internal::{KeyValueStore, Row};

use super::prefixed_keys::OF_TASK;
use crate::{
    engine::{DropReason, NodeScope, ProcessError, ProcessResult, TaskContext},
    serde::framing::Reader,
    store::composite::{malformed, operator_store},
    table::{faults, getter::key_value},
    topology::{
        StoreBuilder,
        manifest::{Kind, Settings},
        moves::{Destination, by_key},
    },
};

type Result<T> = std::result::Result<T, Box<ProcessError>>;

/// How far the timestamps of the input may be ahead of the wall clock, and how often a long wait is logged.
const MARGIN_MS: i64 = 60_000;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Progress {
    /// The number of the next record to send.
    sent: u64,
    /// The number of the next record to process.
    next: u64,
    held: u64,
    /// How many records have ever been held.
    arrivals: u64,
}

/// A record that later ones are waiting for.
#[derive(Clone, Copy)]
struct Awaited {
    number: u64,
    /// A time that the task had not yet promised when it sent the record.
    unpromised_ms: i64,
    next_warning_ms: i64,
}

/// What the sending and the receiving operator of a task share.
#[derive(Default)]
struct Shared {
    /// `None` until it is read from the store.
    progress: Cell<Option<Progress>>,
    is_unsaved: Cell<bool>,
    awaited: Cell<Option<Awaited>>,
    /// Missing records below this number are lost.
    lost_below: Cell<u64>,
}

#[derive(Clone)]
pub(super) struct Sequence {
    node: Arc<str>,
    pub(super) store: Rc<KeyValueStore>,
    shared: Rc<Shared>,
}

fn held_key(number: u64, arrival: u64) -> Vec<u8> {
    [&[OF_TASK][..], &number.to_be_bytes(), &arrival.to_be_bytes()].concat()
}

impl Sequence {
    pub(super) fn define(name: &Arc<str>) -> StoreBuilder {
        let mut store = operator_store(name.clone(), Settings::of(Kind::Processor));
        // A move to more partitions needs drained topics, so the new tasks can count from 0.
        store.mover = Some(Arc::new(|_, _| Ok(by_key(|_, _| Ok(Destination::Omitted)))));
        store.memory_ms = 0;
        store
    }

    pub(super) fn open(scope: &mut NodeScope<'_>, store: &Arc<str>) -> Result<Self> {
        let sequence = Self {
            node: scope.name().clone(),
            store: key_value(scope, store)?,
            shared: scope.context().shared(store),
        };
        let flushed = sequence.clone();
        scope.on_flush(move |cx| flushed.save(cx));
        Ok(sequence)
    }

    /// Calls `send` with the next number, which is used up if it returns true.
    pub(super) fn send(&self, send: impl FnOnce(u64) -> Result<bool>) -> ProcessResult {
        let is_sent = send(self.progress()?.sent)?;
        self.update(|progress| progress.sent += u64::from(is_sent))
    }

    /// Returns the numbers that are sent and not yet processed.
    pub(super) fn pending(&self) -> Result<std::ops::Range<u64>> {
        self.progress().map(|progress| progress.next..progress.sent)
    }

    /// Whether a record must be held. A number that is not pending is from before a loss of data, and never waits.
    pub(super) fn is_early(&self, number: u64) -> Result<bool> {
        self.pending()
            .map(|pending| pending.start < number && number < pending.end)
    }

    /// Notes that a record is being processed.
    pub(super) fn advance(&self, number: u64) -> ProcessResult {
        self.update(|progress| progress.next += u64::from(number == progress.next && number < progress.sent))
    }

    /// Gives up the records before one that they cannot follow.
    pub(super) fn skip_to(&self, number: u64) -> ProcessResult {
        self.update(|progress| progress.next = progress.next.max(number.min(progress.sent)))
    }

    /// Holds a record until it is the turn of `number`, behind those that already wait for that.
    pub(super) fn hold(&self, cx: &TaskContext, number: u64, record: &[u8]) -> ProcessResult {
        self.put(cx, &held_key(number, self.progress()?.arrivals), Some(record))?;
        self.update(|progress| (progress.held, progress.arrivals) = (progress.held + 1, progress.arrivals + 1))
    }

    /// Returns the highest number of a held record.
    pub(super) fn last_held(&self) -> Result<Option<u64>> {
        let progress = self.progress()?;
        let last = (progress.held > 0).then(|| self.find(progress.next, progress.sent, true));
        Ok(last.transpose()?.flatten().map(|(number, _)| number))
    }

    pub(super) fn is_held(&self, number: u64) -> Result<bool> {
        Ok(self.find(number, number, false)?.is_some())
    }

    /// Removes the next held record, if its turn has come.
    pub(super) fn release(&self, cx: &TaskContext) -> Result<Option<Rc<[u8]>>> {
        let Progress { sent, next, held, .. } = self.progress()?;
        let first = (held > 0).then(|| self.find(next.saturating_sub(1), sent, false));
        let Some((number, row)) = first.transpose()?.flatten() else {
            return Ok(None);
        };
        if number > next && !self.is_lost(cx, next)? {
            return Ok(None);
        }
        // Had the record not been early, it would be an input record of its own.
        cx.run_overdue_work()?;
        (next..number).for_each(|_| cx.count_dropped_as(DropReason::Other));
        self.put(cx, &row.key, None)?;
        self.update(|progress| (progress.next, progress.held) = (next.max(number), held - 1))?;
        Ok(Some(row.value))
    }

    /// Whether a missing record will never return, as after the truncation of a topic.
    ///
    /// No timeout can decide that: while one task is down, input that is later than `max_delay` still returns through the
    /// others. But that task cannot pass on a promise that this one has made after the missing record. So the record is
    /// lost once another returns with a stamp that needs such a promise.
    fn is_lost(&self, cx: &TaskContext, missing: u64) -> Result<bool> {
        let (shared, now_ms, (stamp, _)) = (&self.shared, cx.real_time_ms(), cx.collector().stamp(false));
        let mut awaited = (shared.awaited.get().filter(|awaited| awaited.number == missing)).unwrap_or(Awaited {
            number: missing,
            unpromised_ms: now_ms.max(cx.stream_time()).max(stamp.time()).saturating_add(MARGIN_MS),
            next_warning_ms: now_ms.saturating_add(MARGIN_MS),
        });
        let (task, operator) = (cx.task_id(), &*self.node);
        if stamp.time() > awaited.unpromised_ms {
            shared.lost_below.set(self.last_held()?.unwrap_or(0));
            tracing::warn!(
                task,
                operator,
                "records that the operator sent to other tasks are lost, so it continues without them; check whether its \
                 internal topics were truncated or their offsets reset"
            );
        } else if now_ms > awaited.next_warning_ms {
            awaited.next_warning_ms = now_ms.saturating_add(MARGIN_MS);
            tracing::warn!(
                task,
                operator,
                until_ms = awaited.unpromised_ms,
                "results wait for a record that the operator sent to another task; check whether that task is running. If \
                 an internal topic has lost the record, they wait until event time has passed `until_ms`"
            );
        }
        shared.awaited.set(Some(awaited));
        Ok(missing < shared.lost_below.get())
    }

    fn find(&self, from: u64, to: u64, is_reverse: bool) -> Result<Option<(u64, Row)>> {
        let (from, to) = (held_key(from, 0), held_key(to, u64::MAX));
        let row = self.store.range(Some(&from), Some(&to), is_reverse).next().transpose();
        let Some(row) = row.map_err(|e| faults::store(&self.node, e))? else {
            return Ok(None);
        };
        Ok(Some((self.read_number(&mut Reader(&row.key[1..]))?, row)))
    }

    pub(super) fn read_number(&self, bytes: &mut Reader<'_>) -> Result<u64> {
        let number = bytes.array().map(u64::from_be_bytes);
        number.map_err(|_| faults::store(&self.node, malformed(&self.store)))
    }

    fn progress(&self) -> Result<Progress> {
        if let Some(progress) = self.shared.progress.get() {
            return Ok(progress);
        }
        let (mut progress, mut row) = (Progress::default(), Vec::new());
        let found = self.store.get(&[OF_TASK], &mut row);
        if found.map_err(|e| faults::store(&self.node, e))?.is_some() {
            let (p, mut row) = (&mut progress, Reader(&row));
            for number in [&mut p.sent, &mut p.next, &mut p.held, &mut p.arrivals] {
                *number = self.read_number(&mut row)?;
            }
        }
        self.shared.progress.set(Some(progress));
        Ok(progress)
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) -> ProcessResult {
        let mut progress = self.progress()?;
        change(&mut progress);
        self.shared.progress.set(Some(progress));
        self.shared.is_unsaved.set(true);
        Ok(())
    }

    fn save(&self, cx: &TaskContext) -> ProcessResult {
        let Some(p) = self.shared.progress.get().filter(|_| self.shared.is_unsaved.take()) else {
            return Ok(());
        };
        let row = [p.sent, p.next, p.held, p.arrivals].map(u64::to_be_bytes);
        self.put(cx, &[OF_TASK], Some(row.as_flattened()))
    }

    pub(super) fn put(&self, cx: &TaskContext, key: &[u8], value: Option<&[u8]>) -> ProcessResult {
        let time = cx.stream_time().max(0);
        let written = self
            .store
            .put(key, value, time, &cx.update_context(time, cx.no_headers()));
        written.map_err(|e| faults::store(&self.node, e))
    }
}
