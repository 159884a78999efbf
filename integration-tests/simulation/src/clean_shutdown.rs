//! Checks that a clean shutdown commits all processed records, so that a task's next owner does not repeat them.

use millstream::testing::{Observation, Run};

use super::Scenario;
use crate::applications::Application;

/// Checks that every input record was processed exactly once. Skips runs with any fault other than a clean shutdown.
///
/// # Errors
/// Reports the expected and actual numbers of processed records.
pub(super) fn check_no_reprocessing(scenario: &Scenario, run: &Run) -> Result<(), String> {
    let (mut produced, mut stops) = (0, 0);
    for observed in run.observed() {
        match &observed.what {
            Observation::Produced(_) => produced += 1,
            Observation::Fault { what, .. } if what.starts_with("stopped in order") => stops += 1,
            Observation::Fault { .. } => return Ok(()),
            _ => {}
        }
    }
    let count = |what| run.happened().get(what).copied().unwrap_or(0);
    // A repartitioned record counts as processed twice. Global table records are not counted, so skip that application.
    let passes_per_record = match scenario.about.application {
        Application::RekeyedCount => 2,
        Application::GlobalTableJoin => return Ok(()),
        _ => 1,
    };
    let processed = count("record processed");
    let undisturbed = [
        "abort",
        "request lost",
        "answer lost",
        "session expired",
        "administration without answer",
    ]
    .iter()
    .all(|what| count(what) == 0);
    if stops > 0 && undisturbed && processed != produced * passes_per_record {
        return Err(format!(
            "{processed} records were processed, but the input has {}: a clean shutdown did not commit",
            produced * passes_per_record
        ));
    }
    Ok(())
}
