//! Knows which records of a source partition a version has counted, so that a replayed dead letter counts once.
//!
//! A record that has failed in the live version may have succeeded in a follower. That version must skip the replay, in either role.
use std::collections::BTreeMap;

use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::{ProcessError, ProcessErrorKind, RawRecord},
        internal::{
            SourceIndex, TaskGraph,
            following::{Admission, Admitted, JOURNALED},
            repeats,
        },
    },
    task::input::Input,
};

/// The ranges are committed with each offset, whose metadata is limited.
const MAX_RANGES: usize = 32;

pub(in crate::task::input::order) struct Counted {
    /// Nothing is known about earlier offsets.
    pub(super) from: Option<i64>,
    /// The first offset and the length of each range that begins and ends with a failure. All other records have counted.
    pub(super) failed: BTreeMap<i64, i64>,
    pub(super) skips_replays: bool,
    pub(super) is_follower: bool,
}

impl Counted {
    pub(super) fn open(input: &Input) -> Self {
        let metadata = input.metadata();
        Self {
            from: Some(metadata.version.counted - 1).filter(|offset| *offset >= 0),
            failed: metadata.failed_offsets.clone(),
            skips_replays: false,
            is_follower: false,
        }
    }

    /// Calls `admit`, unless the record is the replay of one that has counted, or may have.
    #[inline]
    pub(in crate::task::input::order) fn admit_once(
        &mut self,
        graph: &TaskGraph,
        (source, index, record): (&TopicPartition, SourceIndex, RawRecord<'_>),
        admit: impl FnOnce() -> Result<Admitted, Box<ProcessError>>,
    ) -> Result<Admitted, Box<ProcessError>> {
        if self.skips_replays
            && let Some(original) = graph.replayed_from_peer((&source.topic, source.partition), &record)
        {
            let place = format!("{}-{}, offset {}", source.topic, source.partition, record.offset);
            match self.failed.range(..=original).next_back() {
                Some((first, length)) if original == *first || original == first + length - 1 => {}
                // The live version has processed the replay, so no handler may leave it out.
                Some((first, length)) if original < first + length && self.is_follower => {
                    let reason = format!("{UNCERTAIN}; retire this follower, and start one with a new application ID");
                    return Err(ProcessError::new(ProcessErrorKind::Other, &source.topic, reason));
                }
                Some((first, length)) if original < first + length => {
                    let reason = format!("{UNCERTAIN}; if it has not, replay it without the header {JOURNALED}");
                    return graph.refuse(index, record, reason).map(|()| Admitted::default());
                }
                _ if self.from.is_none_or(|from| original < from) => repeats::warn(UNKNOWN, place),
                _ => {
                    repeats::warn(SKIPPED, place);
                    return Ok(Admitted {
                        admission: Admission::Processed,
                        ..Admitted::default()
                    });
                }
            }
        }
        let admitted = admit()?;
        if admitted.has_failed {
            self.add_failure(record.offset);
        }
        Ok(admitted)
    }

    #[cold]
    fn add_failure(&mut self, offset: i64) {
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
const UNKNOWN: &str =
    "a replayed dead letter is processed; if its original has not failed in this version, it counts twice";
const SKIPPED: &str =
    "a replayed dead letter is skipped and has no results, because this version has counted its original";
