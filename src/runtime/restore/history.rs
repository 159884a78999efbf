//! Adds the history partitions to a task that is being opened, and chooses the start offsets. In a warm start, a
//! *history partition* holds the records of one source partition from before the *cut-over* time, loaded from files.

use std::collections::BTreeMap;

use super::updater::{OpenRequest, UpdaterParts};
use crate::{
    cluster::{self, Admin, ErrorClass, TopicPartition},
    dsl::{
        engine::OffsetReset,
        topology::{Subtopology, Topology},
    },
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{retry::retry_if_transient, start_metadata},
    },
    task::{CommittedInput, CommittedMetadata, order::HistoryPhase},
};

/// Returns the history partitions that a task may have.
pub(in crate::runtime) fn history_partitions(
    topology: &Topology,
    application_id: &str,
    (subtopology, partition): (&Subtopology, i32),
) -> Vec<TopicPartition> {
    let sources = subtopology.sources.iter().map(|topic| topic.full_name(application_id));
    let topics = sources.filter_map(|source| topology.plan().history_plan().topic_of(application_id, &source));
    topics.map(|topic| TopicPartition::new(topic, partition)).collect()
}

/// The start offset and the high watermark of a task's history partitions and their source partitions.
#[derive(Default)]
pub(in crate::runtime) struct HistoryInputs {
    starts: BTreeMap<TopicPartition, i64>,
    pub(in crate::runtime) ends: BTreeMap<TopicPartition, i64>,
}

impl HistoryInputs {
    pub(in crate::runtime) fn add(
        parts: &mut UpdaterParts,
        request: &OpenRequest,
        inputs: &mut Vec<CommittedInput>,
        wall_ms: i64,
    ) -> Result<Self> {
        let (mut found, topology) = (Self::default(), parts.topology.clone());
        let plan = topology.plan().history_plan();
        for live in inputs.clone() {
            let topic = plan.topic_of(&parts.application_id, &live.partition.topic);
            if let Some((topic, cut_over)) = topic.zip(plan.cut_over) {
                found.look_up_source(parts, &live, cut_over, wall_ms)?;
                inputs.extend(found.look_up_history(parts, request, &live, topic)?);
            }
        }
        Ok(found)
    }

    fn bounds(&mut self, parts: &mut UpdaterParts, partition: &TopicPartition) -> Result<i64> {
        let (first, end) = parts.bounds_of(partition)?;
        self.ends.insert(partition.clone(), end);
        Ok(first)
    }

    /// Looks up the start offset of a source partition, and fails if records after the cut-over may have been deleted.
    /// Start-up has checked this too, but retention keeps deleting records while the history is processed.
    fn look_up_source(
        &mut self,
        parts: &mut UpdaterParts,
        live: &CommittedInput,
        cut_over: i64,
        wall_ms: i64,
    ) -> Result<()> {
        let first = self.bounds(parts, &live.partition)?;
        let (offset, metadata) = live.committed.clone().unwrap_or_default();
        let is_in_journal = parts.topology.plan().inherited_since(&live.partition.topic).is_some();
        if is_in_journal || CommittedMetadata::decode(&metadata).partition_time >= cut_over {
            return Ok(());
        }
        if offset < first
            && !history_covers_deleted(parts.admin.as_mut(), &live.partition, cut_over, wall_ms)
                .map_err(retry_if_transient)?
        {
            return Err(gap_error(&live.partition, first, cut_over));
        }
        self.starts.insert(live.partition.clone(), first);
        Ok(())
    }

    fn look_up_history(
        &mut self,
        parts: &mut UpdaterParts,
        request: &OpenRequest,
        live: &CommittedInput,
        topic: String,
    ) -> Result<Option<CommittedInput>> {
        let partition = TopicPartition::new(topic.as_str(), live.partition.partition);
        let committed = request.committed.iter().find(|o| o.partition == partition);
        let metadata = live.committed.as_ref().map_or("", |(_, metadata)| metadata);
        if committed.is_none() && HistoryPhase::of_offset(metadata).is_some() {
            return Ok(None);
        }
        let counts = parts
            .admin
            .partition_counts(std::slice::from_ref(&topic), REQUEST_TIMEOUT);
        let Some((_, count)) = counts.map_err(retry_if_transient)?.pop() else {
            let error = Error::new(ErrorKind::Retry, format!("the topic {topic} does not exist"));
            return Err(error.advised("if it was deleted, load the history again after `millstream reset`"));
        };
        if partition.partition >= count {
            return Ok(None);
        }
        if self.bounds(parts, &partition)? > 0 && committed.is_none() {
            let message =
                "the history has been processed and purged, but the application has no committed offset for it";
            let error = Error::new(ErrorKind::OffsetsLost, message).at(topic, partition.partition);
            return Err(error.advised("load the history again after `millstream reset`"));
        }
        self.starts.insert(partition.clone(), 0);
        Ok(Some(CommittedInput {
            source: live.source,
            committed: committed.map(|o| (o.offset, o.metadata.clone())),
            reset: OffsetReset::Earliest,
            since: None,
            partition,
        }))
    }

    /// Raises each input's offset to its start offset. A source partition needs an offset long before its first fetch.
    pub(in crate::runtime) fn apply(&self, inputs: &mut [CommittedInput]) {
        for input in inputs {
            if let Some(first) = self.starts.get(&input.partition) {
                let (offset, _) = input.committed.get_or_insert_with(|| (0, start_metadata()));
                *offset = (*offset).max(*first);
            }
        }
    }
}

/// Returns whether all records that have been deleted from a source partition were older than the cut-over.
pub(in crate::runtime) fn history_covers_deleted(
    admin: &mut dyn Admin,
    partition: &TopicPartition,
    cut_over: i64,
    wall_ms: i64,
) -> cluster::Result<bool> {
    let mut first_since = |time| admin.offsets_since(std::slice::from_ref(partition), time, REQUEST_TIMEOUT);
    let oldest = first_since(0)?.pop().flatten();
    if oldest.is_some() && first_since(cut_over)?.pop().flatten() != oldest {
        return Ok(true);
    }
    // No record older than the cut-over is left, which is normal in a quiet partition. Check whether the retention
    // settings could have deleted a newer record.
    let mut setting = |name| match admin.topic_setting(&[partition.topic.to_string()], name, REQUEST_TIMEOUT) {
        Err(error) if error.class == ErrorClass::Fatal => Ok(None),
        found => found.map(|mut values| values.pop().flatten()),
    };
    if setting("cleanup.policy")?.is_some_and(|policy| policy == "compact") {
        return Ok(true);
    }
    let retention_ms = setting("retention.ms")?.and_then(|value| value.parse::<i64>().ok());
    let is_by_time = setting("retention.bytes")?.is_none_or(|bytes| bytes.starts_with('-'));
    Ok(is_by_time && retention_ms.is_some_and(|ms| ms >= 0 && wall_ms.saturating_sub(ms) < cut_over))
}

pub(in crate::runtime) fn gap_error(partition: &TopicPartition, first: i64, cut_over: i64) -> Error {
    let message = format!(
        "the records before offset {first} have been deleted, and some may be from after the cut-over {cut_over}, so \
         neither the history nor the topic would supply them"
    );
    Error::new(ErrorKind::OffsetsLost, message)
        .at(partition.topic.clone(), partition.partition)
        .advised(
            "export a newer history and choose a cut-over within the topic's retention, after `millstream reset` if the load \
             had begun; if the partition is only quiet, grant DESCRIBE_CONFIGS on the topic",
        )
}
