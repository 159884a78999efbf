//! Decides where a running task continues when an input was recreated or truncated, or no longer has the task's position.

use std::collections::BTreeMap;

use super::{Input, Inputs};
use crate::{
    cluster::{TopicPartition, internal::Consumer},
    dsl::{
        engine::OffsetReset,
        internal::{TaskGraph, repeats},
    },
    error::{Error, ErrorKind, Result},
    task::format::{Lineage, LogId, LogPosition},
};

/// Recovery advice for errors about an offset from which the task cannot resume.
pub const SET_AN_OFFSET: &str = "stop all instances, then either choose where to continue (kafka-consumer-groups --reset-offsets \
    --execute --topic TOPIC:PARTITION with --to-offset, --to-earliest or --to-latest, for either kind of group) \
    or rebuild the state with `millstream reset`";

/// The kind of topic that an input reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceKind {
    #[default]
    Plain,
    /// The topic is also the changelog of a store.
    Table,
    Repartition,
}

/// The origin of an input's position, tracked until a fetch confirms it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    #[default]
    Processing,
    /// Set by a reset policy or a tool, with no record processed since. If retention has deleted the offset, reading
    /// begins at the first record.
    Chosen,
    /// The cluster metadata reports that the topic was recreated. That metadata may be stale, so no offset is committed
    /// until a fetch confirms the new topic ID.
    Recreated,
}

/// The identity of the log that an input's position refers to.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceLog {
    pub id: Option<LogId>,
    /// The ID according to metadata when the task was opened.
    pub opened_id: Option<LogId>,
    /// The ID before the topic was recreated.
    pub former_id: Option<LogId>,
    /// `(position, leader epoch of the record before that position)`. As in KIP-320, the epoch reveals a truncation
    /// even if the log has grown past the position again while no consumer was reading it.
    pub epoch: Option<(i64, i32)>,
    pub kind: SourceKind,
    pub origin: Origin,
    /// The reset policy, if the topology names one.
    pub policy: Option<OffsetReset>,
}

impl SourceLog {
    pub(super) fn epoch_at(&self, position: i64) -> Option<i32> {
        self.epoch.filter(|(at, _)| *at == position).map(|(_, epoch)| epoch)
    }

    /// Fails unless a recreated topic may be read from its beginning.
    pub fn accept_recreation(&self, partition: &TopicPartition) -> Result<()> {
        if self.kind == SourceKind::Repartition {
            let message = "the repartition topic was deleted and recreated, and any unprocessed records in it are lost";
            return Err(self.resume_error(partition, message));
        }
        if self.policy == Some(OffsetReset::None) {
            return Err(self.resume_error(partition, "the source topic was deleted and recreated"));
        }
        let message = "the source topic was recreated; reading it from its beginning";
        repeats::warn(
            &format!("{}: {message}", partition.topic),
            format!("partition {}", partition.partition),
        );
        Ok(())
    }

    /// Fails unless the source has a reset policy, or a tool has chosen its offset.
    pub(super) fn accept_loss(&self, partition: &TopicPartition, message: &str) -> Result<()> {
        if self.policy.is_some_and(|policy| policy != OffsetReset::None) || self.origin == Origin::Chosen {
            tracing::warn!(topic = &*partition.topic, partition = partition.partition, "{message}");
            return Ok(());
        }
        let advice = "restore the event_time function if it has changed; a source with offset_reset(OffsetReset::Earliest) \
            accepts the loss";
        Err(
            (Error::new(ErrorKind::OffsetsLost, message).at(partition.topic.clone(), partition.partition))
                .advised(advice),
        )
    }

    fn resume_error(&self, partition: &TopicPartition, message: &str) -> Error {
        let error = match self.policy {
            Some(OffsetReset::None) => Error::new(
                ErrorKind::Configuration,
                format!("{message}; the source's reset policy is OffsetReset::None"),
            ),
            _ => Error::new(ErrorKind::OffsetsLost, message),
        };
        error
            .at(partition.topic.clone(), partition.partition)
            .advised(SET_AN_OFFSET)
    }
}

/// Task-wide state about source and changelog topics.
#[derive(Debug, Default)]
pub struct TaskLogs {
    /// The topic IDs and positions of the changelogs when the task was opened.
    pub opened: Lineage,
    /// For each source topic of the application, how many of its partitions have ever had a committed offset.
    pub coverage: Vec<LogPosition>,
    /// The high watermark of each ordered repartition input whose checkpoint must be recovered (`order/merge/recovery.rs`).
    pub ordered_ends: BTreeMap<TopicPartition, i64>,
    pub has_stores: bool,
    /// Whether the task needs a commit soon, for example because a position was reset and a crash would undo the reset.
    pub wants_commit: bool,
    pub wants_reopening: bool,
}

