//! Counts the accepted and the rejected deployments by kind of change.

use std::collections::BTreeMap;
use std::fmt;

use millstream::testing::Run;

use super::super::plan::{Op, Plan};
use super::discard::Method;
use super::{Edit, keys};

/// The numbers of `[accepted, rejected]` deployments in passing seeds. A deployment counts for each of its changes.
#[derive(Clone, Debug, Default)]
pub struct Verdicts(BTreeMap<&'static str, [u64; 2]>);

impl Verdicts {
    pub(in super::super) fn of(plan: &Plan, run: &Run) -> Self {
        let Some(change) = &plan.change else {
            return Self::default();
        };
        let counts =
            ["deployment accepted", "deployment rejected"].map(|event| *run.happened().get(event).unwrap_or(&0));
        let is_ordered = plan.ordered || change.edits.iter().any(|(edit, _)| matches!(edit, Edit::Ordering));
        let kinds = change.edits.iter().map(|(edit, _)| match edit {
            Edit::Setting(_, Op::Deduplicate { .. }) => "deduplicate to deduplicate_per_key",
            Edit::Setting(..) => "grace period, TTL or async capacity",
            Edit::Meaning(_, Op::TopValues { .. }) => "ageing of top_values",
            Edit::Meaning(_, Op::TopN { .. }) => "n of top_n",
            Edit::Meaning(..) => "window or emit strategy",
            Edit::Branch(_) => "operator added or removed",
            Edit::Stateless => "generated names",
            Edit::Ordering => "ordering",
            Edit::Exact => "to exact(), or back",
            Edit::Guarantee => "guarantee",
            Edit::KeyField(_) if !keys::changes_partitions(plan) => "key encoding, same partitions",
            Edit::KeyField(_) if is_ordered => "key encoding, other partitions, ordered",
            Edit::KeyField(_) => "key encoding, other partitions, unordered",
            Edit::Discard(discard) if discard.method == Method::Always => "store discarded with Always",
            Edit::Discard(_) => "store discarded with its changelog",
        });
        let size = match change.edits.len() {
            1 => "1 change",
            2 => "2 changes",
            _ => "3 changes",
        };
        let builder = plan.exact.as_ref().map(|_| "both versions exact()");
        Self(kinds.chain([size]).chain(builder).map(|kind| (kind, counts)).collect())
    }

    /// Adds the counts of other runs.
    pub fn merge(&mut self, other: Self) {
        for (kind, [accepted, rejected]) in other.0 {
            let counts = self.0.entry(kind).or_default();
            *counts = [counts[0] + accepted, counts[1] + rejected];
        }
    }

    /// Returns the numbers of accepted and rejected deployments in the row with this name.
    pub fn get(&self, kind: &str) -> [u64; 2] {
        self.0.get(kind).copied().unwrap_or_default()
    }
}

impl fmt::Display for Verdicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "deployments by kind of change:\n    accepted    rejected")?;
        self.0
            .iter()
            .try_for_each(|(kind, [accepted, rejected])| write!(f, "\n{accepted:>12}{rejected:>12}  {kind}"))
    }
}
