//! Maintains standby replicas, so that taking over a task requires almost no restoration.
//!
//! A replica follows its changelogs indefinitely. It never blocks an active or restoring task, and never fails the
//! instance. A revoked replica's database stays open briefly (`idle.rs`), because the group promotes a standby by
//! revoking it and assigning the active task one heartbeat later.
//!
//! A store that is restored from a source topic follows it only up to the committed offset, because it must contain
//! only processed records.

use std::{collections::BTreeMap, time::Duration};

use super::{
    idle::{Former, Idle},
    lookups::Lookups,
    source_tables::in_source,
    staleness::Staleness,
    updater::{UpdaterParts, earlier_wakeup, wipe},
};
use crate::{
    clock::Now,
    cluster::{Isolation, TaskId, TopicPartition},
    dsl::{
        internal::repeats,
        topology::{Subtopology, Topology},
    },
    error::{Error, ErrorKind, Result},
    metrics::counters::add,
    restore::{Progress, Purpose, RestoringTask},
    runtime::{Next, shared::topology::find_subtopology},
    state::StateError,
    task::task_name,
};

/// The backoff after a retriable error.
const SHORT_BACKOFF: Duration = Duration::from_millis(100);
/// The backoff after any other error.
const LONG_BACKOFF: Duration = Duration::from_secs(5);
/// The poll interval when idle. New records wake the thread earlier.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the end offsets of the changelogs are requested, which bounds the staleness of replicas.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

enum Stage {
    Opening(Duration),
    Following(Box<RestoringTask>, Staleness),
    /// The task has no changelog to follow.
    NoChangelog,
}

struct Standby {
    /// The index of the stream thread to which it is assigned.
    owner: usize,
    stage: Stage,
}

#[derive(Default)]
pub(in crate::runtime) struct Standbys {
    tasks: BTreeMap<TaskId, Standby>,
    probe_at: Duration,
    /// The start time of the previous step, if that step requested the end offsets. It shows how long the request took.
    probed_at: Option<Duration>,
}

impl Standbys {
    pub(in crate::runtime) fn start(&mut self, task: TaskId, owner: usize, now: Now) {
        tracing::debug!(task = task_name(task), "started a standby replica");
        let standby = self.tasks.entry(task).or_insert(Standby {
            owner,
            stage: Stage::Opening(now.elapsed),
        });
        standby.owner = owner;
    }

    pub(in crate::runtime) fn revoke(&mut self, task: TaskId, owner: usize, parts: &mut UpdaterParts) {
        if self.tasks.get(&task).is_some_and(|standby| standby.owner == owner) {
            self.stop(task, parts);
        }
    }

    pub(in crate::runtime) fn contains(&self, task: &str) -> bool {
        self.tasks.keys().any(|id| task_name(*id) == task)
    }

    /// Removes a replica, and leaves its database idle.
    pub(in crate::runtime) fn stop(&mut self, task: TaskId, parts: &mut UpdaterParts) {
        parts.standby_offsets.forget(task);
        if let Some(Stage::Following(replica, _)) = self.tasks.remove(&task).map(|standby| standby.stage) {
            let database = replica.finish(parts.consumer.as_mut());
            parts.release(task, Idle::new(database, Former::Replica));
        }
    }

    pub(in crate::runtime) fn stop_all(&mut self, parts: &mut UpdaterParts) {
        while let Some(task) = self.tasks.keys().next().copied() {
            self.stop(task, parts);
        }
    }

