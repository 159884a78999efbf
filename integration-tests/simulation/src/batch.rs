//! Runs one simulation for each seed in a range, in parallel, and adds up the results.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use millstream::testing::{Failure, Run};

use super::combinations::{self, Combination, Mode, Pairs, Verdicts};
use super::{REQUIRED_EVENTS, Scenario, history, lifecycle, operators, planned, scenario};
use crate::history::{Invariant, Report, check};

const LIFECYCLE: &str = "lifecycle";

/// The seeds and threads of a batch.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The seeds.
    pub seeds: Range<u64>,
    /// The number of threads. Each runs one simulation at a time.
    pub threads: usize,
    /// Stop at the first seed that fails.
    pub stop_at_first: bool,
}

/// The totals of a batch.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Simulations that were run.
    pub runs: u64,
    /// Simulations of each scenario.
    pub scenarios: BTreeMap<String, u64>,
    /// The number of output results that were compared with the expected results.
    pub compared: u64,
    /// Elements compared for each invariant.
    pub checked: BTreeMap<Invariant, u64>,
    /// The total number of simulator steps, including delivered messages.
    pub steps: u64,
    /// The sum of the fingerprints of all runs. A change that keeps the behaviour keeps it.
    pub digest: u64,
    /// Simulated time, in milliseconds.
    pub virtual_ms: u64,
    /// The simulated times from the end of the faults until all input was processed, in milliseconds.
    pub recoveries_ms: Vec<u64>,
    /// How often each kind of event happened.
    pub happened: BTreeMap<&'static str, u64>,
    /// The pairs of operators that were covered by the randomly generated topologies that passed.
    pub pairs: Pairs,
    /// The accepted and rejected deployments of those topologies.
    pub verdicts: Verdicts,
    /// The number of passing seeds with each property that their generator reports, such as an accepted risk.
    pub outcomes: BTreeMap<String, u64>,
    /// For each failed seed, `(scenario name, description of the violation)`.
    pub failures: BTreeMap<u64, (String, String)>,
}

/// Simulates one seed, adds its statistics to `tally`, and checks its recorded events. Returns the checkers' report.
///
/// # Errors
/// A description of the violation.
pub fn run_seed(scenario: &Scenario, seed: u64, tally: &mut Totals) -> Result<Report, String> {
    let (happened, outcome) = match scenario.simulator.run(seed) {
        Ok(run) => {
            tally.steps += run.steps();
            tally.digest = tally.digest.wrapping_add(run.fingerprint());
            tally.virtual_ms += run.virtual_ms();
            tally.recoveries_ms.push(run.recovery_ms());
            let report = check(&history(&scenario.about, run.observed(), &BTreeMap::new()));
            let outcome = report
                .verdict()
                .and_then(|_| planned::check_scenario(scenario, &run))
                .inspect(|is_planned| {
                    *tally.happened.entry("only planned events").or_default() += u64::from(*is_planned)
                })
                .map(|_| report);
            (run.happened().clone(), outcome)
        }
        Err(failure) => (failure.happened().clone(), Err(failure.to_string())),
    };
    for (what, count) in happened {
        *tally.happened.entry(what).or_default() += count;
    }
    outcome
}

