//! What the committed offsets of a version say about its tasks.
use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{
    log::Log,
    service::{Program, rejection},
};
use crate::{
    cluster::{
        OffsetToCommit, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse, NoopWaker},
    },
    dsl::{engine::RawRecord, internal::IntoOrdered},
    error::Result,
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, pending, retry_if_missing},
            scan::Ranges,
            steps::poll_to_completion,
        },
    },
    task::{
        CommittedMetadata, next_due_time,
        order::{
            processed_below, read_below, stamp_time,
            version::{SourceOffsets, VersionMarks, journal_topic},
        },
    },
};

pub(super) struct InputProgress {
    pub(super) log: Range<i64>,
    /// The offset is -1 if there is none.
    committed: OffsetToCommit,
    pub(super) marks: VersionMarks,
}

impl InputProgress {
    pub(super) fn processed(&self) -> i64 {
        processed_below(self.committed.offset, &self.committed.metadata)
    }

    /// Returns the highest timestamp that has been processed, or -1.
    pub(super) fn time_ms(&self) -> i64 {
        CommittedMetadata::decode(&self.committed.metadata).partition_time
    }

    fn unprocessed(&self) -> Range<i64> {
        self.processed().max(self.log.start)..self.log.end
    }

    /// Includes the records that wait for their turn. A sorted source has journaled those.
    pub(super) fn read(&self) -> i64 {
        read_below(self.committed.offset, &self.committed.metadata)
    }
}

pub(super) struct Progress {
    pub(super) id: String,
    group: Box<dyn GroupClient>,
    pub(super) inputs: BTreeMap<TopicPartition, InputProgress>,
}

impl Progress {
    pub(super) fn new(log: &Log<'_>, id: &str) -> Result<Self> {
        let group = log
            .cluster
            .group(&format!("{}-versions", log.client), id, Arc::new(NoopWaker))?;
        Ok(Self {
            id: id.to_owned(),
            group,
            inputs: BTreeMap::new(),
        })
    }

    pub(super) fn program(&self, log: &Log<'_>) -> Program {
        log.service
            .versions
            .get(&self.id)
            .map(|version| version.program.clone())
            .unwrap_or_default()
    }

    /// Reads the offsets of all inputs. With `require_stable`, it fails while a transaction may still change one.
    pub(super) async fn read(&mut self, log: &mut Log<'_>, require_stable: bool) -> AttemptResult {
        let program = self.program(log);
        let topics = Vec::from_iter(program.sources.into_iter().chain(program.repartition_topics));
        let bounds = log.bounds(&topics)?;
        let is_missing = |topic: &&String| bounds.iter().all(|(partition, _)| *partition.topic != ***topic);
        if let Some(topic) = topics.iter().find(is_missing).filter(|_| !require_stable) {
            return Err(pending(&format!("the topic {topic} is missing")));
        }
        let partitions = bounds.iter().map(|(partition, _)| partition.clone()).collect();
        let request = self.group.send(GroupRequest::FetchOffsets {
            identity: None,
            partitions,
            require_stable,
        });
        let poll = || {
            self.group
                .poll()
                .filter(|(id, _)| *id == request)
                .ok_or_else(|| pending("the group coordinator does not respond"))
        };
        let (_, response) = poll_to_completion(log.timer, REQUEST_TIMEOUT, poll).await?;
        let mut offsets = match response.map_err(retry_if_missing)? {
            GroupResponse::FetchOffsets(offsets) => offsets.into_iter().map(|o| (o.partition.clone(), o)).into_map(),
            _ => BTreeMap::new(),
        };
        let input = |(partition, log): (TopicPartition, _)| {
            let committed = offsets
                .remove(&partition)
                .unwrap_or_else(|| OffsetToCommit::new(partition.clone(), -1, ""));
            (
                partition,
                InputProgress {
                    log,
                    marks: VersionMarks::of_offset(&committed.metadata),
                    committed,
                },
            )
        };
        self.inputs = bounds.into_iter().map(input).into_map();
        Ok(())
    }

    /// Succeeds once every task has completed a step.
    pub(super) async fn require_step(&mut self, log: &mut Log<'_>, step: i64, what: &str) -> AttemptResult {
        self.read(log, false).await?;
        match self.inputs.iter().find(|(_, input)| input.marks.step < step) {
            Some((TopicPartition { topic, partition }, input)) => {
                let (id, offset, end) = (&self.id, input.processed(), input.log.end);
                Err(pending(&format!(
                    "the task of {id} for {topic}-{partition}, at offset {offset} of {end}, has not {what}"
                )))
            }
            None => Ok(()),
        }
    }

