//! The options that say when the records of a source arrive, and which rows of a table precede all input.
use std::{rc::Rc, sync::Arc, time::Duration};

use millstream_state::Headers;

use super::{Consumed, TimestampExtractor};
use crate::{
    engine::{
        NodeScope, ProcessError, ProcessResult, RawRecord, SourceFactory, SourcePort, SourceWrapper, TaskContext,
        WrappedSource,
    },
    topology::{Builder, CallSite, SourceTiming},
};

impl<K, V> Consumed<K, V> {
    /// Sets how late the producers of this source may write, and so how long results wait while one of its partitions is idle.
    /// Default: [`EventTime::max_delay`](crate::topology::EventTime::max_delay).
    ///
    /// A later record is processed out of order, and counted in `millstream_misordered_records_total`. The metric
    /// `millstream_source_delay_seconds` shows how late the producers are. A longer bound of [`sort_within`](Self::sort_within)
    /// takes precedence, and `finish` waits no longer than for the other sources.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table(Consumed::<String, i64>::from("prices").max_delay(millis(20)));
    /// builder.stream::<String, i64>("orders").join(&prices, |pieces, price| pieces * price).to("bills");
    /// builder.build()?;
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    pub fn max_delay(mut self, delay: Duration) -> Self {
        self.max_delay = Some(delay);
        self
    }

    /// Makes the rows of a table with a Kafka timestamp up to `time_ms` its *snapshot*. They get the event time zero, so they
    /// precede all input, in offset order. Later rows keep their time. Use it if a stream has older records than the rows
    /// that they should find, as after a load of the table or its compaction. Requires [`exact`](super::StreamsBuilder::exact).
    ///
    /// Results wait until the wall clock has passed the time, and the topic has had no further row of the snapshot for its
    /// `max_delay`, or at least a second. Once it has a later row, each partition is judged alone. Give a constant: with the current time, a restart would move unread updates
    /// into the snapshot.
    ///
    /// - The snapshot must be the start of each partition. A row that follows a later one is counted as out of order.
    /// - A TTL or timers downstream of the table are rejected, because they would be due immediately.
    /// - In a warm start, such a table needs no history. If it has one, the time must be before the cut-over.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = Consumed::<String, i64>::from("prices").snapshot_until(5_000);
    /// let prices = builder.table_with(prices, Materialized::named("prices").versioned(days(1)));
    /// builder.stream::<String, i64>("orders").join(&prices, |pieces, price| pieces * price).to("bills");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("prices", "tea".to_owned(), Some(3_i64), 4_000)?;
    /// driver.pipe_at("orders", "tea".to_owned(), 10_i64, 1_000)?;
    /// assert_eq!(driver.read::<String, i64>("bills")?, [("tea".to_owned(), 30)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn snapshot_until(mut self, time_ms: i64) -> Self {
        self.snapshot_ms = Some(time_ms);
        self
    }

    /// Checks the options against each other, and saves them in `builder`.
    #[track_caller]
    pub(super) fn declare_timing(&self, name: &Arc<str>, builder: &mut Builder) {
        let (has_delay, has_snapshot) = (self.max_delay.is_some(), self.snapshot_ms.is_some());
        let problems = [
            (
                self.is_global && (has_delay || has_snapshot),
                "max_delay and snapshot_until do not apply to global stores: use a table",
            ),
            (
                has_delay && self.written_by.is_some(),
                "written_by follows the reports of its application: remove max_delay",
            ),
            (
                has_snapshot && !builder.event_time.exact,
                "snapshot_until requires StreamsBuilder::exact()",
            ),
            (
                self.snapshot_ms.is_some_and(|ms| ms < 0),
                "snapshot_until takes a time in milliseconds since the epoch",
            ),
            (
                self.cut_over.is_some() && self.snapshot_ms >= self.cut_over,
                "snapshot_until must be before the cut-over, or the rows between them are skipped; remove history_before \
                 from this table to take the snapshot from its topic",
            ),
        ];
        for (_, problem) in problems.into_iter().filter(|(applies, _)| *applies) {
            builder.violation(name, problem);
        }
        for topic in self.topics.refs().iter().filter(|_| !self.is_global) {
            let timing = SourceTiming {
                name: CallSite::caller().append_location(format!("`{}`", topic.name())),
                max_delay: self.max_delay,
                snapshot_ms: self.snapshot_ms,
                written_by: self.written_by.clone(),
                has_own_time: matches!(self.extractor, TimestampExtractor::Custom(_)),
                ..SourceTiming::default()
            };
            let first = builder.timings.entry(topic.name().clone()).or_insert(timing);
            if (first.max_delay, &first.written_by) != (self.max_delay, &self.written_by) {
                builder.violation(
                    name,
                    "another stream of its topics has a different written_by or max_delay",
                );
            }
        }
    }

    /// Applies [`snapshot_until`](Self::snapshot_until).
    pub(super) fn with_snapshot(&self, source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
        let Some(until_ms) = self.snapshot_ms else {
            return source;
        };
        Arc::new(
            move |scope: &mut NodeScope<'_>| -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
                let inner = source.instantiate(scope)?;
                Ok(Rc::new(WrappedSource(Snapshot { inner, until_ms })))
            },
        )
    }
}

struct Snapshot {
    inner: Rc<dyn SourcePort>,
    until_ms: i64,
}

impl SourceWrapper for Snapshot {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        match (0..=self.until_ms).contains(&raw.timestamp) {
            true => Ok(0),
            false => self.inner.extract_timestamp(cx, raw, partition_time),
        }
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        self.inner.process(cx, raw, timestamp, headers)
    }
}
