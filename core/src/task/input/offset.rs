//! The offset of one input during a commit: processed, attempted and committed.

use super::{Input, order::Part};
use crate::task::format::{
    LogPosition, MovePhase, TableMarker,
    metadata::{OffsetMetadata, StoredMetadata},
};

impl Input {
    /// Returns the metadata of the committed offset.
    pub(crate) fn metadata(&self) -> OffsetMetadata {
        match &self.committed {
            Some((_, StoredMetadata::Written(metadata))) => OffsetMetadata::clone(metadata),
            Some((_, StoredMetadata::Fetched(text))) => OffsetMetadata::decode(text),
            None => OffsetMetadata::decode(""),
        }
    }

    /// Returns whether the current offset is already committed with this metadata.
    pub(crate) fn has_committed(&self, metadata: &OffsetMetadata) -> bool {
        let committed = self.committed.as_ref();
        committed.is_some_and(|(offset, stored)| Some(*offset) == self.processed_to() && stored.matches(metadata))
    }

    /// Returns whether a tool has set the committed offset.
    pub(crate) fn has_been_reset(&self) -> bool {
        self.committed
            .as_ref()
            .is_some_and(|(_, stored)| stored.text().is_empty())
    }

    pub(crate) fn committed_offset(&self) -> Option<i64> {
        self.committed.as_ref().map(|(offset, _)| *offset)
    }

    /// Returns the offset to commit, even if the next fetch position is unknown.
    ///
    /// A transaction must contain an offset. Otherwise the group coordinator cannot fence it, and a member that the
    /// group has already replaced could still commit it.
    pub(crate) fn processed_to(&self) -> Option<i64> {
        let held = self.order.oldest_sorted_offset();
        held.or(self.buffer.position).or(self.last_valid_position)
    }

    /// Returns whether the offset has moved or must be recommitted. Brokers reject offsets of a nonexistent topic.
    pub(crate) fn needs_commit(&self) -> bool {
        let has_moved = self.processed_to() != self.committed_offset();
        self.buffer.position.is_some()
            && (has_moved || (self.buffer.recommit && self.buffer.absence.is_none() && !self.awaits_topic_id()))
    }

    /// Returns whether the committed offset has no topic ID, and no fetch has supplied the ID yet. The offset must not
    /// be recommitted until then: if the topic was recreated meanwhile, the old offset would apply to the new topic.
    fn awaits_topic_id(&self) -> bool {
        self.buffer.log.id.is_none()
            && self.buffer.log.opened_id.is_some()
            && self.buffer.fetched_count == 0
            && self.buffer.end.is_none()
    }

    /// Returns whether a change of the metadata alone may be committed.
    pub(crate) fn may_update_metadata(&self, has_worked: bool) -> bool {
        self.buffer.absence.is_none() && (has_worked || !self.awaits_topic_id())
    }

    /// Returns whether the offset is a safe place for task-wide metadata. That of a missing topic is not, nor that of
    /// a history topic, which a later version of the application may no longer read.
    pub(crate) fn may_carry_task_metadata(&self) -> bool {
        self.buffer.absence.is_none() && self.order.part() != Part::History
    }

    pub(crate) fn log_position(&self) -> Option<LogPosition> {
        Some(LogPosition::new(
            &self.buffer.partition.topic,
            self.buffer.log.id,
            self.processed_to()?,
        ))
    }

    pub(crate) fn leader_epoch_at(&self, offset: i64) -> Option<i32> {
        self.buffer.log.epoch_at(offset)
    }

    pub(crate) fn set_table_marker(&mut self, marker: TableMarker) {
        self.table = Some(marker);
    }

    /// Adds the input's own entries to the metadata of its task.
    pub(crate) fn add_to_metadata(&self, metadata: &mut OffsetMetadata) {
        (metadata.partition_time, metadata.table) = (Some(self.buffer.partition_time), self.table);
        metadata.move_limit = self
            .buffer
            .limit
            .filter(|_| metadata.move_phase == Some(MovePhase::Drain));
        metadata.operators.named.extend_from_slice(&self.unknown_entries);
        self.order.add_to_metadata(self.buffer.position, metadata);
    }

    pub(crate) fn attempt_commit(&mut self, offset: i64, metadata: Box<OffsetMetadata>) {
        self.attempted = Some((offset, StoredMetadata::Written(metadata)));
    }

    /// Returns whether the commit in flight has an offset of this input. That meets a request to recommit.
    pub(crate) fn join_commit(&mut self) -> bool {
        self.buffer.recommit &= self.attempted.is_none();
        self.attempted.is_some()
    }

    pub(crate) fn finish_commit(&mut self) {
        self.committed = self.attempted.take().or(self.committed.take());
    }
}
