//! Decides where each input of a task starts. If an input has no committed offset, then either it is new, or its topic
//! was recreated, or its offset was lost.
//!
//! Two kinds of evidence tell these cases apart. The task's *lineage* is the topic IDs and offsets saved in its offset
//! metadata and its database. The *coverage* lists the source partitions that have ever had a committed offset.

use super::{TaskLogMetadata, own_changelogs};
use crate::{
    cluster::{OffsetToCommit, TopicPartition},
    dsl::engine::{OffsetReset, TopicRef},
    error::{Error, ErrorKind, Result},
    restore::Changelog,
    runtime::io::start_metadata,
    task::{
        CommittedInput, CommittedMetadata, Lineage, LogId, LogPosition, Origin, SET_AN_OFFSET, SourceKind, SourceLog,
    },
};

/// The reason why an input has no committed offset.
enum MissingOffsetCause {
    New,
    Recreated,
    /// The offset has expired or was deleted. Holds the last known offset.
    Lost(Option<i64>),
}

/// What a task's state reveals about its earlier input.
struct InputEvidence<'a> {
    local: Option<&'a Lineage>,
    /// Whether no other instance has written to the changelogs since the local lineage was recorded.
    local_is_current: bool,
    /// Whether the stores contain the effects of earlier input, regardless of where reading starts.
    holds_input: bool,
    has_offsets: bool,
}

