//! Saves and restores the clocks and emit positions of a task's operators. A *clock* is the event time that an operator
//! has reached, and its *emit position* is the point up to which it has emitted final results.
//!
//! Both are saved in two places. The copy in the offset metadata matches the committed offsets exactly, and Kafka
//! Streams and earlier releases read it. The *logged* copy, in each store's changelog, survives when offsets are reset
//! or the inputs change. Neither copy is ever ahead of the committed output, so a task restores the later copy.

use std::collections::BTreeMap;

use crate::{
    dsl::internal::{SavedClock, TaskGraph, fnv::hash32, repeats},
    error::{Error, ErrorKind, Result},
    state::{StateError, internal::StoreIndex},
    task::{
        committed::LoggedStore,
        format::{
            CommittedMetadata,
            metadata::{OperatorValues, take},
        },
        input::Input,
    },
};

/// The format version, which is the first byte of logged clocks. Then follow `rewound(8)` and, for each `SavedClock`,
/// `hash of ID(4) newest(8) now(8) next(8) rows(8)`. Sizes are in bytes.
const FORMAT: u8 = 1;
/// While a task is processing, unchanged clocks are logged again at this interval, before compaction can remove them.
const REFRESH_INTERVAL_MS: i64 = 3_600_000;

/// The clocks in the changelogs of a task.
#[derive(Default)]
pub(crate) struct ClockLog {
    /// The encoded clocks that were last written to each store's changelog.
    logged: BTreeMap<StoreIndex, Vec<u8>>,
    refreshed_ms: i64,
    /// Whether the task has done work that may have changed the clocks since they were logged.
    may_have_changed: bool,
}

impl ClockLog {
    pub(crate) fn read(graph: &TaskGraph, stores: &[LoggedStore]) -> Result<Self> {
        let mut log = Self::default();
        for store in stores.iter().filter(|store| clocks_of(graph, store).next().is_some()) {
            let bytes = graph
                .state()
                .logged_clocks(&store.name)
                .map_err(|e| clock_error("read", e))?;
            if !bytes.is_empty() && decode(&bytes).is_none() {
                repeats::warn(
                    "the clocks in a changelog are unreadable, so final results may be repeated; a mirror must copy headers \
                     unchanged, with ByteArrayConverter as its header.converter",
                    store.changelog.to_string(),
                );
            }
            log.logged.insert(store.store, bytes);
        }
        // The changelog of a store from an earlier release has no clocks. Log them without waiting for a record.
        log.may_have_changed = log.logged.values().any(Vec::is_empty);
        Ok(log)
    }

    pub(super) fn record_work(&mut self, has_worked: bool) {
        self.may_have_changed |= has_worked;
    }

    /// Writes the clocks that have changed to the changelogs. Returns whether there were any.
    pub(super) fn write(
        &mut self,
        graph: &TaskGraph,
        stores: &[LoggedStore],
        rewound: Option<i64>,
        wall_ms: i64,
    ) -> Result<bool> {
        if !std::mem::take(&mut self.may_have_changed) {
            return Ok(false);
        }
        let is_refresh_due = wall_ms.saturating_sub(self.refreshed_ms) >= REFRESH_INTERVAL_MS;
        if is_refresh_due {
            self.refreshed_ms = wall_ms;
        }
        let mut has_written = false;
        for store in stores {
            let Some(logged) = self.logged.get_mut(&store.store) else {
                continue;
            };
            // An operator that has seen no record leaves its changelog empty.
            let newest = clocks_of(graph, store).map(|(_, clock)| clock.newest).max();
            let Some(newest) = newest.filter(|newest| *newest >= 0) else {
                continue;
            };
            let bytes = encode(rewound, clocks_of(graph, store));
            if is_refresh_due || bytes != *logged {
                let written = graph.state().log_clocks(store.store, &bytes, newest.min(wall_ms));
                written.map_err(|e| clock_error("written", e))?;
                (*logged, has_written) = (bytes, true);
            }
        }
        Ok(has_written)
    }

    /// Returns the logged clocks by the hash of their ID. `rewound` is the `rewind_stream_time` value in the offset
    /// metadata, if any. Clocks that were logged before that rewind are ignored.
    fn clocks(&mut self, rewound: Option<i64>) -> BTreeMap<u32, SavedClock> {
        let mut all = BTreeMap::new();
        for (logged_rewound, clocks) in self.logged.values().filter_map(|bytes| decode(bytes)) {
            match rewound.is_some_and(|to| to != logged_rewound) {
                true => self.may_have_changed = true,
                false => all.extend(clocks),
            }
        }
        all
    }
}

