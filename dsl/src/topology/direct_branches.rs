//! Adds the repartition topics with which an input of an exact topology can meet records derived from itself.
//!
//! Such an input cannot wait for the topic that it feeds. Its *direct branch*, which reaches the same store or output
//! without that topic, therefore gets a topic too. Both are then read downstream of the input, and merged by time.
use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use super::{
    Builder, GraphId, TopicKind, TopologyWriter,
    node::{depth_first_upstream, descendants, store_users},
};
use crate::ordered::IntoOrdered;

/// Writes a repartition topic after the given parent, and returns the node that forwards its records.
pub(crate) type WriteTopic = Rc<dyn Fn(&Arc<str>, &mut TopologyWriter) -> Arc<str>>;
/// Prepares a topic of the given name. Returns `None` if the key has no serde.
pub(crate) type PrepareTopic = Box<dyn Fn(&Builder, &str) -> Option<WriteTopic>>;

/// An edge of the logical graph that can get a topic. The stream on it is partitioned by its key already.
pub(crate) struct Branch<T> {
    pub(crate) parent: GraphId,
    pub(crate) child: GraphId,
    /// The sources of that stream.
    pub(crate) sources: Arc<BTreeSet<Arc<str>>>,
    pub(crate) topic: T,
}

pub(super) fn candidates(builder: &Builder) -> impl Iterator<Item = Branch<WriteTopic>> {
    (0..builder.branches.len()).filter_map(|index| prepare(builder, index))
}

fn prepare(builder: &Builder, index: usize) -> Option<Branch<WriteTopic>> {
    let Branch {
        parent,
        child,
        sources,
        topic,
    } = &builder.branches[index];
    let node = &builder.nodes[child.0];
    let side = builder.branches[..index]
        .iter()
        .filter(|other| other.child == *child)
        .count();
    let name = match side {
        0 => format!("{}-direct", node.name),
        _ => format!("{}-other-direct", node.name),
    };
    // Two streams of one topic have become one source, and the optimizer can have moved a repartition topic.
    let is_unclaimed =
        |id: &&GraphId| !(builder.branches.iter()).any(|other| (other.parent, other.child) == (**id, *child));
    let replacement = || node.parents.iter().find(is_unclaimed);
    Some(Branch {
        parent: *node.parents.iter().find(|id| *id == parent).or_else(replacement)?,
        child: *child,
        sources: sources.clone(),
        topic: topic(builder, &name)?,
    })
}

impl TopologyWriter {
    /// Whether a hash of the key gives the partition in which a node's records are.
    pub(super) fn is_hashed(&self, name: &Arc<str>) -> bool {
        let mut upstream =
            depth_first_upstream(&self.nodes, Vec::from_iter(self.by_name.get(name).copied())).into_iter();
        upstream.all(|n| self.nodes[n].topic_kind() != Some(TopicKind::CustomPartitioner))
    }

    /// Gives each added topic the partition count of the topics that it meets. Operators have declared that only for the
    /// topics upstream of it.
    pub(super) fn copartition_direct_branches(&mut self) {
        for source in 0..self.nodes.len() {
            let nodes = &self.nodes;
            if nodes[source].topic_kind() != Some(TopicKind::DirectBranch) {
                continue;
            }
            let keyed = descendants(nodes, source).into_iter();
            let keyed = keyed.filter(|n| nodes[*n].has_state() || self.is_output(&nodes[*n]));
            let users = |n: usize| {
                nodes[n]
                    .stores
                    .iter()
                    .flat_map(|store| store_users(nodes, store))
                    .chain([n])
            };
            let met = depth_first_upstream(nodes, keyed.flat_map(users).collect()).into_set();
            let sources = met
                .into_iter()
                .map(|n| &nodes[n])
                .filter(|node| node.topic_kind().is_some());
            // Start-up compares the user's topics with each other.
            let (external, internal): (Vec<_>, Vec<_>) =
                sources.partition(|node| node.topic_kind() == Some(TopicKind::External));
            let names = Vec::from_iter(internal.iter().chain(external.first()).map(|node| node.name.clone()));
            self.copartition(&names);
        }
    }
}
