//! Chooses the offsets that a task commits, and their metadata. The metadata includes a *lineage*: the topic IDs and
//! positions that the offset refers to (`lineage.rs`).

use super::{
    Lineage, LogPosition, MovePhase, Task,
    input::Input,
    metadata::{OffsetMetadata, OperatorValues, StoredMetadata, UnfinishedWork},
};
use crate::cluster::OffsetToCommit;

/// The maximum number of other inputs, and of other topics, in a lineage. More never fit the offset metadata.
const MAX_OTHER_LOGS: usize = 12;

impl Task {
    /// Returns the offsets that differ from the committed ones.
    ///
    /// If `signed` is set and the task did work without moving an offset, one offset is still returned. The caller adds
    /// a *signature* to its metadata: a number that identifies the commit, so that an unknown outcome can be resolved.
    pub fn offsets_to_commit(&mut self, signed: bool) -> Vec<OffsetToCommit> {
        let (work, dirty) = (self.report_work(), self.dirty);
        let may_change = |input: &Input| input.absence.is_none() && (dirty || !input.awaits_topic_id());
        let inputs_with_position = self
            .inputs
            .iter()
            .enumerate()
            .filter(|(_, i)| i.processed_to().is_some());
        // Two inputs, the *carriers*, store the task-wide metadata. Avoid a missing topic, and a warm-start history
        // topic, which a later version of the application may no longer read.
        let usable = inputs_with_position
            .clone()
            .filter(|(_, input)| input.absence.is_none() && !input.is_history);
        // The first input carries the operator values and the last the changelog positions, to keep each entry small.
        let carrier =
            |preferred: Option<(usize, &Input)>| preferred.or(inputs_with_position.clone().next()).map(|(n, _)| n);
        let carriers = (carrier(usable.clone().next()), carrier(usable.clone().next_back()));
        let mut inputs_to_commit = Vec::new();
        for (n, input) in inputs_with_position {
            let metadata = self.metadata_of(n, work, carriers);
            if input.needs_commit() || (may_change(input) && !input.has_committed(&metadata)) {
                inputs_to_commit.push((n, Box::new(metadata)));
            }
        }
        if let Some(n) = carriers.0.filter(|_| signed && dirty && inputs_to_commit.is_empty()) {
            inputs_to_commit.push((n, Box::new(self.metadata_of(n, work, carriers))));
        }
        let mut offsets = Vec::new();
        for (n, mut metadata) in inputs_to_commit {
            let Some(offset) = self.inputs[n].processed_to() else {
                continue;
            };
            // The lineage contains the positions of the other inputs. If it were part of the comparison above, every
            // offset would be recommitted whenever any input advances.
            metadata.lineage = Some(self.lineage_of(n, offset));
            let text = metadata.encode_as(self.compact_offsets);
            metadata.lineage = None;
            self.inputs[n].attempted = Some((offset, StoredMetadata::Written(metadata)));
            offsets.push(OffsetToCommit::new(self.inputs[n].partition.clone(), offset, text));
        }
        offsets
    }

    /// Builds the metadata of input `n`. `carriers` are the inputs that store the operator values and the changelog
    /// positions, respectively.
    fn metadata_of(&self, n: usize, work: UnfinishedWork, carriers: (Option<usize>, Option<usize>)) -> OffsetMetadata {
        let input = &self.inputs[n];
        let mut metadata = OffsetMetadata {
            partition_time: Some(input.partition_time),
            table: input.table,
            work,
            keys_checked: self.keys_checked,
            by_input: self.by_input,
            history_phase: self.history_phase,
            version: self.version_marks(input),
            move_phase: self.move_phase(),
            move_limit: input.limit.filter(|_| self.move_phase() == Some(MovePhase::Drain)),
            ..OffsetMetadata::default()
        };
        input.order.add_to_metadata(&mut metadata);
        // While rows move between partitions, every input carries the operator values. The other tasks read them from
        // the offsets of the repartition topics.
        if carriers.0 == Some(n) || self.move_phase().is_some() {
            metadata.operators = OperatorValues {
                clocks: super::clocks::save(&self.graph),
                named: self.graph.processor_metadata(),
            };
        }
        if carriers.1 == Some(n) {
            metadata.changelogs = super::logged::positions(self.changelogs.stores(), &self.logs.opened);
        }
        let marks = self.graph.saved_marks(carriers.0 == Some(n));
        metadata.operators.named.extend(marks);
        metadata.operators.named.extend_from_slice(&input.unknown_entries);
        metadata
    }

    /// Returns the lineage of input `n`: its own topic ID and offset, followed by entries for other inputs and topics.
    ///
    /// An expired offset looks the same as an offset that was never committed. Each offset therefore also lists the
    /// following inputs of its task and the following source topics of the application. Both lists wrap around, so a
    /// loss is detected unless all offsets are lost. Each partition starts its list of topics at a different topic.
    fn lineage_of(&self, n: usize, offset: i64) -> Lineage {
        let input = &self.inputs[n];
        let own = LogPosition::new(&input.partition.topic, input.log.id, offset);
        let mut topics = self.logs.coverage.clone();
        topics.retain(|topic| topic.offset > 0);
        let index = topics
            .iter()
            .position(|topic| topic.name_hash == own.with_committed_partition_count(0).name_hash);
        let mut logs = Vec::from_iter([own].into_iter().chain(index.map(|index| topics.remove(index))));
        let first = index.unwrap_or(n) + input.partition.partition.unsigned_abs() as usize;
        let first = first.checked_rem(topics.len()).unwrap_or(0);
        topics.rotate_left(first);
        let mut topics = topics.into_iter();
        let others = self.inputs[n + 1..].iter().chain(&self.inputs[..n]);
        let mut others = others.filter_map(Input::log_position);
        for _ in 0..MAX_OTHER_LOGS {
            logs.extend(topics.next().into_iter().chain(others.next()));
        }
        Lineage {
            logs,
            leader_epoch: input.log.epoch_at(offset),
            ..self.logs.opened
        }
    }
}
