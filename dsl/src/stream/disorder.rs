//! Names a record that is within the bound on timestamps, but so far ahead of those after it that it can make them late.
//!
//! Only its source can do that: after a repartition, the task that drops the late records may never see it.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use crate::engine::{TaskContext, repeats, warnings::Throttle};

/// A smaller difference between timestamps is ordinary jitter.
const TOLERANCE_MS: i64 = 1_000;

const MESSAGE: &str = "a record is ahead of those that follow it, which are late if the grace period is shorter than the \
                       difference; if its timestamp is wrong, correct the producer's clock or lower Consumed::max_ahead";
const PAST_MESSAGE: &str = "timestamps are out of order within a partition, which is processed in offset order; a window needs a grace \
    period that covers the difference, and Consumed::max_ahead rejects wrong timestamps";

/// Follows the timestamps of one source in one task.
#[derive(Default)]
pub(super) struct Disorder {
    highest: Cell<i64>,
    /// The timestamp of the last record that exceeded `highest` by more than the tolerance, or zero once it is reported.
    suspect: Cell<i64>,
    /// Its topic and offset.
    position: Cell<(Option<Rc<str>>, i64)>,
    /// For records in the past and in the future.
    throttles: [RefCell<Throttle>; 2],
}

impl Disorder {
    #[inline]
    pub(super) fn observe(&self, cx: &TaskContext, timestamp: i64) {
        if timestamp > self.highest.get() {
            if timestamp - self.highest.replace(timestamp) > TOLERANCE_MS {
                self.suspect.set(timestamp);
                self.position.set((cx.topic(), cx.offset()));
            }
        } else if (0..self.suspect.get() - TOLERANCE_MS).contains(&timestamp) {
            self.report(cx, timestamp);
        }
    }

    #[cold]
    fn report(&self, cx: &TaskContext, follower: i64) {
        let (timestamp, (topic, offset)) = (self.suspect.take(), self.position.take());
        cx.set_last_time_jump(timestamp, topic, offset);
        let now = cx.real_time_ms();
        let is_future = timestamp - TOLERANCE_MS > now.max(cx.earliest_now_ms.get());
        let Some(count) = self.throttles[usize::from(is_future)].borrow_mut().add(now) else {
            return;
        };
        let (record, ahead_ms) = (cx.last_time_jump().unwrap_or_default(), timestamp - follower);
        let location = format!("task {}, {record}, {ahead_ms} ms ahead", cx.task_id());
        // In the past, a wrong timestamp looks like input that is merely out of order.
        match is_future {
            true => repeats::warn_times(count, MESSAGE, location),
            false => tracing::info!(count, location, "{PAST_MESSAGE}"),
        }
    }
}
