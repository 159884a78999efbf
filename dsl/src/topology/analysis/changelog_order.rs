//! The order in which changelogs are written without transactions.
//!
//! After a crash, a task restores whatever reached its changelogs, and then repeats the input since the last commit. If
//! a store already contains the changes of that input, the repeated records may produce no output: an ID is already
//! known, a count is past its threshold, or a window has expired. A store's changes are therefore logged only after
//! everything they caused is acknowledged: first the output, then the changes of downstream stores.
use std::sync::Arc;

use millstream_state::StoreKind;

use crate::topology::{
    StoreBuilder, TopologyWriter,
    node::{async_settings, dependents, owned_stores, reachable, store_owner, store_users},
};

/// The position of one store's changes in that order.
pub struct ChangelogOrder {
    rank: usize,
    has_timers: bool,
    affected_stores: Option<Vec<Arc<str>>>,
}
millstream_record::opaque_debug!(ChangelogOrder);

impl ChangelogOrder {
    /// Returns `None` if the store's changes can be logged immediately.
    pub(super) fn of(store: &StoreBuilder, topology: &TopologyWriter) -> Option<Self> {
        let nodes = &topology.nodes;
        let mut users = store_users(nodes, &store.spec.name);
        // Scores are logged like timers, because only the expiry of its score removes a value from a list.
        let (writer, has_timers) = (users.next()?, store.timer_keys.is_some() || store.has_scores);
        let has_effects =
            users.next().is_some() || !nodes[writer].children.is_empty() || nodes[writer].stores.len() > 1;
        (has_effects && !store.repeats_output).then(|| Self {
            // Each operator has three ranks: 2 for new timers, 1 for its state, and 0 for the deletion of fired timers. A
            // fired timer therefore stays in its changelog until the state that it changed is logged.
            rank: 3 * writer + usize::from(!has_timers),
            has_timers,
            affected_stores: find_affected_stores(&store.spec.name, topology),
        })
    }

    /// Returns the rank of the changelog. A commit writes higher ranks first, and waits until they are acknowledged.
    pub fn rank(&self) -> usize {
        self.rank
    }

    /// Returns the rank of newly set timers, or `None` if the store has no timers. They are logged before their
    /// operator's state. Otherwise a crash could keep the state and lose the timers, and the reprocessed record might
    /// find in that state a reason not to set them again.
    pub fn new_timers_rank(&self) -> Option<usize> {
        self.has_timers.then_some(self.rank + 2)
    }

    /// Returns the other stores that a change can affect. If their record caches are empty, the change may be logged
    /// between commits. Returns `None` if some effects are written only by a commit.
    pub fn affected_stores(&self) -> Option<&[Arc<str>]> {
        self.affected_stores.as_deref()
    }
}

fn find_affected_stores(store: &Arc<str>, writer: &TopologyWriter) -> Option<Vec<Arc<str>>> {
    let (nodes, mut affected) = (&writer.nodes, Vec::new());
    for n in reachable(store_owner(nodes, store)?, |n| dependents(nodes, n)) {
        let is_async = async_settings(&nodes[n]).is_some();
        for other in owned_stores(nodes, n).filter_map(|name| writer.store(name)) {
            if is_async || other.timer_keys.is_some() || other.has_scores || other.spec.kind == StoreKind::Suppress {
                return None;
            }
            affected.extend(Some(other.spec.name.clone()).filter(|name| name != store));
        }
    }
    Some(affected)
}
