//! Reads the global topics into their stores and tracks the offsets.

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use super::{Clients, GlobalThreadFactory, completeness::Completeness, dead_letters::DeadLetters};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, Isolation, StartOffset, TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::{
        engine::DroppedRecords,
        internal::{CompleteUntil, GraphOptions, GraphPart, SourceIndex, TaskEnvironment, TaskGraph},
    },
    error::{Error, ErrorKind, Result},
    metrics::counters::add,
    restore::{is_too_old, keys},
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{is_transient, retry_if_transient},
        restore::{identity::TopicIds, tombstone_retention::TombstoneRetention},
        shared::blueprint::Blueprint,
    },
    state::{
        StateError, StoreSpec,
        internal::{CommittedView, GlobalReader, GlobalState, StoreIndex},
    },
    task::{LogId, at_record},
};

/// The task name in errors, and the name of the state directory.
const TASK: &str = "global";
/// A topic's ID is stored as the position of this fake partition, so it is committed and deleted with the positions.
const TOPIC_ID_PARTITION: i32 = -1;
/// Stored instead of the topic ID when the store no longer matches the topic. The next start then reloads the store.
const DIVERGED: i64 = -1;

struct Input {
    source: SourceIndex,
    store: StoreIndex,
    partition: TopicPartition,
    /// The offset at which the initial load is complete.
    target: i64,
    /// The next offset to read. The committed rows reflect all earlier records.
    position: i64,
    partition_time: i64,
    /// Whether no record has arrived since the end was reached.
    at_end: bool,
}

impl Input {
    /// Adds the task and this partition to an error.
    fn locate(&self, error: Error) -> Error {
        let TopicPartition { topic, partition } = &self.partition;
        error.task(TASK).at(topic.clone(), *partition)
    }

    fn stored_id(&self, state: &GlobalState) -> Result<Option<i64>> {
        state
            .position(self.store, &self.partition.topic, TOPIC_ID_PARTITION)
            .map_err(|e| store_error(e, "read"))
    }

    fn store_id(&self, state: &GlobalState, id: i64) -> Result<()> {
        let stored = state.set_position(self.store, &self.partition.topic, TOPIC_ID_PARTITION, id);
        stored
            .and_then(|()| state.commit())
            .map_err(|e| store_error(e, "written"))
    }

    /// Fails if the topic's ID differs from the ID stored with the rows. If no ID is stored yet, stores the current ID.
    fn check_id(&self, state: &GlobalState, consumer: &dyn Consumer) -> Result<()> {
        match (
            self.stored_id(state)?,
            consumer.topic_id(&self.partition).map(LogId::of),
        ) {
            (None, Some(id)) => self.store_id(state, id.bits().into()),
            (stored, id) if is_other_log(stored, id) => self.mark_diverged(state, "the topic was recreated"),
            _ => Ok(()),
        }
    }

    /// Handles a fetch position that the broker has rejected. After `OFFSET_OUT_OF_RANGE`, fetches again unless the
    /// log's bounds confirm that the position is outside the log. In all other cases, fails.
    fn handle_rejected_position(
        &self,
        state: &GlobalState,
        consumer: &mut dyn Consumer,
        error: ClusterError,
    ) -> Result<()> {
        let is_inside = |(first, end)| (first..=end).contains(&self.position);
        if error.code == ClusterError::OFFSET_OUT_OF_RANGE
            && consumer
                .bounds(&self.partition)
                .ok()
                .is_none_or(|bounds| bounds.is_some_and(is_inside))
        {
            consumer.unassign(&self.partition);
            return Ok(consumer.assign(&self.partition, StartOffset::At(self.position))?);
        }
        self.mark_diverged(state, &error.message)
            .map_err(|e| e.caused_by(error))
    }

    /// Returns an error, and marks the store to be reloaded at the next start. The store cannot be cleared now, because
    /// tasks are reading it.
    fn mark_diverged(&self, state: &GlobalState, reason: &str) -> Result<()> {
        self.store_id(state, DIVERGED)?;
        let message = format!("the next record of a global topic does not exist any more ({reason})");
        let error = Error::new(ErrorKind::Retry, message)
            .advised("start the application again, which refills the global store");
        Err(self.locate(error).offset(self.position))
    }
}

