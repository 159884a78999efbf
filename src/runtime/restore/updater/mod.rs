//! The state updater, a separate thread that opens, restores and closes the databases of all tasks.
//!
//! Opening and closing share one queue, so a task that moves between threads of the process is closed before it is
//! reopened.

mod opening;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    time::Duration,
};

use super::{
    globals::Globals,
    identity::CheckedLogs,
    idle::{Former, Idle, IdleDatabases},
    lookups::Lookups,
    positions::Positions,
    restore_consumer::restore_consumer,
    source_tables::{SourceTable, in_source},
    standby::Standbys,
    standby_offsets::StandbyOffsets,
    state_cleaner::StateCleaner,
    tombstone_retention::TombstoneRetention,
    upkeep::{PurgeableOffsets, Upkeep},
};
use crate::runtime::progress::{HorizonTracker, SharedHorizon};
use crate::{
    clock::Now,
    cluster::{
        Admin, Cluster, Isolation, OffsetToCommit, TaskId, TopicPartition,
        internal::{Consumer, Waker},
    },
    config::StreamsConfig,
    dsl::{
        internal::{ExpiredResults, repeats},
        topology::{Subtopology, Topology},
    },
    error::{Error, ErrorKind, Result},
    hosting::views::Views,
    metrics::counters::{Metrics, add},
    mutants::{Mutant, is_injected},
    restore::{Changelog, ChangelogBounds, Progress, Purpose, RestoringTask, keys},
    runtime::{
        Next, REQUEST_TIMEOUT,
        io::retry::retry_if_transient,
        shared::{blueprint::Blueprint, patterns::Patterns, state_machine::StateMachine},
        topics::Completeness,
    },
    state::{
        StateEngine, StateError, StoreSpec,
        internal::{StoreIndex, TaskDatabase},
    },
    task::{CommittedInput, Lineage, LoggedStores, task_name},
};

/// A task to be opened and restored.
pub(crate) struct OpenRequest {
    /// Distinguishes this attempt from earlier ones for the same task.
    pub(crate) ticket: u64,
    pub(crate) task: TaskId,
    pub(crate) committed: Arc<[OffsetToCommit]>,
    /// The input partitions, if the group protocol assigns them.
    pub(crate) inputs: Vec<TopicPartition>,
    /// The source partitions of the application that have had a committed offset.
    pub(crate) coverage: Lineage,
    /// Window results that are not emitted yet. The retention of their stores must be extended to cover them.
    pub(crate) retained: Vec<ExpiredResults>,
    pub(crate) reply: Sender<Opened>,
    pub(crate) waker: Arc<dyn Waker>,
}

/// The response to an [`OpenRequest`].
pub(crate) struct Opened {
    pub(crate) ticket: u64,
    pub(crate) task: TaskId,
    pub(crate) result: Result<OpenedTask>,
}

pub(crate) struct OpenedTask {
    pub(crate) database: TaskDatabase,
    pub(crate) inputs: Vec<CommittedInput>,
    pub(crate) tables: Vec<SourceTable>,
    pub(crate) checked_logs: Box<CheckedLogs>,
}

pub(crate) enum Command {
    Open(OpenRequest),
    /// Cancels the request with this ticket.
    Cancel(u64),
    /// Starts a standby replica for the stream thread with this index.
    StartStandby(TaskId, usize),
    /// Stops a standby replica.
    StopStandby(TaskId, usize),
    /// Keeps a database open for its next role.
    Release(TaskId, TaskDatabase, Former),
    Close(TaskId, TaskDatabase),
    /// Deletes the corrupt state of a closed task.
    Wipe(String),
    /// Closes all databases and ends the thread.
    Stop,
}

/// Sends commands to the state updater.
#[derive(Clone)]
pub(crate) struct UpdaterHandle {
    sender: Sender<Command>,
    waker: Arc<dyn Waker>,
    tickets: Arc<AtomicU64>,
    positions: Arc<Positions>,
    pub(crate) processed: Arc<PurgeableOffsets>,
    pub(crate) horizon: Arc<SharedHorizon>,
}

