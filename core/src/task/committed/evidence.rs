//! Marks in the offset metadata that outlive what retention deletes from internal topics.

use std::sync::Arc;

use super::LoggedStore;
use crate::{
    dsl::internal::{Marks, TaskGraph, fnv::hash64, manifest::Manifest},
    task::CommittedMetadata,
};

const HASH_BITS: u32 = 21;
const OFFSET_BITS: u32 = 37;
const MINUTE_MS: i64 = 60_000;
/// The most witnesses of a changelog and of a task. Each takes 30 bytes of metadata.
const MAX_WITNESSES: usize = 8;
const MAX_PER_TASK: usize = 24;

/// Identifies a manifest by the time at which an instance started with it, followed by a hash of its outline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManifestMark(i64);

impl ManifestMark {
    pub fn new(manifest: &Manifest, wall_ms: i64) -> Self {
        let hash = hash64(&manifest.outline().encode()) >> (u64::BITS - HASH_BITS);
        Self((wall_ms << HASH_BITS) | hash.cast_signed())
    }

    /// Returns the most recent mark in the metadata of an application's offsets.
    pub fn latest<'a>(metadata: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mark = |text| CommittedMetadata::value_of(&CommittedMetadata::decode(text).processors, Marks::MANIFEST);
        metadata.filter_map(mark).max().map(Self)
    }

    pub fn agrees_with(self, other: Self) -> bool {
        (self.0 ^ other.0).trailing_zeros() >= HASH_BITS
    }

    /// Gives a task this mark. Returns whether it had that of another manifest.
    pub(crate) fn apply(self, marks: &Marks) -> bool {
        let agrees = marks.value(Marks::MANIFEST).map(|old| self.agrees_with(Self(old)));
        if agrees != Some(true) {
            marks.insert(Marks::MANIFEST, self.0);
        }
        agrees == Some(false)
    }
}

/// Proves that the changelog of a window or session store has lost a row, without knowing the topic's retention.
///
/// A *witness* says that a row below some offset is needed until some minute. The witnesses of a changelog are spread evenly
/// over the time for which its store keeps a row, and a new one replaces the oldest.
pub struct Witnesses {
    topic: Arc<str>,
    needed_ms: i64,
    names: Vec<String>,
    /// The highest row time when the commit in flight began.
    time: Option<i64>,
}

impl Witnesses {
    /// The names depend on `needed_ms`, so a deployment with another retention ignores the old witnesses.
    pub fn new(topic: &str, needed_ms: i64) -> Self {
        Self {
            topic: topic.into(),
            needed_ms,
            names: Vec::from_iter((0..MAX_WITNESSES).map(|n| Marks::witness(&format!("{topic} {needed_ms} {n}")))),
            time: None,
        }
    }

    /// Returns whether a row that is needed at `now_ms` was below the log start offset `first`.
    pub fn prove_loss(&self, committed: &[CommittedMetadata], first: i64, now_ms: i64) -> bool {
        let entries = committed.iter().flat_map(|metadata| &metadata.processors);
        let mut own = entries.filter(|(name, _)| self.names.contains(name));
        own.any(|(_, mark)| mark % (1 << OFFSET_BITS) <= first && now_ms / MINUTE_MS < mark >> OFFSET_BITS)
    }

    /// Divides the room in the metadata among the changelogs of a task, and removes all other witnesses.
    pub(crate) fn share(all: &mut Vec<Self>, marks: &Marks) {
        all.truncate(MAX_PER_TASK);
        let count = MAX_PER_TASK / all.len().max(1);
        all.iter_mut().for_each(|own| own.names.truncate(count));
        marks.retain_witnesses(all.iter().flat_map(|own| &own.names));
    }

    fn store<'a>(&self, stores: &'a [LoggedStore]) -> Option<&'a LoggedStore> {
        stores.iter().find(|store| store.changelog == self.topic)
    }

    pub(crate) fn begin_commit(&mut self, graph: &TaskGraph, stores: &[LoggedStore]) {
        self.time = self.store(stores).and_then(|LoggedStore { name, .. }| {
            let windows = graph.state().window(name).map(|store| store.observed_time());
            windows.or_else(|| Some(graph.state().session(name)?.observed_time()))
        });
    }

    /// Returns whether a successful commit has given a new witness.
    pub(crate) fn end_commit(&mut self, marks: &Marks, stores: &[LoggedStore]) -> bool {
        let position = self.store(stores).and_then(|store| store.position);
        let (Some(time @ 0..), Some(position @ 1..)) = (self.time.take(), position) else {
            return false;
        };
        let until = (time.saturating_add(self.needed_ms) / MINUTE_MS).min(i64::MAX >> OFFSET_BITS);
        let interval = self.needed_ms / MINUTE_MS / self.names.len() as i64 + 1;
        let name = &self.names[(until / interval) as usize % self.names.len()];
        let is_current = |old: i64| (old >> OFFSET_BITS) / interval >= until / interval;
        let is_new = position >> OFFSET_BITS == 0 && !marks.value(name).is_some_and(is_current);
        if is_new {
            marks.insert(name, (until << OFFSET_BITS) | position);
        }
        is_new
    }
}
