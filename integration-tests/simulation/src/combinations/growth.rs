//! Generates plans (topologies with their input) whose state moves to more partitions while the input arrives. The
//! model ignores the move, and computes the results with the old partition count.

use super::super::scenarios::{SeedRng, pick};
use super::compare::expected_sequences;
use super::draw;
use super::model::Results;
use super::plan::{Contract, Op, Plan};

/// Returns a plan whose results do not depend on the partition count, and those results.
pub(super) fn plan(draw: &mut SeedRng) -> (Plan, Results) {
    use Contract::{Backfill, Convergence, Ordered};
    let contract = pick(draw, &[Ordered, Ordered, Ordered, Ordered, Backfill, Convergence]);
    let old = pick(draw, &[2, 4]);
    loop {
        let mut plan = draw::plan(draw, contract).0.with_partitions(old);
        (plan.earlier_nodes, plan.closes_when_idle, plan.grows_to) = (None, false, Some(6));
        plan.make_timestamps_increase();
        let Some(results) = draw::results(&plan).filter(|_| plan.nodes.iter().any(|node| always_has_store(node.op)))
        else {
            continue;
        };
        let expected = expected_sequences(&plan, &results);
        let agrees = |count| {
            draw::results(&plan.with_partitions(count)).is_some_and(|r| expected_sequences(&plan, &r) == expected)
        };
        if !results.output.is_empty() && [1, 6, 2 * old].into_iter().all(agrees) {
            return (plan, results);
        }
    }
}

/// Returns whether the operator always has a state store, regardless of the rest of the topology.
fn always_has_store(op: Op) -> bool {
    use Op::*;
    match op {
        Source { .. } | Filter { .. } | FlatMap | SelectKey { .. } | Repartition { .. } | Merge | ToStream => false,
        SourceTable { .. } | ToTable { .. } | TableMap { .. } | TableFilter { .. } | Async { .. } => op.ttl().is_some(),
        _ => true,
    }
}

impl Plan {
    pub(super) fn with_partitions(&self, count: i32) -> Self {
        let mut plan = self.clone();
        plan.partitions = count;
        for node in &mut plan.nodes {
            if let Op::Source { partitions } = &mut node.op {
                *partitions = count;
            }
        }
        plan
    }

    /// If `violation` says that the new partition count must be a multiple of the old count, returns a plan that
    /// doubles the partition count instead. Otherwise returns `None`.
    pub(super) fn with_doubled_partitions(&self, violation: &str) -> Option<Self> {
        let is_advised = self.grows_to? % self.partitions != 0 && violation.contains("choose a multiple");
        is_advised.then(|| Self {
            grows_to: Some(2 * self.partitions),
            ..self.clone()
        })
    }
}
