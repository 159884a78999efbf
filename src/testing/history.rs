//! Supplies the history of a simulated warm start: the input records from before the *cut-over*. The cut-over is the
//! timestamp from which the application reads its source topics instead.

use std::sync::Arc;

use super::{
    simulator::{Input, Plan},
    world::{SharedWorld, lock},
};
use crate::{
    cluster::Cluster,
    dsl::{
        internal::{IntoOrdered, is_in_seconds},
        topology::Topology,
    },
    error::Result,
    runtime::{
        io::writer::SourceRecord,
        startup::history::{History, Records, WarmStart},
    },
    task::partition_of,
};

/// The rows per transaction. It is small, so that faults hit the middle of a load.
const BATCH_ROWS: usize = 4;

pub(super) fn warm_start(
    plan: &Plan,
    topology: &Topology,
    cluster: &Arc<dyn Cluster>,
    world: &SharedWorld,
) -> Result<WarmStart> {
    let cut_over = topology.plan().history_plan().cut_over;
    let history = |topic: &Arc<str>| {
        let is_history = |row: &&Input| row.topic == *topic && row.timestamp.is_some_and(|time| Some(time) < cut_over);
        let mut rows = Vec::from_iter(plan.input.iter().filter(is_history).cloned());
        // An application sorts the files of such a source while it loads them.
        if topology.plan().order_plan().sort_bounds.contains_key(topic) {
            rows.sort_by_key(|row| row.timestamp);
        }
        // An export ends after the intended cut-over, so it has rows although one in seconds skips them all.
        let own = plan.input.iter().filter(|row| row.topic == *topic);
        let is_in_export =
            |time: &i64| cut_over.is_some_and(|cut_over| *time < cut_over || is_in_seconds(cut_over, *time));
        let first = own.filter_map(|row| row.timestamp).filter(is_in_export).min();
        let world = world.clone();
        let open: History = Box::new(move |partitions| {
            lock(&world).count_event("history opened");
            // An input with rows continues after the cut-over.
            let (first, last) = first.map_or((i64::MAX, -1), |first| (first, i64::MAX));
            let records = rows.into_iter().map(move |row| SourceRecord {
                partition: row.key.as_deref().map_or(0, |key| partition_of(key, partitions)),
                key: row.key,
                value: row.value,
                timestamp: row.timestamp.unwrap_or(0),
                headers: Vec::new(),
            });
            Ok(Records {
                // Yield `None` before each row. Skipping already loaded rows then takes long enough to need heartbeats.
                rows: Box::new(records.flat_map(|record| [Ok(None), Ok(Some(record))])),
                times: Box::new(move || Some(first..=last)),
            })
        });
        (topic.to_string(), open)
    };
    let histories = topology.plan().history_plan().topics.iter().map(history).into_map();
    WarmStart::new(topology, &plan.config, cluster, histories, BATCH_ROWS)
}
