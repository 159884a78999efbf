//! Scenario outcomes and the Markdown report of a run.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;

use super::{ApplicationFailure, ChaosResult, Scenario};

/// The results of one scenario.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Outcome {
    /// The scenario ID.
    pub id: &'static str,
    /// A description of the fault.
    pub fault: &'static str,
    /// The number of faults injected.
    pub injected: u64,
    /// The number of injections in a full run.
    pub full_count: u64,
    /// The number of results that were compared with the expected results.
    pub compared: u64,
    /// Descriptions of the violations: wrong results or state, and stalls.
    pub violations: Vec<String>,
    /// Descriptions of the recoveries that gave all results, but took longer than the recovery bound.
    pub slow: Vec<String>,
    /// The number of harness errors at the start of `violations`. This is the index of the first other violation.
    #[serde(skip)]
    leading_harness_errors: usize,
    /// For each fault, the milliseconds from its end until all input sent by then had produced committed output.
    pub recovery_ms: Vec<u64>,
    /// How often each *required event* occurred, such as "killed inside a transaction". A count of zero fails the run.
    pub sometimes: BTreeMap<&'static str, u64>,
    /// The required events that could have occurred during the current injection.
    #[serde(skip)]
    pub(super) checked: Vec<&'static str>,
    /// The number of injections of each fault variant.
    pub variants: BTreeMap<&'static str, u64>,
    /// The peak resident set size among the instances running at the end.
    pub peak_memory_bytes: u64,
    /// Additional measurements.
    pub notes: Vec<String>,
    /// The duration of the scenario, in milliseconds.
    pub took_ms: u64,
}

impl Outcome {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            id: scenario.id,
            fault: scenario.fault,
            full_count: scenario.full_count,
            ..Self::default()
        }
    }

    pub(super) fn violation(&mut self, message: impl Into<String>) {
        self.violations.push(message.into());
    }

    /// Fails the scenario because the harness itself failed. A mutation test does not count this as a detected bug.
    pub(super) fn harness_error(&mut self, message: impl Into<String>) {
        if self.leading_harness_errors == self.violations.len() {
            self.leading_harness_errors += 1;
        }
        self.violation(message);
    }

    pub(super) fn record_fatal_error(&mut self, error: &(dyn std::error::Error + 'static)) {
        let message = format!("the scenario could not continue: {error}");
        if error.is::<ApplicationFailure>() {
            self.violation(message);
        } else {
            self.harness_error(message);
        }
    }

    /// Returns the violations, then the slow recoveries. The scenario has passed if there are none.
    pub fn failures(&self) -> impl Iterator<Item = &String> {
        self.violations.iter().chain(&self.slow)
    }

    /// Returns the first failure that is not a harness error. A mutation test needs one to count a bug as detected.
    pub fn app_violation(&self) -> Option<&String> {
        self.failures().nth(self.leading_harness_errors)
    }

    /// Declares `what` as an event that must occur at least once in the scenario, and counts it if it `happened`.
    pub(super) fn require_event(&mut self, what: &'static str, happened: bool) {
        *self.sometimes.entry(what).or_default() += u64::from(happened);
        self.checked.push(what);
    }

    /// Returns the required events that have not occurred.
    pub(super) fn missed_events(&self) -> impl Iterator<Item = &'static str> {
        self.sometimes.iter().filter(|(_, n)| **n == 0).map(|(what, _)| *what)
    }

    pub(super) fn variant(&mut self, what: &'static str) {
        *self.variants.entry(what).or_default() += 1;
    }

    pub(super) fn record_memory_usage(&mut self, memory_bytes: u64) {
        self.peak_memory_bytes = self.peak_memory_bytes.max(memory_bytes);
    }

    pub(super) fn record_recovery(&mut self, after: Duration) {
        self.recovery_ms
            .push(u64::try_from(after.as_millis()).unwrap_or(u64::MAX));
    }

    pub(super) fn finish(&mut self, took: Duration) {
        self.took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        if self.injected == 0 {
            self.harness_error("nothing was injected");
        }
        if self.compared == 0 {
            self.harness_error("nothing was compared");
        }
        for what in self.missed_events().collect::<Vec<_>>() {
            self.harness_error(format!("never happened: {what}"));
        }
        self.recovery_ms.sort_unstable();
    }

    /// Returns the median and maximum recovery time, in milliseconds.
    pub fn recovery(&self) -> Option<(u64, u64)> {
        let middle = self.recovery_ms.get(self.recovery_ms.len() / 2)?;
        Some((*middle, *self.recovery_ms.last()?))
    }

    /// Formats events, variants, measurements and memory for the last column of the table.
    fn observations(&self) -> String {
        let counted = self.sometimes.iter().chain(&self.variants);
        let mut observations: Vec<String> = counted.map(|(what, n)| format!("{what}: {n}")).collect();
        observations.extend(self.notes.iter().chain(&self.slow).cloned());
        if self.peak_memory_bytes > 0 {
            observations.push(format!("peak memory {} MiB", self.peak_memory_bytes >> 20));
        }
        observations.join("; ")
    }

    /// Formats a one-line summary for progress output.
    pub fn summary_line(&self) -> String {
        let recovery = self.recovery().map_or(String::new(), |(p50, max)| {
            format!(", recovery p50 {p50} ms, max {max} ms")
        });
        format!(
            "{} {}: {} injected, {} compared, {} violations{recovery}, {:.0} s",
            self.id,
            self.fault,
            self.injected,
            self.compared,
            self.violations.len(),
            self.took_ms as f64 / 1_000.0
        )
    }
}

