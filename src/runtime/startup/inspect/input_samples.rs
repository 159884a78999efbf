//! Samples source topics for records that are not in the default partition of their key.

use std::collections::BTreeMap;

use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{
        engine::OffsetReset,
        internal::{PlacedInput, partition_of_hash},
        topology::Topology,
    },
    error::Result,
    runtime::{
        io::retry::{AttemptResult, Failure},
        startup::{
            facts::InputSample,
            session::{Offsets, Session, count_in, tails},
        },
    },
};

/// The number of offsets that are read from the committed offset of each partition, and again before its end.
const SAMPLE_OFFSETS: i64 = 200;

pub(super) async fn take(
    session: &mut Session<'_>,
    topology: &Topology,
) -> AttemptResult<Result<BTreeMap<String, InputSample>>> {
    let topics = Vec::from_iter(
        topology
            .plan()
            .placed_inputs()
            .map(|input| input.topic.name().to_string()),
    );
    let (mut committed, mut samples) = (session.last_committed(&topics)?, BTreeMap::new());
    if let Some(old) = session.config.move_state_from.as_ref().filter(|_| committed.is_empty()) {
        // A dry run has not copied the offsets.
        committed = session.committed(old)?;
    }
    for (topic, input) in topics.into_iter().zip(topology.plan().placed_inputs()) {
        match sample(session, &input, &committed).await {
            // An offline partition must not prevent a restart. The tasks check every record anyway.
            Err(Failure::Retriable(error) | Failure::Pending(error)) if !committed.is_empty() => return Ok(Err(error)),
            sample => samples.insert(topic, sample?),
        };
    }
    Ok(Ok(samples))
}

async fn sample(session: &mut Session<'_>, input: &PlacedInput<'_>, committed: &Offsets) -> AttemptResult<InputSample> {
    let (topic, mut sample) = (input.topic.name(), InputSample::default());
    let bounds = session.bounds(&[topic.to_string()], Isolation::ReadCommitted)?;
    let (count, is_joined) = (count_in(&bounds, topic), !input.joined_topics().is_empty());
    let first = if input.reset == OffsetReset::Earliest {
        0
    } else {
        i64::MAX
    };
    let next = |partition: &TopicPartition| committed.get(partition).map_or(first, |next| next.offset);
    let heads = Vec::from_iter(bounds.iter().map(|(partition, all)| {
        let start = next(partition).max(all.start).min(all.end);
        (
            partition.clone(),
            start..(start + SAMPLE_OFFSETS).min(all.end - SAMPLE_OFFSETS),
        )
    }));
    for mut ranges in [heads, tails(bounds, SAMPLE_OFFSETS)] {
        ranges.retain(|(_, range)| !range.is_empty());
        if count < 2 || ranges.is_empty() {
            continue;
        }
        let read = session.read(&ranges, Isolation::ReadCommitted, |index, record| {
            let (Some(key), partition) = (record.key, ranges[index].0.partition) else {
                return Ok(());
            };
            *sample.keyed.entry(partition).or_default() += 1;
            let fits = |hash, count| partition_of_hash(hash, count) == partition;
            let is_history = input.cut_over.is_some_and(|cut_over| record.timestamp < cut_over);
            let (hash, is_unprocessed) = (input.hash(key), record.offset >= next(&ranges[index].0) && !is_history);
            let found = match fits(hash, count) {
                true if is_joined && input.reencoded_hash(key).is_some_and(|hash| !fits(hash, count)) => {
                    &mut sample.reencoded
                }
                // A processed record says nothing about its producer if it fits a count that the topic may have had.
                false if is_unprocessed || !(partition + 1..count).any(|count| fits(hash, count)) => {
                    sample.has_unprocessed |= is_unprocessed;
                    &mut sample.misplaced
                }
                _ => return Ok(()),
            };
            found.keys.insert(hash);
            *found.records.entry(partition).or_default() += 1;
            Ok(())
        });
        read.await?;
    }
    Ok(sample)
}
