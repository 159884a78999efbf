//! Detects that two versions have different `event_time` functions. The candidate applies its own to the records whose event
//! times the live version has committed.
use std::{collections::BTreeMap, sync::Arc};

use super::{log::Log, progress::Progress};
use crate::{
    cluster::TopicPartition,
    dsl::engine::{RawRecord, following::RawExtractor},
    runtime::io::retry::AttemptResult,
    task::order::version::{Entry, EntryKind, TimeChecksum, journal_topic},
};

/// How much of each journal partition is compared.
const RECENT_OFFSETS: i64 = 2_000;

pub(super) struct EventTimes<'a> {
    extractors: &'a BTreeMap<Arc<str>, RawExtractor>,
    /// A source in which the functions differ.
    pub(super) retimed: Option<String>,
}

impl<'a> EventTimes<'a> {
    pub(super) fn new(extractors: &'a BTreeMap<Arc<str>, RawExtractor>) -> Self {
        Self {
            extractors,
            retimed: None,
        }
    }

    /// Compares the record that has set the clock of `old`. If they agree, `new` would reach that clock on its own.
    pub(super) async fn compare_newest(&mut self, log: &Log<'_>, old: &Progress, new: &Progress) -> AttemptResult {
        let newest = old.inputs.iter().max_by_key(|(_, input)| input.marks.newest.1);
        let Some((partition, input)) = newest.filter(|(_, input)| input.marks.newest.0 > 0) else {
            return Ok(());
        };
        let (Some(extract), (end, time)) = (self.extractors.get(&partition.topic), input.marks.newest) else {
            return Ok(());
        };
        // The newest record of `new` also serves if the topic has deleted it.
        let own = new.inputs.get(partition).map(|own| own.marks.newest);
        let mut own_time = own.filter(|own| own.0 == end).map(|own| own.1);
        if own_time.is_none() && input.log.contains(&(end - 1)) {
            let visit = |_, record: RawRecord<'_>| {
                if record.offset == end - 1 {
                    own_time = extract(&record, time);
                }
            };
            log.scan(vec![(partition.clone(), end - 1..end)], visit).await?;
        }
        if own_time.is_some_and(|own| own != time) {
            self.retimed = Some(partition.topic.to_string());
        }
        Ok(())
    }

    /// Compares the end of each journal partition, which finds functions that differ only for some records.
    pub(super) async fn compare_recent(&mut self, log: &mut Log<'_>, old: &Progress) -> AttemptResult {
        let sources = old.program(log).sources;
        for (source, extract) in self
            .extractors
            .iter()
            .filter(|(source, _)| sources.contains(&***source))
        {
            let mut ranges = log.bounds(&[journal_topic(&old.id, source)])?;
            for (_, range) in &mut ranges {
                range.start = range.start.max(range.end - RECENT_OFFSETS);
            }
            // Each partition continues the checksum of its last marker with the times of the candidate.
            let (mut checksums, mut differs) = (BTreeMap::<i32, TimeChecksum>::new(), false);
            let visit = |partition, stored: RawRecord<'_>| match Entry::read(stored) {
                Some(Entry {
                    kind: EntryKind::Position,
                    record,
                    ..
                }) => {
                    let marked = TimeChecksum(record.timestamp);
                    differs |= (checksums.insert(partition, marked)).is_some_and(|own| own.contradicts(marked));
                }
                Some(Entry {
                    kind: EntryKind::Record | EntryKind::InHistory,
                    record,
                    ..
                }) => {
                    // The time of the partition at this record is unknown. If it matters, the counts differ, which proves nothing.
                    let time =
                        extract(&record, -1).filter(|time| extract(&record, time.saturating_add(1)) == Some(*time));
                    if let Some((own, time)) = checksums.get_mut(&partition).zip(time) {
                        own.add(record.offset, time);
                        let committed = old.inputs.get(&TopicPartition::new(source.clone(), partition));
                        let committed = committed.filter(|input| input.marks.journaled > record.offset);
                        differs |= committed.is_some_and(|input| own.contradicts(input.marks.checksum));
                    }
                }
                _ => {}
            };
            log.scan(ranges, visit).await?;
            if differs {
                self.retimed = Some(source.to_string());
            }
        }
        Ok(())
    }
}
