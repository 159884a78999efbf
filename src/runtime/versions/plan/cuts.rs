//! Finds where the results of an output pass from the old to the new version.
use serde::{Deserialize, Serialize};

use super::{
    Plan, Planner, Verdict,
    difference::{Change, Delay, Difference},
};
use crate::{
    dsl::internal::paths::{Hold, HoldKind, Shape},
    runtime::versions::service::{InDoubt, Switch},
    task::order::version::Withheld,
};

/// The new version writes the results after this clock, and those after this timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub clock: i64,
    pub timestamp: i64,
    /// Set for a join or a TTL, whose output mixes immediate and delayed results.
    #[serde(default)]
    pub delayed: Option<Delayed>,
    /// For the updates of windows: an earlier version has written the final results that would be due up to this clock.
    #[serde(default)]
    pub closed_until: Option<i64>,
}

/// Where the delayed results of an output change hands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delayed {
    /// The old version has written those that are due in the new one up to this clock.
    pub until: i64,
    /// It has released the records or rows up to this timestamp.
    pub released: i64,
    /// The distances of the results that it writes at once. The timestamp of the cut does not apply to those.
    pub immediate: Option<(i64, i64)>,
    /// Whether each is an expiry, which must not follow a later update of its key.
    pub expires: bool,
}

impl Cut {
    /// Returns the cut of an output whose results are due at the same time in both versions.
    pub(in crate::runtime::versions) fn common(switch: &Switch) -> Self {
        let repeated_from = switch.in_doubt_from.filter(|_| switch.force == Some(InDoubt::Repeat));
        Self {
            clock: repeated_from.map_or(switch.clock, |from| from - 1),
            timestamp: i64::MAX,
            delayed: None,
            closed_until: None,
        }
    }

    /// Whether a withheld result belongs to the new version.
    pub(in crate::runtime::versions) fn includes(&self, result: &Withheld<'_>, distance: Option<i64>) -> bool {
        let is_immediate = |(first, last)| distance.is_none_or(|distance| (first..=last).contains(&distance));
        let is_written = self
            .delayed
            .and_then(|delayed| delayed.immediate)
            .is_some_and(is_immediate);
        result.clock > self.clock || (result.timestamp > self.timestamp && !is_written)
    }

    /// Returns the clock up to which the new version must withhold results.
    pub fn written_until(&self) -> i64 {
        (self.delayed.map(|delayed| delayed.until).or(self.closed_until)).unwrap_or(self.clock)
    }

    /// No result up to this clock belongs to the new version, because none is due before its timestamp.
    pub(in crate::runtime::versions) fn earliest(self) -> i64 {
        self.clock.min(self.timestamp)
    }
}

/// Adds the cut of an output that is no table, or the finding that it has none.
pub(super) fn cut(planner: &Planner<'_>, plan: &mut Plan, output: &str, difference: &Difference<'_>) {
    let (switch, common, (before, after)) = (planner.switch, Cut::common(planner.switch), difference.held_ms);
    // The old version may still be passing the results that its own predecessor has written.
    let written = (planner.old.written_until.get(output)).map_or(common.clock, |clock| common.clock.max(*clock));
    let cut = match difference.delay {
        Delay::Added => return,
        Delay::Absent => Ok(Cut {
            closed_until: Some(written).filter(|written| *written > common.clock),
            ..common
        }),
        Delay::Chosen => {
            let reason = "it merges the same results with different delays; if a changed function sends a key through another \
                delay, its results near the switch may be repeated or missing";
            plan.add(output, Verdict::InDoubt(after), reason.to_owned());
            Ok(Cut {
                clock: written,
                ..common
            })
        }
        // An output that only withholds records of its hold cannot pass that on to a cut of all results.
        Delay::Equal(_) if written == common.clock || !planner.old.released.contains_key(output) => Ok(Cut {
            clock: written,
            ..common
        }),
        Delay::Equal(change) | Delay::Changed(change) => {
            let cut = cut_between(planner, change, common, written).filter(|_| !output.is_empty());
            cut.ok_or(if change.hides_delay { HIDDEN } else { "" })
        }
    };
    if let (Ok(_), Some(ms @ 1..)) = (cut, difference.only_holds.map(|holds| repeated_ms(switch, holds))) {
        let reason =
            format!("its results are held for {ms} ms longer, so those of that time before the switch may be repeated");
        plan.add(output, Verdict::InDoubt(ms + switch.clock - common.clock), reason);
    }
    let cause = match cut {
        Ok(cut) if cut == common => return,
        Ok(cut) if cut.earliest() >= common.clock || planner.has_results_from(cut.earliest()) => {
            return plan.cuts.extend([(output.to_owned(), cut)]);
        }
        Ok(_) => ", and retention may have deleted those that the follower has withheld",
        Err(cause) => cause,
    };
    let Switch { from, to, .. } = switch;
    let subject = match output {
        "" => "side effects and results of to_dynamic",
        _ => "results",
    };
    let reason = format!(
        "{subject} are held in another way, for up to {before} ms in {from} and {after} ms in {to}{cause}; those that are due \
         within that time of the switch may be repeated or missing"
    );
    plan.add(output, Verdict::InDoubt(before.max(after)), reason);
}

