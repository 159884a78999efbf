//! The model of a lifecycle simulation. It tracks the source records, and which of them have been processed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream::cluster::memory::MemoryCluster;
use millstream::{
    cluster::{Cluster, Isolation, OffsetToCommit, StartOffset, TopicPartition},
    internal::cluster::{Consumer, ConsumerConfig, Fetched, NoopWaker, ProducerConfig, ProducerRecord},
};

use super::{Check, OUTPUT, SOURCES};

pub(super) const KEYS: u64 = 8;

/// Maps each key to the IDs of the records in its committed row, in the order of processing.
pub(super) type Rows = BTreeMap<String, Vec<u64>>;

#[derive(Default)]
struct Log {
    /// The key and the ID of each record of a source partition. The index is the record's offset.
    records: Vec<(String, u64)>,
    /// The offset to which the application was last reset. Records below it must not be processed.
    start: usize,
}

pub(super) struct Model {
    cluster: MemoryCluster,
    partitions: i32,
    results: Box<dyn Consumer>,
    logs: BTreeMap<TopicPartition, Log>,
    pub(super) rows: Rows,
    next_id: u64,
    /// The lowest record ID that may be processed after the last application reset.
    first_id: u64,
}

impl Model {
    pub(super) fn new(cluster: &MemoryCluster, partitions: i32) -> Check<Self> {
        let config = ConsumerConfig::new("model", Isolation::ReadCommitted);
        let mut results = cluster.consumer(&config, Arc::new(NoopWaker))?;
        results.assign(&partition(OUTPUT, 0), StartOffset::Earliest)?;
        let logs = |topic| (0..partitions).map(move |n| (partition(topic, n), Log::default()));
        Ok(Self {
            cluster: cluster.clone(),
            partitions,
            results,
            logs: SOURCES.into_iter().flat_map(logs).collect(),
            rows: Rows::new(),
            next_id: 0,
            first_id: 0,
        })
    }

    /// Returns the partition of the key with this number. This deliberately differs from murmur2, to simulate a
    /// producer with its own partitioner.
    pub(super) fn partition_of(&self, number: u64) -> i32 {
        number as i32 % self.partitions
    }

    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.logs.keys().cloned().collect()
    }

    pub(super) fn write(&mut self, topic: &str, number: u64) -> Check {
        let config = ProducerConfig::new("model", None, Duration::from_secs(60));
        // A new producer has no sequence numbers that a truncation could have invalidated.
        let mut producer = self.cluster.producer(&config, Arc::new(NoopWaker))?;
        let (key, id) = (key(topic, number), self.next_id);
        let to = partition(topic, self.partition_of(number));
        let topic = producer.topic(topic)?;
        let value = id.to_string();
        let record = ProducerRecord::new(topic, to.partition, Some(key.as_bytes()), Some(value.as_bytes()));
        producer.send(&record)?;
        producer.poll_flush()?;
        self.next_id += 1;
        self.logs.entry(to).or_default().records.push((key, id));
        Ok(())
    }

    /// Removes the last `records` records of a partition, even if they were processed. Returns the new end offset.
    ///
    /// Truncation stops at the offset of the last reset. An offset that a tool has set has no leader epoch, so the
    /// application could not detect a truncation below it.
    pub(super) fn truncate(&mut self, partition: &TopicPartition, records: usize) -> i64 {
        let log = self.logs.entry(partition.clone()).or_default();
        let end = log.records.len().saturating_sub(records).max(log.start);
        log.records.truncate(end);
        end as i64
    }

    /// Forgets the records of a deleted topic. Returns its partitions.
    pub(super) fn delete(&mut self, topic: &str) -> Vec<TopicPartition> {
        let partitions: Vec<_> = (0..self.partitions).map(|n| partition(topic, n)).collect();
        self.logs.extend(partitions.iter().map(|p| (p.clone(), Log::default())));
        partitions
    }

    pub(super) fn reset(&mut self, to_latest: bool) {
        self.rows.clear();
        self.first_id = if to_latest { self.next_id } else { 0 };
        for log in self.logs.values_mut() {
            log.start = if to_latest { log.records.len() } else { 0 };
        }
    }

    /// Reads the new results, and checks that each appends one higher ID to its row. Returns their keys and new IDs.
    pub(super) fn read_results(&mut self) -> Check<Vec<(String, u64)>> {
        let mut read = Vec::new();
        while let Fetched::Records(batch) = self.results.fetch(&partition(OUTPUT, 0), 1_000)? {
            for record in (0..batch.len()).map(|index| batch.get(index)) {
                let key = std::str::from_utf8(record.key.unwrap_or_default())?;
                let new = ids(std::str::from_utf8(record.value.unwrap_or_default())?)?;
                let row = self.rows.entry(key.to_owned()).or_default();
                match new.split_last() {
                    Some((id, before)) if before == row && row.last() < Some(id) && *id >= self.first_id => {
                        read.push((key.to_owned(), *id));
                    }
                    _ => return Err(format!("the row of {key} went from {row:?} to {new:?}").into()),
                }
                *row = new;
            }
        }
        Ok(read)
    }

    /// Returns the offset of the first record of each partition that is not in the state.
    pub(super) fn positions(&self) -> Vec<OffsetToCommit> {
        let position = |(partition, log): (&TopicPartition, &Log)| OffsetToCommit {
            partition: partition.clone(),
            offset: self.first_unprocessed(log).unwrap_or(log.records.len()) as i64,
            metadata: String::new(),
        };
        self.logs.iter().map(position).collect()
    }

    /// Returns whether a reset has skipped records of the partition, and nothing has been processed since. If the
    /// committed offset expired now, the application could not distinguish this from its first start.
    pub(super) fn resembles_first_start(&self, partition: &TopicPartition) -> bool {
        let is_untouched = |log: &Log| self.first_unprocessed(log).unwrap_or(log.records.len()) == log.start;
        self.logs
            .get(partition)
            .is_some_and(|log| log.start > 0 && is_untouched(log))
    }

    /// Describes a record of a source topic that no committed row contains yet. Returns `None` if there is none.
    pub(super) fn describe_unprocessed_record(&self) -> Option<String> {
        self.logs.iter().find_map(|(TopicPartition { topic, partition }, log)| {
            let offset = self.first_unprocessed(log)?;
            let record = &log.records[offset];
            Some(format!("{record:?} at {topic}-{partition}@{offset} was not processed"))
        })
    }

    fn first_unprocessed(&self, log: &Log) -> Option<usize> {
        let is_missing = |(key, id): &(String, u64)| !self.rows.get(key).is_some_and(|row| row.contains(id));
        (log.start..log.records.len()).find(|offset| is_missing(&log.records[*offset]))
    }
}

pub(super) fn key(topic: &str, number: u64) -> String {
    format!("{topic}/{number}")
}

pub(super) fn ids(row: &str) -> Check<Vec<u64>> {
    Ok(row.split(' ').map(str::parse).collect::<Result<_, _>>()?)
}

fn partition(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, partition)
}
