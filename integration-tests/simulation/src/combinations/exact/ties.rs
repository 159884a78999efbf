//! Finds the operators whose results `docs/exact.md` allows to depend on the partition count, if the input is sorted
//! and has no equal timestamps. This reads only the shape of a plan, and never runs the model.
//!
//! A *tie* is a set of records with one cause: what one record becomes, or work that is due together.

use super::super::draw::is_scattered;
use super::super::plan::{Defined, Emit, Identity, JoinType, Op, Plan, Rekeying, Windows};

/// Returns the most that is defined about the input of node `n`, as the node receives it.
pub(super) fn limit(plan: &Plan, n: usize) -> Defined {
    let (op, inputs) = (plan.nodes[n].op, &plan.nodes[n].inputs);
    let is_spread = |side: usize| has_ties_in_several_tasks(plan, inputs[side]);
    match op {
        _ if grace_by_task(op).is_some_and(|grace| inputs.iter().any(|input| backdating(plan, *input) > grace)) => {
            Defined::Nothing
        }
        Op::Repartition { .. } | Op::ManyKeys if is_spread(0) && is_scattered(plan, inputs[0]) => Defined::Records,
        Op::Regroup { .. } | Op::TopN { .. } if is_spread(0) => Defined::Records,
        Op::Deduplicate { id, .. } if id == Identity::AcrossKeys && is_spread(0) => Defined::Records,
        // A lookup and an update of its row can be one tie that starts in two tasks.
        Op::ManyRows { .. } | Op::ForeignKey { .. } if is_spread(0) && is_spread(1) => Defined::Records,
        _ => Defined::Sequence,
    }
}

/// Returns whether a tie can reach node `n` in several tasks, so that the partitions order it after a key change.
pub(super) fn has_ties_in_several_tasks(plan: &Plan, n: usize) -> bool {
    let (op, mut inputs) = (plan.nodes[n].op, plan.nodes[n].inputs.iter().copied());
    let has_due_work = op.span() > 0 || op.ttl().is_some() || matches!(op, Op::Timers(_));
    match op {
        // One update reaches two groups, or all rows with a foreign key.
        Op::Regroup { .. } | Op::TopN { .. } | Op::ForeignKey { .. } => true,
        // Updates of the table give no result.
        Op::Lookup { .. } | Op::LookupBeforeUpdate | Op::ManyRows { .. } => {
            has_due_work || inputs.take(1).any(|input| has_ties_in_several_tasks(plan, input))
        }
        _ if has_due_work => true,
        _ => {
            inputs.any(|input| {
                has_ties_in_several_tasks(plan, input)
                    || (op.repartitions() && is_scattered(plan, input) && multiplies(plan, input))
            }) || meets_itself_in_other_tasks(plan, n)
        }
    }
}

/// Returns whether one source record can become several at node `n`.
fn multiplies(plan: &Plan, n: usize) -> bool {
    let node = &plan.nodes[n];
    let has_copies = match node.op {
        Op::FlatMap | Op::Join(_) => true,
        Op::SelectKey { by, .. } => matches!(by, Rekeying::FlatMap | Rekeying::Process),
        Op::Window(window) => match window.windows {
            Windows::Hopping { size, advance } => advance < size,
            Windows::Days(_) => false,
            Windows::Sliding(_) | Windows::Session(_) => true,
        },
        _ => false,
    };
    has_copies || shares_source(plan, n) || node.inputs.iter().any(|input| multiplies(plan, *input))
}

/// Returns whether one source record can reach both inputs of node `n`, with different keys.
fn meets_itself_in_other_tasks(plan: &Plan, n: usize) -> bool {
    let has_topic = |input: &usize| plan.upstream(*input).iter().any(|n| plan.nodes[*n].op.repartitions());
    shares_source(plan, n) && plan.nodes[n].inputs.iter().any(has_topic)
}

pub(super) fn shares_source(plan: &Plan, n: usize) -> bool {
    matches!(plan.nodes[n].inputs[..], [left, right] if !plan.upstream(left).is_disjoint(&plan.upstream(right)))
}

/// Returns the grace period of an operator that takes its time from the records of its task, instead of the clock.
fn grace_by_task(op: Op) -> Option<i64> {
    match op {
        Op::Window(window) if window.emit == Emit::Updates => Some(window.grace),
        Op::Join(join) if join.join == JoinType::Inner => Some(join.grace),
        Op::Rolling(rolling) => Some(rolling.grace),
        _ => None,
    }
}

/// Returns by how much a timestamp that node `n` forwards can be older than the clock minus the hold.
fn backdating(plan: &Plan, n: usize) -> i64 {
    let own = match plan.nodes[n].op {
        Op::Timers(timers) if timers.sets_past => timers.delay,
        _ => 0,
    };
    let inputs = plan.nodes[n].inputs.iter();
    own + inputs.map(|input| backdating(plan, *input)).max().unwrap_or(0)
}
