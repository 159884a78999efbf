//! The record format of the progress topic. Each report is complete, so a reader needs only an instance's last one.

use std::{collections::BTreeMap, sync::Arc};

use millstream_core::internal::progress::Age;
use serde::{Deserialize, Serialize};

use super::{super::REQUEST_TIMEOUT, finish::Finished};
use crate::{
    cluster::{Admin, Result, TopicId},
    dsl::internal::{OutputPlan, Stamp, fnv::hash64},
    task::order::Promise,
};

/// The first and the last of consecutive partitions.
type Run = (u16, u16);
/// The time and the tie-breaker of a stamp.
type StampParts = (i64, u64);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Report {
    /// Identifies an instance for as long as it reads the topic without interruption.
    pub(super) sender: u64,
    /// The highest event time that the instance knows of.
    pub(super) seen_ms: i64,
    /// The input topics and the output topics, by their [`keys`].
    pub(super) topics: BTreeMap<u64, TopicReport>,
    pub(super) outputs: BTreeMap<u64, OutputReport>,
    /// The wall-clock time at which the instance started, or zero. That withdraws any earlier `finished`.
    #[serde(default)]
    pub(super) started_ms: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) finished: Option<Finished>,
    /// Now and then, the key of an input topic and the ages of the times that a long delay still holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ages: Option<(u64, Vec<Age>)>,
}

impl Report {
    pub(super) const EMPTY: Self = Self {
        sender: 0,
        seen_ms: -1,
        topics: BTreeMap::new(),
        outputs: BTreeMap::new(),
        started_ms: 0,
        finished: None,
        ages: None,
    };
}

/// Returns a hash of the cluster ID, the name and the ID of each topic. It differs on a mirror and after a reset.
pub(super) fn keys(admin: &mut dyn Admin, cluster_id: &mut Option<String>, topics: &[String]) -> Result<Vec<u64>> {
    let cluster = match cluster_id {
        Some(known) => known,
        None => cluster_id.insert(admin.cluster_id(REQUEST_TIMEOUT)?.unwrap_or_default()),
    };
    let ids = admin.topic_ids(topics, REQUEST_TIMEOUT)?.into_iter();
    let key =
        |(name, id): (&String, Option<TopicId>)| hash64(&format!("{cluster} {name} {}", id.map_or(0, TopicId::bits)));
    Ok(topics.iter().zip(ids).map(key).collect())
}

/// Returns the key of each output, in the order of the plans. `None` stands for the topics that are chosen per record.
pub(super) fn output_keys(
    admin: &mut dyn Admin,
    cluster_id: &mut Option<String>,
    plans: &BTreeMap<Option<Arc<str>>, OutputPlan>,
) -> Result<Vec<u64>> {
    let names = Vec::from_iter(plans.keys().flatten().map(ToString::to_string));
    let keys = match names.is_empty() {
        true => Vec::new(),
        false => keys(admin, cluster_id, &names)?,
    };
    let dynamic = (plans.contains_key(&None)).then(|| dynamic_key(cluster_id.as_deref()));
    Ok(dynamic.into_iter().chain(keys).collect())
}

