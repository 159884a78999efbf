//! Moves the store rows of one task to other changelog partitions, after a new key encoding has changed the partitions
//! of their keys. All tasks first agree on their *clocks*: the event time that each operator has reached.
//!
//! Each task moves its own rows with its own producer, so a move is fenced like processing and needs no further ACL. Tasks
//! wait for each other by reading the [phases](MovePhase) in their committed offsets. Every step can be repeated after a crash.

use std::rc::Rc;

use super::keys::{MigrationFailure, PAGE_KEYS};
use crate::{
    cluster::TopicPartition,
    dsl::internal::StoreKeys,
    error::{Error, ErrorKind, Result},
    state::internal::{Rekeying, unstaged},
    task::{ChangelogWriter, MovePhase, Output, Task, partition_of},
};

/// The maximum number of results that one step emits.
const RESULTS_PER_STEP: usize = 1_000;

/// What the thread does before the next [`Mover::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// Nothing: the next step can follow immediately.
    Again,
    /// Lets the task process the input records that were repartitioned before the move was requested.
    Process,
    Commit,
    /// Fetches the offsets of the other tasks.
    Wait,
    /// Closes the task and restores it.
    Reopen,
}

/// A store that is fed by a repartition topic. Each row belongs in the partition to which that topic sends its key.
pub struct MovingStore {
    keys: StoreKeys,
    rows: Rekeying,
    changelog: ChangelogWriter,
    own_partition: i32,
    /// The partition count that decides where a row belongs.
    partitions: i32,
    copied_rows: u64,
}

impl MovingStore {
    pub fn new(
        keys: StoreKeys,
        rows: Rekeying,
        output: Rc<Output>,
        changelog: TopicPartition,
        partitions: i32,
    ) -> Self {
        Self {
            keys,
            rows,
            own_partition: changelog.partition,
            changelog: ChangelogWriter::new(output, changelog),
            partitions,
            copied_rows: 0,
        }
    }

    /// Copies or deletes the rows of the next page that belong to another partition. Returns false if no rows were
    /// left.
    fn send_page(&mut self, is_deleting: bool) -> std::result::Result<bool, MigrationFailure> {
        let page = self.rows.next_keys(PAGE_KEYS)?;
        for row in page.iter().filter(|row| unstaged(&row.key).is_none()) {
            if self.keys.is_shared && !is_deleting {
                let mut others = (0..self.partitions).filter(|partition| *partition != self.own_partition);
                others.try_for_each(|partition| self.rows.log_copy(row, None, self.changelog.to(partition)))?;
            }
            let bytes = self.keys.partition_key(&row.key)?;
            match bytes.map(|bytes| partition_of(&bytes, self.partitions)) {
                Some(to) if to != self.own_partition && is_deleting => {
                    self.rows.log_removal(row, self.changelog.to(self.own_partition))?
                }
                Some(to) if to != self.own_partition => {
                    self.rows
                        .log_copy(row, Some(self.own_partition), self.changelog.to(to))?;
                    self.copied_rows += 1;
                }
                _ => {}
            }
        }
        Ok(!page.is_empty())
    }
}

/// The committed offset metadata of all repartition inputs of a sub-topology, in all partitions.
struct Peers<'a>(&'a [String]);

impl Peers<'_> {
    fn phases(&self) -> impl Iterator<Item = Option<MovePhase>> {
        self.0.iter().map(|metadata| MovePhase::of_offset(metadata))
    }

    /// Returns whether all tasks have reached `phase`. A task without a phase has finished the move.
    fn have_reached(&self, phase: MovePhase) -> bool {
        self.phases().flatten().all(|reached| reached >= phase)
    }

    /// Returns the highest `[newest record timestamp, current time]` of each clock, and whether all tasks agree.
    fn clocks(&self, task: &Task) -> (Vec<[i64; 2]>, bool) {
        let all: Vec<_> = self.0.iter().map(|metadata| task.clocks_in(metadata)).collect();
        let mut highest = all.first().cloned().unwrap_or_default();
        for clocks in &all {
            for (highest, time) in highest.as_flattened_mut().iter_mut().zip(clocks.as_flattened()) {
                *highest = (*highest).max(*time);
            }
        }
        let are_equal = all.iter().all(|clocks| *clocks == highest);
        (highest, are_equal)
    }
}

/// The progress of a task within its current `MovePhase`. This progress is reset when the task is reopened.
#[derive(Default)]
pub struct Mover {
    stores: Vec<MovingStore>,
    store_index: usize,
    /// Whether all copies are committed, so that the originals may be deleted.
    is_deleting: bool,
    /// The clocks to which the task was last advanced.
    aligned_to: Option<Vec<[i64; 2]>>,
    /// The step to take once the pending commit has succeeded.
    after_commit: Option<MoveStep>,
}

impl Mover {
    pub fn new(stores: Vec<MovingStore>) -> Self {
        Self {
            stores,
            ..Self::default()
        }
    }