    /// Requests the end offsets of all followed changelogs, if that is due.
    fn probe(&mut self, parts: &mut UpdaterParts, now: Now) -> Next {
        if let Some(began) = self.probed_at.take() {
            // The request blocks. Space requests at four times their duration, to leave time for restoration.
            self.probe_at = began + (now.elapsed.saturating_sub(began) * 4).clamp(PROBE_INTERVAL, PROBE_TIMEOUT * 4);
        }
        if now.elapsed < self.probe_at {
            return Next::WaitUntil(self.probe_at);
        }
        let following = self.tasks.values_mut().filter_map(|standby| match &mut standby.stage {
            Stage::Following(_, staleness) => Some(staleness),
            _ => None,
        });
        let mut replicas: Vec<&mut Staleness> = following.collect();
        if replicas.is_empty() {
            return Next::WaitUntil(now.elapsed + IDLE_INTERVAL);
        }
        // Skip replicas with an unreadable changelog. One partition without a leader would fail the whole request.
        for unreadable in parts.metrics.unreadable() {
            replicas.retain(|replica| replica.changelogs.iter().all(|(_, log)| *log != unreadable.partition));
        }
        let logs = replicas.iter().flat_map(|replica| &replica.changelogs);
        let partitions: Vec<TopicPartition> = logs.map(|(_, log)| log.clone()).collect();
        let bounds = match partitions.is_empty() {
            true => Ok(Vec::new()),
            false => parts
                .admin
                .offsets(&partitions, Isolation::ReadCommitted, PROBE_TIMEOUT),
        };
        match bounds {
            Ok(bounds) => {
                let mut ends = bounds.into_iter().map(|(_, end)| end);
                for replica in replicas {
                    let stores = replica.changelogs.iter().map(|(store, _)| *store);
                    replica
                        .changelog_ends
                        .push(now.wall_ms, stores.zip(&mut ends).collect());
                }
            }
            Err(error) => tracing::debug!(%error, "could not fetch the end offsets for standby replicas"),
        }
        self.probed_at = Some(now.elapsed);
        Next::Again
    }

    /// Applies at most one batch to each replica.
    pub(in crate::runtime) fn step(&mut self, parts: &mut UpdaterParts, now: Now) -> Next {
        let mut next = earlier_wakeup(self.probe(parts, now), Next::WaitUntil(now.elapsed + IDLE_INTERVAL));
        for (task, standby) in &mut self.tasks {
            let wake;
            (standby.stage, wake) = advance(
                *task,
                std::mem::replace(&mut standby.stage, Stage::NoChangelog),
                parts,
                now,
            );
            next = earlier_wakeup(next, wake);
        }
        next
    }
}

/// Advances one replica. Returns its next stage, and when to call again.
fn advance(task: TaskId, stage: Stage, parts: &mut UpdaterParts, now: Now) -> (Stage, Next) {
    let at = |wait: Duration| Next::WaitUntil(now.elapsed + wait);
    match stage {
        Stage::Opening(due) if now.elapsed < due => (Stage::Opening(due), Next::WaitUntil(due)),
        Stage::Opening(_) => match open(task, parts, now) {
            Ok((mut replica, staleness)) => {
                if let Some(view) = replica.view() {
                    parts.views.publish_standby(task, view);
                }
                (Stage::Following(Box::new(replica), staleness), Next::Again)
            }
            Err(e) => {
                // Usually this instance is still closing the active task, or the changelogs are being created.
                let wait = if e.kind() == ErrorKind::Retry {
                    SHORT_BACKOFF
                } else {
                    LONG_BACKOFF
                };
                tracing::debug!(task = task_name(task), error = %e, "could not open the standby replica; retrying");
                (Stage::Opening(now.elapsed + wait), at(wait))
            }
        },
        Stage::Following(replica, staleness) => apply_batch(task, replica, staleness, parts, now),
        Stage::NoChangelog => (Stage::NoChangelog, at(IDLE_INTERVAL)),
    }
}

/// Applies one batch.
fn apply_batch(
    task: TaskId,
    mut replica: Box<RestoringTask>,
    mut staleness: Staleness,
    parts: &mut UpdaterParts,
    now: Now,
) -> (Stage, Next) {
    let at = |wait: Duration| Next::WaitUntil(now.elapsed + wait);
    let before = replica.restored();
    let progress = replica.step(parts.consumer.as_mut(), parts.config.restore_batch_records);
    add(&parts.metrics.standby_records, replica.restored() - before);
    parts
        .metrics
        .registry
        .stores
        .update(&replica, parts.consumer.as_ref(), now.elapsed);
    if replica.restored() > before {
        parts.positions.record(task, replica.database());
        let ends = replica.standings(parts.consumer.as_ref()).map(|store| store.end);
        parts.positions.set_end(task, ends.sum());
    }
    let progress = progress.and_then(|progress| {
        advance_to_commits(task, &mut replica, &mut staleness, parts, now)?;
        replica.is_whole_at_ms(now.wall_ms)?;
        let position = |store| {
            Some(
                replica
                    .standings(parts.consumer.as_ref())
                    .find(|s| s.index == store)?
                    .position,
            )
        };
        if !replica.is_buffering()
            && let Some(at_ms) = staleness.complete_at_ms(position)
        {
            parts.views.set_standby_caught_up(task, at_ms);
        }
        Ok(progress)
    });
    match progress {
        Ok(Progress::Moved) => (Stage::Following(replica, staleness), Next::Again),
        Ok(Progress::Waiting) => (Stage::Following(replica, staleness), at(IDLE_INTERVAL)),
        Ok(Progress::Done) => {
            let database = replica.finish(parts.consumer.as_mut());
            parts.close(task, database);
            (Stage::NoChangelog, at(IDLE_INTERVAL))
        }
        Err(e) => {
            close_after_error(task, *replica, &e, parts);
            (Stage::Opening(now.elapsed + LONG_BACKOFF), at(LONG_BACKOFF))
        }
    }
}