/// Returns the key of the output topics that are chosen per record, once [`keys`] has found the cluster ID.
pub(super) fn dynamic_key(cluster_id: Option<&str>) -> u64 {
    hash64(cluster_id.unwrap_or_default())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct OutputReport {
    /// How many tasks write the topic. They are numbered by sub-topology and partition.
    pub(super) tasks: u16,
    own: Vec<Run>,
    /// The instance's own tasks have committed all work up to this time.
    pub(super) time_ms: i64,
    /// How much older than that a later result can be.
    #[serde(default)]
    pub(super) hold_ms: i64,
    /// Whether the topic gets only some updates of a table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) skips_updates: bool,
}

impl OutputReport {
    /// `times` has an entry for each task, which is `None` if another instance runs it. Returns `None` if all are.
    pub(super) fn new(times: &[Option<i64>], hold_ms: i64, skips_updates: bool) -> Option<Self> {
        let own = (0..=u16::MAX).zip(times).filter_map(|(n, time)| time.map(|_| (n, ())));
        Some(Self {
            tasks: times.len().try_into().ok()?,
            time_ms: *times.iter().flatten().min()?,
            own: runs(own).into_iter().map(|(run, ())| run).collect(),
            hold_ms,
            skips_updates,
        })
    }

    pub(super) fn own(&self) -> impl Iterator<Item = u16> {
        let own = self.own.iter().flat_map(|&(first, last)| first..=last);
        own.filter(|task| *task < self.tasks)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TopicReport {
    /// The partitions of the instance's active tasks.
    reads: Vec<Run>,
    /// For a repartition topic, the stamp below which those tasks have processed everything.
    position: StampParts,
    /// The committed promises of its writers: the tasks, the writer number, the stamp and the idle time.
    promises: Vec<(Run, (u16, StampParts, i64))>,
    /// For a topic that is read without ordering, its highest event time. That has no part in the clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) seen_ms: Option<i64>,
}

impl TopicReport {
    /// `reads` and `promises` should be sorted, so that they form long runs.
    pub(super) fn new(reads: impl Iterator<Item = i32>, position: Stamp, promises: &[Promise]) -> Self {
        let reads = runs(reads.filter_map(|partition| Some((partition.try_into().ok()?, ()))));
        Self {
            reads: reads.into_iter().map(|(run, ())| run).collect(),
            position: position.to_parts(),
            promises: runs((promises.iter()).map(|p| (p.writer.1, (p.writer.0, p.stamp.to_parts(), p.idle_ms)))),
            seen_ms: None,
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

/// Lowers the sorted promises of a thread's writers of a topic so that they form a few runs. A reader waits for the lowest promise, and
/// for the next higher one only with a record that has the lowest as its stamp. A lower promise is always true.
pub(super) fn coarsen(mut promises: Vec<Promise>) -> Vec<Promise> {
    let stamps = || promises.iter().map(|promise| promise.stamp);
    let lowest = stamps().min().unwrap_or_default();
    let mut limit = stamps().filter(|stamp| *stamp > lowest).min().unwrap_or(lowest);
    let idle_ms = promises.iter().map(|promise| promise.idle_ms).min().unwrap_or(-1);
    for promise in &mut promises {
        // Idle writers share a promise that is no record's stamp. A blocked reader names the first writer that has it.
        if promise.stamp == lowest && matches!(lowest.to_parts(), (1.., 0)) {
            limit = lowest;
        }
        (promise.stamp, promise.idle_ms) = (promise.stamp.min(limit), idle_ms);
    }
    promises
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

    fn coarse_runs(stamp_of: impl Fn(u16) -> StampParts) -> Vec<(Run, StampParts)> {
        let promise = |partition| Promise {
            writer: (0, partition),
            stamp: Stamp::from_parts(stamp_of(partition).0, stamp_of(partition).1),
            idle_ms: partition.into(),
        };
        let topic = TopicReport::new(0..300, Stamp::default(), &coarsen((0..300).map(promise).collect()));
        Vec::from_iter(topic.promises.into_iter().map(|(run, (_, stamp, _))| (run, stamp)))
    }

    #[test]
    fn a_report_stays_short_if_every_writer_has_another_promise() {
        assert_eq!(
            coarse_runs(|n| (1_000 + i64::from(n.abs_diff(40)), 1)),
            [((0, 39), (1_001, 1)), ((40, 40), (1_000, 1)), ((41, 299), (1_001, 1))]
        );
    }

    #[test]
    fn a_report_stays_short_if_idle_and_busy_writers_alternate() {
        assert_eq!(
            coarse_runs(|n| if n % 3 == 2 { (900, 0) } else { (1_000, n.into()) }),
            [((0, 1), (1_000, 0)), ((2, 299), (900, 0))]
        );
    }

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
            outputs: [(4, OutputReport::new(&[None, Some(7), Some(6)], 2, false).unwrap())].into(),
            started_ms: 5,
            finished: None,
            ages: None,
        };
        let text = concat!(
            r#"{"sender":8,"seen_ms":9,"topics":{"3":{"reads":[[0,2],[7,7]],"position":[4,2],"#,
            r#""promises":[[[0,1],[0,[5,1],-1]],[[2,2],[0,[6,1],-1]],[[3,3],[1,[6,1],-1]]]}},"#,
            r#""outputs":{"4":{"tasks":3,"own":[[1,2]],"time_ms":6,"hold_ms":2}},"started_ms":5}"#
        );
        assert_eq!(serde_json::to_string(&report).unwrap(), text);
        assert_eq!(serde_json::from_str::<Report>(text).unwrap(), report);
    }
}
