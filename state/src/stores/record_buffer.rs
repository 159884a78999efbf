//! The buffer of a stream-table join with a grace period. It holds stream records until the table has caught up.
//!
//! A row key is `0 ++ time(8) ++ record key ++ sequence number(4)`, as in the changelog, so records never replace each
//! other. The value is the record, encoded as in `suppress/value.rs`. Rows are released in the order of their row keys.
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Bound;
use std::rc::Rc;

use crate::database::next_page_rows;
use crate::rows::table::ScannedRow;
use crate::stores::core::Core;
use crate::stores::suppress::{BufferValue, Values, encode};
use crate::{RecordContext, Result, StateError, StoreIndex, UpdateContext};

/// Kafka Streams' prefix for time-ordered rows.
const PREFIX: u8 = 0;
const KEY_OFFSET: usize = 9;
const SEQUENCE_BYTES: usize = 4;

/// A record whose grace period has elapsed.
pub struct Waited<'a> {
    /// Key bytes.
    pub key: &'a [u8],
    /// Value bytes.
    pub value: &'a [u8],
    /// The record's origin and timestamp.
    pub context: &'a RecordContext,
}
millstream_record::opaque_debug!(Waited<'a>);

/// A lower bound for the times of the rows, or `i64::MAX` if there are none.
#[derive(Clone, Copy)]
struct EarliestTime {
    time: i64,
    /// The `Core::generation` at which `time` was computed. Discarding uncommitted writes changes the generation.
    generation: u64,
}

/// A buffer of records in timestamp order.
pub struct RecordBuffer {
    core: Rc<Core>,
    earliest: Cell<Option<EarliestTime>>,
    /// Reused buffers for the row key and the row.
    buffers: RefCell<(Vec<u8>, Vec<u8>)>,
}
millstream_record::opaque_debug!(RecordBuffer);

impl RecordBuffer {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        Self {
            core,
            earliest: Cell::new(None),
            buffers: RefCell::default(),
        }
    }

    /// Index among the stores of the task.
    pub fn index(&self) -> StoreIndex {
        self.core.index
    }

    /// Returns the highest timestamp that was written, or -1.
    pub fn observed_time(&self) -> i64 {
        self.core.max_timestamp_ms()
    }

    /// Name of the store.
    pub fn name(&self) -> &str {
        &self.core.spec.name
    }

    /// Buffers a record. Returns `false` instead if it is more than `grace_ms` older than the newest record so far.
    ///
    /// # Errors
    /// Fails if the changelog cannot be written.
    pub fn put(&self, key: &[u8], value: &[u8], context: &dyn UpdateContext, grace_ms: i64) -> Result<bool> {
        let time = context.timestamp();
        if self.core.max_timestamp_ms().saturating_sub(grace_ms) > time {
            return Ok(false);
        }
        let earliest = self.earliest()?;
        let number = self.core.row_sequence.get().wrapping_add(1) & i32::MAX;
        let mut buffers = self.buffers.borrow_mut();
        let (row_key, row) = &mut *buffers;
        row_start(time, row_key);
        row_key.extend_from_slice(key);
        row_key.extend_from_slice(&number.to_be_bytes());
        row.clear();
        let values = Values {
            new: Some(value),
            ..Values::default()
        };
        encode(&context.to_record_context(), values, 0, row);
        if !self.core.admit_untimed(row_key, row, None)? {
            self.core.log_untimed(row_key, Some(row), None)?;
        }
        self.core.observe_timestamp(time);
        self.core.row_sequence.set(number);
        self.core.put(row_key, Some(row), -1)?;
        self.set_earliest(earliest.min(time));
        Ok(true)
    }

    /// Passes each record that is at least `grace_ms` older than the newest record to `f`, oldest first, and then
    /// removes the record. While `f` runs, the buffer is not borrowed and still contains the record.
    ///
    /// # Errors
    /// Propagates errors from the database and `f`. The entry then stays buffered.
    pub fn release<E: From<StateError>>(
        &self,
        grace_ms: i64,
        mut f: impl FnMut(Waited<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let until = self.core.max_timestamp_ms().saturating_sub(grace_ms);
        self.release_until(until, |row| f(row).map(|()| true)).map(|_| ())
    }

    /// Like `release`, but for the records up to the time `until`. If `f` returns `false`, stops and returns `false`.
    ///
    /// # Errors
    /// Same as `release`.
    pub fn release_until<E: From<StateError>>(
        &self,
        until: i64,
        mut f: impl FnMut(Waited<'_>) -> std::result::Result<bool, E>,
    ) -> std::result::Result<bool, E> {
        let mut page: VecDeque<ScannedRow> = VecDeque::new();
        // Start with a small page: usually one row is released, and the second row is not due yet.
        let mut page_rows = 2;
        loop {
            let earliest = self.earliest()?;
            if earliest > until {
                return Ok(true);
            }
            if page.is_empty() {
                page.extend(self.page(earliest, page_rows)?);
                page_rows = next_page_rows(page_rows, page.iter().map(|row: &ScannedRow| row.value.len()));
            }
            let Some(first) = page.front() else {
                self.set_earliest(i64::MAX);
                return Ok(true);
            };
            let (time, key) = self.split(&first.key)?;
            if time > earliest {
                // `earliest` was the time of a row that has been removed. Raise it, and compare it with `until` again.
                self.set_earliest(time);
                continue;
            }
            let row = BufferValue::parse(&first.value).ok_or_else(|| self.core.malformed())?;
            let value = row.values.new.ok_or_else(|| self.core.malformed())?;
            let continues = f(Waited {
                key,
                value,
                context: &row.origin.context(),
            })?;
            self.core.put(&first.key, None, -1)?;
            self.core.log_untimed(&first.key, None, None)?;
            page.pop_front();
            if !continues {
                return Ok(false);
            }
        }
    }

    fn page(&self, from: i64, rows: usize) -> Result<Vec<ScannedRow>> {
        let mut lo = Vec::new();
        row_start(from, &mut lo);
        let hi = [PREFIX + 1];
        self.core
            .page((Bound::Included(&lo), Bound::Excluded(&hi[..])), false, rows)
    }

    /// Returns the time and the record key in a row key.
    fn split<'a>(&self, row_key: &'a [u8]) -> Result<(i64, &'a [u8])> {
        let time = time_of(row_key);
        time.zip(Self::key_in(row_key)).ok_or_else(|| self.core.malformed())
    }

    /// Returns the record key in the key of a row.
    pub fn key_in(row_key: &[u8]) -> Option<&[u8]> {
        row_key.get(KEY_OFFSET..row_key.len().saturating_sub(SEQUENCE_BYTES))
    }

    /// Returns a lower bound for the times of the records. `i64::MAX` means that the buffer is empty.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn earliest(&self) -> Result<i64> {
        let generation = self.core.generation();
        if let Some(earliest) = self.earliest.get()
            && earliest.generation == generation
        {
            return Ok(earliest.time);
        }
        let time = match self.page(0, 1)?.first() {
            Some(first) => self.split(&first.key)?.0,
            None => i64::MAX,
        };
        self.set_earliest(time);
        Ok(time)
    }
    fn set_earliest(&self, time: i64) {
        let generation = self.core.generation();
        self.earliest.set(Some(EarliestTime { time, generation }));
    }
}

pub(crate) fn time_of(row_key: &[u8]) -> Option<i64> {
    let time = row_key.get(1..)?.first_chunk::<8>()?;
    Some(i64::from_be_bytes(*time))
}
fn row_start(time: i64, out: &mut Vec<u8>) {
    out.clear();
    out.push(PREFIX);
    out.extend_from_slice(&time.to_be_bytes());
}
