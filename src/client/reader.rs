//! Reads typed records from one topic.
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use super::{TIMEOUT, decode, timeout_error, unknown_topic_error};
use crate::{
    cluster::{Admin, Cluster, Isolation, StartOffset, TopicPartition, internal::Throttling},
    dsl::{
        engine::RawRecord,
        prelude::Headers,
        serde::{SerdeContext, SharedSerde},
    },
    error::Result,
    runtime::io::scan::{BlockingScan, Ranges},
};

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
    scan: BlockingScan,
    admin: Box<dyn Admin>,
    throttling: Throttling,
    /// Each range starts at the next offset of its partition, or at -1 if that is unknown. Each read sets the ends.
    ranges: Ranges,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    fetched_records: VecDeque<ReceivedRecord<K, V>>,
}
millstream_dsl::internal::opaque_debug!(Reader<K, V>);

impl<K, V> Reader<K, V> {
    pub(super) fn open<C: Cluster + ?Sized>(
        cluster: &C,
        topic: &str,
        key: SharedSerde<K>,
        value: SharedSerde<V>,
        start: StartOffset,
    ) -> Result<Self> {
        let client_id = format!("millstream-reader-{topic}");
        let mut scan = BlockingScan::new(&client_id, Isolation::ReadCommitted, |config, waker| {
            cluster.consumer(config, waker)
        })?;
        let mut admin = cluster.admin(&client_id)?;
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
            scan.consumer.assign(partition, from)?;
        }
        Ok(Self {
            scan,
            admin,
            throttling: cluster.throttling(),
            ranges: partitions
                .into_iter()
                .zip(positions)
                .map(|(p, next)| (p, next..next))
                .collect(),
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
        // The caller polls, so its time limit holds whatever delays the records.
        self.scan.throttling = Throttling::default();
        while self.fetched_records.is_empty() {
            self.ranges.iter_mut().for_each(|(_, range)| range.end = i64::MAX);
            self.read(within.saturating_sub(start.elapsed()), |_| false)?;
            if start.elapsed() >= within {
                break;
            }
        }
        Ok(self.fetched_records.pop_front())
    }

    /// Passes every record up to the topic's current end to `each`.
    ///
    /// # Errors
    /// Same as [`next`](Self::next), and `Timeout` if nothing arrives for 30 s.
    pub fn read_to_end(&mut self, mut each: impl FnMut(ReceivedRecord<K, V>)) -> Result<()> {
        let partitions = Vec::from_iter(self.ranges.iter().map(|(partition, _)| partition.clone()));
        let bounds = self.admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT)?;
        for ((_, range), (first, end)) in self.ranges.iter_mut().zip(bounds) {
            range.end = if first == end { range.start } else { end };
        }
        self.fetched_records.drain(..).for_each(&mut each);
        self.scan.throttling = self.throttling.clone();
        let is_complete = self.read(TIMEOUT, |records| {
            records.drain(..).for_each(&mut each);
            true
        })?;
        match is_complete {
            true => Ok(()),
            false => Err(timeout_error("has not delivered the remaining records")),
        }
    }

    /// Buffers each batch of [`BlockingScan::read`], and passes the buffer to `visit`.
    fn read(
        &mut self,
        timeout: Duration,
        mut visit: impl FnMut(&mut VecDeque<ReceivedRecord<K, V>>) -> bool,
    ) -> Result<bool> {
        self.scan.read(&mut self.ranges, timeout, |partition, batch| {
            for record in batch.fetched() {
                let received = decode_record(&self.key, &self.value, partition, &record)
                    .map_err(|e| e.at(partition.topic.clone(), partition.partition).offset(record.offset))?;
                self.fetched_records.push_back(received);
            }
            Ok(visit(&mut self.fetched_records))
        })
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
