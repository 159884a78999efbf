//! Log cleaning: retention for the `delete` policy, and compaction for `compact`.
use std::{collections::HashMap, sync::Arc};

use millstream_cluster::Isolation;
use rustc_hash::FxBuildHasher;

use crate::{
    log::{EntryKind, PartitionLog},
    topics::TopicConfig,
};

/// Applies a topic's cleanup policy to one partition. It only changes the log below the last stable offset, so open
/// transactions and `read_committed` readers are unaffected.
pub(crate) fn clean(log: &mut PartitionLog, config: &TopicConfig, now_ms: i64) {
    if config.compact {
        let end = cleanable_end(log, config.min_compaction_lag_ms, now_ms);
        compact(log, end, config.delete_retention_ms, now_ms);
    }
    if config.delete {
        apply_retention(log, config, now_ms);
    }
}

/// Deletes whole batches from the start of the log that exceed `retention.ms` or `retention.bytes`.
fn apply_retention(log: &mut PartitionLog, config: &TopicConfig, now_ms: i64) {
    let stable_end = log.end_offset(Isolation::ReadCommitted);
    let mut excess = match config.retention_bytes {
        -1 => 0,
        limit => (log.size_bytes() as i64).saturating_sub(limit),
    };
    let mut new_start_offset = log.start_offset();
    for entry in log.entries.iter().take_while(|e| e.last_offset < stable_end) {
        // A marker has no timestamp, so it is deleted with the batch that follows it.
        if entry.kind == EntryKind::Marker {
            continue;
        }
        let too_old =
            config.retention_ms >= 0 && now_ms.saturating_sub(entry.batch.max_timestamp()) > config.retention_ms;
        let exceeds_size_limit = excess > 0 && excess >= entry.batch.size_bytes() as i64;
        if !(too_old || exceeds_size_limit) {
            break;
        }
        excess -= entry.batch.size_bytes() as i64;
        new_start_offset = entry.last_offset + 1;
    }
    if new_start_offset > log.start_offset() {
        // `new_start_offset` is at most the end of the log, so this cannot fail.
        let _in_range = log.delete_below(new_start_offset);
    }
}

/// Returns the offset of the first batch that is in an open transaction or within `min.compaction.lag.ms`.
fn cleanable_end(log: &PartitionLog, lag_ms: i64, now_ms: i64) -> i64 {
    let stable_end = log.end_offset(Isolation::ReadCommitted);
    let mut batches = log
        .entries
        .iter()
        .filter(|entry| lag_ms > 0 && entry.kind != EntryKind::Marker);
    let recent = batches.find(|entry| now_ms.saturating_sub(entry.batch.max_timestamp()) < lag_ms);
    recent.map_or(stable_end, |entry| entry.base_offset.min(stable_end))
}

/// Compacts the log below `end`: keeps the last record of each key, and removes aborted records. Tombstones and
/// transaction markers are removed `delete.retention.ms` after the first compaction that saw them.
fn compact(log: &mut PartitionLog, end: i64, delete_retention_ms: i64, now_ms: i64) {
    let mut last_offset_by_key: HashMap<Vec<u8>, i64, FxBuildHasher> = HashMap::default();
    for entry in log.entries.iter().take_while(|e| e.last_offset < end) {
        if entry.kind == EntryKind::Stable {
            for index in 0..entry.batch.len() {
                if let Some(key) = entry.batch.key(index) {
                    last_offset_by_key.insert(key.to_vec(), entry.base_offset + entry.batch.offset_delta(index));
                }
            }
        }
    }
    let is_expired =
        |cleaned_at_ms: i64| cleaned_at_ms != now_ms && now_ms.saturating_sub(cleaned_at_ms) >= delete_retention_ms;
    for entry in log.entries.iter_mut().take_while(|e| e.last_offset < end) {
        let expired = is_expired(*entry.cleaned_at_ms.get_or_insert(now_ms));
        let (batch, base) = (&entry.batch, entry.base_offset);
        let keep = |index: usize| {
            entry.kind == EntryKind::Stable
                && (batch.has_value(index) || !expired)
                && batch.key(index).and_then(|k| last_offset_by_key.get(k)) == Some(&(base + batch.offset_delta(index)))
        };
        if !(0..batch.len()).all(keep) {
            entry.batch = Arc::new(batch.retain(keep));
        }
    }
    log.entries.retain(|e| {
        let is_live_marker = e.kind == EntryKind::Marker && !e.cleaned_at_ms.is_some_and(is_expired);
        e.last_offset >= end || is_live_marker || e.batch.len() > 0
    });
    log.recompute_size();
}
