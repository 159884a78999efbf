//! Draws a new setting for one operator.
//!
//! `Node::hold` is how long upstream operators can delay a node's input. A longer grace period upstream increases it.

use super::super::draw;
use super::super::plan::{Contract, Defined, Emit, Join, Op, Plan, RollingOp, Weights, Window, Windows};
use super::Edit;
use crate::scenarios::{SeedRng, pick};

/// A TTL that is longer than the time range of any input, so no row expires.
const LONG_TTL: i64 = 1_000_000;
/// The longest grace period that a plan without ordering chooses to allow for out-of-order input, in milliseconds.
const MAX_DISORDER_MS: i64 = 70;

fn edit_random_node(draw: &mut SeedRng, plan: &Plan, edit: impl Fn(Op) -> Option<Op>) -> Option<(usize, Op)> {
    let edits = plan
        .nodes
        .iter()
        .enumerate()
        .filter_map(|(n, node)| Some((n, edit(node.op)?)));
    let edits: Vec<_> = edits.collect();
    (!edits.is_empty()).then(|| pick(draw, &edits))
}

pub(super) fn draw_setting_edit(draw: &mut SeedRng, plan: &mut Plan) -> Option<Edit> {
    if plan.contract == Contract::Ordered {
        plan.input.extend(draw::closing_records(plan, plan.input.last()?.time));
    }
    let extra_grace = pick(draw, &[10, 50, 300]);
    let (n, op) = edit_random_node(draw, plan, |mut op| {
        match &mut op {
            Op::Window(Window { grace, .. })
            | Op::Join(Join { grace, .. })
            | Op::Rolling(RollingOp { grace, .. })
            | Op::Lookup { grace: Some(grace), .. } => *grace += extra_grace,
            Op::SourceTable { ttl: ttl @ None } | Op::Aggregate { ttl: ttl @ None } => *ttl = Some(LONG_TTL),
            Op::TopValues { ttl: ttl @ None, .. } => *ttl = Some(LONG_TTL),
            Op::TopValues { n, .. } => *n += 1,
            Op::Async { capacity, .. } => *capacity = 1,
            _ => return None,
        }
        Some(op)
    })?;
    if !plan.ordered && !grace_covers_upstream_delays(plan, &draw::with_op(plan, n, op)?) {
        return None;
    }
    let shifts_clocks = plan.ordered && op.span() != plan.nodes[n].op.span();
    (!shifts_clocks || tolerates_transition(plan, n)).then_some(Edit::Setting(n, op))
}

/// Returns whether the grace period of each window and join in `edited` is still long enough for input that upstream
/// operators delay. Without ordering, that must be true in every version, or the delayed records would be late.
fn grace_covers_upstream_delays(plan: &Plan, edited: &Plan) -> bool {
    plan.nodes.iter().zip(&edited.nodes).all(|(old, new)| {
        let is_in_order = new.inputs.iter().all(|n| edited.nodes[*n].defined == Defined::Sequence);
        match new.op {
            _ if is_in_order || new.hold == old.hold => true,
            Op::Window(Window { grace, .. }) | Op::Join(Join { grace, .. }) => grace >= new.hold + MAX_DISORDER_MS,
            _ => true,
        }
    })
}

/// Returns whether the results stay defined while a deployment changes how long node `n` delays its results.
///
/// Tasks adopt the new delay at different event times, so a downstream repartition topic can interleave their results
/// in a different order. The application prevents this at start-up, but only if an operator with its own clock, such
/// as a window, is downstream of the repartition topic.
fn tolerates_transition(plan: &Plan, n: usize) -> bool {
    let (mut downstream, mut repartitioned) = (vec![n], Vec::new());
    for (index, node) in plan.nodes.iter().enumerate() {
        let follows = |nodes: &[usize]| node.inputs.iter().any(|input| nodes.contains(input));
        if follows(&downstream) {
            downstream.push(index);
            repartitioned.extend((node.op.repartitions() || follows(&repartitioned)).then_some(index));
        }
    }
    let has_clock = |op: Op| {
        op.ttl().is_some() || matches!(op, Op::Timers(_) | Op::Collections { .. } | Op::Window(_) | Op::Join(_))
    };
    plan.partitions == 1 || repartitioned.is_empty() || repartitioned.iter().any(|n| has_clock(plan.nodes[*n].op))
}

/// Changes the size or the emit strategy of a window. Such a change is accepted only while the store is empty.
pub(super) fn draw_window_edit(draw: &mut SeedRng, plan: &Plan) -> Option<Edit> {
    let changes_emit = draw.next_below(3) == 0;
    let (n, op) = edit_random_node(draw, plan, |mut op| {
        match &mut op {
            Op::Window(window) if changes_emit && window.emit == Emit::OnClose => window.emit = Emit::Updates,
            Op::Window(window) => match &mut window.windows {
                Windows::Hopping { size, .. } | Windows::Sliding(size) | Windows::Session(size) => *size *= 2,
                Windows::Days(boundary) => *boundary += 10,
            },
            Op::TopValues {
                weights: Weights::HalfLife(ms),
                ..
            }
            | Op::TopValues {
                weights: Weights::Horizon,
                ttl: Some(ms),
                ..
            } => *ms *= 2,
            Op::Join(join) => join.after += 10,
            _ => return None,
        }
        Some(op)
    })?;
    Some(Edit::Meaning(n, op))
}

pub(super) fn draw_top_n_edit(draw: &mut SeedRng, plan: &Plan) -> Option<Edit> {
    let (n, op) = edit_random_node(draw, plan, |op| match op {
        Op::TopN { n, groups } => Some(Op::TopN { n: n + 2, groups }),
        _ => None,
    })?;
    Some(Edit::Meaning(n, op))
}
