//! Opens tasks in batches. The tasks of a batch share their broker requests, and their databases open in parallel.

use std::{slice::from_ref, thread, time::Duration};

use super::{
    BACKOFF, OPEN_TIMEOUT, OpenRequest, Prepared, REQUEST_TIMEOUT, Stage, StateUpdater, respond, restore_error,
    store_specs,
};
use crate::{
    clock::{Now, before},
    cluster::{Isolation, TopicPartition},
    dsl::{
        engine::{OffsetReset, TopicRef},
        internal::{ExpiredResults, SourceIndex},
        topology::Subtopology,
    },
    error::{Error, ErrorKind, Result},
    mutants::{Mutant, is_injected},
    restore::{Changelog, Purpose},
    runtime::{
        io::retry::retry_if_transient,
        restore::{
            history::HistoryInputs,
            identity::TaskLogMetadata,
            idle::{Former, Idle},
            lookups::Lookups,
            source_tables::SourceTable,
        },
        shared::role::require_no_role,
    },
    state::internal::{StoreIndex, TaskDatabase},
    task::{CommittedInput, order::version::VersionMarks, task_name},
};

const BATCH_TASKS: usize = 64;
/// The number of threads that open databases. Opening RocksDB mostly waits for the disk.
const OPENING_THREADS: usize = 4;
/// How long a changelog may appear truncated before it counts as lost. A new partition leader may not know the high
/// watermark yet.
const CHANGELOG_LOSS_DELAY: Duration = Duration::from_secs(10);

/// The offsets and metadata that were fetched for a task before it is opened.
struct OpeningPlan<'a> {
    request: &'a OpenRequest,
    subtopology: &'a Subtopology,
    inputs: Vec<CommittedInput>,
    history: HistoryInputs,
    tables: Vec<SourceTable>,
    changelogs: Vec<Changelog>,
    log_metadata: TaskLogMetadata<'a>,
    database: Option<TaskDatabase>,
}

impl StateUpdater {
    /// Opens these tasks, each of which comes with its deadline.
    pub(super) fn open_all(&mut self, mut due: Vec<(OpenRequest, Duration)>, now: Now) {
        // A task that has failed to open before gets its own batch, so that it cannot delay other tasks again.
        let is_new = |deadline: &Duration| *deadline == now.elapsed + OPEN_TIMEOUT;
        due.sort_by_key(|(request, deadline)| (!is_new(deadline), request.task.subtopology));
        let groups = due.chunk_by(|(a, _), (b, deadline)| is_new(deadline) && a.task.subtopology == b.task.subtopology);
        let batches = groups.flat_map(|group| group.chunks(BATCH_TASKS));
        let stages: Vec<_> = batches.flat_map(|batch| self.open_batch(batch, now.wall_ms)).collect();
        for ((request, deadline), stage) in due.into_iter().zip(stages) {
            match stage {
                Ok(stage) => self.tasks.push((request, stage)),
                Err(e) if should_retry(&e, now.elapsed, deadline) => {
                    tracing::debug!(task = task_name(request.task), error = %e, "could not open the task; retrying");
                    let waited = (now.elapsed + OPEN_TIMEOUT).saturating_sub(deadline);
                    self.parts.metrics.registry.read_failures.lookup_failed(&e, waited);
                    let retry_at = now.elapsed + BACKOFF;
                    self.tasks.push((request, Stage::Opening { retry_at, deadline }));
                }
                Err(e) => respond(&request, Err(e.task(task_name(request.task)))),
            }
        }
    }

    fn open_batch(&mut self, batch: &[(OpenRequest, Duration)], wall_ms: i64) -> Vec<Result<Stage>> {
        let (topology, requests) = (self.parts.topology.clone(), batch.iter().map(|(request, _)| request));
        let is_subtopology_of_batch =
            |s: &&Subtopology| requests.clone().all(|request| request.task.subtopology == s.id);
        let Some(subtopology) = topology.subtopologies().iter().find(is_subtopology_of_batch) else {
            let unknown = "the group assigned a task this topology does not have";
            return requests
                .map(|_| Err(Error::new(ErrorKind::Topology, unknown)))
                .collect();
        };
        // The partition counts of the topics that match a pattern are not known here.
        let mut lookups = match subtopology.sources.iter().any(TopicRef::is_pattern) {
            true => Lookups::default(),
            false => Lookups::of_batch(requests.clone().map(|request| request.task.partition).collect()),
        };
        let mut plans: Vec<_> = requests
            .map(|request| self.plan(subtopology, request, &mut lookups, wall_ms))
            .collect();
        self.open_databases(subtopology, &mut plans);
        plans.into_iter().map(|plan| self.open(plan?, wall_ms)).collect()
    }

