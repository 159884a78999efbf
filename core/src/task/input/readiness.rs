//! Implements `max.task.idle.ms`: whether a task processes now or waits for an empty partition.

use std::time::Duration;

use super::Input;

/// Whether a task may process records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The task may process the head record with the smallest timestamp.
    Ready,
    /// Nothing is buffered, or records that are known to exist have not been fetched yet.
    NotReady,
    /// Ready at this time, unless a record arrives earlier.
    At(Duration),
}

/// Decides whether the task may process. If `max_idle` is `None`, it never waits.
///
/// As in Kafka Streams, the task waits `max_idle` for each empty partition in turn. This time also passes while nothing
/// is buffered, so a new record does not have to wait for partitions that have long been idle.
pub(super) fn readiness(inputs: &mut [Input], max_idle: Option<Duration>, now: Duration) -> Readiness {
    let has_records = inputs.iter().any(|i| !i.buffer.is_empty());
    if let Some(max_idle) = max_idle {
        for input in inputs {
            if !input.buffer.is_empty() {
                input.idle_until = None;
            } else if !input.buffer.lag_is_zero() {
                // The lag is positive or unknown, so wait for the fetch.
                input.idle_until = None;
                return Readiness::NotReady;
            } else {
                let until = *input.idle_until.get_or_insert(now + max_idle);
                if now < until {
                    return Readiness::At(until);
                }
            }
        }
    }
    if has_records {
        Readiness::Ready
    } else {
        Readiness::NotReady
    }
}

impl Input {
    /// Returns whether the input has no records, and no wait for `max_task_idle` is in progress.
    pub(crate) fn awaits_only_fetch(&self, now: Duration) -> bool {
        self.buffer.is_empty() && !self.order.has_journal() && self.idle_until.is_none_or(|until| until <= now)
    }

    /// Returns whether the task waits for this input until `max_task_idle` has passed.
    pub(crate) fn is_awaited(&self, now: Duration) -> bool {
        self.buffer.is_empty() && self.idle_until > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::TopicPartition,
        dsl::{engine::OffsetReset, internal::SourceIndex},
        task::{
            input::Buffer,
            test_batch::{TestBatch, TestRecord},
        },
    };

    fn one_record() -> Box<TestBatch> {
        Box::new(TestBatch(vec![TestRecord::default()]))
    }

    fn inputs() -> [Input; 2] {
        inputs_for_topics(["a", "b"])
    }

    fn inputs_for_topics<const N: usize>(topics: [&str; N]) -> [Input; N] {
        topics.map(|topic| {
            let partition = TopicPartition::new(topic, 0);
            Input::new(
                Buffer::new("0_0".into(), partition, SourceIndex(0)),
                None,
                (OffsetReset::Earliest, None),
            )
        })
    }

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn task_without_buffered_records_is_not_ready() {
        assert_eq!(readiness(&mut inputs(), None, MS), Readiness::NotReady);
    }

    #[test]
    fn task_waits_for_an_empty_partition_with_unknown_lag() {
        let mut i = inputs();
        i[0].buffer.add(one_record());
        assert_eq!(readiness(&mut i, Some(Duration::ZERO), MS), Readiness::NotReady);
        assert_eq!(
            readiness(&mut i, None, MS),
            Readiness::Ready,
            "unless waiting is switched off"
        );
        i[1].buffer.reached_end(0);
        assert_eq!(readiness(&mut i, Some(Duration::ZERO), MS), Readiness::Ready);
    }

    #[test]
    fn task_waits_max_idle_for_an_empty_partition_without_lag() {
        let mut i = inputs();
        i[0].buffer.add(one_record());
        i[1].buffer.reached_end(0);
        assert_eq!(readiness(&mut i, Some(5 * MS), MS), Readiness::At(6 * MS));
        assert_eq!(
            readiness(&mut i, Some(5 * MS), 3 * MS),
            Readiness::At(6 * MS),
            "the wait does not restart"
        );
        assert_eq!(readiness(&mut i, Some(5 * MS), 6 * MS), Readiness::Ready);
        i[1].buffer.add(one_record());
        assert_eq!(readiness(&mut i, Some(5 * MS), 7 * MS), Readiness::Ready);
    }

    #[test]
    fn task_waits_for_each_empty_partition_in_turn() {
        let mut i = inputs_for_topics(["a", "b", "c"]);
        i[0].buffer.add(one_record());
        i[1].buffer.reached_end(0);
        i[2].buffer.reached_end(0);
        let mut readiness_at = |ms: u32| readiness(&mut i, Some(5 * MS), ms * MS);
        assert_eq!(readiness_at(1), Readiness::At(6 * MS));
        assert_eq!(readiness_at(6), Readiness::At(11 * MS));
        assert_eq!(readiness_at(11), Readiness::Ready);
    }

    #[test]
    fn task_does_not_wait_for_a_partition_that_is_already_idle() {
        let mut i = inputs();
        i[0].buffer.reached_end(0);
        i[1].buffer.reached_end(0);
        for (ms, expected) in [
            (1, Readiness::At(6 * MS)),
            (6, Readiness::At(11 * MS)),
            (11, Readiness::NotReady),
        ] {
            assert_eq!(readiness(&mut i, Some(5 * MS), ms * MS), expected);
        }
        i[0].buffer.add(one_record());
        assert_eq!(readiness(&mut i, Some(5 * MS), 50 * MS), Readiness::Ready);
        i[0].clear_buffer();
        i[0].buffer.reached_end(1);
        assert_eq!(
            readiness(&mut i, Some(5 * MS), 60 * MS),
            Readiness::At(65 * MS),
            "a fetched record restarts the wait"
        );
    }

    #[test]
    fn buffered_record_or_idle_wait_keeps_a_task_awake() {
        let (partition, until) = (TopicPartition::new("a", 0), Duration::from_secs(1));
        let mut input = Input::new(
            Buffer::new("0_0".into(), partition, SourceIndex(0)),
            None,
            (OffsetReset::Earliest, None),
        );
        assert!(input.awaits_only_fetch(Duration::ZERO));
        input.idle_until = Some(until);
        assert!(!input.awaits_only_fetch(Duration::ZERO));
        assert!(input.awaits_only_fetch(until));
        input.buffer.add(Box::new(TestBatch(vec![TestRecord::default()])));
        assert!(!input.awaits_only_fetch(until));
    }
}
