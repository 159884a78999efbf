//! Wipes a store before its restoration if compaction may have removed tombstones that the store has not applied.
//! Otherwise deleted rows would reappear.
//!
//! A topic's `delete.retention.ms` is fetched once, and only if a store may have missed records.

use std::{collections::BTreeMap, sync::Arc};

use super::updater::{UpdaterParts, restore_error};
use crate::{
    cluster::Admin,
    dsl::internal::repeats,
    error::Result,
    restore::{Changelog, DELETIONS_KEPT_MS, is_too_old},
    runtime::REQUEST_TIMEOUT,
    state::internal::TaskDatabase,
};

const SETTING: &str = "delete.retention.ms";

/// A cache of `delete.retention.ms` by topic.
#[derive(Default)]
pub(crate) struct TombstoneRetention(BTreeMap<Arc<str>, i64>);

impl TombstoneRetention {
    /// Returns a topic's retention in milliseconds, or Kafka's default if it is unavailable.
    pub(in crate::runtime) fn get(&mut self, topic: &Arc<str>, admin: &mut dyn Admin) -> i64 {
        if let Some(kept) = self.0.get(topic) {
            return *kept;
        }
        match admin.topic_setting(&[topic.to_string()], SETTING, REQUEST_TIMEOUT) {
            Ok(values) => {
                let value = values.into_iter().next().flatten().and_then(|value| value.parse().ok());
                *self
                    .0
                    .entry(topic.clone())
                    .or_insert(value.unwrap_or(DELETIONS_KEPT_MS))
            }
            Err(e) => {
                tracing::debug!(topic = &**topic, error = %e, "the topic's delete.retention.ms is not known");
                DELETIONS_KEPT_MS
            }
        }
    }
}

impl UpdaterParts {
    /// Wipes the stores that may have missed tombstones. If no store keeps old rows, resets the age of the state to
    /// zero.
    pub(in crate::runtime) fn wipe_outdated(
        &mut self,
        task: &str,
        database: &mut TaskDatabase,
        changelogs: &[Changelog],
        now_ms: i64,
    ) -> Result<()> {
        let failed = |e| restore_error(e).task(task);
        let (retention, admin) = (&mut self.tombstone_retention, self.admin.as_mut());
        let whole_at_ms = database.whole_at_ms().map_err(failed)?;
        let age_ms = whole_at_ms.map_or(0, |at| now_ms.saturating_sub(at));
        let mut keeps_old_rows = false;
        for changelog in changelogs {
            let Some(stored) = database.offset(changelog.store) else {
                continue;
            };
            let topic = &changelog.partition.topic;
            if whole_at_ms.is_some()
                && changelog.may_have_gaps(stored)
                && is_too_old(age_ms, retention.get(topic, admin))
            {
                // This may be the only whole copy.
                let retained = changelog.bounds.first..changelog.bounds.end;
                (self.completeness).check_read(admin, (&changelog.partition, &retained), 0, &[])?;
                repeats::warn(
                    "the local state is so old that tombstones may have been compacted out of its changelog; it is \
                     restored from the beginning",
                    format!("task {task}, topic {topic}, {} s old", age_ms / 1000),
                );
                database.wipe(changelog.store).map_err(failed)?;
            } else {
                keeps_old_rows = true;
            }
        }
        // Do this after the wipe. Otherwise a crash in between would leave old rows with a new timestamp.
        if !keeps_old_rows && !changelogs.is_empty() {
            database.set_whole_at_ms(now_ms).map_err(failed)?;
        }
        Ok(())
    }
}