/// The action to take on a fetch result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resume {
    /// Process the result.
    Use,
    /// Discard the result, and assign the partition at the task's position.
    Reassign,
    /// Discard the result, and wait for the broker to learn that the topic was recreated.
    Wait,
}

impl Inputs {
    pub(crate) fn recommit(&mut self, mut should_recommit: impl FnMut(&TopicPartition) -> bool) {
        for input in &mut self.all {
            input.buffer.recommit |= should_recommit(&input.buffer.partition);
        }
    }

    pub(crate) fn check_log(
        &mut self,
        index: usize,
        fetched_id: Option<LogId>,
        graph: &TaskGraph,
        logs: &mut TaskLogs,
    ) -> Result<Resume> {
        let Some(input) = self.all.get_mut(index) else {
            return Ok(Resume::Use);
        };
        let log = input.buffer.log;
        if fetched_id.is_some() && fetched_id == log.former_id {
            return Ok(Resume::Wait);
        }
        // If the position has no topic ID, a recreated topic looks the same as stale metadata. The task is then
        // reopened, which fetches its committed offsets: brokers delete those offsets only if the topic was deleted.
        let topic_may_be_new = input.buffer.absence.is_some() || LogId::differ(log.opened_id, fetched_id);
        let may_be_recreated_without_id = log.id.is_none() && topic_may_be_new && input.buffer.position.is_some();
        let reopens_if_id_changes = log.kind == SourceKind::Table || log.origin == Origin::Recreated;
        if may_be_recreated_without_id || (reopens_if_id_changes && LogId::differ(log.opened_id, fetched_id)) {
            if !may_be_recreated_without_id {
                // When the task is reopened, it finds the old ID in the committed offset.
                input.buffer.absence = None;
                input.buffer.recommit = true;
            }
            logs.wants_reopening = true;
            return Ok(Resume::Reassign);
        }
        if LogId::differ(log.id, fetched_id) {
            self.restart_recreated_input(index, fetched_id, graph, logs)?;
            return Ok(Resume::Reassign);
        }
        if log.origin == Origin::Recreated {
            logs.wants_commit = true;
            graph
                .calls()
                .restart_log(&input.buffer.partition.topic, log.id.map(LogId::bits));
        }
        if log.id.is_none() && fetched_id.is_some() {
            input.buffer.log.id = fetched_id;
            self.recommit(|_| true);
        }
        Ok(Resume::Use)
    }

    /// If the old ID is known, the next fetch decides, because the consumer's report may come from stale metadata.
    pub(crate) fn reported_recreated(&mut self, index: usize, graph: &TaskGraph, logs: &mut TaskLogs) -> Result<()> {
        match self.all.get(index) {
            Some(input) if input.buffer.log.id.is_none() => self.restart_recreated_input(index, None, graph, logs),
            _ => Ok(()),
        }
    }

    fn restart_recreated_input(
        &mut self,
        index: usize,
        id: Option<LogId>,
        graph: &TaskGraph,
        logs: &mut TaskLogs,
    ) -> Result<()> {
        let input = &mut self.all[index];
        input.buffer.log.accept_recreation(&input.buffer.partition)?;
        input.buffer.log.former_id = std::mem::replace(&mut input.buffer.log.id, id);
        graph
            .calls()
            .restart_log(&input.buffer.partition.topic, id.map(LogId::bits));
        input.reposition(0, None, logs);
        self.recommit(|_| true);
        Ok(())
    }
}

impl Input {
    pub(crate) fn adopt(&mut self, log: SourceLog) {
        // The age of the committed offset is unknown. Commit it again, so that the broker does not expire it.
        (self.buffer.log, self.buffer.recommit) = (log, true);
        if log.origin == Origin::Recreated {
            (self.buffer.position, self.buffer.log.epoch, self.reset) = (None, None, OffsetReset::Earliest);
        }
    }

    pub(crate) fn update_epoch(&mut self, consumer: &dyn Consumer) {
        if let Some(position) = self
            .buffer
            .position
            .filter(|position| self.buffer.log.epoch_at(*position).is_none())
        {
            let epoch = consumer.leader_epoch(&self.buffer.partition, position);
            self.buffer.log.epoch = epoch.map(|epoch| (position, epoch));
        }
    }

