//! Gives an event time to the tombstones of a table, which have no value for a custom extractor to read.
use std::sync::Arc;

use super::{Consumed, ExtractInput, TimestampExtractor, source_factory};
use crate::{
    engine::SourceFactory,
    serde::{OptionSerde, SharedSerde},
    topology::Builder,
};

/// No default suits both a backfill and a quiet table.
const NO_TOMBSTONE_TIME: &str = "its rows have a time of their own, but a tombstone has no value to take one from; add \
    `.tombstone_time(|t| t.timestamp.max(t.partition_time))` to its Consumed if rows reach Kafka at about their event time, \
    or `.tombstone_time(|t| t.partition_time.max(0))` if they can be much older, as in a backfill";

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Sets the event time of the tombstones of a table with [`event_time`](Self::event_time) or another custom
    /// extractor, which cannot be called without a value. It has no effect on a stream.
    ///
    /// An [exact](super::StreamsBuilder::exact) topology requires it for such a table, unless the table is global or its
    /// value type can hold the null. `|t| t.timestamp.max(t.partition_time)` suits rows that reach Kafka at about their event
    /// time. `|t| t.partition_time.max(0)` deletes directly after the earlier rows, as a backfill needs. On another clock than
    /// the rows, a tombstone would make the following rows late, or delete a row that was written after it.
    ///
    /// In other topologies, a tombstone has its Kafka timestamp by default. With [`sort_within`](Self::sort_within), that
    /// is raised to the time of the newest earlier row of its partition.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // The rows take a minute to reach Kafka.
    /// let rows = Consumed::<String, i64>::from("in").event_time(|at_ms| *at_ms);
    /// builder.table(rows.tombstone_time(|tombstone| tombstone.timestamp - 60_000)).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), Some(1_000_i64), 61_000)?;
    /// driver.pipe_at("in", "a".to_owned(), None::<i64>, 62_000)?;
    /// let out = driver.output("out", StringSerde, OptionSerde::new(I64Serde))?.read_all()?;
    /// assert_eq!(out[1].timestamp_ms, 2_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn tombstone_time(mut self, time_ms: impl Fn(ExtractInput<'_, K, ()>) -> i64 + Send + Sync + 'static) -> Self {
        self.tombstone_time = Some(Arc::new(time_ms));
        self
    }

    /// Checks that the table `name` has [`tombstone_time`](Self::tombstone_time) exactly if it needs one.
    #[track_caller]
    pub(crate) fn check_tombstone_time(&self, name: &Arc<str>, value: &SharedSerde<V>, builder: &mut Builder) {
        let is_custom = matches!(self.extractor, TimestampExtractor::Custom(_));
        match self.tombstone_time {
            _ if self.is_global => {}
            Some(_) if !is_custom => {
                builder.violation(name, "tombstone_time requires event_time or another custom extractor");
            }
            None if is_custom && builder.event_time.exact => {
                let value = value.clone();
                builder.violation_if(
                    name,
                    NO_TOMBSTONE_TIME.into(),
                    Box::new(move |_| value.null().is_none()),
                );
            }
            _ => {}
        }
    }

    /// Returns the source of a table, whose keys and values can be null.
    #[track_caller]
    pub(crate) fn table_source(&self, key: &SharedSerde<K>, value: &SharedSerde<V>) -> Arc<dyn SourceFactory> {
        self.configure(source_factory::<Option<K>, Option<V>>(
            Arc::new(OptionSerde::new(key.clone())),
            Arc::new(OptionSerde::new(value.clone())),
            self.nullable_extractor(key.clone(), value.clone()),
        ))
    }

    /// Adapts the extractor to nullable keys and values. It is not called for a null that their type cannot represent.
    fn nullable_extractor(
        &self,
        key_serde: SharedSerde<K>,
        value_serde: SharedSerde<V>,
    ) -> TimestampExtractor<Option<K>, Option<V>> {
        let row_time = match self.extractor.clone() {
            TimestampExtractor::Record => return TimestampExtractor::Record,
            TimestampExtractor::LogAndSkip => return TimestampExtractor::LogAndSkip,
            TimestampExtractor::PartitionTime => return TimestampExtractor::PartitionTime,
            TimestampExtractor::WallClock => return TimestampExtractor::WallClock,
            TimestampExtractor::Custom(f) => f,
        };
        let (tombstone_time, is_sorted) = (self.tombstone_time.clone(), self.sort_bound.is_some());
        TimestampExtractor::custom(move |input: ExtractInput<'_, Option<K>, Option<V>>| {
            let no_key = if input.key.is_none() { key_serde.null() } else { None };
            let Some(key) = input.key.as_ref().or(no_key.as_ref()) else {
                // The record is dropped, so it must not end the wait for others.
                return match is_sorted {
                    true => input.partition_time.max(0),
                    false => input.timestamp,
                };
            };
            match (input.value, &tombstone_time) {
                (Some(value), _) => row_time(input.with(key, value)),
                (None, Some(tombstone_time)) => tombstone_time(input.with(key, &())),
                (None, None) => match value_serde.null() {
                    Some(value) => row_time(input.with(key, &value)),
                    // Otherwise a row from a fast clock would be sorted after its own deletion.
                    None if is_sorted => input.timestamp.max(input.partition_time).max(0),
                    None => input.timestamp,
                },
            }
        })
    }
}

impl<K, V> ExtractInput<'_, K, V> {
    fn with<'a, L, W>(&self, key: &'a L, value: &'a W) -> ExtractInput<'a, L, W> {
        ExtractInput {
            key,
            value,
            timestamp: self.timestamp,
            partition_time: self.partition_time,
        }
    }
}