    fn plan<'a>(
        &mut self,
        subtopology: &'a Subtopology,
        request: &'a OpenRequest,
        lookups: &mut Lookups,
        wall_ms: i64,
    ) -> Result<OpeningPlan<'a>> {
        let mut inputs = self.inputs(subtopology, request, lookups, wall_ms)?;
        let (parts, task) = (&mut self.parts, request.task);
        // This instance may have started before the journal was switched on.
        let mut committed = inputs.iter().filter_map(|input| input.committed.as_ref());
        if !parts.topology.plan().is_version()
            && committed.any(|(_, metadata)| VersionMarks::of_offset(metadata).step > 0)
        {
            require_no_role(parts.admin.as_mut(), &parts.application_id)?;
        }
        for input in inputs.iter().filter(|input| input.committed.is_none()) {
            let completeness = parts.completeness.clone();
            let first = || Ok(Some(parts.bounds_of(&input.partition)?.0).filter(|first| *first > 0));
            completeness.check_skip(&input.partition, first)?;
        }
        let history = HistoryInputs::add(parts, request, &mut inputs, wall_ms)?;
        let tables = parts.source_tables(subtopology, task, &request.committed)?;
        let changelogs = parts.changelogs(subtopology, task, Some(&inputs), &tables, lookups)?;
        let log_metadata = TaskLogMetadata::take(parts, request, subtopology, &inputs, &changelogs, lookups)?;
        for input in &inputs {
            let Some((offset, _)) = input.committed else { continue };
            parts.completeness.check_committed((&input.partition, offset), || {
                let bounds = lookups.offsets(
                    parts.admin.as_mut(),
                    from_ref(&input.partition),
                    Isolation::ReadUncommitted,
                );
                Ok(bounds
                    .map_err(retry_if_transient)?
                    .first()
                    .map_or(0, |(first, _)| *first))
            })?;
        }
        Ok(OpeningPlan {
            request,
            subtopology,
            inputs,
            history,
            tables,
            changelogs,
            log_metadata,
            database: None,
        })
    }

    /// Opens the databases in parallel. This can fail, for example because a database is already open.
    /// Errors are ignored here, because `open` tries again and handles them.
    fn open_databases(&self, subtopology: &Subtopology, plans: &mut [Result<OpeningPlan<'_>>]) {
        let specs = store_specs(subtopology);
        let engine = &self.parts.engine;
        let mut tasks: Vec<_> = plans
            .iter_mut()
            .flatten()
            .map(|plan| (task_name(plan.request.task), &mut plan.database))
            .collect();
        tasks.retain(|(name, _)| engine.task_dir(name).is_some());
        if specs.is_empty() || tasks.len() < 2 {
            return;
        }
        let per_thread = tasks.len().div_ceil(OPENING_THREADS);
        thread::scope(|scope| {
            for tasks in tasks.chunks_mut(per_thread) {
                let open = || {
                    tasks
                        .iter_mut()
                        .for_each(|(name, database)| **database = engine.open_task(name, &specs).ok())
                };
                drop(
                    thread::Builder::new()
                        .name("state-opener".into())
                        .spawn_scoped(scope, open),
                );
            }
        });
    }

    fn open(&mut self, plan: OpeningPlan<'_>, wall_ms: i64) -> Result<Stage> {
        let OpeningPlan {
            request,
            subtopology,
            mut inputs,
            history,
            mut tables,
            mut changelogs,
            log_metadata,
            database,
        } = plan;
        let task = request.task;
        let name = task_name(task);
        self.standbys.stop(task, &mut self.parts);
        self.parts
            .idle
            .extend(database.map(|database| (task, Idle::new(database, Former::Other))));
        let (database, (standby, mut checked_logs)) =
            self.parts.take_database((task, subtopology), |parts, idle| {
                let database = &mut idle.database;
                parts.discard_foreign_rows(&name, database, &changelogs, &tables)?;
                let was_replica = idle.former == Former::Replica;
                let mut standby = was_replica.then(|| checkpoints(database, &changelogs));
                if !was_replica {
                    parts.wipe_outdated(&name, database, &changelogs, wall_ms)?;
                } else if is_injected(Mutant::CopyIsNotUsed) {
                    (changelogs.iter().try_for_each(|log| database.wipe(log.store))).map_err(restore_error)?;
                }
                if extend_retentions(database, &request.retained, &changelogs)? {
                    standby = None;
                }
                let checked_logs = Box::new(log_metadata.apply(&mut inputs, &mut changelogs, database, wall_ms)?);
                parts.check_changelogs(database, &changelogs, &request.committed)?;
                Ok((standby, checked_logs))
            })?;
        history.apply(&mut inputs);
        checked_logs.history_ends = history.ends;
        for table in &mut tables {
            // The table is restored from its source topic up to the offset `limit`. If that topic was recreated,
            // `log_metadata.apply` has reset the limit, because no record of the new topic is processed yet.
            let changelog = changelogs.iter().find(|c| c.store == table.replay.store);
            table.processed = changelog.and_then(|c| c.limit).unwrap_or(table.processed);
        }
        let restoring = self
            .parts
            .restore((task, database), changelogs, &tables, Purpose::Run)?;
        let prepared = Prepared {
            tables,
            inputs,
            standby: standby.filter(|_| !checked_logs.is_wiped),
            checked_logs,
            since_ms: wall_ms,
            span: tracing::info_span!("restore", task = task_name(task)),
        };
        Ok(Stage::Restoring(Box::new(restoring), prepared))
    }

    /// Returns the task's input partitions with their committed offsets. A source topic with too few partitions is
    /// skipped.
    fn inputs(
        &mut self,
        subtopology: &Subtopology,
        request: &OpenRequest,
        lookups: &mut Lookups,
        wall_ms: i64,
    ) -> Result<Vec<CommittedInput>> {
        let sources = (0..).map(SourceIndex).zip(&subtopology.sources);
        let by_name = sources.filter(|(_, topic)| !topic.is_pattern());
        let (sources, names): (Vec<SourceIndex>, Vec<String>) = by_name
            .map(|(source, topic)| (source, topic.full_name(&self.parts.application_id)))
            .unzip();
        let counts = lookups
            .partition_counts(self.parts.admin.as_mut(), &names)
            .map_err(retry_if_transient)?;
        self.parts.views.update_partition_counts(&counts);
        let mut partitions = Vec::new();
        for (source, name) in sources.into_iter().zip(&names) {
            let Some((_, count)) = counts.iter().find(|(n, _)| n == name) else {
                return Err(Error::new(
                    ErrorKind::Retry,
                    format!("the topic {name} does not exist yet"),
                ));
            };
            if request.task.partition < *count {
                let partition = TopicPartition::new(name.as_str(), request.task.partition);
                partitions.push((source, partition));
            }
        }
        for partition in &request.inputs {
            if let Some((_, source)) = self.parts.patterns.matching_source(&partition.topic) {
                partitions.push((source, partition.clone()));
            }
        }
        let input = |(source, partition): (SourceIndex, TopicPartition)| {
            let committed = request.committed.iter().find(|o| o.partition == partition);
            let reset = subtopology.resets.get(source.0 as usize).copied().flatten();
            let reset = reset.unwrap_or(OffsetReset::Earliest);
            Ok(CommittedInput {
                source,
                committed: committed.map(|o| (o.offset, o.metadata.clone())),
                since: self.duration_reset_offset(&partition, reset, wall_ms)?,
                reset,
                partition,
            })
        };
        partitions.into_iter().map(input).collect()
    }

    /// Returns the start offset for `OffsetReset::ByDuration`. It is looked up even if there is a committed offset,
    /// because the committed offset may be out of range.
    fn duration_reset_offset(
        &mut self,
        partition: &TopicPartition,
        reset: OffsetReset,
        wall_ms: i64,
    ) -> Result<Option<i64>> {
        let OffsetReset::ByDuration(age) = reset else {
            return Ok(None);
        };
        let since_ms = before(wall_ms, age);
        let partition = std::slice::from_ref(partition);
        let found = self.parts.admin.offsets_since(partition, since_ms, REQUEST_TIMEOUT);
        Ok(found.map_err(retry_if_transient)?.first().copied().flatten())
    }
}

