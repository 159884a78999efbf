//! Reads the rows of one key in order, without holding them all.
//!
//! A chunk is stored under its last row, and the chunks of different commits can overlap (`chunk.rs`). So a row is next
//! only once all chunks up to one chunk span after it are known. That span can have any number of rows, so a first pass
//! only *lists* the chunks ahead, and a chunk is read again when its first row is due.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::arrivals::FoundRows;
use super::committed::{CommittedRows, PrefixPages};
use super::time_and_sequence::TimeAndSequence;
use super::{AppendOnlyRows, chunk, row_key};
use crate::Result;
use crate::database::Database;
use crate::format::keys::hash_of;
use crate::format::small_bytes::Value;
use crate::rows::table::ScannedRow;

pub(crate) struct HotKey {
    /// The segment and the record key.
    prefix: Vec<u8>,
    range: (TimeAndSequence, TimeAndSequence),
    unlisted: PrefixPages,
    /// The suffix of the last database row that was listed.
    listed_to: TimeAndSequence,
    /// For each listed chunk or single row, the suffix of its first row and its own.
    listed: BTreeSet<(TimeAndSequence, TimeAndSequence)>,
    /// The rows that have not been returned yet, of the runs in memory and of the chunks that were read again.
    loaded: BTreeMap<TimeAndSequence, Loaded>,
}

enum Loaded {
    /// The index of a run, and the place of the value in its bytes. Only a commit changes those.
    InRun(usize, Range<usize>),
    Copied(Value),
}

impl HotKey {
    pub(super) fn new(
        rows: &AppendOnlyRows,
        (segment, key): (i64, &[u8]),
        range: (TimeAndSequence, TimeAndSequence),
    ) -> Self {
        let mut loaded = BTreeMap::new();
        for (index, run) in rows.runs.iter().enumerate() {
            let (Some(run), mut found) = (&run.rows, FoundRows::new()) else {
                continue;
            };
            run.find((key, hash_of(key)), range, &mut found);
            // Of two rows with the same suffix, the one that arrived later counts.
            for (suffix, value) in found.iter().rev() {
                let start = value.as_ptr().addr() - run.as_bytes().as_ptr().addr();
                loaded.insert(*suffix, Loaded::InRun(index, start..start + value.len()));
            }
        }
        let prefix = [&segment.to_be_bytes()[..], key].concat();
        Self {
            unlisted: rows.committed.pages_of(&prefix, range),
            prefix,
            range,
            listed_to: TimeAndSequence::default(),
            listed: BTreeSet::new(),
            loaded,
        }
    }

    /// Returns up to `max_rows` further rows. An empty result means that there are no more.
    pub(crate) fn page(
        &mut self,
        database: &dyn Database,
        store: &AppendOnlyRows,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        let (committed, mut rows) = (&store.committed, Vec::new());
        while rows.len() < max_rows {
            let (listed, loaded) = (self.listed.first().copied(), self.loaded.keys().next().copied());
            let first = listed.map(|(first, _)| first).into_iter().chain(loaded).min();
            let may_be_preceded = |first| self.listed_to <= committed.chunks().max_chunk_suffix(first);
            if !self.unlisted.is_done() && first.is_none_or(may_be_preceded) {
                self.list(database, committed)?;
            } else if let Some((_, suffix)) = listed.filter(|(suffix, _)| Some(*suffix) == first) {
                self.listed.pop_first();
                self.load(database, committed, suffix)?;
            } else if let Some((suffix, value)) = self.loaded.pop_first() {
                let in_run = |index: usize, place| store.runs.get(index)?.rows.as_ref()?.as_bytes().get(place);
                let value = match &value {
                    Loaded::InRun(index, place) => {
                        in_run(*index, place.clone()).ok_or_else(|| committed.malformed())?
                    }
                    Loaded::Copied(value) => value,
                };
                rows.push(ScannedRow::untimed(&row_key(&self.prefix, suffix), value));
            } else {
                break;
            }
        }
        Ok(rows)
    }

    fn list(&mut self, database: &dyn Database, committed: &CommittedRows) -> Result<()> {
        for (key, value) in committed.next_page(database, &self.prefix, &mut self.unlisted)? {
            self.listed_to = TimeAndSequence::of(&key[self.prefix.len()..]);
            let mut first = self.listed_to;
            let unpacked = chunk::unpack(&key, &value, &mut |suffix, _| first = first.min(suffix));
            unpacked.ok_or_else(|| committed.malformed())?;
            self.listed
                .extend((first <= self.range.1).then_some((first, self.listed_to)));
        }
        Ok(())
    }

    fn load(&mut self, database: &dyn Database, committed: &CommittedRows, suffix: TimeAndSequence) -> Result<()> {
        let (key, mut value) = (row_key(&self.prefix, suffix), Vec::new());
        if !database.get(committed.family(), &key, &mut value)? {
            return Ok(());
        }
        let add = &mut |suffix, value: &[u8]| {
            if (self.range.0..=self.range.1).contains(&suffix) {
                self.loaded
                    .entry(suffix)
                    .or_insert_with(|| Loaded::Copied(value.into()));
            }
        };
        chunk::unpack(&key, &value, add).ok_or_else(|| committed.malformed())
    }
}
