//! An operator that is added to a table must first receive the table's existing rows. This is called a *back-fill*.
//! This module detects at start-up that a back-fill is impossible, using only committed offsets and changelog bounds.
//!
//! A task detects the same problem when it opens, but only if it has rows. Tasks without rows would start processing,
//! and the records that they write would prevent a rollback to the previous version.

use std::collections::{BTreeMap, BTreeSet};

use super::{AttemptResult, ClusterAdmin};
use crate::{
    cluster::OffsetToCommit,
    config::StreamsConfig,
    dsl::{
        engine::{ProcessError, ProcessErrorKind, Subtopology, Topology},
        topology::{CommittedTask, changes},
    },
    error::{Error, ErrorKind},
    runtime::source_tables::is_restored,
    task::CommittedMetadata,
};

pub(in crate::runtime) fn backfill_error(obstacle: ProcessError) -> Error {
    Error::new(ErrorKind::TopologyChanged, obstacle.message)
        .operator(obstacle.node)
        .advised("apply this remedy, or start the previous version again")
}

pub(in crate::runtime) struct BackfillDryRun<'a> {
    pub(in crate::runtime) topology: &'a Topology,
    pub(in crate::runtime) config: &'a StreamsConfig,
    pub(in crate::runtime) offsets: &'a [OffsetToCommit],
    /// The row count of each scanned changelog. Any other changelog is assumed to have rows unless it is empty.
    pub(in crate::runtime) rows: &'a BTreeMap<String, usize>,
    /// Whether to check only that no back-fill is needed, because rows move between partitions.
    pub(in crate::runtime) rows_move: bool,
}

impl BackfillDryRun<'_> {
    pub(in crate::runtime) fn find_backfill_error(
        &self,
        admin: &mut ClusterAdmin<'_>,
        subtopology: &Subtopology,
    ) -> AttemptResult<Option<Error>> {
        let (id, mut tasks, mut replayed) = (&self.config.application_id, self.tasks(subtopology), Vec::new());
        if tasks.is_empty() {
            return Ok(None);
        }
        for store in subtopology.stores.iter().filter(|store| is_restored(store)) {
            let name = &store.spec.name;
            let changelog = store.changelog.as_ref().map(|topic| topic.full_name(id));
            if let Some(topic) = changelog.filter(|topic| self.rows.get(topic) != Some(&0)) {
                for (partition, (first, end)) in admin.bounds(&topic)? {
                    if let Some(task) = tasks.get_mut(&partition.partition).filter(|_| end > first) {
                        task.filled.insert(name.clone());
                    }
                }
            }
            let topic = self.topology.source_table_topic(name);
            if let Some(source) =
                topic.and_then(|topic| subtopology.sources.iter().position(|s| *s.full_name(id) == **topic))
            {
                replayed.push(name.clone());
                for task in tasks.values_mut().filter(|task| task.source_times[source] >= 0) {
                    task.filled.insert(name.clone());
                }
            }
        }
        let tasks = Vec::from_iter(tasks.into_values());
        let plan = changes::predict_backfill(
            self.topology,
            subtopology,
            &tasks,
            &replayed,
            self.config.exactly_once(),
        );
        let plan = plan.unwrap_or_default();
        let message = "rows must move between partitions, and the deployment also adds an operator to a table; deploy \
            the new key encoding alone first";
        // A move and a back-fill must both come before any input.
        let conflict = |_| *ProcessError::new(ProcessErrorKind::Other, &"back-fill".into(), message);
        let obstacle = match self.rows_move {
            true => plan.operator.map(conflict),
            false => plan.obstacles.into_iter().next(),
        };
        Ok(obstacle.map(backfill_error))
    }

    /// Returns the tasks that have processed input, by partition.
    fn tasks(&self, subtopology: &Subtopology) -> BTreeMap<i32, CommittedTask> {
        let sources = subtopology
            .sources
            .iter()
            .map(|topic| topic.full_name(&self.config.application_id));
        let (sources, mut tasks) = (BTreeMap::from_iter(sources.zip(0..)), BTreeMap::new());
        for offset in self.offsets {
            let Some(&source) = sources.get(&*offset.partition.topic) else {
                continue;
            };
            let task = tasks
                .entry(offset.partition.partition)
                .or_insert_with(|| CommittedTask {
                    entries: Vec::new(),
                    source_times: vec![-1; subtopology.sources.len()],
                    filled: BTreeSet::new(),
                });
            let metadata = CommittedMetadata::decode(&offset.metadata);
            task.source_times[source] = metadata.partition_time;
            task.entries.extend(metadata.processors);
        }
        tasks.retain(|_, task| task.source_times.iter().any(|time| *time >= 0));
        tasks.values_mut().for_each(|task| task.entries.sort());
        tasks
    }
}