impl UpdaterHandle {
    /// Returns a ticket that is unique within the process.
    pub(crate) fn next_ticket(&self) -> u64 {
        let ticket = self.tickets.fetch_add(1, Relaxed);
        if is_injected(Mutant::SharedTickets) {
            ticket / 2
        } else {
            ticket
        }
    }

    /// Returns a database that a stream thread has used. Its offsets count at once, because the member may now rejoin.
    pub(crate) fn release(&self, task: TaskId, database: TaskDatabase, former: Former) {
        self.positions.record(task, &database);
        self.send(Command::Release(task, database, former));
    }

    pub(crate) fn send(&self, command: Command) {
        match self.sender.send(command) {
            Ok(()) => self.waker.wake(),
            // The updater has panicked. Dropping the command closes any database in it.
            Err(_) => tracing::warn!("the state updater has stopped"),
        }
    }
}

/// The clients and shared state that the state updater uses for both active tasks and standby replicas.
pub(crate) struct UpdaterParts {
    pub(crate) application_id: String,
    pub(crate) topology: Topology,
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) globals: Arc<Globals>,
    pub(crate) standby_offsets: StandbyOffsets,
    pub(crate) engine: StateEngine,
    pub(super) idle: IdleDatabases,
    pub(crate) consumer: Box<dyn Consumer>,
    pub(crate) admin: Box<dyn Admin>,
    pub(crate) commands: Receiver<Command>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) state: Arc<StateMachine>,
    pub(crate) upkeep: Upkeep,
    pub(crate) horizon: Option<HorizonTracker>,
    /// The hash of the cluster ID, once it is known.
    pub(crate) cluster_hash: Option<u32>,
    pub(super) completeness: Arc<Completeness>,
    pub(crate) tombstone_retention: TombstoneRetention,
    pub(crate) positions: Arc<Positions>,
    pub(crate) patterns: Arc<Patterns>,
    pub(crate) views: Arc<Views>,
}

enum Stage {
    Opening { retry_at: Duration, deadline: Duration },
    Restoring(Box<RestoringTask>, Prepared),
}

/// The parts of an [`OpenedTask`] that are known before restoration.
struct Prepared {
    tables: Vec<SourceTable>,
    checked_logs: Box<CheckedLogs>,
    inputs: Vec<CommittedInput>,
    /// The checkpoints of the standby replica that was promoted, if any.
    standby: Option<Vec<(StoreIndex, i64)>>,
    /// When the changelogs' end offsets were requested, in milliseconds since the epoch.
    since_ms: i64,
    span: tracing::Span,
}

pub(crate) struct StateUpdater {
    parts: UpdaterParts,
    tasks: Vec<(OpenRequest, Stage)>,
    standbys: Standbys,
    has_opened_task: bool,
    cleaner: StateCleaner,
}

const BACKOFF: Duration = Duration::from_millis(100);
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);

