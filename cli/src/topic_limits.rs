//! Finds the records that a topic would reject, without sending them.
use millstream::{
    cluster::{Cluster, ErrorClass},
    internal::cluster::{Producer, ProducerConfig, ProducerRecord, RecordSize, TopicHandle},
};

use crate::{
    admin::{CLIENT_ID, REQUEST_TIMEOUT},
    failure::Result,
    waker::ThreadWaker,
};

pub(crate) struct TopicLimits {
    /// It knows the codec and `max.request.size`.
    producer: Box<dyn Producer>,
    topic: TopicHandle,
    max_bytes: usize,
    is_compacted: bool,
}

impl TopicLimits {
    /// Takes the topic's `max.message.bytes` and `cleanup.policy`, where they are known.
    pub(crate) fn new(
        cluster: &dyn Cluster,
        topic: &str,
        max_bytes: Option<&str>,
        policy: Option<&str>,
    ) -> Result<Self> {
        let config = ProducerConfig::new(CLIENT_ID, None, REQUEST_TIMEOUT);
        let mut producer = cluster.producer(&config, ThreadWaker::for_current_thread())?;
        Ok(Self {
            topic: producer.topic(topic)?,
            producer,
            max_bytes: max_bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(usize::MAX),
            is_compacted: policy.is_some_and(|policy| policy.contains("compact")),
        })
    }

    /// Returns why the record would be rejected, and what to do.
    pub(crate) fn objection(&mut self, key: Option<&str>, value: &str) -> Result<Option<String>> {
        if key.is_none() && self.is_compacted {
            return Ok(Some(
                "a compacted topic accepts no record without a key; give each row one, with --key or -K".into(),
            ));
        }
        let record = ProducerRecord::new(self.topic, 0, key.map(str::as_bytes), Some(value.as_bytes()));
        let excess = match self.producer.measure(&record, self.max_bytes) {
            Ok(Some(RecordSize::Exact(bytes))) if bytes > self.max_bytes => {
                format!(
                    "a record of {bytes} bytes exceeds max.message.bytes of the topic, {} bytes",
                    self.max_bytes
                )
            }
            Ok(_) => return Ok(None),
            Err(error) if error.class == ErrorClass::Refused => error.message,
            Err(error) => return Err(error.into()),
        };
        Ok(Some(format!("{excess}; shorten the row, or raise that limit")))
    }
}
