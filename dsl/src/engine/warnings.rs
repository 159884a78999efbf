//! Rate-limited warnings about dropped records and jumps of stream time.
use std::{
    cell::{Cell, RefCell},
    fmt,
    rc::Rc,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use super::{DropReason, ProcessError, TaskContext, repeats};

/// A task repeats a warning at most this often.
const WARNING_INTERVAL_MS: i64 = 60_000;
/// A *jump* is an advance of stream time by more than this. It is also the tolerated skew against the wall clock.
pub(crate) const MIN_JUMP_MS: i64 = 5 * 60_000;
/// A jump that ends before the wall-clock time may just be a gap in old data, so it is reported only above this size.
const LARGE_JUMP_MS: i64 = 24 * 3_600_000;

/// The topic, partition and offset of the input record that was being processed. A punctuation has no topic.
struct InputPosition(Option<Rc<str>>, i32, i64);

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self(Some(topic), partition, offset) => write!(f, "{topic}-{partition} offset {offset}"),
            Self(None, ..) => f.write_str("a punctuation"),
        }
    }
}

/// Counts occurrences between two warnings.
#[derive(Default)]
pub(crate) struct Throttle {
    count: u64,
    logged_at: Option<i64>,
}

impl Throttle {
    /// Counts one occurrence, and returns the count if a warning is due.
    pub(crate) fn add(&mut self, now: i64) -> Option<u64> {
        self.count += 1;
        self.take(now)
    }

    /// Returns the count if a warning is due. It is also due after the clock was set back.
    fn take(&mut self, now: i64) -> Option<u64> {
        let is_recent = self
            .logged_at
            .is_some_and(|at| (0..WARNING_INTERVAL_MS).contains(&now.saturating_sub(at)));
        (self.count > 0 && !is_recent).then(|| {
            self.logged_at = Some(now);
            std::mem::take(&mut self.count)
        })
    }
}

struct DropWarning {
    operator: Arc<str>,
    reason: DropReason,
    /// The first record since the last warning, and its error if a handler has skipped it.
    first: Option<(InputPosition, Option<String>)>,
    advice: &'static str,
    throttle: Throttle,
}

/// The warnings of one task.
#[derive(Default)]
pub(crate) struct Warnings {
    /// Whether to warn about jumps, which matter only if some operator of the topology depends on time.
    pub(crate) reports_jumps: Cell<bool>,
    drops: RefCell<Vec<DropWarning>>,
    expired_lookups: RefCell<Throttle>,
    early_lookups: RefCell<Throttle>,
    jumps: RefCell<Throttle>,
    last_jump: RefCell<Option<(i64, InputPosition)>>,
}

/// The seconds since the epoch from 2001 to 2096.
const PLAUSIBLE_SECONDS: std::ops::Range<i64> = 1_000_000_000..4_000_000_000;

/// Whether a timestamp is from 2001 or later, and so not one of the small times of a test.
#[inline]
pub(crate) fn is_date(timestamp: i64) -> bool {
    timestamp >= PLAUSIBLE_SECONDS.start * 1_000
}

/// Formats a timestamp for a message: as a date in UTC if it is a plausible one, and otherwise as a number.
pub fn date(timestamp: i64) -> String {
    match PLAUSIBLE_SECONDS.contains(&(timestamp / 1_000)) {
        true => {
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(timestamp.unsigned_abs())).to_string()
        }
        false => timestamp.to_string(),
    }
}

/// Whether an event time is a date in seconds. Only a real date in the Kafka timestamp tells it from the small times of a test.
pub fn is_in_seconds(event_time: i64, kafka_timestamp: i64) -> bool {
    PLAUSIBLE_SECONDS.contains(&event_time) && is_date(kafka_timestamp)
}

/// Returns a hint to append to a message if the timestamp seems not to be in milliseconds. That is assumed if it gives
/// a date between 2001 and 2096 when it is read as seconds, microseconds or nanoseconds.
pub(crate) fn unit_hint(timestamp: i64) -> &'static str {
    let is_plausible_date = |per_second: i64| PLAUSIBLE_SECONDS.contains(&(timestamp / per_second));
    if is_plausible_date(1) {
        "; the timestamp seems to be in seconds, but must be in milliseconds"
    } else if is_plausible_date(1_000_000) {
        "; the timestamp seems to be in microseconds, but must be in milliseconds"
    } else if is_plausible_date(1_000_000_000) {
        "; the timestamp seems to be in nanoseconds, but must be in milliseconds"
    } else {
        ""
    }
}

