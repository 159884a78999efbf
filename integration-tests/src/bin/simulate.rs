//! Simulates applications under faults for a range of seeds, on all cores. `cargo xtask simulate` builds and runs this.
#![expect(clippy::print_stdout, reason = "a command line tool")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use millstream_integration_tests::applications::Application;
use millstream_integration_tests::history::{History, Invariant, check};
use millstream_integration_tests::simulation::{
    Batch, CLASSIC_SEEDS, Tally,
    combinations::{Combination, Mode},
    history, lifecycle,
    operators::{SUITES, Suite},
    run_batch, scenario,
};

/// A batch of at least this many seeds must contain every kind of event.
const LARGE: u64 = 1_000;

#[derive(Clone, Parser)]
#[command(group = clap::ArgGroup::new("models").args(["operators", "combinations"]))]
struct Arguments {
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Use classic groups, which have a separate range of seeds.
    #[arg(long)]
    classic: bool,
    /// Simulate truncation, topic re-creation, offset expiry, resets and deployments, in both kinds of group.
    #[arg(long, conflicts_with_all = ["classic", "history"])]
    lifecycle: bool,
    /// The same as --combinations --mode ordered.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle"])]
    event_time: bool,
    /// Compare async operators, timers and rolling features with naive models. Each suite runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time"])]
    operators: bool,
    /// With --operators: run only this suite.
    #[arg(long, requires = "operators")]
    suite: Option<String>,
    /// Compare random combinations of all operators with a model. Each mode runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators"])]
    combinations: bool,
    /// With --combinations: run only this mode.
    #[arg(long, requires = "combinations")]
    mode: Option<Mode>,
    /// Print the topology and the input of the first seed of a combination instead, and a minimal case if it fails.
    #[arg(long, conflicts_with = "trace")]
    plan: bool,
    /// Threads; 0: one for each core.
    #[arg(long, default_value_t = 0)]
    threads: usize,
    /// Continue after a seed has failed.
    #[arg(long)]
    keep_going: bool,
    /// Print every step of the first seed instead.
    #[arg(long)]
    trace: bool,
    /// With --trace: write the history of the seed to this file. Without: check the history in this file, and nothing else.
    #[arg(long)]
    history: Option<PathBuf>,
    /// Run mutation tests: each injected bug must be detected within the seeds.
    #[cfg_attr(not(feature = "mutants"), arg(requires = "models"))]
    #[arg(long)]
    teeth: bool,
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if arguments.classic {
        arguments.from += CLASSIC_SEEDS;
    }
    if arguments.event_time && !arguments.teeth {
        (arguments.combinations, arguments.mode) = (true, Some(Mode::Ordered));
    }
    if arguments.lifecycle {
        arguments.from += lifecycle::FIRST_SEED;
    }
    if std::env::var_os("RUST_LOG").is_some() {
        tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .without_time()
            .init();
    }
    if arguments.teeth && !millstream::dsl::engine::mutants::AVAILABLE {
        println!("FAILED: --teeth needs the feature `mutants` in an optimized build");
        return ExitCode::FAILURE;
    }
    if arguments.combinations {
        return code(combinations(&arguments));
    }
    if arguments.operators {
        return code(operators(&arguments));
    }
    #[cfg(feature = "mutants")]
    if arguments.teeth {
        let seeds = arguments.from..arguments.from + arguments.seeds;
        return code(millstream_integration_tests::simulation::mutants::detects_all(&seeds));
    }
    code(run(&arguments))
}

fn combinations(arguments: &Arguments) -> bool {
    let passes = |mode: Mode| match arguments.teeth {
        true => mode.detects_all(&(arguments.from..arguments.from + arguments.seeds)),
        false => run(&Arguments {
            from: arguments.from + mode.first_seed(),
            ..arguments.clone()
        }),
    };
    let modes = Mode::ALL
        .into_iter()
        .filter(|mode| arguments.mode.is_none_or(|chosen| chosen == *mode));
    modes.filter(|mode| !passes(*mode)).count() == 0
}

fn operators(arguments: &Arguments) -> bool {
    let is_chosen = |suite: &&Suite| arguments.suite.as_ref().is_none_or(|name| name == suite.name);
    if !SUITES.iter().any(|suite| is_chosen(&suite)) {
        let names: Vec<_> = SUITES.iter().map(|suite| suite.name).collect();
        println!("FAILED: unknown suite; expected one of {}", names.join(", "));
        return false;
    }
    let passes = |suite: &Suite| match arguments.teeth {
        true => suite.detects_all(&(arguments.from..arguments.from + arguments.seeds)),
        false => run(&Arguments {
            from: arguments.from + suite.first_seed(),
            ..arguments.clone()
        }),
    };
    SUITES.iter().filter(is_chosen).filter(|suite| !passes(suite)).count() == 0
}

