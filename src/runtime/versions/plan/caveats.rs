//! Turns the [`Caveat`]s of both versions into findings. It need not know their causes.
use super::{Cut, Plan, Planner, Verdict};
use crate::{
    dsl::internal::paths::OutputPaths,
    runtime::versions::service::{Caveat, Effect, Side},
};

/// Adds the findings for an output, and returns whether it is in doubt.
pub(super) fn apply(planner: &Planner<'_>, plan: &mut Plan, output: &String) -> bool {
    let (switch, is_table) = (planner.switch, planner.switch.published_tables.contains(output));
    let finished = finished_windows(planner, output);
    let [old, new] = [(planner.old, Side::Old), (planner.new, Side::New)]
        .map(|(version, side)| version.caveats.iter().filter(move |caveat| caveat.side == side));
    let (mut doubt, mut incomplete) = (None, None);
    for caveat in old.chain(new).chain(&finished) {
        let other = if caveat.side == Side::Old {
            planner.new
        } else {
            planner.old
        };
        let until = match (caveat.adds_other_hold, other.paths_to(output)) {
            _ if caveat.output.as_ref().is_some_and(|own| own != output) => continue,
            (true, None) => continue,
            (true, Some(other)) => caveat.until.saturating_add(other.held_ms()),
            (false, _) => caveat.until,
        };
        // The rows of a table are compared, so it does not matter when they were due. Wrong ones stay, though.
        let (latest, applies) = match caveat.effect {
            Effect::InDoubt if is_table => (&mut doubt, caveat.output.is_none()),
            Effect::InDoubt => (&mut doubt, until > Cut::common(switch).clock),
            Effect::Incomplete => (&mut incomplete, is_table || until > switch.clock),
        };
        *latest = (*latest).max(applies.then_some((until, &caveat.reason)));
    }
    if let Some((until, reason)) = doubt {
        let held_ms = planner.old.paths_to(output).map_or(0, OutputPaths::held_ms);
        let (ms, reason) = match until {
            i64::MAX => (i64::MAX, reason.clone()),
            _ => (
                until.saturating_sub(switch.clock).max(held_ms),
                format!("{reason} up to the event time {until}"),
            ),
        };
        plan.add(output, Verdict::InDoubt(ms), reason);
    }
    if let Some((_, reason)) = incomplete {
        plan.add(output, Verdict::Incomplete, reason.clone());
    }
    doubt.is_some()
}

/// A cut assumes that each version has released what its holds make due at the clock, and nothing else.
fn finished_windows(planner: &Planner<'_>, output: &str) -> Vec<Caveat> {
    let (switch, mut caveats) = (planner.switch, Vec::new());
    let Some((old, new)) = planner.old.paths_to(output).zip(planner.new.paths_to(output)) else {
        return caveats;
    };
    let is_even = switch.finished_until[0] == switch.finished_until[1] && old.holds == new.holds;
    let versions = [(&switch.from, old, Side::Old), (&switch.to, new, Side::New)];
    for ((id, paths, side), until) in versions.into_iter().zip(switch.finished_until) {
        let until = until.filter(|_| !is_even && !paths.holds.is_empty());
        let cause = format!("finish() has closed windows in {id}");
        caveats.extend(until.map(|until| Caveat::other_due_times(output, side, until, &cause)));
    }
    caveats
}