const HIDDEN: &str = ", and a repartition topic may hide which were delayed";

/// Returns the cut between two ways of holding results, if there is one. The old version has written all that is due up to `written`.
fn cut_between(planner: &Planner<'_>, change: Change, common: Cut, written: i64) -> Option<Cut> {
    let (before, after) = change.holds?;
    let released = written.saturating_sub(before.total_ms() + repeated_ms(planner.switch, (before, after)));
    let until = released.saturating_add(after.total_ms());
    let closed_until = Some(until).filter(|until| *until > common.clock);
    let (timestamp, immediate) = match (before.kind, before.shape, after.shape) {
        (kind, ..) if kind != after.kind => return None,
        (HoldKind::Windows, ..) if (before.length_ms, before.shape) != (after.length_ms, after.shape) => {
            return None;
        }
        (HoldKind::Windows, ..) if !change.emits_updates => return Some(Cut { clock: until, ..common }),
        // The windows that are open in the old version get their updates.
        (HoldKind::Windows, Shape::Sessions, _) => {
            return Some(Cut {
                timestamp: released,
                closed_until,
                ..common
            });
        }
        (HoldKind::Windows, Shape::Tumbling, _) => {
            let timestamp = released - released.rem_euclid(before.length_ms) + before.length_ms - 1;
            return Some(Cut {
                timestamp,
                closed_until,
                ..common
            });
        }
        // A late record leaves the join at once, so only its timestamp tells whether the old version holds it.
        (HoldKind::Records, ..) if until <= common.clock => {
            return Some(Cut {
                timestamp: released,
                ..common
            });
        }
        (HoldKind::Records, ..) => (released, None),
        (
            HoldKind::Unmatched,
            Shape::Join { distances, is_outer },
            Shape::Join {
                is_outer: stays_outer, ..
            },
        ) if is_outer == stays_outer => (released, Some(distances)),
        (HoldKind::Ttl, ..) if change.keeps_keys || until >= common.clock => (until, Some((0, 0))),
        _ => return None,
    };
    let has_distances = immediate.is_none() || planner.new.calls_after <= timestamp.max(0);
    let delayed = Delayed {
        until,
        released,
        immediate,
        expires: before.kind == HoldKind::Ttl,
    };
    (change.has_holder && has_distances).then_some(Cut {
        timestamp,
        delayed: Some(delayed),
        ..common
    })
}

/// A dead version writes a late record at once, so one that it has not reached can be older than those that it has released.
/// A longer hold still has that record, and cannot tell it from the others. Returns how far back it repeats those.
fn repeated_ms(switch: &Switch, (before, after): (Hold, Hold)) -> i64 {
    let repeats = switch.force == Some(InDoubt::Repeat) && switch.in_doubt_from.is_some();
    match repeats && after.kind != HoldKind::Windows {
        true => (after.total_ms() - before.total_ms()).max(0),
        false => 0,
    }
}
