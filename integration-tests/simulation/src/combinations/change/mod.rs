//! Deploys a random *change*, which consists of one to three *edits*, while a plan (a topology with its input) runs.
//! Whether the change is accepted or rejected, the results must be those that the model gives for the version that runs
//! last.

mod acceptance;
mod choice;
pub(super) mod discard;
mod exact;
pub(super) mod keys;
mod settings;
mod verdicts;

use std::fmt;

use millstream::TopologyChanges;
use millstream::prelude::*;
use millstream::testing::Simulator;

use super::compare::expected_sequences;
use super::model::{self, Results};
use super::plan::{Node, Op, Plan};
use super::{build, draw};
pub(super) use choice::plan;
use discard::{Discard, Method};
use keys::Encoding;
pub use verdicts::Verdicts;

#[derive(Clone, Debug)]
enum Edit {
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
    /// `StreamsBuilder::exact` instead of `new`.
    Exact,
    /// The keys gain a field with this value.
    KeyField(u8),
    Discard(Discard),
}

#[derive(Clone, Debug)]
pub(super) struct Change {
    /// Each edit, and whether the first version has it. Every deployment toggles all edits.
    edits: Vec<(Edit, bool)>,
    /// The number of deployments. The second one is a rollback.
    deployments: usize,
    is_rolling: bool,
}

impl Edit {
    fn apply(&self, mut plan: Plan) -> Option<Plan> {
        match self {
            Self::Setting(n, op) | Self::Meaning(n, op) => return draw::with_op(&plan, *n, *op),
            // A plan that `Combination::explain` has shrunk may lack the node at which the branch starts.
            Self::Branch(nodes) if !can_append(nodes, &plan) => return None,
            Self::Branch(nodes) => plan.branch.clone_from(nodes),
            Self::Stateless => plan.shifts_names = true,
            Self::Ordering => plan.ordered = true,
            Self::Guarantee => plan.exactly_once = true,
            Self::Exact => (plan.exact, plan.ordered) = (Some(Default::default()), true),
            Self::KeyField(field) => plan.encoding = Some(Encoding::with_field(*field)),
            // The counter depends on the number of the version, so `Change::version` adds it.
            Self::Discard(_) => {}
        }
        Some(plan)
    }
}

/// Returns whether the results of a node are merged or joined with records that have not passed it.
fn meets_other_input(plan: &Plan, node: usize) -> bool {
    let mut downstream = vec![node];
    plan.nodes.iter().enumerate().any(|(n, node)| {
        let own = node.inputs.iter().filter(|input| downstream.contains(input)).count();
        downstream.extend((own > 0).then_some(n));
        own > 0 && own < node.inputs.len()
    })
}

fn can_append(nodes: &[Node], plan: &Plan) -> bool {
    (plan.nodes.len()..)
        .zip(nodes)
        .all(|(n, node)| node.inputs.iter().all(|input| *input < n))
}

impl Change {
    /// Returns the versions in the order of their deployment.
    pub(super) fn versions(&self, plan: &Plan) -> Option<Vec<Plan>> {
        (0..=self.deployments)
            .map(|number| self.version(plan, number))
            .collect()
    }

    fn version(&self, plan: &Plan, number: usize) -> Option<Plan> {
        let plan = Plan {
            counter: self.discard().and_then(|discard| discard.counter(number)),
            ..plan.clone()
        };
        let mut present = self.edits_in(number).filter(|(_, is_present)| *is_present);
        present.try_fold(plan, |plan, (edit, _)| edit.apply(plan))
    }

    /// Returns each edit, and whether the version with this number has it.
    fn edits_in(&self, number: usize) -> impl Iterator<Item = (&Edit, bool)> {
        self.edits
            .iter()
            .map(move |(edit, is_in_first)| (edit, *is_in_first == number.is_multiple_of(2)))
    }

    fn discard(&self) -> Option<Discard> {
        self.edits.iter().find_map(|(edit, _)| match edit {
            Edit::Discard(discard) => Some(*discard),
            _ => None,
        })
    }

    fn discards_by(&self, method: Method) -> bool {
        self.discard().is_some_and(|discard| discard.method == method)
    }

    fn changes_keys(&self) -> bool {
        self.edits.iter().any(|(edit, _)| matches!(edit, Edit::KeyField(_)))
    }