    pub(super) fn clocks(&self) -> impl Iterator<Item = i64> {
        self.inputs.values().map(|input| input.marks.clock_ms)
    }

    pub(super) fn finished_until(&self) -> Option<i64> {
        self.inputs
            .values()
            .map(|input| input.marks.finished_ms)
            .max()
            .filter(|time| *time > 0)
    }

    /// Fails unless the journals lead up to the committed offsets, so that a follower can continue from those.
    pub(super) fn require_whole_journals(&self, log: &Log<'_>) -> Result<()> {
        let sources = self.program(log).sources;
        for (TopicPartition { topic, partition }, input @ InputProgress { committed, marks, .. }) in &self.inputs {
            let has_run = marks.journaled < 0 || CommittedMetadata::decode(&committed.metadata).partition_time >= 0;
            if sources.contains(&**topic) && has_run && marks.journaled != input.read() {
                return Err(rejection(format!(
                    "the journal of {} lacks input of {topic}-{partition}: its task has last run without journal(), or has not finished its history",
                    self.id
                )));
            }
        }
        Ok(())
    }

    pub(super) fn unwritten_from(&self) -> Option<i64> {
        self.inputs
            .values()
            .map(|input| input.marks.unwritten_ms)
            .filter(|ms| *ms > 0)
            .min()
    }

    /// Returns the earliest clock of the work that a dead version has not finished, apart from the unread records of the
    /// sources that `successor` reads through its journal.
    pub(super) async fn unfinished_from(&self, log: &Log<'_>, successor: &Self) -> AttemptResult<Option<i64>> {
        let (program, mut first) = (self.program(log), self.unwritten_from());
        let mut include = |time: Option<i64>| first = first.into_iter().chain(time).min();
        for (partition, input) in &self.inputs {
            // These times are only lower bounds. After a restart, they can precede all input.
            let unfinished = |time: i64| time.max(input.marks.promised_ms);
            include(next_due_time(&input.committed.metadata).map(unfinished));
            let is_unread = program.sources.contains(&*partition.topic) && !input.unprocessed().is_empty();
            if is_unread && successor.inputs.get(partition).is_some_and(|own| !own.marks.follows()) {
                include(Some(unfinished(
                    CommittedMetadata::decode(&input.committed.metadata).partition_time,
                )));
            }
        }
        log.scan(self.in_repartition_topics(log), |_, record| {
            include(stamp_time(record.value))
        })
        .await?;
        Ok(first)
    }

    /// Returns the records that wait in repartition topics.
    pub(super) fn in_repartition_topics(&self, log: &Log<'_>) -> Ranges {
        let sources = self.program(log).sources;
        let inputs = self
            .inputs
            .iter()
            .filter(|(partition, _)| !sources.contains(&*partition.topic));
        inputs
            .map(|(partition, input)| (partition.clone(), input.unprocessed()))
            .collect()
    }

    /// Returns the earliest Kafka timestamp among the next records of the sources.
    pub(super) async fn first_unread(&self, log: &Log<'_>) -> AttemptResult<Option<i64>> {
        let (sources, mut first) = (self.program(log).sources, None::<i64>);
        let inputs = self
            .inputs
            .iter()
            .filter(|(partition, _)| sources.contains(&*partition.topic));
        let heads = inputs.map(|(partition, input)| {
            let next = input.read().max(input.log.start);
            (partition.clone(), next..input.log.end.min(next + 20))
        });
        let visit = |_, record: RawRecord<'_>| first = first.into_iter().chain([record.timestamp]).min();
        log.scan(heads.collect(), visit).await?;
        Ok(first)
    }

    pub(super) fn offsets(&self, log: &Log<'_>) -> SourceOffsets {
        let of_topic = |topic: String| {
            let inputs = self.inputs.iter().filter(|(partition, _)| *partition.topic == *topic);
            let offsets = inputs.map(|(_, input)| input.read()).collect();
            (topic, offsets)
        };
        self.program(log).sources.into_iter().map(of_topic).into_map()
    }

    pub(super) fn journal_ends(&self, log: &mut Log<'_>) -> AttemptResult<SourceOffsets> {
        let mut ends = SourceOffsets::new();
        for source in self.program(log).sources {
            let topic = journal_topic(&self.id, &source);
            let bounds = log.bounds(std::slice::from_ref(&topic))?;
            if bounds.is_empty() {
                return Err(pending(&format!("the topic {topic} is missing")));
            }
            ends.insert(source, bounds.into_iter().map(|(_, range)| range.end).collect());
        }
        Ok(ends)
    }
}
