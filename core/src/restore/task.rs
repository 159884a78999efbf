//! Restores the stores of one task, batch by batch.

use std::sync::Arc;

use super::{ChangelogBounds, Lost, Replay, StorePlan, keys::with_current_keys};
use crate::{
    cluster::{
        ErrorClass, StartOffset, TopicPartition,
        internal::{Consumer, Fetched, RecordBatch},
    },
    dsl::internal::{StoreKeys, repeats},
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
    state::{
        Headers, StateError, StoreKind,
        internal::{ChangelogRecord, CommittedView, Rekeying, StoreIndex, TaskDatabase, is_reload_marker},
    },
};

/// The changelog partition from which a store is restored.
#[derive(Clone, Debug)]
pub struct Changelog {
    pub store: StoreIndex,
    pub partition: TopicPartition,
    pub bounds: ChangelogBounds,
    /// For a source topic, the committed offset. Only earlier records have been processed.
    pub limit: Option<i64>,
    /// Whether the offset metadata shows that records were written to this changelog.
    pub logged: bool,
}

impl Changelog {
    fn plan(&self, database: &TaskDatabase) -> Result<StorePlan> {
        let stored = database.offset(self.store);
        StorePlan::checked(stored, self.bounds, self.limit, self.logged).map_err(|Lost { stored, end }| {
            let evidence = stored.map_or("the committed offsets show that it had records".to_owned(), |stored| {
                let location = database.directory().map(|path| format!(" in {}", path.display()));
                format!(
                    "the state{} is checkpointed at offset {stored}",
                    location.unwrap_or_default()
                )
            });
            let message =
                format!("the changelog ends at offset {end}, but {evidence}: it was deleted, or lost records");
            Error::new(ErrorKind::ChangelogLost, message).at(self.partition.topic.clone(), self.partition.partition)
        })
    }
}

struct StoreProgress {
    store: StoreIndex,
    partition: TopicPartition,
    target: i64,
    /// See [`Changelog::limit`].
    limit: Option<i64>,
    /// Converts the records of a source topic.
    replay: Option<Replay>,
    /// Converts the keys of an append-only store.
    keys: Option<StoreKeys>,
    /// Whether the store retains duplicates and was not wiped for this restoration. It must then be wiped if the
    /// changelog has a reload marker, which is written when rows move between partitions.
    wipes_on_reload_marker: bool,
    /// The log start offset.
    first: i64,
    /// The log end offset when the restoration began.
    initial_end: i64,
    restored: u64,
    done: bool,
    /// Whether the last fetch reached the end of the log.
    at_end: bool,
}

impl StoreProgress {
    fn must_reload(&self, records: &dyn RecordBatch) -> bool {
        self.wipes_on_reload_marker
            && (0..records.len()).any(|index| records.get(index).key.is_some_and(is_reload_marker))
    }
}

/// The result of [`RestoringTask::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// All stores are up to date.
    Done,
    /// Records were applied, and more may be ready.
    Moved,
    /// No records have arrived.
    Waiting,
}

/// The role of the task that is being restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// An active task, which restores up to the current end offsets.
    Run,
    /// A standby task, which follows its changelogs indefinitely.
    StandBy,
}

