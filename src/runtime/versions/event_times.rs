//! Detects that two versions have different `event_time` functions. The candidate applies its own to the records whose event
//! times the live version has committed.
use std::{collections::BTreeMap, slice::from_ref, sync::Arc};

use super::{log::Log, progress::Progress};
use crate::{
    cluster::TopicPartition,
    dsl::{engine::RawRecord, internal::following::RawExtractor},
    runtime::io::retry::AttemptResult,
    task::order::version::{Entry, EntryKind, TimeChecksum, journal_topic},
};

/// How much of each journal partition is compared.
const RECENT_OFFSETS: i64 = 2_000;

pub(super) struct EventTimes<'a> {
    extractors: &'a BTreeMap<Arc<str>, RawExtractor>,
    /// By journal and partition.
    tails: BTreeMap<String, BTreeMap<i32, Tail>>,
    /// A source in which the functions differ.
    pub(super) retimed: Option<String>,
}

impl<'a> EventTimes<'a> {
    pub(super) fn new(extractors: &'a BTreeMap<Arc<str>, RawExtractor>) -> Self {
        Self {
            extractors,
            tails: BTreeMap::new(),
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
        // The newest record of `new` may have been corrected, so it contradicts only if the topic has deleted the original.
        let own = new.inputs.get(partition).map(|own| own.marks.newest);
        let mut own_time = own.filter(|own| own.0 == end).map(|own| own.1);
        if own_time != Some(time) && input.log.contains(&(end - 1)) {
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

    /// Compares the end of the journals of a version, or what they have gained since the last call. That finds functions that
    /// differ only for some records.
    pub(super) async fn compare_recent(&mut self, log: &mut Log<'_>, version: &Progress) -> AttemptResult {
        let sources = version.program(log).sources;
        for (source, extract) in self
            .extractors
            .iter()
            .filter(|(source, _)| sources.contains(&***source))
        {
            let journal = journal_topic(&version.id, source);
            let (mut ranges, mut tails) = (
                log.bounds(from_ref(&journal))?,
                self.tails.remove(&journal).unwrap_or_default(),
            );
            for (partition, range) in &mut ranges {
                let next = tails.get(&partition.partition).map(|tail| tail.next);
                range.start = range.start.max(next.unwrap_or(range.end - RECENT_OFFSETS));
                if range.start == 0 {
                    // No marker need precede the first records.
                    tails.entry(partition.partition).or_default().checksum = Some(TimeChecksum(0));
                }
            }
            let mut differs = false;
            let visit =
                |partition, stored: RawRecord<'_>| differs |= tails.entry(partition).or_default().add(stored, extract);
            log.scan(ranges, visit).await?;
            // The committed checksum covers the records after the last marker, once the version has stopped.
            let contradicts_commit = |(partition, tail): (&i32, &Tail)| {
                let input = version.inputs.get(&TopicPartition::new(source.clone(), *partition));
                tail.contradicts(input.map(|input| input.marks.checksum))
            };
            if differs || tails.iter().any(contradicts_commit) {
                self.retimed = Some(source.to_string());
            }
            self.tails.insert(journal, tails);
        }
        Ok(())
    }
}

/// What has been read of a journal partition.
#[derive(Default)]
struct Tail {
    next: i64,
    /// That of the last marker, continued with the times of the candidate.
    checksum: Option<TimeChecksum>,
}

impl Tail {
    fn contradicts(&self, other: Option<TimeChecksum>) -> bool {
        self.checksum
            .zip(other)
            .is_some_and(|(own, other)| own.contradicts(other))
    }

    /// Returns whether the record is a marker that contradicts the times before it.
    fn add(&mut self, stored: RawRecord<'_>, extract: &RawExtractor) -> bool {
        self.next = stored.offset + 1;
        let Some(Entry { kind, record, .. }) = Entry::read(stored) else {
            return false;
        };
        if kind == EntryKind::Position {
            let marked = Some(TimeChecksum(record.timestamp));
            let differs = self.contradicts(marked);
            self.checksum = marked;
            return differs;
        }
        if let (EntryKind::Record | EntryKind::InHistory, Some(checksum)) = (kind, &mut self.checksum) {
            // The time of the partition at this record is unknown, so a function that uses it cannot be compared.
            match (extract(&record, -1), extract(&record, i64::MAX / 2)) {
                (time, other) if time != other => self.checksum = None,
                (Some(time), _) => checksum.add(record.offset, time),
                (None, _) => {}
            }
        }
        false
    }
}
