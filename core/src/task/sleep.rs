//! Decides which tasks a stream thread may skip. A task is *asleep* if its last turn found no work, and only a fetch or
//! a commit can change that. The thread still fetches for it, and it takes part in commits.

use std::time::Duration;

use super::{Task, input::Input};

impl Input {
    /// Returns whether the input has no records, and no wait for `max_task_idle` is in progress.
    fn awaits_only_fetch(&self, now: Duration) -> bool {
        self.buffered() == 0 && self.journal.is_none() && self.idle_until.is_none_or(|until| until <= now)
    }
}

#[doc(hidden)]
impl Task {
    #[inline]
    pub fn is_asleep(&self) -> bool {
        self.sleeps && !self.dirty
    }

    /// Call it after a complete turn: processing, the time hook and punctuations. Any work makes a task dirty, so for a
    /// clean task, that turn has found none.
    pub fn sleep_if_idle(&mut self, now: Duration) {
        self.sleeps = !self.dirty
            && !self.pause.is_active()
            && self.inputs.iter().all(|input| input.awaits_only_fetch(now))
            && !self.may_work_without_input();
    }

    /// Gives the task its turns again, unless its database is behind.
    pub fn wake(&mut self, now: Duration) {
        self.sleeps = false;
        self.pause.update(self.graph.state().is_behind(), now);
    }

    fn may_work_without_input(&self) -> bool {
        self.order.is_some()
            || self.time.closes_when_idle()
            || self.graph.has_async()
            || self.graph.is_emitting()
            || self.graph.context().waits_for_versions()
            || self.graph.deadlines().wall_clock_timers_wait()
            || self.next_punctuation().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Input};
    use crate::{
        cluster::TopicPartition,
        dsl::engine::{OffsetReset, SourceIndex},
        task::test_batch::{TestBatch, TestRecord},
    };

    #[test]
    fn buffered_record_or_idle_wait_keeps_a_task_awake() {
        let (partition, until) = (TopicPartition::new("a", 0), Duration::from_secs(1));
        let mut input = Input::new(partition, SourceIndex(0), None, (OffsetReset::Earliest, None));
        assert!(input.awaits_only_fetch(Duration::ZERO));
        input.idle_until = Some(until);
        assert!(!input.awaits_only_fetch(Duration::ZERO));
        assert!(input.awaits_only_fetch(until));
        input.add(Box::new(TestBatch(vec![TestRecord::default()])));
        assert!(!input.awaits_only_fetch(until));
    }
}
