//! Collects delivery reports: the highest offset of each partition, the first failure, and records rejected for their
//! content.
use millstream_cluster::internal::{ProducerRecord, RecordPrint, codes::MESSAGE_TOO_LARGE};

use crate::batch::encode::max_record_bytes;

/// The maximum number of rejected records to keep. Others are reported again when their input is reprocessed.
const MAX_REJECTED: usize = 10_000;
/// _PURGE_QUEUE, _PURGE_INFLIGHT and _INVALID_DIFFERENT_RECORD: a record has failed because of another one, whose
/// report may come later.
const CONSEQUENCES: [i32; 3] = [-152, -151, -138];

/// An undeliverable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Undelivered {
    pub(super) topic: u32,
    pub(super) partition: i32,
    pub(super) code: i32,
    /// How many records have failed since the last `take_failure`, including this record.
    pub(super) count: u64,
}

/// The accumulated delivery reports. librdkafka makes one report per record, so `report` must be cheap. It uses no hash
/// map, and does not allocate for a partition that it has seen before.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// The highest acknowledged offset since the last `take_highest`, or -1. Indexed by topic number and partition.
    highest: Vec<Vec<i64>>,
    /// The partitions that have a new offset.
    changed: Vec<(u32, i32)>,
    failure: Option<Undelivered>,
    refused: Vec<Refused>,
}

/// A record that a broker rejected for its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Refused {
    pub(super) topic: u32,
    pub(super) partition: i32,
    pub(super) code: i32,
    pub(super) print: RecordPrint,
    bytes: usize,
}

impl Deliveries {
    pub(super) fn report(&mut self, topic: u32, partition: i32, offset: i64, code: i32) {
        if code != 0 {
            let replaces = self.lacks_cause() && !CONSEQUENCES.contains(&code);
            match &mut self.failure {
                Some(failure) if !replaces => failure.count += 1,
                failure => {
                    *failure = Some(Undelivered {
                        topic,
                        partition,
                        code,
                        count: 1,
                    })
                }
            }
            return;
        }
        // The broker omits the offset of a duplicate batch.
        let (Ok(index), true) = (usize::try_from(partition), offset >= 0) else {
            return;
        };
        let topic_index = topic as usize;
        if self.highest.len() <= topic_index {
            self.highest.resize(topic_index + 1, Vec::new());
        }
        let Some(partitions) = self.highest.get_mut(topic_index) else {
            return;
        };
        if partitions.len() <= index {
            partitions.resize(index + 1, -1);
        }
        let Some(highest) = partitions.get_mut(index) else {
            return;
        };
        if *highest < 0 {
            self.changed.push((topic, partition));
        }
        *highest = offset.max(*highest);
    }

    /// Remembers a record whose [`report`](Self::report) was an error about its content.
    pub(super) fn refuse(&mut self, record: &ProducerRecord<'_>, code: i32) {
        if self.refused.len() < MAX_REJECTED {
            self.refused.push(Refused {
                topic: record.topic.0,
                partition: record.partition,
                code,
                print: RecordPrint::of(record.key, record.value, record.timestamp),
                bytes: max_record_bytes(record),
            });
        }
    }

    /// Returns whether records have failed only because of others that have not been reported.
    pub(super) fn lacks_cause(&self) -> bool {
        self.failure.is_some_and(|failure| CONSEQUENCES.contains(&failure.code))
    }

    /// Returns the size of a batch of several records that was rejected as too large, given the producer's `batch.size`.
    /// Its records then no longer count as rejected, because each may fit on its own.
    pub(super) fn take_oversized_batch(&mut self, batch_bytes: usize) -> Option<usize> {
        let first = self.refused.iter().find(|record| record.code == MESSAGE_TOO_LARGE)?;
        let sizes = (self.refused.iter())
            .filter(|record| {
                (record.topic, record.partition, record.code) == (first.topic, first.partition, first.code)
            })
            .map(|record| record.bytes);
        // Reports do not name their batch. If the first two records do not fit into one, the first was sent alone.
        if first.bytes + sizes.clone().nth(1)? > batch_bytes {
            return None;
        }
        let bytes = sizes.sum::<usize>().min(batch_bytes);
        self.refused.clear();
        Some(bytes)
    }

