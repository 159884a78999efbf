//! States which deployments `docs/deploying-changes.md` and `docs/keys.md` promise to accept once all instances have
//! stopped. If a verdict depends on the data, such as unread records or open windows, either one is allowed.

use super::super::build;
use super::super::plan::{Contract, Node, Op, OutputShape, Plan};
use super::discard::{self, Method};
use super::{Change, Edit};

impl Change {
    /// Returns the edits for which the deployment of `versions[number]` may be rejected.
    pub(super) fn rejectable_edits(&self, versions: &[Plan], number: usize) -> Vec<&Edit> {
        let deployment = Deployment {
            change: self,
            old: &versions[number - 1],
            new: &versions[number],
            is_rollback: number > 1,
        };
        let rejectable = self
            .edits_in(number)
            .filter(|(edit, is_added)| !deployment.accepts(edit, *is_added));
        rejectable.map(|(edit, _)| edit).collect()
    }
}

struct Deployment<'a> {
    change: &'a Change,
    old: &'a Plan,
    new: &'a Plan,
    is_rollback: bool,
}

impl Deployment<'_> {
    fn accepts(&self, edit: &Edit, is_added: bool) -> bool {
        match edit {
            Edit::Guarantee
            | Edit::Discard(_)
            | Edit::Setting(
                _,
                Op::SourceTable { .. }
                | Op::Aggregate { .. }
                | Op::TopValues { .. }
                | Op::Async { .. }
                | Op::Deduplicate { .. },
            ) => true,
            // The remaining settings are grace periods, and the edit has the longer one.
            Edit::Setting(n, _) => (is_added && !self.is_ordered()) || self.ops().skip(n + 1).all(ignores_holds),
            Edit::Meaning(_, op) => matches!(op, Op::TopN { .. }),
            Edit::Branch(nodes) if self.may_shift_holds(nodes) => false,
            Edit::Branch(nodes) if is_added => self.accepts_addition(nodes),
            Edit::Branch(nodes) => self.accepts_removal(nodes),
            Edit::Stateless => !self.repartitions() && self.names_all_stores(),
            Edit::Ordering => !self.repartitions(),
            Edit::Exact => is_added && self.accepts_exact(),
            Edit::KeyField(_) => self.new.partitions == 1 || !self.repartitions() || self.can_move_rows(),
        }
    }

    /// Returns the operators on the path to the output, followed by those of the branch in either version.
    fn ops(&self) -> impl Iterator<Item = Op> {
        let branch = self.old.branch.iter().chain(&self.new.branch);
        let has_topic = self.old.repartitions_output() || self.new.repartitions_output();
        let path = self.new.nodes.iter().map(|node| node.op);
        path.chain(has_topic.then_some(Op::Repartition { explicit: false }))
            .chain(branch.map(|node| node.op))
    }

    /// `exact()` adds stores, which may count as renamed if another edit removes one.
    fn accepts_exact(&self) -> bool {
        self.change.edits.len() == 1
            && (self.old.ordered || !self.repartitions())
            && !self.ops().any(|op| matches!(op, Op::TimeLimit(_)))
    }

    fn is_ordered(&self) -> bool {
        self.old.ordered || self.new.ordered
    }

    fn repartitions(&self) -> bool {
        self.ops().any(Op::has_repartition_topic)
    }

    fn may_shift_holds(&self, branch: &[Node]) -> bool {
        self.is_ordered() && self.repartitions() && branch.iter().any(|node| node.op.span() > 0)
    }

    fn accepts_addition(&self, branch: &[Node]) -> bool {
        let nodes = self.new.with_branch().nodes;
        let starts_empty = |node: &Node| node.op == Op::ToStream || nodes[node.inputs[0]].shape == OutputShape::Stream;
        // This contract has exactly-once, no `suppress`, and a store for each table.
        let can_backfill = self.new.contract == Contract::Backfill;
        (!self.is_rollback || self.change.discard().is_some()) && (can_backfill || branch.iter().all(starts_empty))
    }

    fn accepts_removal(&self, branch: &[Node]) -> bool {
        branch.iter().all(|node| match node.op {
            op if op.has_repartition_topic() => self.change.discards_by(Method::Always),
            op if op.span() > 0 || matches!(op, Op::Timers(_) | Op::Async { .. }) => self.change.discard().is_some(),
            _ => true,
        })
    }

    /// Returns whether no store on the path to the output has a generated name.
    fn names_all_stores(&self) -> bool {
        let [plain, shifted] = [false, true].map(|shifts_names| {
            let plan = Plan {
                shifts_names,
                branch: Vec::new(),
                ..self.new.clone()
            };
            build::topology(&plan, 0).map(|topology| discard::changelogs(&topology))
        });
        plain == shifted
    }

    /// `keys::can_change` has already excluded the other obstacles.
    fn can_move_rows(&self) -> bool {
        !self.is_ordered()
            && self.new.branch.is_empty()
            && !self.ops().any(|op| matches!(op, Op::Async { .. } | Op::ManyResult))
    }
}

/// Returns whether the operator has neither a clock nor a repartition topic.
fn ignores_holds(op: Op) -> bool {
    match op {
        Op::Source { .. } | Op::Filter { .. } | Op::FlatMap | Op::SelectKey { .. } | Op::Merge => true,
        Op::ToStream | Op::TableFilter { .. } | Op::TableJoin(_) => true,
        Op::SourceTable { ttl } | Op::ToTable { ttl } | Op::Aggregate { ttl } | Op::TableMap { ttl } => ttl.is_none(),
        _ => false,
    }
}
