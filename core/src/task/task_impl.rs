//! [`Task`]: its inputs and its operator graph.

use std::{sync::Arc, time::Duration};

use super::{
    TableMarker, TaskLogs,
    clocks::{self, ClockLog},
    heads::Heads,
    input::{Absence, Input, InputProgress},
    logged::LoggedStore,
    metadata::Operators,
    moving::{MovePhase, Moving},
    order::{HistoryPhase, TaskOrder, buffer_failed},
    placement::Placement,
    readiness::{Readiness, readiness},
};
use crate::{
    cluster::{Consumer, RecordBatch, StartOffset, TaskId, TopicPartition},
    dsl::engine::{DroppedRecords, OffsetReset, ProcessError, ProcessErrorKind, SourceIndex, TaskGraph, TopicRef},
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    state::{StoreIndex, TaskDatabase},
};

/// An input partition and its committed offset.
#[derive(Clone, Debug)]
pub struct CommittedInput {
    pub partition: TopicPartition,
    pub source: SourceIndex,
    pub committed: Option<(i64, String)>,
    pub reset: OffsetReset,
    /// The target timestamp of a reset by duration. `None` resets to the end.
    pub since: Option<i64>,
}

/// The components from which a [`Task`] is built.
pub struct TaskParts {
    pub id: TaskId,
    pub graph: TaskGraph,
    pub inputs: Vec<CommittedInput>,
    /// Stores whose changelog is a source topic, with the topic.
    pub source_changelogs: Vec<(StoreIndex, Arc<str>)>,
    pub logged: Vec<LoggedStore>,
    pub max_task_idle: Option<Duration>,
    pub placement: Placement,
}

/// Formats a task ID as `<subtopology>_<partition>`.
pub fn task_name(id: TaskId) -> String {
    format!("{}_{}", id.subtopology, id.partition)
}

/// A running task, owned by its stream thread.
pub struct Task {
    id: TaskId,
    pub(super) name: Arc<str>,
    pub(super) graph: TaskGraph,
    pub(super) inputs: Vec<Input>,
    pub logs: TaskLogs,
    pub time: super::time::TaskTime,
    pub(super) timers: super::timers::TaskTimers,
    pub(super) clock_log: ClockLog,
    heads: Heads,
    pub(super) order: Option<Box<TaskOrder>>,
    /// Whether all stored keys are known to have the current encoding. Committed with the offsets.
    pub keys_checked: bool,
    /// Whether its repartition topics are partitioned by the key bytes of the input records. Committed with the offsets.
    pub by_input: bool,
    /// Committed with the offsets, also after `history_before` has been removed, in case it returns.
    pub(super) history_phase: Option<HistoryPhase>,
    pub(super) moving: Moving,
    /// Since when its database has been behind.
    pub(super) paused_since: Option<Duration>,
    pub(super) source_changelogs: Vec<(StoreIndex, Arc<str>)>,
    pub(super) logged: Vec<LoggedStore>,
    max_task_idle: Option<Duration>,
    /// Whether the task has done any work since the last commit.
    pub(super) dirty: bool,
    /// Whether the last commit included work.
    pub(super) committed_work: bool,
    /// Whether it has written records that describe the last commit.
    pub(super) awaits_flush: bool,
    /// The snapshot for the commit in flight, if the task has continued processing since it began.
    pub(super) staged: Option<super::committing::Part>,
    dropped_seen: DroppedRecords,
    placement: Placement,
}

impl Task {
    /// Builds a task with the clocks of its offsets and its stores.
    pub fn open(parts: TaskParts) -> Result<Self> {
        let log = ClockLog::read(&parts.graph, &parts.logged);
        let log = log.map_err(|e| clocks::failed("read", e).task(task_name(parts.id)))?;
        Ok(Self::with_clocks(parts, log))
    }

    #[deprecated(note = "use `open`, which also restores the clocks that are kept with the stores")]
    pub fn new(parts: TaskParts) -> Self {
        Self::with_clocks(parts, ClockLog::default())
    }

