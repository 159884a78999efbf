//! Discards stores in the two ways that `docs/deploying-changes.md` describes.
//!
//! The model cannot tell which records a discarded store had seen. The edit therefore removes or renames a *counter* of
//! the first source's records, whose output shows that directly. The stores of a removed branch are discarded with it.

use std::collections::BTreeMap;

use millstream::prelude::*;
use millstream::testing::Run;

use super::super::compare::decode_number;
use super::super::plan::{APPLICATION, Op, Plan};
use super::{Change, Edit};

pub(in super::super) const COUNTS: &str = "counts";
/// A value in `COUNTS` is the count plus this multiple of the version's number. No count is as high.
const VERSION_FACTOR: i64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// The new version has `TopologyChanges::Always`.
    Always,
    DeleteChangelog,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Discard {
    /// Whether the second version has the counter under another name, instead of none.
    pub(super) renames: bool,
    pub(super) method: Method,
}

impl Discard {
    pub(super) fn counter(self, version: usize) -> Option<Counter> {
        (self.renames || version != 1).then_some(Counter {
            version: version as i64,
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Counter {
    version: i64,
}

impl Counter {
    pub(in super::super) fn add_to(self, stream: &KStream<i64, i64>) {
        // A rollback returns to the first name, for which the state directories still have rows.
        let store = Materialized::named(format!("counter-{}", self.version % 2)).caching(false);
        let counts = stream.group_by_key().count_with(store).to_stream();
        counts
            .map_values(move |count| self.version * VERSION_FACTOR + count.unwrap_or(0))
            .to(COUNTS);
    }
}

pub(super) fn changelogs(topology: &Topology) -> Vec<String> {
    let stores = topology.subtopologies().iter().flat_map(|part| &part.stores);
    stores
        .filter_map(|store| Some(store.changelog.as_ref()?.full_name(APPLICATION)))
        .collect()
}

pub(super) fn unused_changelogs(old: &Topology, new: &Topology) -> Vec<String> {
    let used = changelogs(new);
    changelogs(old)
        .into_iter()
        .filter(|topic| !used.contains(topic))
        .collect()
}

/// Returns whether the other edits of a change allow it to discard stores. `Always` would also accept an edit that
/// harms the results, and after a rejection the previous version would lack a deleted changelog.
pub(super) fn is_safe(change: &Change, versions: &[Plan]) -> bool {
    // `Always` does not override the check for rows that cannot move.
    let is_harmless = |edit: &Edit| matches!(edit, Edit::KeyField(_)) && change.discards_by(Method::Always);
    change.discard().is_none()
        || (1..versions.len())
            .flat_map(|number| change.rejectable_edits(versions, number))
            .all(is_harmless)
}

/// Checks that the counter starts empty in each of the `versions` that ran, and that each record is counted once.
pub(in super::super) fn check(versions: &[Plan], run: &Run) -> Result<(), String> {
    if !versions.iter().all(|version| version.exactly_once) {
        return Ok(());
    }
    let (records, mut counts) = (run.records(COUNTS), BTreeMap::new());
    for record in records {
        let (key, value) = (
            decode_number(record.key.as_deref()),
            decode_number(record.value.as_deref()),
        );
        let (version, found) = (value / VERSION_FACTOR, value % VERSION_FACTOR);
        let expected = counts.entry((version, key)).or_insert(0);
        *expected += 1;
        if found != *expected {
            return Err(format!(
                "the counter of version {version} has {found} for key {key} instead of {expected}"
            ));
        }
    }
    // A source table does not forward exactly one update per record.
    let counts_all = |version: &Plan| version.counter.is_some() && matches!(version.nodes[0].op, Op::Source { .. });
    let expected = versions[0].input.iter().filter(|record| record.source == 0).count();
    if versions.iter().all(counts_all) && records.len() != expected {
        return Err(format!("the counters saw {} of {expected} records", records.len()));
    }
    Ok(())
}
