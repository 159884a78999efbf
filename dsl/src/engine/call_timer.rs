//! Finds the longest call of a user function, so that a transaction timeout can be attributed to an operator.
//!
//! The time comes from a counter that another thread advances: reading a clock would cost more than most calls.
use std::{
    cell::{Cell, OnceCell, RefCell},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use super::{
    TaskContext,
    call_place::{CallPlace, address_of},
};

#[derive(Default)]
pub(super) struct CallTimer {
    pub(super) clock_ms: OnceCell<Arc<AtomicU64>>,
    pub(super) place: Arc<CallPlace>,
    longest_ms: Cell<u64>,
    location: RefCell<Option<String>>,
}

impl CallTimer {
    #[inline]
    pub(super) fn now_ms(&self) -> u64 {
        self.clock_ms.get().map_or(0, |clock| clock.load(Relaxed))
    }

    /// Records a call during which the clock advanced, if it is the new longest call.
    #[cold]
    fn record_call(&self, cx: &TaskContext, node: &str, start_ms: u64) {
        let took_ms = self.now_ms().saturating_sub(start_ms);
        // The duration of a processor's call includes the calls downstream, which end first. To report the innermost
        // slow call, a later call replaces the recorded one only if it took more than twice as long.
        if took_ms / 2 <= self.longest_ms.get() {
            return;
        }
        let input = match cx.topic() {
            Some(topic) => format!("topic {topic}, partition {}, offset {}", cx.partition(), cx.offset()),
            None => "in a punctuation".to_owned(),
        };
        self.longest_ms.set(took_ms);
        self.location
            .replace(Some(format!("task {}, operator {node}, {input}", cx.task_id())));
    }
}

/// Times one call until it is dropped. All copies of the generic `TaskContext::call` share this code.
pub(super) struct TimedCall<'a> {
    cx: &'a TaskContext,
    node: &'a Arc<str>,
    start_ms: u64,
    outer_operator: usize,
}

impl<'a> TimedCall<'a> {
    #[inline]
    pub(super) fn start(cx: &'a TaskContext, node: &'a Arc<str>) -> Self {
        let start_ms = cx.timer.now_ms();
        let outer_operator = cx.timer.place.replace_operator(address_of(node));
        Self {
            cx,
            node,
            start_ms,
            outer_operator,
        }
    }
}

impl Drop for TimedCall<'_> {
    #[inline]
    fn drop(&mut self) {
        self.cx.timer.place.replace_operator(self.outer_operator);
        if self.cx.timer.now_ms() != self.start_ms {
            self.cx.timer.record_call(self.cx, self.node, self.start_ms);
        }
    }
}

impl TaskContext {
    /// Returns the duration and location of the longest call of a user function, and resets both.
    pub fn take_longest_call(&self) -> Option<(Duration, String)> {
        let timer = &self.timer;
        Some((Duration::from_millis(timer.longest_ms.take()), timer.location.take()?))
    }
}