    fn with_clocks(parts: TaskParts, mut clock_log: ClockLog) -> Self {
        let sources = parts.graph.sources();
        let input = |i: CommittedInput| {
            let topic = sources.get(i.source.0 as usize);
            let mut input = Input::new(i.partition, i.source, i.committed, (i.reset, i.since));
            input.by_pattern = topic.is_some_and(TopicRef::is_pattern);
            input
        };
        let phase = MovePhase::of_inputs(&parts.inputs);
        let mut inputs: Vec<Input> = parts.inputs.into_iter().map(input).collect();
        let (mut operators, processors) = (Operators::default(), parts.graph.processor_metadata());
        for input in &mut inputs {
            let committed = input.metadata().operators;
            input.unknown = committed.unknown(&processors);
            operators.merge(&committed);
        }
        clocks::restore(&parts.graph, &inputs, &operators, &mut clock_log);
        Self {
            id: parts.id,
            name: task_name(parts.id).into(),
            graph: parts.graph,
            moving: Moving::resume(phase, &mut inputs),
            paused_since: None,
            by_input: false,
            keys_checked: inputs.iter().any(|input| input.metadata().keys_checked),
            history_phase: inputs.iter().filter_map(|input| input.metadata().history_phase).max(),
            inputs,
            logs: TaskLogs::default(),
            time: super::time::TaskTime::default(),
            timers: super::timers::TaskTimers::default(),
            clock_log,
            heads: Heads::default(),
            order: None,
            source_changelogs: parts.source_changelogs,
            logged: parts.logged,
            max_task_idle: parts.max_task_idle,
            dirty: false,
            committed_work: false,
            awaits_flush: false,
            staged: None,
            dropped_seen: DroppedRecords::default(),
            placement: parts.placement,
        }
    }

    pub fn id(&self) -> TaskId {
        self.id
    }

    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub fn graph(&self) -> &TaskGraph {
        &self.graph
    }

    /// Sets the marker that is committed with the offsets of a table's source partition.
    pub fn set_table_marker(&mut self, partition: &TopicPartition, marker: TableMarker) {
        if let Some(input) = self.inputs.iter_mut().find(|input| input.partition == *partition) {
            input.table = Some(marker);
        }
    }

    /// Makes the task take part in the next commit although it has processed no record.
    pub fn require_commit(&mut self) {
        self.dirty = true;
    }

    /// Returns the number of input partitions.
    pub fn inputs(&self) -> usize {
        self.inputs.len()
    }

    /// Returns the input's partition if its buffer has room for more records.
    pub fn wanting(&self, input: usize, limit: usize) -> Option<&TopicPartition> {
        self.inputs
            .get(input)
            .filter(|i| i.has_room(limit) && !i.has_fetched_to_limit() && !i.awaits_history)
            .map(|i| &i.partition)
    }

    /// Returns the counts of records that operators dropped since the last call.
    pub fn newly_dropped(&mut self) -> DroppedRecords {
        let dropped = self.graph.dropped_by_reason();
        dropped.since(&std::mem::replace(&mut self.dropped_seen, dropped))
    }

