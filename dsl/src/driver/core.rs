//! The driver's processing loop, which runs all sub-topologies in one task.
//!
//! Each step selects a queued record, processes it, punctuates and commits. Output to a topic that the topology also
//! reads is then *looped back*: it is queued as input.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millstream_state::{
    StateEngine, StoreSpec,
    internal::{STATE_MEMORY_BYTES, TaskOptions, TaskState, row_cache_bytes},
};

use super::{
    calls::Calls,
    capture::Capture,
    clock::DriverClock,
    error::{DriverError, Result},
    feeds::{TopicSource, TopicSources},
    queues::{PipedRecord, QueuedRecord, SourceQueue, wait_order_of},
    sorting::Sorting,
};
use crate::{
    engine::{
        DisorderLog, GraphOptions, GraphPart, Handlers, RawRecord, SourceIndex, TaskEnvironment, TaskGraph,
        heap::TimeHeap,
    },
    serde::{ReadBack, ReadBackGuard},
    topology::Topology,
    window::whole_millis,
};

/// The number of records after which the pending writes of the stores are applied to the database. Reads see pending
/// writes, so applying them after each record would only cost time.
const RECORDS_PER_STATE_COMMIT: u32 = 1 << 16;

/// The timestamp of a head record that has been skipped and is only a placeholder.
const SKIPPED_TIMESTAMP: i64 = -1;

const TASK_ID: &str = "0_0";

/// Dead letters and held results appear as in Kafka Streams, and a test may read a store at any time.
const GRAPH_OPTIONS: GraphOptions<'_> = GraphOptions {
    part: GraphPart::All,
    tracks_effects: false,
    keeps_decoded: false,
    merges_updates: false,
    prevents_late_results: false,
    complete_until: None,
    call_clock_ms: None,
    inline_rows: None,
    replay_start_ms: None,
};

pub(super) struct Settings {
    pub(super) application_id: String,
    pub(super) cache_bytes: usize,
    pub(super) wall_clock_ms: i64,
    pub(super) max_task_idle_ms: i64,
    pub(super) emit_interval_ms: i64,
    pub(super) manual_calls: bool,
    pub(super) handlers: Arc<Handlers>,
    pub(super) state: StateEngine,
}

struct Inputs {
    sources: Vec<SourceQueue>,
    /// The sources with queues, in the order in which they are waited for.
    wait_order: Vec<SourceIndex>,
    heap: TimeHeap<SourceIndex>,
}

/// The state shared by a driver's handles.
pub(super) struct Core {
    pub(super) graph: TaskGraph,
    calls: Option<Calls>,
    clock: Option<DriverClock>,
    sorting: Option<RefCell<Sorting>>,
    pub(super) capture: Rc<Capture>,
    inputs: RefCell<Inputs>,
    topic_sources: Rc<TopicSources>,
    stores: Vec<StoreSpec>,
    pub(super) topology: Topology,
    /// Whether any topic may receive records, because of a dynamic sink or a dead-letter topic.
    allows_any_output: bool,
    wall_clock_ms: Cell<i64>,
    max_task_idle_ms: i64,
    records_since_commit: Cell<u32>,
    busy: Cell<bool>,
    /// The delay of `close_when_idle`.
    idle_delay_ms: Option<i64>,
    /// Whether time is about to advance, in which case the driver does not wait for empty topics.
    is_draining: Cell<bool>,
    disorder: RefCell<DisorderLog>,
}

impl Drop for Core {
    fn drop(&mut self) {
        self.log_disorder();
    }
}

/// Marks the driver as busy until dropped, so that a failed step also clears the flag.
struct Busy<'a> {
    flag: &'a Cell<bool>,
    _read_back: ReadBackGuard,
}

impl<'a> Busy<'a> {
    fn enter(flag: &'a Cell<bool>) -> Result<Self> {
        if flag.replace(true) {
            Err(DriverError::Busy)
        } else {
            let _read_back = ReadBack::All.enter();
            Ok(Self { flag, _read_back })
        }
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.flag.set(false);
    }
}

