//! Chooses the operators of an exact topology whose records leave their task and return in order.
//!
//! Whether an operator needs that, and whether it is possible, depends on the whole topology. So the topology is written
//! and checked, and then written again with other choices.
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, sync::Arc};

use super::{TopologyWriter, attempt::Attempt};

/// The choices for one attempt.
#[derive(Clone, Default)]
pub(crate) struct RoundTrips {
    /// The sources whose records must meet a table as it was when they were caused.
    delayed: BTreeSet<Arc<str>>,
    /// The operators that must do without their round trip.
    declined: BTreeSet<Arc<str>>,
    /// The operators that have asked for a round trip.
    requested: Rc<RefCell<BTreeSet<Arc<str>>>>,
}

impl TopologyWriter {
    pub(crate) fn delays_table_for(&self, source: &str) -> bool {
        self.round_trips.delayed.contains(source)
    }

    /// Whether an operator may send its records to other tasks and back.
    pub(crate) fn may_add_round_trip(&self, operator: &Arc<str>) -> bool {
        self.round_trips.requested.borrow_mut().insert(operator.clone());
        !self.round_trips.declined.contains(operator)
    }
}

struct Trial {
    result: Attempt,
    requested: BTreeSet<Arc<str>>,
    /// The number of errors and of hazards. Accepted risks count too, because a round trip must not make them worse.
    faults: (usize, usize),
}

type Build<'a> = &'a dyn Fn(RoundTrips) -> Attempt;

/// Builds the topology with all the delays that remove a hazard.
fn attempt(build: Build<'_>, declined: &BTreeSet<Arc<str>>) -> Trial {
    let mut delayed = BTreeSet::new();
    loop {
        let requested = Rc::new(RefCell::new(BTreeSet::new()));
        let result = build(RoundTrips {
            delayed: delayed.clone(),
            declined: declined.clone(),
            requested: requested.clone(),
        });
        let (requested, count) = (requested.take(), delayed.len());
        delayed.extend(result.hazards.iter().filter_map(|hazard| hazard.delay.clone()));
        if delayed.len() == count {
            let hazards = result.hazards.iter().filter(|hazard| !hazard.is_tolerated());
            let faults = (result.violations, hazards.count());
            return Trial {
                result,
                requested,
                faults,
            };
        }
    }
}

/// Builds the topology with each round trip that adds no fault. Its results could otherwise meet records that overtake them.
pub(super) fn choose(build: Build<'_>) -> Attempt {
    let with_all = attempt(build, &BTreeSet::new());
    if with_all.requested.is_empty() || with_all.faults == (0, 0) {
        return with_all.result;
    }
    let mut declined = with_all.requested.clone();
    let mut best = attempt(build, &declined);
    if with_all.faults <= best.faults {
        return with_all.result;
    }
    for operator in with_all.requested {
        declined.remove(&operator);
        match attempt(build, &declined) {
            with_this if with_this.faults <= best.faults => best = with_this,
            _ => drop(declined.insert(operator)),
        }
    }
    best.result
}
