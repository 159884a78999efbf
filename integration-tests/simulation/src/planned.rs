//! Checks the cost of a run in which instances only start and close: nothing is aborted, repeated or restored needlessly.

use millstream::testing::{Observation, Run};

use super::Scenario;
use crate::applications::Application;

/// The events by which the network disturbs a run, apart from requests that arrive late.
const LOSSES: [&str; 7] = [
    "request lost",
    "answer lost",
    "answer of EndTxn lost",
    "answer of Produce lost",
    "answer of a heartbeat lost",
    "administration without answer",
    "refused: as if replaced",
];

/// Returns whether the run had only planned events.
///
/// # Errors
/// Names the cost.
pub(super) fn check_cost(scenario: &Scenario, run: &Run) -> Result<bool, String> {
    let count = |what| run.happened().get(what).copied().unwrap_or(0);
    let mut produced = 0;
    for observed in run.observed() {
        match &observed.what {
            Observation::Produced(_) => produced += 1,
            Observation::Fault { what, .. } if !what.starts_with("stopped in order") => return Ok(false),
            _ => {}
        }
    }
    if run
        .happened()
        .keys()
        .any(|what| LOSSES.contains(what) || what.ends_with("arrives late"))
    {
        return Ok(false);
    }
    if count("abort") > 0 {
        return Err(format!(
            "{} commits were aborted, although all events were planned",
            count("abort")
        ));
    }
    // A repartitioned record counts as processed twice. A global table is restored from its input, and is not counted.
    let passes_per_record = match scenario.about.application {
        Application::RekeyedCount => 2,
        Application::GlobalTableJoin => return Ok(true),
        _ => 1,
    };
    let (processed, expected) = (count("record processed"), produced * passes_per_record);
    if processed != expected {
        return Err(format!(
            "{processed} records were processed, but the input has {expected}: a clean shutdown did not commit"
        ));
    }
    // One instance has written each change. Each of the others reads it at most once.
    let (read, changes) = (
        count("record restored") + count("record copied"),
        count("record in a changelog"),
    );
    match read <= changes * (scenario.instances as u64 - 1) {
        true => Ok(true),
        false => Err(format!(
            "{} instances have read {read} records of changelogs that have {changes}",
            scenario.instances
        )),
    }
}
