//! Records the calls of `peek`, `for_each` and the like, which leave no trace in a topic.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use super::plan::{Defined, Plan};

/// `(node, key, value)` of a call.
pub(super) type Effect = (usize, i64, i64);

/// The calls of all topologies that were built from a plan or its copies. A call may repeat after a failure, so it is a set.
#[derive(Clone, Debug, Default)]
pub(super) struct Effects(Arc<Mutex<BTreeSet<Effect>>>);

impl Effects {
    pub(super) fn record(&self, effect: Effect) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(effect);
    }

    pub(super) fn take(&self) -> BTreeSet<Effect> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Checks that `found` has each of the `expected` calls that are defined, and returns their number.
pub(super) fn includes(plan: &Plan, found: &BTreeSet<Effect>, expected: &BTreeSet<Effect>) -> Result<u64, String> {
    let mut defined = expected
        .iter()
        .filter(|(n, ..)| plan.nodes[*n].defined <= Defined::Records);
    defined.try_fold(0, |count, effect @ (n, key, value)| match found.contains(effect) {
        true => Ok(count + 1),
        false => Err(format!(
            "a call of node {n} with key {key} and value {value} occurs on only one side"
        )),
    })
}