    /// Schedules the deployment of `versions[number]`.
    pub(super) fn deploy(
        &self,
        simulator: Simulator,
        at_ms: u64,
        (versions, number): (&[Plan], usize),
        mut config: StreamsConfig,
        origin: i64,
    ) -> Result<Simulator, String> {
        let topology = build::topology(&versions[number], origin)?;
        let deleted = match self.discards_by(Method::DeleteChangelog) {
            true => discard::unused_changelogs(&build::topology(&versions[number - 1], origin)?, &topology),
            false => Vec::new(),
        };
        if self.discards_by(Method::Always) {
            config = config.topology_changes(TopologyChanges::Always);
        }
        let simulator = simulator.try_deploy(millis(at_ms), (config, topology), self.is_rolling);
        Ok(match self.rejectable_edits(versions, number).is_empty() {
            true => simulator.expecting_acceptance(deleted),
            false => simulator,
        })
    }

    /// Returns whether the documentation defines the results, regardless of when the deployments happen.
    pub(super) fn is_defined(&self, plan: &Plan) -> bool {
        let Some(versions) = self.versions(plan) else {
            return false;
        };
        let is_valid = |(number, version): (usize, &Plan)| {
            model::run(version).is_some_and(|results| self.is_independent_of_timing(plan, number, &results))
                && build::topology(version, 0).is_ok()
                && !draw::has_known_limitation(version)
        };
        (!self.changes_keys() || keys::can_change(plan))
            && discard::is_safe(self, &versions)
            && versions.iter().enumerate().take(2).all(is_valid)
    }

    /// Returns whether a version has the same results before and after each edit that takes effect in the middle of the
    /// input. The model does not know which records each version processes.
    fn is_independent_of_timing(&self, plan: &Plan, number: usize, results: &Results) -> bool {
        let agrees = |other: &Plan| {
            model::run(other).is_some_and(|found| {
                found.late_updates == results.late_updates
                    && expected_sequences(other, &found) == expected_sequences(other, results)
            })
        };
        let toggled = |index: usize| {
            let mut change = self.clone();
            change.edits[index].1 ^= true;
            change.version(plan, number)
        };
        self.edits.iter().enumerate().all(|(index, (edit, _))| match edit {
            Edit::Setting(..) => toggled(index).is_some_and(|other| agrees(&other)),
            // The edit is accepted while its store is empty, but it still shifts the clocks downstream. With a second
            // input, those close windows, which stay closed under the next version.
            Edit::Meaning(n, Op::Window(_) | Op::Join(_)) if meets_other_input(plan, *n) => {
                toggled(index).is_some_and(|other| agrees(&other))
            }
            // Only the rules of Kafka Streams can emit a sliding window twice.
            Edit::Ordering | Edit::Exact if plan.nodes.iter().any(|node| node.op.is_sliding()) => {
                toggled(index).is_some_and(|other| agrees(&other))
            }
            // Only an exact topology drops a record next to a closed session.
            Edit::Exact if plan.nodes.iter().any(|node| node.op.is_session()) => {
                toggled(index).is_some_and(|other| agrees(&other))
            }
            // Only in an exact topology does a record see the row of its own timestamp, whatever the order of declaration.
            Edit::Exact if plan.nodes.iter().any(|node| node.op.only_reads_table()) => {
                toggled(index).is_some_and(|other| agrees(&other))
            }
            // Over time, a partition sees keys of both encodings. With one partition, it sees all keys.
            Edit::KeyField(_) if keys::changes_partitions(plan) => {
                toggled(index).is_some_and(|other| agrees(&other) && agrees(&other.with_partitions(1)))
            }
            _ => true,
        })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |(edit, is_present): (&Edit, bool)| {
            let verb = if is_present { "applies" } else { "reverts" };
            match edit {
                Edit::Branch(nodes) => {
                    let nodes = Vec::from_iter(nodes.iter().map(|node| (node.op, &node.inputs)));
                    format!("{verb} Branch({nodes:?})")
                }
                _ => format!("{verb} {edit:?}"),
            }
        };
        let restart = if self.is_rolling { "rolling" } else { "full" };
        let rollback = if self.deployments > 1 {
            ", and is rolled back"
        } else {
            ""
        };
        let edits = Vec::from_iter(self.edits_in(1).map(describe)).join(", ");
        write!(f, "a {restart} restart {edits}{rollback}")
    }
}
