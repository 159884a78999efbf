//! Decides which properties of an operator's output are *defined*, that is, guaranteed and therefore compared with the
//! model. This depends on the operator's inputs and on the application's settings (the plan's `Contract`).

use super::super::functions::Algebra;
use super::super::plan::{
    Calls, Contract, Defined, Emit, Join, JoinType, Node, Op, OutputShape, Plan, Selection, Window, Windows,
};

/// The names of the operators that may be downstream of a foreign-key join. They are those of [`converges`].
pub(in super::super) const FOLLOW_FOREIGN_KEYS: [&str; 6] = [
    "table filter",
    "table map",
    "table join",
    "table aggregation",
    "top_n",
    "foreign-key join",
];

/// Returns whether the operator's final table depends only on the final tables of its inputs.
pub(in super::super) fn converges(op: Op) -> bool {
    matches!(
        op,
        Op::TableFilter { .. }
            | Op::TableMap { ttl: None }
            | Op::TableJoin(_)
            | Op::TableCopy(_)
            | Op::Regroup { .. }
            | Op::TopN { .. }
            | Op::ForeignKey { .. }
    )
}

/// Creates the node for an operator. Returns `None` if nothing is defined about its output.
pub(in super::super) fn node(plan: &Plan, op: Op, inputs: &[usize]) -> Option<Node> {
    let parents = || inputs.iter().map(|n| &plan.nodes[*n]);
    let input = parents().map(|node| node.defined).max().unwrap_or(Defined::Sequence);
    let shape = match op {
        Op::Window(_) => OutputShape::Windowed,
        Op::TableFilter { .. } | Op::TimeLimit(_) | Op::TableCopy(_) => plan.nodes[inputs[0]].shape,
        Op::SourceTable { .. } | Op::ToTable { .. } | Op::Versioned | Op::Aggregate { .. } | Op::TableMap { .. } => {
            OutputShape::Table
        }
        Op::TopValues { .. } | Op::Count => OutputShape::Table,
        _ if converges(op) => OutputShape::Table,
        _ => OutputShape::Stream,
    };
    let defined = match plan.contract {
        Contract::NoLoss => keeps_ids(plan, op, inputs).then_some(Defined::Ids)?,
        Contract::Convergence => is_idempotent(plan, op).then_some(Defined::LastValues)?,
        Contract::Backfill => {
            (is_idempotent(plan, op) || matches!(op, Op::Regroup { .. })).then_some(Defined::LastValues)?
        }
        _ if input == Defined::LastValues || matches!(op, Op::ForeignKey { .. }) => {
            // `exact/defined.rs` decides about an exact plan once its edits are known.
            (converges(op) || plan.exact.is_some()).then_some(Defined::LastValues)?
        }
        Contract::Ordered => Defined::Sequence,
        Contract::Unordered => without_ordering(plan, op, inputs, (input, shape))?,
    };
    if plan.contract == Contract::Unordered && is_documented_exception(plan, op) {
        return None;
    }
    let algebra = match op {
        _ if defined == Defined::Ids => Algebra::Union,
        Op::Count => Algebra::Sum,
        Op::Aggregate { .. } | Op::Window(_) | Op::Regroup { .. } if input != Defined::Sequence => Algebra::Sum,
        _ => Algebra::Mix,
    };
    let rekeyed = match op {
        Op::SelectKey { .. }
        | Op::Async {
            calls: Calls::Records, ..
        }
        | Op::Collections { fixed_key: false, .. } => true,
        Op::ToStream => parents().any(|node| node.shape == OutputShape::Windowed),
        Op::Repartition { .. } | Op::ManyKeys => false,
        Op::Deduplicate { .. } => parents().any(|node| node.op == Op::Repartition { explicit: false }),
        Op::Collections { .. } => parents().any(|node| node.rekeyed || node.op == Op::Repartition { explicit: false }),
        _ => parents().any(|node| node.rekeyed),
    };
    // The rows of a table are only looked up, so they do not delay the stream that is joined with them.
    let delaying = parents().take(if matches!(op, Op::Lookup { .. } | Op::ManyRows { .. }) {
        1
    } else {
        2
    });
    Some(Node {
        op,
        inputs: inputs.to_vec(),
        name: None,
        shape,
        defined,
        algebra,
        hold: delaying.map(|node| node.hold + node.op.span()).max().unwrap_or(0),
        rekeyed,
    })
}