fn run(arguments: &Arguments) -> bool {
    match &arguments.history {
        _ if arguments.plan => {
            let text = Combination::of(arguments.from).map(Combination::explain);
            println!(
                "{}",
                text.as_deref()
                    .unwrap_or("FAILED: --plan needs a seed of --combinations")
            );
            text.is_some_and(|text| !text.contains("FAILED"))
        }
        Some(file) if !arguments.trace => checked(file),
        _ if arguments.trace && arguments.from >= lifecycle::FIRST_SEED => {
            let (text, passed) = traced(arguments.from);
            println!("{text}");
            passed
        }
        file if arguments.trace => trace(arguments.from, file.as_deref()),
        _ => repeats(arguments.from, arguments.seeds.min(5)) && many(arguments),
    }
}

fn code(fine: bool) -> ExitCode {
    if fine { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Checks a history file from a simulation or a chaos test.
fn checked(file: &Path) -> bool {
    match History::read(file) {
        Ok(history) => verdict_on(&history),
        Err(error) => {
            println!("FAILED: {error}");
            false
        }
    }
}

fn verdict_on(history: &History) -> bool {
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
            None => println!("           -  {invariant}: the history has nothing to check it with"),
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
        Err(refused) => {
            println!("FAILED: {refused}");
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
    verdict_on(&history)
}

/// Returns the trace of a seed, and whether the simulation passed.
fn traced(seed: u64) -> (String, bool) {
    if let Some(suite) = Suite::of(seed) {
        return match suite.run(seed, true) {
            Ok((run, _)) => (run.trace().unwrap_or_default().to_owned(), true),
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
fn repeats(from: u64, seeds: u64) -> bool {
    for seed in from..from + seeds {
        let [first, second] = [(); 2].map(|()| traced(seed).0);
        if first != second || first.is_empty() {
            let at = first.lines().zip(second.lines()).position(|(a, b)| a != b);
            println!("FAILED: seed {seed} does not repeat itself: line {at:?}");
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
    println!("{seeds} seeds repeat themselves byte for byte");
    true
}

fn many(arguments: &Arguments) -> bool {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let batch = Batch {
        seeds: arguments.from..arguments.from + arguments.seeds,
        threads: if arguments.threads == 0 {
            cores
        } else {
            arguments.threads
        },
        stop_at_first: !arguments.keep_going,
    };
    let start = Instant::now();
    let progress = |done: u64, failed: u64| {
        let seconds = start.elapsed().as_secs_f64();
        let rate = done as f64 / seconds;
        let left = (arguments.seeds - done.min(arguments.seeds)) as f64 / rate.max(0.001);
        println!("{done:>8} seeds, {failed} failed, {rate:.1} a second, about {left:.0} s left");
    };
    let tally = run_batch(&batch, progress, |seed, violation| {
        println!("FAILED seed {seed}: {violation}")
    });
    report(&tally, start.elapsed().as_secs_f64());
    if let Some(mode) = Mode::of(arguments.from) {
        println!("{}", tally.pairs.report(mode == Mode::Ordered));
    }
    verdict(arguments, &tally)
}

fn report(tally: &Tally, seconds: f64) {
    println!(
        "{} seeds in {seconds:.1} s ({:.1} a second): {} steps, {:.1} h of simulated time, {} results compared",
        tally.runs,
        tally.runs as f64 / seconds,
        tally.steps,
        tally.virtual_ms as f64 / 3_600_000.0,
        tally.compared
    );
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

fn verdict(arguments: &Arguments, tally: &Tally) -> bool {
    for (seed, (scenario, violation)) in &tally.failures {
        println!("FAILED {scenario}: {violation}");
        println!("  replay: cargo xtask simulate --from {seed} --trace");
        if Mode::of(*seed).is_some() {
            println!("  minimal case: cargo xtask simulate --from {seed} --plan");
        }
    }
    let draws_applications = arguments.from < lifecycle::FIRST_SEED;
    if tally.compared == 0 || (draws_applications && tally.runs >= LARGE / 2 && tally.compared <= 100 * tally.runs) {
        println!("FAILED: only {} results were compared", tally.compared);
        return false;
    }
    let mut never = tally.never_happened();
    let applications = Application::ALL.map(Application::name).into_iter();
    never.extend(applications.filter(|name| draws_applications && !tally.scenarios.contains_key(*name)));
    if !never.is_empty() {
        println!("never happened: {}", never.join(", "));
    }
    let unchecked = tally.never_checked();
    if !unchecked.is_empty() {
        let list: Vec<String> = unchecked.iter().map(ToString::to_string).collect();
        println!("never checked: {}", list.join(", "));
    }
    if arguments.seeds >= LARGE && tally.failures.is_empty() && !(never.is_empty() && unchecked.is_empty()) {
        println!("FAILED: a batch of {} seeds must have met everything", arguments.seeds);
        return false;
    }
    tally.failures.is_empty()
}