    pub(super) fn take_refused(&mut self) -> Vec<Refused> {
        std::mem::take(&mut self.refused)
    }

    pub(super) fn take_failure(&mut self) -> Option<Undelivered> {
        self.failure.take()
    }

    /// Calls `f` with the highest offset of each partition since the last call.
    pub(super) fn take_highest(&mut self, f: &mut dyn FnMut(u32, i32, i64)) {
        for (topic, partition) in self.changed.drain(..) {
            let slot = self
                .highest
                .get_mut(topic as usize)
                .and_then(|p| p.get_mut(partition as usize));
            if let Some(highest) = slot {
                f(topic, partition, std::mem::replace(highest, -1));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millstream_cluster::internal::{ProducerRecord, TopicHandle};

    use super::Deliveries;

    #[test]
    fn the_cause_of_a_purge_replaces_its_consequences() {
        let mut deliveries = Deliveries::default();
        deliveries.report(0, 0, -1001, -152);
        assert!(deliveries.lacks_cause());
        for (topic, code) in [(1, -138), (2, 32), (3, -151), (4, 10)] {
            deliveries.report(topic, 0, -1001, code);
        }
        assert!(!deliveries.lacks_cause());
        let failure = deliveries.take_failure().expect("a failure");
        assert_eq!((failure.topic, failure.code), (2, 32));
    }

    #[test]
    fn only_records_that_fit_together_count_as_an_oversized_batch() {
        let take = |rejected: &[(i32, usize, i32)]| {
            let mut deliveries = Deliveries::default();
            for &(partition, bytes, code) in rejected {
                let value = vec![0; bytes];
                deliveries.refuse(
                    &ProducerRecord::new(TopicHandle(0), partition, None, Some(&value)),
                    code,
                );
            }
            let kilobytes = deliveries.take_oversized_batch(10_000).map(|bytes| bytes / 1_000);
            (kilobytes, deliveries.take_refused().len())
        };
        assert_eq!(take(&[(0, 3_000, 10), (1, 1_000, 10), (0, 2_000, 10)]), (Some(5), 0));
        assert_eq!(take(&[(0, 4_000, 10); 5]), (Some(10), 0));
        assert_eq!(take(&[(0, 6_000, 10); 2]), (None, 2));
        assert_eq!(take(&[(0, 1_000, 10), (1, 1_000, 10)]), (None, 2));
        assert_eq!(take(&[(0, 1_000, 32); 2]), (None, 2));
    }

    #[test]
    fn gives_the_highest_offset_of_each_partition_once() {
        let mut deliveries = Deliveries::default();
        for (topic, partition, offset) in [(1, 2, 5), (0, 0, 9), (1, 2, 7), (1, 2, 6)] {
            deliveries.report(topic, partition, offset, 0);
        }
        let mut seen = Vec::new();
        deliveries.take_highest(&mut |topic, partition, offset| seen.push((topic, partition, offset)));
        assert_eq!(seen, [(1, 2, 7), (0, 0, 9)]);
        seen.clear();
        deliveries.report(1, 2, 8, 0);
        deliveries.take_highest(&mut |topic, partition, offset| seen.push((topic, partition, offset)));
        assert_eq!(seen, [(1, 2, 8)]);
    }

    #[test]
    fn keeps_the_first_failure_and_counts_the_rest() {
        let mut deliveries = Deliveries::default();
        deliveries.report(0, 1, -1001, -192);
        deliveries.report(0, 2, -1001, 10);
        deliveries.report(0, 3, -1001, 0);
        let failure = deliveries.take_failure().expect("a failure");
        assert_eq!((failure.partition, failure.code, failure.count), (1, -192, 2));
        assert_eq!(deliveries.take_failure(), None);
        deliveries.take_highest(&mut |_, _, _| panic!("a report without an offset"));
    }
}
