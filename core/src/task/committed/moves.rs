//! The offset metadata that a task inherits from its predecessors when state moves to more partitions. The
//! *predecessors* are the old tasks whose rows it receives. A *clock* is the event time that an operator has reached.
//! Its *emit position* is the time up to which the operator has emitted final results.
//!
//! The task inherits the highest value of each clock, so that no closed window reopens. It inherits the lowest emit
//! position, so that no result is lost. Additional entries record which rows the other predecessors already emitted.

use std::collections::BTreeMap;

use crate::{
    cluster::OffsetToCommit,
    dsl::internal::{
        IntoOrdered, Marks,
        moves::{CoupledClock, Growth, Obstacle},
    },
    task::format::{
        CommittedMetadata, HistoryPhase, Lineage, Pending,
        metadata::{Clocks, OffsetMetadata, OperatorValues, UnfinishedWork},
    },
};

/// The broker's default limit is 4,096 bytes. The difference is reserved for the entries that a running task adds.
const MAX_MERGED_LENGTH: usize = 3_500;

/// The committed offsets of the predecessors of one task.
pub struct Succession<'a> {
    growth: Growth,
    offsets: Vec<(&'a OffsetToCommit, OffsetMetadata)>,
    /// The operator values of each predecessor, by its partition.
    tasks: BTreeMap<i32, OperatorValues>,
}

impl<'a> Succession<'a> {
    pub fn new(growth: Growth, offsets: impl Iterator<Item = &'a OffsetToCommit>) -> Self {
        let offsets: Vec<_> = offsets.map(|o| (o, OffsetMetadata::decode(&o.metadata))).collect();
        let mut tasks: BTreeMap<i32, OperatorValues> = BTreeMap::new();
        for (offset, metadata) in &offsets {
            tasks
                .entry(offset.partition.partition)
                .or_default()
                .merge(&metadata.operators);
        }
        Self { growth, offsets, tasks }
    }

    fn all_metadata(&self) -> impl Iterator<Item = &OffsetMetadata> {
        self.offsets.iter().map(|(_, metadata)| metadata)
    }

    /// Fails if a predecessor has unfinished work, or if its keys were partitioned by the encoding of their producer.
    pub fn check(&self) -> Result<(), Obstacle> {
        if self.all_metadata().any(|metadata| metadata.by_input) {
            return Err(Obstacle(
                "an early release has partitioned its keys by the encoding of their producer",
                "rebuild the state from the input",
            ));
        }
        if self.all_metadata().any(OffsetMetadata::holds_sorted_records) {
            return Err(Obstacle(
                "records of a source with sort_within are still waiting",
                "stop the producers and let the old application catch up, or first deploy it with a bound of zero",
            ));
        }
        let is_unfinished = |metadata: &OffsetMetadata| {
            metadata.move_phase.is_some()
                || metadata.history_phase.is_some_and(|phase| phase != HistoryPhase::Done)
                || metadata.work.held.is_some_and(|held| held.records > 0)
                || metadata.work.pending.is_some_and(|pending| pending.is_due)
                || metadata.operators.clocks.is_interrupted()
                || (self.growth.rehashes && metadata.table.is_some_and(|table| table.in_source))
        };
        let marks = self.tasks.values().map(|task| &task.named[..]);
        match self.all_metadata().any(is_unfinished) || !Marks::are_migrated(marks) {
            true => Err(Obstacle::UNFINISHED),
            false => Ok(()),
        }
    }

    /// Returns how far apart the values of a clock are among the predecessors that have processed a record.
    pub fn spread_ms(&self, clock: &CoupledClock) -> i64 {
        let times = self.tasks.values().filter_map(|task| task.clocks.time_of(&clock.id));
        times.clone().max().unwrap_or(0) - times.min().unwrap_or(0)
    }

    fn operators(&self, emitting_stores: &[&str]) -> OperatorValues {
        let mut named: BTreeMap<String, i64> = BTreeMap::new();
        for (name, value) in self.tasks.values().flat_map(|task| &task.named) {
            let max_or_min = if Marks::is_mark(name) { i64::max } else { i64::min };
            let known = named.entry(name.clone()).or_insert(*value);
            *known = max_or_min(*known, *value);
        }
        for store in emitting_stores {
            let position =
                |(n, task): (&i32, &OperatorValues)| Some((*n, CommittedMetadata::value_of(&task.named, store)?));
            let positions: Vec<_> = self.tasks.iter().filter_map(position).collect();
            if positions.iter().map(|(_, time)| time).into_set().len() > 1 {
                named.extend(Marks::inherited_positions(store, self.growth.old, &positions));
            }
        }
        OperatorValues {
            clocks: Clocks::latest(self.tasks.values().map(|task| &task.clocks)),
            named: named.into_iter().collect(),
        }
    }

    /// Returns the metadata for the input that continues `old_topic`. `emitting_stores` are those with an emit position.
    pub fn metadata(&self, old_topic: &str, lineage: Lineage, emitting_stores: &[&str]) -> Result<String, Obstacle> {
        let topic_offsets = self.offsets.iter().filter(|(o, _)| *o.partition.topic == *old_topic);
        let topic_offsets = || topic_offsets.clone().map(|(_, metadata)| metadata);
        let open_stage = self
            .all_metadata()
            .filter_map(|m| Some(m.work.pending?.open_stage))
            .min();
        let metadata = OffsetMetadata {
            partition_time: topic_offsets().filter_map(|m| m.partition_time).max(),
            lineage: Some(lineage),
            table: topic_offsets().find_map(|m| m.table),
            max_fetched_ms: topic_offsets().filter_map(|m| m.max_fetched_ms).max(),
            last_stamp_ms: topic_offsets().filter_map(|m| m.last_stamp_ms).max(),
            history_phase: topic_offsets().filter_map(|m| m.history_phase).max(),
            work: UnfinishedWork {
                held: None,
                pending: open_stage.map(|open_stage| Pending {
                    is_due: self.growth.merges(),
                    open_stage,
                }),
                next_due: self.all_metadata().filter_map(|m| m.work.next_due).min(),
                rewound: self.all_metadata().filter_map(|m| m.work.rewound).max(),
            },
            keys_checked: self
                .all_metadata()
                .all(|m| m.keys_checked || m.partition_time.is_none()),
            operators: self.operators(emitting_stores),
            ..OffsetMetadata::default()
        };
        let text = metadata.encode();
        // Encoding omits the clocks from a text that is too long.
        let has_clocks = OffsetMetadata::decode(&text).operators.clocks == metadata.operators.clocks;
        if self.growth.merges() && (text.len() > MAX_MERGED_LENGTH || !has_clocks) {
            let cause = "the offset metadata has no room for the emit positions of so many predecessors";
            return Err(Obstacle(cause, Obstacle::NEEDS_MULTIPLE));
        }
        Ok(text)
    }
}
