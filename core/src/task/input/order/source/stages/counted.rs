//! Knows which records of a source partition a version has counted, so that a replayed dead letter counts once.
//!
//! A record that has failed in the live version may have succeeded in a follower. That version must skip the replay, in either role.
use std::collections::BTreeMap;

use crate::{
    dsl::{
        engine::{ProcessError, ProcessErrorKind, RawRecord},
        internal::{TaskGraph, following::JOURNALED},
    },
    error::Result,
    task::{
        format::{marks::VersionMarks, metadata::OffsetMetadata},
        input::{buffer::Buffer, deliver::Handling},
    },
};

/// The ranges are committed with each offset, whose metadata is limited.
const MAX_RANGES: usize = 32;

#[derive(Default)]
pub(in crate::task::input::order) struct Counted {
    /// Nothing is known about earlier offsets.
    from: Option<i64>,
    /// The first offset and the length of each range that begins and ends with a failure. All other records have counted.
    failed: BTreeMap<i64, i64>,
    skips_replays: bool,
    is_follower: bool,
}

impl Counted {
    pub(crate) fn open(metadata: &OffsetMetadata) -> Self {
        Self {
            from: Some(metadata.version.counted - 1).filter(|offset| *offset >= 0),
            failed: metadata.failed_offsets.clone(),
            ..Self::default()
        }
    }

    pub(crate) fn take_role(&mut self, skips_replays: bool, is_follower: bool) {
        (self.skips_replays, self.is_follower) = (skips_replays, is_follower);
    }

    pub(crate) fn failed(&self) -> &BTreeMap<i64, i64> {
        &self.failed
    }

    pub(crate) fn add_marks(&self, marks: &mut VersionMarks) {
        marks.counted = self.from.map_or(0, |offset| offset + 1);
    }

    pub(crate) fn on_taken(&mut self, offset: i64) {
        self.from.get_or_insert(offset);
    }

    /// Returns what to do instead of processing a record that is the replay of one that has counted, or may have.
    #[inline]
    pub(crate) fn check_replay(
        &self,
        graph: &TaskGraph,
        buffer: &Buffer,
        record: &RawRecord<'_>,
    ) -> Result<Option<Handling>> {
        let (topic, partition) = (&buffer.partition.topic, buffer.partition.partition);
        let Some(original) = (self.skips_replays)
            .then(|| graph.replayed_from_peer((topic, partition), record))
            .flatten()
        else {
            return Ok(None);
        };
        let is_unknown = self.from.is_none_or(|from| original < from);
        match self.failed.range(..=original).next_back() {
            Some((first, length)) if original == *first || original == first + length - 1 => {}
            // The live version has processed the replay, so no handler may leave it out.
            Some((first, length)) if original < first + length && self.is_follower => {
                let reason = format!("{UNCERTAIN}; retire this follower, and start one with a new application ID");
                return Err(buffer.failure(
                    *ProcessError::new(ProcessErrorKind::Other, topic, reason),
                    record.offset,
                ));
            }
            Some((first, length)) if original < first + length => {
                let reason = format!("{UNCERTAIN}; if it has not, {FORCE} {JOURNALED}");
                return Ok(Some(Handling::Refuse(reason)));
            }
            // A follower has not read what precedes its journal.
            _ if is_unknown && self.is_follower => {}
            _ if is_unknown => {
                return Ok(Some(Handling::Refuse(format!(
                    "{UNKNOWN}; if it has not, {FORCE} {JOURNALED}"
                ))));
            }
            // The live version has written the results of the replay.
            _ if self.is_follower => return Ok(Some(Handling::Skip(None))),
            _ => return Ok(Some(Handling::Skip(Some(COUNTED.to_owned())))),
        }
        Ok(None)
    }

    #[cold]
    pub(crate) fn add_failure(&mut self, offset: i64) {
        if self
            .failed
            .range(..=offset)
            .next_back()
            .is_none_or(|(first, length)| first + length <= offset)
        {
            self.failed.insert(offset, 1);
        }
        // A version without peers gets only its own dead letters, so it need not know what has succeeded between them.
        let limit = if self.skips_replays { MAX_RANGES } else { 1 };
        if self.failed.len() > limit {
            let neighbours = self.failed.iter().zip(self.failed.iter().skip(1));
            let closest = neighbours.min_by_key(|((first, length), (next, _))| **next - **first - **length);
            if let Some(((&first, _), (&next, &length))) = closest {
                self.failed.remove(&next);
                self.failed.insert(first, next + length - first);
            }
        }
    }
}

const UNCERTAIN: &str = "the record is a replayed dead letter of another version, and this version has had too many failures to know \
    whether it has counted the original";
const UNKNOWN: &str = "the record is a replayed dead letter of another version, and its original is too old for this version to \
    know whether it has counted that";
const COUNTED: &str = "the record is a replayed dead letter of another version, and this version has counted its original as a \
    follower, so its stores include it but its other results were withheld; let the source's handler skip it";
const FORCE: &str = "replay it without the header";
