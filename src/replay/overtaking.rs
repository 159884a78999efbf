//! Decides which input rows may be processed in the same round. A *round* is a run of input rows that is processed
//! completely before the next round starts. A *lane* is a set of inputs of a sub-topology that are processed together.
//!
//! In a foreign-key join, records return to their task through a second lane, and the task runs its lanes one after
//! another. If two updates of a key were in one round, the first lane would process both before the second lane
//! received any response. The second update would *overtake* the first, whose result the join would discard as
//! outdated.
use rustc_hash::FxHashSet;

use super::packed::RawRow;
use crate::dsl::{internal::fnv, topology::Topology};

/// The restriction on which rows may share a round with a lane's input rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoundSharing {
    Anywhere,
    /// Each row changes only the state of its own key. Such rows may share a round if their keys are all different.
    AmongOtherKeys,
    /// Each row needs a round of its own, because the row may update a key twice. The join may then send its
    /// subscription again, and no later row may overtake that subscription. The same restriction keeps a row from
    /// overtaking the responses that time triggers, as when a row of the right table expires.
    Alone,
}

/// Returns the restriction on each lane's input rows, or `None` if time-driven work could overtake a row.
///
/// `lanes` lists the pairs of lane index and sub-topology ID, in the order in which the lanes run. `upstream[i]` lists
/// the lanes that write to lane `i`. These edges have no cycle.
pub(super) fn round_sharing_by_lane(
    topology: &Topology,
    lanes: &[(usize, u32)],
    upstream: &[Vec<usize>],
) -> Option<Vec<RoundSharing>> {
    let mut follows_time = vec![false; lanes.len()];
    for &(lane, _) in lanes {
        let acts_on_time = topology
            .plan()
            .order_plan()
            .lanes
            .get(lane)
            .is_some_and(|lane| lane.acts_on_time);
        follows_time[lane] = acts_on_time || upstream[lane].iter().any(|writer| follows_time[*writer]);
    }
    let mut sharing = vec![RoundSharing::Anywhere; lanes.len()];
    for (position, &(lane, subtopology)) in lanes.iter().enumerate().rev() {
        let count_in_subtopology =
            |lanes: &[(usize, u32)]| lanes.iter().filter(|(_, other)| *other == subtopology).count();
        let has_later_lane = count_in_subtopology(&lanes[position + 1..]) > 0;
        let is_independent = topology
            .plan()
            .order_plan()
            .lanes
            .get(lane)
            .is_some_and(|lane| lane.is_independent);
        if (!has_later_lane || is_independent) && sharing[lane] == RoundSharing::Anywhere {
            continue;
        }
        let planned = topology
            .plan()
            .order_plan()
            .lanes
            .get(lane)
            .filter(|lane| !lane.acts_on_time)?;
        if sharing[lane] == RoundSharing::Anywhere {
            let is_timed = lanes.iter().any(|(n, other)| *other == subtopology && follows_time[*n]);
            sharing[lane] = match planned.is_separate && count_in_subtopology(lanes) == 2 && !is_timed {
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
    pub(super) is_closed: bool,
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
