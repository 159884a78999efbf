//! Orders the lookups of a join before or after the table updates that have the same cause.
//!
//! The two paths from that cause enter the table's task through different topics, or fork within the task. The order of
//! the topics in their lane decides in the first case, and that of the fork's children in the second.
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, OrderPlan, TopicRef, TopologyWriter,
        node::{
            depth_first_upstream, operator_parts, parents, store_owner, topic_readers, with_reachable, with_upstream,
        },
    },
};

/// Whether a join sees the updates of its table that the same input record causes.
/// See [`Joined::own_updates`](crate::options::Joined::own_updates).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OwnUpdates {
    /// The table is updated first.
    Included,
    /// The table is read first, as the evaluation of a prediction requires.
    Excluded,
}

/// A node that reads a table for a join.
#[derive(Clone)]
pub(crate) struct TableRead {
    pub(crate) node: Arc<str>,
    pub(crate) own_updates: Option<OwnUpdates>,
    /// Whether it must state that option if its records can update the table.
    pub(crate) needs_option: bool,
}

impl TableRead {
    pub(crate) fn new(node: Arc<str>, own_updates: Option<OwnUpdates>) -> Self {
        Self {
            node,
            own_updates,
            needs_option: false,
        }
    }
}

/// Returns the nodes that write the stores of a lookup.
pub(super) fn table_writers(nodes: &Nodes, lookup: usize) -> impl Iterator<Item = usize> {
    let owners = nodes[lookup]
        .stores
        .iter()
        .filter_map(|store| store_owner(nodes, store));
    owners.flat_map(|owner| operator_parts(nodes, owner))
}

const IMPOSSIBLE: &str = "own_updates cannot be applied: the stream consists of the table's updates, or shares a branch or \
    a topic with another join that needs the opposite order; join a separate branch of the table's input";

/// The nodes of the table's task that lead to a lookup, and those that lead to an update with the same cause.
struct Paths {
    lookups: BTreeSet<usize>,
    updates: BTreeSet<usize>,
    writers: Vec<usize>,
}

impl Paths {
    fn of(nodes: &Nodes, lookup: usize) -> Self {
        let writers = Vec::from_iter(table_writers(nodes, lookup));
        let related = |own: &[usize], other: &[usize]| {
            let causes = with_reachable(other.to_vec(), |n| parents(nodes, n));
            let in_task = depth_first_upstream(nodes, own.to_vec()).into_iter();
            in_task
                .filter(|n| !with_upstream(nodes, *n).is_disjoint(&causes))
                .into_set()
        };
        Self {
            lookups: related(&[lookup], &writers),
            updates: related(&writers, &[lookup]),
            writers,
        }
    }

    /// Moves branches forward until those that must be first are. Returns whether they were in order already.
    fn arrange<T>(&self, own: OwnUpdates, branches: &mut [T], node: impl Fn(&T) -> Option<usize>) -> bool {
        let (first, second) = match own {
            OwnUpdates::Included => (&self.updates, &self.lookups),
            OwnUpdates::Excluded => (&self.lookups, &self.updates),
        };
        let is_in = |paths: &BTreeSet<usize>, branch: &T| node(branch).is_some_and(|n| paths.contains(&n));
        let mut was_in_order = true;
        for index in 0..branches.len() {
            // Two branches that are each on both paths fork further on, so their own order does not matter.
            let is_on_both = is_in(second, &branches[index]);
            let must_follow = |branch: &T| is_in(second, branch) && !(is_on_both && is_in(first, branch));
            if is_in(first, &branches[index])
                && let Some(overtaken) = branches[..index].iter().position(must_follow)
            {
                branches[overtaken..=index].rotate_right(1);
                was_in_order = false;
            }
        }
        was_in_order
    }

    fn apply(&self, own: OwnUpdates, nodes: &mut Nodes, order: &mut OrderPlan, lanes: &[Option<usize>]) -> bool {
        let mut was_in_order = own == OwnUpdates::Included || self.writers.iter().all(|n| !self.lookups.contains(n));
        for fork in self.lookups.intersection(&self.updates) {
            was_in_order &= self.arrange(own, &mut nodes[*fork].children, |child| Some(*child));
        }
        // Records of different source topics never have the same cause.
        let reader = |topic: &TopicRef| topic_readers(nodes, topic).find(|_| matches!(topic, TopicRef::Internal(_)));
        for lane in self.lookups.iter().filter_map(|n| lanes[*n]).into_set() {
            was_in_order &= self.arrange(own, &mut order.lanes[lane].topics, reader);
        }
        was_in_order
    }
}

/// Whether the records of a lookup can also cause updates of its table.
pub(crate) fn has_own_updates(nodes: &Nodes, lookup: usize) -> bool {
    !Paths::of(nodes, lookup).lookups.is_empty()
}

pub(super) fn apply(writer: &mut TopologyWriter, order: &mut OrderPlan, lanes: &[Option<usize>]) {
    let mut stated = Vec::new();
    for TableRead {
        node: name,
        own_updates: own,
        ..
    } in writer.table_reads.clone()
    {
        let Some(&lookup) = writer.by_name.get(&name) else {
            continue;
        };
        match own {
            Some(_) if !writer.event_time.ordered => {
                writer.invalid_argument(
                    &name,
                    "own_updates requires StreamsBuilder::exact() or EventTime::ordered()",
                );
            }
            Some(own) => stated.push((name, Paths::of(&writer.nodes, lookup), own)),
            None => {}
        }
    }
    // One join can disturb the order of another. Without a contradiction, each pass settles at least one.
    let mut unsettled = Vec::new();
    for _ in 0..=stated.len() {
        let disturbed = (stated.iter()).filter(|(_, paths, own)| !paths.apply(*own, &mut writer.nodes, order, lanes));
        unsettled = disturbed.collect();
        if unsettled.is_empty() {
            break;
        }
    }
    for (name, ..) in unsettled {
        writer.invalid_argument(name, IMPOSSIBLE);
    }
}
