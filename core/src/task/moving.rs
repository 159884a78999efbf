//! A task's state during a *move*, which transfers store rows to other partitions after their key encoding has changed.
//!
//! The state is the task's phase and each input's *limit*: the offset of the first record with the new partitioning.
//! Both are committed in the offset metadata, where the other tasks of the sub-topology read them.

use std::{cell::Cell, rc::Rc, sync::Arc};

use super::{CommittedInput, Output, Task, input::Input, metadata::OffsetMetadata, output::ResolvedTopic};
use crate::{
    cluster::{ProducerRecord, RecordBatch, TopicPartition},
    dsl::engine::{RawRecord, SavedClock},
    state::{ChangeLogger, Headers, StateError, StoreIndex},
};

/// The phases of a move, in order. The numbers are stored in offset metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MovePhase {
    /// The task processes the records that were repartitioned before the move, while it still has their rows.
    Drain = 1,
    /// The task advances each operator's clock (its event time) to the highest value among all tasks, so that a window
    /// is closed either in all tasks or in none.
    Align = 2,
    /// The task has emitted the results that were due at its committed clocks.
    Aligned = 3,
    /// The task copies rows to the changelogs of other tasks, then deletes them.
    Send = 4,
    /// The task has sent its rows, and waits for the other tasks to send theirs.
    Sent = 5,
    /// The task has restored the rows from all other tasks, and gives them their final keys.
    Merge = 6,
}

impl MovePhase {
    pub(super) const ALL: [Self; 6] = [
        Self::Drain,
        Self::Align,
        Self::Aligned,
        Self::Send,
        Self::Sent,
        Self::Merge,
    ];

    /// Reads the phase from offset metadata.
    pub fn of_offset(metadata: &str) -> Option<Self> {
        OffsetMetadata::decode(metadata).move_phase
    }

    pub fn of_inputs(inputs: &[CommittedInput]) -> Option<Self> {
        let committed = inputs.iter().filter_map(|input| input.committed.as_ref());
        committed.filter_map(|(_, metadata)| Self::of_offset(metadata)).max()
    }

    /// Returns the metadata with which an input starts a move. Its records from `limit` on have the new partitioning.
    pub fn request(metadata: &str, limit: i64) -> String {
        OffsetMetadata::request_move(metadata, limit)
    }
}

/// Returns whether the task that committed this offset metadata had checked all its stored keys.
pub fn has_checked_keys(metadata: &str) -> bool {
    OffsetMetadata::decode(metadata).keys_checked
}

/// Returns whether this is the metadata of a task that has processed records with a release that did not check stored keys.
pub fn predates_key_checks(metadata: &str) -> bool {
    let metadata = OffsetMetadata::decode(metadata);
    let has_processed = metadata.partition_time.is_some_and(|time| time >= 0);
    // Later releases also commit unchecked keys during a migration, but they always add a lineage.
    has_processed && !metadata.keys_checked && metadata.lineages().next().is_none()
}

/// Returns whether this is the metadata of a task whose repartition topics are partitioned by the key bytes of the input records.
pub fn is_partitioned_by_input(metadata: &str) -> bool {
    OffsetMetadata::decode(metadata).by_input
}

/// The move that a task takes part in, if any.
#[derive(Default)]
pub(super) struct MoveState {
    phase: Option<MovePhase>,
    /// Whether the changelogs are receiving records that are not in the task's stores. Their positions must then not be
    /// used as checkpoints.
    pub(super) shares_changelogs: bool,
}

impl MoveState {
    /// Resumes a move in `phase`. In the drain phase, this sets the limits of the inputs.
    pub(super) fn resume(phase: Option<MovePhase>, inputs: &mut [Input]) -> Self {
        for input in inputs.iter_mut().filter(|_| phase == Some(MovePhase::Drain)) {
            // A source topic has no `move_limit`. It stops at its current position until the move has ended.
            input.limit = input.metadata().move_limit.or(input.position);
            if let Some(limit) = input.limit.filter(|limit| input.position >= Some(*limit)) {
                input.reached_end(limit);
            }
        }
        Self {
            phase,
            shares_changelogs: matches!(phase, Some(MovePhase::Send | MovePhase::Sent)),
        }
    }
}

impl Input {
    pub(super) fn has_fetched_to_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.end >= Some(limit))
    }

    pub(super) fn add_records_below(&mut self, limit: i64, records: Box<dyn RecordBatch>) {
        let len = (0..records.len())
            .take_while(|n| records.get(*n).offset < limit)
            .count();
        let is_complete = len < records.len();
        self.add(Box::new(FirstRecords { records, len }));
        if is_complete {
            self.reached_end(limit);
        }
    }
}

struct FirstRecords {
    records: Box<dyn RecordBatch>,
    len: usize,
}

impl RecordBatch for FirstRecords {
    fn len(&self) -> usize {
        self.len
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        self.records.get(index)
    }
}

impl Task {
    pub fn move_phase(&self) -> Option<MovePhase> {
        self.moving.phase
    }

    /// Sets the phase for the next commit. `None` ends the move.
    pub fn set_move_phase(&mut self, phase: Option<MovePhase>) {
        self.moving.phase = phase;
        self.moving.shares_changelogs |= phase == Some(MovePhase::Send);
        self.require_commit();
    }

    /// Returns whether all records from before the move have been processed.
    pub fn is_drained(&self) -> bool {
        let is_done = |input: &Input| input.position >= input.limit;
        self.inputs.iter().all(is_done) && !self.graph.is_emitting()
    }

    /// Returns the newest timestamp and the time of each clock in the offset metadata of another task that is moving.
    pub fn clocks_in(&self, metadata: &str) -> Vec<[i64; 2]> {
        let (committed, newest, now) = (OffsetMetadata::decode(metadata).operators.clocks, -1, -1);
        let clocks = self.graph.clocks().saved_clocks();
        let clocks = clocks.map(|(id, own)| committed.get(id, SavedClock { newest, now, ..own }));
        clocks.map(|clock| [clock.newest, clock.now]).collect()
    }
}

/// Writes records directly to any partition of a changelog. It bypasses the store and `held_changes.rs`.
pub struct ChangelogWriter {
    output: Rc<Output>,
    topic: Arc<str>,
    partition: Cell<i32>,
    resolved: Cell<Option<ResolvedTopic>>,
}

impl ChangelogWriter {
    pub fn new(output: Rc<Output>, changelog: TopicPartition) -> Self {
        Self {
            output,
            topic: changelog.topic,
            partition: Cell::new(changelog.partition),
            resolved: Cell::new(None),
        }
    }

    /// Selects the partition of the next records.
    pub fn to(&self, partition: i32) -> &Self {
        self.partition.set(partition);
        self
    }
}

impl ChangeLogger for ChangelogWriter {
    fn log(
        &self,
        _: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<(), StateError> {
        let sent = self.output.resolve(&self.resolved, &self.topic).and_then(|topic| {
            let record = ProducerRecord {
                topic: topic.handle,
                partition: self.partition.get(),
                key: Some(key),
                value,
                timestamp,
                headers: headers.filter(|headers| !headers.is_empty()),
            };
            self.output.send(&self.topic, &record)
        });
        sent.map_err(|error| super::collector::log_error(&self.topic, error))
    }
}
