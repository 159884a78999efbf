//! Fetches the input of a task, and handles partitions that cannot be read.

use std::time::Duration;

use super::{ThreadContext, work::Work};
use crate::{
    cluster::{ClusterError, Consumer, ErrorClass, Fetched, StartOffset, TopicPartition},
    error::{Error, ErrorKind, Result},
    repeated,
    task::Task,
};

/// How often a partition that is missing is asked for.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Takes what has arrived for partitions with room.
pub(super) fn fetch(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    cx: &ThreadContext,
    now: Duration,
    work: &mut Work,
) -> Result<()> {
    let config = &cx.config;
    for input in 0..task.inputs() {
        if let Some(ask_at) = task.absence(input).and_then(|absence| absence.ask_at) {
            if now < ask_at {
                work.wake_by(ask_at);
                continue;
            }
            ask_again(task, consumer, input)?;
        }
        let Some(partition) = task.wanting(input, config.buffered_records) else {
            continue;
        };
        match consumer.fetch(partition, config.buffered_records) {
            Ok(Fetched::Records(records)) => {
                if let Some(misplaced) = task.add_records(input, records) {
                    let mut all = cx.topology.subtopologies().iter();
                    let subtopology = all.find(|s| s.id == task.id().subtopology);
                    subtopology
                        .into_iter()
                        .for_each(|s| cx.sources.tell_misplaced(s, misplaced));
                }
                work.any = true;
            }
            Ok(Fetched::End { position }) => task.reached_end(input, position),
            Ok(Fetched::Nothing) => {}
            Err(e) if e.class == ErrorClass::Corrupted => {
                let partition = partition.clone();
                refused(task, consumer, input, &partition, &e)?;
                work.wake_by(now + ASK_AGAIN);
            }
            Err(e) if e.is_unknown_topic() => {
                let partition = partition.clone();
                consumer.unassign(&partition);
                wait_for(task, input, partition, e, config.missing_topic_timeout, now)?;
                work.wake_by(now + ASK_AGAIN);
            }
            Err(e) if e.class == ErrorClass::Fatal => {
                let place = (partition.topic.clone(), partition.partition);
                return Err(Error::from(e).task(task.name().clone()).at(place.0, place.1));
            }
            Err(e) => tracing::debug!(topic = &*partition.topic, error = %e, "fetching again soon"),
        }
    }
    Ok(())
}

/// A broker says that there is no such offset. One that has just become the leader, or is none any more, may say so of an offset that
/// is there: a reset would lose records, or process all of them again. It is believed if the log really ends elsewhere.
fn refused(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    input: usize,
    partition: &TopicPartition,
    error: &ClusterError,
) -> Result<()> {
    let is_gone = match (task.start_offset(input)?, consumer.bounds(partition)) {
        (StartOffset::At(position), Ok(Some((first, end)))) => !(first..=end).contains(&position),
        (StartOffset::At(_), Err(_)) => false,
        _ => true,
    };
    if is_gone {
        tracing::warn!(
            task = &**task.name(), topic = &*partition.topic, partition = partition.partition, %error,
            "the offset to read from does not exist any more; the source's reset policy decides"
        );
        task.forget_position(input);
    } else {
        let place = format!("{}-{}", partition.topic, partition.partition);
        if let Some(left_out) = repeated::left_out(&format!("{place} {error}")) {
            tracing::warn!(%error, left_out, place, "a broker refuses an offset that is there; it is asked for again");
        }
        task.fetch_again(input);
    }
    consumer.unassign(partition);
    consumer.assign(partition, task.start_offset(input)?)?;
    Ok(())
}

/// The brokers know no such partition: a topic that is being created anew is no reason to give up.
fn wait_for(
    task: &mut Task,
    input: usize,
    partition: TopicPartition,
    error: ClusterError,
    patience: Duration,
    now: Duration,
) -> Result<()> {
    let missing_for = now.saturating_sub(task.is_absent(input, now, now + ASK_AGAIN));
    if missing_for >= patience {
        let missing = Error::new(
            ErrorKind::MissingSourceTopic,
            "a source topic, or a partition of it, is missing",
        );
        let missing = missing.task(task.name().clone());
        return Err(missing.at(partition.topic, partition.partition).caused_by(error));
    }
    if missing_for.is_zero() {
        tracing::warn!(
            task = &**task.name(), topic = &*partition.topic, partition = partition.partition, %error,
            "the brokers know no such partition; it is waited for"
        );
    }
    Ok(())
}

fn ask_again(task: &mut Task, consumer: &mut dyn Consumer, input: usize) -> Result<()> {
    if let Some(partition) = task.partition(input) {
        consumer.assign(partition, task.start_offset(input)?)?;
    }
    task.asked_again(input);
    Ok(())
}