fn is_other_log(stored: Option<i64>, current: Option<LogId>) -> bool {
    stored.is_some_and(|stored| stored == DIVERGED || current.is_some_and(|id| stored != i64::from(id.bits())))
}

pub(super) struct GlobalStoreLoader {
    // Declared before `state`, so that the operators' store handles are dropped first.
    graph: TaskGraph,
    state: GlobalState,
    inputs: Vec<Input>,
    /// Whether the last call of `process_round` reached the end of any partition.
    has_seen_end: bool,
    dead_letters: Rc<DeadLetters>,
    /// Whether rows and positions wait to be committed. The commit waits until their dead letters are written, so that
    /// a crash duplicates a dead letter instead of losing it.
    needs_commit: bool,
    completeness: Option<Completeness>,
    records: u64,
    dropped: DroppedRecords,
}

/// A global topic, its store and the offset bounds of its partitions.
struct Topic {
    name: Arc<str>,
    store: StoreIndex,
    id: Option<LogId>,
    bounds: Vec<Bounds>,
}

#[derive(Clone, Copy)]
struct Bounds {
    first: i64,
    /// High watermark.
    end: i64,
    /// The end offset at the consumer's isolation level. Under `read_committed`, this is the last stable offset.
    target: i64,
}

fn graph_options(complete_until: &CompleteUntil) -> GraphOptions<'_> {
    GraphOptions {
        part: GraphPart::Global,
        tracks_effects: true,
        keeps_decoded: false,
        merges_updates: false,
        prevents_late_results: false,
        complete_until: Some(complete_until),
        call_clock_ms: None,
        inline_rows: None,
        replay_start_ms: None,
    }
}

impl GlobalStoreLoader {
    /// Looks up the partitions, opens the stores and starts reading at their stored positions.
    pub(super) fn open(factory: &GlobalThreadFactory, clients: &mut Clients, now: Now) -> Result<Self> {
        let (b, dead_letters) = (&*factory.blueprint, Rc::new(DeadLetters::new(factory.clone())));
        let topics = topics(b, clients)?;
        let specs: Vec<StoreSpec> = b.topology.global_stores().iter().map(|s| s.spec.clone()).collect();
        let state = GlobalState::open(&b.engine, &specs).map_err(|e| store_error(e, "opened"))?;
        let complete_until = factory.globals.complete_until.clone();
        let options = graph_options(&complete_until);
        let environment = TaskEnvironment {
            application_id: b.config.application_id.as_str().into(),
            task_id: TASK.into(),
            partition: -1,
            collector: dead_letters.clone(),
            state: state.state().clone(),
            handlers: b.config.handlers.clone(),
            wall_clock_ms: now.wall_ms,
        };
        let graph = b.topology.plan().instantiate(environment, options).map_err(|e| {
            Error::new(ErrorKind::Topology, e.message.clone())
                .operator(e.node.clone())
                .task(TASK)
                .caused_by(*e)
        })?;
        let mut inputs = Vec::new();
        let mut tombstone_retention = TombstoneRetention::default();
        let age_ms = state.whole_at_ms().map(|at| now.wall_ms.saturating_sub(at));
        for topic in &topics {
            let mut may_miss_tombstones = || {
                let exceeds_retention =
                    |age_ms| is_too_old(age_ms, tombstone_retention.get(&topic.name, clients.admin.as_mut()));
                age_ms.is_some_and(exceeds_retention)
            };
            let of_topic = |t: &crate::dsl::engine::TopicRef| t.full_name(&b.config.application_id) == *topic.name;
            let source = graph.sources().iter().position(of_topic).unwrap_or_default();
            let stored = positions(&state, topic, &mut may_miss_tombstones).map_err(|e| store_error(e, "read"))?;
            let bounds = topic.bounds.iter().zip(stored).zip(0..);
            for ((bounds, stored), partition) in bounds {
                let partition = TopicPartition::new(topic.name.clone(), partition);
                clients
                    .consumer
                    .assign(&partition, stored.map_or(StartOffset::Earliest, StartOffset::At))?;
                inputs.push(Input {
                    source: SourceIndex(source as u32),
                    store: topic.store,
                    partition,
                    target: bounds.target,
                    position: stored.unwrap_or(bounds.first),
                    partition_time: -1,
                    at_end: false,
                });
            }
        }
        let keyed = keys::keyed_stores(&b.topology, &b.config.application_id, &specs);
        keys::migrate_locally(state.state(), keyed).map_err(|e| e.task(TASK))?;
        Ok(Self {
            graph,
            state,
            inputs,
            has_seen_end: false,
            dead_letters,
            needs_commit: false,
            completeness: Completeness::new(&b.topology, complete_until),
            records: 0,
            dropped: DroppedRecords::default(),
        })
    }