impl StateUpdater {
    pub(in crate::runtime) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        waker: Arc<dyn Waker>,
        positions: Arc<Positions>,
        globals: Arc<Globals>,
    ) -> Result<(Self, UpdaterHandle)> {
        let ((sender, commands), id) = (channel(), &b.config.application_id);
        let handle = UpdaterHandle {
            sender,
            waker: waker.clone(),
            tickets: Arc::default(),
            positions: positions.clone(),
            processed: Arc::new(PurgeableOffsets::new(&b.topology, id)),
            horizon: Arc::new(SharedHorizon::new(waker.clone())),
        };
        let parts = UpdaterParts {
            horizon: HorizonTracker::new(b, client_id, handle.horizon.clone(), waker.clone())?,
            application_id: id.clone(),
            topology: b.topology.clone(),
            config: b.config.clone(),
            cluster: b.cluster.clone(),
            globals,
            standby_offsets: StandbyOffsets::new(b, client_id, waker.clone()),
            engine: b.engine.clone(),
            idle: IdleDatabases::new(),
            consumer: restore_consumer(b, client_id, &waker)?,
            admin: b.cluster.admin(&format!("{client_id}-admin"))?,
            commands,
            metrics: b.metrics.clone(),
            state: b.state.clone(),
            upkeep: Upkeep::new(b, client_id, handle.processed.clone(), waker.clone())?,
            cluster_hash: None,
            completeness: b.completeness.clone(),
            tombstone_retention: TombstoneRetention::default(),
            positions,
            patterns: b.patterns.clone(),
            views: b.views.clone(),
        };
        let updater = Self {
            cleaner: StateCleaner::new(b.config.state_cleanup_delay),
            parts,
            tasks: Vec::new(),
            standbys: Standbys::default(),
            has_opened_task: false,
        };
        Ok((updater, handle))
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        self.parts.scan_state_dir();
        loop {
            match self.parts.commands.try_recv() {
                Ok(Command::Open(request)) => {
                    let stage = Stage::Opening {
                        retry_at: now.elapsed,
                        deadline: now.elapsed + OPEN_TIMEOUT,
                    };
                    self.tasks.push((request, stage));
                }
                Ok(Command::Cancel(ticket)) => self.cancel(ticket),
                Ok(Command::StartStandby(task, owner)) => self.standbys.start(task, owner, now),
                Ok(Command::StopStandby(task, owner)) => self.standbys.revoke(task, owner, &mut self.parts),
                Ok(Command::Release(task, database, former)) => self.parts.release(task, Idle::new(database, former)),
                Ok(Command::Close(task, database)) => self.parts.close(task, database),
                Ok(Command::Wipe(name)) => {
                    self.parts.idle.retain(|task, _| task_name(*task) != name);
                    self.parts.forget_offsets(&name);
                    wipe(&self.parts.engine, &name);
                }
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return self.stop(now),
                Err(TryRecvError::Empty) => break,
            }
        }
        if let Err(e) = self.parts.consumer.serve() {
            tracing::debug!(error = %e, "could not poll the restore consumer");
        }
        self.parts.close_unused(now.elapsed);
        self.clean_up(now);
        let mut next = self.standbys.step(&mut self.parts, now);
        let parts = &mut self.parts;
        parts.horizon.iter().for_each(|horizon| horizon.start(now));
        // An instance without tasks may still wait for the end of a warm start, or of another application's input.
        if let Some(horizon) = &mut parts.horizon
            && (self.has_opened_task
                || !self.tasks.is_empty()
                || parts.state.awaits_history()
                || horizon.has_upstream())
        {
            next = earlier_wakeup(next, horizon.step(parts.admin.as_mut(), now));
        }
        next = earlier_wakeup(
            next,
            parts
                .upkeep
                .step(parts.admin.as_mut(), self.has_opened_task, now.elapsed),
        );
        let mut due = Vec::new();
        for (request, stage) in std::mem::take(&mut self.tasks) {
            if let Stage::Opening { retry_at, deadline } = stage
                && retry_at <= now.elapsed
            {
                due.push((request, deadline));
                next = Next::Again;
                continue;
            }
            let (stage, wake) = self.advance(&request, stage, now);
            next = earlier_wakeup(next, wake);
            match stage {
                Ok(Some(stage)) => self.tasks.push((request, stage)),
                Ok(None) => {}
                Err(e) => respond(&request, Err(e.task(task_name(request.task)))),
            }
        }
        self.open_all(due, now);
        next
    }

    fn stop(&mut self, now: Now) -> Next {
        while let Some(ticket) = self.tasks.first().map(|(request, _)| request.ticket) {
            self.cancel(ticket);
        }
        self.parts.horizon.iter_mut().for_each(|horizon| horizon.close(now));
        self.standbys.stop_all(&mut self.parts);
        self.parts.close_idle();
        Next::Stopped
    }

    fn clean_up(&mut self, now: Now) {
        let Self { tasks, standbys, .. } = self;
        let opening = |task: &str| tasks.iter().any(|(request, _)| task_name(request.task) == task);
        let is_in_use = |task: &str| opening(task) || standbys.contains(task);
        self.cleaner
            .step(&self.parts.engine, self.parts.state.state(), is_in_use, now);
    }

    /// Advances one request. Returns its next stage, or `None` once the response has been sent, and when to step again.
    fn advance(&mut self, request: &OpenRequest, stage: Stage, now: Now) -> (Result<Option<Stage>>, Next) {
        match stage {
            Stage::Opening { retry_at, .. } => (Ok(Some(stage)), Next::WaitUntil(retry_at)),
            Stage::Restoring(mut task, prepared) => {
                let span = prepared.span.clone();
                let _within = span.enter();
                let before = task.restored();
                let progress = task.step(self.parts.consumer.as_mut(), self.parts.config.restore_batch_records);
                add(&self.parts.metrics.records_restored, task.restored() - before);
                let stores = &self.parts.metrics.registry.stores;
                stores.update(&task, self.parts.consumer.as_ref(), now.elapsed);
                let restoring = |task, prepared, next| (Ok(Some(Stage::Restoring(task, prepared))), next);
                match progress {
                    // Do not start the task until the manifest, which describes this version of the topology, is stored
                    // in Kafka. If the task committed first and the process died, the next deployment would be compared
                    // with the previous version's manifest, and could drop the pending work of this version.
                    Ok(Progress::Done) if self.parts.upkeep.awaits_manifest() => {
                        let pause = if std::mem::replace(&mut self.has_opened_task, true) {
                            BACKOFF
                        } else {
                            Duration::ZERO
                        };
                        restoring(task, prepared, Next::WaitUntil(now.elapsed + pause))
                    }
                    Ok(Progress::Done) => {
                        self.finish_restore(request, *task, prepared);
                        (Ok(None), Next::Again)
                    }
                    Ok(Progress::Moved) => restoring(task, prepared, Next::Again),
                    Ok(Progress::Waiting) => restoring(task, prepared, Next::WaitUntil(now.elapsed + BACKOFF)),
                    Err(e) => {
                        let name = task_name(request.task);
                        let database = task.finish(self.parts.consumer.as_mut());
                        self.parts
                            .release_after(&e, request.task, Idle::new(database, Former::Other));
                        let corruption = e.state_error().is_some_and(StateError::is_corruption);
                        if corruption {
                            self.parts.forget_offsets(&name);
                            wipe(&self.parts.engine, &name);
                        }
                        if corruption || e.kind() == ErrorKind::Retry {
                            let stage = Stage::Opening {
                                retry_at: now.elapsed + BACKOFF,
                                deadline: now.elapsed + OPEN_TIMEOUT,
                            };
                            return (Ok(Some(stage)), Next::WaitUntil(now.elapsed + BACKOFF));
                        }
                        (Err(e), Next::Again)
                    }
                }
            }
        }
    }

    fn finish_restore(&mut self, request: &OpenRequest, task: RestoringTask, prepared: Prepared) {
        self.has_opened_task = true;
        let restored = task.restored();
        tracing::debug!(task = &**task.task(), records = restored, "state restored");
        add(&self.parts.metrics.tasks_restored, 1);
        let mut database = task.finish(self.parts.consumer.as_mut());
        if let Err(e) = database.set_whole_at_ms(prepared.since_ms) {
            // The next write will also fail, and trigger recovery.
            tracing::warn!(task = task_name(request.task), error = %e, "could not record the restoration time in the local state");
        }
        if let Some(checkpoints) = prepared.standby {
            // Detects a promotion that reread changelog records that the standby replica had already applied.
            let has_reread_records = restored > offsets_advanced(&database, &checkpoints);
            add(&self.parts.metrics.standby_takeovers, 1);
            add(&self.parts.metrics.standby_misfits, u64::from(has_reread_records));
        }
        let opened = OpenedTask {
            database,
            inputs: prepared.inputs,
            tables: prepared.tables,
            checked_logs: prepared.checked_logs,
        };
        respond(request, Ok(opened));
    }

    fn cancel(&mut self, ticket: u64) {
        if let Some(index) = self.tasks.iter().position(|(r, _)| r.ticket == ticket) {
            let (request, stage) = self.tasks.remove(index);
            if let Stage::Restoring(task, _) = stage {
                // Keep the restored rows, which were written together with their offsets.
                let database = task.finish(self.parts.consumer.as_mut());
                self.parts.release(request.task, Idle::new(database, Former::Other));
            }
        }
    }
}

