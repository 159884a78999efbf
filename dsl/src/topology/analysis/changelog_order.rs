//! The order in which changelogs are written without transactions.
//!
//! After a crash, a task restores whatever reached its changelogs, and then repeats the input since the last commit. If
//! a store already contains the changes of that input, the repeated records may produce no output: an ID is already
//! known, a count is past its threshold, or a window has expired. A store's changes are therefore logged only after
//! everything they caused is acknowledged: first the output, then the changes of downstream stores.
use std::sync::Arc;

use millstream_state::StoreKind;

use crate::engine::mutants::is_injected;
use crate::topology::{
    Topology,
    holding::async_settings,
    node::{reachable, store_owner, store_users},
};

impl Topology {
    /// Returns the rank of a store's changelog. A commit writes higher ranks first, and waits until they are
    /// acknowledged. Returns `None` if the store's changes can be logged immediately.
    #[doc(hidden)]
    pub fn changelog_rank(&self, store: &Arc<str>) -> Option<usize> {
        let (nodes, store_builder) = (&self.inner.nodes, self.store_named(store)?);
        let mut users = store_users(nodes, store);
        let writer = users.next()?;
        let has_effects =
            users.next().is_some() || !nodes[writer].children.is_empty() || nodes[writer].stores.len() > 1;
        // Each operator has three ranks: 2 for new timers, 1 for its state, and 0 for the deletion of fired timers. A
        // fired timer therefore stays in its changelog until the state that it changed is logged.
        let rank = 3 * writer + usize::from(store_builder.timer_keys.is_none());
        (has_effects && !store_builder.repeats_output && !is_injected("TimerChangesNotHeld")).then_some(rank)
    }

    /// Returns the rank of newly set timers, or `None` if the store has no timers. They are logged before their
    /// operator's state. Otherwise a crash could keep the state and lose the timers, and the reprocessed record might
    /// find in that state a reason not to set them again.
    #[doc(hidden)]
    pub fn new_timers_rank(&self, store: &Arc<str>) -> Option<usize> {
        self.store_named(store)?.timer_keys.as_ref()?;
        Some(self.changelog_rank(store)? + 2)
    }

    /// Returns the other stores that a change of `store` can affect. If their record caches are empty, the change may
    /// be logged between commits. Returns `None` if some effects are written only by a commit.
    #[doc(hidden)]
    pub fn stores_affected_by(&self, store: &Arc<str>) -> Option<Vec<Arc<str>>> {
        let nodes = &self.inner.nodes;
        let stores_written_by = |n: usize| {
            nodes[n]
                .stores
                .iter()
                .filter(move |store| store_owner(nodes, store) == Some(n))
        };
        let next = |n: usize| {
            stores_written_by(n)
                .flat_map(|store| store_users(nodes, store))
                .chain(nodes[n].children.clone())
                .collect()
        };
        let mut affected = Vec::new();
        for n in reachable(store_owner(nodes, store)?, next) {
            for other in stores_written_by(n).filter_map(|name| self.store_named(name)) {
                if other.timer_keys.is_some()
                    || other.spec.kind == StoreKind::Suppress
                    || async_settings(&nodes[n]).is_some()
                {
                    return None;
                }
                affected.extend(Some(other.spec.name.clone()).filter(|name| name != store));
            }
        }
        Some(affected)
    }
}