impl Core {
    pub(super) fn start(topology: &Topology, settings: Settings) -> Result<Self> {
        let id = settings.application_id.as_str();
        let specs: Vec<StoreSpec> = topology.all_stores().map(|store| store.spec.clone()).collect();
        let changelogs = topology.all_stores().map(|store| store.changelog.as_ref());
        let changelogs: Vec<Option<String>> = changelogs.map(|topic| Some(topic?.full_name(id))).collect();
        let sinks = topology.subtopologies().iter().flat_map(|s| &s.sinks);
        let sinks: Vec<String> = sinks.map(|topic| topic.full_name(id)).collect();

        let dead_letters =
            settings.handlers.dead_letter_topic.is_some() || !topology.plan().dead_letter_topics().is_empty();
        let capture = Rc::new(Capture::new(&sinks, &changelogs));
        let database = settings.state.open_task(TASK_ID, &specs)?;
        // These are the options of an instance with one task and the default `state_memory_bytes`.
        let options = TaskOptions {
            cache_bytes: settings.cache_bytes,
            row_cache_bytes: row_cache_bytes(STATE_MEMORY_BYTES),
            globals: None,
        };
        let state = TaskState::with(database, capture.clone(), options);
        let environment = TaskEnvironment {
            application_id: id.into(),
            task_id: TASK_ID.into(),
            partition: 0,
            collector: capture.clone(),
            state,
            handlers: settings.handlers,
            wall_clock_ms: settings.wall_clock_ms,
        };
        let graph = topology.plan().instantiate(environment, GRAPH_OPTIONS)?;
        if settings.wall_clock_ms == 0 {
            let today_ms = std::time::UNIX_EPOCH.elapsed().map_or(0, whole_millis);
            graph.context.earliest_now_ms.set(today_ms);
        }
        graph.set_emit_interval_ms(settings.emit_interval_ms);
        let topic_sources = Rc::new(TopicSources::new(graph.sources(), id)?);
        capture.connect(topic_sources.clone());
        capture.commit_step();
        let clock = DriverClock::for_topology(topology, &graph);
        Ok(Self {
            // As in an application, ordering replaces `max_task_idle`.
            max_task_idle_ms: if clock.is_some() { 0 } else { settings.max_task_idle_ms },
            clock,
            sorting: Sorting::for_topology(topology, &graph, settings.wall_clock_ms).map(RefCell::new),
            calls: Calls::for_graph(&graph, settings.manual_calls),
            capture,
            inputs: RefCell::new(Inputs {
                sources: graph.sources().iter().map(|_| SourceQueue::default()).collect(),
                wait_order: wait_order_of(&graph, id),
                heap: TimeHeap::default(),
            }),
            graph,
            allows_any_output: topology.has_dynamic_sinks() || dead_letters,
            stores: specs,
            topic_sources,
            wall_clock_ms: Cell::new(settings.wall_clock_ms),
            records_since_commit: Cell::new(0),
            topology: topology.clone(),
            busy: Cell::new(false),
            idle_delay_ms: topology.event_time().idle_delay().map(whole_millis),
            is_draining: Cell::new(false),
            disorder: RefCell::default(),
        })
    }

    pub(super) fn input_source(&self, topic: &str) -> Result<TopicSource> {
        let found = self.topic_sources.source_of(topic);
        found.ok_or_else(|| DriverError::UnknownInputTopic {
            topic: topic.to_owned(),
            known: sorted_list(self.topic_sources.names()),
        })
    }

    /// Returns the index of a topic in the capture.
    pub(super) fn output_index(&self, topic: &str) -> Result<usize> {
        if self.allows_any_output || self.capture.has_topic(topic) {
            return Ok(self.capture.topic_index(topic));
        }
        Err(DriverError::UnknownOutputTopic {
            topic: topic.to_owned(),
            known: sorted_list(self.capture.topic_names().iter().map(|name| &**name).collect()),
        })
    }

    pub(super) fn store_spec(&self, name: &str) -> Result<&StoreSpec> {
        let found = self.stores.iter().find(|s| &*s.name == name);
        found.ok_or_else(|| DriverError::UnknownStore {
            store: name.to_owned(),
            known: sorted_list(self.stores.iter().map(|s| &*s.name).collect()),
        })
    }

    pub(super) fn wall_clock_ms(&self) -> i64 {
        self.wall_clock_ms.get()
    }

    pub(super) fn out_of_order_records(&self) -> u64 {
        let mut disorder = self.disorder.borrow_mut();
        disorder.collect(&self.graph, Duration::ZERO);
        let sorting = self.sorting.as_ref();
        disorder.records(sorting.map_or(0, |sorting| sorting.borrow().late_records))
    }

    /// Warns about disorder. Call it when the input has ended, so that the advice covers all of it.
    pub(super) fn log_disorder(&self) {
        let mut disorder = self.disorder.borrow_mut();
        disorder.collect(&self.graph, Duration::ZERO);
        disorder.log_due(Duration::MAX);
    }

    /// Commits pending writes and returns the stores.
    pub(super) fn state(&self) -> Result<&TaskState> {
        if self.records_since_commit.replace(0) > 0 {
            self.graph.state().commit(&[])?;
        }
        Ok(self.graph.state())
    }

