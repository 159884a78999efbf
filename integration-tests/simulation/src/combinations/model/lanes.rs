//! Groups the inputs of a task into *lanes*, which wait for each other. Their order breaks ties in a repartition topic.
//!
//! A task has several lanes only if one of its inputs derives from another. An *input* is a node that reads a topic.

use std::collections::BTreeSet;

use millstream::dsl::topology::Risk;

use super::super::draw::{has_cycle_between, is_scattered, subtopologies};
use super::super::plan::{Defined, Identity, Node, Op, Plan, SHARED};

/// Returns the lane of each node. Lanes are numbered in the order of their first inputs.
pub(super) fn of_nodes(plan: &Plan) -> Vec<usize> {
    let count = plan.nodes.len();
    // The inputs whose records reach each node within its task, and the `(writer, reader)` of each topic.
    let (mut origins, mut topics) = (Vec::<BTreeSet<usize>>::new(), Vec::new());
    for (n, node) in plan.nodes.iter().enumerate() {
        let upstream = BTreeSet::from_iter(node.inputs.iter().flat_map(|input| &origins[*input]).copied());
        if node.op.has_repartition_topic() || makes_round_trip(plan, n) || upstream.is_empty() {
            topics.extend(upstream.into_iter().map(|writer| (writer, n)));
            origins.push([n].into());
        } else {
            origins.push(upstream);
        }
    }
    // The foreign table of a join is reached only through topics.
    let task = subtopologies(plan, |op, side| side == 0 || !matches!(op, Op::ForeignKey { .. }));
    let is_input = |n: usize| origins[n].contains(&n);
    let mut pairs = Vec::from_iter((0..count).flat_map(|b| (0..b).map(move |a| (a, b))));
    pairs.retain(|(a, b)| is_input(*a) && is_input(*b) && task[*a] == task[*b]);
    // Inputs that meet in a store take precedence. Next, an input waits for the returning records that it meets.
    let is_observed_join = |node: &Node| matches!(node.op, Op::ForeignKey { .. }) && node.defined == Defined::Sequence;
    let returns = |n: usize| makes_round_trip(plan, n) || is_observed_join(&plan.nodes[n]);
    pairs.sort_by_key(|(a, b)| {
        let mut common = (0..count).filter(|n| origins[*n].contains(a) && origins[*n].contains(b));
        let meet_in_store = common.clone().any(|n| has_store(plan.nodes[n].op));
        let meet_on_return = (returns(*a) || returns(*b)) && common.next().is_some();
        (!meet_in_store, !meet_in_store && !meet_on_return)
    });
    let mut lanes = Vec::from_iter(0..count);
    for (a, b) in pairs {
        let (first, second) = (lanes[a].min(lanes[b]), lanes[a].max(lanes[b]));
        let merged = Vec::from_iter(lanes.iter().map(|lane| if *lane == second { first } else { *lane }));
        if !has_cycle_between(&merged, topics.clone()) {
            lanes = merged;
        }
    }
    origins
        .iter()
        .map(|inputs| inputs.first().map_or(0, |n| lanes[*n]))
        .collect()
}

/// Returns the sources in the order of their records with equal timestamps, or `None` if joins need opposite orders.
///
/// As the manual says: the order of declaration, but under `exact()` a joined table's sources move before its stream's.
pub(super) fn tie_order(plan: &Plan) -> Option<Vec<usize>> {
    let mut before = BTreeSet::new();
    for node in plan.nodes.iter().filter(|_| plan.exact.is_some()) {
        if matches!(
            node.op,
            Op::Lookup {
                grace: None | Some(0),
                ..
            } | Op::ManyRows { sees_own: true }
        ) {
            let [stream, table] = [0, 1].map(|side| carrying_sources(plan, node.inputs[side]));
            let pairs = table
                .iter()
                .flat_map(|table| stream.iter().map(|stream| (*table, *stream)));
            before.extend(pairs.filter(|_| stream.is_disjoint(&table)));
        }
    }
    let mut order = Vec::new();
    for source in plan.sources() {
        while !order.contains(&source) {
            let missing = |of: &usize| {
                Some(
                    before
                        .iter()
                        .find(|(table, stream)| stream == of && !order.contains(table))?
                        .0,
                )
            };
            let chain = Vec::from_iter(std::iter::successors(Some(source), missing).take(plan.nodes.len() + 1));
            order.push(*chain.last().filter(|_| chain.len() <= plan.nodes.len())?);
        }
    }
    Some(order)
}

