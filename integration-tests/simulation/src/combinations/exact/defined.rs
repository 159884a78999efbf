//! Decides what is still defined about each node of an exact plan after a foreign-key join or an accepted risk.
//!
//! Punctuations have no output and global tables do not change during a run, so their risks leave everything defined.

use millstream::dsl::topology::Risk;

use super::super::draw::converges;
use super::super::functions::Algebra;
use super::super::plan::{Calls, Defined, Op, Plan};

/// Sets `Node::defined`, and moves the output to the last node about which something is defined.
///
/// Fails if results are undefined although no accepted risk explains that.
pub(super) fn restrict_comparison(plan: &mut Plan) -> Result<(), String> {
    // An observed join defines all its updates, but the model has only the final table.
    let has_join = plan.nodes.iter().any(|node| matches!(node.op, Op::ForeignKey { .. }));
    let risks = [Risk::IntermediateResults, Risk::Feedback, Risk::Reordering];
    let is_explained = risks.into_iter().any(|risk| plan.accepts(risk));
    for n in 0..plan.nodes.len() {
        let (op, defined) = (plan.nodes[n].op, of_node(plan, n));
        if defined == Defined::Nothing && !is_explained && !has_join && !keeps_last_update(op) {
            return Err(format!("no rejection, although the results of {op:?} are undefined"));
        }
        plan.nodes[n].defined = defined;
    }
    let (nodes, last) = (&plan.nodes, plan.nodes.len() - 1);
    let is_comparable = |n: &usize| nodes[*n].defined != Defined::Nothing && nodes[*n].can_end();
    let earlier = (0..last)
        .filter(is_comparable)
        .max_by_key(|n| !nodes[*n].inputs.is_empty());
    let output = earlier.filter(|_| nodes[last].defined == Defined::Nothing);
    plan.exact_mut().output = output;
    Ok(())
}

fn of_node(plan: &Plan, n: usize) -> Defined {
    let node = &plan.nodes[n];
    let has_race = node.inputs.len() > 1
        && (plan.accepts(Risk::Feedback) || (plan.accepts(Risk::Reordering) && follows_call(plan, n)));
    let best = if has_race { Defined::Records } else { Defined::Sequence };
    let input = node
        .inputs
        .iter()
        .map(|n| plan.nodes[*n].defined)
        .fold(best, Defined::max);
    match (input, node.op) {
        (Defined::Nothing, _) => Defined::Nothing,
        (_, Op::ForeignKey { .. }) => Defined::LastValues,
        (Defined::Sequence, _) => Defined::Sequence,
        (_, Op::Regroup { .. }) if node.algebra != Algebra::Sum => Defined::Nothing,
        (_, op) if converges(op) => Defined::LastValues,
        (
            Defined::Records,
            Op::Merge | Op::Filter { .. } | Op::FlatMap | Op::SelectKey { .. } | Op::Repartition { .. },
        ) => Defined::Records,
        _ => Defined::Nothing,
    }
}

fn follows_call(plan: &Plan, n: usize) -> bool {
    let node = &plan.nodes[n];
    matches!(node.op, Op::Async { .. }) || node.inputs.iter().any(|input| follows_call(plan, *input))
}

/// Returns whether the last result of a key eventually depends only on its last update, so that no rejection is due. The
/// model still cannot predict the output: `suppress` may hold that update, and `ToStream` gives each tombstone a value.
fn keeps_last_update(op: Op) -> bool {
    match op {
        Op::Async { calls, .. } => calls != Calls::Stateful,
        Op::GlobalJoin { versioned } => !versioned,
        Op::ToStream | Op::TimeLimit(_) | Op::Repartition { .. } | Op::Punctuate { .. } => true,
        _ => converges(op),
    }
}
