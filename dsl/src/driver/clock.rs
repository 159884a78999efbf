//! The clock of an ordered topology in the driver, which stamps input records in the order in which they are piped.
//!
//! A *stamp* is a position in the time order: a time and a *tie-breaker*. A *lane* is a group of inputs
//! that are processed in stamp order. *Due work* is work that time triggers, such as closing a window. An *event* is a
//! piped record or an explicit advance of stream time. `engine/schedule.rs` has the layout of a stamp.
use std::cell::Cell;

use crate::{
    engine::{SourceIndex, TaskGraph},
    topology::Topology,
};

/// The lowest tie-breaker (the low 64 bits of a stamp) of an input record. It is above that of any due work.
const MIN_TIE_BREAKER: u64 = 1 << 63;

pub(super) struct DriverClock {
    /// The lane of each source, if it has one.
    lanes: Vec<Option<usize>>,
    time: Cell<i64>,
    events: Cell<u64>,
}

impl DriverClock {
    /// Creates the clock, or returns `None` if no operator follows it.
    pub(super) fn for_topology(topology: &Topology, graph: &TaskGraph) -> Option<Self> {
        let lanes = graph.sources().iter().map(|topic| topology.order_plan().lane_of(topic));
        graph.has_schedule(None).then(|| Self {
            lanes: lanes.collect(),
            time: Cell::new(-1),
            events: Cell::new(0),
        })
    }

    pub(super) fn lane(&self, source: SourceIndex) -> Option<usize> {
        *self.lanes.get(source.0 as usize)?
    }

    /// Returns the stamp of the last event.
    pub(super) fn stamp(&self) -> u128 {
        u128::try_from(self.time.get()).map_or(0, |time| (time << 64) | u128::from(MIN_TIE_BREAKER | self.events.get()))
    }

    /// Counts an event, and advances the clock to its time.
    pub(super) fn advance(&self, time: i64) {
        self.time.update(|known| known.max(time));
        self.events.update(|events| events + 1);
    }
}
