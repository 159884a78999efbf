//! Records what a deployment in place changes for a later promotion, which otherwise judges a version by its current program alone.
use std::collections::BTreeMap;

use crate::{
    dsl::internal::paths::{Needs, OutputPaths},
    error::Result,
    runtime::versions::service::{Caveat, Program, Version, rejection},
};

/// Returns a registered version with another program, from its committed `clock` on.
pub(super) fn with_program((id, stored): (&str, &Version), program: Program, clock: i64) -> Result<Version> {
    let (mut version, is_follower) = (stored.clone(), stored.follows.is_some());
    // Only what this start finds is merged into the record, which may have changed meanwhile.
    version.caveats.clear();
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
            for caveat in Caveat::changed_delay(id, output, clock.saturating_add(held_ms)) {
                caveat.add_to(&mut version.caveats);
            }
        }
        let added_ms = added_memory_ms(old.map_or(&before.stores, |old| &old.sources), &new.sources);
        if let Some(ms) = added_ms.filter(|_| is_follower && !stored.has_been_live()) {
            Caveat::added_store(id, output, clock.saturating_add(ms)).add_to(&mut version.caveats);
        }
    }
    if !is_follower && clock > 0 {
        let dropped = stored.dropped_by(&program, clock).into_iter();
        dropped.for_each(|caveat| caveat.add_to(&mut version.caveats));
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