    /// Processes an input record and all records that result from it.
    pub(super) fn pipe(&self, source: SourceIndex, record: PipedRecord<'_>) -> Result<()> {
        let _busy = Busy::enter(&self.busy)?;
        self.pipe_inner(source, record)
            .inspect_err(|_| self.capture.abort_step())
    }

    /// Returns whether a record can bypass the queues, because all are empty and none is awaited.
    fn needs_no_queue(&self) -> bool {
        self.max_task_idle_ms <= 0 && self.inputs.borrow().heap.is_empty()
    }

    fn pipe_inner(&self, source: SourceIndex, record: PipedRecord<'_>) -> Result<()> {
        if let Some(sorting) = self.sorting.as_ref().filter(|_| !self.graph.is_global(source)) {
            let mut queued = QueuedRecord::default();
            queued.set(&record);
            queued.offset = self.inputs.borrow_mut().sources[source.0 as usize].take_offset();
            let newest_ms = sorting.borrow().newest_ms(source);
            let timestamp = with_raw(&queued, |raw| self.graph.extract_timestamp(source, &raw, newest_ms))?;
            sorting
                .borrow_mut()
                .hold(source, queued, timestamp, self.wall_clock_ms());
            return self.process_sorted(sorting);
        }
        if self.graph.is_global(source) || self.needs_no_queue() {
            self.process_unqueued(source, record, false)?;
        } else {
            let mut queued = QueuedRecord::default();
            queued.set(&record);
            self.enqueue(source, queued)?;
        }
        self.run_ready_work()
    }

    fn process_sorted(&self, sorting: &RefCell<Sorting>) -> Result<()> {
        loop {
            let Some((time, (source, record, timestamp))) = sorting.borrow_mut().pop() else {
                return Ok(());
            };
            self.graph.note_sorted_until(source, time);
            with_raw(&record, |raw| self.process(source, raw, timestamp, false))?;
            self.after_step()?;
            self.run_ready_work()?;
        }
    }

    /// Processes what waits for sorted sources, as in [`Sorting::complete`].
    fn complete_sorted(&self, time: Option<i64>, wall_ms: i64) -> Result<()> {
        let Some(sorting) = &self.sorting else { return Ok(()) };
        let today_ms = self.graph.context.earliest_now_ms.get();
        sorting.borrow_mut().complete(time, wall_ms, today_ms);
        self.process_sorted(sorting).inspect_err(|_| self.capture.abort_step())
    }

    /// Processes the queued records and the work that is due, each with all its downstream effects.
    fn run_ready_work(&self) -> Result<()> {
        match &self.clock {
            Some(clock) => self.run_in_order(clock, None),
            None => self.process_ready_records(),
        }
    }

    /// Runs all work up to the last event. If that event is a record of the lane `piped`, finally enters its stamp.
    fn run_in_order(&self, clock: &DriverClock, piped: Option<usize>) -> Result<()> {
        loop {
            while let Some((source, record)) = self.capture.take_next_looped_back() {
                match self.graph.is_global(source) {
                    true => self.enqueue(source, *record)?,
                    false => clock.hold(source, record),
                }
            }
            if clock.run_due_or_enter(&self.graph, piped)? {
                self.commit()?;
            } else if let Some((source, record)) = clock.pop() {
                self.process_unqueued(source, PipedRecord::from_queued(&record), true)?;
                self.capture.recycle(record);
            } else {
                return Ok(());
            }
        }
    }

    /// Processes one record. In an ordered topology, a looped-back record has the stamp of the event that caused it.
    /// A piped record has none, and advances the clock instead.
    fn process(&self, source: SourceIndex, raw: RawRecord<'_>, timestamp: i64, has_stamp: bool) -> Result<()> {
        if let Some(clock) = self.clock.as_ref().filter(|_| !has_stamp)
            && let Some(lane) = clock.lane(source)
        {
            clock.advance(timestamp);
            self.run_in_order(clock, Some(lane))?;
        }
        Ok(self.graph.process(source, raw, timestamp)?)
    }

    fn process_unqueued(&self, source: SourceIndex, record: PipedRecord<'_>, has_stamp: bool) -> Result<()> {
        let (offset, partition_time) = {
            let mut inputs = self.inputs.borrow_mut();
            let queue = &mut inputs.sources[source.0 as usize];
            (queue.take_offset(), queue.partition_time)
        };
        record.with_raw(offset, |raw| {
            let timestamp = self.graph.extract_timestamp(source, &raw, partition_time)?;
            if timestamp > partition_time {
                self.inputs.borrow_mut().sources[source.0 as usize].partition_time = timestamp;
            }
            self.process(source, raw, timestamp, has_stamp)
        })?;
        self.after_step()
    }

