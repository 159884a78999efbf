//! The record format of the progress topic. Each report is complete, so a reader needs only an instance's last one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{dsl::engine::Stamp, task::order::Promise};

/// The first and the last of consecutive partitions.
type Run = (u16, u16);
/// The time and the tie-breaker of a stamp.
type StampParts = (i64, u64);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Report {
    /// Identifies an instance for as long as it reads the topic without interruption.
    pub(super) sender: u64,
    /// The highest event time that the instance knows of.
    pub(super) seen_ms: i64,
    pub(super) topics: Topics,
}

/// The key is a hash of the cluster ID, the topic's name and its ID, so it differs on a mirror and after a reset.
pub(super) type Topics = BTreeMap<u64, TopicReport>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TopicReport {
    /// The partitions of the instance's active tasks.
    reads: Vec<Run>,
    /// For a repartition topic, the stamp below which those tasks have processed everything.
    position: StampParts,
    /// The committed promises of its writers: the tasks, the writer number, the stamp and the idle time.
    promises: Vec<(Run, (u16, StampParts, i64))>,
}

impl TopicReport {
    /// `reads` and `promises` should be sorted, so that they form long runs.
    pub(super) fn new(reads: impl Iterator<Item = i32>, position: Stamp, promises: &[Promise]) -> Self {
        let reads = runs(reads.filter_map(|partition| Some((partition.try_into().ok()?, ()))));
        Self {
            reads: reads.into_iter().map(|(run, ())| run).collect(),
            position: position.to_parts(),
            promises: runs((promises.iter()).map(|p| (p.writer.1, (p.writer.0, p.stamp.to_parts(), p.idle_ms)))),
        }
    }

    pub(super) fn reads(&self) -> impl Iterator<Item = u16> {
        self.reads.iter().flat_map(|&(first, last)| first..=last)
    }

    pub(super) fn position(&self) -> Stamp {
        Stamp::from_parts(self.position.0, self.position.1)
    }

    pub(super) fn promises(&self) -> impl Iterator<Item = Promise> {
        self.promises
            .iter()
            .flat_map(|&((first, last), (number, (time, tie_breaker), idle_ms))| {
                (first..=last).map(move |partition| Promise {
                    writer: (number, partition),
                    stamp: Stamp::from_parts(time, tie_breaker),
                    idle_ms,
                })
            })
    }
}

/// Combines consecutive partitions that have the same value.
fn runs<T: PartialEq>(values: impl Iterator<Item = (u16, T)>) -> Vec<(Run, T)> {
    let mut runs: Vec<(Run, T)> = Vec::new();
    for (partition, value) in values {
        match runs.last_mut() {
            Some(((_, last), same)) if last.checked_add(1) == Some(partition) && *same == value => *last = partition,
            _ => runs.push(((partition, partition), value)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_a_report_never_changes() {
        let promises = [(0, 0, 5), (0, 1, 5), (0, 2, 6), (1, 3, 6)].map(|(number, partition, time)| Promise {
            writer: (number, partition),
            stamp: Stamp::from_parts(time, 1),
            idle_ms: -1,
        });
        let topic = TopicReport::new([0, 1, 2, 7].into_iter(), Stamp::from_parts(4, 2), &promises);
        assert!(topic.promises().eq(promises) && topic.reads().eq([0, 1, 2, 7]));
        let report = Report {
            sender: 8,
            seen_ms: 9,
            topics: [(3, topic)].into(),
        };
        let text = concat!(
            r#"{"sender":8,"seen_ms":9,"topics":{"3":{"reads":[[0,2],[7,7]],"position":[4,2],"#,
            r#""promises":[[[0,1],[0,[5,1],-1]],[[2,2],[0,[6,1],-1]],[[3,3],[1,[6,1],-1]]]}}}"#
        );
        assert_eq!(serde_json::to_string(&report).unwrap(), text);
        assert_eq!(serde_json::from_str::<Report>(text).unwrap(), report);
    }
}
