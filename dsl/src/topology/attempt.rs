//! The outcome of one way to write the logical graph. An exact topology compares several, to choose the topics it adds.
use super::{
    BuildError, Builder, Topology, TopologyWriter,
    analysis::{Checked, order_needs::unstated_bounds},
    group,
    hazard::Faults,
};

/// A graph with its violations and hazards. Only the chosen one becomes a topology.
pub(crate) struct Attempt {
    pub(super) writer: TopologyWriter,
    pub(super) faults: Faults,
    checked: Checked,
}

impl Attempt {
    pub(super) fn new(writer: TopologyWriter, checked: Checked) -> Self {
        Self {
            faults: writer.faults(),
            writer,
            checked,
        }
    }

    /// Returns the topology, or else the violations of the builder and then the errors of the graph.
    pub(crate) fn into_result(self, builder: &Builder) -> Result<Topology, BuildError> {
        let mut violations = builder.all_violations(&self.writer.sites);
        violations.extend(self.writer.violations.iter().cloned());
        violations.extend(self.writer.hazard_errors());
        violations.extend(unstated_bounds(builder, &self.writer));
        // One call can need the same serde for a topic and for a store.
        violations.dedup();
        match violations.is_empty() {
            true => Ok(group::topology(self.writer, self.checked, builder.names.clone())),
            false => Err(BuildError { violations }),
        }
    }
}