/// Returns whether to retry opening a task: after a retriable error, and briefly to confirm a lost changelog.
fn should_retry(error: &Error, now: Duration, deadline: Duration) -> bool {
    match error.kind() {
        ErrorKind::Retry => now < deadline,
        // `deadline - OPEN_TIMEOUT` is the time of the first attempt.
        ErrorKind::ChangelogLost => now + OPEN_TIMEOUT < deadline + CHANGELOG_LOSS_DELAY,
        _ => false,
    }
}

fn checkpoints(standby: &TaskDatabase, changelogs: &[Changelog]) -> Vec<(StoreIndex, i64)> {
    let checkpoint_of = |c: &Changelog| (c.store, standby.offset(c.store).unwrap_or(c.bounds.first));
    changelogs.iter().map(checkpoint_of).collect()
}

/// Extends the retention of the stores in `retained`. A store that has already deleted the results is wiped, so that
/// they are restored from the changelog. Returns whether any store was wiped.
fn extend_retentions(
    database: &mut TaskDatabase,
    retained: &[ExpiredResults],
    changelogs: &[Changelog],
) -> Result<bool> {
    let mut is_wiped = false;
    for results in retained {
        let store = database.extend_retention(&results.store, results.retention_ms);
        if let Some(changelog) = changelogs
            .iter()
            .find(|c| results.are_deleted && Some(c.store) == store)
        {
            database.wipe(changelog.store).map_err(restore_error)?;
            is_wiped = true;
        }
    }
    Ok(is_wiped)
}
