//! The outcome of one way to write the logical graph. An exact topology compares several, to choose the topics it adds.
use std::{collections::HashMap, sync::Arc};

use super::{BuildError, Builder, CallSite, Hazard, Topology, TopologyWriter, Violation, hazard::Faults};

pub(crate) struct Attempt {
    /// `None` if there are errors.
    pub(super) topology: Option<Topology>,
    /// The violations, followed by the hazards that are errors.
    pub(super) errors: Vec<Violation>,
    pub(super) faults: Faults,
    /// All hazards, also the accepted ones.
    pub(super) hazards: Vec<Hazard>,
    sites: HashMap<Arc<str>, CallSite>,
}

impl Attempt {
    pub(super) fn of(writer: &TopologyWriter) -> Self {
        Self {
            topology: None,
            errors: writer
                .violations
                .iter()
                .cloned()
                .chain(writer.hazard_errors())
                .collect(),
            faults: writer.faults(),
            hazards: writer.hazards.clone(),
            sites: writer.sites.clone(),
        }
    }

    /// Returns the topology, or else the violations of the builder and then the errors of the graph.
    pub(crate) fn into_result(self, builder: &Builder) -> Result<Topology, BuildError> {
        let mut violations = [builder.all_violations(&self.sites), self.errors].concat();
        // One call can need the same serde for a topic and for a store.
        violations.dedup();
        self.topology
            .filter(|_| violations.is_empty())
            .ok_or(BuildError { violations })
    }
}
