//! A checksum of the rows that a changelog would restore, used to verify a copy. Compaction does not change it.

use rustc_hash::FxHashMap;

use crate::{
    runtime::{hash, io::writer::SourceRecord},
    state::{StoreKind, internal::ChangelogFormat},
};

/// The maximum number of rows in memory. With more rows, the checksum covers only a sample, chosen by key hash.
const MAX_ROWS: usize = 900_000;

/// Selects the rows that the checksum covers. The original and its copy must use the same scope.
#[derive(Clone, Copy, Default)]
pub(super) struct DigestScope {
    /// One key in `2^level` is included.
    pub(super) level: u32,
    /// Windows before this time are excluded, because they have expired and the broker may delete them at any time.
    pub(super) from_time: i64,
}

pub(super) struct Digest<'a> {
    kind: &'a StoreKind,
    pub(super) scope: DigestScope,
    /// Maps the hash of a row's partition and key to the hash of its content and, for a window, the window's time.
    rows: FxHashMap<u64, (u64, Option<i64>)>,
}

impl<'a> Digest<'a> {
    pub(super) fn new(kind: &'a StoreKind, scope: DigestScope) -> Self {
        let rows = FxHashMap::default();
        Self { kind, scope, rows }
    }

    pub(super) fn add(&mut self, record: &SourceRecord) {
        let (format, key) = (ChangelogFormat(self.kind), record.key.as_deref().unwrap_or_default());
        let unnumbered = format.without_sequence(key);
        let id = hash((record.partition, unnumbered.unwrap_or(key)));
        if id.leading_zeros() < self.scope.level {
            return;
        }
        if record.value.is_none() {
            self.rows.remove(&id);
            return;
        }
        let has_time = self.kind.is_timestamped() || matches!(self.kind, StoreKind::Versioned { .. });
        let row = self.rows.entry(id).or_insert((0, format.window_time(key)));
        let earlier_duplicates = unnumbered.map(|_| row.0);
        row.0 = hash((
            id,
            earlier_duplicates,
            &record.value,
            &record.headers,
            has_time.then_some(record.timestamp),
        ));
    }

    /// Halves the sample if it has become too large.
    pub(super) fn limit(&mut self) {
        if self.rows.len() > MAX_ROWS {
            self.scope.level += 1;
            self.rows.retain(|id, _| id.leading_zeros() >= self.scope.level);
        }
    }

    pub(super) fn newest_window(&self) -> Option<i64> {
        self.rows.values().filter_map(|(_, time)| *time).max()
    }

    /// Returns the number of rows, estimated if they are sampled, and the checksum.
    pub(super) fn sum(&self) -> (u64, u64) {
        let rows = self.rows.values();
        let rows = rows.filter(|(_, time)| time.is_none_or(|time| time >= self.scope.from_time));
        rows.fold((0, 0), |(count, sum), (hash, _)| {
            (count + (1 << self.scope.level), sum.wrapping_add(*hash))
        })
    }
}