/// Returns the clocks to log for a store. The clock of timers and TTL is left out. They delete each row after handling
/// it, so they repeat nothing even if their clock is lost. Logging that clock would also do harm: if input is
/// reprocessed, the clock would be ahead of the input, and timers would fire before the records that cancel them.
fn clocks_of<'a>(graph: &'a TaskGraph, store: &'a LoggedStore) -> impl Iterator<Item = (&'a str, SavedClock)> {
    let belongs_to_store = |id: &str| {
        id.rsplit_once('/')
            .is_some_and(|(name, suffix)| *name == *store.name && suffix != "deadlines")
    };
    graph
        .clocks()
        .saved_clocks()
        .filter(move |(id, _)| belongs_to_store(id))
}

fn encode<'a>(rewound: Option<i64>, clocks: impl Iterator<Item = (&'a str, SavedClock)>) -> Vec<u8> {
    let mut bytes = [&[FORMAT][..], &rewound.unwrap_or(-1).to_be_bytes()].concat();
    for (id, clock) in clocks {
        bytes.extend(hash32(id.as_bytes()).to_be_bytes());
        bytes.extend(
            [clock.newest, clock.now, clock.next, clock.rows]
                .map(i64::to_be_bytes)
                .as_flattened(),
        );
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<(i64, Vec<(u32, SavedClock)>)> {
    let rest = &mut bytes.strip_prefix(&[FORMAT])?;
    let read_i64 = |rest: &mut &[u8]| take(rest).map(i64::from_be_bytes);
    let (rewound, mut clocks) = (read_i64(rest)?, Vec::new());
    while !rest.is_empty() {
        let hash = u32::from_be_bytes(take(rest)?);
        let (newest, now, next, rows) = (read_i64(rest)?, read_i64(rest)?, read_i64(rest)?, read_i64(rest)?);
        clocks.push((
            hash,
            SavedClock {
                newest,
                now,
                stamp: None,
                next,
                rows,
            },
        ));
    }
    Some((rewound, clocks))
}

fn clock_error(verb: &str, error: StateError) -> Error {
    Error::new(
        ErrorKind::State,
        format!("the clocks of the operators cannot be {verb}"),
    )
    .caused_by(error)
}

/// Restores the stream time, emit positions and clocks of a task that was just built.
pub(super) fn restore(graph: &TaskGraph, inputs: &[Input], log: &mut ClockLog) {
    let (mut source_times, mut committed) = (vec![-1; graph.sources().len()], OperatorValues::default());
    for input in inputs {
        committed.merge(&input.metadata().operators);
        graph.set_stream_time(input.buffer().partition_time());
        if let Some(time) = source_times.get_mut(input.buffer().source().0 as usize) {
            *time = input.buffer().partition_time().max(*time);
        }
    }
    let value =
        |(name, _): (String, i64)| CommittedMetadata::value_of(&committed.named, &name).map(|value| (name, value));
    let positions: Vec<(String, i64)> = graph.processor_metadata().into_iter().filter_map(value).collect();
    graph.restore_processor_metadata(&positions);
    graph.restore_marks(&committed.named, &source_times);
    let logged = log.clocks(inputs.iter().find_map(|input| input.metadata().work.rewound));
    let may_be_stale = inputs.iter().any(is_committed_without_clocks);
    graph
        .clocks()
        .restore_clocks(committed.clocks.stream_time, &source_times, &|id, estimate| {
            let clock = match logged.get(&hash32(id.as_bytes())) {
                Some(&logged) => {
                    let next = estimate.next;
                    later_clock(committed.clocks.get(id, SavedClock { next, ..logged }), logged)
                }
                None => committed.clocks.get(id, estimate),
            };
            if may_be_stale {
                later_clock(clock, estimate)
            } else {
                clock
            }
        });
}

/// Returns whether the offset was committed by a program that processes records without saving clocks. Kafka Streams
/// even recommits the stale clocks that it has read.
fn is_committed_without_clocks(input: &Input) -> bool {
    let (metadata, offset) = (input.metadata(), input.committed_offset());
    let is_from_millstream =
        metadata.lineage.is_some() || metadata.lineages().any(|(_, own)| Some(own.offset) == offset);
    metadata.partition_time.is_some() && !is_from_millstream
}

fn later_clock(clock: SavedClock, other: SavedClock) -> SavedClock {
    let (next, rows) = (clock.next, clock.rows).max((other.next, other.rows));
    SavedClock {
        newest: clock.newest.max(other.newest),
        now: clock.now.max(other.now),
        stamp: clock.stamp,
        next,
        rows,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_logged_clocks_never_changes() {
        let clock = SavedClock {
            newest: 2,
            now: 3,
            stamp: None,
            next: 4,
            rows: 5,
        };
        let bytes = encode(Some(1), [("foobar", clock)].into_iter());
        let numbers = [2_i64, 3, 4, 5].map(i64::to_be_bytes);
        assert_eq!(
            bytes,
            [&b"\x01\0\0\0\0\0\0\0\x01\xbf\x9c\xf9\x68"[..], numbers.as_flattened()].concat()
        );
        assert_eq!(decode(&bytes), Some((1, vec![(0xbf9c_f968, clock)])));
        assert!((0..bytes.len()).all(|length| length == 9 || decode(&bytes[..length]).is_none()));
    }
}