/// Returns advice for the warning, or `None` if the drop is part of normal operation.
fn drop_advice(reason: DropReason) -> Option<&'static str> {
    Some(match reason {
        DropReason::Late => {
            "check that timestamps are in milliseconds, and raise the grace period, retention or TTL; after a repartition use \
             EventTime::ordered(), and raise its max_delay if a producer is slow, or Processing::hold if a processor forwards old \
             timestamps; against future timestamps use Consumed::max_ahead; windowed aggregations and \
             stream joins can keep late records with late(name)"
        }
        DropReason::Null => "filter or replace null keys and values before this operator",
        DropReason::InvalidTimestamp => "correct the producer's timestamps or the timestamp extractor",
        DropReason::Deserialization | DropReason::Processing | DropReason::Production => {
            "the error handler skipped them; set a dead-letter topic to keep them"
        }
        DropReason::Superseded | DropReason::NoPartition | DropReason::Other => return None,
    })
}

impl TaskContext {
    fn position(&self) -> InputPosition {
        InputPosition(self.topic(), self.partition(), self.offset())
    }

    /// Counts a record that `operator` dropped, and warns about it.
    #[cold]
    pub(crate) fn drop_record(&self, operator: &Arc<str>, reason: DropReason) {
        if reason == DropReason::Late {
            self.effects.has_dropped_late.set(true);
        }
        self.warn_of_drop((operator, reason), drop_advice(reason), None);
    }

    /// Like [`drop_record`](Self::drop_record), for a late record that the operator still forwards.
    #[cold]
    pub(crate) fn count_late_record(&self, operator: &Arc<str>) {
        self.warn_of_drop((operator, DropReason::Late), drop_advice(DropReason::Late), None);
    }

    /// Like [`drop_record`](Self::drop_record), for a record that a handler has skipped.
    #[cold]
    pub(super) fn skip_record(&self, error: &ProcessError, reason: DropReason, has_letter: bool) {
        let kept = has_letter.then_some("the error handler skipped them, and they are in the dead-letter topic");
        self.warn_of_drop((&error.node, reason), kept.or(drop_advice(reason)), Some(error));
    }

    fn warn_of_drop(
        &self,
        (operator, reason): (&Arc<str>, DropReason),
        advice: Option<&'static str>,
        error: Option<&ProcessError>,
    ) {
        self.count_dropped_as(reason);
        let Some(advice) = advice.filter(|_| self.restore_time_limit.get().is_none()) else {
            return;
        };
        let first = || (self.position(), error.map(ToString::to_string));
        let mut drops = self.warnings.drops.borrow_mut();
        if let Some(known) = drops.iter_mut().find(|d| d.reason == reason && d.operator == *operator) {
            known.first.get_or_insert_with(first);
            known.throttle.count += 1;
            return;
        }
        let throttle = Throttle {
            count: 1,
            logged_at: None,
        };
        drops.push(DropWarning {
            operator: operator.clone(),
            reason,
            first: Some(first()),
            advice,
            throttle,
        });
        drop(drops);
        self.report_drops(self.real_time_ms());
    }

    /// In an exact topology, counts a record as late if it has found nothing in a time range that has expired from `store`.
    #[cold]
    pub(crate) fn count_expired_lookup(&self, store: &str) {
        if !self.exact_rules.is_exact {
            return;
        }
        self.count_dropped_as(DropReason::Late);
        if let Some(count) = self.warnings.expired_lookups.borrow_mut().add(self.real_time_ms()) {
            let message = "late records were processed without the rows of their time, which have expired, so duplicates may \
                           pass and joins may miss rows; raise max_delay for deduplicate, or the retention of the versioned table";
            repeats::warn_times(
                count,
                message,
                format!("task {}, store {store}, {}", self.task_id(), self.position()),
            );
        }
    }

