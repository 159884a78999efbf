//! Runs the chaos scenarios against three Kafka brokers. Built and run by `cargo xtask chaos`.
#![expect(clippy::print_stdout, reason = "a command line tool")]

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use millstream_integration_tests::chaos::{
    ChaosEnv, ChaosResult, Outcome, RunInfo, Scenario, check_markers, format_report, format_table, fraction_that_fits,
    write_between_markers,
};
use millstream_integration_tests::kafka::KAFKA_VERSION;

use millstream_test_options::chaos::Options;

/// A mutation test: an injected bug (`mutant`), and the ID of the chaos scenario that must detect it. The scenario
/// injects `count` faults, beginning with its fault variant number `first`.
#[cfg(feature = "mutants")]
struct Mutation {
    mutant: &'static str,
    scenario: &'static str,
    first: u64,
    count: u64,
    /// The time within which the application must recover from a fault. It can be short, because failure is expected.
    recovery_bound: Duration,
    librdkafka: bool,
    /// The maximum number of runs. At least one run must detect the bug.
    attempts: u32,
}

#[cfg(feature = "mutants")]
const fn mutation(mutant: &'static str, scenario: &'static str, first: u64, count: u64) -> Mutation {
    Mutation {
        mutant,
        scenario,
        first,
        count,
        recovery_bound: MUTATION_RECOVERY_BOUND,
        librdkafka: false,
        attempts: 1,
    }
}

/// The mutation tests, ordered by scenario. Tests with the same faults share one control run without a bug.
#[cfg(feature = "mutants")]
const MUTATIONS: [Mutation; 15] = [
    mutation("OffsetTooHigh", "R01", 0, 3),
    mutation("OffsetTooLow", "R01", 0, 3),
    // Variant 10 gives the process all tasks, and the following ones kill it at each step up to its commit.
    Mutation {
        attempts: 3,
        ..mutation("StateBeforeTransaction", "R02", 10, 7)
    },
    // Variants 4 and 5 kill the process after it has sent the offsets, and after it has received the commit response.
    // Detection depends on timing. The wrong checkpoint skips changelog records, but later records may overwrite them.
    Mutation {
        attempts: 5,
        ..mutation("MarkTooHigh", "R02", 4, 2)
    },
    mutation("NoCommitOnRevoke", "R03", 0, 1),
    // A regular commit may fall due during the shutdown.
    Mutation {
        attempts: 3,
        ..mutation("NoLastCommit", "R05", 0, 1)
    },
    // A second process fences the first one. With this bug the first process still recovers, but only after the commit
    // timeout, so the test needs a shorter time limit.
    Mutation {
        recovery_bound: Duration::from_secs(8),
        ..mutation("FencedIsRetried", "R10", 1, 1)
    },
    // Variant 5 loses a commit that no abort follows. An abort could repair the effect of the bug.
    mutation("UnknownIsCommitted", "R21", 5, 1),
    // This test needs librdkafka. The native client gets a new epoch per transaction (KIP-890), which hides the bug.
    Mutation {
        librdkafka: true,
        ..mutation("ReuseProducer", "R22", 0, 1)
    },
    mutation("StateBeforeCommit", "R33", 0, 2),
    mutation("NoSeekBack", "R33", 0, 2),
    mutation("RestoredTooHigh", "R34", 0, 1),
    // In variant 1, no committed record overwrites the last aborted changelog records before the store is restored.
    mutation("RestoreUncommitted", "R35", 1, 1),
    mutation("LaterWritesCommitted", "R45", 0, 2),
    mutation("HeldOutputForgotten", "R45", 0, 2),
];
#[cfg(feature = "mutants")]
const MUTATION_RECOVERY_BOUND: Duration = Duration::from_secs(30);

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env()
                .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("warn")),
        )
        .init();
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn select_scenarios(names: &[String]) -> ChaosResult<Vec<Scenario>> {
    let all = Scenario::all();
    if names.is_empty() {
        return Ok(all);
    }
    let known = |name: &&String| all.iter().any(|r| r.id.eq_ignore_ascii_case(name));
    if let Some(unknown) = names.iter().find(|n| !known(n)) {
        let ids: Vec<_> = all.iter().map(|r| r.id).collect();
        return Err(format!("unknown scenario {unknown}; expected one of {}", ids.join(", ")).into());
    }
    let wanted = |scenario: &Scenario| names.iter().any(|n| scenario.id.eq_ignore_ascii_case(n));
    Ok(all.into_iter().filter(wanted).collect())
}

