//! Chooses the offsets that a task commits, and their metadata. The metadata includes a *lineage*: the topic IDs and
//! positions that the offset refers to (`format/lineage.rs`).

use super::{Committed, logged};
use crate::{
    cluster::OffsetToCommit,
    dsl::internal::TaskGraph,
    task::{
        format::{
            Lineage, LogPosition,
            metadata::{Clocks, OffsetMetadata, OperatorValues},
        },
        input::{Input, Inputs, TaskLogs},
        operators::Operators,
    },
};

/// The maximum number of other inputs, and of other topics, in a lineage. More never fit the offset metadata.
const MAX_OTHER_LOGS: usize = 12;

/// The inputs whose offsets store the task-wide metadata: one the operator values, and one the changelog positions.
type Carriers = (Option<usize>, Option<usize>);

impl Committed {
    /// Returns the offsets that differ from the committed ones, and at least one if `needs_one` is set. `common` has
    /// the entries that are stored with every offset.
    pub(crate) fn offsets(
        &self,
        inputs: &mut Inputs,
        (ops, logs): (&Operators, &TaskLogs),
        common: &OffsetMetadata,
        needs_one: bool,
        is_compact: bool,
    ) -> Vec<OffsetToCommit> {
        let inputs_with_position = inputs.iter().enumerate().filter(|(_, i)| i.processed_to().is_some());
        let usable = inputs_with_position
            .clone()
            .filter(|(_, input)| input.may_carry_task_metadata());
        // The first input carries the operator values and the last the changelog positions, to keep each entry small.
        let carrier =
            |preferred: Option<(usize, &Input)>| preferred.or(inputs_with_position.clone().next()).map(|(n, _)| n);
        let carriers = (carrier(usable.clone().next()), carrier(usable.clone().next_back()));
        let metadata_of = |n| self.metadata_of(inputs, n, (ops, logs), common, carriers);
        let mut inputs_to_commit = Vec::new();
        for (n, input) in inputs_with_position {
            let metadata = metadata_of(n);
            if input.needs_commit() || (input.may_update_metadata(ops.dirty) && !input.has_committed(&metadata)) {
                inputs_to_commit.push((n, Box::new(metadata)));
            }
        }
        if let Some(n) = carriers.0.filter(|_| needs_one && inputs_to_commit.is_empty()) {
            inputs_to_commit.push((n, Box::new(metadata_of(n))));
        }
        let mut offsets = Vec::new();
        for (n, mut metadata) in inputs_to_commit {
            let Some((offset, own)) = inputs[n].processed_to().zip(inputs[n].log_position()) else {
                continue;
            };
            // The lineage contains the positions of the other inputs. If it were part of the comparison above, every
            // offset would be recommitted whenever any input advances.
            metadata.lineage = Some(lineage_of(inputs, n, own, logs));
            let text = metadata.encode_as(is_compact);
            metadata.lineage = None;
            inputs[n].attempt_commit(offset, metadata);
            offsets.push(OffsetToCommit::new(inputs[n].partition().clone(), offset, text));
        }
        offsets
    }

    fn metadata_of(
        &self,
        inputs: &Inputs,
        n: usize,
        (ops, logs): (&Operators, &TaskLogs),
        common: &OffsetMetadata,
        carriers: Carriers,
    ) -> OffsetMetadata {
        let (input, order) = (&inputs[n], inputs.order());
        let mut metadata = OffsetMetadata {
            history_phase: order.map_or(self.history_phase, |order| order.history_phase()),
            version: order
                .map(|order| order.version_marks(input, &ops.graph))
                .unwrap_or_default(),
            move_phase: self.migration_phase,
            ..common.clone()
        };
        // While rows move between partitions, every input carries the operator values. The other tasks read them from
        // the offsets of the repartition topics.
        if carriers.0 == Some(n) || self.migration_phase.is_some() {
            metadata.operators = OperatorValues {
                clocks: clocks_of(&ops.graph),
                named: ops.graph.processor_metadata(),
            };
        }
        if carriers.1 == Some(n) {
            metadata.changelogs = logged::positions(self.changelogs.stores(), &logs.opened);
        }
        let marks = ops.graph.saved_marks(carriers.0 == Some(n));
        metadata.operators.named.extend(marks);
        input.add_to_metadata(&mut metadata);
        metadata
    }
}

/// Returns the lineage of input `n`: its own topic ID and offset, followed by entries for other inputs and topics.
///
/// An expired offset looks the same as an offset that was never committed. Each offset therefore also lists the
/// following inputs of its task and the following source topics of the application. Both lists wrap around, so a
/// loss is detected unless all offsets are lost. Each partition starts its list of topics at a different topic.
fn lineage_of(inputs: &[Input], n: usize, own: LogPosition, task: &TaskLogs) -> Lineage {
    let input = &inputs[n];
    let mut topics = task.coverage.clone();
    topics.retain(|topic| topic.offset > 0);
    let index = topics
        .iter()
        .position(|topic| topic.name_hash == own.with_committed_partition_count(0).name_hash);
    let mut logs = Vec::from_iter([own].into_iter().chain(index.map(|index| topics.remove(index))));
    let first = index.unwrap_or(n) + input.partition().partition.unsigned_abs() as usize;
    let first = first.checked_rem(topics.len()).unwrap_or(0);
    topics.rotate_left(first);
    let mut topics = topics.into_iter();
    let others = inputs[n + 1..].iter().chain(&inputs[..n]);
    let mut others = others.filter_map(Input::log_position);
    for _ in 0..MAX_OTHER_LOGS {
        logs.extend(topics.next().into_iter().chain(others.next()));
    }
    Lineage {
        logs,
        leader_epoch: input.leader_epoch_at(own.offset),
        ..task.opened
    }
}

/// Returns the clocks for the offset metadata.
fn clocks_of(graph: &TaskGraph) -> Clocks {
    let mut clocks = Clocks::at(graph.clocks().advanced_stream_time());
    graph
        .clocks()
        .saved_clocks()
        .for_each(|(id, clock)| clocks.insert(id, clock));
    clocks
}
