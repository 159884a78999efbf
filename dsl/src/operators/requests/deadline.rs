//! Decides whether a request has missed its deadline. No other part of admission depends on the time of processing.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use millstream_state::Headers;

use super::headers::DEADLINE;
use crate::engine::{NodeScope, TaskContext, marks::Mark, repeats, warnings::Throttle};

pub(super) fn deadline(headers: &Headers) -> Result<Option<i64>, String> {
    let Some(bytes) = headers.last(DEADLINE).and_then(|header| header.value) else {
        return Ok(None);
    };
    let time = String::from_utf8_lossy(&bytes).parse::<i64>();
    time.map(Some)
        .map_err(|_| format!("{DEADLINE} must be milliseconds since the epoch, in decimal digits"))
}

pub(super) struct DeadlineClock {
    /// The time of the task's first run. It is kept with the offsets, so whatever resets those resets it too.
    serving_since: Rc<Cell<i64>>,
    warning: RefCell<Throttle>,
}

impl DeadlineClock {
    pub(super) fn open(scope: &mut NodeScope<'_>, topic: &str) -> Self {
        let cx = scope.context().clone();
        cx.requests.is_first_run.set(true);
        let serving_since = Rc::new(Cell::new(cx.wall_clock_ms()));
        let (saved, restored) = (serving_since.clone(), serving_since.clone());
        let restore = move |time: i64| {
            restored.set(time);
            cx.requests.is_first_run.set(false);
        };
        scope.keep_metadata(format!("{topic}-requests"), move || saved.get(), restore);
        Self {
            serving_since,
            warning: RefCell::default(),
        }
    }

    pub(super) fn precedes_reset(&self, cx: &TaskContext, arrival: i64) -> bool {
        (0..self.serving_since.get()).contains(&arrival) && cx.marks.has(Mark::Reset)
    }

    /// A request from before the task's first run is judged only by its arrival. Otherwise a reset would count none.
    pub(super) fn has_passed(&self, cx: &TaskContext, deadline: i64, arrival: i64) -> bool {
        let is_past = cx.wall_clock_ms() > deadline;
        let is_overdue = arrival > deadline || (is_past && arrival >= self.serving_since.get());
        if is_past
            && !is_overdue
            && let Some(count) = self.warning.borrow_mut().add(cx.wall_clock_ms())
        {
            let message =
                "requests from before the first start or the last reset count although their deadline has passed";
            repeats::warn_times(count, message, format!("task {}", cx.task_id()));
        }
        is_overdue
    }
}