/// Lets the tables that are restored from a source topic advance to the offsets that the active task has committed.
fn advance_to_commits(
    task: TaskId,
    replica: &mut RestoringTask,
    staleness: &mut Staleness,
    parts: &mut UpdaterParts,
    now: Now,
) -> Result<()> {
    let Some(targets) = &mut staleness.source_offsets else {
        return Ok(());
    };
    let topology = parts.topology.clone();
    let Some((committed, requested_ms)) = parts.standby_offsets.poll(&topology, task, now) else {
        return Ok(());
    };
    let tables = parts.source_tables(subtopology(&topology, task)?, task, &committed)?;
    let mut raised = 0;
    for table in in_source(&tables) {
        raised += usize::from(replica.raise_limit(table.replay.store, table.processed, parts.consumer.as_mut())?);
    }
    if raised < replica.source_tables() {
        let message = "a source table has moved to its changelog, or its committed offset has gone back";
        return Err(Error::new(ErrorKind::Retry, message));
    }
    targets.push(
        requested_ms,
        in_source(&tables)
            .map(|table| (table.replay.store, table.processed))
            .collect(),
    );
    Ok(())
}

fn subtopology(topology: &Topology, task: TaskId) -> Result<&Subtopology> {
    find_subtopology(topology, task.subtopology).ok_or_else(|| {
        Error::new(
            ErrorKind::Topology,
            "the group assigned a standby task that this topology does not have",
        )
    })
}

fn open(task: TaskId, parts: &mut UpdaterParts, now: Now) -> Result<(RestoringTask, Staleness)> {
    let topology = parts.topology.clone();
    let subtopology = subtopology(&topology, task)?;
    let Some((committed, requested_ms)) = parts.standby_offsets.poll(&topology, task, now) else {
        return Err(Error::new(
            ErrorKind::Retry,
            "the committed offsets have not arrived yet",
        ));
    };
    let tables = parts.source_tables(subtopology, task, &committed)?;
    parts.publish_partition_counts(subtopology)?;
    let changelogs = parts.changelogs(subtopology, task, None, &tables, &mut Lookups::default())?;
    let name = task_name(task);
    let (database, ()) = parts.take_database((task, subtopology), |parts, Idle { database, former, .. }| {
        *former = Former::Replica;
        parts.discard_foreign_rows(&name, database, &changelogs, &tables)?;
        parts.check_standby_logs(database, &changelogs, now.wall_ms)?;
        parts.wipe_outdated(&name, database, &changelogs, now.wall_ms)?;
        parts.check_changelogs(database, &changelogs, &committed)
    })?;
    let staleness = Staleness::new(&changelogs, requested_ms);
    let replica = parts.restore((task, database), changelogs, &tables, Purpose::StandBy)?;
    Ok((replica, staleness))
}

fn close_after_error(task: TaskId, replica: RestoringTask, error: &Error, parts: &mut UpdaterParts) {
    let name = task_name(task);
    repeats::warn(
        "could not update the standby replica; reopening it",
        format!("task {name}: {error}"),
    );
    let database = replica.finish(parts.consumer.as_mut());
    parts.release_after(error, task, Idle::new(database, Former::Replica));
    if error.state_error().is_some_and(StateError::is_corruption) {
        parts.forget_offsets(&name);
        wipe(&parts.engine, &name);
    }
}
