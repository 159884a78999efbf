//! Detects that two versions have different `event_time` functions. The candidate applies its own to the records whose event
//! times the live version has committed.
use std::{collections::BTreeMap, sync::Arc};

use super::{log::Log, progress::Progress};
use crate::{
    dsl::engine::{RawRecord, following::RawExtractor},
    runtime::io::retry::AttemptResult,
    task::order::version::TimeChecksum,
};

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

    /// Compares the last few hundred records of each partition, which finds functions that differ only for some.
    pub(super) async fn compare_recent(&mut self, log: &Log<'_>, old: &Progress) -> AttemptResult {
        for (topic, extract) in self.extractors {
            let inputs = old.inputs.iter().filter(|(partition, input)| {
                let has_checksum = input.marks.checksum != TimeChecksum::default();
                partition.topic == *topic && has_checksum && input.log.contains(&input.marks.checksum_from)
            });
            let ranges =
                (inputs.clone()).map(|(own, input)| (own.clone(), input.marks.checksum_from..input.marks.journaled));
            let marks = BTreeMap::from_iter(inputs.map(|(partition, input)| (partition.partition, input.marks)));
            let mut own = BTreeMap::<i32, TimeChecksum>::new();
            let visit = |partition, record: RawRecord<'_>| {
                // The partition's time at this record is unknown. If that matters, the counts differ, which proves nothing.
                let time = extract(&record, -1).filter(|time| extract(&record, time + 1) == Some(*time));
                if let Some(time) = time.filter(|_| marks.get(&partition).is_some_and(|m| record.offset < m.journaled))
                {
                    own.entry(partition).or_default().add(record.offset, time);
                }
            };
            log.scan(ranges.collect(), visit).await?;
            if own
                .iter()
                .any(|(partition, own)| own.contradicts(marks[partition].checksum))
            {
                self.retimed = Some(topic.to_string());
            }
        }
        Ok(())
    }
}