/// The table of a run in Markdown.
pub fn format_table(outcomes: &[Outcome]) -> String {
    let mut text = String::from(
        "| Scenario | Fault | Injected (full) | Results compared | Violations | Recovery p50 / max | Observed |\n\
         | --- | --- | --- | --- | --- | --- | --- |\n",
    );
    for o in outcomes {
        let recovery = o.recovery().map_or("-".to_owned(), |(p50, max)| {
            format!("{:.1} s / {:.1} s", p50 as f64 / 1_000.0, max as f64 / 1_000.0)
        });
        let _ = writeln!(
            text,
            "| {} | {} | {} ({}) | {} | {} | {recovery} | {} |",
            o.id,
            o.fault,
            o.injected,
            o.full_count,
            o.compared,
            o.violations.len(),
            o.observations()
        );
    }
    text
}

/// The details needed to interpret and reproduce a run.
#[derive(Clone, Debug)]
pub struct RunInfo {
    /// The command line.
    pub command: String,
    /// The duration of the run.
    pub took: Duration,
    /// The fault counts as a percentage of a full run.
    pub percent: f64,
    /// A sentence that names the commit, brokers, client and machine.
    pub setting: String,
}

/// Formats a run for `chaos-results.md`.
pub fn format_report(info: &RunInfo, outcomes: &[Outcome]) -> String {
    let injected: u64 = outcomes.iter().map(|o| o.injected).sum();
    let compared: u64 = outcomes.iter().map(|o| o.compared).sum();
    let violations: usize = outcomes.iter().map(|o| o.violations.len()).sum();
    let slow: usize = outcomes.iter().map(|o| o.slow.len()).sum();
    let mut text = format!(
        "`{}`: {:.0} minutes, {:.1} % of the full counts.\n{}\n\n\
         **{} scenarios, {injected} faults, {compared} results compared, {violations} violations, {slow} slow recoveries.**\n\n{}",
        info.command,
        info.took.as_secs_f64() / 60.0,
        info.percent,
        info.setting,
        outcomes.len(),
        format_table(outcomes)
    );
    for o in outcomes.iter().filter(|o| !o.violations.is_empty()) {
        let first = o.violations.first().map(String::as_str).unwrap_or_default();
        let _ = writeln!(text, "\n{}, the first of {}: {first}", o.id, o.violations.len());
    }
    text
}

const BEGIN: &str = "<!-- chaos:begin -->";
const END: &str = "<!-- chaos:end -->";

/// Replaces the text between `<!-- chaos:begin -->` and `<!-- chaos:end -->` in a file.
///
/// # Errors
/// When the file cannot be read or written, or has no markers.
pub fn write_between_markers(file: &Path, text: &str) -> ChaosResult {
    let new = spliced_file(file, text)?;
    std::fs::write(file, new).map_err(|error| format!("writing {}: {error}", file.display()))?;
    Ok(())
}