fn run(options: &Options) -> ChaosResult<bool> {
    let begin = Instant::now();
    let app = std::env::current_exe()?.with_file_name("counting-app");
    if options.mutants {
        #[cfg(feature = "mutants")]
        return detects_mutants(&app, options);
        #[cfg(not(feature = "mutants"))]
        return Err("--mutants needs the feature `mutants`".into());
    }
    let scenarios = select_scenarios(&options.scenarios)?;
    options.write.as_deref().map(check_markers).transpose()?;
    let limit = Duration::from_secs(60 * options.minutes);
    let fraction = fraction_that_fits(&scenarios, limit);
    let planned = |scenario: &Scenario| options.count.unwrap_or_else(|| scenario.count_at(fraction)).max(1);
    let estimate: Duration = scenarios
        .iter()
        .map(|scenario| scenario.estimate(planned(scenario)))
        .sum();
    println!("{} scenarios, about {:.0} minutes", scenarios.len(), minutes(estimate));
    for scenario in &scenarios {
        println!(
            "  {:<4} {:>4} of {:>4}  {}",
            scenario.id,
            planned(scenario),
            scenario.full_count,
            scenario.fault
        );
    }
    if options.list {
        return Ok(true);
    }
    let mut env = ChaosEnv::start(&app, options.seed)?;
    if options.classic || options.exact {
        env.use_classic_groups();
    }
    if options.librdkafka {
        env.use_librdkafka();
    }
    if options.operators {
        env.use_operators();
    }
    if options.exact {
        env.use_exact_topology();
    }
    let outcomes = run_all(&mut env, &scenarios, options, begin, limit)?;
    let text = format_report(&run_info(options, &outcomes, begin), &outcomes);
    println!("\n{text}");
    if let Some(path) = &options.write {
        write_between_markers(path, &text)?;
        println!("written to {}", path.display());
    }
    let has_failed = outcomes.iter().any(|o| o.failures().next().is_some());
    if has_failed && let Some(dir) = env.keep_logs() {
        println!("state and logs of the applications are in {}", dir.display());
    }
    Ok(!has_failed)
}

fn minutes(time: Duration) -> f64 {
    time.as_secs_f64() / 60.0
}

/// Collects the details needed to interpret and reproduce the run.
fn run_info(options: &Options, outcomes: &[Outcome], begin: Instant) -> RunInfo {
    let mut command = "cargo xtask chaos".to_owned();
    match options.count {
        Some(count) => write!(command, " --count {count}"),
        None => write!(command, " --minutes {}", options.minutes),
    }
    .unwrap_or_default();
    if !options.scenarios.is_empty() {
        let _ = write!(command, " --scenarios {}", options.scenarios.join(","));
    }
    if options.classic {
        command.push_str(" --classic");
    }
    if options.librdkafka {
        command.push_str(" --librdkafka");
    }
    if options.operators {
        command.push_str(" --operators");
    }
    if options.exact {
        command.push_str(" --exact");
    }
    let _ = write!(command, " --seed {}", options.seed);
    let injected: u64 = outcomes.iter().map(|o| o.injected).sum();
    let full: u64 = outcomes.iter().map(|o| o.full_count).sum();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (_, librdkafka) = rdkafka::util::get_rdkafka_version();
    RunInfo {
        command,
        took: begin.elapsed(),
        percent: 100.0 * injected as f64 / full.max(1) as f64,
        setting: format!(
            "{cores} cores; Apache Kafka {KAFKA_VERSION}, librdkafka {librdkafka}, three brokers with 256 MiB of heap \
             each, replication 3, `min.insync.replicas=2`; session timeout 3 s, transaction timeout 6 s.",
        ),
    }
}

/// Returns the mutation tests of the named scenarios. An empty selection is an error, because it would pass.
#[cfg(feature = "mutants")]
fn select_mutations(names: &[String]) -> ChaosResult<Vec<&'static Mutation>> {
    let scenarios = select_scenarios(names)?;
    let wanted = |mutation: &&Mutation| scenarios.iter().any(|scenario| scenario.id == mutation.scenario);
    let selected: Vec<_> = MUTATIONS.iter().filter(wanted).collect();
    if selected.is_empty() {
        let names = names.join(", ");
        return Err(
            format!("no mutation test uses {names}; `--mutants --list` shows the scenarios that have one").into(),
        );
    }
    if !names.is_empty() {
        for Scenario { id, .. } in &scenarios {
            if selected.iter().all(|mutation| mutation.scenario != *id) {
                println!("warning: {id} is skipped, because no mutation test uses it");
            }
        }
    }
    Ok(selected)
}

