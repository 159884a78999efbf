//! Reproduces the output of Java's `Topology.describe()` exactly.
use std::{cmp::Ordering, fmt::Write as _};

use super::{
    SinkTarget, SourceTopics,
    java_hash::{java_bucket, java_capacity, java_set_order},
    java_tree::JavaTree,
    node::{Node, NodeKind},
};

pub(super) fn describe(nodes: &[Node], groups: &[Vec<usize>]) -> String {
    let mut order = JavaNodeOrder {
        nodes,
        sizes: vec![1; nodes.len()],
        increments: vec![None; nodes.len()],
        links: vec![Links::default(); nodes.len()],
    };
    let mut out = String::from("Topologies:\n ");
    for (id, members) in groups.iter().enumerate() {
        order.link(members);
        let global = members.iter().any(|n| nodes[*n].is_global_source());
        let suffix = if global {
            " for global store (will not generate tasks)"
        } else {
            ""
        };
        let _ = writeln!(out, "  Sub-topology: {id}{suffix}");
        for index in order.sorted(members) {
            order.describe(index, &mut out);
        }
        // Java prints a blank line after a sub-topology, but not after a global store.
        if !global {
            out.push('\n');
        }
    }
    out
}

/// Neighbours of a node in the order in which Java prints them.
#[derive(Clone, Default)]
struct Links {
    parents: JavaTree,
    children: JavaTree,
}

struct JavaNodeOrder<'a> {
    nodes: &'a [Node],
    /// Java's node size: one plus the number of descendants, each counted once per path.
    sizes: Vec<u64>,
    /// During `increase_size`, what each ancestor has received so far.
    increments: Vec<Option<u64>>,
    links: Vec<Links>,
}

impl JavaNodeOrder<'_> {
    /// Links the nodes of a sub-topology as Java does. Java visits the nodes in `HashMap` order, and inserts parents
    /// and children into sets sorted by node size. Sizes grow during linking, but the sets are not sorted again. The
    /// printed order therefore depends on the sizes at the time of each insertion.
    fn link(&mut self, members: &[usize]) {
        let mut order: Vec<usize> = members.to_vec();
        let capacity = java_capacity(order.len());
        let nodes = self.nodes;
        order.sort_by_key(|n| java_bucket(&nodes[*n].name, capacity));
        for node in order {
            for &parent in &nodes[node].parents {
                self.insert(node, parent, |links| &mut links.parents);
                self.insert(parent, node, |links| &mut links.children);
                self.increase_size(parent, self.sizes[node]);
            }
        }
    }

    fn insert(&mut self, node: usize, new: usize, set: fn(&mut Links) -> &mut JavaTree) {
        let mut tree = std::mem::take(set(&mut self.links[node]));
        tree.insert(new, |a, b| self.compare(a, b));
        *set(&mut self.links[node]) = tree;
    }

    /// Adds `by` to a node and its ancestors, once for each path. Java walks the paths, whose number doubles with each
    /// branch that merges again. Here each ancestor is visited once, after all its descendants.
    fn increase_size(&mut self, node: usize, by: u64) {
        let (mut parents_first, mut stack) = (Vec::new(), vec![(node, false)]);
        while let Some((node, has_parents_listed)) = stack.pop() {
            if has_parents_listed {
                parents_first.push(node);
            } else if self.increments[node].is_none() {
                self.increments[node] = Some(0);
                stack.push((node, true));
                stack.extend(self.links[node].parents.items().map(|parent| (parent, false)));
            }
        }
        self.increments[node] = Some(by);
        for node in parents_first.into_iter().rev() {
            let by = self.increments[node].take().unwrap_or(0);
            self.sizes[node] = self.sizes[node].saturating_add(by);
            for parent in self.links[node].parents.items() {
                self.increments[parent] = self.increments[parent].map(|sum| sum.saturating_add(by));
            }
        }
    }

    fn compare(&self, a: usize, b: usize) -> Ordering {
        let larger_first = self.sizes[b].cmp(&self.sizes[a]);
        larger_first.then_with(|| self.nodes[a].name.cmp(&self.nodes[b].name))
    }
    fn sorted(&self, indices: &[usize]) -> Vec<usize> {
        let mut sorted: Vec<usize> = indices.to_vec();
        sorted.sort_by(|a, b| self.compare(*a, *b));
        sorted
    }
    fn names(&self, indices: &[usize]) -> String {
        if indices.is_empty() {
            return "none".to_owned();
        }
        let names: Vec<&str> = indices.iter().map(|n| &*self.nodes[*n].name).collect();
        names.join(", ")
    }
    fn describe(&self, index: usize, out: &mut String) {
        let (node, links) = (&self.nodes[index], &self.links[index]);
        let children = self.names(&links.children.in_order());
        let parents = self.names(&links.parents.in_order());
        let name = &node.name;
        let _ = match &node.kind {
            NodeKind::Source { topics, .. } => {
                let topics = match topics {
                    SourceTopics::Names(names) => format!("[{}]", java_set_order(names).join(", ")),
                    SourceTopics::Internal(topic) => format!("[{}]", topic.name),
                    SourceTopics::Pattern(pattern) => pattern.to_string(),
                };
                write!(out, "    Source: {name} (topics: {topics})\n      --> {children}\n")
            }
            NodeKind::Processor { .. } => {
                let stores = java_set_order(&node.stores).join(", ");
                write!(
                    out,
                    "    Processor: {name} (stores: [{stores}])\n      --> {children}\n      <-- {parents}\n"
                )
            }
            NodeKind::Sink { target, .. } => {
                let target = match target {
                    SinkTarget::Topic(topic) => format!("topic: {topic}"),
                    SinkTarget::Internal(topic) => format!("topic: {}", topic.name),
                    SinkTarget::Dynamic(text) => format!("extractor class: {text}"),
                };
                write!(out, "    Sink: {name} ({target})\n      <-- {parents}\n")
            }
        };
    }
}
