//! Simulates applications under faults for a range of seeds, on all cores. `cargo xtask simulate` builds and runs this.
#![expect(clippy::print_stdout, reason = "a command line tool")]

use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use millstream_simulation::applications::Application;
use millstream_simulation::history::{History, Invariant, check};
use millstream_simulation::{
    Batch, CLASSIC_SEEDS, Totals,
    combinations::{Combination, Mode},
    history, lifecycle,
    operators::{SUITES, Suite},
    run_batch, scenario,
};

use millstream_test_options::simulate::Options;

/// A batch of at least this many seeds fails unless every kind of event occurred and every invariant was checked.
const FULL_COVERAGE_SEEDS: u64 = 1_000;

fn main() -> ExitCode {
    let mut options = Options::parse();
    if options.classic {
        options.from += CLASSIC_SEEDS;
    }
    if options.event_time && !options.mutants {
        (options.combinations, options.mode) = (true, Some("ordered".into()));
    }
    if options.connectors {
        (options.operators, options.suite) = (true, Some("connectors".into()));
    }
    if options.lifecycle {
        options.from += lifecycle::FIRST_SEED;
    }
    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .without_time()
            .init();
    }
    if options.mutants && !cfg!(feature = "mutants") {
        println!("FAILED: --mutants needs the feature `mutants`");
        return ExitCode::FAILURE;
    }
    if options.combinations {
        return exit_code(combinations(&options));
    }
    if options.operators {
        return exit_code(operators(&options));
    }
    #[cfg(feature = "mutants")]
    if options.mutants {
        let seeds = options.from..options.from + options.seeds;
        return exit_code(millstream_simulation::mutants::detects_all(&seeds));
    }
    exit_code(run(&options))
}

fn combinations(options: &Options) -> bool {
    let passes = |mode: Mode| match options.mutants {
        true => mode.detects_all(&(options.from..options.from + options.seeds)),
        false if options.with.is_some() => run_with_operator(options, mode),
        false => run(&Options {
            from: options.from + mode.first_seed(),
            ..options.clone()
        }),
    };
    let is_chosen = |mode: &Mode| {
        options
            .mode
            .as_ref()
            .is_none_or(|name| Mode::from_str(name, false) == Ok(*mode))
    };
    let modes = Mode::ALL.into_iter().filter(is_chosen);
    if options.mutants && modes.clone().all(|mode| mode.mutants().is_empty()) {
        println!("FAILED: this mode has no injected bugs; omit --mode to run the modes that have some");
        return false;
    }
    modes.filter(|mode| !passes(*mode)).count() == 0
}

fn run_with_operator(options: &Options, mode: Mode) -> bool {
    let (first, operator) = (
        options.from + mode.first_seed(),
        options.with.as_deref().unwrap_or_default(),
    );
    let (mut runs, mut failed) = (0, 0);
    for seed in first..first + options.seeds {
        let Some(combination) = Combination::with_operator(seed, operator) else {
            continue;
        };
        runs += 1;
        if let Err(violation) = combination.run(false) {
            failed += 1;
            println!("FAILED: seed {seed}: {violation}");
        }
    }
    println!("{mode:?}: {runs} seeds have {operator}, {failed} failed");
    runs > 0 && failed == 0
}

fn operators(options: &Options) -> bool {
    let is_chosen = |suite: &&Suite| options.suite.as_ref().is_none_or(|name| name == suite.name);
    if !SUITES.iter().any(|suite| is_chosen(&suite)) {
        let names: Vec<_> = SUITES.iter().map(|suite| suite.name).collect();
        println!("FAILED: unknown suite; expected one of {}", names.join(", "));
        return false;
    }
    let passes = |suite: &Suite| match options.mutants {
        true => suite.detects_all(&(options.from..options.from + options.seeds)),
        false => run(&Options {
            from: options.from + suite.first_seed(),
            ..options.clone()
        }),
    };
    SUITES.iter().filter(is_chosen).filter(|suite| !passes(suite)).count() == 0
}

