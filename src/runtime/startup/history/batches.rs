//! Splits a *history* (a topic's old records, read from files) into batches. A load can resume at a stored position.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::Records;
use crate::{
    dsl::internal::fnv,
    error::{Error, ErrorKind, Result},
    runtime::io::writer::SourceRecord,
};

const BATCH_BYTES: usize = 4 << 20;
/// The most rows that one call skips while resuming, so that start-up can be cancelled between calls.
const SKIPPED_PER_STEP: usize = 10_000;
const VERSION: u64 = 1;

const RELOAD_ADVICE: &str = "load the history again after `millstream reset`, or undo the change";

/// How much of a history is in its topic. Stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    version: u64,
    pub(super) cut_over: i64,
    pub(super) rows: u64,
    /// A hash of the first `rows` rows. A loader that resumes compares it, to detect that the files have changed.
    digest: u64,
    pub(super) is_complete: bool,
    /// The event time from which a complete history lacks no record. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) whole_since: Option<i64>,
}

impl Position {
    pub(super) fn start(cut_over: i64) -> Self {
        Self {
            version: VERSION,
            cut_over,
            rows: 0,
            digest: fnv::EMPTY,
            is_complete: false,
            whole_since: None,
        }
    }

    /// Takes the place of a position that has expired.
    pub(super) fn of_processed_history(cut_over: i64) -> Self {
        Self {
            is_complete: true,
            ..Self::start(cut_over)
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        // The struct has only numbers and a flag, so serialization cannot fail.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let position: Self = serde_json::from_slice(bytes).ok()?;
        (position.version == VERSION).then_some(position)
    }

    fn add(&mut self, record: &SourceRecord) {
        self.rows += 1;
        self.hash(Some(&record.partition.to_be_bytes()));
        self.hash(Some(&record.timestamp.to_be_bytes()));
        self.hash(record.key.as_deref());
        self.hash(record.value.as_deref());
    }

    /// Adds the length and the bytes to the digest. This is part of the stored format.
    fn hash(&mut self, bytes: Option<&[u8]>) {
        let length = bytes.map_or(u32::MAX, |bytes| bytes.len() as u32).to_be_bytes();
        self.digest = fnv::extend(self.digest, length.iter().chain(bytes.unwrap_or_default()).copied());
    }
}

/// Splits a history into batches. The input can be read only once, so a batch is kept until this or another instance
/// has committed it.
pub(super) struct Batches {
    pub(super) records: Records,
    batch_start: Position,
    pub(super) batch: VecDeque<SourceRecord>,
    max_rows: usize,
    bytes: usize,
    is_exhausted: bool,
}

impl Batches {
    pub(super) fn new(records: Records, cut_over: i64, max_rows: usize) -> Self {
        Self {
            records,
            batch_start: Position::start(cut_over),
            batch: VecDeque::new(),
            max_rows,
            bytes: 0,
            is_exhausted: false,
        }
    }

    /// Reads the batch that follows `position`. Returns the position after the batch, or `None` if it is not ready yet.
    pub(super) fn read_after(&mut self, position: &Position) -> Result<Option<Position>> {
        if !self.skip_to(position)? {
            return Ok(None);
        }
        while !self.is_exhausted && self.batch.len() < self.max_rows && self.bytes < BATCH_BYTES {
            if !self.read_row()? {
                return Ok(None);
            }
        }
        let mut end = self.batch_start;
        self.batch.iter().for_each(|record| end.add(record));
        end.is_complete = self.is_exhausted;
        Ok(Some(end))
    }

    /// Returns false if the input is not ready.
    fn read_row(&mut self) -> Result<bool> {
        match self.records.rows.next().transpose()? {
            None => self.is_exhausted = true,
            Some(None) => return Ok(false),
            Some(Some(record)) => {
                self.bytes += record.payload_bytes();
                self.batch.push_back(record);
            }
        }
        Ok(true)
    }

    /// Skips the rows before `position`, and verifies their digest. Returns whether the position was reached.
    fn skip_to(&mut self, position: &Position) -> Result<bool> {
        for _ in 0..SKIPPED_PER_STEP {
            if self.batch_start.rows >= position.rows || (self.is_exhausted && self.batch.is_empty()) {
                if (self.batch_start.rows, self.batch_start.digest) == (position.rows, position.digest) {
                    return Ok(true);
                }
                let message = format!(
                    "its first {} rows differ from those that have been loaded: the input has changed, `sort()` has changed \
                     their order, or the serde does not always write the same bytes",
                    position.rows
                );
                return Err(Error::new(ErrorKind::Configuration, message).advised(RELOAD_ADVICE));
            }
            match self.batch.pop_front() {
                Some(record) => {
                    self.bytes -= record.payload_bytes();
                    self.batch_start.add(&record);
                }
                None if self.read_row()? => {}
                None => break,
            }
        }
        Ok(false)
    }

    /// Records that the batch has been committed with this position.
    pub(super) fn committed(&mut self, position: Position) {
        self.batch.clear();
        (self.batch_start, self.bytes) = (position, 0);
    }
}
