//! Timestamp extractors, which determine the event time of a record.
use std::sync::Arc;

use crate::topology::ExtractorId;

/// The input of a custom timestamp extractor.
pub struct ExtractInput<'a, K, V> {
    /// The key.
    pub key: &'a K,
    /// The value.
    pub value: &'a V,
    /// Timestamp of the record, milliseconds since the epoch; may be negative.
    pub timestamp: i64,
    /// Highest timestamp seen on the partition; -1 if none.
    pub partition_time: i64,
}
millstream_record::opaque_debug!(ExtractInput<'a, K, V> { timestamp, partition_time });

pub(crate) type Custom<K, V> = Arc<dyn Fn(ExtractInput<'_, K, V>) -> i64 + Send + Sync>;

/// The source of a record's event time. Kafka Streams: `TimestampExtractor`.
#[derive(Default)]
pub enum TimestampExtractor<K, V> {
    /// The record's timestamp; a negative one stops the task. The default. Kafka Streams: `FailOnInvalidTimestamp`.
    #[default]
    Record,
    /// The record's timestamp; a record with a negative one is dropped. Kafka Streams: `LogAndSkipOnInvalidTimestamp`.
    LogAndSkip,
    /// The record's timestamp, or the partition time if it is negative. Kafka Streams:
    /// `UsePartitionTimeOnInvalidTimestamp`.
    PartitionTime,
    /// The wall-clock time. Kafka Streams: `WallclockTimestampExtractor`.
    WallClock,
    /// A custom function of the record. A negative result drops the record, or in an exact topology
    /// passes it to the handler.
    Custom(Custom<K, V>),
}
millstream_record::opaque_debug!(TimestampExtractor<K, V>);
impl<K, V> TimestampExtractor<K, V> {
    pub(super) fn id(&self) -> ExtractorId {
        match self {
            Self::Record => ExtractorId::Record,
            Self::LogAndSkip => ExtractorId::LogAndSkip,
            Self::PartitionTime => ExtractorId::PartitionTime,
            Self::WallClock => ExtractorId::WallClock,
            Self::Custom(function) => ExtractorId::Closure(Arc::as_ptr(function).addr()),
        }
    }

    /// Extracts event time with a custom function. A negative result drops the record, or in an exact topology
    /// passes it to the handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // A record without a timestamp gets the partition time.
    /// let known = TimestampExtractor::<String, i64>::custom(|record| match record.timestamp {
    ///     0 => record.partition_time,
    ///     time => time,
    /// });
    /// builder.stream(Consumed::topic("in").timestamps(known)).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for time in [5_000, 0] {
    ///     input.at_ms(time).pipe("a", 1)?;
    /// }
    /// let out = driver.output("out", StringSerde, I64Serde)?.read_all()?;
    /// let times: Vec<i64> = out.iter().map(|record| record.timestamp_ms).collect();
    /// assert_eq!(times, [5_000, 5_000]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "TimestampExtractor")]
    pub fn custom(f: impl Fn(ExtractInput<'_, K, V>) -> i64 + Send + Sync + 'static) -> Self {
        Self::Custom(Arc::new(f))
    }
}
impl<K, V> Clone for TimestampExtractor<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Record => Self::Record,
            Self::LogAndSkip => Self::LogAndSkip,
            Self::PartitionTime => Self::PartitionTime,
            Self::WallClock => Self::WallClock,
            Self::Custom(f) => Self::Custom(f.clone()),
        }
    }
}