/// Returns whether a documented limitation affects `op`. Without an `EventTime` setting, the rules of Kafka Streams
/// apply: a join of two cached tables that derive from one input can miss a deletion, and `suppress`, sessions and
/// sliding windows can forward a wrong old value.
fn is_documented_exception(plan: &Plan, op: Op) -> bool {
    let is_suppress = |op| {
        matches!(
            op,
            Op::TimeLimit(_)
                | Op::Window(Window {
                    emit: Emit::Suppressed,
                    ..
                })
        )
    };
    let has = |test: &dyn Fn(Op) -> bool| plan.nodes.iter().any(|node| test(node.op));
    match op {
        Op::TableJoin(_) => plan.caches || has(&is_suppress),
        Op::Regroup { .. } | Op::TableFilter { .. } => has(&is_session) || has(&Op::is_sliding) || has(&is_suppress),
        Op::ForeignKey { .. } => has(&is_suppress),
        _ => false,
    }
}

fn is_session(op: Op) -> bool {
    matches!(
        op,
        Op::Window(Window {
            windows: Windows::Session(_),
            ..
        })
    )
}

/// Returns what is defined about an operator's output in a topology without ordering. There, each operator derives its
/// stream time from the records that it receives. Timers, closed windows and expiries therefore emit at other moments
/// than in the model. Only operators that do not depend on the order of their input may be downstream of such results.
fn without_ordering(plan: &Plan, op: Op, inputs: &[usize], (input, shape): (Defined, OutputShape)) -> Option<Defined> {
    let entry = |n: &usize| ancestors(plan, *n).find(|n| plan.nodes[*n].op.repartitions());
    let is_in_sequence = input == Defined::Sequence && inputs.iter().all(|n| entry(n) == entry(&inputs[0]));
    let is_final = matches!(op, Op::Window(window) if window.emit != Emit::Updates);
    let is_delayed = op.span() > 0 || op.ttl().is_some() || matches!(op, Op::Timers(_) | Op::Async { .. });
    let is_cached = plan.caches && shape != OutputShape::Stream && op != Op::Versioned && !is_final;
    match op {
        Op::TimeLimit(_) => Some(Defined::LastValues),
        _ if is_in_sequence && is_cached => Some(Defined::LastValues),
        // When a session is extended, the tombstone of the old session has an earlier timestamp than the input record.
        _ if is_in_sequence && is_session(op) => Some(Defined::Records),
        _ if is_in_sequence => Some(if is_delayed {
            Defined::Records
        } else {
            Defined::Sequence
        }),
        _ if converges(op) => Some(Defined::LastValues),
        _ if inputs.len() > 1 => None,
        Op::Filter { .. } | Op::FlatMap | Op::SelectKey { .. } | Op::Repartition { .. } | Op::ToStream => Some(input),
        Op::Async { calls, .. } if calls != Calls::Stateful => Some(input),
        Op::Window(_) if is_final => Some(Defined::Records),
        Op::Window(_) | Op::Aggregate { ttl: None } | Op::Count => Some(Defined::LastValues),
        _ => None,
    }
}

/// Returns whether the operator loses no input ID under at-least-once, however records are repeated and delayed.
fn keeps_ids(plan: &Plan, op: Op, inputs: &[usize]) -> bool {
    match op {
        // Whether records match depends on their timestamps and their order.
        Op::Join(Join {
            join: JoinType::Inner, ..
        }) => plan.ordered && inputs.iter().all(|n| is_stateless(plan, *n)),
        // A cache or `suppress` may forward only the tombstone of an expired row, and never the row. Without ordering,
        // another input can advance the time so far that a row expires on arrival.
        Op::Aggregate { ttl: Some(_) } | Op::TopValues { ttl: Some(_), .. } => plan.ordered && !plan.caches,
        Op::TimeLimit(_) => plan.nodes.iter().all(|node| node.op.ttl().is_none()),
        Op::TableJoin(join) => join != JoinType::Inner,
        // These operators replace values instead of accumulating them, so they drop IDs.
        Op::SourceTable { .. } | Op::ToTable { .. } | Op::TopN { .. } | Op::ForeignKey { .. } => false,
        Op::Count => false,
        _ => op.ttl().is_none(),
    }
}