/// Returns the sources whose records cause those of node `n`.
fn carrying_sources(plan: &Plan, n: usize) -> BTreeSet<usize> {
    let node = &plan.nodes[n];
    let inputs = node
        .inputs
        .iter()
        .take(if node.op.only_reads_table() { 1 } else { usize::MAX });
    let own = node.inputs.is_empty().then_some(n);
    inputs
        .flat_map(|input| carrying_sources(plan, *input))
        .chain(own)
        .collect()
}

/// Returns whether the records of node `n` return to their task through a topic, which is then an input of its own.
pub(super) fn makes_round_trip(plan: &Plan, n: usize) -> bool {
    let is_by_id = matches!(plan.nodes[n].op, Op::Deduplicate { id, .. } if id != Identity::PerKey);
    is_by_id && plan.is_only_exact()
}

/// Returns the position of the repartition topic through which each node would write the shared topic. Sinks share
/// one, as long as they follow each other depth first and wait for the same calls and round trips.
pub(super) fn shared_topics(plan: &Plan) -> Vec<usize> {
    let mut paths = Vec::<(Vec<usize>, BTreeSet<usize>)>::new();
    for (n, node) in plan.nodes.iter().enumerate() {
        let inputs = node.inputs.iter().filter(|_| !node.op.repartitions());
        let inputs = inputs
            .take(if node.op.only_reads_table() { 1 } else { 2 })
            .map(|n| &paths[*n]);
        let first = inputs.clone().map(|(path, _)| path).min();
        let earlier = inputs.flat_map(|(_, waits)| waits).copied();
        let waits = match node.op {
            Op::Deduplicate { id, .. } if id != Identity::PerKey => [n].into(),
            Op::Async { .. } => earlier.chain([n]).collect(),
            _ => earlier.collect(),
        };
        paths.push((first.into_iter().flatten().copied().chain([n]).collect(), waits));
    }
    let mut sinks = Vec::from_iter((0..paths.len()).filter(|n| plan.side_topic(*n, 0).is_some_and(|t| t == SHARED)));
    sinks.sort_by_key(|n| &paths[*n].0);
    let mut topics = vec![0; paths.len()];
    for (topic, sharing) in sinks.chunk_by(|a, b| paths[*a].1 == paths[*b].1).enumerate() {
        sharing.iter().for_each(|n| topics[*n] = topic);
    }
    topics
}

/// Whether a source is processed on its own, without due work, a second input or a topic, so that it does not move the
/// clock. That takes `Risk::OutputOrder`, because `exact()` otherwise orders the sinks of a topic.
pub(super) fn is_off_clock(plan: &Plan, source: usize) -> bool {
    let is_alone = |n: usize| match plan.nodes[n].op {
        op if op.repartitions() || op.span() > 0 || op.ttl().is_some() => false,
        Op::Timers(_) | Op::Collections { .. } | Op::ForeignKey { .. } => false,
        Op::Deduplicate { id, .. } => id == Identity::PerKey,
        Op::Tap(tap) if tap.topic(n, 0).is_some() && is_scattered(plan, n) => false,
        _ => plan
            .sources()
            .all(|other| other == source || !plan.upstream(n).contains(&other)),
    };
    let mut downstream = (source..plan.nodes.len()).filter(|n| plan.upstream(*n).contains(&source));
    let is_plain = !plan.producers(source).is_repartitioned && !plan.is_ordered_by_sorting(source);
    is_plain && !plan.has_journal && plan.accepts(Risk::OutputOrder) && downstream.all(is_alone)
}

fn has_store(op: Op) -> bool {
    !matches!(
        op,
        Op::Merge
            | Op::Filter { .. }
            | Op::FlatMap
            | Op::SelectKey { .. }
            | Op::Tap(_)
            | Op::GlobalJoin { .. }
            | Op::Punctuate { .. }
    )
}