/// Checks the file for [`write_between_markers`], so that a wrong path is reported before a long run.
///
/// # Errors
/// When the file cannot be read, or has no markers.
pub fn check_markers(file: &Path) -> ChaosResult {
    spliced_file(file, "").map(drop)
}

fn spliced_file(file: &Path, text: &str) -> ChaosResult<String> {
    let (name, advice) = (file.display(), format!("name a file that contains {BEGIN} and {END}"));
    let old = std::fs::read_to_string(file).map_err(|error| format!("reading {name}: {error}; {advice}"))?;
    Ok(splice(&old, text).ok_or_else(|| format!("{name} lacks the markers; {advice}"))?)
}

fn splice(old: &str, text: &str) -> Option<String> {
    let (before, rest) = old.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{BEGIN}\n\n{}\n\n{END}{after}", text.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(violations: &[&str]) -> Outcome {
        let mut outcome = Outcome::new(&Scenario::all()[0]);
        outcome.injected = 2;
        outcome.compared = 30;
        outcome.variant("a variant");
        outcome.record_memory_usage(3 << 20);
        outcome.violations = violations.iter().map(|v| (*v).to_owned()).collect();
        outcome
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let old = format!("a\n{BEGIN}\nold\n{END}\nz\n");
        let new = splice(&old, "new\n").unwrap();
        assert_eq!(new, format!("a\n{BEGIN}\n\nnew\n\n{END}\nz\n"));
        assert_eq!(splice(&new, "new\n").unwrap(), new);
        assert_eq!(splice("no marks", "new"), None);
    }

    #[test]
    fn a_missing_file_or_one_without_markers_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("results.md");
        assert!(check_markers(&file).unwrap_err().to_string().contains(BEGIN));
        std::fs::write(&file, "text").unwrap();
        assert!(check_markers(&file).unwrap_err().to_string().contains("lacks"));
        let marked = format!("{BEGIN}old{END}");
        std::fs::write(&file, &marked).unwrap();
        check_markers(&file).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), marked);
    }

    #[test]
    fn report_lists_totals_and_violations() {
        let info = RunInfo {
            command: "cargo xtask chaos".to_owned(),
            took: Duration::from_secs(90),
            percent: 1.0,
            setting: "Here.".to_owned(),
        };
        let text = format_report(&info, &[outcome(&[]), outcome(&["it broke"])]);
        assert!(
            text.contains("2 scenarios, 4 faults, 60 results compared, 1 violations"),
            "{text}"
        );
        assert!(
            text.contains("it broke") && text.contains("a variant: 1; peak memory 3 MiB"),
            "{text}"
        );
    }

    #[test]
    fn a_slow_recovery_fails_the_scenario_but_is_no_violation() {
        let mut slow = outcome(&[]);
        slow.slow.push("slow: 70s".to_owned());
        assert_eq!(slow.failures().count(), 1);
        assert!(slow.summary_line().contains("0 violations"));
        assert!(format_table(&[slow]).contains("| 0 | - | a variant: 1; slow: 70s"));
    }

    #[test]
    fn scenario_without_injections_fails() {
        let mut nothing = Outcome::new(&Scenario::all()[0]);
        nothing.require_event("it rained", false);
        nothing.finish(Duration::ZERO);
        assert_eq!(nothing.violations.len(), 3);
    }

    #[test]
    fn a_harness_error_fails_the_scenario_but_detects_no_bug() {
        let mut outcome = Outcome::new(&Scenario::all()[0]);
        outcome.record_fatal_error(&std::io::Error::other("the proxy has no port"));
        outcome.require_event("a commit was lost", false);
        outcome.finish(Duration::ZERO);
        assert_eq!((outcome.violations.len(), outcome.app_violation()), (4, None));
        outcome.record_fatal_error(&ApplicationFailure("instance 0 does not run".into()));
        assert!(outcome.app_violation().unwrap().ends_with("instance 0 does not run"));
    }
}
