//! Turns a drawn change into one between two exact topologies, from `like_kafka_streams()` to `exact()`, or to `deduplicate_per_key`.

use super::super::draw;
use super::super::exact::Exact;
use super::super::model::Results;
use super::super::plan::{Identity, Op, OutputShape, Plan};
use super::Edit;
use crate::scenarios::SeedRng;

/// Returns `None` if the seed with this number keeps its plan, as it does if `exact()` rejects a version.
pub(super) fn convert(mut plan: Plan, number: u64) -> Option<(Plan, Results)> {
    // Separate random numbers, so that the other seeds keep their cases.
    let mut draw = SeedRng::new(number.wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(31));
    let change = plan.change.as_mut().filter(|_| plan.exactly_once)?;
    let deduplication = plan.nodes.iter().enumerate().find_map(|(n, node)| match node.op {
        Op::Deduplicate {
            within,
            id: Identity::HasKey,
        } => Some((n, within)),
        _ => None,
    });
    match (draw.next_below(10), deduplication) {
        // The changelog advises this change with the upgrade of an exact topology. The stored IDs must keep counting.
        (choice @ 4..8, Some((n, within))) => {
            let op = |is_per_key| Op::Deduplicate {
                within,
                id: Identity::Named { is_per_key },
            };
            plan.nodes[n].op = op(false);
            change.edits = vec![(Edit::Setting(n, op(true)), false)];
            change.edits.extend((choice < 6).then_some((Edit::Exact, false)));
            (change.deployments, change.is_rolling) = (1, false);
        }
        (0..2, _) if plan.ordered => plan.exact = Some(Exact::default()),
        (choice @ 2..4, _) => {
            // `exact()` includes ordering. The manual says to keep the keys, and to stop all instances.
            (change.edits).retain(|(edit, _)| choice == 2 && !matches!(edit, Edit::Ordering | Edit::KeyField(_)));
            change.edits.truncate(2);
            change.edits.push((Edit::Exact, false));
            change.is_rolling = false;
        }
        _ => return None,
    }
    draw::results(&plan).map(|results| (plan, results))
}

impl Plan {
    /// Returns whether the output passes a repartition topic that is not a node. A window becomes part of a new key there.
    pub(super) fn repartitions_output(&self) -> bool {
        self.exact.is_some() && self.nodes[self.output_node()].shape == OutputShape::Windowed
    }
}