fn is_idempotent(plan: &Plan, op: Op) -> bool {
    match op {
        Op::SourceTable { ttl } => ttl.is_none() || plan.ordered,
        Op::Regroup { .. } => false,
        Op::TableJoin(_) => plan.ordered || !plan.caches,
        _ => converges(op),
    }
}

/// Returns whether node `n` forwards all rows of its table. If a deployment adds only filters and mappers, they forward
/// only the later updates.
pub(super) fn forwards_all_rows(plan: &Plan, n: usize) -> bool {
    let is_new = |n: &usize| plan.earlier_nodes.is_none_or(|earlier| *n >= earlier);
    let is_view = |n: usize| matches!(plan.nodes[n].op, Op::TableFilter { .. } | Op::TableMap { .. });
    ancestors(plan, n).take_while(is_new).any(|n| !is_view(n))
}

/// Returns whether records with equal keys can be in different tasks. After the repartition that `deduplicate` or
/// `process_values` adds, they cannot, although the DSL still assumes a changed key.
pub(in super::super) fn is_scattered(plan: &Plan, n: usize) -> bool {
    let node = &plan.nodes[n];
    match node.op {
        Op::Deduplicate { .. } | Op::Collections { fixed_key: true, .. } => false,
        Op::Async {
            calls: Calls::Records, ..
        } => true,
        Op::Filter {
            by: Selection::MergedBranches,
            ..
        } => node.rekeyed,
        Op::Filter { .. }
        | Op::FlatMap
        | Op::Tap(_)
        | Op::Async { .. }
        | Op::GlobalJoin { .. }
        | Op::Punctuate { .. } => is_scattered(plan, node.inputs[0]),
        _ => node.rekeyed,
    }
}

fn is_stateless(plan: &Plan, n: usize) -> bool {
    ancestors(plan, n).all(|n| {
        matches!(
            plan.nodes[n].op,
            Op::Source { .. } | Op::Filter { .. } | Op::FlatMap | Op::SelectKey { .. } | Op::Repartition { .. }
        )
    })
}

/// Returns a node, its first input, and so on.
fn ancestors(plan: &Plan, n: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(n), |n| plan.nodes[*n].inputs.first().copied())
}

/// Returns whether a sub-topology reads its own output, directly or indirectly. Such a topology cannot be ordered.
pub(in super::super) fn has_cycle(plan: &Plan) -> bool {
    let readers = (0..plan.nodes.len()).filter(|n| plan.nodes[*n].op.repartitions());
    has_cycle_between(
        &subtopologies(plan, |_, _| true),
        readers.map(|n| (plan.nodes[n].inputs[0], n)).collect(),
    )
}

/// Returns a number for each node. Those of one sub-topology are equal. `connects` tells whether an operator shares its
/// task with its input of that side.
pub(in super::super) fn subtopologies(plan: &Plan, connects: fn(Op, usize) -> bool) -> Vec<usize> {
    let mut group: Vec<usize> = (0..plan.nodes.len()).collect();
    for (n, node) in plan
        .nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| !node.op.repartitions())
    {
        for (_, input) in (node.inputs.iter().enumerate()).filter(|(side, _)| connects(node.op, *side)) {
            let (from, to) = (group[n], group[*input]);
            group.iter_mut().filter(|g| **g == from).for_each(|g| *g = to);
        }
    }
    group
}

/// Returns whether `topics`, as `(writer, reader)` nodes, form a cycle between groups of nodes.
pub(in super::super) fn has_cycle_between(group: &[usize], mut topics: Vec<(usize, usize)>) -> bool {
    while let Some(first) = topics
        .iter()
        .position(|(writer, _)| topics.iter().all(|(_, reader)| group[*reader] != group[*writer]))
    {
        topics.swap_remove(first);
    }
    !topics.is_empty()
}