    /// Advances the move. The task's stored keys must already have the current encoding. `peers` has the offset
    /// metadata of the sub-topology's repartition inputs, fetched after the task was opened.
    pub fn step(&mut self, task: &mut Task, peers: Option<&[String]>) -> Result<MoveStep> {
        match self.after_commit {
            Some(_) if task.is_dirty() => return Ok(MoveStep::Commit),
            Some(MoveStep::Reopen) => return Ok(MoveStep::Reopen),
            _ => self.after_commit = None,
        }
        let (phase, peers) = match (task.move_phase(), peers) {
            (Some(MovePhase::Drain), _) if !task.is_drained() => return Ok(MoveStep::Process),
            (Some(MovePhase::Drain), _) => return Ok(self.enter_phase(task, Some(MovePhase::Align), MoveStep::Again)),
            (Some(MovePhase::Merge) | None, _) => {
                // Reopening the task checks every key, and so verifies the move.
                task.set_keys_checked(false);
                return Ok(self.enter_phase(task, None, MoveStep::Reopen));
            }
            (Some(phase), Some(peers)) => (phase, Peers(peers)),
            (Some(_), None) => return Ok(MoveStep::Wait),
        };
        if phase < MovePhase::Sent && peers.phases().any(|phase| phase.is_none()) {
            let message = "rows are moving between partitions, but an earlier version or a tool has committed offsets";
            let error = Error::new(ErrorKind::TopologyChanged, message);
            return Err(error.advised("stop all instances, then start only this version; see docs/keys.md"));
        }
        match phase {
            MovePhase::Align | MovePhase::Aligned if peers.have_reached(MovePhase::Align) => self.align(task, &peers),
            // Wait for all tasks. Otherwise a task that is reopened could restore rows that others have already sent,
            // and would initialize its processors while these rows still have temporary keys.
            MovePhase::Send if peers.have_reached(MovePhase::Send) => self.send(task),
            MovePhase::Sent if peers.have_reached(MovePhase::Sent) => {
                task.set_keys_checked(false);
                Ok(self.enter_phase(task, Some(MovePhase::Merge), MoveStep::Reopen))
            }
            _ => Ok(MoveStep::Wait),
        }
    }

    fn enter_phase(&mut self, task: &mut Task, phase: Option<MovePhase>, next_step: MoveStep) -> MoveStep {
        match phase {
            Some(phase) => tracing::info!(task = &**task.name(), ?phase, "moving rows between partitions"),
            None => tracing::info!(task = &**task.name(), "rows have moved between partitions"),
        }
        task.set_move_phase(phase);
        self.after_commit = Some(next_step);
        MoveStep::Commit
    }

    /// Advances the task's clocks to the highest among all tasks. Emitted results can advance a downstream operator's
    /// clock, so this repeats until all tasks agree.
    fn align(&mut self, task: &mut Task, peers: &Peers<'_>) -> Result<MoveStep> {
        let (clocks, are_equal) = peers.clocks(task);
        if self.aligned_to.as_ref() != Some(&clocks) {
            task.set_move_phase(Some(MovePhase::Align));
            let mut results = 0..RESULTS_PER_STEP;
            let advanced = task.graph().advance_clocks(&clocks, &mut || results.next().is_some());
            if !advanced.map_err(|error| task.failure(*error))? {
                return Ok(MoveStep::Again);
            }
            self.aligned_to = Some(clocks);
            return Ok(self.enter_phase(task, Some(MovePhase::Aligned), MoveStep::Again));
        }
        let has_begun = peers.phases().any(|phase| phase >= Some(MovePhase::Send));
        if !(has_begun || are_equal && peers.have_reached(MovePhase::Aligned)) {
            return Ok(MoveStep::Wait);
        }
        for store in &self.stores {
            let logged = store.rows.log_reload(store.changelog.to(store.own_partition));
            logged.map_err(|error| MigrationFailure::from(error).in_store(&store.keys))?;
        }
        Ok(self.enter_phase(task, Some(MovePhase::Send), MoveStep::Reopen))
    }

    fn send(&mut self, task: &mut Task) -> Result<MoveStep> {
        task.require_commit();
        if let Some(store) = self.stores.get_mut(self.store_index) {
            let has_more = store.send_page(self.is_deleting);
            if !has_more.map_err(|failure| failure.in_store(&store.keys))? {
                if !self.is_deleting {
                    let (name, rows) = (&*store.keys.spec.name, store.copied_rows);
                    tracing::info!(
                        task = &**task.name(),
                        store = name,
                        rows,
                        "rows copied to other partitions"
                    );
                }
                store.rows.rewind();
                self.store_index += 1;
            }
            return Ok(MoveStep::Again);
        }
        if std::mem::replace(&mut self.is_deleting, true) {
            return Ok(self.enter_phase(task, Some(MovePhase::Sent), MoveStep::Again));
        }
        (self.store_index, self.after_commit) = (0, Some(MoveStep::Again));
        Ok(MoveStep::Commit)
    }
}
