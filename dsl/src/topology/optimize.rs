//! Optimizes the logical graph so that it needs fewer repartition topics and stores for the same results.
//!
//! Names, node order and what is merged follow Kafka Streams, because internal topics and `describe()` depend on them.
use std::collections::BTreeSet;

use super::{Builder, GraphId, Step, TopologyWriter, node::reachable};

pub(super) fn optimize(builder: &mut Builder, writer: &mut TopologyWriter) {
    let enabled = builder.config.optimizations;
    if enabled.merge_repartition_topics {
        merge_repartition_topics(builder, writer);
    }
    if enabled.single_store_self_join {
        find_self_joins(builder, writer);
    }
    find_kept_null_keys(builder, writer);
}

/// A node that changes keys or merges re-keyed streams, and the repartition topics downstream of it.
struct RepartitionGroup {
    key_changer: GraphId,
    repartitions: Vec<GraphId>,
}

fn merge_repartition_topics(builder: &mut Builder, writer: &mut TopologyWriter) {
    for group in repartition_groups(builder) {
        let plans: Vec<_> = group
            .repartitions
            .iter()
            .filter_map(|id| match &builder.nodes.get(id.0)?.step {
                Step::Repartition(plan) => Some(plan.clone()),
                _ => None,
            })
            .collect();
        let Some(first) = plans.first().cloned() else { continue };
        let has_computed_keys = match builder.nodes[group.key_changer.0].step {
            Step::Merges { has_computed_keys } => has_computed_keys,
            _ => true,
        };
        let Some(mut merged) = first.merged(&plans, has_computed_keys, builder) else {
            continue;
        };
        merged.priority = builder.nodes.get(group.key_changer.0).map_or(0, |n| n.priority);
        let name = merged.name.clone();
        let id = GraphId(builder.nodes.len());
        builder.nodes.push(merged);
        for old in group.repartitions {
            replace_repartition(builder, group.key_changer, old, id);
            let old_name = builder.nodes[old.0].name.clone();
            writer.replaced_sources.insert(old_name, name.clone());
        }
        builder.link(group.key_changer, id);
    }
}

/// Replaces the repartition node `old` by `new`: `key_changer -> a -> old -> b` becomes `new -> a -> b`. The caller
/// then links `key_changer` to `new`.
fn replace_repartition(builder: &mut Builder, key_changer: GraphId, old: GraphId, new: GraphId) {
    // If no child of `key_changer` leads to `old`, the path has already been moved, because it shares a prefix with the
    // path of another repartition topic.
    if let Some(child) = find_upstream(builder, old, &|id| parents(builder, id).contains(&key_changer)) {
        builder.link(new, child);
        builder.unlink(key_changer, child);
    }
    let old_parents = parents(builder, old).to_vec();
    let old_children = builder.nodes[old.0].children.clone();
    for child in &old_children {
        for parent in &old_parents {
            builder.link(*parent, *child);
        }
    }
    for parent in old_parents {
        builder.unlink(parent, old);
    }
    for child in old_children {
        builder.unlink(old, child);
    }
    builder.nodes[old.0].removed = true;
}

