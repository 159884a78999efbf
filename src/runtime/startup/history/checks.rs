//! The checks and topics for a warm start. A topic's *history* is loaded from files and supplies the records before the
//! *cut-over* time. The source topic must still have all later records, or there would be a gap.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure},
            writer::SourceRecord,
        },
        restore::history::{gap_error, history_covers_deleted},
        startup::{
            facts::has_processed,
            session::{Session, tails},
        },
        topics::{self, Topic},
    },
    task::{order::HistoryPhase, partition_of},
};

/// The number of records at the end of each source partition whose keys are checked.
const SAMPLE_RECORDS: i64 = 200;
const RESET_ADVICE: &str = "run `millstream reset`, which also deletes what has been loaded";

/// Checks that the source topic has all records from the cut-over on. Returns its partition count.
pub(super) fn check_source_is_complete(
    session: &mut Session<'_>,
    topology: &Topology,
    source: &str,
    cut_over: i64,
    wall_ms: i64,
) -> AttemptResult<i32> {
    if cut_over > wall_ms {
        let message =
            format!("the cut-over {cut_over} is in the future, so the input cannot have all records before it");
        return Err(Failure::Fatal(Error::new(ErrorKind::Configuration, message).advised(
            "give history_before a time before the export, in milliseconds since the epoch",
        )));
    }
    let bounds = session.bounds(&[source.to_owned()], Isolation::ReadUncommitted)?;
    for (partition, range) in bounds
        .iter()
        .filter(|(_, range)| range.start > 0 && topology.plan().inherited_since(source).is_none())
    {
        if !history_covers_deleted(session.admin, partition, cut_over, wall_ms)? {
            return Err(Failure::Fatal(gap_error(partition, range.start, cut_over)));
        }
    }
    match bounds.len() {
        0 => Err(Failure::Retriable(Error::new(
            ErrorKind::MissingSourceTopic,
            "the topic is missing",
        ))),
        count => Ok(count as i32),
    }
}

/// Creates the history and positions topics. If the load `has_begun`, the history topic must already exist.
pub(super) fn create_topics(
    session: &mut Session<'_>,
    (topic, partitions): (&str, i32),
    has_begun: bool,
) -> AttemptResult {
    let found = session.admin.partition_counts(&[topic.to_owned()], REQUEST_TIMEOUT)?;
    match found.first() {
        Some((_, count)) if *count != partitions => {
            let message = format!("the topic has {partitions} partitions, but {topic} has {count}");
            return Err(Failure::Fatal(
                Error::new(ErrorKind::PartitionsAdded, message).advised(RESET_ADVICE),
            ));
        }
        None if has_begun => {
            let error = Error::new(ErrorKind::OffsetsLost, format!("{topic} was deleted during the load"));
            return Err(Failure::Retriable(error.advised(RESET_ADVICE)));
        }
        _ => {}
    }
    let config = session.config;
    let history = Topic::history(config, topic).with_partitions(partitions);
    topics::create(
        session.admin,
        &[history, Topic::positions(config, &config.application_id)],
    )?;
    Ok(())
}

/// Returns whether the history `topic` has been loaded, and no task depends on it or on the cut-over any more.
pub(super) fn has_outlived_history(session: &mut Session<'_>, source: &str, topic: &str) -> AttemptResult<bool> {
    let bounds = session.bounds(&[topic.to_owned()], Isolation::ReadUncommitted)?;
    if bounds.values().all(|range| range.end == 0) {
        return Ok(false);
    }
    let committed = session.last_committed_by(&session.config.application_id)?;
    Ok(bounds.keys().all(|history| {
        let offset = committed.get(&TopicPartition::new(source, history.partition));
        offset.is_some_and(|offset| HistoryPhase::of_offset(&offset.metadata) == Some(HistoryPhase::Done))
    }))
}

/// Checks, before a load starts, that the application has neither loaded history nor processed input.
pub(super) fn check_no_earlier_input(session: &mut Session<'_>, topic: &str) -> AttemptResult {
    let bounds = session.bounds(&[topic.to_owned()], Isolation::ReadUncommitted)?;
    let message = if bounds.values().any(|range| range.end > 0) {
        format!("{topic} has records, but their position is lost")
    } else if has_processed(session.committed(&session.config.application_id)?.values()) {
        "the application has already processed input".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::Fatal(Error::new(ErrorKind::TopologyChanged, message).advised(
        "remove history_before, or load the history again after `millstream reset`",
    )))
}

/// A sample of the source topic's recent keys, with their partitions. It reveals how the live producers partition.
#[derive(Default)]
pub(super) struct KeySample {
    partitions: i32,
    keys: BTreeMap<Vec<u8>, i32>,
}

impl KeySample {
    pub(super) async fn take(session: &mut Session<'_>, source: &str) -> AttemptResult<Self> {
        let ranges = tails(
            session.bounds(&[source.to_owned()], Isolation::ReadCommitted)?,
            SAMPLE_RECORDS,
        );
        let (partitions, mut keys) = (ranges.len() as i32, BTreeMap::new());
        let read = session.read(&ranges, Isolation::ReadCommitted, |index, record| {
            keys.extend(record.key.map(|key| (key.to_vec(), ranges[index].0.partition)));
            Ok(())
        });
        read.await.map(|()| Self { partitions, keys })
    }

    /// Fails if the `history` records would put keys into other partitions than the live producers do.
    pub(super) fn compare(&self, source: &str, history: &VecDeque<SourceRecord>) -> Result<()> {
        let keyed = || (history.iter()).filter_map(|record| Some((record.key.as_ref()?, record.partition)));
        if self.keys.is_empty() || keyed().next().is_none() {
            return Ok(());
        }
        let is_default = |key: &[u8], partition: i32| partition_of(key, self.partitions) == partition;
        // If the history uses the default partitioner, every sampled key can be checked against that partitioner.
        // Otherwise only the keys that occur in both the sample and the history can be compared.
        let misplaced: Vec<bool> = match keyed().all(|(key, partition)| is_default(key, partition)) {
            true => self.keys.iter().map(|(key, live)| !is_default(key, *live)).collect(),
            false => keyed()
                .filter_map(|(key, partition)| Some(*self.keys.get(key)? != partition))
                .collect(),
        };
        let (count, all) = (misplaced.iter().filter(|is| **is).count(), misplaced.len());
        // Tolerate up to 10%, because a few records may have been written manually.
        if count * 10 <= all {
            return Ok(());
        }
        let message = format!(
            "{count} of {all} sampled keys of {source} are in another partition than their history would be, so the two \
             would reach different tasks: the producers use another partitioner"
        );
        Err(Error::new(ErrorKind::IncorrectlyPartitioned, message).advised(
            "call repartition() on the source, give each row the producers' partition, or let the producers use murmur2",
        ))
    }
}