    pub(super) fn advance_wall_clock(&self, by_ms: i64) -> Result<()> {
        let _busy = Busy::enter(&self.busy)?;
        let now = self.wall_clock_ms.get().saturating_add(by_ms);
        self.wall_clock_ms.set(now);
        if let Some(calls) = &self.calls {
            calls.advance(Duration::from_millis(by_ms.unsigned_abs()));
        }
        let result = self.graph.advance_wall_clock(now).map_err(DriverError::from);
        let result = result.and_then(|_| self.commit()).and_then(|()| self.run_ready_work());
        result.inspect_err(|_| self.capture.abort_step())?;
        self.complete_sorted(None, now)
    }

    /// Returns the stream time that `close_when_idle` gives at the current wall-clock time.
    pub(super) fn idle_time(&self) -> Option<i64> {
        let delay = self.idle_delay_ms.filter(|_| self.inputs.borrow().heap.is_empty())?;
        let bounds = self.topology.plan().order_plan().sort_bounds.values();
        let delay = bounds.copied().map(whole_millis).fold(delay, i64::max);
        Some(self.wall_clock_ms.get().saturating_sub(delay))
    }

    /// Advances stream time, or closes all windows if `time` is `None`. An operator's *stage* is the number of topics
    /// between the input and that operator. Stages advance in order, so each first receives the upstream results.
    pub(super) fn advance_time(&self, time: Option<i64>) -> Result<()> {
        let _busy = Busy::enter(&self.busy)?;
        self.complete_sorted(time, i64::MAX)?;
        let times = vec![time.unwrap_or(-1); self.graph.sources().len()];
        let finished_stages = if time.is_some() { 0 } else { u32::MAX };
        self.is_draining.set(true);
        if let Some((clock, time)) = self.clock.as_ref().zip(time) {
            clock.advance(time);
        }
        let result = self.run_ready_work().and_then(|()| {
            // Each async operator needs one extra pass. A pass can close windows upstream of the operator. Time
            // advances downstream of it only in the next pass, after the operator has forwarded those results.
            let passes = |stages| std::iter::repeat_n(stages, self.graph.calls.nodes().len() + 1);
            (1..=self.graph.clocks().stages())
                .flat_map(passes)
                .try_for_each(|stages| {
                    self.graph
                        .clocks()
                        .advance_stages(stages, &times, finished_stages, &mut || true)?;
                    self.commit()?;
                    self.run_ready_work()
                })
        });
        self.is_draining.set(false);
        result.inspect_err(|_| self.capture.abort_step())
    }

    /// Advances stream time until the pending event-time timers have fired.
    pub(super) fn fire_timers(&self) -> Result<()> {
        // Records that still wait to be sorted, or in a queue, can set timers.
        let busy = Busy::enter(&self.busy)?;
        self.complete_sorted(None, i64::MAX)?;
        drop(busy);
        self.advance_time(Some(-1))?;
        let clocks = self.graph.clocks();
        clocks.end_timers(true);
        let result = (0..self.topology.plan().timer_passes()).try_for_each(|_| match clocks.pending_until(true)? {
            Some(time) => self.advance_time(Some(time)),
            None => Ok(()),
        });
        clocks.end_timers(false);
        result
    }

    fn enqueue(&self, source: SourceIndex, mut record: QueuedRecord) -> Result<()> {
        // Global tables have no queue, so their updates apply before any later record.
        if self.graph.is_global(source) {
            return self.process_unqueued(source, PipedRecord::from_queued(&record), false);
        }
        {
            let mut inputs = self.inputs.borrow_mut();
            let queue = &mut inputs.sources[source.0 as usize];
            record.offset = queue.take_offset();
            queue.waiting.push_back(record);
            if queue.head.is_some() {
                return Ok(());
            }
        }
        self.update_head(source)
    }

