//! Checks the cost of a run in which instances only start and close: nothing is aborted, repeated or restored needlessly.

use millstream::testing::{Faults, Observation, Run};

use super::Scenario;
use crate::applications::Application;

/// The events by which the network disturbs a run, apart from requests that arrive late.
const LOSSES: [&str; 7] = [
    "request lost",
    "response lost",
    "response to EndTxn lost",
    "response to Produce lost",
    "response to a heartbeat lost",
    "admin request without response",
    "refused: as if replaced",
];

/// Returns the faults of a run with only planned events.
pub(super) fn faults() -> Faults {
    Faults {
        restarts: true,
        ..Faults::none()
    }
}

fn count(run: &Run, what: &str) -> u64 {
    run.happened().get(what).copied().unwrap_or(0)
}

fn is_planned(run: &Run) -> bool {
    let is_fault =
        |what: &Observation| matches!(what, Observation::Fault { what, .. } if !what.starts_with("stopped in order"));
    let is_loss = |what: &&str| LOSSES.contains(what) || what.ends_with("arrives late");
    !run.observed().iter().any(|observed| is_fault(&observed.what)) && !run.happened().keys().any(is_loss)
}

/// Returns whether the run had only planned events.
///
/// # Errors
/// Names the cost.
pub(super) fn check_scenario(scenario: &Scenario, run: &Run) -> Result<bool, String> {
    if !is_planned(run) {
        return Ok(false);
    }
    // A repartitioned record counts as processed twice. A global table is restored from its input, and is not counted.
    let passes_per_record = match scenario.about.application {
        Application::RekeyedCount => 2,
        Application::GlobalTableJoin => return check_aborts(run).map(|()| true),
        _ => 1,
    };
    check_aborts(run)?;
    let produced = run
        .observed()
        .iter()
        .filter(|observed| matches!(observed.what, Observation::Produced(_)));
    let (processed, expected) = (
        count(run, "record processed"),
        produced.count() as u64 * passes_per_record,
    );
    if processed != expected {
        return Err(format!(
            "{processed} records were processed, but the input has {expected}: a clean shutdown did not commit"
        ));
    }
    check_restoration(run, scenario.instances).map(|()| true)
}

pub(super) fn check_aborts(run: &Run) -> Result<(), String> {
    // No client can recall a join or a leave. If it arrives after the next process has joined, it evicts that process.
    let excused = match count(run, "group request outlasts a restart") {
        0 => 0,
        _ => count(run, "member removed or replaced"),
    };
    match count(run, "abort") {
        aborts if aborts <= excused => Ok(()),
        aborts => Err(format!(
            "{aborts} commits were aborted, although all events were planned"
        )),
    }
}

pub(super) fn check_restoration(run: &Run, instances: usize) -> Result<(), String> {
    // One instance has written each change. Each of the others reads it at most once.
    let read = count(run, "record restored") + count(run, "record copied");
    let changes = count(run, "record in a changelog");
    match read <= changes * (instances as u64 - 1) {
        true => Ok(()),
        false => Err(format!(
            "{instances} instances have read {read} records of changelogs that have {changes}"
        )),
    }
}
