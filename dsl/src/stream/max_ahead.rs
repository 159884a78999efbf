//! Rejects records with timestamps from the future or in seconds, before they advance partition time or stream time.
use std::{rc::Rc, sync::Arc, time::Duration};

use millstream_state::Headers;

use super::Consumed;
use crate::{
    engine::{
        NodeScope, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, SourceFactory, SourcePort, SourceWrapper,
        TaskContext, WrappedSource,
        warnings::{is_in_seconds, unit_hint},
    },
    topology::{Builder, CallSite, Hazard, Risk},
    window::whole_millis,
};

/// The limit of a source that sets none in an exact topology.
const DEFAULT_LIMIT_MS: i64 = 60_000;

impl<K, V> Consumed<K, V> {
    /// Rejects a record whose event time is more than `limit` ahead of the wall clock, because it would close the
    /// windows of all keys. With a custom timestamp extractor, the event time must also be at most `limit` ahead of the
    /// record's Kafka timestamp. Default: no limit, or in an [exact](super::StreamsBuilder::exact) topology one minute
    /// ahead of the wall clock.
    ///
    /// A rejected record does not advance stream time or partition time. It goes to the deserialization handler, which
    /// fails by default, and to the dead-letter topic. A table with a limit always has its own changelog. Global tables
    /// do not support a limit.
    ///
    /// A rejected record counts as `invalid_timestamp`. The comparison with the Kafka timestamp gives the same result
    /// on a replay. A read-only store has no changelog of its own, so its restore skips a record from the future only
    /// until its partition has reached that time.
    ///
    /// Without a limit, a record from the future also delays the rest of its partition on a backlog. Those records can
    /// then be late in every downstream task. By default, Kafka 4 rejects records more than an hour ahead with
    /// `INVALID_TIMESTAMP`. If that happens to a changelog record, the instance stops, and the error names the input
    /// record that moved stream time.
    ///
    /// Under `StreamsBuilder::like_kafka_streams()`, the wall clock of the test driver starts at zero. Set `initial_wall_clock_ms`
    /// when you test with real dates.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::<String, i64>::topic("in").max_ahead(minutes(5))).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// assert!(input.at_ms(1_800_000_000_000_000).pipe("microseconds", 1).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn max_ahead(mut self, limit: Duration) -> Self {
        self.max_ahead = Some(limit);
        self
    }

    /// Applies [`max_ahead`](Self::max_ahead). A source without a limit runs unwrapped.
    #[track_caller]
    pub(super) fn with_max_ahead_check(&self, source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
        if self.is_global {
            return source;
        }
        let (own_limit_ms, site) = (self.max_ahead.map(whole_millis), CallSite::caller());
        let is_custom = matches!(self.extractor, super::TimestampExtractor::Custom(_));
        Arc::new(
            move |scope: &mut NodeScope<'_>| -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
                let (name, inner) = (scope.name().clone(), source.instantiate(scope)?);
                let cx = scope.context();
                if own_limit_ms.is_none() && !cx.exact_rules.is_exact {
                    return Ok(inner);
                }
                Ok(Rc::new(WrappedSource(MaxAheadSource {
                    name,
                    inner,
                    limit_ms: own_limit_ms.unwrap_or(DEFAULT_LIMIT_MS),
                    is_default: own_limit_ms.is_none(),
                    checks_kafka_timestamp: is_custom && own_limit_ms.is_some(),
                    checks_unit: is_custom && cx.exact_rules.is_exact,
                    site,
                })))
            },
        )
    }

    /// Checks the options that concern event time.
    #[track_caller]
    pub(crate) fn check_timestamps(&self, name: &Arc<str>, builder: &mut Builder) {
        use super::TimestampExtractor::{Custom, WallClock};
        // Other topologies compare their settings with the default.
        builder.event_time.has_extractors |=
            builder.event_time.exact && !self.is_global && matches!(self.extractor, Custom(_) | WallClock);
        if matches!(self.extractor, WallClock) {
            let text =
                "its timestamps come from the wall clock, so results differ on a backlog; remove `.timestamps(..)`";
            builder
                .hazards
                .push(Hazard::if_exact(name, text).unless_accepted(Risk::WallClock));
        }
        // Instances read the topic of a global store at different times, so they would reject different records.
        if self.is_global && self.max_ahead.is_some() {
            builder.violation(
                name,
                "max_ahead does not apply to global stores, which do not advance stream time",
            );
        }
    }
}

/// Returns the error of a record whose time [`is_in_seconds`]. `site` is where its source was defined.
#[cold]
pub(crate) fn time_in_seconds(source: &Arc<str>, site: CallSite, event_time: i64) -> Box<ProcessError> {
    let message = format!(
        "the event time {event_time} seems to be in seconds, but must be in milliseconds; multiply it by 1_000 in the extractor \
         of the source"
    );
    ProcessError::new(
        ProcessErrorKind::InvalidTimestamp,
        source,
        site.append_location(message),
    )
}

struct MaxAheadSource {
    name: Arc<str>,
    inner: Rc<dyn SourcePort>,
    limit_ms: i64,
    is_default: bool,
    checks_kafka_timestamp: bool,
    checks_unit: bool,
    site: CallSite,
}

impl SourceWrapper for MaxAheadSource {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    /// Extracts the timestamp. If it is rejected, returns `!timestamp` instead, which is below -1 and so does not
    /// advance stream time. The caller passes that value to `intercept`, which inverts it again for the error message.
    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        let timestamp = self.inner.extract_timestamp(cx, raw, partition_time)?.max(-1);
        let wall_clock_limit = self.now_ms(cx).saturating_add(self.limit_ms);
        let mut latest = cx.restore_time_limit.get().unwrap_or(wall_clock_limit);
        if self.checks_kafka_timestamp && raw.timestamp >= 0 {
            latest = latest.min(raw.timestamp.saturating_add(self.limit_ms));
        }
        let is_rejected = timestamp > latest || (self.checks_unit && is_in_seconds(timestamp, raw.timestamp));
        Ok(if is_rejected { !timestamp } else { timestamp })
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if timestamp >= -1 {
            return self.inner.process(cx, raw, timestamp, headers);
        }
        self.reject(cx, raw, timestamp, headers)
    }
}

impl MaxAheadSource {
    fn now_ms(&self, cx: &TaskContext) -> i64 {
        let earliest = if self.is_default { cx.earliest_now_ms.get() } else { 0 };
        cx.real_time_ms().max(earliest)
    }

    #[cold]
    #[inline(never)]
    fn reject(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if cx.restore_time_limit.get().is_some() {
            // A table is being restored from its source topic. The handler saw this record when it was first processed.
            return Ok(());
        }
        let (timestamp, now) = (!timestamp, self.now_ms(cx));
        let error = if self.checks_unit && is_in_seconds(timestamp, raw.timestamp) {
            time_in_seconds(&self.name, self.site, timestamp)
        } else {
            let message = format!(
                "the event time {timestamp} exceeds max_ahead ({} ms): the wall clock is at {now} and the Kafka timestamp is {}{}",
                self.limit_ms,
                raw.timestamp,
                unit_hint(timestamp),
            );
            ProcessError::new(ProcessErrorKind::InvalidTimestamp, &self.name, message)
        };
        // The broker could reject a dead letter from the future.
        let raw = RawRecord {
            timestamp: raw.timestamp.min(now),
            ..*raw
        };
        cx.deserialization_failed(error, &raw, headers)
    }
}