fn run(options: &Options) -> bool {
    match &options.history {
        _ if options.plan => {
            let text = Combination::of(options.from).map(Combination::explain);
            println!(
                "{}",
                text.as_deref()
                    .unwrap_or("FAILED: --plan needs a seed of --combinations")
            );
            text.is_some_and(|text| !text.contains("FAILED"))
        }
        Some(file) if !options.trace => check_history_file(file),
        _ if options.trace && options.from >= lifecycle::FIRST_SEED => {
            let (text, passed) = trace_text(options.from);
            println!("{text}");
            passed
        }
        file if options.trace => trace(options.from, file.as_deref()),
        _ => is_deterministic(options.from, options.seeds.min(5)) && run_seeds(options),
    }
}

fn exit_code(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn check_history_file(file: &Path) -> bool {
    match History::read(file) {
        Ok(history) => check_history(&history),
        Err(error) => {
            println!("FAILED: {error}");
            false
        }
    }
}

fn check_history(history: &History) -> bool {
    let report = check(history);
    let about = &history.about;
    println!(
        "{}, {}: {} events",
        about.application.name(),
        about.source,
        history.events.len()
    );
    for invariant in Invariant::ALL {
        match report.elements().get(&invariant) {
            Some(elements) => println!("  {elements:>10}  {invariant}"),
            None => println!("           -  {invariant}: no relevant events in the history"),
        }
    }
    for violation in report.violations() {
        println!("FAILED: {violation}");
    }
    report.violations().is_empty()
}

fn trace(seed: u64, file: Option<&Path>) -> bool {
    let scenario = match scenario(seed) {
        Ok(scenario) => scenario,
        Err(error) => {
            println!("FAILED: {error}");
            return false;
        }
    };
    let result = scenario.simulator.trace(seed);
    let (text, happened, observed) = match &result {
        Ok(run) => (run.trace(), run.happened(), run.observed()),
        Err(failure) => (failure.trace(), failure.happened(), failure.observed()),
    };
    print!("{}", text.unwrap_or_default());
    println!("seed {seed}: {}, {}", scenario.name, scenario.settings);
    println!("{happened:#?}");
    let history = history(&scenario.about, observed, happened);
    if let Some(file) = file {
        match history.write(file) {
            Ok(()) => println!("history: {}", file.display()),
            Err(error) => {
                println!("FAILED: {error}");
                return false;
            }
        }
    }
    if let Err(failure) = &result {
        println!("FAILED: {failure}");
        return false;
    }
    check_history(&history)
}

/// Returns the trace of a seed, and whether the simulation passed.
fn trace_text(seed: u64) -> (String, bool) {
    if let Some(suite) = Suite::of(seed) {
        return match suite.run(seed, true) {
            Ok((run, ..)) => (run.trace().unwrap_or_default().to_owned(), true),
            Err(violation) => (format!("{violation}\nFAILED"), false),
        };
    }
    if let Some(combination) = Combination::of(seed) {
        return match combination.run(true) {
            Ok(runs) => (runs.iter().filter_map(|(run, _)| run.trace()).collect(), true),
            Err(violation) => (format!("{violation}\nFAILED"), false),
        };
    }
    let run = match seed {
        lifecycle::FIRST_SEED.. => lifecycle::run(seed, true),
        _ => scenario(seed).map(|scenario| scenario.simulator.trace(seed)),
    };
    match run {
        Ok(Ok(run)) => (run.trace().unwrap_or_default().to_owned(), true),
        Ok(Err(failure)) => (
            format!("{}FAILED: {failure}", failure.trace().unwrap_or_default()),
            false,
        ),
        Err(rejected) => (rejected, false),
    }
}

/// Checks that each seed produces the same trace twice. Without that, a failure could not be reproduced.
fn is_deterministic(from: u64, seeds: u64) -> bool {
    for seed in from..from + seeds {
        let [first, second] = [(); 2].map(|()| trace_text(seed).0);
        if first != second || first.is_empty() {
            let at = first.lines().zip(second.lines()).position(|(a, b)| a != b);
            println!("FAILED: seed {seed} is not deterministic: line {at:?}");
            if let Some(at) = at {
                for text in [&first, &second] {
                    for line in text.lines().skip(at.saturating_sub(3)).take(5) {
                        println!("    {line}");
                    }
                    println!();
                }
            }
            return false;
        }
    }
    println!("{seeds} seeds are deterministic");
    true
}

fn run_seeds(options: &Options) -> bool {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let batch = Batch {
        seeds: options.from..options.from + options.seeds,
        threads: if options.threads == 0 { cores } else { options.threads },
        stop_at_first: !options.keep_going,
    };
    let start = Instant::now();
    let progress = |done: u64, failed: u64| {
        let seconds = start.elapsed().as_secs_f64();
        let rate = done as f64 / seconds;
        let left = (options.seeds - done.min(options.seeds)) as f64 / rate.max(0.001);
        println!("{done:>8} seeds, {failed} failed, {rate:.1} a second, about {left:.0} s left");
    };
    let tally = run_batch(&batch, progress, |seed, violation| {
        println!("FAILED seed {seed}: {violation}")
    });
    report(&tally, start.elapsed().as_secs_f64());
    if let Some(mode) = Mode::of(options.from) {
        println!("{}", tally.pairs.report(mode == Mode::Ordered));
        if mode == Mode::Changes {
            println!("{}", tally.verdicts);
        }
    }
    for (outcome, count) in &tally.outcomes {
        let percent = 100.0 * *count as f64 / tally.runs as f64;
        println!("  {count:>10}  {percent:>5.1} %  {outcome}");
    }
    verdict(options, &tally)
}

fn report(tally: &Totals, seconds: f64) {
    println!(
        "{} seeds in {seconds:.1} s ({:.1} a second): {} steps, {:.1} h of simulated time, {} results compared",
        tally.runs,
        tally.runs as f64 / seconds,
        tally.steps,
        tally.virtual_ms as f64 / 3_600_000.0,
        tally.compared
    );
    println!("digest: {:016x}", tally.digest);
    if !tally.recoveries_ms.is_empty() {
        let (median, longest) = tally.recovery_ms();
        println!("recovery after the last fault: median {median} ms, longest {longest} ms of simulated time");
    }
    println!("applications:");
    for (name, count) in &tally.scenarios {
        println!("  {count:>10}  {name}");
    }
    println!("elements compared:");
    for (invariant, count) in &tally.checked {
        println!("  {count:>10}  {invariant}");
    }
    println!("events:");
    for (what, count) in &tally.happened {
        println!("  {count:>10}  {what}");
    }
}

fn verdict(options: &Options, tally: &Totals) -> bool {
    for (seed, (scenario, violation)) in &tally.failures {
        println!("FAILED {scenario}: {violation}");
        println!("  replay: cargo xtask simulate --from {seed} --trace");
        if Mode::of(*seed).is_some() {
            println!("  minimal case: cargo xtask simulate --from {seed} --plan");
        }
    }
    let draws_applications = options.from < lifecycle::FIRST_SEED;
    if tally.compared == 0
        || (draws_applications && tally.runs >= FULL_COVERAGE_SEEDS / 2 && tally.compared <= 100 * tally.runs)
    {
        println!("FAILED: only {} results were compared", tally.compared);
        return false;
    }
    let mut gaps = tally.never_happened();
    let applications = Application::ALL.map(Application::name).into_iter();
    gaps.extend(applications.filter(|name| draws_applications && !tally.scenarios.contains_key(*name)));
    if !gaps.is_empty() {
        println!("never happened: {}", gaps.join(", "));
    }
    let unchecked = tally.never_checked();
    if !unchecked.is_empty() {
        let list: Vec<String> = unchecked.iter().map(ToString::to_string).collect();
        println!("never checked: {}", list.join(", "));
    }
    if options.seeds >= FULL_COVERAGE_SEEDS && tally.failures.is_empty() && !(gaps.is_empty() && unchecked.is_empty()) {
        println!(
            "FAILED: a batch of {} seeds must cover every event and invariant",
            options.seeds
        );
        return false;
    }
    tally.failures.is_empty()
}
