//! Fetches the input of a task, and handles partitions that cannot be read.

use std::time::Duration;

use super::round::RoundOutcome;
use crate::{
    cluster::{
        self, ClusterError, ErrorClass, StartOffset, TopicPartition,
        internal::{Consumer, Fetched, codes::UNKNOWN_TOPIC_OR_PARTITION},
    },
    dsl::internal::{changes::mark_gap, repeats},
    error::{Error, ErrorKind, Result},
    log_throttle,
    runtime::{
        restore::identity::has_state,
        shared::topology::find_subtopology,
        stream::context::{BACKOFF, ThreadContext},
    },
    task::{LogId, Resume, Task},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Moves fetched records into the task's input buffers that have room.
pub(super) fn fetch(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    cx: &ThreadContext,
    now: Duration,
    work: &mut RoundOutcome,
) -> Result<()> {
    let config = &cx.config;
    for input in 0..task.inputs() {
        if let Some(next_request_at) = task.absence(input).and_then(|absence| absence.next_request_at) {
            if now < next_request_at {
                work.wake_by(next_request_at);
                continue;
            }
            task.assign(input, consumer)?;
            task.asked_again(input);
        }
        if let Some(made_progress) = task.fetch_journal(input, consumer, config.buffered_records, now)? {
            work.made_progress |= made_progress;
            continue;
        }
        let Some(partition) = task.wanting(input, config.buffered_records) else {
            continue;
        };
        let fetched = consumer.fetch(partition, config.buffered_records);
        if matches!(fetched, Ok(Fetched::Nothing)) {
            continue;
        }
        let partition = partition.clone();
        if task.is_asleep() {
            task.wake(now);
        }
        if fetched.is_err() {
            task.update_epochs(consumer);
        }
        let checked = check_log_continuity(task, consumer, cx, (input, &partition), fetched);
        match checked.map_err(|e| e.task(task.name().clone()))? {
            Ok(Fetched::Records(records)) => {
                cx.key_routes.check(&partition, &*records, &cx.views)?;
                if let Some(misplaced) = task.add_records(input, records)?
                    && let Some(subtopology) = find_subtopology(&cx.topology, task.id().subtopology)
                {
                    cx.sources.warn_misplaced(subtopology, misplaced);
                }
                work.made_progress = true;
            }
            Ok(Fetched::End { position }) => task.reached_end(input, position),
            Ok(Fetched::Nothing) => work.wake_by(now + BACKOFF),
            Err(e) if e.is_unknown_topic() => {
                consumer.unassign(&partition);
                wait_for_partition(task, input, partition, e, config.missing_topic_timeout, now)?;
                work.wake_by(now + RETRY_INTERVAL);
            }
            Err(e) if e.class == ErrorClass::Fatal => {
                let location = (partition.topic.clone(), partition.partition);
                return Err(Error::from(e).task(task.name().clone()).at(location.0, location.1));
            }
            Err(e) => tracing::debug!(topic = &*partition.topic, error = %e, "could not fetch; retrying"),
        }
    }
    Ok(())
}

/// Checks that the partition was not recreated or truncated since the task last read it, and returns `fetched`. If it
/// was, reassigns the partition at the task's next offset, and returns `Fetched::Nothing`.
fn check_log_continuity(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    cx: &ThreadContext,
    (input, partition): (usize, &TopicPartition),
    fetched: cluster::Result<Fetched>,
) -> Result<cluster::Result<Fetched>> {
    let resume = match &fetched {
        Err(e) if e.class != ErrorClass::Corrupted => return Ok(fetched),
        Err(e) if e.code == ClusterError::TOPIC_RECREATED => {
            task.reported_recreated(input).map(|()| Resume::Reassign)?
        }
        _ => task.check_log(input, consumer.topic_id(partition).map(LogId::of))?,
    };
    match (resume, fetched) {
        (Resume::Use, Ok(fetched)) => return Ok(Ok(fetched)),
        (Resume::Use, Err(e)) => match consumer.truncated_at(partition) {
            Some(end) => task.truncated(input, end)?,
            None => handle_offset_out_of_range(task, consumer, cx, (input, partition), &e)?,
        },
        (Resume::Reassign, _) => {}
        (Resume::Wait, _) => {
            let message = "the broker still serves the topic that was deleted";
            let error = ClusterError::new(ErrorClass::Retry, UNKNOWN_TOPIC_OR_PARTITION, message);
            return Ok(Err(error.at(partition.clone())));
        }
    }
    task.fetch_again(input);
    consumer.unassign(partition);
    task.assign(input, consumer)?;
    Ok(Ok(Fetched::Nothing))
}

/// Handles `OFFSET_OUT_OF_RANGE`. Checks the log's bounds first, because a broker may reject a valid offset during a
/// leader change.
fn handle_offset_out_of_range(
    task: &mut Task,
    consumer: &mut dyn Consumer,
    cx: &ThreadContext,
    (input, partition): (usize, &TopicPartition),
    error: &ClusterError,
) -> Result<()> {
    if let StartOffset::At(position) = task.start_offset(input)?
        && let Ok(bounds) = consumer.bounds(partition)
        && bounds.is_none_or(|(first, end)| !(first..=end).contains(&position))
    {
        let first = bounds.map(|(first, _)| first).filter(|first| position < *first);
        if first.is_some() && cx.completeness.needs_committed_offset(&partition.topic) {
            task.request_reopening();
            return Ok(());
        }
        cx.completeness.check_skip(partition, || Ok(first))?;
        let mut suspected = cx.suspected_losses.borrow_mut();
        if let Some((_, loss)) = suspected.remove(partition).filter(|(at, _)| *at == position) {
            return Err(loss);
        }
        match task.out_of_range(input, bounds, has_state(&cx.topology)) {
            Err(loss) if first.is_some() => {
                suspected.insert(partition.clone(), (position, loss));
                task.request_reopening();
            }
            resumed => resumed?,
        }
        if let Some(source) = task.source_of(input).filter(|_| !task.logs().wants_reopening) {
            mark_gap(&cx.topology, task.graph(), source);
        }
        return Ok(());
    }
    let place = format!("{}-{}", partition.topic, partition.partition);
    if let Some(left_out) = log_throttle::left_out(&format!("{place} {error}")) {
        tracing::warn!(%error, left_out, place, "a broker rejected an offset that is not known to be outside the log; retrying");
    }
    Ok(())
}

/// Waits up to `timeout` for a partition that is unknown to the brokers. Its topic may be about to be recreated.
fn wait_for_partition(
    task: &mut Task,
    input: usize,
    partition: TopicPartition,
    error: ClusterError,
    timeout: Duration,
    now: Duration,
) -> Result<()> {
    let missing_for = now.saturating_sub(task.is_absent(input, now, now + RETRY_INTERVAL));
    if missing_for >= timeout {
        let missing = Error::new(
            ErrorKind::MissingSourceTopic,
            "a source topic, or a partition of it, is missing",
        );
        let missing = missing.task(task.name().clone());
        return Err(missing.at(partition.topic, partition.partition).caused_by(error));
    }
    if missing_for.is_zero() {
        repeats::warn(
            &format!(
                "{}: a partition is unknown to the brokers; waiting for it",
                partition.topic
            ),
            format!("partition {}: {error}", partition.partition),
        );
    }
    Ok(())
}
