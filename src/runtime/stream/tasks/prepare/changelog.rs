//! Writes the rows of a table to its changelog after the source-table optimisation was switched off.
//!
//! The task does this before it processes input. It uses its normal producer, so the writes are fenced. The backfill
//! may span many commits, and the last commit changes the [`TableMarker`] in the offset metadata, which says where the
//! table is restored from. If the task restarts earlier, it restores from the source topic and backfills again.

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use super::{PreparationState, Step};
use crate::{
    cluster::{
        ErrorClass, StartOffset, TopicPartition,
        internal::{Consumer, RecordBatch},
    },
    error::{Error, ErrorKind, Result},
    restore::Replay,
    runtime::{io::scan::ScanBatch, restore::source_tables::SourceTable, stream::context::BATCH_RECORDS},
    state::{
        Headers, StateError,
        internal::{ChangeLogger, Rows},
    },
    task::{TableMarker, Task, TaskCollector},
};

/// The maximum number of attempts per changelog partition. The commits of a backfill reset the thread's abort count, so
/// a row that the changelog always rejects would otherwise be retried forever.
const MAX_ATTEMPTS: u32 = 10;

enum Stage {
    /// Commits the `TableMarker` first, so that a partly written changelog is never mistaken for a complete one.
    Begin,
    AwaitCommit,
    /// Logs the rows of the local store. They may include rows that retention has deleted from the source topic.
    Rows(Rows),
    /// Replays the source topic: the changelog of a versioned store needs the history in its original order.
    History,
    /// Reads the changelog records from before the backfill, and writes tombstones for keys that the table lacks.
    StaleKeys,
    Done,
}

pub(in crate::runtime::stream::tasks) struct ChangelogBackfill {
    replay: Replay,
    /// The committed offset of the source partition.
    processed: i64,
    pub(super) changelog: TopicPartition,
    /// The end offset of the changelog before the backfill began.
    stale_end: i64,
    logger: Rc<TaskCollector>,
    /// The keys whose tombstones were already replayed from the source topic, with their original timestamps.
    deleted_keys: BTreeSet<Vec<u8>>,
    stage: Stage,
    attempt: u32,
}

impl PreparationState {
    /// Returns a backfill for each source table of a newly built task that needs one.
    pub(in crate::runtime::stream::tasks) fn plan_changelogs(
        &mut self,
        task: &mut Task,
        tables: Vec<SourceTable>,
        logger: &Rc<TaskCollector>,
    ) -> Vec<ChangelogBackfill> {
        let mut backfills = Vec::new();
        for table in tables {
            task.set_table_marker(&table.replay.partition, table.marker);
            let Some((changelog, stale_end)) = table.backfill else {
                continue;
            };
            tracing::info!(
                task = &**task.name(),
                topic = &*changelog.topic,
                "backfilling the changelog of a source table"
            );
            let attempt = self.attempts.entry(changelog.clone()).or_default();
            *attempt += 1;
            backfills.push(ChangelogBackfill {
                replay: table.replay,
                processed: table.processed,
                changelog,
                stale_end,
                logger: logger.clone(),
                deleted_keys: BTreeSet::new(),
                stage: Stage::Begin,
                attempt: *attempt,
            });
        }
        backfills
    }
}

impl ChangelogBackfill {
    pub(super) fn store(&self) -> Arc<str> {
        self.replay.store_name.clone()
    }

    pub(super) fn step(&mut self, task: &mut Task, consumer: &mut dyn Consumer) -> Result<Step> {
        if self.attempt > MAX_ATTEMPTS {
            let message = format!("the backfill of a source table's changelog was aborted {MAX_ATTEMPTS} times");
            return Err(Error::new(ErrorKind::Production, message)
                .at(self.changelog.topic.clone(), self.changelog.partition)
                .advised("the log names the cause; if a row is too large, raise max.message.bytes of the changelog and restart"));
        }
        let made_progress = self.advance(task, consumer)?;
        if made_progress {
            task.require_commit();
        }
        Ok(match self.stage {
            Stage::AwaitCommit => Step::Commit,
            Stage::Done if made_progress => {
                tracing::info!(
                    task = &**task.name(),
                    topic = &*self.changelog.topic,
                    "changelog backfilled"
                );
                let marker = TableMarker {
                    in_source: false,
                    switched: true,
                };
                task.set_table_marker(&self.replay.partition, marker);
                Step::Commit
            }
            Stage::Done => Step::Done,
            _ if made_progress => Step::Again,
            _ => Step::Wait,
        })
    }