    /// Returns the progress of each input partition.
    pub fn progress(&self) -> impl Iterator<Item = InputProgress<'_>> {
        self.inputs.iter().map(Input::progress)
    }

    /// Returns whether an input that is still being fetched is known to be more than `offsets` behind its end.
    pub fn lags_by_more_than(&self, offsets: i64, consumer: &dyn Consumer) -> bool {
        let mut fetching = self.inputs.iter().filter(|input| !input.lag_is_zero());
        fetching.any(|input| {
            let bounds = input.position.zip(consumer.end(&input.partition));
            bounds.is_some_and(|(position, end)| end - position > offsets)
        })
    }

    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.inputs.iter().map(|i| &i.partition)
    }

    /// Returns the offsets that the group coordinator has accepted.
    pub fn committed_offsets(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let committed = |i: &'_ Input| i.committed.as_ref().map(|(offset, _)| *offset);
        self.inputs
            .iter()
            .filter_map(move |i| Some((&i.partition, committed(i)?)))
    }

    /// Returns the offset from which to fetch an input.
    pub fn start_offset(&self, input: usize) -> Result<StartOffset> {
        let Some(input) = self.inputs.get(input) else {
            return Ok(StartOffset::Earliest);
        };
        match (input.position, input.reset) {
            (Some(position), _) => Ok(StartOffset::At(position)),
            (None, OffsetReset::Earliest) => Ok(StartOffset::Earliest),
            (None, OffsetReset::Latest) => Ok(StartOffset::Latest),
            (None, OffsetReset::ByDuration(_)) => Ok(input.since.map_or(StartOffset::Latest, StartOffset::At)),
            (None, OffsetReset::None) => Err(Error::new(
                ErrorKind::Configuration,
                "there is no usable committed offset, and the source's reset policy is OffsetReset::None",
            )
            .task(self.name.clone())
            .at(input.partition.topic.clone(), input.partition.partition)),
        }
    }

    /// Buffers fetched records. Returns two joined sources if they turn out not to be co-partitioned.
    pub fn add_records(&mut self, input: usize, records: Box<dyn RecordBatch>) -> Result<Option<(usize, usize)>> {
        let Some(input) = self.inputs.get_mut(input) else {
            return Ok(None);
        };
        if let Some(limit) = input.limit {
            input.add_below(limit, records);
            return Ok(None);
        }
        let misplaced = self.placement.check(&self.graph, input.source, &*records);
        input
            .receive(records, &self.graph)
            .map_err(|e| buffer_failed(e, &self.name))?;
        Ok(misplaced)
    }

    pub fn reached_end(&mut self, input: usize, position: i64) {
        if let Some(input) = self.inputs.get_mut(input) {
            input.receive_end(position);
        }
    }

    /// Discards an out-of-range position, so that the reset policy applies.
    pub fn forget_position(&mut self, input: usize) {
        if let Some(input) = self.inputs.get_mut(input)
            && !input.forget_position()
            && matches!(input.reset, OffsetReset::ByDuration(_))
        {
            // The offset found for the duration has been deleted too, so all remaining records are newer.
            input.reset = OffsetReset::Earliest;
        }
    }

    /// Discards the buffered records of an input, so that they are fetched again.
    pub fn fetch_again(&mut self, input: usize) {
        if let Some(input) = self.inputs.get_mut(input) {
            input.clear_buffer();
        }
    }

    /// Returns the retry state of an input that is unknown to the brokers.
    pub fn absence(&self, input: usize) -> Option<Absence> {
        self.inputs.get(input).and_then(|i| i.absence)
    }

    /// Marks an input as unknown to the brokers and discards its buffer. Returns when it first went missing.
    pub fn is_absent(&mut self, input: usize, now: Duration, ask_at: Duration) -> Duration {
        let Some(input) = self.inputs.get_mut(input) else {
            return now;
        };
        input.clear_buffer();
        let since = input.absence.map_or(now, |known| known.since);
        input.absence = Some(Absence {
            since,
            ask_at: Some(ask_at),
        });
        since
    }

    /// Records that a retry for a missing input is in flight.
    pub fn asked_again(&mut self, input: usize) {
        if let Some(Absence { ask_at, .. }) = self.inputs.get_mut(input).and_then(|i| i.absence.as_mut()) {
            *ask_at = None;
        }
    }

    /// Processes up to `max` records, stopping early if `should_continue` returns false after one of them.
    ///
    /// Returns the number processed, and when to call again even if no record arrives.
    pub fn process(
        &mut self,
        max: usize,
        now: Duration,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        if self.graph.is_emitting() || self.paused_since.is_some() {
            return Ok((0, None));
        }
        let mut should_continue = |graph: &TaskGraph| should_continue(graph) && !graph.is_emitting();
        let must_wait = |graph: &TaskGraph| graph.is_full() || graph.awaited_version().is_some();
        // Two instances of the loops, so that only tasks that may have to wait check for it after each record.
        match self.graph.has_async() || self.graph.waits_for_versions() {
            true if must_wait(&self.graph) || self.graph.has_stale_versions() => Ok((0, None)),
            true => self.process_while(max, now, |graph| should_continue(graph) && !must_wait(graph)),
            false => self.process_while(max, now, should_continue),
        }
    }

    fn process_while(
        &mut self,
        max: usize,
        now: Duration,
        should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        match self.inputs.len() {
            0 => Ok((0, None)),
            _ if self.order.is_some() => self.process_in_order(max, should_continue).map(|n| (n, None)),
            1 if self.inputs[0].pacing.until.is_none() => self.process_single(max, should_continue).map(|n| (n, None)),
            _ => self.process_by_time(max, now, should_continue),
        }
    }

    /// The fast path for a single input, which needs no record selection.
    fn process_single(&mut self, max: usize, mut should_continue: impl FnMut(&TaskGraph) -> bool) -> Result<usize> {
        let mut done = 0;
        while done < max {
            if !step(&mut self.inputs, 0, &self.graph, &self.name)? {
                break;
            }
            done += 1;
            if !should_continue(&self.graph) {
                break;
            }
        }
        self.dirty |= done > 0 || self.graph.is_emitting();
        Ok(done)
    }

    fn process_by_time(
        &mut self,
        max: usize,
        now: Duration,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<(usize, Option<Duration>)> {
        let mut done = 0;
        match readiness(&mut self.inputs, self.max_task_idle, now) {
            Readiness::NotReady => return Ok((0, None)),
            Readiness::At(at) => return Ok((0, Some(at))),
            Readiness::Ready => {}
        }
        self.heads.clear();
        for n in 0..self.inputs.len() {
            self.offer(n)?;
        }
        while done < max {
            let Some(n) = self.heads.pop() else { break };
            let until = self.inputs[n].pacing.until;
            if until.is_some() && self.inputs[n].head_timestamp > until {
                break;
            }
            self.dirty = true;
            done += usize::from(step(&mut self.inputs, n, &self.graph, &self.name)?);
            self.offer(n)?;
            if !should_continue(&self.graph) {
                break;
            }
            // An input is drained, so check again whether the others may continue without it.
            if self.inputs.get(n).is_some_and(|i| i.buffered() == 0)
                && (until.is_some() || readiness(&mut self.inputs, self.max_task_idle, now) != Readiness::Ready)
            {
                break;
            }
        }
        Ok((done, None))
    }

    /// Returns the lowest timestamp among the next records of its inputs.
    pub fn next_timestamp(&mut self) -> Result<Option<i64>> {
        let mut lowest: Option<i64> = None;
        for input in &mut self.inputs {
            if let Some(timestamp) = head_timestamp(input, &self.graph, &self.name)? {
                lowest = Some(lowest.map_or(timestamp, |lowest| lowest.min(timestamp)));
            }
        }
        Ok(lowest)
    }

    /// Pushes the head record of an input onto the heap.
    fn offer(&mut self, n: usize) -> Result<()> {
        if let Some(input) = self.inputs.get_mut(n)
            && let Some(timestamp) = head_timestamp(input, &self.graph, &self.name)?
        {
            self.heads.push(timestamp, n);
        }
        Ok(())
    }

    /// Sets the clock and runs due punctuations, stopping early if `has_time` returns false after one of them.
    pub fn punctuate(&mut self, wall_ms: i64, mut has_time: impl FnMut() -> bool) -> Result<()> {
        let ran = self
            .graph
            .advance_wall_clock_while(wall_ms, &mut has_time)
            .map_err(|e| self.failure(*e))?;
        self.dirty |= ran;
        Ok(())
    }

    /// Adds the task to an error, and the input record if the error belongs to a cached or held one.
    pub fn failure(&self, error: ProcessError) -> Error {
        failure(error, &self.name)
    }

    /// Returns whether the task has done any work since the last commit.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Flushes the record caches downstream and to the producer.
    pub fn flush_caches(&self) -> Result<()> {
        if self.dirty {
            self.graph.flush_caches().map_err(|e| self.failure(*e))?;
        }
        Ok(())
    }

    /// Returns whether a commit would change anything.
    pub fn needs_commit(&self) -> bool {
        self.dirty || self.awaits_flush || self.inputs.iter().any(Input::needs_commit)
    }

    /// Treats all buffered records as processed. Used only as an injected bug.
    pub fn drop_what_was_fetched(&mut self) {
        for input in &mut self.inputs {
            while let Some(offset) = input.head().map(|record| record.offset) {
                input.advance(offset, input.partition_time);
            }
        }
    }

    pub fn uncommitted_bytes(&self) -> usize {
        self.graph.state().uncommitted_bytes() + self.timers.held_bytes()
    }

    pub fn next_punctuation(&self) -> Option<i64> {
        self.graph.next_wall_clock_punctuation()
    }

    /// Closes the task, drops its uncommitted writes and returns its database.
    ///
    /// If `clean` is set, an error from a user processor's `close` is returned.
    pub fn close(self, clean: bool) -> (Option<TaskDatabase>, Result<()>) {
        let closed = self.graph.close();
        let result = match closed {
            Err(e) if clean => Err(process_error(*e).task(self.name.clone())),
            _ => Ok(()),
        };
        let state = self.graph.state().clone();
        state.discard();
        // Operators own store handles, and the database can be reclaimed only after all of them are dropped.
        drop(self.graph);
        (state.into_database(), result)
    }
}

