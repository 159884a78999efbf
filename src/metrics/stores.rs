//! The restoration progress of each store, as published by the state updater.

use std::{collections::BTreeMap, sync::Arc, sync::Mutex, time::Duration};

use super::{registry::lock, report::StoreReport};
use crate::{
    cluster::internal::Consumer,
    restore::{RestoringTask, StoreStanding},
    state::internal::StoreIndex,
};

/// The progress of every store that is or was restored on this instance.
#[derive(Debug, Default)]
pub(crate) struct RestoreProgress(Mutex<BTreeMap<(Arc<str>, StoreIndex), StoreProgress>>);

#[derive(Debug)]
struct StoreProgress {
    report: StoreReport,
    /// The time and the changelog offset at which this restoration began. They give the restoration rate.
    started_at: Duration,
    start_offset: i64,
}

impl RestoreProgress {
    /// Records the progress of a task. Call after each restoration step.
    pub(crate) fn update(&self, task: &RestoringTask, consumer: &dyn Consumer, now: Duration) {
        let mut stores = lock(&self.0);
        for store in task.standings(consumer) {
            let key = (task.task().clone(), store.index);
            let known = stores.get_mut(&key);
            // If the role has changed or the count has decreased, restoration has restarted. Reset the rate estimate.
            let known =
                known.filter(|n| n.report.is_copy == store.is_copy && n.report.restored_records <= store.restored);
            match known {
                Some(progress) => progress.update(&store, now),
                None => {
                    let mut progress = StoreProgress::begin(task.task(), &store, now);
                    progress.update(&store, now);
                    stores.insert(key, progress);
                }
            }
        }
    }

    /// Removes the stores of a closed task.
    pub(crate) fn forget(&self, task: &str) {
        lock(&self.0).retain(|(known, _), _| **known != *task);
    }

    pub(super) fn reports(&self) -> Vec<StoreReport> {
        lock(&self.0).values().map(|progress| progress.report.clone()).collect()
    }
}

impl StoreProgress {
    fn begin(task: &Arc<str>, store: &StoreStanding<'_>, now: Duration) -> Self {
        let report = StoreReport {
            task: task.clone(),
            store: store.name.clone(),
            topic: store.partition.topic.clone(),
            partition: store.partition.partition,
            is_copy: store.is_copy,
            rows: None,
            disk_bytes: None,
            restored_records: 0,
            remaining_records: None,
            remaining_seconds: None,
        };
        Self {
            report,
            started_at: now,
            start_offset: store.position,
        }
    }

    fn update(&mut self, store: &StoreStanding<'_>, now: Duration) {
        let remaining = store.end.map(|end| u64::try_from(end - store.position).unwrap_or(0));
        let took = now.saturating_sub(self.started_at).as_secs_f64();
        let done = (store.position - self.start_offset) as f64;
        self.report.restored_records = store.restored;
        self.report.remaining_records = remaining;
        self.report.remaining_seconds = match remaining {
            Some(0) => Some(0.0),
            Some(remaining) if done > 0.0 && took > 0.0 => Some(remaining as f64 * took / done),
            _ => None,
        };
    }
}