impl UpdaterParts {
    /// Fails if a changelog has lost records that the database lacks.
    pub(in crate::runtime) fn check_changelogs(
        &mut self,
        database: &mut TaskDatabase,
        changelogs: &[Changelog],
        committed: &[OffsetToCommit],
    ) -> Result<()> {
        for log in changelogs {
            // The last offset of a changelog is a transaction marker. If the store lacks only that, it is whole.
            let ChangelogBounds { first, end } = log.bounds;
            if self.config.exactly_once()
                && log.limit.is_none()
                && first == end
                && database.offset(log.store) == Some(end - 1)
            {
                database.restore(log.store, &[], end).map_err(restore_error)?;
            }
            let (from, retained) = (
                database.offset(log.store).unwrap_or(0),
                log.bounds.first..log.bounds.end,
            );
            (self.completeness).check_read(self.admin.as_mut(), (&log.partition, &retained), from, committed)?;
        }
        Ok(())
    }

    /// Starts restoring an open database.
    pub(in crate::runtime) fn restore(
        &mut self,
        (task, database): (TaskId, TaskDatabase),
        changelogs: Vec<Changelog>,
        tables: &[SourceTable],
        purpose: Purpose,
    ) -> Result<RestoringTask> {
        // An error drops the database.
        self.positions.record_closed(task, &database);
        let replays = || in_source(tables).map(|table| &table.replay);
        let keyed = keys::keyed_stores(&self.topology, &self.application_id, database.specs());
        let is_in_source = |store: &str| replays().any(|replay| *replay.store_name == *store);
        let database = keys::migrate_unlogged(database, &keyed, is_in_source)?;
        let restoring = RestoringTask::begin(
            task_name(task).into(),
            database,
            changelogs,
            purpose,
            self.consumer.as_mut(),
        )?;
        self.positions.record(task, restoring.database());
        Ok(restoring.replaying(replays()).converting_keys(&keyed))
    }

