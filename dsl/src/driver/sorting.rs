//! Sorts the piped records of a topology with `Consumed::sort_within`, and holds the fast ones (`engine/pace.rs`).
//!
//! As in an application, the records of all sources wait until no sorted source can deliver an earlier one. Other
//! sources are not waited for.
use std::collections::BTreeMap;

use super::queues::QueuedRecord;
use crate::{
    engine::{SourceIndex, TaskGraph, pace::Pace},
    topology::Topology,
    window::whole_millis,
};

struct Source {
    /// Zero if the source is not sorted.
    bound_ms: i64,
    /// Also true for a bound of zero.
    is_sorted: bool,
    /// Breaks ties between sources.
    rank: Option<usize>,
    pace: Option<Pace>,
    /// The highest timestamp, without and with the fast records.
    newest_ms: i64,
    highest_ms: i64,
    /// No later record of a sorted source is processed before this time.
    complete_ms: i64,
    /// The wall-clock time of its last record.
    active_ms: i64,
}

/// A record with its source and its extracted timestamp.
type Held = (SourceIndex, QueuedRecord, i64);
/// A time, a source rank and an offset.
type Position = (i64, Option<usize>, i64);

pub(super) struct Sorting {
    sources: Vec<Source>,
    held: BTreeMap<Position, Held>,
    /// The fast records of sources without a bound, until the input has reached their time.
    fast: BTreeMap<Position, Held>,
    /// The highest time and rank that have left `held`.
    released: (i64, Option<usize>),
    /// The number of records that came too late to be sorted.
    pub(super) late_records: u64,
}

impl Source {
    fn reach(&mut self, time: i64) {
        self.newest_ms = self.newest_ms.max(time);
        self.complete_ms = self.complete_ms.max(self.newest_ms.saturating_sub(self.bound_ms));
    }
}

impl Sorting {
    /// Returns `None` if no source can hold a record.
    pub(super) fn for_topology(topology: &Topology, graph: &TaskGraph, wall_ms: i64) -> Option<Self> {
        let plan = topology.plan().order_plan();
        let source = |topic| Source {
            bound_ms: plan.sort_bound(topic).map_or(0, whole_millis),
            is_sorted: plan.sort_bound(topic).is_some(),
            rank: plan.sources.iter().position(|source| source == topic),
            pace: (plan.timing(topic).is_some_and(|own| own.holds_fast_records) && plan.lane_of(topic).is_some())
                .then(|| Pace::new(plan.sort_bound(topic).is_some_and(|bound| !bound.is_zero()))),
            newest_ms: -1,
            highest_ms: -1,
            complete_ms: -1,
            active_ms: wall_ms,
        };
        let sources = Vec::from_iter(graph.sources().iter().map(source));
        (sources.iter().any(|source| source.is_sorted || source.pace.is_some())).then(|| Self {
            sources,
            held: BTreeMap::new(),
            fast: BTreeMap::new(),
            released: (-1, None),
            late_records: 0,
        })
    }

    /// Returns the highest timestamp that was piped to a source, or -1.
    pub(super) fn newest_ms(&self, source: SourceIndex) -> i64 {
        self.sources[source.0 as usize].highest_ms
    }

    pub(super) fn hold(&mut self, index: SourceIndex, record: QueuedRecord, timestamp: i64, wall_ms: i64) {
        let source = &mut self.sources[index.0 as usize];
        (source.highest_ms, source.active_ms) = (source.highest_ms.max(timestamp), wall_ms);
        // A record that is piped without a timestamp gets the wall clock, which most tests leave behind their event times.
        let kafka_timestamp = if record.timestamp == wall_ms {
            -1
        } else {
            record.timestamp
        };
        let pace = source
            .pace
            .as_mut()
            .filter(|_| timestamp >= 0 && record.value.is_some());
        let is_fast = pace.is_some_and(|pace| pace.observe(record.offset, timestamp, kafka_timestamp));
        if is_fast && timestamp > source.newest_ms.max(source.complete_ms).max(self.released.0) {
            let waiting = if source.bound_ms > 0 {
                &mut self.held
            } else {
                &mut self.fast
            };
            waiting.insert((timestamp, source.rank, record.offset), (index, record, timestamp));
            if let Some(reached_ms) = source.pace.and_then(|pace| pace.reached_ms(kafka_timestamp)) {
                source.reach(reached_ms);
                self.release_fast(reached_ms);
            }
            return;
        }
        let is_cleared = source.pace.is_some_and(|pace| pace.clears_first());
        source.reach(if is_cleared { source.highest_ms } else { timestamp });
        let has_lost_tie = source.bound_ms > 0 && timestamp == self.released.0 && source.rank < self.released.1;
        self.late_records +=
            u64::from(source.is_sorted && timestamp >= 0 && (timestamp < source.complete_ms || has_lost_tie));
        let position = (timestamp.max(source.complete_ms), source.rank, record.offset);
        self.held.insert(position, (index, record, timestamp));
        self.release_fast(timestamp);
    }

    fn release_fast(&mut self, time: i64) {
        let due = self.fast.extract_if(..=(time, Some(usize::MAX), i64::MAX), |_, _| true);
        for (position, held) in due {
            let source = &mut self.sources[held.0.0 as usize];
            source.complete_ms = source.complete_ms.max(position.0);
            self.held.insert(position, held);
        }
    }

    /// Stops waiting for records up to `time` on the sources that have been idle for their bound at `wall_ms`. The default is the
    /// highest timestamp that is not ahead of the wall clock, which is at least `today_ms`.
    pub(super) fn complete(&mut self, time: Option<i64>, wall_ms: i64, today_ms: i64) {
        self.release_fast(time.unwrap_or(wall_ms));
        let times = self.sources.iter().map(|source| source.newest_ms);
        let times = times.chain(self.held.keys().map(|(time, ..)| *time));
        let newest = times.filter(|time| *time <= wall_ms.max(today_ms)).max();
        let time = time.or(newest).unwrap_or(-1);
        for source in &mut self.sources {
            if source.bound_ms > 0 && wall_ms >= source.active_ms.saturating_add(source.bound_ms) {
                source.complete_ms = source.complete_ms.max(time);
            }
        }
    }

    /// Removes the next record that need not wait any longer. Returns it with the time of its place in the order.
    pub(super) fn pop(&mut self) -> Option<(i64, Held)> {
        let first = self.held.first_entry()?;
        let (time, rank, _) = *first.key();
        // A source that was declared earlier can still deliver a record with the time of its own watermark.
        let is_past = |source: &Source| {
            let is_open = source.rank < rank && source.complete_ms == source.newest_ms.saturating_sub(source.bound_ms);
            source.bound_ms == 0 || time < source.complete_ms || (time == source.complete_ms && !is_open)
        };
        (time < 0 || self.sources.iter().all(is_past)).then(|| {
            self.released = self.released.max((time, rank));
            (time, first.remove())
        })
    }
}
