//! Changes the encoding of all keys, as when a JSON struct gains a field with a default. See `docs/keys.md`.

use millstream::dsl::serde::{Serde, SerdeError};

use super::super::plan::{Calls, Contract, Node, Op, Plan};
use crate::scenarios::SeedRng;

/// Writes a number as eight bytes and an optional field, and reads it with or without the field. The order of the keys
/// is the same in every encoding. Values have the same type, so they gain the field too.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Encoding {
    field: Option<u8>,
}

impl Encoding {
    pub(super) fn with_field(field: u8) -> Self {
        Self { field: Some(field) }
    }

    pub(in super::super) fn encode(self, number: i64) -> Vec<u8> {
        number.to_be_bytes().into_iter().chain(self.field).collect()
    }

    pub(in super::super) fn decode(bytes: &[u8]) -> Option<i64> {
        let (number, field) = bytes.split_first_chunk()?;
        (field.len() <= 1).then(|| i64::from_be_bytes(*number))
    }
}

impl Serde<i64> for Encoding {
    fn serialize(&self, number: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.append(&mut self.encode(*number));
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        Self::decode(bytes).ok_or_else(|| SerdeError::new("expected 8 or 9 bytes"))
    }
}

/// Prepares the plan for a new key field. Returns the field's value, which determines the new partitions.
pub(super) fn draw_field(draw: &mut SeedRng, plan: &mut Plan) -> Option<u8> {
    if !can_change(plan) {
        return None;
    }
    if changes_partitions(plan) {
        plan.make_timestamps_increase();
    } else if matches!(plan.contract, Contract::Ordered | Contract::Backfill) && draw.next_below(3) > 0 {
        // Few plans have rows that must move, so skip most of the others.
        return None;
    }
    plan.encoding = Some(Encoding::default());
    Some(draw.next_below(256) as u8)
}

/// Returns whether a new encoding sends records on the path to the output to other partitions.
pub(super) fn changes_partitions(plan: &Plan) -> bool {
    plan.partitions > 1 && plan.nodes.iter().any(|node| node.op.has_repartition_topic())
}

/// Returns whether the manual promises either a rejection or correct results.
pub(super) fn can_change(plan: &Plan) -> bool {
    // See the limits in `docs/rolling-features.md` and `docs/collections.md`.
    let keeps_old_keys = |node: &Node| {
        matches!(
            node.op,
            Op::Rolling(_) | Op::TopN { .. } | Op::TopValues { .. } | Op::Collections { .. }
        )
    };
    let tolerates_other_partitions = stays_copartitioned(plan)
        && !may_only_warn(plan)
        && !plan.repartitions_output()
        && !forwards_repartition_topic(plan, plan.nodes.len() - 1);
    !plan.nodes.iter().any(keeps_old_keys) && (plan.partitions == 1 || tolerates_other_partitions)
}

/// Returns whether a repartition topic may feed a store whose own key serde stays the same. In an ordered topology, the
/// manual allows a warning instead of a rejection for such a store.
fn may_only_warn(plan: &Plan) -> bool {
    let mut downstream = plan.nodes.iter().skip_while(|node| !node.op.repartitions());
    downstream.any(|node| match node.op {
        Op::Deduplicate { .. } => true,
        Op::Async { calls, .. } => calls != Calls::Stateful,
        _ => false,
    })
}

/// Returns whether no operator combines a source topic with a repartition topic. The producers of the input keep their
/// encoding, so such an operator would be wrong even in a new application.
fn stays_copartitioned(plan: &Plan) -> bool {
    let mut is_repartitioned = Vec::new();
    plan.nodes.iter().all(|node| {
        let count = node.inputs.iter().filter(|n| is_repartitioned[**n]).count();
        is_repartitioned.push(count > 0 || node.op.repartitions());
        count == node.inputs.len() || (count == 0 && !matches!(node.op, Op::ForeignKey { .. }))
    })
}

/// Returns whether records get from a repartition topic to node `n` without passing a store. No row moves then, so a
/// key's records in its new partition can overtake the unread ones in its old partition.
fn forwards_repartition_topic(plan: &Plan, n: usize) -> bool {
    match plan.nodes[n].op {
        Op::Repartition { .. } | Op::ManyResult => true,
        Op::Filter { .. } | Op::FlatMap | Op::SelectKey { .. } | Op::Merge => plan.nodes[n]
            .inputs
            .iter()
            .any(|input| forwards_repartition_topic(plan, *input)),
        _ => false,
    }
}
