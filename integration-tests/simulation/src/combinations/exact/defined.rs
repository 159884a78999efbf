//! Decides what is still defined about each node of an exact plan after a foreign-key join or an accepted risk.
//!
//! Punctuations have no output and global tables do not change during a run, so their risks leave everything defined.

use millstream::dsl::topology::Risk;

use super::super::draw::{converges, is_scattered};
use super::super::functions::Algebra;
use super::super::plan::{Calls, Defined, Node, Op, Plan, SHARED, Tap};
use super::ties;

impl Plan {
    fn exempts_ties(&self) -> bool {
        self.exact.iter().any(|exact| exact.exempts_ties)
    }

    /// Returns what is defined about the records that the tap `n` writes to a topic.
    pub(in super::super) fn defined_in_sink(&self, n: usize) -> Defined {
        let is_shared = self.side_topic(n, 0).is_some_and(|topic| topic == SHARED);
        let has_ties = self.exempts_ties() && is_scattered(self, n) && ties::has_ties_in_several_tasks(self, n);
        let is_unordered = self.accepts(Risk::OutputOrder) || (self.accepts(Risk::Reordering) && follows_call(self, n));
        match (is_shared && is_unordered) || has_ties || self.source_with_split_keys(n).is_some() {
            true => self.nodes[n].defined.max(Defined::Records),
            false => self.nodes[n].defined,
        }
    }
}

/// Sets `Node::defined`, and moves the output to the last node about which something is defined.
pub(super) fn restrict_comparison(plan: &mut Plan) {
    for n in 0..plan.nodes.len() {
        let (op, input) = (plan.nodes[n].op, of_input(plan, n));
        if plan.exempts_ties() && input != Defined::Sequence && matches!(op, Op::Aggregate { .. } | Op::Regroup { .. })
        {
            // The final sums can still be compared.
            plan.nodes[n].algebra = Algebra::Sum;
        }
        plan.nodes[n].defined = of_output(&plan.nodes[n], input);
    }
    let (nodes, last) = (&plan.nodes, plan.nodes.len() - 1);
    let is_comparable = |n: &usize| nodes[*n].defined != Defined::Nothing && nodes[*n].can_end();
    let earlier = (0..last)
        .filter(is_comparable)
        .max_by_key(|n| !nodes[*n].inputs.is_empty());
    let output = earlier.filter(|_| nodes[last].defined == Defined::Nothing);
    plan.exact_mut().output = output;
}

fn of_input(plan: &Plan, n: usize) -> Defined {
    let node = &plan.nodes[n];
    // With this risk, a merge no longer rejects the records that put a key into two tasks.
    let is_misplaced = |source: usize| plan.producers(source).misplaces() && plan.upstream(n).contains(&source);
    let splits_keys = || node.op == Op::Merge && plan.accepts(Risk::OutputOrder) && plan.sources().any(is_misplaced);
    let has_race = node.inputs.len() > 1
        && (plan.accepts(Risk::Race) || splits_keys() || (plan.accepts(Risk::Reordering) && follows_call(plan, n)));
    let best = if has_race { Defined::Records } else { Defined::Sequence };
    let ties = plan.exempts_ties().then(|| ties::limit(plan, n));
    // If one record updates both tables of a join, its responses are a tie that several tasks write.
    let has_tied_responses = || (plan.partitions > 1 || plan.exempts_ties()) && ties::shares_source(plan, n);
    let skips_updates = matches!(node.op, Op::ForeignKey { .. })
        && (plan.accepts(Risk::IntermediateResults) || !is_observed(plan, n) || has_tied_responses());
    let inputs = node.inputs.iter().map(|n| plan.nodes[*n].defined);
    inputs
        .chain(ties)
        .chain(skips_updates.then_some(Defined::LastValues))
        .fold(best, Defined::max)
}

fn of_output(node: &Node, input: Defined) -> Defined {
    match (input, node.op) {
        (Defined::Nothing, _) => Defined::Nothing,
        (Defined::Sequence, _) => Defined::Sequence,
        (_, Op::Regroup { .. }) if node.algebra != Algebra::Sum => Defined::Nothing,
        (Defined::Records, Op::Aggregate { ttl: None } | Op::Count) if node.algebra == Algebra::Sum => {
            Defined::LastValues
        }
        (_, op) if converges(op) => Defined::LastValues,
        (
            Defined::Records,
            Op::Merge | Op::Filter { .. } | Op::FlatMap | Op::Tap(_) | Op::SelectKey { .. } | Op::Repartition { .. },
        ) => Defined::Records,
        _ => Defined::Nothing,
    }
}

fn follows_call(plan: &Plan, n: usize) -> bool {
    let node = &plan.nodes[n];
    matches!(node.op, Op::Async { .. }) || node.inputs.iter().any(|input| follows_call(plan, *input))
}

/// Returns whether an operator downstream of node `n` needs more than the last update of each key.
fn is_observed(plan: &Plan, n: usize) -> bool {
    let mut children = (n..plan.nodes.len()).filter(|child| plan.nodes[*child].inputs.contains(&n));
    children.any(|child| !keeps_last_update(plan.nodes[child].op) || is_observed(plan, child))
}

/// Returns whether the last result of a key depends only on its last update. The model may still be unable to predict
/// that result, because `ToStream` gives each tombstone a value.
fn keeps_last_update(op: Op) -> bool {
    match op {
        Op::Async { calls, .. } => calls != Calls::Stateful,
        Op::GlobalJoin { versioned, inner } => !versioned && !inner,
        Op::Regroup { .. } => false,
        Op::ToStream | Op::Tap(Tap::To | Tap::Peek) | Op::Repartition { .. } | Op::Punctuate { .. } => true,
        _ => converges(op),
    }
}
