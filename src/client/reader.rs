//! Reads typed records from one topic.
use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{POLL_INTERVAL, TIMEOUT, decode, timeout_error, unknown_topic_error};
use crate::{
    cluster::{Admin, Cluster, Consumer, ConsumerConfig, Fetched, Isolation, StartOffset, TopicPartition},
    dsl::{
        engine::RawRecord,
        prelude::Headers,
        serde::{SerdeContext, SharedSerde},
    },
    error::Result,
    runtime::io::wake::{Park, ThreadWaker},
};

/// The maximum number of records per fetch and partition.
const MAX_FETCH_RECORDS: usize = 500;

/// A record that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReceivedRecord<K, V> {
    /// The deserialized key.
    pub key: K,
    /// The deserialized value.
    pub value: V,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// The partition that the record was read from.
    pub partition: i32,
    /// The offset in the partition.
    pub offset: i64,
    /// The names and values of the headers. A value may be null.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// Reads the committed records of all partitions of one topic. Created by
/// [`ClusterExt::reader`](super::ClusterExt::reader).
///
/// Records are ordered within a partition. After an error, fetched records may be lost, so create a new reader.
pub struct Reader<K, V> {
    consumer: Box<dyn Consumer>,
    admin: Box<dyn Admin>,
    waker: Arc<ThreadWaker>,
    partitions: Vec<TopicPartition>,
    /// The next offset of each partition, or -1 if unknown.
    positions: Vec<i64>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    fetched_records: VecDeque<ReceivedRecord<K, V>>,
}

impl<K, V> Reader<K, V> {
    pub(super) fn open<C: Cluster + ?Sized>(
        cluster: &C,
        topic: &str,
        key: SharedSerde<K>,
        value: SharedSerde<V>,
        start: StartOffset,
    ) -> Result<Self> {
        let waker = Arc::new(ThreadWaker::default());
        let config = ConsumerConfig::new(format!("millstream-reader-{topic}"), Isolation::ReadCommitted);
        let mut consumer = cluster.consumer(&config, waker.clone())?;
        let mut admin = cluster.admin(&config.client_id)?;
        let partitions = admin.partitions(&[topic.to_owned()], TIMEOUT)?;
        if partitions.is_empty() {
            return Err(unknown_topic_error(topic));
        }
        let mut positions = vec![-1; partitions.len()];
        // Resolve the end offsets now. Otherwise records written before the consumer's first fetch would be skipped.
        if start == StartOffset::Latest {
            let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT)?;
            positions = bounds.into_iter().map(|(_, end)| end).collect();
        }
        for (partition, position) in partitions.iter().zip(&positions) {
            let from = if *position < 0 {
                start
            } else {
                StartOffset::At(*position)
            };
            consumer.assign(partition, from)?;
        }
        Ok(Self {
            consumer,
            admin,
            waker,
            partitions,
            positions,
            key,
            value,
            fetched_records: VecDeque::new(),
        })
    }

    /// Returns the next record, or `None` on timeout.
    ///
    /// # Errors
    /// `Processing` if a key or value cannot be deserialized; otherwise the cluster's error.
    pub fn next(&mut self, within: Duration) -> Result<Option<ReceivedRecord<K, V>>> {
        let start = Instant::now();
        loop {
            if let Some(record) = self.fetched_records.pop_front() {
                return Ok(Some(record));
            }
            self.consumer.serve()?;
            for index in 0..self.partitions.len() {
                self.fetch(index)?;
            }
            let left = within.saturating_sub(start.elapsed());
            if self.fetched_records.is_empty() {
                if left.is_zero() {
                    return Ok(None);
                }
                self.waker.wait(left.min(POLL_INTERVAL));
            }
        }
    }

    /// Passes every record up to the topic's current end to `each`.
    ///
    /// # Errors
    /// Same as [`next`](Self::next), and `Timeout` if nothing arrives for 30 s.
    pub fn read_to_end(&mut self, mut each: impl FnMut(ReceivedRecord<K, V>)) -> Result<()> {
        let bounds = self
            .admin
            .offsets(&self.partitions, Isolation::ReadCommitted, TIMEOUT)?;
        let mut progressed_at = Instant::now();
        loop {
            self.fetched_records.drain(..).for_each(&mut each);
            let before = self.positions.clone();
            self.consumer.serve()?;
            let mut at_end = true;
            for (index, (first, end)) in bounds.iter().enumerate() {
                let is_at_end = |positions: &[i64]| first == end || positions.get(index).is_none_or(|next| next >= end);
                if !is_at_end(&self.positions) {
                    self.fetch(index)?;
                }
                at_end &= is_at_end(&self.positions);
            }
            if at_end {
                self.fetched_records.drain(..).for_each(&mut each);
                return Ok(());
            }
            if self.positions != before {
                progressed_at = Instant::now();
            } else if progressed_at.elapsed() > TIMEOUT {
                return Err(timeout_error("has not delivered the remaining records"));
            } else {
                self.waker.wait(POLL_INTERVAL);
            }
        }
    }

    /// Buffers at most one fetched batch of a partition.
    fn fetch(&mut self, index: usize) -> Result<()> {
        let (Some(partition), Some(next)) = (self.partitions.get(index), self.positions.get_mut(index)) else {
            return Ok(());
        };
        match self.consumer.fetch(partition, MAX_FETCH_RECORDS)? {
            Fetched::Records(batch) => {
                for index in 0..batch.len() {
                    let record = batch.get(index);
                    *next = record.offset + 1;
                    let received = decode_record(&self.key, &self.value, partition, &record);
                    self.fetched_records.push_back(
                        received
                            .map_err(|e| e.at(partition.topic.clone(), partition.partition).offset(record.offset))?,
                    );
                }
            }
            Fetched::End { position } => *next = position,
            Fetched::Nothing => {}
        }
        Ok(())
    }
}

fn decode_record<K, V>(
    key: &SharedSerde<K>,
    value: &SharedSerde<V>,
    partition: &TopicPartition,
    record: &RawRecord<'_>,
) -> Result<ReceivedRecord<K, V>> {
    let headers = Headers::new();
    record.headers.read_into(&headers);
    let mut owned = Vec::new();
    headers.for_each(|name, value| owned.push((name.to_owned(), value.map(<[u8]>::to_vec))));
    Ok(ReceivedRecord {
        key: decode(&**key, record.key, &SerdeContext::key(&partition.topic, &headers))?,
        value: decode(&**value, record.value, &SerdeContext::value(&partition.topic, &headers))?,
        timestamp_ms: record.timestamp,
        partition: partition.partition,
        offset: record.offset,
        headers: owned,
    })
}
