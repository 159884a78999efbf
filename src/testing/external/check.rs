//! Compares the external systems with the committed records of their topics.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    DEAD_LETTERS, External,
    source::{Broker, State},
    target::Target,
};
use crate::{
    cluster::{Isolation, TopicPartition},
    task::partition_of,
    testing::{
        checks::{CheckResult, Checker, read},
        report::SeenRecord,
        world::lock,
    },
};

/// The values and timestamps of each key.
type ByKey<'a> = BTreeMap<Option<&'a [u8]>, Vec<(Option<&'a [u8]>, Option<i64>)>>;

fn partitions<'a>(checker: &'a Checker, topic: &str) -> &'a [Vec<SeenRecord>] {
    let watched = checker.watched.iter().find(|watched| *watched.topic == *topic);
    watched.map_or(&[], |watched| &watched.seen)
}

impl External {
    /// Describes what the sources and sinks have yet to copy. Fails if anything was lost, repeated or misplaced.
    pub(in crate::testing) fn unfinished_work(&self, checker: &Checker) -> CheckResult<Option<String>> {
        let systems = self.lock();
        systems.violation.clone().map_or(Ok(()), Err)?;
        let partition = TopicPartition::new(DEAD_LETTERS, 0);
        let letters = read(&checker.cluster, &partition, Isolation::ReadCommitted, 0)?;
        let mut left = None;
        let mut invalid = Vec::new();
        for (topic, broker) in &systems.sources {
            let entries = || broker.splits.iter().flatten();
            invalid.extend(
                entries()
                    .filter(|entry| !entry.is_valid)
                    .map(|entry| &entry.message.key),
            );
            let stored =
                count_stored_messages(broker, partitions(checker, topic)).map_err(|e| format!("{topic}: {e}"))?;
            let missing = entries().filter(|entry| entry.is_valid).count() - stored;
            if broker.is_queue && entries().any(|entry| matches!(entry.state, State::Due(_))) {
                left = Some(format!("messages for {topic} are not acknowledged"));
            } else if missing > 0 {
                left = Some(format!("{missing} messages are not in {topic}"));
            }
        }
        for letter in &letters {
            let index = invalid.iter().position(|key| **key == letter.key);
            invalid.swap_remove(index.ok_or("a dead letter is repeated, or its message was valid")?);
        }
        if !invalid.is_empty() {
            left = Some(format!("{} invalid messages have no dead letter", invalid.len()));
        }
        for (topic, target) in &systems.targets {
            for (partition, seen) in (0..).zip(partitions(checker, topic)) {
                let missing =
                    count_unpublished(target, partition, seen).map_err(|e| format!("{topic}-{partition}: {e}"))?;
                if missing > 0 {
                    left = Some(format!("{missing} records of {topic}-{partition} are not published"));
                }
            }
        }
        Ok(left)
    }

    /// Checks once more after the instances have stopped, and adds the event counts to those of the simulation.
    pub(in crate::testing) fn finish(&self, checker: &Checker) -> CheckResult {
        self.unfinished_work(checker)?;
        let happened = std::mem::take(&mut self.lock().happened);
        lock(&checker.world).happened.extend(happened);
        Ok(())
    }
}

/// Returns how many messages are in the topic. Fails on a duplicate, or if a log's messages are out of order.
fn count_stored_messages(broker: &Broker, partitions: &[Vec<SeenRecord>]) -> CheckResult<usize> {
    let mut published = ByKey::new();
    for entry in broker.splits.iter().flatten().filter(|entry| entry.is_valid) {
        let message = &entry.message;
        let of_key = published.entry(message.key.as_deref()).or_default();
        of_key.push((message.value.as_deref(), message.timestamp));
    }
    for record in partitions.iter().flatten() {
        let (key, location) = (record.key.as_deref(), format!("{}@{}", record.partition, record.offset));
        if key.is_some_and(|key| partition_of(key, partitions.len() as i32) != record.partition) {
            return Err(format!("the record {location} is in the wrong partition"));
        }
        let rest = published.entry(key).or_default();
        let content = (record.value.as_deref(), Some(record.timestamp));
        match rest.iter().position(|message| *message == content) {
            None => return Err(format!("the record {location} is a duplicate")),
            Some(1..) if !broker.is_queue && key.is_some() => {
                return Err(format!("a message before {location} is lost"));
            }
            Some(index) => rest.remove(index),
        };
    }
    Ok(partitions.iter().map(Vec::len).sum())
}

/// Returns how many committed records the target lacks. The target must hold a prefix of the committed records, not
/// counting those that it rejects. It may hold duplicates only if it does not store offsets.
fn count_unpublished(target: &Target, partition: i32, committed: &[SeenRecord]) -> CheckResult<usize> {
    let mut expected = committed.iter().filter(|record| !target.rejects(record.offset));
    let mut offsets = BTreeSet::new();
    for written in target.written.get(&partition).into_iter().flatten() {
        if !offsets.insert(written.offset) && !target.stores_offsets {
            continue;
        }
        let is_next = |next: &SeenRecord| {
            (next.offset, next.timestamp) == (written.offset, written.timestamp)
                && (&next.key, &next.value) == (&written.key, &written.value)
        };
        if !expected.next().is_some_and(is_next) {
            return Err(format!(
                "the target has offset {}, which is not the next committed record",
                written.offset
            ));
        }
    }
    Ok(expected.count())
}