/// The function that writes restored records to the database. It is
/// [`TaskDatabase::restore_later`] while rows are buffered, otherwise [`TaskDatabase::restore`].
type RestoreFn = fn(&mut TaskDatabase, StoreIndex, &[ChangelogRecord<'_>], i64) -> std::result::Result<(), StateError>;

/// The restoration progress of a store, for metrics and queries.
pub struct StoreStanding<'a> {
    pub index: StoreIndex,
    pub name: &'a Arc<str>,
    pub partition: &'a TopicPartition,
    /// Whether the store belongs to a standby task.
    pub is_copy: bool,
    /// Records applied so far.
    pub restored: u64,
    /// The next changelog offset to read.
    pub position: i64,
    /// The offset to reach, if known.
    pub end: Option<i64>,
}

/// A task whose database is being restored.
pub struct RestoringTask {
    task: Arc<str>,
    database: TaskDatabase,
    stores: Vec<StoreProgress>,
    purpose: Purpose,
    restored: u64,
    /// Whether the last step reached the end of a changelog.
    reached_end: bool,
    is_buffering: bool,
}

impl RestoringTask {
    /// Plans the restoration, wipes stores that do not match their changelogs, and assigns the partitions to read.
    pub fn begin(
        task: Arc<str>,
        mut database: TaskDatabase,
        changelogs: Vec<Changelog>,
        purpose: Purpose,
        consumer: &mut dyn Consumer,
    ) -> Result<Self> {
        let mut stores = Vec::new();
        // Check every changelog before wiping any store.
        let plans: Result<Vec<StorePlan>> = changelogs.iter().map(|c| c.plan(&database)).collect();
        let plans = plans.map_err(|e| e.task(task.clone()))?;
        for (changelog, plan) in changelogs.into_iter().zip(plans) {
            let Changelog {
                store,
                partition,
                bounds,
                limit,
                ..
            } = changelog;
            if plan.wipe {
                if let Some(stored) = database.offset(store) {
                    repeats::warn(
                        "the local state does not match its changelog; it is restored from the beginning",
                        format!(
                            "task {task}, {}-{} at offset {stored}, outside {} to {}",
                            partition.topic, partition.partition, bounds.first, bounds.end
                        ),
                    );
                }
                // Wiping an empty store is free.
                database.wipe(store).map_err(|e| state_error(&task, e))?;
            }
            let (target, done) = match purpose {
                Purpose::StandBy if limit.is_none() => (i64::MAX, false),
                Purpose::Run | Purpose::StandBy => (plan.target, plan.is_done_at_once(bounds)),
            };
            if !done {
                consumer.assign(&partition, plan.start)?;
            }
            let spec = database.specs().get(store.0 as usize);
            stores.push(StoreProgress {
                store,
                partition,
                target,
                limit,
                replay: None,
                keys: None,
                wipes_on_reload_marker: !plan.wipe && spec.is_some_and(|spec| Rekeying::has_duplicates(&spec.kind)),
                first: bounds.first,
                initial_end: bounds.end,
                restored: 0,
                done,
                at_end: false,
            });
        }
        Ok(Self {
            task,
            database,
            stores,
            purpose,
            restored: 0,
            reached_end: false,
            is_buffering: true,
        })
    }

    /// Sets the replays that convert the records of source topics.
    pub fn replaying<'a>(mut self, replays: impl Iterator<Item = &'a Replay>) -> Self {
        for replay in replays {
            if let Some(store) = self.stores.iter_mut().find(|s| s.store == replay.store) {
                store.replay = Some(replay.clone());
            }
        }
        self
    }

    /// Sets the key formats of the stores whose changelogs keep earlier encodings.
    pub fn converting_keys(mut self, keyed: &[StoreKeys]) -> Self {
        for store in &mut self.stores {
            let spec = self.database.specs().get(store.store.0 as usize);
            let spec = spec.filter(|spec| Rekeying::is_append_only(&spec.kind));
            store.keys = spec.and_then(|spec| keyed.iter().find(|keys| keys.spec.name == spec.name).cloned());
        }
        self
    }

    /// Returns the number of stores that are restored from source topics.
    pub fn source_tables(&self) -> usize {
        self.stores.iter().filter(|s| s.limit.is_some()).count()
    }

    /// Lets a standby store follow its source topic up to a new committed offset. Returns false if that offset has
    /// decreased.
    pub fn raise_limit(&mut self, store: StoreIndex, limit: i64, consumer: &mut dyn Consumer) -> Result<bool> {
        let can_raise_limit =
            |s: &&mut StoreProgress| s.store == store && s.limit.is_some_and(|before| before <= limit);
        let Some(progress) = self.stores.iter_mut().find(can_raise_limit) else {
            return Ok(false);
        };
        if progress.done && limit > progress.target {
            let start = self
                .database
                .offset(store)
                .map_or(StartOffset::Earliest, StartOffset::At);
            consumer.assign(&progress.partition, start)?;
            progress.done = false;
        }
        (progress.limit, progress.target) = (Some(limit), limit);
        self.reached_end |= progress.done;
        Ok(true)
    }

    /// Applies at most one batch of each store.
    pub fn step(&mut self, consumer: &mut dyn Consumer, max_records: usize) -> Result<Progress> {
        let mut has_read = false;
        self.reached_end = false;
        for index in 0..self.stores.len() {
            has_read |= self.step_store(index, consumer, max_records)?;
        }
        let follows_changelogs = self.purpose == Purpose::StandBy && !self.stores.is_empty();
        if !follows_changelogs && self.stores.iter().all(|s| s.done) {
            self.database.settle().map_err(|e| state_error(&self.task, e))?;
            fail_point("restore.done");
            return Ok(Progress::Done);
        }
        let position = |s: &StoreProgress| self.database.offset(s.store).unwrap_or(s.first);
        let has_caught_up = |s: &StoreProgress| s.done || s.at_end || position(s) >= s.initial_end;
        if follows_changelogs && self.is_buffering && self.stores.iter().all(has_caught_up) {
            self.database.settle().map_err(|e| state_error(&self.task, e))?;
            self.is_buffering = false;
        }
        Ok(if has_read { Progress::Moved } else { Progress::Waiting })
    }

    fn step_store(&mut self, index: usize, consumer: &mut dyn Consumer, max_records: usize) -> Result<bool> {
        let Some(store) = self.stores.get_mut(index).filter(|s| !s.done) else {
            return Ok(false);
        };
        let write: RestoreFn = match self.is_buffering {
            true => TaskDatabase::restore_later,
            false => TaskDatabase::restore,
        };
        let position = match consumer.fetch(&store.partition, max_records) {
            Ok(Fetched::Nothing) => return Ok(false),
            Ok(Fetched::Records(records)) if store.must_reload(records.as_ref()) => {
                let wiped = self.database.wipe(store.store);
                wiped.map_err(|e| state_error(&self.task, e))?;
                return Err(Error::new(ErrorKind::Retry, "rows have moved between partitions").task(self.task.clone()));
            }
            Ok(Fetched::Records(records)) => {
                store.at_end = false;
                let records = match (&mut store.replay, store.limit, &store.keys) {
                    (Some(replay), Some(limit), _) => replay.convert(records.as_ref(), limit)?,
                    (_, _, Some(keys)) => with_current_keys(keys, records)?,
                    _ => records,
                };
                let (applied, position) =
                    apply_batch(&mut self.database, store, write, records.as_ref()).map_err(|e| {
                        state_error(&self.task, e).at(store.partition.topic.clone(), store.partition.partition)
                    })?;
                self.restored += applied;
                store.restored += applied;
                fail_point("restore.batch");
                position
            }
            Ok(Fetched::End { position }) => {
                store.at_end = true;
                self.reached_end = true;
                let position = store.limit.map_or(position, |l| l.min(position));
                // Checkpoint past trailing control records, so that the next start does not read them again.
                if self.database.offset(store.store).is_none_or(|o| o < position) {
                    write(&mut self.database, store.store, &[], position).map_err(|e| state_error(&self.task, e))?;
                } else if position < store.target {
                    return Ok(false);
                }
                position
            }
            // Retention deleted unread records, or the topic was recreated. Reopening the task fetches the new bounds.
            Err(e) if e.class == ErrorClass::Corrupted => {
                tracing::warn!(task = &*self.task, topic = &*store.partition.topic, error = %e, "restarting state restoration");
                // Wipe the store now if the log was truncated below its checkpoint. The log may grow past the
                // checkpoint again with different records, which would hide the truncation.
                let stored = self.database.offset(store.store);
                if consumer
                    .truncated_at(&store.partition)
                    .is_some_and(|end| Some(end) < stored)
                {
                    self.database
                        .wipe(store.store)
                        .map_err(|e| state_error(&self.task, e))?;
                }
                let retry_error = Error::new(ErrorKind::Retry, "the changelog has changed while it was read");
                return Err(retry_error.task(self.task.clone()).caused_by(e));
            }
            Err(e) if e.class == ErrorClass::Retry => return Ok(false),
            Err(e) => return Err(Error::from(e).task(self.task.clone())),
        };
        if position >= store.target {
            store.done = true;
            self.reached_end = true;
            consumer.unassign(&store.partition);
        }
        Ok(true)
    }

    /// Returns whether the last step reached the end of all changelogs. If so, `now_ms` is saved in the database as the
    /// time at which the state was last up to date. Call it after each step.
    pub fn is_whole_at_ms(&mut self, now_ms: i64) -> Result<bool> {
        if !self.reached_end || !self.stores.iter().all(|s| s.at_end || s.done) {
            return Ok(false);
        }
        let write_result = self.database.set_whole_at_ms(now_ms);
        write_result.map(|()| true).map_err(|e| state_error(&self.task, e))
    }

    /// Returns whether rows are buffered for a bulk load, so that the positions are ahead of the readable rows. A standby replica
    /// buffers until it has first caught up.
    pub fn is_buffering(&self) -> bool {
        self.is_buffering
    }

    /// Returns a view of the rows restored so far, for queries.
    pub fn view(&mut self) -> Option<CommittedView> {
        self.database.view()
    }

    /// Returns the number of records applied so far.
    pub fn restored(&self) -> u64 {
        self.restored
    }

    /// Returns the partitions that were read up to their last stable offset without reaching the restoration target.
    pub fn blocked(&self) -> impl Iterator<Item = &TopicPartition> {
        self.stores.iter().filter(|s| s.at_end && !s.done).map(|s| &s.partition)
    }

    /// Returns the progress of each store.
    pub fn standings<'a>(&'a self, consumer: &'a dyn Consumer) -> impl Iterator<Item = StoreStanding<'a>> {
        let store_specs = self.database.specs();
        self.stores.iter().filter_map(move |store| {
            let position = self.database.offset(store.store).unwrap_or(store.first);
            let end = match self.purpose {
                _ if store.done => Some(position),
                Purpose::Run => Some(store.target),
                Purpose::StandBy => store.limit.or_else(|| consumer.end(&store.partition)),
            };
            Some(StoreStanding {
                index: store.store,
                name: &store_specs.get(store.store.0 as usize)?.name,
                partition: &store.partition,
                is_copy: self.purpose == Purpose::StandBy,
                restored: store.restored,
                position: position.max(store.first),
                end,
            })
        })
    }

    pub fn database(&self) -> &TaskDatabase {
        &self.database
    }

    pub fn task(&self) -> &Arc<str> {
        &self.task
    }

    /// Unassigns the unfinished changelogs and returns the database.
    pub fn finish(mut self, consumer: &mut dyn Consumer) -> TaskDatabase {
        if let Err(error) = self.database.settle() {
            tracing::warn!(task = &*self.task, %error, "some restored rows could not be written; reading them again");
        }
        for store in self.stores.iter().filter(|s| !s.done) {
            consumer.unassign(&store.partition);
        }
        self.database
    }
}

