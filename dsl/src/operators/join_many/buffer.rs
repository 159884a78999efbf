//! Keeps the parts of each record until all have arrived, and releases the records of a sender in order.
//!
//! Most records are complete before the next commit, so parts stay in memory until then. The store also has a row for
//! each sender, with its progress. That row is written before the parts that it accounts for are written or deleted, so
//! every prefix of the changelog is a usable state.
use std::{borrow::Cow, collections::BTreeMap, rc::Rc};

use millstream_state::{Result, internal::KeyValueStore};

use super::format::{Part, PartId, Sender};
use crate::{engine::TaskContext, serde::framing::Reader, store::composite::malformed};

/// The size of the parts in memory above which they go to the store.
const MAX_MEMORY_BYTES: usize = 1 << 20;
/// The total size of the parts of one record.
pub(super) const MAX_RECORD_BYTES: usize = 64 << 20;
/// A sender whose start is this much earlier than another's is its predecessor, even if their clocks differ.
const MAX_CLOCK_SKEW_MS: u64 = 3_600_000;
const WARNING_INTERVAL_MS: i64 = 60_000;

#[derive(Clone, Copy, Default)]
struct Progress {
    /// The sequence number of the record to release next. Parts with a lower one are repeated.
    next: u64,
    /// The store has no part from this sequence number on.
    stored_below: u64,
    /// How many of the first parts of the next record are known to be present.
    present: u64,
    /// The last position of that record, once its head is present.
    last: u64,
}

pub(super) struct CompleteRecord {
    pub(super) head: Vec<u8>,
    /// `None` if they exceed `MAX_RECORD_BYTES`.
    pub(super) rows: Option<Vec<Vec<u8>>>,
}

pub(super) struct Buffer {
    store: Rc<KeyValueStore>,
    /// The senders of the parts since the last flush.
    senders: BTreeMap<Sender, Progress>,
    parts: BTreeMap<PartId, Vec<u8>>,
    memory_bytes: usize,
    /// Since when the next record of a sender has blocked later ones, or the time of the last warning about that.
    blocked_since_ms: BTreeMap<Sender, i64>,
}

fn memory_of(part: &[u8]) -> usize {
    size_of::<(PartId, Vec<u8>)>() + part.len()
}