    /// Makes the first queued record with a valid timestamp the head.
    ///
    /// Invalid records are skipped when they reach the front, not when they would be processed. If all are invalid, the
    /// last one becomes a head without a timestamp. As in Kafka Streams, the topic then counts as non-empty, and later
    /// records are not examined until that head has been selected.
    fn update_head(&self, source: SourceIndex) -> Result<()> {
        let mut skipped = None;
        loop {
            let (record, partition_time) = {
                let mut inputs = self.inputs.borrow_mut();
                let queue = &mut inputs.sources[source.0 as usize];
                match (queue.waiting.pop_front(), skipped.take()) {
                    (Some(record), _) => (record, queue.partition_time),
                    (None, None) => return Ok(()),
                    (None, Some(record)) => {
                        queue.head = Some((record, SKIPPED_TIMESTAMP));
                        inputs.heap.push(SKIPPED_TIMESTAMP, source);
                        return Ok(());
                    }
                }
            };
            let timestamp = with_raw(&record, |raw| {
                self.graph.extract_timestamp(source, &raw, partition_time)
            })?;
            // Try to deserialize the record now only if `max_task_idle` is set. Otherwise a test cannot observe whether
            // an undeserializable record is skipped now or when it is processed.
            let can_read = self.max_task_idle_ms <= 0 || with_raw(&record, |raw| self.graph.can_read(source, &raw))?;
            if timestamp < 0 || !can_read {
                with_raw(&record, |raw| self.graph.process(source, raw, timestamp))?;
                skipped = Some(record);
                continue;
            }
            let mut inputs = self.inputs.borrow_mut();
            inputs.sources[source.0 as usize].head = Some((record, timestamp));
            inputs.heap.push(timestamp, source);
            return Ok(());
        }
    }

    fn process_ready_records(&self) -> Result<()> {
        self.loop_back()?;
        while self.may_process_head() {
            let Some((source, record, timestamp)) = self.take_next() else {
                break;
            };
            self.update_head(source)?;
            if timestamp != SKIPPED_TIMESTAMP {
                with_raw(&record, |raw| self.process(source, raw, timestamp, false))?;
            }
            self.after_step()?;
            self.loop_back()?;
        }
        Ok(())
    }

    fn take_next(&self) -> Option<(SourceIndex, QueuedRecord, i64)> {
        let mut inputs = self.inputs.borrow_mut();
        let (_, source) = inputs.heap.pop()?;
        let queue = &mut inputs.sources[source.0 as usize];
        let (record, timestamp) = queue.head.take()?;
        queue.partition_time = queue.partition_time.max(timestamp);
        Some((source, record, timestamp))
    }

    /// Whether the earliest head record may be processed, rather than waiting for an empty topic.
    fn may_process_head(&self) -> bool {
        let inputs = &mut *self.inputs.borrow_mut();
        if inputs.heap.is_empty() {
            return false;
        }
        if self.max_task_idle_ms <= 0 || self.is_draining.get() {
            return true;
        }
        let now = self.wall_clock_ms.get();
        // Topics are awaited in sequence: each wait begins when the previous one ends.
        for source in &inputs.wait_order {
            let queue = &mut inputs.sources[source.0 as usize];
            if queue.head.is_some() {
                queue.idle_deadline_ms = None;
                continue;
            }
            let until = now.saturating_add(self.max_task_idle_ms);
            if now < *queue.idle_deadline_ms.get_or_insert(until) {
                return false;
            }
        }
        true
    }

    /// Runs stream-time punctuations and commits after a record.
    fn after_step(&self) -> Result<()> {
        self.graph.punctuate_stream_time()?;
        self.commit()
    }

    fn commit(&self) -> Result<()> {
        match &self.calls {
            Some(calls) => calls.run_until_idle(&self.graph)?,
            None => self.graph.flush_caches()?,
        }
        self.graph.take_commit_request();
        self.capture.commit_step();
        let records = self.records_since_commit.get() + 1;
        if records >= RECORDS_PER_STATE_COMMIT {
            self.graph.state().commit(&[])?;
            self.records_since_commit.set(0);
        } else {
            self.records_since_commit.set(records);
        }
        Ok(())
    }

    /// Queues the records produced to topics that are also read, in production order.
    fn loop_back(&self) -> Result<()> {
        while self.needs_no_queue()
            && let Some((source, record)) = self.capture.take_sole_looped_back()
        {
            self.process_unqueued(source, PipedRecord::from_queued(&record), false)?;
            self.capture.recycle(record);
        }
        while let Some((source, record)) = self.capture.take_next_looped_back() {
            self.enqueue(source, *record)?;
        }
        Ok(())
    }

    pub(super) fn close(&self) -> Result<()> {
        let _busy = Busy::enter(&self.busy)?;
        self.log_disorder();
        self.graph.close()?;
        self.capture.commit_step();
        Ok(())
    }
}

fn with_raw<T>(record: &QueuedRecord, f: impl FnOnce(RawRecord<'_>) -> T) -> T {
    PipedRecord::from_queued(record).with_raw(record.offset, f)
}

fn sorted_list(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    names.join(", ")
}
