//! Decides which rows may share a round if records return to their task, as in a foreign-key join. The module `rounds`
//! defines rounds and lanes.
//!
//! Such a task runs its lanes one after another. A row in an earlier lane would overtake the rows that the later lane has
//! yet to process, and the join would discard their results as outdated.
use rustc_hash::FxHashSet;

use super::packed::RawRow;
use crate::dsl::{engine::Topology, fnv};

/// The restriction on which rows may share a round with a lane's input rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoundSharing {
    Anywhere,
    /// The rows change only the state of their own key, so they may overtake rows of this kind that have other keys.
    AmongOtherKeys,
    /// Each row needs its own round, because it may update a key twice. The join can then repeat its subscription,
    /// which no later row may overtake.
    Alone,
}

/// Returns the restriction on each lane's input rows, or `None` if time-driven work could overtake a row.
///
/// `lanes` has each lane with its sub-topology, in the order in which they run. `upstream` lists the lanes that write
/// to each lane, and has no cycle.
pub(super) fn round_sharing_by_lane(
    topology: &Topology,
    lanes: &[(usize, u32)],
    upstream: &[Vec<usize>],
) -> Option<Vec<RoundSharing>> {
    let mut sharing = vec![RoundSharing::Anywhere; lanes.len()];
    for (position, &(lane, subtopology)) in lanes.iter().enumerate().rev() {
        let siblings = |lanes: &[(usize, u32)]| lanes.iter().filter(|(_, other)| *other == subtopology).count();
        let is_ahead = siblings(&lanes[position + 1..]) > 0;
        if !is_ahead && sharing[lane] == RoundSharing::Anywhere {
            continue;
        }
        let planned = topology
            .order_plan()
            .lanes
            .get(lane)
            .filter(|lane| !lane.acts_on_time)?;
        if sharing[lane] == RoundSharing::Anywhere {
            sharing[lane] = match planned.is_separate && siblings(lanes) == 2 {
                true => RoundSharing::AmongOtherKeys,
                false => RoundSharing::Alone,
            };
        }
        upstream[lane]
            .iter()
            .for_each(|writer| sharing[*writer] = RoundSharing::Alone);
    }
    Some(sharing)
}

/// The maximum number of key hashes, which bounds their memory in a long round.
const MAX_KEYS: usize = 400_000;

/// The key hashes of the current round's `AmongOtherKeys` rows.
#[derive(Default)]
pub(super) struct RoundKeys {
    hashes: FxHashSet<u64>,
    is_closed: bool,
}

impl RoundKeys {
    /// Returns whether a row may be added to the round, which has `rows` rows so far.
    #[inline]
    pub(super) fn admit(&mut self, row: RawRow<'_>, round_sharing: RoundSharing, rows: usize) -> bool {
        match round_sharing {
            RoundSharing::Anywhere => !self.is_closed,
            RoundSharing::Alone => {
                self.is_closed = true;
                rows == 0
            }
            RoundSharing::AmongOtherKeys => {
                let hash = fnv::extend(fnv::EMPTY, row.record().key.unwrap_or_default().iter().copied());
                rows < MAX_KEYS && self.hashes.len() == rows && self.hashes.insert(hash)
            }
        }
    }
}