    /// Counts a lookup in a versioned global table that has found nothing only because of the lead time.
    #[cold]
    pub(crate) fn count_early_lookup(&self, join: &str) {
        if let Some(count) = self.warnings.early_lookups.borrow_mut().add(self.real_time_ms()) {
            let message = "records found no row in a versioned global table, because the first version of their key was still \
                           in its lead time; if rows must apply immediately, use `stream.select_key(..).join(&builder.table(..), ..)`";
            let place = format!("task {}, {join}, {}", self.task_id(), self.position());
            repeats::warn_times(count, message, place);
        }
    }

    /// Logs the counts that are due at `now`.
    pub(super) fn report_drops(&self, now: i64) {
        for drops in self.warnings.drops.borrow_mut().iter_mut() {
            let Some(count) = drops.throttle.take(now) else {
                continue;
            };
            let Some((position, error)) = drops.first.take() else {
                continue;
            };
            let error = error.map(|error| format!(": {error}")).unwrap_or_default();
            let jump = self.last_time_jump().filter(|_| drops.reason == DropReason::Late);
            let jump = jump.map(|jump| format!("; {jump}")).unwrap_or_default();
            let (operator, reason) = (&drops.operator, drops.reason.name());
            repeats::warn_times(
                count,
                &format!("an operator dropped records ({operator}, {reason}): {}", drops.advice),
                format!(
                    "task {}, {position} at stream time {}{jump}{error}",
                    self.task_id(),
                    self.stream_time()
                ),
            );
        }
    }

    /// Checks a record that is about to advance stream time by more than [`MIN_JUMP_MS`], and warns if its timestamp is
    /// suspect. `timestamp` comes from the extractor, and `kafka_timestamp` is the timestamp of the Kafka record.
    #[cold]
    pub(crate) fn note_jump(&self, source: &str, timestamp: i64, kafka_timestamp: i64) {
        if self.is_global_update.get() {
            return;
        }
        let (from, now, hint) = (self.stream_time(), self.real_time_ms(), unit_hint(timestamp));
        let latest_write_time = if kafka_timestamp < 0 {
            now
        } else {
            now.min(kafka_timestamp)
        };
        let is_future = timestamp.saturating_sub(latest_write_time) > MIN_JUMP_MS;
        // A jump to the present is normal after an idle period. An exact topology reports the records that follow a wrong
        // timestamp instead, because its tables can have rows of any age.
        let is_old = now.saturating_sub(timestamp) > MIN_JUMP_MS && !self.exact_rules.is_exact;
        let is_large = from >= 0 && timestamp - from > LARGE_JUMP_MS && is_old;
        let is_suspect = is_future || is_large || !hint.is_empty();
        // Stream time starts at -1, so the first record always causes a jump. Save that jump only if it is suspect.
        if is_suspect || from >= 0 {
            self.warnings.last_jump.replace(Some((timestamp, self.position())));
        }
        if !is_suspect || !self.warnings.reports_jumps.get() || self.restore_time_limit.get().is_some() {
            return;
        }
        let due = self.warnings.jumps.borrow_mut().add(now);
        if let Some(count) = due {
            let (task, input) = (self.task_id(), self.position());
            let location =
                format!("task {task}, operator {source}, {input} from {from} to {timestamp} at wall-clock time {now}");
            let message = format!(
                "stream time jumped, so older records may be dropped as late{hint}; if the timestamp is wrong, correct \
                 the producer or the extractor; if it is in the future, set Consumed::max_ahead and recover with rewind_stream_time"
            );
            repeats::warn_times(count, &message, location);
        }
    }

    /// Sets the input record that the warnings about late records name.
    pub(crate) fn set_last_time_jump(&self, timestamp: i64, topic: Option<Rc<str>>, offset: i64) {
        let position = InputPosition(topic, self.partition(), offset);
        self.warnings.last_jump.replace(Some((timestamp, position)));
    }

    /// Describes the last input record that advanced stream time by minutes, or in an exact topology past later input.
    pub fn last_time_jump(&self) -> Option<String> {
        let jump = self.warnings.last_jump.borrow();
        let (timestamp, position) = jump.as_ref()?;
        Some(format!(
            "{position} moved stream time to {timestamp}{}",
            unit_hint(*timestamp)
        ))
    }
}
