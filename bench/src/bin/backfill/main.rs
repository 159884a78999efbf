//! Measures how many records a back-fill through a repartition topic loses on a real broker, and what ordering costs.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod input;
mod instance;
mod report;
mod rows;

use std::{process::Command, time::Instant};

use clap::{Parser, Subcommand};
use millstream::{cluster::StartOffset, prelude::*};
use millstream_bench::process::Process;
use millstream_test_broker::{JvmCluster, ServerConfig, kafka_streams_libs};

use input::Counts;
use instance::Settings;
use report::{Costs, Run};
use rows::{Engine, ROWS, Row};

const PARTITIONS: i32 = 8;

/// Counts payments by merchant in one-minute windows, and compares the results with the input.
#[derive(Parser)]
struct Arguments {
    /// Scenarios to run, separated by commas. Default: all.
    #[arg(long, value_delimiter = ',', value_parser = ROWS.map(|row| row.name))]
    rows: Vec<String>,
    /// Factor for the number of records.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Runs of each scenario on each engine, in turns. The report has their medians.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Instance(Settings),
}

fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    if let Some(Child::Instance(settings)) = &arguments.child {
        return instance::serve(settings);
    }
    let config = ServerConfig::new(1)
        .for_measuring()
        .property("group.streams.min.heartbeat.interval.ms", 300)
        .property("group.streams.heartbeat.interval.ms", 300);
    let broker = JvmCluster::start(&config)?;
    println!("{}", report::HEADER);
    let mut is_correct = true;
    for row in ROWS {
        if arguments.rows.is_empty() || arguments.rows.iter().any(|name| name == row.name) {
            is_correct &= run(&broker.bootstrap(), &row.scaled(arguments.scale), arguments.runs)?;
        }
    }
    if is_correct {
        Ok(())
    } else {
        Err("results that must be complete differ from the input".into())
    }
}

/// Runs a scenario on each of its engines. Returns false if a count is too high, or if records were lost unexpectedly.
fn run(bootstrap: &str, row: &Row, rounds: u16) -> Result<bool, BoxError> {
    let cluster = KafkaCluster::connect(bootstrap, &[])?;
    let (mut expected, mut is_correct) = (Counts::new(), true);
    let mut runs = Vec::new();
    for (round, &engine) in (0..rounds).flat_map(|round| row.engines.iter().map(move |engine| (round, engine))) {
        let (id, state) = (format!("{}-{engine:?}-{round}", row.name), tempfile::tempdir()?);
        let input = format!("{}-in", if row.live_speed.is_some() { &id } else { row.name });
        let output = format!("{id}-out");
        cluster.create_topics(&[&input, &output], PARTITIONS)?;
        if row.live_speed.is_none() && expected.is_empty() {
            expected = input::write(&cluster, &input, row)?;
        }
        let settings = Settings {
            bootstrap: bootstrap.to_owned(),
            id,
            input,
            state: state.path().to_owned(),
            row: row.name.to_owned(),
            engine,
        };
        let costs = match engine {
            Engine::KafkaStreams => run_on_kafka_streams(&settings, row).map(|()| None)?,
            _ => Some(run_on_millstream(&cluster, &settings, row, &mut expected)?),
        };
        let (lost, excess) = input::compare(&cluster, &output, &expected)?;
        runs.push(Run {
            engine,
            lost,
            excess,
            costs,
        });
        let may_lose = engine == Engine::KafkaStreams || (engine == Engine::Default && row.instances > 1);
        is_correct &= excess == 0 && (lost == 0 || may_lose);
    }
    for &engine in row.engines {
        println!("{}", report::line(row, engine, &runs));
    }
    Ok(is_correct)
}

fn run_on_kafka_streams(settings: &Settings, row: &Row) -> Result<(), BoxError> {
    let source = settings.state.join("Backfill.java");
    std::fs::write(&source, include_str!("../../../backfill/Backfill.java"))?;
    let status = Command::new("java")
        .args(["-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"])
        .args([kafka_streams_libs()?.join("*"), source])
        .args([&settings.bootstrap, &settings.id, &settings.input])
        .arg(&settings.state)
        .args([row.grace_seconds.to_string(), row.records().to_string()])
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("Kafka Streams failed: {status}").into())
    }
}

fn call_all(instances: &mut [Process], command: &str) -> Result<Vec<f64>, BoxError> {
    instances.iter_mut().map(|instance| instance.call(command)).collect()
}

fn run_on_millstream(
    cluster: &KafkaCluster,
    settings: &Settings,
    row: &Row,
    expected: &mut Counts,
) -> Result<Costs, BoxError> {
    let mut instances = (0..row.instances)
        .map(|number| instance::start(settings, number))
        .collect::<Result<Vec<_>, _>>()?;
    call_all(&mut instances, "join")?;
    call_all(&mut instances, "resume")?;
    let (start, mut costs) = (Instant::now(), Costs::default());
    if row.kill
        && let Some(mut victim) = instances.pop()
    {
        // Wait until the victim has processed 5 % of the input. Every task receives more than that, so the wait ends.
        victim.call(&(row.records() / 20).to_string())?;
        drop(victim);
        costs.lag_at_kill = Some(instances[0].call("lag")?);
        let mut successor = instance::start(settings, instances.len())?;
        successor.call("resume")?;
        instances.push(successor);
    }
    match row.live_speed {
        Some(1) => {
            (*expected, costs.latency_ms) =
                measure_latency(cluster, settings, row).map(|(counts, ms)| (counts, Some(ms)))?
        }
        Some(_) => *expected = input::write(cluster, &settings.input, row)?,
        None => {}
    }
    call_all(&mut instances, "finish")?;
    costs.seconds = start.elapsed().as_secs_f64();
    costs.cpu_s = call_all(&mut instances, "cpu")?.iter().sum();
    costs.peak_mib = call_all(&mut instances, "memory")?.into_iter().fold(0.0, f64::max);
    instances.iter_mut().try_for_each(Process::close)?;
    Ok(costs)
}

/// Writes in real time, and measures the time from a payment to its committed result.
fn measure_latency(cluster: &KafkaCluster, settings: &Settings, row: &Row) -> Result<(Counts, [f64; 2]), BoxError> {
    let mut results = cluster.reader(
        &format!("{}-out", settings.id),
        I64Serde,
        I64Serde,
        StartOffset::Earliest,
    )?;
    let (mut latencies, warm_at) = (Vec::new(), input::now_ms() + 2_000);
    let expected = std::thread::scope(|scope| -> Result<Counts, BoxError> {
        let writer = scope.spawn(|| input::write(cluster, &settings.input, row));
        while !writer.is_finished() {
            let result = results
                .next(millis(100))?
                .filter(|result| result.timestamp_ms >= warm_at);
            latencies.extend(result.map(|result| input::now_ms() - result.timestamp_ms));
        }
        writer.join().map_err(|_| "the writer panicked")?
    })?;
    latencies.sort_unstable();
    let percentile = |p: usize| {
        latencies
            .get(latencies.len() * p / 100)
            .map(|&ms| ms as f64)
            .ok_or("no result arrived while input was written")
    };
    Ok((expected, [percentile(50)?, percentile(99)?]))
}