/// Checks that each injected bug makes its scenario fail, and that the scenario passes without the bug.
#[cfg(feature = "mutants")]
fn detects_mutants(app: &Path, options: &Options) -> ChaosResult<bool> {
    let selected = select_mutations(&options.scenarios)?;
    if options.list {
        for mutation in selected {
            println!("{:<4} {}", mutation.scenario, mutation.mutant);
        }
        return Ok(true);
    }
    let mut env = ChaosEnv::start(app, options.seed)?;
    let begin = Instant::now();
    let mut all = true;
    let mut controls = Vec::new();
    for (index, mutation) in selected.iter().enumerate() {
        let Mutation {
            mutant,
            scenario: id,
            first,
            count,
            recovery_bound,
            librdkafka,
            attempts,
        } = **mutation;
        let scenario = select_scenarios(&[id.to_owned()])?
            .into_iter()
            .next()
            .ok_or("no such scenario")?;
        env.set_recovery_bound(recovery_bound);
        env.use_native_client();
        if librdkafka {
            env.use_librdkafka();
        }
        if !controls.contains(&(id, first, count)) {
            let outcome = scenario.run_from(&mut env, first, count);
            let violation = outcome.failures().next();
            match violation {
                None => println!("{id} from {first}, {count} times, without a bug: passed"),
                Some(violation) => println!("{id} from {first} FAILS WITHOUT A BUG: {violation}"),
            }
            all &= violation.is_none();
            controls.push((id, first, count));
        }
        env.set_environment(&[("MILLSTREAM_MUTANT", mutant)]);
        let detected = (1..=attempts).find_map(|attempt| {
            let outcome = scenario.run_from(&mut env, first, count);
            if let (None, Some(error)) = (outcome.app_violation(), outcome.violations.first()) {
                println!("  {mutant}: harness error in attempt {attempt}: {error}");
            }
            Some((attempt, outcome.app_violation()?.clone()))
        });
        env.set_environment(&[]);
        match &detected {
            Some((attempt, violation)) => {
                println!("  {mutant}: {id} failed as expected in attempt {attempt}: {violation}")
            }
            None => println!("  {mutant}: {id} DID NOT DETECT IT"),
        }
        all &= detected.is_some();
        println!(
            "    {} of {}, {:.1} min so far",
            index + 1,
            selected.len(),
            minutes(begin.elapsed())
        );
    }
    let verdict = if all { "every bug was detected" } else { "FAILED" };
    println!("{verdict}, {:.1} min", minutes(begin.elapsed()));
    Ok(all)
}

/// Runs the scenarios in order. Before each scenario, the fault counts are scaled to fit the time that remains.
fn run_all(
    env: &mut ChaosEnv,
    scenarios: &[Scenario],
    options: &Options,
    begin: Instant,
    limit: Duration,
) -> ChaosResult<Vec<Outcome>> {
    let mut history = open(options.history.as_deref())?;
    let mut outcomes: Vec<Outcome> = Vec::new();
    let (mut took, mut estimated) = (Duration::ZERO, Duration::ZERO);
    for (index, scenario) in scenarios.iter().enumerate() {
        // The ratio of actual to estimated duration.
        let pace = if estimated.is_zero() {
            1.0
        } else {
            (took.as_secs_f64() / estimated.as_secs_f64()).clamp(0.5, 3.0)
        };
        let rest = scenarios.get(index..).unwrap_or_default();
        let fraction = fraction_that_fits(rest, limit.saturating_sub(begin.elapsed()).div_f64(pace));
        let count = options.count.unwrap_or_else(|| scenario.count_at(fraction)).max(1);
        let started = Instant::now();
        let outcome = scenario.run(env, count);
        took += started.elapsed();
        estimated += scenario.estimate(count);
        println!("{}", outcome.summary_line());
        for violation in &outcome.violations {
            println!("    VIOLATION {violation}");
        }
        outcome.slow.iter().for_each(|slow| println!("    {slow}"));
        let to_go = rest
            .iter()
            .skip(1)
            .map(|r| r.estimate(options.count.unwrap_or_else(|| r.count_at(fraction))));
        println!(
            "    {} of {} scenarios, {:.1} min so far, about {:.1} min to go",
            index + 1,
            scenarios.len(),
            minutes(begin.elapsed()),
            minutes(to_go.sum::<Duration>().mul_f64(pace))
        );
        if let Some(file) = &mut history {
            writeln!(file, "{}", serde_json::to_string(&outcome)?)?;
        }
        outcomes.push(outcome);
        if let Some(path) = &options.table {
            std::fs::write(path, format_table(&outcomes))?;
        }
    }
    Ok(outcomes)
}

fn open(history: Option<&Path>) -> ChaosResult<Option<std::fs::File>> {
    let open = |path| std::fs::OpenOptions::new().create(true).append(true).open(path);
    Ok(history.map(open).transpose()?)
}
