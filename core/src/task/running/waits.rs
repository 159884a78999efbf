//! Finds what the results of a task wait for: later input, a commit or another partition.
//!
//! The thread samples its tasks between rounds, so records cost nothing. A busy task always has something pending.
//! A wait therefore counts only once the value that would end it has stopped changing.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Blocked, Task};
use crate::{
    cluster::internal::Consumer,
    dsl::{engine::TopicRef, internal::Held},
    task::input::{Input, order::Awaited},
};

/// Shorter waits are not reported. This exceeds the default of `EventTime::max_delay`.
pub const MIN_WAIT: Duration = Duration::from_secs(2);
/// A source is reported once records have waited for it so long, with no longer gap than half of that.
const QUIET_SOURCE: Duration = Duration::from_secs(20);

/// Why results are not in the output yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    UpstreamTransaction,
    /// An earlier record may still arrive in an ordered topology.
    Order(Awaited),
    /// Results keep waiting for the `max_delay` of one source.
    QuietSource,
    /// `max_task_idle` has not passed.
    EmptyPartition,
    /// A versioned global table has not been read to its end.
    StaleVersions,
    /// A record is ahead of the time up to which a versioned global table can be complete.
    FutureVersions,
    RecordCache,
    Transaction,
    EventTime(Held),
}

/// One reason for which a task delays results.
#[derive(Clone, Debug)]
pub struct Wait {
    pub cause: Cause,
    /// The operator or the topic. Tasks that wait for the same reason have the same subject.
    pub subject: Arc<str>,
    /// The partition, if the subject is a topic.
    pub partition: Option<i32>,
    /// The awaited task that writes to that topic.
    pub writer: Option<Arc<str>>,
    /// The time without progress.
    pub lasting: Duration,
    /// For a quiet source, the largest delay of its producers.
    pub delay_ms: Option<i64>,
}

impl Wait {
    fn of_operator(cause: Cause, operator: &Arc<str>) -> Self {
        Self {
            cause,
            subject: operator.clone(),
            partition: None,
            writer: None,
            lasting: Duration::ZERO,
            delay_ms: None,
        }
    }

    fn of_input(cause: Cause, input: &Input) -> Self {
        Self {
            partition: Some(input.partition().partition),
            ..Self::of_operator(cause, &input.partition().topic)
        }
    }
}

/// The state of a stream thread at a sample.
pub struct ThreadSample<'a> {
    pub now: Duration,
    pub consumer: &'a dyn Consumer,
    pub commits: u64,
    pub in_transaction: bool,
    pub reads_committed: bool,
    pub closes_when_idle: bool,
}

/// Measures how long a value has been the same.
#[derive(Default)]
pub struct Unchanged(Option<(u64, Duration)>);

impl Unchanged {
    /// Returns that time once it has reached [`MIN_WAIT`]. A value of `None` ends the measurement.
    pub fn observe(&mut self, value: Option<u64>, now: Duration) -> Option<Duration> {
        self.0 = value.map(|value| self.0.filter(|(known, _)| *known == value).unwrap_or((value, now)));
        Some(now.saturating_sub(self.0?.1)).filter(|lasting| *lasting >= MIN_WAIT)
    }
}

#[derive(Default)]
struct OperatorProgress {
    time: Unchanged,
    held: Option<Held>,
    /// The task's activity and the operator's time when `held` was read. An idle task does not read its store again.
    read_at: Option<(u64, i64)>,
}

/// Compares the samples of one task.
#[derive(Default)]
pub struct WaitTracker {
    blocked: Unchanged,
    /// For each idle input that records have waited for: since when, when last, and the task's processed records at first.
    quiet: BTreeMap<usize, (Duration, Duration, u64)>,
    uncommitted: Unchanged,
    inputs: BTreeMap<usize, Unchanged>,
    operators: BTreeMap<usize, OperatorProgress>,
}

