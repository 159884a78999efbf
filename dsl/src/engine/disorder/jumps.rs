//! Names a record that is within the bound on timestamps, but so far ahead of those after it that it can make them late.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use crate::engine::{TaskContext, repeats, warnings::Throttle};

/// A smaller difference between timestamps is ordinary jitter.
const TOLERANCE_MS: i64 = 1_000;

const MESSAGE: &str = "a record is ahead of those that follow it, which are late if the grace period is shorter than the \
                       difference; if its timestamp is wrong, correct the producer's clock or lower Consumed::max_ahead";

#[derive(Default)]
pub(super) struct Jumps {
    /// The timestamp of the last record that was ahead of its partition by more than the tolerance, or zero once it is reported.
    suspect: Cell<i64>,
    /// Its topic and offset.
    position: Cell<(Option<Rc<str>>, i64)>,
    throttle: RefCell<Throttle>,
}

impl Jumps {
    #[inline]
    pub(super) fn observe(&self, cx: &TaskContext, timestamp: i64, behind_ms: i64) {
        if behind_ms < -TOLERANCE_MS {
            self.suspect.set(timestamp);
            self.position.set((cx.topic(), cx.offset()));
        } else if behind_ms > TOLERANCE_MS && timestamp < self.suspect.get() - TOLERANCE_MS {
            self.report(cx, timestamp);
        }
    }

    #[cold]
    fn report(&self, cx: &TaskContext, follower: i64) {
        let (timestamp, (topic, offset)) = (self.suspect.take(), self.position.take());
        cx.set_last_time_jump(timestamp, topic, offset);
        let now = cx.real_time_ms();
        // In the past, a wrong timestamp looks like input that is merely out of order.
        if timestamp - TOLERANCE_MS > now.max(cx.earliest_now_ms.get())
            && let Some(count) = self.throttle.borrow_mut().add(now)
        {
            let (record, ahead_ms) = (cx.last_time_jump().unwrap_or_default(), timestamp - follower);
            let location = format!("task {}, {record}, {ahead_ms} ms ahead", cx.task_id());
            repeats::warn_times(count, MESSAGE, location);
        }
    }
}