    /// Starts reading newly added partitions from the beginning.
    pub(super) fn take_new_partitions(&mut self, clients: &mut Clients) -> Result<()> {
        let mut known: BTreeMap<Arc<str>, (SourceIndex, StoreIndex, i32)> = BTreeMap::new();
        for input in &self.inputs {
            let (partition, first) = (&input.partition, (input.source, input.store, 0));
            let entry = known.entry(partition.topic.clone()).or_insert(first);
            entry.2 = entry.2.max(partition.partition + 1);
        }
        let names: Vec<String> = known.keys().map(|name| name.to_string()).collect();
        let counts = match clients.admin.partition_counts(&names, REQUEST_TIMEOUT) {
            Ok(counts) => counts,
            Err(error) => {
                tracing::debug!(%error, "could not fetch the partition counts of global topics; retrying later");
                return Ok(());
            }
        };
        for (topic, (source, store, before)) in known {
            let now = counts
                .iter()
                .find(|(name, _)| **name == *topic)
                .map_or(0, |(_, count)| *count);
            for partition in before..now {
                let partition = TopicPartition::new(topic.clone(), partition);
                tracing::info!(
                    topic = &*topic,
                    partition = partition.partition,
                    "a global topic has a new partition"
                );
                clients.consumer.assign(&partition, StartOffset::Earliest)?;
                self.inputs.push(Input {
                    source,
                    store,
                    partition,
                    target: 0,
                    position: 0,
                    partition_time: -1,
                    at_end: false,
                });
            }
        }
        Ok(())
    }

    /// Publishes the time up to which the versioned tables are complete. Returns when to call again.
    pub(super) fn track_versions(&mut self, clients: &mut Clients, now: Now) -> Result<Duration> {
        let Some(completeness) = &mut self.completeness else {
            return Ok(Duration::MAX);
        };
        let position =
            |partition: &TopicPartition| Some(self.inputs.iter().find(|i| i.partition == *partition)?.position);
        let has_grown = completeness
            .look_up(clients.admin.as_mut(), now)
            .any(|partition| position(partition).is_none());
        if !self.needs_commit {
            completeness.advance(position);
        }
        let check_at = completeness.check_at;
        if has_grown {
            self.take_new_partitions(clients)?;
        }
        Ok(check_at)
    }

    pub(super) fn records(&self) -> u64 {
        self.records
    }

    pub(super) fn is_loaded(&self) -> bool {
        !self.needs_commit && self.inputs.iter().all(|i| i.position >= i.target)
    }

    pub(super) fn reader(&self) -> Result<GlobalReader> {
        self.state.reader().map_err(|e| store_error(e, "read"))
    }

    /// Returns a view of the committed rows for interactive queries.
    pub(super) fn view(&self) -> Result<Option<CommittedView>> {
        self.state.view().map_err(|e| store_error(e, "read"))
    }

    /// Processes one batch per partition and commits them together. Returns whether anything was read.
    pub(super) fn process_round(&mut self, clients: &mut Clients, now: Now, b: &Blueprint) -> Result<bool> {
        self.graph
            .advance_wall_clock(now.wall_ms)
            .map_err(|e| processing_error(*e))?;
        let mut made_progress = false;
        self.has_seen_end = false;
        let readable = if self.needs_commit { 0 } else { self.inputs.len() };
        for index in 0..readable {
            made_progress |= self.read(index, clients, b.config.restore_batch_records)?;
        }
        if let Err(e) = clients.consumer.serve()
            && e.class == ErrorClass::Fatal
        {
            return Err(Error::from(e).task(TASK));
        }
        let is_caught_up = self.has_seen_end && self.inputs.iter().all(|i| i.at_end);
        let recorded_catch_up_time = is_caught_up && self.state.state().is_whole_at_ms(now.wall_ms);
        self.needs_commit |= made_progress || recorded_catch_up_time;
        if self.needs_commit && self.dead_letters.poll_flush(now.elapsed)? {
            self.needs_commit = false;
            self.graph.flush_caches().map_err(|e| processing_error(*e))?;
            self.state.commit().map_err(|e| store_error(e, "written"))?;
        }
        let dropped = self.graph.dropped_by_reason();
        let new = dropped.since(&std::mem::replace(&mut self.dropped, dropped));
        if new.total() > 0 {
            add(&b.metrics.records_dropped, new.total());
            b.metrics.registry.dropped_by_globals(&new);
        }
        Ok(made_progress)
    }

