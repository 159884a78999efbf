//! Converts the logical graph to a topology. Nodes are written in creation order, each after its parents.
use std::sync::Arc;

use super::{
    BuildError, Builder, GraphId, SourceTopics, Topology, TopologyWriter,
    attempt::Attempt,
    node::{ancestors, async_settings, descendants},
    optimize,
    search::{self, Candidate},
    shared_outputs::{self, SharedOutput},
};
use crate::{ordered::IntoOrdered, topology::ExtractorId};

pub(super) fn build(builder: &mut Builder) -> Result<Topology, BuildError> {
    let mut writer = TopologyWriter {
        config: builder.config.clone(),
        event_time: builder.event_time,
        hazards: builder.hazards.clone(),
        accepted: builder.accepted.clone(),
        sites: [
            ("event_time".into(), builder.event_time_site),
            (super::call_site::BUILDER.into(), builder.created_at),
        ]
        .into(),
        history: builder.history.clone(),
        sort_bounds: builder.sort_bounds.clone(),
        timings: builder.timings.clone(),
        wrapper: builder.wrapper.clone(),
        source_aliases: builder.source_aliases.clone(),
        kept_null_keys: builder.kept_null_keys.iter().cloned().collect(),
        source_serdes: builder.source_serdes.clone(),
        generated_names: builder.generated_names.clone(),
        ..TopologyWriter::default()
    };
    merge_sources(builder);
    optimize::optimize(builder, &mut writer);
    let best = search::best(builder, &|choices, topics| {
        let mut writer = writer.clone();
        writer.choices = choices;
        write(builder, writer, topics)
    });
    best.into_result(builder)
}

