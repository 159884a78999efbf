//! Keeps the broker from deleting the changelog of a window or session store during a back-fill of old history.
//!
//! Changelog records carry event time. The broker deletes segments from the start of the log until it finds one whose
//! highest timestamp is within `retention.ms`, so one record with the current time protects all that follow it.
//! The task writes a tombstone for that purpose. A transaction marker also has the current time, but is not enough: it
//! comes after its records and can start a new segment, which leaves those records unprotected.

use std::cell::Cell;

use crate::{dsl::topology::StoreDefinition, state::StoreKind};

const HOUR_MS: i64 = 3_600_000;

/// Detects records of one changelog partition that would expire soon after they are written.
pub(super) struct RetentionGuard {
    max_age_ms: i64,
    interval_ms: i64,
    last_triggered_ms: Cell<Option<i64>>,
    /// Whether the tombstone may be written. If false, the changelog must match Kafka Streams, so the task only warns.
    pub(super) may_write: bool,
}

impl RetentionGuard {
    pub(super) fn of(store: &StoreDefinition, may_write: bool) -> Option<Self> {
        let config = &store.changelog.as_ref()?.config;
        let setting = |name: &str| config.iter().find(|(key, _)| key == name).map(|(_, value)| value);
        let retention_ms: i64 = setting("retention.ms")?.parse().ok()?;
        let is_windowed = matches!(store.spec.kind, StoreKind::Window { .. } | StoreKind::Session { .. });
        (is_windowed && retention_ms > 0 && setting("cleanup.policy")?.contains("delete")).then(|| Self {
            max_age_ms: (retention_ms - 12 * HOUR_MS).max(retention_ms / 2),
            interval_ms: HOUR_MS.min(retention_ms / 4),
            last_triggered_ms: Cell::new(None),
            may_write,
        })
    }

    #[inline]
    pub(super) fn is_due(&self, timestamp: i64, now_ms: i64) -> bool {
        let is_due = now_ms.saturating_sub(timestamp) > self.max_age_ms
            && self
                .last_triggered_ms
                .get()
                .is_none_or(|at| now_ms - at >= self.interval_ms);
        if is_due {
            self.last_triggered_ms.set(Some(now_ms));
        }
        is_due
    }
}

/// Returns the key of a tombstone that deletes nothing: a window or session at time zero. Each key is new, because
/// compaction would remove an earlier tombstone with the same key.
pub fn tombstone_key(now_ms: i64) -> Vec<u8> {
    [format!("millstream-retention-{now_ms}").as_bytes(), &[0; 16]].concat()
}