/// Applies a batch. Returns the number of records applied and the next offset.
fn apply_batch(
    database: &mut TaskDatabase,
    store: &StoreProgress,
    write: RestoreFn,
    records: &dyn RecordBatch,
) -> std::result::Result<(u64, i64), StateError> {
    let (mut position, mut clocks) = (0, None);
    let mut batch = Vec::with_capacity(records.len());
    let record_headers = headers_to_restore(database, store, records);
    for index in 0..records.len() {
        let record = records.get(index);
        if store.limit.is_some_and(|l| record.offset >= l) {
            position = store.target;
            break;
        }
        position = record.offset + 1;
        if TaskDatabase::is_clock_record(record.key) {
            record.headers.read_into(clocks.get_or_insert_with(Headers::new));
            continue;
        }
        // Records without a key, which a source topic may contain, have no row.
        if let Some(key) = record.key {
            batch.push(ChangelogRecord {
                key,
                value: record.value,
                timestamp: record.timestamp,
                offset: record.offset,
                headers: record_headers.get(index),
            });
        }
    }
    if let Some(headers) = clocks {
        database.restore_clocks(store.store, &headers)?;
    }
    let checkpoint = if is_injected(Mutant::RestoredTooHigh) {
        store.target.max(position)
    } else {
        position
    };
    write(database, store.store, &batch, checkpoint)?;
    Ok((batch.len() as u64, checkpoint))
}

/// Returns the headers of each record, or an empty list if the store does not need headers. A versioned store always
/// needs them, because a header identifies the versions that were moved from another partition.
fn headers_to_restore(database: &TaskDatabase, store: &StoreProgress, records: &dyn RecordBatch) -> Vec<Headers> {
    let spec = database.specs().get(store.store.0 as usize);
    let is_versioned = spec.is_some_and(|spec| matches!(spec.kind, StoreKind::Versioned { .. }));
    let count = if is_versioned || database.keeps_headers(store.store) {
        records.len()
    } else {
        0
    };
    (0..count)
        .map(|index| {
            let headers = Headers::new();
            records.get(index).headers.read_into(&headers);
            headers
        })
        .collect()
}

fn state_error(task: &Arc<str>, error: StateError) -> Error {
    Error::new(ErrorKind::State, "the state cannot be restored")
        .task(task.clone())
        .caused_by(error)
}
