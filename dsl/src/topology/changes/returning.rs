//! Finds the entries of offset metadata that are outdated when a removed operator is added back.
//!
//! The entries are the clocks of operators and their *marks*. A mark is a named number, such as the progress of a
//! back-fill, which sends the existing rows of a table to a new operator; see `engine/marks.rs`.
use std::collections::BTreeSet;

use super::{
    backfill::{emitted_id, targets},
    dry_run::build_empty_task,
};
use crate::topology::{Topology, operator::State};
use crate::{
    engine::{
        backfill::{DONE, TableRole},
        marks::Mark,
    },
    ordered::IntoOrdered,
};

/// Entries of offset metadata that must not be used.
pub struct OutdatedEntries {
    marks: BTreeSet<String>,
    /// The IDs of outdated clocks. The clocks of windows are never outdated, because closed windows stay closed.
    pub clocks: Vec<String>,
}
millstream_record::opaque_debug!(OutdatedEntries);

impl OutdatedEntries {
    /// Removes the marks from the named entries of an offset.
    pub fn remove_marks(&self, entries: &mut Vec<(String, i64)>) {
        let tracks_backfills = |entries: &[(String, i64)]| {
            entries
                .iter()
                .any(|(name, _)| name.starts_with(Mark::BackfillProgress.prefix()))
        };
        let had_backfill_marks = tracks_backfills(entries);
        entries.retain(|(name, _)| !self.marks.contains(name));
        // Keep one back-fill mark. Without any, every operator would count as already back-filled.
        if had_backfill_marks && !tracks_backfills(entries) {
            entries.push((Mark::BackfillProgress.name(""), DONE));
        }
    }
}

/// Returns the entries that are outdated because `stores` start empty. If `with_joins` is set, the back-fill marks
/// of all table joins and rankings are outdated too.
pub fn outdated_entries(topology: &Topology, stores: &[&str], with_joins: bool) -> OutdatedEntries {
    let rolling = topology
        .inner
        .nodes
        .iter()
        .filter(|node| node.operator.state == State::Features);
    let rolling = rolling.filter(|node| node.stores.iter().any(|store| stores.contains(&&**store)));
    let backfill_ids = backfill_target_ids(topology, |role, id| {
        (with_joins && matches!(role, TableRole::Consumer { .. }))
            || stores.contains(&id.split('/').next().unwrap_or(id))
    });
    let added_at_marks = rolling.clone().map(|node| Mark::AddedAt.name(&node.name));
    OutdatedEntries {
        marks: backfill_ids
            .iter()
            .map(|id| Mark::BackfillProgress.name(id))
            .chain(added_at_marks)
            .into_set(),
        clocks: rolling
            .flat_map(|node| &node.stores)
            .map(|store| format!("{store}/0"))
            .collect(),
    }
}

/// Returns whether the store belongs to a table aggregation. A second back-fill would make it count each row twice.
pub fn aggregates_table(topology: &Topology, store: &str) -> bool {
    !backfill_target_ids(topology, |role, id| *role == TableRole::Other && id == store).is_empty()
}

/// Returns the IDs of the selected operators among those that can be back-filled.
fn backfill_target_ids(topology: &Topology, is_selected: impl Fn(&TableRole, &str) -> bool) -> Vec<String> {
    let mut selected = Vec::new();
    for graph in topology
        .subtopologies()
        .iter()
        .filter_map(|s| build_empty_task(topology, s))
    {
        let parts = &graph.backfill.parts;
        // Like a stored map, a store of emitted results is filled again only if it starts empty.
        let emitted = (0..parts.len()).filter_map(|node| emitted_id(parts, node));
        selected.extend(emitted.filter(|id| is_selected(&TableRole::Derived, id)));
        for (node, ids) in targets(&topology.inner, parts) {
            selected.extend(ids.into_iter().filter(|id| is_selected(&parts[node].role, id)));
        }
    }
    selected
}