fn write(builder: &Builder, mut writer: TopologyWriter, topics: &[&Candidate<'_>]) -> Attempt {
    let mut draft = None;
    if !builder.event_time.exact && builder.nodes.iter().any(|node| node.write_repartitioned.is_some()) {
        write_all(builder, draft.insert(writer.clone()), None, topics);
    }
    write_all(builder, &mut writer, draft.as_ref(), topics);
    writer.copartition_direct_branches();
    writer.finish(builder.has_violations())
}

/// If several streams read the same topics, keeps the first stream's source and moves the other children to it.
fn merge_sources(builder: &mut Builder) {
    let sources = std::mem::take(&mut builder.stream_sources);
    for (index, source) in sources.iter().enumerate() {
        let earlier = sources
            .iter()
            .take(index)
            .find(|other| overlaps(&other.topics, &source.topics));
        let Some(first) = earlier else { continue };
        let problem = if first.topics != source.topics {
            "it shares topics with another stream, but not all of them"
        } else if first.reset != source.reset {
            "another stream of its topics has a different offset reset"
        } else if first.max_ahead != source.max_ahead {
            "another stream of its topics has a different max_ahead"
        } else if first.sort_bound != source.sort_bound {
            "another stream of its topics has a different sort_within or written_by"
        } else if builder.event_time.exact
            && source
                .extractor
                .is_some_and(|own| own != first.extractor.unwrap_or(ExtractorId::Record))
        {
            "a topic has one event time: set event_time or an extractor only on the first stream of its topics; that one \
             applies to all"
        } else if source.handles_errors {
            "set on_error and dead_letters on the first stream of its topics; they apply to all"
        } else if first.cut_over != source.cut_over {
            "another stream of its topics has a different history_before"
        } else if first.repartitions != source.repartitions {
            "only some streams of its topics repartition them: call .repartition() on the Consumed of each"
        } else if first.types != source.types {
            "another stream of its topics has different types"
        } else {
            move_children(builder, source.node, first.node);
            continue;
        };
        let name = builder.nodes[source.node.0].name.clone();
        builder.violation(&name, problem);
    }
    builder.stream_sources = sources;
}

fn overlaps(a: &SourceTopics, b: &SourceTopics) -> bool {
    a.refs().iter().any(|topic| b.refs().contains(topic))
}

fn move_children(builder: &mut Builder, from: GraphId, to: GraphId) {
    builder.nodes[from.0].removed = true;
    for child in std::mem::take(&mut builder.nodes[from.0].children) {
        // A child of both sources keeps a single edge.
        builder.unlink(from, child);
        builder.link(to, child);
    }
}

/// Whether this operator can get a repartition topic without moving other state or invalidating the topology.
fn can_repartition(draft: &TopologyWriter, name: &Arc<str>) -> bool {
    let (nodes, Some(&index)) = (&draft.nodes, draft.by_name.get(name)) else {
        return false;
    };
    let downstream_nodes = descendants(nodes, index);
    // The downstream nodes move to a new sub-topology. Any other input of theirs would move with them, which can change
    // partition counts.
    let is_own = |parent: &usize| *parent == index || downstream_nodes.contains(parent);
    let can_move = |n: &usize| nodes[*n].stores.is_empty() && nodes[*n].parents.iter().all(is_own);
    // With `EventTime::ordered()`, the topic must be written in order. An async operator upstream can break that order.
    let upstream_nodes = ancestors(nodes, index);
    let merges = upstream_nodes.iter().any(|n| nodes[*n].parents.len() > 1);
    let mut async_operators = upstream_nodes.iter().filter_map(|n| async_settings(&nodes[*n]));
    let reorders = async_operators.any(|call| !call.allows_reordering && (merges || !call.keeps_order));
    downstream_nodes.iter().all(can_move) && !(draft.event_time.ordered && reorders)
}

/// Writes all logical nodes. `draft` is the same topology written without the optional repartition topics.
fn write_all(
    builder: &Builder,
    writer: &mut TopologyWriter,
    draft: Option<&TopologyWriter>,
    topics: &[&Candidate<'_>],
) {
    let shared = Vec::from_iter(topics.iter().filter_map(|topic| match topic {
        Candidate::Output(sinks) => Some(sinks),
        Candidate::Branch(_) => None,
    }));
    // For each logical node that has been written, the name under which its children find it.
    let mut written = vec![None; builder.nodes.len()];
    let priority = |id: GraphId| (builder.nodes[id.0].priority, id);
    let mut queue = builder.nodes.first().map(|_| priority(Builder::ROOT)).into_set();
    while let Some((_, id)) = queue.pop_first() {
        let node = &builder.nodes[id.0];
        let ready = node
            .parents
            .iter()
            .all(|p| written.get(p.0).is_none_or(Option::is_some));
        if !ready || written[id.0].is_some() {
            continue;
        }
        if !node.removed {
            writer.site = Some(node.site);
            let repartitioned = node.write_repartitioned.as_ref();
            let is_wanted =
                || builder.event_time.exact || draft.is_some_and(|draft| can_repartition(draft, &node.name));
            let write = repartitioned.filter(|_| is_wanted()).unwrap_or(&node.write);
            let parents = write_inputs(builder, (id, &written), topics, writer);
            let has_node = |output: &&&SharedOutput| output.sink == id || output.repartition == Some(id);
            match shared.iter().copied().flatten().find(has_node) {
                Some(output) => output.write_first_sink(builder, id, &parents, writer),
                None => write(&node.name, &parents, writer),
            }
            writer.site = None;
        }
        written[id.0] = Some(writer.duplicate_nodes.resolve(&node.name));
        queue.extend(node.children.iter().map(|child| priority(*child)));
    }
    for sinks in shared {
        shared_outputs::write_second_sink(builder, sinks, writer);
    }
}

/// Writes those of the `topics` that lead to a node, and returns the names of the node's parents.
fn write_inputs(
    builder: &Builder,
    (id, written): (GraphId, &[Option<Arc<str>>]),
    topics: &[&Candidate<'_>],
    writer: &mut TopologyWriter,
) -> Vec<Arc<str>> {
    let parents = builder.nodes[id.0].parents.iter().filter(|p| **p != Builder::ROOT);
    let input = |parent: &GraphId| {
        let name = written.get(parent.0)?.as_ref()?;
        writer.duplicate_nodes.forget(name);
        let branch = topics.iter().find_map(|topic| match topic {
            Candidate::Branch(branch) if (branch.parent, branch.child) == (*parent, id) => Some(branch),
            _ => None,
        });
        Some(match branch {
            Some(branch) if writer.is_hashed(name) => (branch.topic)(name, writer),
            _ => name.clone(),
        })
    };
    parents.filter_map(input).collect()
}
