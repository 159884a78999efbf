//! Decides which table operators get a store of what they have emitted (`table/emitted.rs`), and names those stores.
//! Only an exact topology has them. Any other gets a warning.
use std::sync::Arc;

use super::{
    Hazard, StoreBuilder, TopologyWriter,
    manifest::EMITTED,
    node::{depth_first_upstream, owned_stores},
};

/// How an operator depends on the old value of an update.
#[derive(Clone)]
pub(crate) enum Retraction {
    /// It maps every update, and has no other effect.
    Maps,
    /// It omits the tombstone of a row that had no result. `name` is the one that the user has given.
    Omits {
        operator: &'static str,
        name: Option<Arc<str>>,
        store: StoreBuilder,
    },
    /// It sends the old result to another task. `is_computed` says whether its input has recomputed old values.
    Sends {
        name: Arc<str>,
        is_computed: bool,
        store: StoreBuilder,
    },
}

impl TopologyWriter {
    pub(super) fn add_emitted_stores(&mut self) {
        for index in 0..self.nodes.len() {
            let node = self.nodes[index].name.clone();
            let (name, mut store) = match (self.retractions.get(&node).cloned(), self.event_time.exact) {
                (Some(Retraction::Sends { name, store, .. }), true) => (name, store),
                (Some(Retraction::Omits { operator, name, store }), true) if self.are_tombstones_observed(index) => {
                    (name.unwrap_or_else(|| self.name_after_table(index, operator)), store)
                }
                (
                    Some(Retraction::Omits { operator: "filter", .. } | Retraction::Sends { is_computed: true, .. }),
                    false,
                ) => {
                    self.warn_about_recomputation(index);
                    continue;
                }
                _ => continue,
            };
            store.spec.name = format!("{name}{EMITTED}").into();
            if self.has_emitted_store(&name) {
                self.violation(
                    &node,
                    format!("it needs the store name {name}{EMITTED}, which is taken: rename one of them"),
                );
                continue;
            }
            self.site = self.sites.get(&node).copied();
            self.add_store(store, &[node]);
            self.site = None;
        }
    }

    fn has_emitted_store(&self, name: &str) -> bool {
        self.all_stores()
            .any(|store| store.spec.name.strip_suffix(EMITTED) == Some(name))
    }

    /// Whether a redundant tombstone of a node would have an effect. If not, the node forwards all, and needs no store.
    fn are_tombstones_observed(&self, index: usize) -> bool {
        self.nodes[index]
            .children
            .iter()
            .any(|child| match self.retractions.get(&self.nodes[*child].name) {
                Some(Retraction::Maps) => self.are_tombstones_observed(*child),
                Some(Retraction::Omits { .. } | Retraction::Sends { .. }) => false,
                None => true,
            })
    }

    /// Names an operator after the nearest store upstream, because its generated name shifts with any added operator.
    fn name_after_table(&mut self, index: usize, operator: &str) -> Arc<str> {
        let upstream = depth_first_upstream(&self.nodes, vec![index]).into_iter();
        let table = upstream
            .filter(|n| !self.retractions.contains_key(&self.nodes[*n].name))
            .find_map(|n| owned_stores(&self.nodes, n).next());
        let node = self.nodes[index].name.clone();
        let first = format!("{}-{operator}", table.unwrap_or(&node));
        let (mut name, mut count) = (first.clone(), 1);
        while self.has_emitted_store(&name) {
            count += 1;
            name = format!("{first}-{count}");
        }
        if count > 1 && self.config.require_explicit_names {
            let message = format!(
                "its store {name}{EMITTED} is numbered, but explicit names are required: pass \
                 `Materialized::new().operator(\"name\").not_stored()` to the `_with` form of this {operator}"
            );
            self.violation(&node, message);
        }
        name.into()
    }

    fn warn_about_recomputation(&mut self, index: usize) {
        let text = format!(
            "as in Kafka Streams, {} depends on old results that are computed again, so a deployment that changes a \
             table's function can lose deletions or corrupt aggregates; use `StreamsBuilder::exact()`, or store the \
             function's result with a name in `filter_with`, `map_values_opt_with`, `transform_values_with` or `join_with`",
            self.name_with_location(index)
        );
        self.hazards.push(Hazard::new(&self.nodes[index].name, text));
    }
}
