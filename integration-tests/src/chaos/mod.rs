//! Chaos tests, which check the processing guarantees on Kafka under process, broker and network faults.
//!
//! A [`ChaosEnv`] is three JVM brokers on loopback behind a proxy. A [`Scenario`] repeatedly injects one kind of fault
//! into a [`TestApp`]. That consists of application processes that count records through a repartition
//! topic, a feeder that writes continuously, and a checker that validates committed results during the faults. At the
//! end, `verify` compares input, results, changelog, offsets and open transactions with the *reference fold*, which is
//! the expected result computed from the input alone. A scenario that injected nothing or compared nothing fails.

mod broker_log;
mod checker;
mod feeder;
mod polling;
mod report;
mod scenarios;
mod scene;
mod verify;
mod world;

use std::time::Duration;

pub use report::{Outcome, RunInfo, check_markers, format_report, format_table, write_between_markers};
pub use scene::{TestApp, TestAppOptions};
pub use world::ChaosEnv;

/// The time allowed for lag to return to zero after a fault has been cleared.
///
/// With the harness's settings, recovery can take 25 s on an idle machine. The broker session expires and leaders move
/// (9 s). An abandoned transaction is aborted (6 s, which includes the 3 s member session). Tasks are reassigned (5 s),
/// and then restored and resumed (5 s). Brokers, applications and checkers share two cores, which JVM start-up and log
/// recovery keep busy at exactly that time. The bound is therefore twice 25 s, plus 10 s.
pub const RECOVERY_BOUND: Duration = Duration::from_secs(60);

const SETUP_AND_TEARDOWN_SECONDS: f64 = 15.0;
/// The scenarios in which a partition can lose all of its in-sync replicas.
const LEADERLESS: [&str; 2] = ["R15", "R16"];
const SKIPPED_MARKER: &str = "a broker skipped a transaction marker (KAFKA-20734)";

/// The result of a harness operation. An `ApplicationFailure` error means that the application under test misbehaved.
/// Any other error means that the harness failed, for example because it could not inject the fault.
pub type ChaosResult<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// An error that ends a scenario and is caused by the application, not by the harness.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct ApplicationFailure(String);

/// A chaos scenario, which injects one kind of fault.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The scenario ID, such as `R01`.
    pub id: &'static str,
    /// A description of the fault.
    pub fault: &'static str,
    /// The number of injections in a full run.
    pub full_count: u64,
    /// The estimated duration of one injection and its recovery.
    pub seconds_each: f64,
    run: fn(&mut Execution<'_>) -> ChaosResult,
}

/// The state of a running scenario.
pub struct Execution<'w> {
    /// Brokers and proxy.
    pub env: &'w mut ChaosEnv,
    /// The number of faults to inject.
    pub count: u64,
    /// The index of the first injection. The index selects a *variant* of the fault, such as a kill or a clean stop.
    pub first: u64,
    /// The results so far.
    pub outcome: Outcome,
}

impl Scenario {
    /// Returns all scenarios in execution order.
    pub fn all() -> Vec<Self> {
        scenarios::all()
    }

    /// Runs the scenario and records failures in the outcome. Starts at a random variant.
    ///
    /// No client can keep its guarantees if a broker skips a transaction marker. A run that fails after that is
    /// repeated once, and the outcome says so.
    pub fn run(&self, env: &mut ChaosEnv, count: u64) -> Outcome {
        let first = env.random(self.full_count);
        let has_broker_fault = |env: &ChaosEnv, outcome: &Outcome| {
            !outcome.violations.is_empty() && LEADERLESS.contains(&self.id) && env.has_skipped_marker(self.id)
        };
        let outcome = self.run_from(env, first, count);
        if !has_broker_fault(env, &outcome) {
            return outcome;
        }
        let mut repeated = self.run_from(env, first, count);
        let violations = outcome.violations.len();
        repeated.notes.push(format!(
            "second attempt; the first had {violations} violations after {SKIPPED_MARKER}"
        ));
        if has_broker_fault(env, &repeated) {
            repeated.violation(SKIPPED_MARKER);
        }
        repeated
    }

    /// Runs the scenario once, starting at variant `first`.
    pub fn run_from(&self, env: &mut ChaosEnv, first: u64, count: u64) -> Outcome {
        let started = std::time::Instant::now();
        let mut scenario = Execution {
            env,
            count,
            first,
            outcome: Outcome::new(self),
        };
        let done = (self.run)(&mut scenario);
        let mut outcome = scenario.outcome;
        if let Err(error) = done {
            outcome.record_fatal_error(&*error);
        }
        outcome.finish(started.elapsed());
        outcome
    }

    /// Returns the number of injections when only this fraction of a full run is executed. The minimum is one.
    pub fn count_at(&self, fraction: f64) -> u64 {
        let scaled = (self.full_count as f64 * fraction).round();
        (scaled as u64).clamp(1, self.full_count)
    }

    /// Estimates the duration of `count` injections.
    pub fn estimate(&self, count: u64) -> Duration {
        Duration::from_secs_f64(SETUP_AND_TEARDOWN_SECONDS + self.seconds_each * count as f64)
    }
}

/// Returns the largest fraction of each scenario's `full_count` that fits into `time`, with at least one fault each.
pub fn fraction_that_fits(scenarios: &[Scenario], time: Duration) -> f64 {
    let total = |fraction: f64| -> f64 {
        scenarios
            .iter()
            .map(|r| r.estimate(r.count_at(fraction)).as_secs_f64())
            .sum()
    };
    let (mut low, mut high) = (0.0, 1.0);
    if total(high) <= time.as_secs_f64() {
        return high;
    }
    for _ in 0..30 {
        let middle = (low + high) / 2.0;
        if total(middle) <= time.as_secs_f64() {
            low = middle;
        } else {
            high = middle;
        }
    }
    low
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_runs_at_least_once() {
        let scenarios = Scenario::all();
        let fraction = fraction_that_fits(&scenarios, Duration::from_secs(1));
        assert!(scenarios.iter().all(|r| r.count_at(fraction) >= 1));
        assert!(scenarios.iter().all(|r| r.count_at(1.0) == r.full_count));
    }

    #[test]
    fn scaled_run_fills_the_time_budget() {
        let scenarios = Scenario::all();
        let hour = Duration::from_secs(3_600);
        let fraction = fraction_that_fits(&scenarios, hour);
        let total: Duration = scenarios.iter().map(|r| r.estimate(r.count_at(fraction))).sum();
        assert!(total <= hour && fraction > 0.0, "{total:?}");
    }

    #[test]
    fn scenario_ids_are_unique() {
        let mut ids: Vec<_> = Scenario::all().iter().map(|r| r.id).collect();
        let all = ids.len();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), all);
    }
}