    fn read(&mut self, index: usize, clients: &mut Clients, max_records: usize) -> Result<bool> {
        let Some(input) = self.inputs.get_mut(index) else {
            return Ok(false);
        };
        let before = input.position;
        let fetched = clients.consumer.fetch(&input.partition, max_records);
        if matches!(fetched, Ok(Fetched::Records(_) | Fetched::End { .. })) {
            input.check_id(&self.state, clients.consumer.as_ref())?;
        }
        match fetched {
            Ok(Fetched::Nothing) => return Ok(false),
            Ok(Fetched::Records(records)) => {
                input.at_end = false;
                self.records += records.len() as u64;
                process(&self.graph, input, records.as_ref())?;
            }
            // Control records may follow the last data record.
            Ok(Fetched::End { position }) => {
                input.at_end = true;
                self.has_seen_end = true;
                input.position = input.position.max(position);
            }
            Err(e) if is_transient(e.class) => return Ok(false),
            Err(e) if e.class == ErrorClass::Corrupted => {
                return input
                    .handle_rejected_position(&self.state, clients.consumer.as_mut(), e)
                    .map(|()| false);
            }
            Err(e) if e.is_unknown_topic() => {
                // No topic ID is stored, so the next start could not detect a recreated topic. Force a reload.
                if input.stored_id(&self.state)?.is_none() {
                    input.store_id(&self.state, DIVERGED)?;
                }
                let missing = Error::new(ErrorKind::MissingSourceTopic, "a global topic is missing");
                return Err(input.locate(missing).caused_by(e));
            }
            Err(e) => return Err(input.locate(e.into())),
        }
        if input.position == before {
            return Ok(false);
        }
        let TopicPartition { topic, partition } = &input.partition;
        self.state
            .set_position(input.store, topic, *partition, input.position)
            .map_err(|e| store_error(e, "written"))?;
        Ok(true)
    }

    /// Returns the error for a load that has made no progress within the timeout.
    pub(super) fn stall_error(&self, timeout: Duration) -> Error {
        let waiting = self.inputs.iter().find(|i| i.position < i.target);
        let error = Error::new(
            ErrorKind::BrokerUnavailable,
            format!("loading a global topic has made no progress for {timeout:?}"),
        );
        match waiting {
            Some(input) => input.locate(error).offset(input.position),
            None => error,
        }
    }

    /// Closes the stores. If `is_corrupt` is set, their contents are not reused.
    pub(super) fn close(self, is_corrupt: bool) -> Result<()> {
        let Self { graph, state, .. } = self;
        if let Err(e) = graph.close() {
            tracing::warn!(error = %e, "a processor of a global store could not be closed");
        }
        drop(graph);
        state.close(is_corrupt).map_err(|e| store_error(e, "closed"))
    }
}

/// Passes the records through the operators. The handlers have already seen any error that is returned.
fn process(graph: &TaskGraph, input: &mut Input, records: &dyn RecordBatch) -> Result<()> {
    graph.set_partition(input.partition.partition);
    for index in 0..records.len() {
        let record = records.get(index);
        let offset = record.offset;
        let processed = graph
            .extract_timestamp(input.source, &record, input.partition_time)
            .and_then(|timestamp| {
                graph.process(input.source, record, timestamp)?;
                Ok(timestamp)
            });
        match processed {
            Ok(timestamp) => {
                input.partition_time = input.partition_time.max(timestamp);
                input.position = offset + 1;
            }
            Err(e) => return Err(at_record(*e, &input.partition, offset, &Arc::from(TASK))),
        }
    }
    Ok(())
}

