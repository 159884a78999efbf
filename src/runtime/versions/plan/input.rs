//! Finds the outputs that depend on input which the new version has not had.
use std::collections::BTreeMap;

use super::{Plan, Planner, Verdict};
use crate::{
    dsl::internal::paths::{Memory, Needs, OutputPaths},
    runtime::versions::service::InDoubt,
};

/// What the new version lacks of a source.
pub(super) struct Loss<'a> {
    topic: &'a str,
    pub(super) before: i64,
    /// No lost record has a later event time.
    clock: i64,
    pub(super) memory: &'a Memory,
}

impl Loss<'_> {
    pub(super) fn right_from(&self) -> i64 {
        self.before.saturating_add(self.memory.ms)
    }

    pub(super) fn is_current(&self, now_ms: i64) -> bool {
        !self.memory.store.is_empty() && self.right_from() > now_ms
    }
}

pub(super) fn losses<'a>(planner: &Planner<'_>, sources: &'a BTreeMap<String, Needs>) -> Vec<Loss<'a>> {
    let loss = |(topic, needs): (&'a String, &'a Needs)| {
        let origin = planner.new.origins.get(topic)?;
        // Compaction keeps the last row of each key, however old.
        let memory = match needs.of_updates.as_ref().filter(|_| !origin.lacks_rows) {
            Some(Memory { ms: 0, .. }) => return None,
            of_updates => of_updates.unwrap_or(&needs.of_records),
        };
        let before = origin.lost_before?;
        let clock = origin.lost_clock.map_or(before, |clock| clock.min(before));
        Some(Loss {
            topic,
            before,
            clock,
            memory,
        })
    };
    sources.iter().filter_map(loss).collect()
}

/// Returns the event time until which a loss affects an output, if the switch is earlier. The wall clock cannot tell that
/// for open windows, or while the input lags.
fn affects_until(planner: &Planner<'_>, loss: &Loss<'_>, output: &str) -> Option<i64> {
    let own = planner.paths.outputs.get(output)?;
    let (before, after) = (
        planner.old.paths_to(output).map_or(0, OutputPaths::held_ms),
        own.held_ms(),
    );
    // What the old version still holds comes from earlier records.
    let memory_ms = loss.memory.ms.saturating_add(before.saturating_sub(after).max(0));
    let until = loss.clock.saturating_add(memory_ms.max(before).max(after));
    let is_lagging = loss.clock < loss.before && loss.clock < planner.switch.clock && !loss.memory.store.is_empty();
    Some(until).filter(|until| (own.has_windows || is_lagging) && *until > loss.clock.max(planner.switch.clock))
}

pub(super) fn check(planner: &Planner<'_>, plan: &mut Plan, output: &str, sources: &BTreeMap<String, Needs>) {
    let repeats_from = (planner.switch.in_doubt_from).filter(|_| planner.switch.force == Some(InDoubt::Repeat));
    for loss in losses(planner, sources) {
        let Memory {
            store, recursive_store, ..
        } = loss.memory;
        let need = match (
            recursive_store,
            loss.right_from(),
            affects_until(planner, &loss, output),
        ) {
            (_, i64::MAX, _) => format!("the store {store} depends for ever"),
            (_, until, _) if loss.is_current(planner.now_ms) => format!("the store {store} depends until {until}"),
            (Some(store), ..) => {
                format!("the store {store} depends through count_only_if, where each result decides later ones")
            }
            (None, _, Some(until)) => format!("its results depend until event time reaches {until}"),
            (None, _, None) if repeats_from.is_some_and(|from| from <= loss.clock) => {
                "the results in doubt may depend".to_owned()
            }
            (None, _, None) => continue,
        };
        let Loss { topic, before, .. } = loss;
        let reason = format!(
            "the journal lacks the records of {topic} from before {before}, on which {need}; a new \
                 follower can get them as its history"
        );
        plan.add(output, Verdict::Incomplete, reason);
    }
}