    fn reposition(&mut self, offset: i64, epoch: Option<i32>, logs: &mut TaskLogs) {
        if Some(offset) <= self.buffer.position {
            self.order.forget_offsets(&self.buffer.partition);
        }
        (self.buffer.position, self.buffer.absence) = (Some(offset), None);
        (self.buffer.log.epoch, self.buffer.log.origin) = (epoch.map(|epoch| (offset, epoch)), Origin::Chosen);
        logs.wants_commit = true;
    }

    pub(crate) fn truncated(&mut self, end: i64, graph: &TaskGraph, logs: &mut TaskLogs) -> Result<()> {
        if self.order.truncate(end) {
            warn_resuming(
                &self.buffer.partition,
                "an ordered topic was truncated, and held records may be lost",
                end,
            );
        }
        let Some(position) = self.buffer.position.filter(|position| *position > end) else {
            return Ok(());
        };
        let message =
            format!("the log was truncated at offset {end} after it had been processed up to offset {position}");
        if self.buffer.log.policy == Some(OffsetReset::None) {
            return Err(self.buffer.log.resume_error(&self.buffer.partition, &message));
        }
        warn_resuming(&self.buffer.partition, &message, end);
        // Keep the leader epoch of the old position. It is an upper bound for the epoch of the record before `end`,
        // which is enough to detect a further truncation.
        let epoch = self.buffer.log.epoch_at(position);
        graph.calls().restart_log(&self.buffer.partition.topic, None);
        self.reposition(end, epoch, logs);
        Ok(())
    }

    pub(crate) fn out_of_range(
        &mut self,
        bounds: Option<(i64, i64)>,
        has_state: bool,
        graph: &TaskGraph,
        logs: &mut TaskLogs,
    ) -> Result<()> {
        let (Some(position), log) = (self.buffer.position, self.buffer.log) else {
            return Ok(());
        };
        let Some((first, end)) = bounds else {
            let message = format!("offset {position} does not exist (OFFSET_OUT_OF_RANGE)");
            if has_state && log.policy != Some(OffsetReset::Latest) {
                return Err(log.resume_error(&self.buffer.partition, &message));
            }
            let TopicPartition { topic, partition } = &self.buffer.partition;
            repeats::warn(
                &format!("{topic}: an offset does not exist (OFFSET_OUT_OF_RANGE); applying the source's reset policy"),
                format!("partition {partition}, offset {position}"),
            );
            self.forget_position();
            return Ok(());
        };
        let is_deleted = position < first;
        if is_deleted
            && self
                .order
                .part()
                .cut_over()
                .is_some_and(|time| self.buffer.partition_time < time)
        {
            // Reopening the task checks whether the warm-start history covers the deleted records.
            logs.wants_reopening = true;
            return Ok(());
        }
        let message = match is_deleted {
            true => format!(
                "the offsets {position} to {} were deleted before they were processed (OFFSET_OUT_OF_RANGE)",
                first - 1
            ),
            false => format!(
                "the log ends at offset {end}, before the position {position} (OFFSET_OUT_OF_RANGE): it was truncated or recreated"
            ),
        };
        let next = match log.policy {
            Some(OffsetReset::None) => None,
            // The runtime passes on a gap in a repartition topic only if its loss is accepted.
            _ if is_deleted && (log.origin == Origin::Chosen || log.kind == SourceKind::Repartition) => Some(first),
            Some(OffsetReset::Latest) => Some(end),
            _ if !is_deleted && has_state => None,
            Some(OffsetReset::Earliest) => Some(first),
            Some(OffsetReset::ByDuration(_)) => Some(
                self.reset_offset
                    .filter(|reset_offset| (first..=end).contains(reset_offset))
                    .unwrap_or(first),
            ),
            None => None,
        };
        let Some(next) = next else {
            let hint = match is_deleted && log.policy.is_none() {
                true => "; a source with offset_reset(OffsetReset::Earliest) accepts such gaps",
                false => "",
            };
            return Err(log.resume_error(&self.buffer.partition, &format!("{message}{hint}")));
        };
        warn_resuming(&self.buffer.partition, &message, next);
        if next < position {
            graph.calls().restart_log(&self.buffer.partition.topic, None);
        }
        self.reposition(next, None, logs);
        Ok(())
    }
}

/// Logs each partition, because the offsets identify the records that were lost.
fn warn_resuming(partition: &TopicPartition, event: &str, next: i64) {
    tracing::warn!(
        topic = &*partition.topic,
        partition = partition.partition,
        "{event}; continuing at offset {next}"
    );
}
