//! Orders the source topics for records with equal timestamps, so that a record sees the row of its own timestamp.
//!
//! The order is that of declaration, except that the sources of a joined table move before those of its stream. Streams
//! thus keep their order among each other.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::own_updates::{OwnUpdates, table_writers};
use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, TopicRef, TopologyWriter,
        node::{is_internal, parents, timing, topic_writers, with_reachable},
    },
};

/// For each topic, those that must precede it, each with a join that needs that. A topic is its position in declaration order.
type Needs = BTreeMap<usize, BTreeMap<usize, Arc<str>>>;

/// Returns the topics from which nodes get their records, also through topics that the topology writes itself if `through_outputs`.
fn sources(nodes: &Nodes, of: Vec<usize>, through_outputs: bool) -> impl Iterator<Item = &TopicRef> {
    let upstream = with_reachable(of, |n| {
        let outputs = nodes[n].source_topics().iter().filter(|_| through_outputs);
        (parents(nodes, n)
            .into_iter()
            .chain(outputs.flat_map(|topic| topic_writers(nodes, topic))))
        .collect()
    });
    (upstream.into_iter().flat_map(|n| nodes[n].source_topics())).filter(|topic| !is_internal(topic))
}

fn needs(writer: &TopologyWriter, declared: &[TopicRef]) -> Needs {
    let (nodes, mut needs) = (&writer.nodes, Needs::new());
    let positions = |of: &[usize], through_outputs| {
        let position = |topic| declared.iter().position(|own| own == topic);
        sources(nodes, of.to_vec(), through_outputs)
            .filter_map(position)
            .into_set()
    };
    for read in writer
        .table_reads
        .iter()
        .filter(|read| read.own_updates != Some(OwnUpdates::Excluded))
    {
        let Some(&lookup) = writer.by_name.get(&read.node) else {
            continue;
        };
        // With a grace period, the record waits until its own time has passed.
        let waits = timing(&nodes[lookup]).is_some_and(|timing| timing.span.ms() > Some(0));
        let writers = Vec::from_iter(table_writers(nodes, lookup).filter(|n| *n != lookup));
        if waits || !positions(&writers, true).is_disjoint(&positions(&[lookup], true)) {
            continue;
        }
        let tables = positions(&writers, false);
        for stream in positions(&[lookup], false) {
            needs
                .entry(stream)
                .or_default()
                .extend(tables.iter().map(|table| (*table, read.node.clone())));
        }
    }
    needs
}

/// Returns each source topic of a joined table, with each other one whose records look up its rows.
pub(super) fn joined_topics(writer: &TopologyWriter) -> BTreeSet<(Arc<str>, Arc<str>)> {
    let (nodes, mut pairs) = (&writer.nodes, BTreeSet::new());
    for &lookup in (writer.table_reads.iter()).filter_map(|read| writer.by_name.get(&read.node)) {
        let writers = table_writers(nodes, lookup).filter(|n| *n != lookup).collect();
        for table in sources(nodes, writers, false) {
            let streams = sources(nodes, vec![lookup], false).filter(|stream| *stream != table);
            pairs.extend(streams.map(|stream| (table.name().clone(), stream.name().clone())));
        }
    }
    pairs
}

/// Appends a topic after those that it needs. Fails with a join that needs one of the `open` topics first, and both topics.
fn place(
    topic: usize,
    needs: &Needs,
    open: &mut BTreeSet<usize>,
    placed: &mut Vec<usize>,
) -> Result<(), (Arc<str>, [usize; 2])> {
    if placed.contains(&topic) {
        return Ok(());
    }
    open.insert(topic);
    for (table, join) in needs.get(&topic).into_iter().flatten() {
        if open.contains(table) {
            return Err((join.clone(), [*table, topic]));
        }
        place(*table, needs, open, placed)?;
    }
    open.remove(&topic);
    placed.push(topic);
    Ok(())
}

/// Returns the order of the `declared` topics, or `None` if it stays.
pub(super) fn reorder(writer: &mut TopologyWriter, declared: &[TopicRef]) -> Option<Vec<TopicRef>> {
    let needs = writer.event_time.exact.then(|| needs(writer, declared))?;
    let mut placed = Vec::new();
    if let Err((join, topics)) =
        (0..declared.len()).try_for_each(|n| place(n, &needs, &mut BTreeSet::new(), &mut placed))
    {
        let [table, stream] = topics.map(|n| declared[n].name());
        let message = format!(
            "this join needs a row from `{table}` before a record from `{stream}` with the same timestamp, but another join needs \
             the opposite order; give one of them `Joined::new().own_updates(OwnUpdates::Excluded)`, with which it does not \
             see the rows of a record's own timestamp"
        );
        writer.violation(&join, message);
        return None;
    }
    (!placed.is_sorted()).then(|| placed.into_iter().map(|n| declared[n].clone()).collect())
}