/// Returns the timestamp of an input's head record, calling the extractor only once per record.
pub(super) fn head_timestamp(input: &mut Input, graph: &TaskGraph, task: &Arc<str>) -> Result<Option<i64>> {
    if let Some(known) = input.head_timestamp {
        return Ok(Some(known));
    }
    let Some(record) = input.head() else {
        return Ok(None);
    };
    let timestamp = match graph.extract_timestamp(input.source, &record, input.partition_time) {
        Ok(timestamp) => timestamp,
        Err(e) => return Err(at_record(*e, &input.partition, record.offset, task)),
    };
    input.head_timestamp = Some(timestamp);
    Ok(Some(timestamp))
}

/// Processes the head record of an input. Returns false if there is none, or if it has to wait for timers or versions.
#[inline]
pub(super) fn step(inputs: &mut [Input], n: usize, graph: &TaskGraph, task: &Arc<str>) -> Result<bool> {
    let Some(input) = inputs.get_mut(n) else {
        return Ok(false);
    };
    input.look_ahead(graph);
    let Some((records, next)) = input.next() else {
        return Ok(false);
    };
    let mut record = records.get(next);
    if input.by_pattern {
        record.topic = Some(&input.partition.topic);
    }
    let offset = record.offset;
    let processed = match input.head_timestamp {
        None => graph.process_next(input.source, &mut record, input.partition_time),
        Some(timestamp) => graph.process(input.source, record, timestamp).map(|()| timestamp),
    };
    match processed {
        Ok(timestamp) => input.advance(offset, timestamp),
        Err(e) if e.is_deferral() => return Ok(false),
        Err(e) => return Err(at_record(*e, &input.partition, offset, task)),
    }
    fail_point("process.record");
    match graph.punctuate_stream_time() {
        Ok(_) => Ok(true),
        Err(e) => Err(process_error(*e).task(task.clone())),
    }
}

