//! Validates the stores with timers or a TTL, adds their time indexes, and decides which records advance their clocks.
//!
//! A *deadline* is a timer or the expiry of a row. `engine/deadlines/` handles them at run time.
use std::{collections::BTreeSet, rc::Rc, time::Duration};

use millstream_state::StoreKind;

use crate::topology::{
    Nodes, StoreBuilder, TopologyData, TopologyWriter,
    manifest::{Kind, Settings},
    node::{Node, NodeKind, ancestors, async_settings, descendants, reachable, store_owner, store_users},
};
use crate::{
    engine::{
        TaskContext,
        deadlines::{DeadlinesGuard, Expiry, ExpiryState},
        factory::Hooks,
        time::Clock,
    },
    window::whole_millis,
};

/// How long a row lives after its timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ttl {
    pub(crate) ms: i64,
    pub(crate) by_wall_clock: bool,
}

impl Ttl {
    pub(crate) fn of(ttl: Duration) -> Self {
        Self {
            ms: whole_millis(ttl),
            by_wall_clock: false,
        }
    }

    pub(crate) fn by_wall_clock(ttl: Duration) -> Self {
        Self {
            by_wall_clock: true,
            ..Self::of(ttl)
        }
    }
}

impl StoreBuilder {
    pub(crate) fn has_deadlines(&self) -> bool {
        self.ttl.is_some() || self.timer_keys.is_some()
    }

    pub(super) fn has_event_time_deadlines(&self) -> bool {
        self.has_deadlines() && self.ttl.is_none_or(|ttl| !ttl.by_wall_clock)
    }

    fn ttl_problem(&self) -> Option<&'static str> {
        if self.ttl?.ms < 1 {
            Some("the TTL must be at least one millisecond")
        } else if self.source_changelog.is_some() {
            Some(
                "a global or read-only store has no changelog for the tombstones of a TTL: write them to its topic instead",
            )
        } else if !matches!(self.spec.kind, StoreKind::KeyValue { .. }) {
            Some(
                "only key-value stores have a TTL: window, session, versioned and LRU stores have a retention or capacity",
            )
        } else {
            None
        }
    }
}

impl TopologyWriter {
    /// Whether the node uses a store with timers or an event-time TTL.
    pub(crate) fn has_deadlines(&self, node: &Node) -> bool {
        self.stores_of(node).any(StoreBuilder::has_event_time_deadlines)
    }

    /// Checks the stores with a TTL, and gives them and the timer stores an index.
    pub(crate) fn add_time_indexes(&mut self) {
        let stores = self.all_stores().filter(|store| store.has_deadlines());
        for store in stores.cloned().collect::<Vec<_>>() {
            if let Some(problem) = store.ttl_problem() {
                self.invalid_argument(&store.spec.name, problem);
            } else if let Some(owner) = self.nodes.iter().find(|node| node.uses(&store)) {
                let owner = owner.name.clone();
                let index = StoreBuilder::new(Settings::of(Kind::Index), store.spec.time_index());
                self.add_store(index, &[owner]);
            }
        }
    }
}

/// The position in the topology of a store with timers or a TTL. All numbers are node indices.
pub(super) struct DeadlineStore {
    pub(super) store: StoreBuilder,
    /// The first node that uses the store.
    pub(super) owner: usize,
    ancestors: BTreeSet<usize>,
    pub(super) descendants: BTreeSet<usize>,
    /// The sources that advance the store's clock. The sources of the store's readers count too. In a stream-table
    /// join, for example, the table's rows must expire even if only the stream receives records.
    pub(super) sources: Vec<usize>,
}

/// Returns the stores with timers or a TTL, in topology order. An operator's timers come before its TTLs, so that a
/// timer still sees a row that expires at the same time.
pub(super) fn deadline_stores(nodes: &Nodes, stores: &[StoreBuilder]) -> Vec<DeadlineStore> {
    let timed = || stores.iter().filter(|store| store.has_deadlines());
    let inputs = |n: usize| -> Vec<usize> {
        let own = timed().filter(|store| nodes[n].uses(store));
        own.flat_map(|store| store_users(nodes, &store.spec.name))
            .chain(nodes[n].parents.clone())
            .collect()
    };
    let timed_store = |store: &StoreBuilder| {
        let owner = store_owner(nodes, &store.spec.name)?;
        let upstream_nodes = reachable(owner, inputs).into_iter();
        Some(DeadlineStore {
            store: store.clone(),
            owner,
            ancestors: ancestors(nodes, owner),
            descendants: descendants(nodes, owner),
            sources: upstream_nodes
                .filter(|n| matches!(nodes[*n].kind, NodeKind::Source { .. }))
                .collect(),
        })
    };
    let mut deadline_stores: Vec<DeadlineStore> = timed().filter_map(timed_store).collect();
    deadline_stores.sort_by_key(|timed_store| (timed_store.owner, timed_store.store.ttl.is_some()));
    deadline_stores
}