    /// Returns the changelogs of a task's stores. `inputs` has the committed offsets of an active task.
    pub(in crate::runtime) fn changelogs(
        &mut self,
        subtopology: &Subtopology,
        task: TaskId,
        inputs: Option<&[CommittedInput]>,
        tables: &[SourceTable],
        lookups: &mut Lookups,
    ) -> Result<Vec<Changelog>> {
        let with_records = inputs.map(LoggedStores::of).unwrap_or_default();
        let mut stores_to_restore = Vec::new();
        for (index, store) in subtopology.stores.iter().enumerate() {
            let table = in_source(tables).find(|table| table.replay.store_name == store.spec.name);
            let (topic, limit) = match (table, &store.changelog) {
                (Some(table), _) => (table.replay.partition.topic.to_string(), Some(table.processed)),
                (None, Some(topic)) => (topic.full_name(&self.application_id), None),
                (None, None) => continue,
            };
            let partition = TopicPartition::new(topic, task.partition);
            let logged = limit.is_none() && with_records.contains(&store.spec.name);
            stores_to_restore.push((StoreIndex(index as u32), partition, limit, logged));
        }
        let partitions: Vec<TopicPartition> = stores_to_restore.iter().map(|(_, p, ..)| p.clone()).collect();
        let bounds = lookups
            .offsets(self.admin.as_mut(), &partitions, Isolation::ReadUncommitted)
            .map_err(retry_if_transient)?;
        let with_bounds = stores_to_restore.into_iter().zip(bounds);
        Ok(with_bounds
            .map(|((store, partition, limit, logged), (first, end))| Changelog {
                store,
                partition,
                bounds: ChangelogBounds { first, end },
                limit,
                logged,
            })
            .collect())
    }

