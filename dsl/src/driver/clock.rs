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
    engine::{DueUntil, ProcessError, SourceIndex, Stamp, TaskGraph, TopicRef, lane_steps},
    topology::{Lane, Topology},
};

/// The topic number in the stamps of all events, so that only their sequence breaks ties.
const EVENT_TOPIC: usize = 511;

/// The order of looped-back records. A task waits for upstream lanes, and takes equal stamps by input, then by writer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    stamp: Stamp,
    /// Counts the passes through the lanes. As in a replay, a record for an upstream lane waits for the next pass. Only
    /// the recheck of a foreign-key join takes that direction through an internal topic.
    pass: u64,
    /// The number of lanes in `DriverClock::lanes` up to and including the reader.
    lanes: usize,
    input: Option<usize>,
    writer: Option<u16>,
    sequence: u64,
}

/// The parts of a [`Position`] that are fixed for a source.
struct Source {
    lane: Option<usize>,
    is_internal: bool,
    lanes: usize,
    input: Option<usize>,
    /// The number of each lane as a writer of the topic.
    writers: Vec<Option<u16>>,
}

pub(super) struct DriverClock {
    sources: Vec<Source>,
    /// All lanes, upstream first.
    lanes: Vec<usize>,
    held: RefCell<BTreeMap<Position, (SourceIndex, Box<QueuedRecord>)>>,
    /// The position of the record that was released last, until no record is held.
    current: Cell<Option<Position>>,
    sequence: Cell<u64>,
    time: Cell<i64>,
    events: Cell<i64>,
}

impl DriverClock {
    /// Creates the clock, or returns `None` if the topology has nothing to order.
    pub(super) fn for_topology(topology: &Topology, graph: &TaskGraph) -> Option<Self> {
        let plan = topology.plan().order_plan();
        let upstream = |lane: &Lane| {
            let writers = plan.writers.iter().filter(|writer| lane.topics.contains(&writer.topic));
            Vec::from_iter(writers.flat_map(|writer| &writer.lanes).map(|lane| (*lane, true)))
        };
        let lanes = lane_steps(&Vec::from_iter(plan.lanes.iter().map(upstream))).0.concat();
        let source = |topic: &TopicRef| {
            let lane = plan.lane_of(topic);
            let reader = lanes.iter().position(|other| Some(*other) == lane);
            let writer = |lane| plan.writers_of(topic).find(|(_, writer)| writer.lanes.contains(&lane));
            Source {
                lane,
                is_internal: matches!(topic, TopicRef::Internal(_)),
                lanes: reader.map_or(lanes.len(), |index| index + 1),
                input: plan.position_in_lane(topic),
                writers: (0..lanes.len()).map(|lane| Some(writer(lane)?.0)).collect(),
            }
        };
        let sources = graph.sources().iter().map(source).collect();
        (!lanes.is_empty()).then(|| Self {
            sources,
            lanes,
            held: RefCell::default(),
            current: Cell::new(None),
            sequence: Cell::new(0),
            time: Cell::new(-1),
            events: Cell::new(0),
        })
    }

    pub(super) fn lane(&self, source: SourceIndex) -> Option<usize> {
        self.sources.get(source.0 as usize)?.lane
    }

    pub(super) fn hold(&self, source: SourceIndex, record: Box<QueuedRecord>) {
        let reader = &self.sources[source.0 as usize];
        let writer = reader.writers.get(record.lane).copied().flatten();
        let returns = |from: Position| reader.is_internal && writer.is_none() && reader.lanes <= from.lanes;
        let position = Position {
            stamp: record.stamp,
            pass: self
                .current
                .get()
                .map_or(0, |from| from.pass + u64::from(returns(from))),
            lanes: reader.lanes,
            input: reader.input,
            writer,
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
        let ends_pass = self.current.get().is_some_and(|current| current.pass < next.pass);
        let lanes = if ends_pass {
            &self.lanes
        } else {
            &self.lanes[..next.lanes]
        };
        for lane in lanes {
            let reader = self.lane(*source).filter(|_| Some(lane) == lanes.last());
            if step(Some(*lane), next.stamp, reader)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn pop(&self) -> Option<(SourceIndex, Box<QueuedRecord>)> {
        let (position, record) = self.held.borrow_mut().pop_first().unzip();
        self.current.set(position);
        record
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
