//! Describes how far the output topics are complete, for the applications that read them with `Consumed::written_by`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    super::{REFRESH_INTERVAL, layout::Layout},
    report::{self, OutputReport},
};
use crate::{
    cluster::{Admin, TaskId},
    dsl::internal::{IntoOrdered, OutputPlan},
    runtime::shared::blueprint::Blueprint,
};

pub(super) struct Outputs {
    plans: BTreeMap<Option<Arc<str>>, OutputPlan>,
    has_cache: bool,
    /// The topics with `written_by` that have skipped updates.
    pub(super) skipping_inputs: BTreeSet<String>,
    /// The key of each plan in a report. Empty until all are known.
    keys: Vec<u64>,
    look_up_at: Duration,
}

impl Outputs {
    pub(super) fn new(b: &Blueprint) -> Self {
        Self {
            plans: b.topology.plan().output_plans(),
            has_cache: b.config.record_cache_limit() > 0,
            skipping_inputs: BTreeSet::new(),
            keys: Vec::new(),
            look_up_at: Duration::ZERO,
        }
    }

    /// Looks up the keys from time to time, because an output topic can be recreated while the application runs.
    pub(super) fn refresh(&mut self, admin: &mut dyn Admin, cluster_id: &mut Option<String>, now: Duration) {
        if now < self.look_up_at {
            return;
        }
        self.look_up_at = now + REFRESH_INTERVAL;
        match report::output_keys(admin, cluster_id, &self.plans) {
            Ok(keys) => self.keys = keys,
            Err(error) => tracing::debug!(%error, "could not look up the output topics"),
        }
    }

    /// `completed` has the time up to which each task of the instance has committed all its work.
    pub(super) fn describe(&self, layout: &Layout, completed: &BTreeMap<TaskId, i64>) -> BTreeMap<u64, OutputReport> {
        let describe = |(key, plan): (&u64, &OutputPlan)| {
            let mut times = Vec::new();
            for subtopology in &plan.subtopologies {
                let inputs = layout.values().filter(|input| input.subtopology == *subtopology);
                let tasks = 0..inputs.map(|input| input.partitions).max()?;
                let own = tasks.map(|partition| completed.get(&TaskId::new(*subtopology, partition)));
                times.extend(own.map(Option::<&i64>::copied));
            }
            let skips_updates = plan.skips_joined_rows
                || (plan.is_cached && self.has_cache)
                || plan
                    .followed
                    .iter()
                    .any(|topic| self.skipping_inputs.contains(&**topic));
            Some((*key, OutputReport::new(&times, plan.hold_ms, skips_updates)?))
        };
        self.keys
            .iter()
            .zip(self.plans.values())
            .filter_map(describe)
            .into_map()
    }
}