    /// Publishes the partition counts of a sub-topology's inputs for queries.
    pub(in crate::runtime) fn publish_partition_counts(&mut self, subtopology: &Subtopology) -> Result<()> {
        let named = subtopology.sources.iter().filter(|topic| !topic.is_pattern());
        let names: Vec<String> = named.map(|topic| topic.full_name(&self.application_id)).collect();
        let counts = self
            .admin
            .partition_counts(&names, REQUEST_TIMEOUT)
            .map_err(retry_if_transient)?;
        self.views.update_partition_counts(&counts);
        Ok(())
    }
}

pub(in crate::runtime) fn restore_error(error: StateError) -> Error {
    Error::new(ErrorKind::State, "the state cannot be restored").caused_by(error)
}

fn store_specs(subtopology: &Subtopology) -> Vec<StoreSpec> {
    subtopology.stores.iter().map(|store| store.spec.clone()).collect()
}

pub(in crate::runtime) fn open_database(
    engine: &StateEngine,
    name: &str,
    subtopology: &Subtopology,
) -> Result<TaskDatabase> {
    let specs = &store_specs(subtopology);
    let opened = match engine.open_task(name, specs) {
        Err(corruption) if corruption.is_corruption() => {
            repeats::warn(
                "the state of the task is restored from its changelogs",
                format!("task {name}: {corruption}"),
            );
            engine.wipe_task(name).and_then(|()| engine.open_task(name, specs))
        }
        other => other,
    };
    opened.map_err(|e| {
        let kind = match e {
            // The previous owner of the task is still closing the database.
            StateError::Locked { .. } => ErrorKind::Retry,
            _ => ErrorKind::State,
        };
        Error::new(kind, format!("the state of the task cannot be opened: {e}"))
            .task(name)
            .caused_by(e)
    })
}

pub(in crate::runtime) fn wipe(engine: &StateEngine, name: &str) {
    repeats::warn(
        "the task's state is corrupt; it is restored from its changelogs",
        format!("task {name}"),
    );
    if let Err(e) = engine.wipe_task(name) {
        tracing::warn!(task = name, error = %e, "could not remove the corrupt state");
    }
}

pub(in crate::runtime) fn close(name: &str, mut database: TaskDatabase) {
    if let Err(e) = database.flush().and_then(|()| database.close()) {
        repeats::warn(
            "the state was not closed cleanly; the next start restores what is missing",
            format!("task {name}: {e}"),
        );
    }
}

fn respond(request: &OpenRequest, result: Result<OpenedTask>) {
    let opened = Opened {
        ticket: request.ticket,
        task: request.task,
        result,
    };
    if let Err(lost) = request.reply.send(opened)
        && let Ok(task) = lost.0.result
    {
        close(&task_name(request.task), task.database);
    }
    request.waker.wake();
}

/// Returns how many offsets the database has advanced beyond `checkpoints`.
fn offsets_advanced(database: &TaskDatabase, checkpoints: &[(StoreIndex, i64)]) -> u64 {
    let advance_of_store = |(store, checkpoint): &(StoreIndex, i64)| {
        u64::try_from(database.offset(*store).unwrap_or(0) - checkpoint).unwrap_or(0)
    };
    checkpoints.iter().map(advance_of_store).sum()
}

pub(in crate::runtime) fn earlier_wakeup(a: Next, b: Next) -> Next {
    match (a, b) {
        (Next::WaitUntil(a), Next::WaitUntil(b)) => Next::WaitUntil(a.min(b)),
        _ => Next::Again,
    }
}