/// Groups the repartition nodes that can share one topic, by their upstream key-changing or merge node.
fn repartition_groups(builder: &Builder) -> Vec<RepartitionGroup> {
    let mut groups: Vec<RepartitionGroup> = Vec::new();
    let mut merges = Vec::new();
    for (index, node) in builder.nodes.iter().enumerate() {
        let id = GraphId(index);
        if matches!(node.step, Step::ChangesKeys) {
            groups.push(RepartitionGroup {
                key_changer: id,
                repartitions: Vec::new(),
            });
        } else if matches!(&node.step, Step::Repartition(plan) if plan.can_be_merged()) {
            if let Some(key_changer) = key_changer_of(builder, id)
                && let Some(group) = groups.iter_mut().find(|s| s.key_changer == key_changer)
            {
                group.repartitions.push(id);
            }
        } else if matches!(node.step, Step::Merges { .. }) {
            merges.push(id);
        }
    }
    let mut merged_key_changers = BTreeSet::new();
    let mut merge_groups = Vec::new();
    for merge in merges {
        let mut repartitions: Vec<GraphId> = Vec::new();
        for group in &groups {
            let all_downstream = group
                .repartitions
                .iter()
                .all(|id| find_upstream(builder, *id, &|n| parents(builder, n).contains(&merge)).is_some());
            let is_upstream =
                find_upstream(builder, merge, &|n| parents(builder, n).contains(&group.key_changer)).is_some();
            if all_downstream && is_upstream {
                repartitions.extend(&group.repartitions);
                merged_key_changers.insert(group.key_changer);
            }
        }
        merge_groups.push(RepartitionGroup {
            key_changer: merge,
            repartitions,
        });
    }
    groups.retain(|s| !merged_key_changers.contains(&s.key_changer));
    groups.extend(merge_groups);
    groups.retain(|s| !s.repartitions.is_empty());
    groups
}

/// Returns the key-changing node that made this repartition topic necessary, unless values change between the two.
fn key_changer_of(builder: &Builder, repartition: GraphId) -> Option<GraphId> {
    let changes_records = |id: GraphId, with_values: bool| {
        let node = builder.nodes.get(id.0);
        node.is_some_and(|n| {
            matches!(
                (&n.step, with_values),
                (Step::ChangesKeys, _) | (Step::ChangesValues, true)
            )
        })
    };
    let nearest = find_upstream(builder, repartition, &|id| changes_records(id, true))?;
    find_upstream(builder, repartition, &|id| changes_records(id, false)).filter(|key_changer| *key_changer == nearest)
}

/// Searches `start` and its ancestors for a matching node, as Kafka Streams does. If no direct parent matches, only the
/// result of searching the last parent is returned.
fn find_upstream(builder: &Builder, start: GraphId, predicate: &dyn Fn(GraphId) -> bool) -> Option<GraphId> {
    if predicate(start) {
        return Some(start);
    }
    let mut found = None;
    for parent in parents(builder, start) {
        if predicate(*parent) {
            return Some(*parent);
        }
        found = find_upstream(builder, *parent, predicate);
    }
    found
}

fn parents(builder: &Builder, id: GraphId) -> &[GraphId] {
    let node = builder.nodes.get(id.0);
    node.map(|n| n.parents.as_slice()).unwrap_or_default()
}

/// Finds joins of a stream with itself, which need only one store.
fn find_self_joins(builder: &mut Builder, writer: &mut TopologyWriter) {
    for index in 0..builder.nodes.len() {
        let Some(node) = builder.nodes.get(index) else { continue };
        let (Step::StreamJoin { other_windowed }, [parent]) = (&node.step, node.parents.as_slice()) else {
            continue;
        };
        let (name, parent, other) = (node.name.clone(), *parent, *other_windowed);
        if let Some(other) = builder.nodes.get_mut(other.0) {
            other.removed = true;
        }
        builder.unlink(parent, other);
        writer.self_joins.insert(name);
    }
}

/// Finds the repartition topics that must keep null keys for a downstream left or outer join.
fn find_kept_null_keys(builder: &Builder, writer: &mut TopologyWriter) {
    let parents_of = |n: usize| -> Vec<usize> { parents(builder, GraphId(n)).iter().map(|id| id.0).collect() };
    let joins = (0..builder.nodes.len()).filter(|n| builder.nodes[*n].joins_null_keys);
    let upstream = joins.flat_map(|join| reachable(join, parents_of));
    for node in upstream.filter_map(|n| builder.nodes.get(n)) {
        if matches!(node.step, Step::Repartition(_)) {
            writer.kept_null_keys.insert(node.name.clone());
        }
    }
}
