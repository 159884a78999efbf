//! Finds the stores and tables that can give a wrong result although all records are in order.
use std::sync::Arc;

use millstream_state::StoreKind;

use super::Plan;
use crate::topology::{
    Hazard, Nodes, Risk, StoreBuilder, TopologyWriter,
    analysis::{ordering::cache_observer, own_updates::has_own_updates},
    manifest::Kind,
    node::{Node, ancestors, store_owner, with_upstream},
    operator::State,
};

pub(super) fn rows(plan: &Plan<'_>, store: &StoreBuilder) -> Vec<Hazard> {
    let owner = store_owner(plan.nodes, &store.spec.name).filter(|_| store.settings.kind() != Kind::Index);
    let hazards = owner.map(|n| {
        [
            lost_state(store),
            wall_clock_ttl(store, &plan.nodes[n]),
            expired_rows(plan, store, n),
        ]
    });
    hazards.into_iter().flatten().flatten().collect()
}

pub(super) fn cache(plan: &Plan<'_>, store: &StoreBuilder) -> Option<Hazard> {
    let observer =
        cache_observer(plan.nodes, store).filter(|_| plan.writer.event_time.ordered && !store.default_caching)?;
    let text = format!(
        "commits decide which updates of {} reach {}, so results can differ on a backlog; remove caching(true) to \
         forward every update",
        store.spec.name, observer.name
    );
    Some(Hazard::new(&store.spec.name, text).unless_accepted(Risk::IntermediateResults))
}

pub(super) fn own_updates(plan: &Plan<'_>, lookup: usize) -> Option<Hazard> {
    let name = &plan.nodes[lookup].name;
    let mut reads = plan.writer.table_reads.iter();
    (reads.any(|read| read.node == *name && read.needs_option && read.own_updates.is_none())
        && has_own_updates(plan.nodes, lookup))
    .then(|| {
        let text = format!(
            "{name} joins a table that derives from the same input; state whether a record sees its own updates, with \
             `Joined::named(..).own_updates(OwnUpdates::Included)` or `OwnUpdates::Excluded`"
        );
        Hazard::new(name, text)
    })
}

fn lost_state(store: &StoreBuilder) -> Option<Hazard> {
    let text = if matches!(store.spec.kind, StoreKind::Lru { .. }) {
        "which rows an LRU store evicts depends on partitions and restarts; use a key-value store with `.ttl(..)`"
    } else if !store.spec.logging && store.source_changelog.is_none() {
        "a store without a changelog loses its rows when its task moves; remove `.logging(false)`"
    } else {
        return None;
    };
    Some(Hazard::if_exact(&store.spec.name, text).unless_accepted(Risk::LostState))
}

fn wall_clock_ttl(store: &StoreBuilder, owner: &Node) -> Option<Hazard> {
    let text = "its rows expire by the wall clock, so results differ on a backlog; use `.ttl(..)`";
    (store.ttl?.by_wall_clock && !owner.stores_replies())
        .then(|| Hazard::if_exact(&store.spec.name, text).unless_accepted(Risk::WallClock))
}

fn expired_rows(plan: &Plan<'_>, store: &StoreBuilder, owner: usize) -> Option<Hazard> {
    (plan.nodes[owner].operator.state == State::InputRows && plan.flows[owner].has_expiring_rows).then(|| {
        let text = format!(
            "{} keeps and ranks windows after they have expired; before top_n, add \
             `.to_stream().to_table_opt_with(Materialized::named(..).ttl(..))`",
            store.spec.name
        );
        Hazard::new(&store.spec.name, text)
    })
}

impl TopologyWriter {
    /// Warns if a side of a table join reads a store that is written upstream of that side. One update of the store
    /// then changes the rows of both sides before the join has received either change.
    pub(crate) fn warn_about_joined_views(&mut self, join: &str) {
        let (nodes, Some(&index)) = (&self.nodes, self.by_name.get(join)) else {
            return;
        };
        let shared = nodes[index].parents.iter().find_map(|side| {
            let upstream = ancestors(nodes, *side);
            let mut read = nodes[*side].stores.iter();
            read.find(|store| store_owner(nodes, store).is_some_and(|writer| upstream.contains(&writer)))
        });
        if let Some(store) = shared {
            let text = format!(
                "both sides of {} change with the store {store}, so, as in Kafka Streams, the join can miss a deletion or \
                 retract a wrong value; compute the result with map_values instead, or derive both sides from that table \
                 with a Materialized::named(..).caching(false) of their own",
                self.name_with_location(index)
            );
            self.hazards.push(Hazard::new(&nodes[index].name, text));
        }
    }

    /// Warns that a sink has inherited the serde of a ranking's store.
    pub(crate) fn warn_about_internal_format(&mut self, sink: &Arc<str>) {
        let Some(&index) = self.by_name.get(sink) else { return };
        let ranks = |node: &&Node| {
            self.stores
                .iter()
                .any(|store| store.settings.kind() == Kind::Ranking && node.uses(store))
        };
        if let Some(ranking) = with_upstream(&self.nodes, index)
            .iter()
            .map(|n| &self.nodes[*n])
            .rfind(ranks)
        {
            let text = format!(
                "{} writes the ranking {} in the format of its store; choose a value serde in `Produced`",
                self.name_with_location(index),
                ranking.name
            );
            self.hazards.push(Hazard::new(sink, text));
        }
    }
}

/// Returns a join with a global store, or else a custom processor, which can read it without declaring that.
pub(super) fn global_reader<'a>(nodes: &'a Nodes, store: &StoreBuilder) -> Option<&'a Node> {
    let joins = |node: &&Node| node.operator.state == State::Global(store.spec.name.clone());
    let is_custom = |node: &&Node| node.operator.state == State::Custom;
    nodes.iter().find(joins).or_else(|| nodes.iter().find(is_custom))
}

pub(super) fn unversioned_reads(plan: &Plan<'_>, store: &StoreBuilder) -> Option<Hazard> {
    let reader = global_reader(plan.nodes, store).filter(|_| store.lead_ms.is_none())?;
    let topic = store.source_changelog.as_ref()?;
    let text = format!(
        "it sees the rows of {topic} as they are at the time of processing, so results differ on a backlog; use \
         `stream.select_key(..).join(&builder.table({topic:?}), ..)`, or, for rules that take effect only some time after they \
         are written, `builder.versioned_global_table({topic:?}, seconds(5))`"
    );
    Some(Hazard::if_exact(&reader.name, text).unless_accepted(Risk::UnversionedGlobalTable))
}
