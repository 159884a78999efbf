//! Writes typed records to one topic.
use std::{sync::Arc, time::Duration};

use super::{POLL_INTERVAL, TIMEOUT, timeout_error, unknown_topic_error};
use crate::{
    cluster::{
        Cluster,
        internal::{Producer, ProducerConfig, ProducerRecord, Sent, Step, Throttling, TopicHandle},
    },
    dsl::{
        prelude::Headers,
        serde::{Serde, SerdeContext, SharedSerde},
    },
    error::{Error, ErrorKind, Result},
    runtime::io::wake::{Park, ThreadWaker},
    task::{Sticky, partition_of},
};

/// Writes records of one topic. Created by [`ClusterExt::writer`](super::ClusterExt::writer).
///
/// Sends are asynchronous: [`flush`](Self::flush) waits for acknowledgement. Dropping the writer also flushes, but
/// cannot report errors.
pub struct Writer<K, V> {
    producer: Box<dyn Producer>,
    waker: Arc<ThreadWaker>,
    throttling: Throttling,
    topic: Arc<str>,
    handle: TopicHandle,
    partitions: i32,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    /// The sticky partitioner for records with a null key.
    sticky_partitioner: Sticky,
    buffers: (Vec<u8>, Vec<u8>),
    in_flight: bool,
}
millstream_dsl::internal::opaque_debug!(Writer < K, V > { topic });

impl<K, V> Writer<K, V> {
    pub(super) fn open<C: Cluster + ?Sized>(
        cluster: &C,
        topic: &str,
        key: SharedSerde<K>,
        value: SharedSerde<V>,
    ) -> Result<Self> {
        let config = ProducerConfig::new(&format!("millstream-writer-{topic}"), None, Duration::from_secs(10));
        let waker = Arc::new(ThreadWaker::default());
        let mut producer = cluster.producer(&config, waker.clone())?;
        let (handle, partitions) = open_topic(producer.as_mut(), topic)?;
        Ok(Self {
            producer,
            waker,
            throttling: cluster.throttling(),
            topic: topic.into(),
            handle,
            partitions,
            key,
            value,
            sticky_partitioner: Sticky::starting_at(0),
            buffers: Default::default(),
            in_flight: false,
        })
    }

    /// Sends a record with the current time. Blocks while the producer's buffer is full.
    ///
    /// # Errors
    /// `Processing` if the key or value cannot be serialized; otherwise an earlier delivery error or the cluster's
    /// error.
    pub fn send(&mut self, key: impl Into<K>, value: impl Into<V>) -> Result<()> {
        self.put(&key.into(), &value.into(), None, None)
    }

    /// Sends a record with an explicit timestamp, in milliseconds since the epoch.
    ///
    /// # Errors
    /// Same as [`send`](Self::send).
    pub fn send_at(&mut self, key: impl Into<K>, value: impl Into<V>, timestamp_ms: i64) -> Result<()> {
        self.put(&key.into(), &value.into(), Some(timestamp_ms), None)
    }

    /// Sends a record with headers. The timestamp defaults to the current time.
    ///
    /// # Errors
    /// Same as [`send`](Self::send).
    pub fn send_with_headers(
        &mut self,
        key: impl Into<K>,
        value: impl Into<V>,
        timestamp_ms: Option<i64>,
        headers: &Headers,
    ) -> Result<()> {
        self.put(&key.into(), &value.into(), timestamp_ms, Some(headers))
    }

    /// Waits until every record is acknowledged.
    ///
    /// # Errors
    /// Fails if a record could not be delivered, or with `Timeout` after 30 s.
    pub fn flush(&mut self) -> Result<()> {
        // Clear this first, so that `Drop` does not report the same failure again.
        self.in_flight = false;
        let start = self.throttling.stopwatch();
        while let Step::Pending = self.producer.poll_flush()? {
            if start.elapsed() > TIMEOUT {
                return Err(timeout_error("has not acknowledged what was written"));
            }
            self.waker.wait(POLL_INTERVAL);
        }
        Ok(())
    }

    fn put(&mut self, key: &K, value: &V, timestamp: Option<i64>, headers: Option<&Headers>) -> Result<()> {
        // Serdes may add headers.
        let headers = headers.cloned().unwrap_or_default();
        let (key_bytes, value_bytes) = &mut self.buffers;
        let key_bytes = encode(&*self.key, key, &SerdeContext::key(&self.topic, &headers), key_bytes)?;
        let value_bytes = encode(
            &*self.value,
            value,
            &SerdeContext::value(&self.topic, &headers),
            value_bytes,
        )?;
        let partition = match key_bytes {
            Some(bytes) => partition_of(self.key.partition_bytes(bytes).unwrap_or(bytes), self.partitions),
            None => self
                .sticky_partitioner
                .next(value_bytes.map_or(0, <[u8]>::len), self.partitions),
        };
        let record = ProducerRecord {
            topic: self.handle,
            partition,
            key: key_bytes,
            value: value_bytes,
            timestamp,
            headers: Some(&headers).filter(|headers| !headers.is_empty()),
        };
        let mut waited = None;
        while let Sent::Full = self.producer.send(&record)? {
            self.producer.serve()?;
            if waited.get_or_insert_with(|| self.throttling.stopwatch()).elapsed() > TIMEOUT {
                return Err(timeout_error("still accepts no more records"));
            }
            self.waker.wait(POLL_INTERVAL);
        }
        self.in_flight = true;
        Ok(())
    }
}

impl<K, V> Drop for Writer<K, V> {
    fn drop(&mut self) {
        if self.in_flight
            && let Err(error) = self.flush()
        {
            tracing::error!(topic = &*self.topic, %error, "records may not have been written");
        }
    }
}

pub(super) fn open_topic(producer: &mut dyn Producer, name: &str) -> Result<(TopicHandle, i32)> {
    // Start initializing the producer now instead of at the first record.
    producer.serve()?;
    let found = producer
        .topic(name)
        .and_then(|topic| Ok((topic, producer.partition_count(topic)?)));
    found.map_err(|e| match e.is_unknown_topic() {
        true => unknown_topic_error(name).caused_by(e),
        false => e.into(),
    })
}

/// Serializes a key or value. Returns `None` for null.
pub(super) fn encode<'a, T>(
    serde: &dyn Serde<T>,
    value: &T,
    at: &SerdeContext<'_>,
    bytes: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>> {
    bytes.clear();
    if serde.is_null(value) {
        return Ok(None);
    }
    serde.serialize_at(value, at, bytes).map_err(|error| {
        let part = if at.is_key { "key" } else { "value" };
        let what = format!(
            "the {part} of a record for the topic `{}` cannot be written: {error}",
            at.topic
        );
        Error::new(ErrorKind::Processing, what)
    })?;
    Ok(Some(bytes))
}