impl Totals {
    /// Returns the events that must occur in a large batch, but did not.
    pub fn never_happened(&self) -> Vec<&'static str> {
        let happened = |what: &&&str| self.happened.get(**what).is_some_and(|n| *n > 0);
        let expected: &[&str] = if self.is_lifecycle() {
            &lifecycle::REQUIRED_EVENTS
        } else if self.is_operators() {
            &operators::REQUIRED_EVENTS
        } else if self.scenarios.contains_key(Mode::Partitions.name()) {
            // This mode has no faults.
            &[]
        } else if self.is_combinations() {
            &combinations::REQUIRED_EVENTS
        } else {
            &REQUIRED_EVENTS[..]
        };
        expected.iter().filter(|what| !happened(what)).copied().collect()
    }

    /// Returns the invariants for which nothing was compared.
    pub fn never_checked(&self) -> Vec<Invariant> {
        if self.is_lifecycle() || self.is_operators() || self.is_combinations() {
            // These suites do not use the `Invariant` checkers. They compare with their own models instead.
            return Vec::new();
        }
        let checked = |i: &&Invariant| self.checked.get(*i).is_some_and(|n| *n > 0);
        Invariant::ALL.iter().filter(|i| !checked(i)).copied().collect()
    }

    /// Returns the median and the longest recovery time, in milliseconds of simulated time.
    pub fn recovery_ms(&self) -> (u64, u64) {
        let mut sorted = self.recoveries_ms.clone();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied().unwrap_or(0);
        (median, sorted.last().copied().unwrap_or(0))
    }

    fn is_operators(&self) -> bool {
        operators::SUITES
            .iter()
            .any(|suite| self.scenarios.contains_key(suite.name))
    }

    fn is_combinations(&self) -> bool {
        Mode::ALL.iter().any(|mode| self.scenarios.contains_key(mode.name()))
    }

    fn is_lifecycle(&self) -> bool {
        self.scenarios.contains_key(LIFECYCLE)
    }

    /// Adds a simulation that has checked its own results, and returns whether it passed. `checked` is the name of the
    /// event whose count is the number of compared results, or empty if there is no such event.
    fn add_checked(&mut self, seed: u64, name: &str, checked: &str, run: Result<Result<Run, Failure>, String>) -> bool {
        *self.scenarios.entry(name.to_owned()).or_default() += 1;
        match run.and_then(|run| run.map_err(|failure| failure.to_string())) {
            Ok(run) => {
                self.add_run(&run, run.happened().get(checked).copied().unwrap_or(0));
                true
            }
            Err(violation) => {
                self.failures.insert(seed, (name.to_owned(), violation));
                false
            }
        }
    }

    fn add_run(&mut self, run: &Run, compared: u64) {
        self.steps += run.steps();
        self.digest = self.digest.wrapping_add(run.fingerprint());
        self.virtual_ms += run.virtual_ms();
        self.compared += compared;
        merge_counts(&mut self.happened, run.happened().clone());
    }

    fn add(&mut self, seed: u64) -> bool {
        self.runs += 1;
        if let Some(suite) = operators::Suite::of(seed) {
            let run = suite.run(seed, false).map(|(run, compared, outcomes)| {
                self.compared += compared;
                merge_counts(&mut self.outcomes, outcomes.into_iter().map(|name| (name, 1)).collect());
                Ok(run)
            });
            return self.add_checked(seed, suite.name, "", run);
        }
        if let Some((mode, combination)) = Mode::of(seed).zip(Combination::of(seed)) {
            let run = combination.run(false).map(|[live, (backlog, compared)]| {
                self.add_run(&live.0, live.1 + compared);
                self.pairs.merge(combination.pairs());
                merge_counts(&mut self.outcomes, combination.outcomes());
                self.verdicts.merge(combination.verdicts(&live.0));
                self.verdicts.merge(combination.verdicts(&backlog));
                Ok(backlog)
            });
            return self.add_checked(seed, mode.name(), "", run);
        }
        if seed >= lifecycle::FIRST_SEED {
            return self.add_checked(seed, LIFECYCLE, lifecycle::RESULT_CHECKED, lifecycle::run(seed, false));
        }
        let (name, outcome) = match scenario(seed) {
            Ok(scenario) => {
                let outcome = run_seed(&scenario, seed, self);
                (scenario.name, outcome)
            }
            Err(rejected) => ("none".to_owned(), Err(rejected)),
        };
        *self.scenarios.entry(name.clone()).or_default() += 1;
        match outcome {
            Ok(report) => {
                self.compared += report.compared_records();
                for (invariant, elements) in report.elements() {
                    *self.checked.entry(*invariant).or_default() += elements;
                }
                true
            }
            Err(violation) => {
                self.failures.insert(seed, (name, violation));
                false
            }
        }
    }

    fn merge(&mut self, other: Self) {
        self.runs += other.runs;
        self.compared += other.compared;
        self.steps += other.steps;
        self.digest = self.digest.wrapping_add(other.digest);
        self.virtual_ms += other.virtual_ms;
        self.recoveries_ms.extend(other.recoveries_ms);
        self.failures.extend(other.failures);
        self.pairs.merge(other.pairs);
        self.verdicts.merge(other.verdicts);
        merge_counts(&mut self.outcomes, other.outcomes);
        merge_counts(&mut self.happened, other.happened);
        merge_counts(&mut self.scenarios, other.scenarios);
        merge_counts(&mut self.checked, other.checked);
    }
}

fn merge_counts<K: Ord>(into: &mut BTreeMap<K, u64>, from: BTreeMap<K, u64>) {
    for (what, count) in from {
        *into.entry(what).or_default() += count;
    }
}

/// Runs the seeds. Every five seconds, `progress` is called with the numbers of finished and failed seeds. When a seed
/// fails, `failure` is called immediately with the seed and its violation.
pub fn run_batch(batch: &Batch, progress: impl Fn(u64, u64) + Sync, failure: impl Fn(u64, &str) + Sync) -> Totals {
    let next = AtomicU64::new(batch.seeds.start);
    let (done, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    let stop = AtomicBool::new(false);
    let total = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..batch.threads.max(1) {
            scope.spawn(|| {
                let mut tally = Totals::default();
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= batch.seeds.end {
                        break;
                    }
                    if !tally.add(seed) {
                        if let Some((_, violation)) = tally.failures.get(&seed) {
                            failure(seed, violation);
                        }
                        failed.fetch_add(1, Ordering::Relaxed);
                        stop.fetch_or(batch.stop_at_first, Ordering::Relaxed);
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                }
                total.lock().unwrap_or_else(PoisonError::into_inner).merge(tally);
            });
        }
        let (all, mut last_report) = (batch.seeds.end - batch.seeds.start, Instant::now());
        while done.load(Ordering::Relaxed) < all && !stop.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
            if last_report.elapsed() >= Duration::from_secs(5) {
                last_report = Instant::now();
                progress(done.load(Ordering::Relaxed), failed.load(Ordering::Relaxed));
            }
        }
    });
    total.into_inner().unwrap_or_else(PoisonError::into_inner)
}