impl TaskLogMetadata<'_> {
    /// Returns which log each input reads. Fails if an offset was lost, or if a recreated topic cannot be accepted.
    pub(super) fn sources(
        &self,
        inputs: &[CommittedInput],
        changelogs: &[Changelog],
        local: Option<&Lineage>,
    ) -> Result<Vec<SourceLog>> {
        let written = |c: &Changelog| {
            local
                .and_then(|l| l.position(&c.partition.topic))
                .map_or(0, |log| log.offset)
        };
        let mut stores = self.subtopology.stores.iter();
        let has_unlogged = stores.any(|s| s.spec.is_on_disk() && s.changelog.is_none() && s.source_changelog.is_none());
        let evidence = InputEvidence {
            local,
            // A transaction marker may follow the last record.
            local_is_current: local.is_some() && own_changelogs(changelogs).all(|c| c.bounds.end - 1 <= written(c)),
            holds_input: own_changelogs(changelogs).any(|c| c.bounds.end > 0) || (has_unlogged && local.is_some()),
            has_offsets: inputs.iter().any(|input| input.committed.is_some()),
        };
        let (mut sources, mut lost) = (Vec::new(), Vec::new());
        for input in inputs {
            let mut log = self.source(input, changelogs);
            let TopicPartition { topic, partition } = &input.partition;
            let missing = self.bounds.get(&input.partition);
            match missing.map(|bounds| self.explain_missing_offset(&input.partition, &log, *bounds, &evidence)) {
                None if !LogId::differ(log.id, log.opened_id) => {}
                None | Some(MissingOffsetCause::Recreated) => {
                    log.accept_recreation(&input.partition)?;
                    (log.id, log.origin) = (log.opened_id, Origin::Recreated);
                }
                Some(MissingOffsetCause::New) => log.id = log.opened_id,
                Some(MissingOffsetCause::Lost(None)) => lost.push(format!("{topic}-{partition}")),
                Some(MissingOffsetCause::Lost(Some(at))) if evidence.local_is_current && own_changelogs(changelogs).next().is_some() => lost.push(format!("{topic}-{partition} (last known offset {at})")),
                Some(MissingOffsetCause::Lost(Some(at))) => lost.push(format!(
                    "{topic}-{partition} (the offset was {at} or higher: this instance does not have the task's latest state)"
                )),
            }
            sources.push(log);
        }
        if lost.is_empty() {
            return Ok(sources);
        }
        let message = format!(
            "there is no committed offset for {}, but the application has processed input before: the offset has expired or was deleted, \
             or the topic was replaced. The reset policy could apply records twice or skip them",
            lost.join(", ")
        );
        Err(Error::new(ErrorKind::OffsetsLost, message).advised(SET_AN_OFFSET))
    }

    fn source(&self, input: &CommittedInput, changelogs: &[Changelog]) -> SourceLog {
        let (topic, index) = (&input.partition.topic, input.source.0 as usize);
        let committed = self.committed.get(&input.partition);
        SourceLog {
            id: committed.and_then(|lineage| lineage.position(topic)?.id),
            opened_id: self.ids.get(topic),
            former_id: None,
            epoch: committed.and_then(|lineage| Some((lineage.position(topic)?.offset, lineage.leader_epoch?))),
            kind: match self.subtopology.sources.get(index) {
                Some(TopicRef::Internal(_)) => SourceKind::Repartition,
                // A warm start's history topic. Like a repartition topic, only the application writes and purges it.
                Some(TopicRef::External(source)) if source != topic => SourceKind::Repartition,
                _ if changelogs.iter().any(|c| c.partition == input.partition) => SourceKind::Table,
                _ => SourceKind::Plain,
            },
            origin: match &input.committed {
                Some((_, metadata)) if CommittedMetadata::has_read(metadata) => Origin::Processing,
                _ => Origin::Chosen,
            },
            policy: self.subtopology.resets.get(index).copied().flatten(),
        }
    }

    fn explain_missing_offset(
        &self,
        partition: &TopicPartition,
        log: &SourceLog,
        (first, end): (i64, i64),
        evidence: &InputEvidence<'_>,
    ) -> MissingOffsetCause {
        let topic = &partition.topic;
        let is_same = |known: &LogPosition| !LogId::differ(known.id, log.opened_id);
        let local = evidence
            .local
            .filter(|_| evidence.holds_input)
            .and_then(|lineage| lineage.position(topic));
        // Ignore an outdated local lineage with an old topic ID: another instance may have processed the new topic.
        let local = local.filter(|known| evidence.local_is_current || is_same(known));
        let known: Vec<LogPosition> = self.committed_positions(topic).chain(local).collect();
        let last = known.iter().copied().filter(is_same).map(|known| known.offset).max();
        let covered = self
            .request
            .coverage
            .coverage(topic)
            .filter(|c| i64::from(partition.partition) < c.offset);
        let had_offset = last.is_some() || covered.as_ref().is_some_and(is_same);
        if !had_offset && !known.is_empty() {
            return MissingOffsetCause::Recreated;
        }
        let implies_earlier_offset = match log.kind {
            // Records are purged only after a commit, so a log start offset above 0 proves that an offset existed.
            SourceKind::Repartition => first > 0,
            // Start offsets are committed before any store write, so a crash cannot explain state without offsets.
            _ => evidence.holds_input && !evidence.has_offsets && !evidence.local_is_current,
        };
        let has_no_affected_records = first == end && last.is_none_or(|last| last >= first);
        // Without state, only the output is affected, and the user may have chosen what happens to that.
        let is_harmful = self.has_state || (self.guards_offsets && log.policy.is_none());
        if is_harmful && (had_offset || implies_earlier_offset) && !has_no_affected_records {
            MissingOffsetCause::Lost(last)
        } else if !had_offset && covered.is_some() {
            MissingOffsetCause::Recreated
        } else {
            MissingOffsetCause::New
        }
    }

    /// Applies the reset policy to new inputs, and returns the offsets to commit. `lineage` must list the changelogs.
    pub(super) fn start_offsets(
        &self,
        inputs: &mut [CommittedInput],
        sources: &[SourceLog],
        mut lineage: Lineage,
    ) -> Vec<OffsetToCommit> {
        let mut start_offsets = Vec::new();
        for (input, log) in inputs
            .iter_mut()
            .zip(sources)
            .filter(|(_, log)| log.origin != Origin::Recreated)
        {
            let start = self
                .bounds
                .get(&input.partition)
                .and_then(|&(first, end)| match input.reset {
                    OffsetReset::Earliest => self.guards_offsets.then_some(first),
                    OffsetReset::Latest => Some(end),
                    OffsetReset::ByDuration(_) => Some(input.since.unwrap_or(end)),
                    OffsetReset::None => None,
                });
            if let Some(offset) = start {
                input.committed = Some((offset, start_metadata()));
                start_offsets.push((input.partition.clone(), offset));
            }
            if let Some((offset, _)) = input.committed {
                lineage
                    .logs
                    .push(LogPosition::new(&input.partition.topic, log.id, offset));
            }
        }
        let commit = |(partition, offset): (TopicPartition, i64)| {
            let metadata = lineage.added_to("", &partition.topic);
            OffsetToCommit::new(partition, offset, metadata)
        };
        start_offsets.into_iter().map(commit).collect()
    }
}
