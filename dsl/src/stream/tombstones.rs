//! Gives an event time to the tombstones of a table, which have no value for a custom extractor to read.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{Consumed, ExtractInput, TimestampExtractor, source_factory};
use crate::{
    engine::{
        NodeScope, ProcessError, ProcessResult, RawRecord, SourceFactory, SourcePort, SourceWrapper, TaskContext,
        WrappedSource, repeats,
    },
    serde::{OptionSerde, SharedSerde},
};

const TWO_CLOCKS: &str = "a tombstone of a sorted table has only its Kafka timestamp, which disagrees with the event times of \
                          the rows around it, so it may delete too early or too late; set Consumed::tombstone_time";

impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Sets the event time of the tombstones of a table with [`event_time`](Self::event_time) or another custom
    /// extractor, which cannot be called without a value. It has no effect on a stream.
    ///
    /// By default a tombstone has its Kafka timestamp. With [`sort_within`](Self::sort_within), that is raised to the
    /// time of the newest earlier row of its partition. Set this if the rows are on another clock, as in a snapshot or a
    /// backfill. `|tombstone| tombstone.partition_time.max(0)` deletes directly after the earlier rows.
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

    /// Returns the source of a table, whose keys and values can be null.
    pub(crate) fn table_source(&self, key: &SharedSerde<K>, value: &SharedSerde<V>) -> Arc<dyn SourceFactory> {
        let source = source_factory::<Option<K>, Option<V>>(
            Arc::new(OptionSerde::new(key.clone())),
            Arc::new(OptionSerde::new(value.clone())),
            self.nullable_extractor(key.clone(), value.clone()),
        );
        let is_custom = matches!(self.extractor, TimestampExtractor::Custom(_));
        if !is_custom || self.sort_bound.is_none() || self.tombstone_time.is_some() {
            return self.configure(source);
        }
        let value = value.clone();
        self.configure(Arc::new(
            move |scope: &mut NodeScope<'_>| -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
                let inner = source.instantiate(scope)?;
                if value.null().is_some() {
                    return Ok(inner);
                }
                Ok(Rc::new(WrappedSource(ClockCheck {
                    inner,
                    last_tombstone: Cell::default(),
                    has_warned: Cell::default(),
                })))
            },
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

/// Warns if the order of a tombstone and a row depends on which clock is right. The input does not tell.
struct ClockCheck {
    inner: Rc<dyn SourcePort>,
    /// Its time and offset.
    last_tombstone: Cell<(i64, i64)>,
    has_warned: Cell<bool>,
}

impl SourceWrapper for ClockCheck {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        let time = self.inner.extract_timestamp(cx, raw, partition_time)?;
        let (deleted_ms, offset) = self.last_tombstone.get();
        let disagrees = match (raw.key, raw.value) {
            (None, _) => false,
            (_, None) => {
                self.last_tombstone.set((time, raw.offset));
                time > raw.timestamp
            }
            // A task can read a record more than once, so the row may precede the tombstone.
            _ => raw.offset >= offset && raw.timestamp >= deleted_ms && (0..deleted_ms).contains(&time),
        };
        if disagrees && !self.has_warned.replace(true) {
            let (topic, partition) = (raw.topic.unwrap_or_default(), cx.partition());
            repeats::warn(TWO_CLOCKS, format!("{topic}-{partition} at {}", raw.timestamp));
        }
        Ok(time)
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.inner.process(cx, raw, timestamp, headers)
    }
}
