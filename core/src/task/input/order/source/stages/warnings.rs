//! Counts and logs the records of a source partition that are late, or ahead of the others.

use std::time::Duration;

use crate::{
    dsl::internal::{OutOfOrder, date, duration_call},
    log_throttle,
    task::input::buffer::Buffer,
};

/// No setting would make a topology wait for records that are this late.
const BACKFILL_MS: i64 = 24 * 3_600_000;

const BEHIND: &str = "results wait for a partition whose timestamps advance, but are far behind those of the others; if its \
    producer is not catching up, correct its clock or take the time of arrival as the event time of that source";
const IMPLAUSIBLE: &str = "timestamps are more than a day ahead of the clock and are ignored for ordering; check that they are \
    in milliseconds, or reject them with Consumed::max_ahead";
const FAST: &str = "records are ahead of their Kafka timestamps while others are not, so each waits alone until its time; check \
    the clock of their device";

/// What has let the clock pass a partition.
#[derive(Clone, Copy)]
pub(in crate::task::input::order) enum Passed {
    /// A report of the application that writes it.
    ByReport,
    /// The topology itself writes it.
    InCycle,
    /// It was idle for `max_delay`. This many seconds would have been enough.
    WhileIdle(i64),
    /// The same, or for the delay of `close_when_idle`.
    ByWallClock(i64),
}

/// The number of some records since their last message, and the offset and the timestamp of the last.
#[derive(Default)]
struct Tally {
    records: u64,
    last: (i64, i64),
}

impl Tally {
    fn add(&mut self, last: (i64, i64)) {
        (self.records, self.last) = (self.records + 1, last);
    }

    /// Returns the number and the place of the last, if a message of this kind is due.
    fn take(&mut self, buffer: &Buffer, kind: &str) -> Option<(u64, String)> {
        (self.records > 0).then(|| log_throttle::left_out(&format!("{} {kind}", buffer.partition.topic)))??;
        let Self { records, last } = std::mem::take(self);
        let (partition, offset, time) = (&buffer.partition, last.0, date(last.1));
        let place = format!("{}-{} offset {offset} at {time}", partition.topic, partition.partition);
        Some((records, place))
    }
}

#[derive(Default)]
pub(in crate::task::input::order) struct Warnings {
    /// The topic, with the user's source line.
    source: String,
    late: Tally,
    implausible: Tally,
    fast: Tally,
    /// What is not in the metrics yet.
    unreported: OutOfOrder,
    /// The most by which a record of `late` was behind the partition's promise, and behind the wall clock.
    delay_ms: i64,
    age_ms: i64,
    /// The longest pause of the partition before one of them.
    pause: Duration,
}

impl Warnings {
    pub(crate) fn new(source: String) -> Self {
        Self {
            source,
            ..Self::default()
        }
    }

    /// A `record` is an offset and a timestamp.
    #[cold]
    pub(crate) fn on_late(&mut self, record: (i64, i64), (delay_ms, age_ms, pause): (i64, i64, Duration)) {
        if self.late.records == 0 {
            (self.delay_ms, self.age_ms, self.pause) = (0, 0, Duration::ZERO);
        }
        (self.delay_ms, self.age_ms) = (self.delay_ms.max(delay_ms), self.age_ms.max(age_ms));
        self.pause = self.pause.max(pause);
        self.late.add(record);
        self.unreported.count(true);
    }

    /// Counts a record that is beyond the bound of its sorted source. The operators log it.
    pub(crate) fn on_unsorted(&mut self, is_jitter: bool) {
        self.unreported.count(!is_jitter);
    }

    pub(crate) fn on_implausible(&mut self, record: (i64, i64)) {
        self.implausible.add(record);
    }

    pub(crate) fn on_fast(&mut self, record: (i64, i64)) {
        self.fast.add(record);
    }

    pub(crate) fn take_unreported(&mut self) -> OutOfOrder {
        std::mem::take(&mut self.unreported)
    }

    /// Returns the worst delay, age and pause of the late records.
    pub(crate) fn lateness(&self) -> (i64, i64, Duration) {
        (self.delay_ms, self.age_ms, self.pause)
    }

    /// Logs what is due. `behind_at_ms` is the time of a partition that has been far behind for long.
    pub(crate) fn log(&mut self, buffer: &Buffer, passed: Passed, behind_at_ms: Option<i64>) {
        let (task, topic, partition) = (&*buffer.task, &*buffer.partition.topic, buffer.partition.partition);
        let source = &*self.source;
        if let Some(time_ms) = behind_at_ms
            && log_throttle::left_out(&format!("{topic} {BEHIND}")).is_some()
        {
            tracing::warn!(task, source, partition, time = date(time_ms), "{BEHIND}");
        }
        if let Some((records, last)) = self.late.take(buffer, "late") {
            let delay_ms = self.delay_ms;
            tracing::warn!(task, source, records, last, delay_ms, "{}", late_text(passed, delay_ms));
        }
        if let Some((records, last)) = self.implausible.take(buffer, "implausible") {
            tracing::warn!(task, source, records, last, "{IMPLAUSIBLE}");
        }
        if let Some((records, last)) = self.fast.take(buffer, "fast") {
            tracing::info!(task, source, records, last, "{FAST}");
        }
    }
}

fn late_text(passed: Passed, delay_ms: i64) -> String {
    const EFFECT: &str = "are processed out of order, possibly after their windows have closed";
    const OVERTAKEN: &str = "records were written after newer records of other partitions had been processed";
    let call = |seconds: i64| duration_call(seconds.saturating_mul(1_000));
    match passed {
        Passed::ByReport => format!(
            "records are older than the progress of the application that written_by names, and {EFFECT}; sort the input of that \
             application, and let no other producer write the topic; if it was reset, reset this application too"
        ),
        Passed::InCycle => format!(
            "records of a topic that the topology also writes {EFFECT} and timers have fired; for the topology's own records, that \
             is what Risk::Feedback accepts, and only repartition() avoids it; for those of other producers, raise max_delay"
        ),
        _ if delay_ms > BACKFILL_MS => format!(
            "records are more than a day behind the clock, as in a backfill, and {EFFECT}; load history before the first start, or \
             rebuild the state with a new version; if the clock is wrong, see rewind_stream_time"
        ),
        Passed::ByWallClock(seconds) => format!(
            "records were written after close_when_idle had moved the clock past them, and {EFFECT}; raise its delay to {0}, and \
             set `.max_delay({0})` on the Consumed of the source if other partitions are busy",
            call(seconds)
        ),
        Passed::WhileIdle(seconds) => format!(
            "{OVERTAKEN}, and {EFFECT}; set `.max_delay({})` on the Consumed of the source, which then is also the wait for its idle \
             partitions",
            call(seconds)
        ),
    }
}
