//! The clock of an ordered topology in the driver, which stamps input records in the order in which they are piped.
//! It also holds the records that the topology writes to itself, and releases them in the order of an application.
//!
//! A *lane* is a group of inputs that are processed in [`Stamp`] order. *Due work* is work that time triggers, such as
//! closing a window. An *event* is a piped record or an explicit advance of stream time.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use super::queues::QueuedRecord;
use crate::{
    engine::{DueUntil, ProcessError, SourceIndex, Stamp, TaskGraph, TopicRef},
    topology::Topology,
};

/// The topic number in the stamps of all events, so that only their sequence breaks ties.
const EVENT_TOPIC: usize = 511;

/// The order of looped-back records. A task waits for upstream lanes, and takes equal stamps by input, then by writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    stamp: Stamp,
    /// The number of lanes in `DriverClock::lanes` up to and including the reader.
    lanes: usize,
    input: Option<usize>,
    writer: Option<u16>,
    sequence: u64,
}

pub(super) struct DriverClock {
    topology: Topology,
    /// The topic of each source, and its lane if it has one.
    sources: Vec<(TopicRef, Option<usize>)>,
    /// All lanes, upstream first.
    lanes: Vec<usize>,
    held: RefCell<BTreeMap<Position, (SourceIndex, Box<QueuedRecord>)>>,
    sequence: Cell<u64>,
    time: Cell<i64>,
    events: Cell<i64>,
}

impl DriverClock {
    /// Creates the clock, or returns `None` if the topology has nothing to order.
    pub(super) fn for_topology(topology: &Topology, graph: &TaskGraph) -> Option<Self> {
        let plan = topology.order_plan();
        let sources = graph.sources().iter().map(|topic| (topic.clone(), plan.lane_of(topic)));
        (!plan.lanes.is_empty()).then(|| Self {
            topology: topology.clone(),
            sources: sources.collect(),
            lanes: plan.lanes_upstream_first(),
            held: RefCell::default(),
            sequence: Cell::new(0),
            time: Cell::new(-1),
            events: Cell::new(0),
        })
    }

    pub(super) fn lane(&self, source: SourceIndex) -> Option<usize> {
        self.sources.get(source.0 as usize)?.1
    }

    pub(super) fn hold(&self, source: SourceIndex, record: Box<QueuedRecord>) {
        let (plan, (topic, lane)) = (self.topology.order_plan(), &self.sources[source.0 as usize]);
        let reader = self.lanes.iter().position(|other| Some(*other) == *lane);
        let writer = plan
            .writers_of(topic)
            .find(|(_, writer)| writer.lanes.contains(&record.lane));
        let position = Position {
            stamp: record.stamp,
            lanes: reader.map_or(self.lanes.len(), |index| index + 1),
            input: plan.sources.iter().position(|other| other == topic),
            writer: writer.map(|(number, _)| number),
            sequence: self.sequence.replace(self.sequence.get() + 1),
        };
        self.held.borrow_mut().insert(position, (source, record));
    }

    /// Runs the earliest due work that precedes the next record, and returns true. Otherwise enters that record's stamp.
    /// Held records precede the record that is being piped into the lane `piped`.
    pub(super) fn run_due_or_enter(&self, graph: &TaskGraph, piped: Option<usize>) -> Result<bool, Box<ProcessError>> {
        let step = |lane, limit, reader: Option<usize>| {
            let record = reader.map(|reader| (limit, reader));
            graph.run_due_or_enter(Some(DueUntil { lane, limit }), record, &mut || true)
        };
        let held = self.held.borrow();
        let Some((next, (source, _))) = held.first_key_value() else {
            return step(None, self.stamp(), piped);
        };
        let lanes = &self.lanes[..next.lanes];
        for lane in lanes {
            let reader = self.lane(*source).filter(|_| Some(lane) == lanes.last());
            if step(Some(*lane), next.stamp, reader)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn pop(&self) -> Option<(SourceIndex, Box<QueuedRecord>)> {
        Some(self.held.borrow_mut().pop_first()?.1)
    }

    /// Returns the stamp of the last event.
    fn stamp(&self) -> Stamp {
        match self.time.get() {
            ..0 => Stamp::default(),
            time => Stamp::new(time, Stamp::origin(EVENT_TOPIC, 0), self.events.get()),
        }
    }

    /// Counts an event, and advances the clock to its time.
    pub(super) fn advance(&self, time: i64) {
        self.time.update(|known| known.max(time));
        self.events.update(|events| events + 1);
    }
}