    /// Writes one batch, and returns whether there was progress.
    fn advance(&mut self, task: &Task, consumer: &mut dyn Consumer) -> Result<bool> {
        let source = self.replay.partition.clone();
        match &mut self.stage {
            Stage::Begin => self.stage = Stage::AwaitCommit,
            Stage::AwaitCommit if task.needs_commit() => return Ok(false),
            Stage::AwaitCommit => {
                self.stage = if let Some(store) = task.graph().state().key_value(&self.replay.store_name) {
                    Stage::Rows(store.range(None, None, false))
                } else {
                    consumer.unassign(&source);
                    consumer.assign(&source, StartOffset::Earliest)?;
                    Stage::History
                };
            }
            Stage::Rows(rows) => {
                let rows = rows
                    .take(BATCH_RECORDS)
                    .collect::<std::result::Result<Vec<_>, _>>()
                    .map_err(backfill_error)?;
                for row in &rows {
                    self.log(&row.key, Some(&row.value), row.timestamp, Some(&row.headers))?;
                }
                if rows.len() < BATCH_RECORDS {
                    self.find_stale_keys(consumer)?;
                }
            }
            Stage::History => {
                let Some(done) = read(consumer, &source, self.processed, |records| self.log_history(records))? else {
                    return Ok(false);
                };
                if done {
                    let input = task.partitions().position(|partition| *partition == source);
                    consumer.unassign(&source);
                    task.assign(input.unwrap_or_default(), consumer)?;
                    self.find_stale_keys(consumer)?;
                }
            }
            Stage::StaleKeys => {
                let Some(done) = read(consumer, &self.changelog, self.stale_end, |records| {
                    self.delete_stale(task, records)
                })?
                else {
                    return Ok(false);
                };
                if done {
                    consumer.unassign(&self.changelog);
                    self.stage = Stage::Done;
                }
            }
            Stage::Done => return Ok(false),
        }
        Ok(true)
    }

    fn find_stale_keys(&mut self, consumer: &mut dyn Consumer) -> Result<()> {
        self.stage = Stage::Done;
        if self.stale_end > 0 {
            self.stage = Stage::StaleKeys;
            consumer.assign(&self.changelog, StartOffset::Earliest)?;
        }
        Ok(())
    }

    fn log_history(&mut self, records: &dyn RecordBatch) -> Result<()> {
        let changes = self.replay.convert(records, self.processed)?;
        for change in (0..changes.len()).map(|index| changes.get(index)) {
            let Some(key) = change.key else { continue };
            if change.value.is_none() && self.stale_end > 0 {
                self.deleted_keys.insert(key.to_vec());
            }
            self.log(key, change.value, change.timestamp, None)?;
        }
        Ok(())
    }

    fn delete_stale(&self, task: &Task, records: &dyn RecordBatch) -> Result<()> {
        let (state, name) = (task.graph().state(), &self.replay.store_name);
        let stores = (state.key_value(name), state.versioned(name));
        let mut value = Vec::new();
        for record in (0..records.len()).map(|index| records.get(index)) {
            let (Some(key), Some(_)) = (record.key, record.value) else {
                continue;
            };
            let is_stale = match &stores {
                (Some(store), _) => store.get(key, &mut value).map_err(backfill_error)?.is_none(),
                (_, Some(store)) => {
                    store.get(key).map_err(backfill_error)?.is_none() && !self.deleted_keys.contains(key)
                }
                (None, None) => false,
            };
            if is_stale {
                self.log(key, None, record.timestamp.max(self.replay.committed_time), None)?;
            }
        }
        Ok(())
    }

    fn log(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, headers: Option<&Headers>) -> Result<()> {
        let timestamp = (timestamp >= 0).then_some(timestamp);
        self.logger
            .log(self.replay.store, key, value, timestamp, headers)
            .map_err(backfill_error)
    }
}

/// Passes one fetched batch to `each`. Returns whether the offset `end` is reached, or `None` if nothing has arrived.
fn read(
    consumer: &mut dyn Consumer,
    partition: &TopicPartition,
    end: i64,
    each: impl FnOnce(&dyn RecordBatch) -> Result<()>,
) -> Result<Option<bool>> {
    // The consumer started at the earliest offset, whose value is not known.
    let mut unread = i64::MIN..end;
    match ScanBatch::fetch(consumer, partition, &mut unread, BATCH_RECORDS) {
        Ok(batch) => match batch.and_then(|batch| batch.records) {
            Some(records) => each(records.as_ref()).map(|()| Some(unread.is_empty())),
            None => Ok(unread.is_empty().then_some(true)),
        },
        Err(error) if error.class == ErrorClass::Retry => Ok(None),
        Err(error) => Err(Error::from(error).at(partition.topic.clone(), partition.partition)),
    }
}

fn backfill_error(error: StateError) -> Error {
    Error::new(ErrorKind::State, "could not backfill the changelog of a source table").caused_by(error)
}