/// Registers the stores of a task before its operators are created.
pub(crate) fn open(data: &TopologyData, members: &[usize], cx: &Rc<TaskContext>) -> DeadlinesGuard {
    let nodes = &data.nodes;
    for timed_store in &data.analysis.time.deadline_stores {
        let (store, owner) = (&timed_store.store, timed_store.owner);
        if !members.contains(&owner) {
            continue;
        }
        let Some(rows) = cx.state().key_value(&store.spec.name) else {
            continue;
        };
        let upstream = timed_store.ancestors.iter().map(|n| &nodes[*n]);
        let holds_records = |node: &&Node| async_settings(node).is_some() || node.holds_results();
        let delaying_nodes: Vec<&Node> = upstream.filter(holds_records).collect();
        let is_delayed = !delaying_nodes.is_empty();
        let drivers = if is_delayed {
            store_users(nodes, &store.spec.name).collect()
        } else {
            timed_store.sources.clone()
        };
        let (ttl, clock) = (store.ttl, Rc::<Clock>::default());
        let follows_clock = data
            .analysis
            .clocks
            .get(&owner)
            .is_some_and(|clock| clock.lane.is_some());
        // A *gate* handles due deadlines before it lets a record pass. It is not needed for event-time deadlines that
        // an ordered topology schedules itself.
        let has_gates = !follows_clock || ttl.is_some_and(|ttl| ttl.by_wall_clock);
        let waits_only_for_calls =
            has_gates && is_delayed && delaying_nodes.iter().all(|node| async_settings(node).is_some());
        let released_by = delaying_nodes
            .last()
            .filter(|node| has_gates && async_settings(node).is_some());
        let names =
            |ids: &[usize], is_used: bool| ids.iter().filter(|_| is_used).map(|n| nodes[*n].name.clone()).collect();
        for by_wall_clock in ttl.map_or(vec![false, true], |ttl| vec![ttl.by_wall_clock]) {
            cx.deadlines.add(Expiry {
                rows: rows.clone(),
                node: nodes[owner].name.clone(),
                timer_keys: store.timer_keys.clone(),
                due_after_ms: ttl.map_or(0, |ttl| ttl.ms),
                by_wall_clock,
                clock: clock.clone(),
                clock_drivers: names(&drivers, has_gates),
                fallback_sources: names(&timed_store.sources, waits_only_for_calls),
                is_delayed,
                released_by: released_by.map(|node| node.name.clone()),
                state: ExpiryState::default(),
            });
        }
    }
    DeadlinesGuard(cx.clone())
}

impl DeadlineStore {
    /// Registers the record caches and async operators that affect the store's deadlines. Returns the store's `Expiry`,
    /// which the task runs when time advances, or `None` if the task has no such store.
    pub(super) fn connect(&self, cx: &TaskContext, hooks: &[Hooks]) -> Option<Rc<Expiry>> {
        let own = cx
            .deadlines
            .select(|expiry| *expiry.rows.name() == *self.store.spec.name);
        for (n, hooks) in hooks.iter().enumerate() {
            // Deadlines do not fire while a later async operator is full. If the sources advance the store's clock, it
            // waits for every async operator. All such stores then pause together, and so stay in time order.
            for expiry in own.iter().filter(|expiry| n > self.owner || !expiry.is_delayed) {
                expiry.state.async_operators.borrow_mut().extend(hooks.holder.clone());
            }
            let is_upstream = self.ancestors.contains(&n);
            for cache in hooks.caches.iter().filter(|cache| cache.feeds_join || is_upstream) {
                own.iter()
                    .for_each(|expiry| expiry.state.caches.borrow_mut().push(cache.clone()));
            }
        }
        own.into_iter().next()
    }
}
