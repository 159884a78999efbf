//! Records what a deployment in place changes for a later promotion, which otherwise judges a version by its current program alone.
use std::collections::BTreeMap;

use crate::{
    dsl::internal::paths::{Needs, OutputPaths},
    error::Result,
    runtime::versions::service::{Program, Version, rejection},
};

fn extend(until: &mut BTreeMap<String, i64>, output: &str, clock: i64) {
    let known = until.entry(output.to_owned()).or_default();
    *known = clock.max(*known);
}

/// Returns a registered version with another program, from its committed `clock` on.
pub(super) fn with_program(stored: &Version, program: Program, clock: i64) -> Result<Version> {
    let (mut version, is_follower) = (stored.clone(), stored.follows.is_some());
    let both = (stored.program.paths.as_ref().zip(program.paths.as_ref())).filter(|_| clock > 0);
    for (before, (output, new)) in both
        .into_iter()
        .flat_map(|(old, new)| new.outputs.iter().map(move |own| (old, own)))
    {
        let old = before.outputs.get(output);
        if old.map_or(is_follower, |old| old.holds != new.holds) {
            if let Some(until) = (stored.written_until.get(output)).filter(|until| !is_follower && **until >= clock) {
                return Err(rejection(format!(
                    "the delay of {output} cannot change before event time has passed {until}, because the previous live version \
                     has written the results that are due until then; deploy it later, or start it as a follower and promote that"
                )));
            }
            let held_ms = old.map_or(0, OutputPaths::held_ms).max(new.held_ms());
            extend(&mut version.redeployed_until, output, clock.saturating_add(held_ms));
        }
        let added_ms = added_memory_ms(old.map_or(&before.stores, |old| &old.sources), &new.sources);
        if let Some(ms) = added_ms.filter(|_| is_follower && !stored.has_been_live()) {
            extend(&mut version.incomplete_until, output, clock.saturating_add(ms));
        }
    }
    if !is_follower && clock > 0 {
        version.dropped = stored.dropped_by(&program, clock);
    }
    version.program = program;
    Ok(version)
}

/// Returns for how long a new store misses the records of a source that the version has already read.
fn added_memory_ms(old: &BTreeMap<String, Needs>, new: &BTreeMap<String, Needs>) -> Option<i64> {
    let added = |(topic, needs): (&String, &Needs)| {
        let (old, new) = (&old.get(topic)?.of_records, &needs.of_records);
        (new.store != old.store && new.ms > old.ms).then_some(new.ms)
    };
    new.iter().filter_map(added).max()
}

/// Adds what this start has found to what other instances have recorded.
pub(super) fn merge(stored: &mut Version, own: &Version) {
    for (output, clock) in &own.redeployed_until {
        extend(&mut stored.redeployed_until, output, *clock);
    }
    for (output, time) in &own.dropped {
        extend(&mut stored.dropped, output, *time);
    }
    for (output, clock) in &own.incomplete_until {
        extend(&mut stored.incomplete_until, output, *clock);
    }
}
