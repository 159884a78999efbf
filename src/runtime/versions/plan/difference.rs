//! Compares the two versions of an output. The rest of the plan sees their properties only through the result.
use std::collections::BTreeMap;

use crate::dsl::internal::paths::{Hold, HoldKind, Needs, OutputPaths};

/// What the plan needs to know about an output.
pub(super) struct Difference<'a> {
    pub(super) delay: Delay,
    /// The longest delay in the old and in the new version.
    pub(super) held_ms: (i64, i64),
    /// The hold of either version, if each has exactly one.
    pub(super) only_holds: Option<(Hold, Hold)>,
    /// Whether either version acts on event time.
    pub(super) uses_clock: bool,
    /// The remaining fields describe the new version, which alone computes results from the switch on.
    pub(super) sources: &'a BTreeMap<String, Needs>,
    pub(super) skips_history: bool,
    pub(super) reads_current_rows: bool,
}

/// How the times at which the versions emit a result relate.
#[derive(Clone, Copy)]
pub(super) enum Delay {
    /// The old version lacks the output.
    Added,
    /// Neither version delays a result.
    Absent,
    /// Both have the same holds.
    Equal(Change),
    /// Both have the same holds, but functions decide which of them a result passes.
    Chosen,
    Changed(Change),
}

/// What a cut between two delays rests on.
#[derive(Clone, Copy)]
pub(super) struct Change {
    /// For either version, the one hold from which the due time of each result follows.
    pub(super) holds: Option<(Hold, Hold)>,
    /// Whether the new version emits the updates of windows instead of holding results.
    pub(super) emits_updates: bool,
    /// Whether its results say if they were delayed.
    pub(super) has_holder: bool,
    /// Whether a repartition topic keeps them from saying so.
    pub(super) hides_delay: bool,
    pub(super) keeps_keys: bool,
}

impl<'a> Difference<'a> {
    /// No pattern here has `..`, so a new property does not compile until it is compared.
    pub(super) fn between(old: Option<&OutputPaths>, new: &'a OutputPaths) -> Self {
        let OutputPaths {
            sources,
            holds,
            has_one_due_time,
            holder,
            keeps_keys,
            updated_windows,
            has_twin_delays,
            has_clock,
            skips_history,
            reads_current_rows,
            // It only says for how long missing input matters.
            has_windows: _,
            // The handover compares the pending timers, and the rows of each partition.
            timers: _,
            has_partitioner: _,
        } = new;
        let added = Self {
            delay: Delay::Added,
            held_ms: (old.map_or(0, OutputPaths::held_ms), new.held_ms()),
            only_holds: None,
            uses_clock: *has_clock,
            sources,
            skips_history: *skips_history,
            reads_current_rows: *reads_current_rows,
        };
        let Some(OutputPaths {
            holds: old_holds,
            has_one_due_time: had_one_due_time,
            updated_windows: old_windows,
            has_twin_delays: had_twin_delays,
            has_clock: had_clock,
            // These say what the old version has computed, and how it would continue.
            sources: _,
            holder: _,
            keeps_keys: _,
            has_windows: _,
            skips_history: _,
            reads_current_rows: _,
            // As above.
            timers: _,
            has_partitioner: _,
        }) = old
        else {
            return added;
        };
        let change = Change {
            holds: due_hold(old_holds, *had_one_due_time, *old_windows).zip(due_hold(
                holds,
                *has_one_due_time,
                *updated_windows,
            )),
            emits_updates: holds.is_empty(),
            has_holder: holder.is_some(),
            hides_delay: *has_one_due_time && holder.is_none() && holds.iter().all(|own| own.kind != HoldKind::Windows),
            keeps_keys: *keeps_keys,
        };
        Self {
            delay: match old_holds == holds {
                true if holds.is_empty() => Delay::Absent,
                true if *has_twin_delays || *had_twin_delays => Delay::Chosen,
                true => Delay::Equal(change),
                false => Delay::Changed(change),
            },
            only_holds: only(old_holds).zip(only(holds)),
            uses_clock: *has_clock || *had_clock,
            ..added
        }
    }
}

fn only(holds: &[Hold]) -> Option<Hold> {
    <[Hold; 1]>::try_from(holds).ok().map(|[hold]| hold)
}

fn due_hold(holds: &[Hold], has_one_due_time: bool, updated_windows: Option<Hold>) -> Option<Hold> {
    only(holds).filter(|_| has_one_due_time).or(updated_windows)
}