/// Looks up the offset bounds of every partition of every global topic.
fn topics(b: &Blueprint, clients: &mut Clients) -> Result<Vec<Topic>> {
    let stores = b.topology.global_stores().iter().zip(0..);
    let named = stores.filter_map(|(store, index)| Some((store.source_changelog.clone()?, StoreIndex(index))));
    let named: Vec<(Arc<str>, StoreIndex)> = named.collect();
    let names: Vec<String> = named.iter().map(|(name, _)| name.to_string()).collect();
    let counts = clients
        .admin
        .partition_counts(&names, REQUEST_TIMEOUT)
        .map_err(retry_if_transient)?;
    let isolation = b.config.isolation();
    let ids = TopicIds::fetch(clients.admin.as_mut(), names, REQUEST_TIMEOUT)?;
    let mut topics = Vec::new();
    for (name, store) in named {
        let Some((_, count)) = counts.iter().find(|(n, _)| **n == *name) else {
            let message = format!("the global topic {name} does not exist");
            return Err(Error::new(ErrorKind::MissingSourceTopic, message));
        };
        let partitions: Vec<TopicPartition> = (0..*count)
            .map(|partition| TopicPartition::new(name.clone(), partition))
            .collect();
        let mut ends = |isolation| {
            clients
                .admin
                .offsets(&partitions, isolation, REQUEST_TIMEOUT)
                .map_err(retry_if_transient)
        };
        let (all, readable_bounds) = (ends(Isolation::ReadUncommitted)?, ends(isolation)?);
        let bounds = all.into_iter().zip(readable_bounds);
        let bounds = bounds.map(|((first, end), (_, target))| Bounds { first, end, target });
        topics.push(Topic {
            id: ids.get(&name),
            name,
            store,
            bounds: bounds.collect(),
        });
    }
    Ok(topics)
}

/// Returns the stored position of a global store in each partition of its topic.
///
/// The store is cleared first if records that it needs were deleted, or if the topic was recreated.
/// `may_miss_tombstones` returns whether the store is older than the topic's tombstone retention.
fn positions(
    state: &GlobalState,
    topic: &Topic,
    may_miss_tombstones: &mut dyn FnMut() -> bool,
) -> std::result::Result<Vec<Option<i64>>, StateError> {
    let bounds = topic.bounds.iter().zip(0..);
    let stored = bounds.map(|(&bounds, partition)| Ok((bounds, state.position(topic.store, &topic.name, partition)?)));
    let stored: Vec<(Bounds, Option<i64>)> = stored.collect::<std::result::Result<_, StateError>>()?;
    let is_out_of_range =
        |(bounds, at): &(Bounds, Option<i64>)| at.is_some_and(|at| at < bounds.first || at > bounds.end);
    // Compaction never removes the last record of a log, so a store that is one record behind misses no tombstone.
    let has_gap = |(bounds, at): &(Bounds, Option<i64>)| at.is_some_and(|at| bounds.end - at > 1);
    let is_other_log = is_other_log(state.position(topic.store, &topic.name, TOPIC_ID_PARTITION)?, topic.id);
    let needs_reload =
        is_other_log || stored.iter().any(is_out_of_range) || (stored.iter().any(has_gap) && may_miss_tombstones());
    if needs_reload {
        tracing::warn!(
            topic = &*topic.name,
            "the rows of a global store do not match its topic, or are so old that tombstones may have been compacted \
             away; reloading it from the beginning"
        );
    }
    // A store without positions is usually empty. Reset it anyway, because a crash during a reset can leave rows.
    if needs_reload || stored.iter().all(|(_, at)| at.is_none()) {
        state.reset(topic.store, &topic.name)?;
        return Ok(stored.iter().map(|_| None).collect());
    }
    Ok(stored.into_iter().map(|(_, at)| at).collect())
}

fn store_error(error: StateError, what: &str) -> Error {
    Error::new(ErrorKind::State, format!("the global stores cannot be {what}: {error}"))
        .task(TASK)
        .caused_by(error)
}

fn processing_error(error: crate::dsl::engine::ProcessError) -> Error {
    Error::new(ErrorKind::Processing, error.message.clone())
        .operator(error.node.clone())
        .task(TASK)
        .caused_by(error)
}