impl Buffer {
    pub(super) fn new(store: Rc<KeyValueStore>) -> Self {
        Self {
            store,
            senders: BTreeMap::new(),
            parts: BTreeMap::new(),
            memory_bytes: 0,
            blocked_since_ms: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, cx: &TaskContext, id: PartId, part: &[u8]) -> Result<()> {
        if self.memory_bytes > MAX_MEMORY_BYTES {
            self.flush(cx)?;
        }
        if id.sequence >= self.progress(id.sender)?.next && !self.parts.contains_key(&id) {
            self.memory_bytes += memory_of(part);
            self.parts.insert(id, part.to_vec());
        }
        Ok(())
    }

    /// Removes the next record from the sender of the part `any`, if it is complete.
    pub(super) fn pop(&mut self, cx: &TaskContext, any: PartId) -> Result<Option<CompleteRecord>> {
        let mut progress = *self.progress(any.sender)?;
        let (id, is_stored) = (
            PartId {
                sequence: progress.next,
                ..any
            },
            progress.next < progress.stored_below,
        );
        while progress.present <= progress.last {
            let Some(part) = self.get(id.at(progress.present), is_stored)? else {
                self.senders.insert(id.sender, progress);
                if any.sequence > id.sequence {
                    self.note_blocked(cx, id.sender);
                }
                return Ok(None);
            };
            if let Ok(Part::Head(last, _)) = Part::read(&part) {
                progress.last = last;
            }
            progress.present += 1;
        }
        self.blocked_since_ms.remove(&id.sender);
        let last = std::mem::take(&mut progress.last);
        (progress.next, progress.present) = (progress.next + 1, 0);
        self.senders.insert(id.sender, progress);
        if is_stored {
            self.save(cx, id.sender, progress)?;
        }
        let (head, mut rows, mut bytes) = (self.take(cx, id.at(0), is_stored)?, Vec::new(), 0);
        for position in 1..=last {
            let row = self.take(cx, id.at(position), is_stored)?;
            bytes += row.len();
            rows.extend((bytes <= MAX_RECORD_BYTES).then_some(row));
        }
        match id.sequence {
            0 => return self.pop(cx, any),
            1 => self.delete_predecessors(cx, id.sender)?,
            _ => {}
        }
        let rows = (bytes <= MAX_RECORD_BYTES).then_some(rows);
        Ok(Some(CompleteRecord { head, rows }))
    }

    pub(super) fn flush(&mut self, cx: &TaskContext) -> Result<()> {
        let parts = std::mem::take(&mut self.parts);
        for id in parts.keys() {
            let progress = self.progress(id.sender)?;
            progress.stored_below = progress.stored_below.max(id.sequence.saturating_add(1));
        }
        for (sender, progress) in std::mem::take(&mut self.senders) {
            self.save(cx, sender, progress)?;
        }
        self.memory_bytes = 0;
        parts
            .iter()
            .try_for_each(|(id, part)| self.put(cx, &id.to_bytes(), Some(part)))
    }

    fn note_blocked(&mut self, cx: &TaskContext, sender: Sender) {
        let since_ms = self.blocked_since_ms.entry(sender).or_insert(cx.real_time_ms());
        if cx.real_time_ms() - *since_ms > WARNING_INTERVAL_MS {
            *since_ms = cx.real_time_ms();
            tracing::warn!(
                task = cx.task_id(),
                store = self.store.name(),
                "records of join_many have waited a minute for the rows of an earlier one; check the lag of the table's \
                 tasks; if the join's topics have lost records, reset the input offsets to before the loss and restart"
            );
        }
    }

    fn progress(&mut self, sender: Sender) -> Result<&mut Progress> {
        let (mut stored, mut row) = (Progress::default(), Vec::new());
        if !self.senders.contains_key(&sender) && self.store.get(&sender.to_bytes(), &mut row)?.is_some() {
            let mut reader = Reader(&row);
            for number in [&mut stored.next, &mut stored.stored_below] {
                *number = u64::from_be_bytes(reader.array().map_err(|_| malformed(&self.store))?);
            }
        }
        Ok(self.senders.entry(sender).or_insert(stored))
    }

    fn save(&self, cx: &TaskContext, sender: Sender, progress: Progress) -> Result<()> {
        let row = [progress.next, progress.stored_below].map(u64::to_be_bytes);
        self.put(cx, &sender.to_bytes(), Some(row.as_flattened()))
    }

    fn get(&self, id: PartId, may_be_stored: bool) -> Result<Option<Cow<'_, [u8]>>> {
        if let Some(part) = self.parts.get(&id) {
            return Ok(Some(Cow::Borrowed(part)));
        }
        Ok(self.stored(id, may_be_stored)?.map(Cow::Owned))
    }

    fn stored(&self, id: PartId, may_be_stored: bool) -> Result<Option<Vec<u8>>> {
        let mut part = Vec::new();
        let is_stored = may_be_stored && self.store.get(&id.to_bytes(), &mut part)?.is_some();
        Ok(is_stored.then_some(part))
    }

    /// Removes a part. A repeated one can be both in memory and in the store.
    fn take(&mut self, cx: &TaskContext, id: PartId, may_be_stored: bool) -> Result<Vec<u8>> {
        let (stored, in_memory) = (self.stored(id, may_be_stored)?, self.parts.remove(&id));
        self.memory_bytes -= in_memory.as_deref().map_or(0, memory_of);
        if stored.is_some() {
            self.put(cx, &id.to_bytes(), None)?;
        }
        stored.or(in_memory).ok_or_else(|| malformed(&self.store))
    }

    /// Deletes the rows of earlier senders. After the barrier, their incomplete records are those that a crash has cut
    /// short, and whose input is processed again.
    fn delete_predecessors(&mut self, cx: &TaskContext, sender: Sender) -> Result<()> {
        let Some(before_ms) = sender.started_ms.checked_sub(MAX_CLOCK_SKEW_MS) else {
            return Ok(());
        };
        self.flush(cx)?;
        let [from, to] = [0, before_ms].map(|started_ms| {
            Sender {
                started_ms,
                nonce: 0,
                ..sender
            }
            .to_bytes()
        });
        let mut rows = self.store.range(Some(&from), Some(&to), false);
        rows.try_for_each(|row| self.put(cx, &row?.key, None))
    }

    fn put(&self, cx: &TaskContext, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let time = cx.stream_time().max(0);
        self.store
            .put(key, value, time, &cx.update_context(time, cx.no_headers()))
    }
}