pub(super) fn failure(error: ProcessError, task: &Arc<str>) -> Error {
    let input = error.input_record();
    let input = input.map(|(topic, partition, offset)| (topic.to_owned(), partition, offset));
    let error = process_error(error).task(task.clone());
    match input {
        Some((topic, partition, offset)) => error.at(topic, partition).offset(offset),
        None => error,
    }
}

/// Adds the task, partition and offset to a processing error.
#[cold]
pub fn at_record(error: ProcessError, partition: &TopicPartition, offset: i64, task: &Arc<str>) -> Error {
    process_error(error)
        .task(task.clone())
        .at(partition.topic.clone(), partition.partition)
        .offset(offset)
}

pub(super) fn process_error(error: ProcessError) -> Error {
    let kind = match error.kind {
        ProcessErrorKind::Store => ErrorKind::State,
        ProcessErrorKind::Production => ErrorKind::Production,
        ProcessErrorKind::UnknownChild | ProcessErrorKind::StoreNotConnected => ErrorKind::Topology,
        _ => ErrorKind::Processing,
    };
    let mut located = Error::new(kind, error.message.clone()).operator(error.node.clone());
    if error.kind == ProcessErrorKind::InvalidTimestamp {
        located = located.advised(super::failure::INVALID_TIMESTAMP);
    }
    super::with_store(located.caused_by(error))
}
