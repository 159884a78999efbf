//! Counts and logs the records of a source partition that are late, or implausibly far ahead.

use std::time::Duration;

use crate::{log_throttle, task::input::buffer::Buffer};

const LATE: &str = "records were written after newer records of other partitions had been processed, and are processed out of \
    order, possibly after their windows have closed; write all input in timestamp order, load history before starting the application, or raise EventTime::max_delay \
    to max_delay_s seconds, which then is also the wait for an idle partition; if another partition had a timestamp from the future, set \
    Consumed::max_ahead instead";
const BEHIND: &str = "results wait for a partition whose timestamps advance, but are far behind those of the others; if its \
    producer is not catching up, correct its clock or take the time of arrival as the event time of that source";
const OWN_OUTPUT: &str = "records of a topic that the topology also writes are processed out of order, possibly after \
    timers have fired and their windows have closed; for the topology's own records, that is what Risk::Feedback accepts, and \
    only repartition() avoids it; for those of other producers, raise EventTime::max_delay";
const WRITER: &str = "records are older than the progress of the application that written_by names, and are processed out of \
    order, possibly after their windows have closed; sort the input of that application, and let no other producer write the \
    topic; if it was reset, reset this application too";
const IMPLAUSIBLE: &str = "timestamps are more than a day ahead of the clock and are ignored for ordering; check that they are \
    in milliseconds, or reject them with Consumed::max_ahead";

/// The number of some records since their last warning, and the offset of the last.
#[derive(Default)]
struct Tally {
    records: u64,
    offset: i64,
}

impl Tally {
    fn add(&mut self, offset: i64) {
        (self.records, self.offset) = (self.records + 1, offset);
    }

    fn warn(&mut self, buffer: &Buffer, delays: Option<(i64, i64)>, message: &str) {
        let (task, topic, partition) = (&*buffer.task, &*buffer.partition.topic, buffer.partition.partition);
        if self.records > 0 && log_throttle::left_out(&format!("{topic} {message}")).is_some() {
            let (Self { records, offset }, (delay_ms, max_delay_s)) = (std::mem::take(self), delays.unzip());
            tracing::warn!(
                task,
                topic,
                partition,
                offset,
                records,
                delay_ms,
                max_delay_s,
                "{message}"
            );
        }
    }
}

#[derive(Default)]
pub(in crate::task::input::order) struct Warnings {
    late: Tally,
    implausible: Tally,
    /// The late records that are not in the metrics yet.
    unreported: u64,
    /// The most by which a record of `late` was behind the partition's promise, and behind the wall clock.
    delay_ms: i64,
    age_ms: i64,
    /// The longest pause of the partition before one of them.
    pause: Duration,
}

impl Warnings {
    #[cold]
    pub(crate) fn on_late(&mut self, offset: i64, (delay_ms, age_ms, pause): (i64, i64, Duration)) {
        if self.late.records == 0 {
            (self.delay_ms, self.age_ms, self.pause) = (0, 0, Duration::ZERO);
        }
        (self.delay_ms, self.age_ms) = (self.delay_ms.max(delay_ms), self.age_ms.max(age_ms));
        self.pause = self.pause.max(pause);
        self.late.add(offset);
        self.unreported += 1;
    }

    /// Counts a record that is beyond the bound of its sorted source. The operators log it.
    pub(crate) fn on_unsorted(&mut self) {
        self.unreported += 1;
    }

    pub(crate) fn on_implausible(&mut self, offset: i64) {
        self.implausible.add(offset);
    }

    pub(crate) fn take_unreported(&mut self) -> u64 {
        std::mem::take(&mut self.unreported)
    }

    /// Returns the worst delay, age and pause of the late records.
    pub(crate) fn lateness(&self) -> (i64, i64, Duration) {
        (self.delay_ms, self.age_ms, self.pause)
    }

    /// Logs what is due. `max_delay_s` would have been enough, unless another application writes the topic. `behind_at_ms`
    /// is the time of a partition that has been far behind for long.
    pub(crate) fn log(
        &mut self,
        buffer: &Buffer,
        max_delay_s: Option<i64>,
        is_own_output: bool,
        behind_at_ms: Option<i64>,
    ) {
        let (task, topic, partition) = (&*buffer.task, &*buffer.partition.topic, buffer.partition.partition);
        if let Some(time_ms) = behind_at_ms
            && log_throttle::left_out(&format!("{topic} {BEHIND}")).is_some()
        {
            tracing::warn!(task, topic, partition, time_ms, "{BEHIND}");
        }
        let message = match (max_delay_s, is_own_output) {
            (None, _) => WRITER,
            (Some(_), true) => OWN_OUTPUT,
            (Some(_), false) => LATE,
        };
        self.late.warn(buffer, Some(self.delay_ms).zip(max_delay_s), message);
        self.implausible.warn(buffer, None, IMPLAUSIBLE);
    }
}
