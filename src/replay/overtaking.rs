//! Decides which rows may share a round if records return to their task, as in a foreign-key join.
//!
//! Such a task runs its lanes one after another. A row in an earlier lane would overtake the rows that the later lane has
//! yet to process, and the join would discard their results as outdated.
use rustc_hash::FxHashSet;

use super::packed::RawRow;
use crate::dsl::{engine::Topology, fnv};

/// Where in a round the rows of a lane may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Anywhere,
    /// They change only the state of their key, so they may overtake such rows with other keys.
    AmongOtherKeys,
    /// One of them may update a key twice. The join can then repeat its subscription, which no later row may overtake.
    Alone,
}

/// Returns the place of each lane's input rows, or `None` if due work could overtake a row.
///
/// `lanes` has each lane with its sub-topology, in the order in which they run. `upstream` is by lane, and has no cycle.
pub(super) fn places(topology: &Topology, lanes: &[(usize, u32)], upstream: &[Vec<usize>]) -> Option<Vec<Place>> {
    let mut places = vec![Place::Anywhere; lanes.len()];
    for (position, &(lane, subtopology)) in lanes.iter().enumerate().rev() {
        let siblings = |lanes: &[(usize, u32)]| lanes.iter().filter(|(_, other)| *other == subtopology).count();
        let is_ahead = siblings(&lanes[position + 1..]) > 0;
        if !is_ahead && places[lane] == Place::Anywhere {
            continue;
        }
        let planned = topology
            .order_plan()
            .lanes
            .get(lane)
            .filter(|lane| !lane.acts_on_time)?;
        if places[lane] == Place::Anywhere {
            places[lane] = match planned.is_separate && siblings(lanes) == 2 {
                true => Place::AmongOtherKeys,
                false => Place::Alone,
            };
        }
        upstream[lane].iter().for_each(|writer| places[*writer] = Place::Alone);
    }
    Some(places)
}

/// Bounds their memory in a long round.
const MAX_KEYS: usize = 400_000;

/// The hashed keys of those rows of a round whose place is among other keys.
#[derive(Default)]
pub(super) struct Keys {
    hashes: FxHashSet<u64>,
    is_closed: bool,
}

impl Keys {
    /// Returns whether a row may follow the `rows` that the round has.
    #[inline]
    pub(super) fn admit(&mut self, row: RawRow<'_>, place: Place, rows: usize) -> bool {
        match place {
            Place::Anywhere => !self.is_closed,
            Place::Alone => {
                self.is_closed = true;
                rows == 0
            }
            Place::AmongOtherKeys => {
                let hash = fnv::extend(fnv::EMPTY, row.record().key.unwrap_or_default().iter().copied());
                rows < MAX_KEYS && self.hashes.len() == rows && self.hashes.insert(hash)
            }
        }
    }
}