impl WaitTracker {
    /// Returns the waits that have lasted at least [`MIN_WAIT`].
    pub fn sample(&mut self, task: &Task, thread: &ThreadSample<'_>) -> Vec<Wait> {
        let (now, mut waits) = (thread.now, Vec::new());
        let mut add = |wait, lasting| waits.push(Wait { lasting, ..wait });
        let processed: u64 = task.inputs.iter().map(|input| input.buffer().processed()).sum();
        let activity = processed + thread.commits;
        for (n, input) in task.inputs.iter().enumerate() {
            let offset = open_transaction_offset(task, input, thread).map(i64::cast_unsigned);
            if let Some(lasting) = self.inputs.entry(n).or_default().observe(offset, now) {
                add(Wait::of_input(Cause::UpstreamTransaction, input), lasting);
            }
        }
        let blocked = wait_for_partition(task, now);
        if let Some((wait, lasting)) = self.quiet_source(task, blocked.as_ref(), processed, now) {
            add(wait, lasting);
        }
        if let Some((lasting, wait)) = self
            .blocked
            .observe(blocked.as_ref().map(|_| processed), now)
            .zip(blocked)
        {
            add(wait, lasting);
        }
        if let Some(lasting) = self.uncommitted.observe(task.ops.dirty.then_some(activity), now) {
            waits_for_commit(task, thread)
                .into_iter()
                .for_each(|wait| add(wait, lasting));
        }
        let clocks = task.ops.graph.clocks();
        for (n, (name, time)) in clocks.operator_times().enumerate() {
            let operator = self.operators.entry(n).or_default();
            // With `close_when_idle`, time always advances, but a long window still keeps the output empty.
            let progress = if thread.closes_when_idle {
                processed
            } else {
                time.cast_unsigned()
            };
            let progress = (!task.ops.graph.is_emitting()).then_some(progress);
            let Some(lasting) = operator.time.observe(progress, now) else {
                continue;
            };
            if operator.read_at.replace((activity, time)) != Some((activity, time)) {
                operator.held = clocks.held_by(n);
            }
            if let Some(held) = operator.held {
                add(Wait::of_operator(Cause::EventTime(held), name), lasting);
            }
        }
        waits
    }

    /// Returns the source that keeps delaying the records of others, although they do get processed.
    fn quiet_source(
        &mut self,
        task: &Task,
        blocked: Option<&Wait>,
        processed: u64,
        now: Duration,
    ) -> Option<(Wait, Duration)> {
        self.quiet.retain(|_, (_, last, _)| now < *last + QUIET_SOURCE / 2);
        if let Some(wait) = blocked.filter(|wait| matches!(wait.cause, Cause::Order(Awaited::IdlePartition(_)))) {
            let is_awaited = |input: &Input| input.partition().topic == wait.subject && input.unprocessed_count() == 0;
            let n = task.inputs.iter().position(is_awaited)?;
            self.quiet.entry(n).or_insert((now, now, processed)).1 = now;
        }
        let mut all = self.quiet.iter();
        let (n, (since, ..)) =
            all.find(|(_, (since, last, before))| *last >= *since + QUIET_SOURCE && processed > *before)?;
        let input = task.inputs.get(*n)?;
        let wait = Wait {
            delay_ms: input.progress().delay_ms,
            ..Wait::of_input(Cause::QuietSource, input)
        };
        Some((wait, now - *since))
    }
}

/// Returns the offset at which an open transaction stops the task from reading an input.
fn open_transaction_offset(task: &Task, input: &Input, thread: &ThreadSample<'_>) -> Option<i64> {
    let topic = input.buffer().topic(&task.ops.graph);
    // The task that wrote to the thread's own transaction reports it.
    let is_own = thread.in_transaction && matches!(topic, Some(TopicRef::Internal(_)));
    // Without fetching, the end offset is outdated.
    let is_fetching = !matches!(task.blocked(), Some(Blocked::StaleTable | Blocked::Database));
    let end = input
        .processed_end()
        .filter(|_| thread.reads_committed && is_fetching && !is_own)?;
    (end < thread.consumer.high_watermark(input.partition())?).then_some(end)
}

/// Returns what keeps the task from processing records.
fn wait_for_partition(task: &Task, now: Duration) -> Option<Wait> {
    let reason = task.blocked();
    // Such a task does not fetch, so it cannot know whether it has records.
    if reason == Some(Blocked::StaleTable) {
        return Some(Wait::of_input(Cause::StaleVersions, task.inputs.first()?));
    }
    let fetched = task.inputs.iter().find(|input| input.unprocessed_count() > 0)?;
    if let Some(Blocked::AheadOfTable(_)) = reason {
        return Some(Wait::of_input(Cause::FutureVersions, fetched));
    }
    if let Some(blocked) = task.describe_blocked(now) {
        let input = task
            .inputs
            .iter()
            .find(|input| input.partition().topic == blocked.topic)?;
        return Some(Wait {
            writer: blocked.writer,
            ..Wait::of_input(Cause::Order(blocked.awaited), input)
        });
    }
    let is_awaited = |input: &&Input| input.is_awaited(now);
    Some(Wait::of_input(
        Cause::EmptyPartition,
        task.inputs.iter().find(is_awaited)?,
    ))
}

fn waits_for_commit(task: &Task, thread: &ThreadSample<'_>) -> Vec<Wait> {
    let caches = task.ops.graph.table_caches().iter().filter(|cache| cache.updates() > 0);
    let mut waits: Vec<_> = caches
        .map(|cache| Wait::of_operator(Cause::RecordCache, cache.operator()))
        .collect();
    if waits.is_empty() && thread.in_transaction {
        let inputs = task
            .inputs
            .iter()
            .filter(|input| input.buffer().processed() > 0 && input.needs_commit());
        waits.extend(inputs.map(|input| Wait::of_input(Cause::Transaction, input)));
    }
    waits
}
