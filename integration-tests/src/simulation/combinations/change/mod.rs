//! Deploys a random change while a plan (a topology with its input) runs. Whether the change is accepted or rejected,
//! the results must be those that the model gives for the version that runs last.
//!
//! `Node::hold` is how long upstream operators can delay a node's input. A longer grace period upstream increases it.

use super::super::scenarios::{SeedRng, pick};
use super::compare::expected_sequences;
use super::model::{self, Results};
use super::plan::{Contract, Defined, Emit, Join, Node, Op, Plan, Window, Windows};
use super::{build, draw};

/// A TTL that is longer than the time range of any input, so no row expires.
const LONG_TTL: i64 = 1_000_000;
/// The longest grace period that a plan without ordering chooses to allow for out-of-order input, in milliseconds.
const MAX_DISORDER_MS: i64 = 70;

#[derive(Clone, Debug)]
pub(super) enum Edit {
    /// Replaces the operator of the node with this index. The input gives the same results with either operator.
    Setting(usize, Op),
    /// Like `Setting`, but the new operator gives different results.
    Meaning(usize, Op),
    /// Additional operators that are not on the path to the output.
    Branch(Vec<Node>),
    /// A stateless operator after each source, which changes all generated names.
    Stateless,
    Ordering,
    Guarantee,
}

#[derive(Clone, Debug)]
pub(super) struct Change {
    edit: Edit,
    /// For each version, in the order of deployment, whether it has the edit. A third version is a rollback.
    versions: &'static [bool],
    pub(super) is_rolling: bool,
}

pub(super) fn plan(draw: &mut SeedRng) -> (Plan, Results) {
    type DrawEdit = fn(&mut SeedRng, &mut Plan) -> Option<Edit>;
    let kinds: [(Contract, DrawEdit); 12] = [
        (Contract::Ordered, draw_setting_edit),
        (Contract::Ordered, draw_setting_edit),
        (Contract::Unordered, draw_setting_edit),
        (Contract::Ordered, draw_window_edit),
        (Contract::Backfill, draw_top_n_edit),
        (Contract::Ordered, |draw, plan| {
            draw::branch(draw, plan).map(Edit::Branch)
        }),
        (Contract::Unordered, |draw, plan| {
            draw::branch(draw, plan).map(Edit::Branch)
        }),
        (Contract::Ordered, |_, _| Some(Edit::Stateless)),
        (Contract::Unordered, |_, _| Some(Edit::Ordering)),
        (Contract::Backfill, |_, plan| (!plan.ordered).then_some(Edit::Ordering)),
        (Contract::NoLoss, |_, _| Some(Edit::Guarantee)),
        (Contract::Convergence, |_, _| Some(Edit::Guarantee)),
    ];
    let (contract, edit) = pick(draw, &kinds);
    let versions: [&[bool]; 4] = [
        &[false, true],
        &[true, false],
        &[false, true, false],
        &[true, false, true],
    ];
    loop {
        let (mut plan, _) = draw::plan(draw, contract);
        (plan.earlier_nodes, plan.closes_when_idle) = (None, false);
        let Some(edit) = edit(draw, &mut plan) else { continue };
        plan.change = Some(Change {
            edit,
            versions: pick(draw, &versions),
            is_rolling: draw.next_below(3) == 0,
        });
        if let Some(results) = draw::results(&plan) {
            return (plan, results);
        }
    }
}

fn edit_random_node(draw: &mut SeedRng, plan: &Plan, edit: impl Fn(Op) -> Option<Op>) -> Option<(usize, Op)> {
    let edits = plan
        .nodes
        .iter()
        .enumerate()
        .filter_map(|(n, node)| Some((n, edit(node.op)?)));
    let edits: Vec<_> = edits.collect();
    (!edits.is_empty()).then(|| pick(draw, &edits))
}

fn draw_setting_edit(draw: &mut SeedRng, plan: &mut Plan) -> Option<Edit> {
    if plan.contract == Contract::Ordered {
        plan.input.extend(draw::closing_records(plan, plan.input.last()?.time));
    }
    let extra_grace = pick(draw, &[10, 50, 300]);
    let (n, op) = edit_random_node(draw, plan, |mut op| {
        match &mut op {
            Op::Window(Window { grace, .. })
            | Op::Join(Join { grace, .. })
            | Op::Rolling { grace, .. }
            | Op::Lookup { grace: Some(grace), .. } => *grace += extra_grace,
            Op::SourceTable { ttl: ttl @ None } | Op::Aggregate { ttl: ttl @ None } => *ttl = Some(LONG_TTL),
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
fn draw_window_edit(draw: &mut SeedRng, plan: &mut Plan) -> Option<Edit> {
    let changes_emit = draw.next_below(3) == 0;
    let (n, op) = edit_random_node(draw, plan, |mut op| {
        match &mut op {
            Op::Window(window) if changes_emit && window.emit == Emit::OnClose => window.emit = Emit::Updates,
            Op::Window(window) => match &mut window.windows {
                Windows::Hopping { size, .. } | Windows::Sliding(size) | Windows::Session(size) => *size *= 2,
            },
            Op::Join(join) => join.after += 10,
            _ => return None,
        }
        Some(op)
    })?;
    Some(Edit::Meaning(n, op))
}

fn draw_top_n_edit(draw: &mut SeedRng, plan: &mut Plan) -> Option<Edit> {
    let (n, op) = edit_random_node(draw, plan, |op| match op {
        Op::TopN { n, groups } => Some(Op::TopN { n: n + 2, groups }),
        _ => None,
    })?;
    Some(Edit::Meaning(n, op))
}

impl Change {
    /// Returns the versions in the order of their deployment.
    pub(super) fn versions(&self, plan: &Plan) -> Option<Vec<Plan>> {
        let version = |is_edited: &bool| {
            if *is_edited {
                self.apply(plan)
            } else {
                Some(plan.clone())
            }
        };
        self.versions.iter().map(version).collect()
    }

    fn apply(&self, plan: &Plan) -> Option<Plan> {
        let mut plan = plan.clone();
        match &self.edit {
            Edit::Setting(n, op) | Edit::Meaning(n, op) => return draw::with_op(&plan, *n, *op),
            Edit::Branch(nodes) => plan.branch.clone_from(nodes),
            Edit::Stateless => plan.shifts_names = true,
            Edit::Ordering => plan.ordered = true,
            Edit::Guarantee => plan.exactly_once = true,
        }
        Some(plan)
    }

    /// Returns whether the documentation defines the results, regardless of when the deployments happen.
    pub(super) fn is_defined(&self, plan: &Plan, results: &Results) -> bool {
        let Some(edited) = self.apply(plan) else { return false };
        let agrees = |other: Results| match self.edit {
            Edit::Setting(..) => {
                other.late_updates == results.late_updates
                    && expected_sequences(&edited, &other) == expected_sequences(plan, results)
            }
            _ => true,
        };
        model::run(&edited).is_some_and(agrees)
            && build::topology(&edited, 0).is_ok()
            && !draw::has_known_limitation(&edited)
    }
}
