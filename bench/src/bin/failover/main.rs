//! Measures how soon reads and tasks resume after an instance is killed or frozen, on a real broker.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod instance;
mod lists;

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Instant,
};

use clap::{Parser, Subcommand};
use millstream::{partition_of, prelude::*};
use millstream_test_broker::{JvmCluster, ServerConfig, Signal};

use instance::{Instance, Settings};

const PARTITIONS: i32 = 6;
const INSTANCES: usize = 3;
/// Active tasks per instance.
const TASKS_PER_INSTANCE: i32 = PARTITIONS / INSTANCES as i32;
const ALLOW_STALE: &str = "max_staleness_ms=2000";

/// Three instances count live input under exactly-once, with one standby replica and the default session timeout.
#[derive(Parser)]
struct Arguments {
    /// Repetitions of each fault. The table shows the worst.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Additional rows in the store, a third of which the replacement restores.
    #[arg(long, default_value_t = 30_000)]
    rows: i64,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Instance(Settings),
    /// Serves recommendation lists by query from two instances instead, and kills one.
    Lists(lists::Options),
}

fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    match arguments.child {
        Some(Child::Instance(settings)) => return instance::serve(settings),
        Some(Child::Lists(options)) => return lists::run(&options),
        None => {}
    }
    let broker = JvmCluster::start(&ServerConfig::new(1))?;
    println!(
        "| Group | Fault | Reads resume | Reported staleness | Replacement has its tasks | All partitions commit |"
    );
    println!("|---|---|---|---|---|---|");
    ["streams", "classic"]
        .into_iter()
        .try_for_each(|protocol| run(&broker.bootstrap(), protocol, &arguments))
}

/// One key of each partition.
fn keys() -> impl Iterator<Item = i64> {
    (0..PARTITIONS).filter_map(|p| (0..1_000_i64).find(|key| partition_of(&key.to_be_bytes(), PARTITIONS) == p))
}

fn wait_until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T, BoxError> {
    let start = Instant::now();
    while start.elapsed() < seconds(60) {
        if let Some(value) = poll() {
            return Ok(value);
        }
        std::thread::sleep(millis(20));
    }
    Err(format!("timed out waiting until {what}").into())
}

/// Waits until a key's count in its active task meets the condition.
fn wait_for_count(via: &Instance, key: i64, condition: impl Fn(i64) -> bool) -> Result<i64, BoxError> {
    wait_until("a key has the expected count", || {
        via.query(&format!("/{key}"))?["value"]
            .as_i64()
            .filter(|n| condition(*n))
    })
}

fn wait_for_assignment(instances: &[Instance]) -> Result<(), BoxError> {
    wait_until("tasks and standby replicas are in place", || {
        let replicas: i32 = instances.iter().map(|instance| instance.partitions(ALLOW_STALE)).sum();
        (replicas == 2 * PARTITIONS
            && instances
                .iter()
                .all(|instance| instance.partitions("") == TASKS_PER_INSTANCE))
        .then_some(())
    })
}

fn run(bootstrap: &str, protocol: &str, arguments: &Arguments) -> Result<(), BoxError> {
    let cluster = KafkaCluster::connect(bootstrap, &[])?;
    cluster.create_topics(&[protocol], PARTITIONS)?;
    let start = |number, port| Instance::start(bootstrap, protocol, number, port);
    let mut instances = (0..INSTANCES)
        .map(|number| start(number, None))
        .collect::<Result<Vec<_>, _>>()?;
    wait_for_assignment(&instances)?;
    cluster.write(
        protocol,
        I64Serde,
        I64Serde,
        (1..=arguments.rows).map(|row| (-row, 1_i64)),
    )?;
    let done = AtomicBool::new(false);
    let sent = std::thread::scope(|scope| {
        let feeder = scope.spawn(|| produce_input(&cluster, protocol, &done));
        let measured = [(Signal::Kill, "kill -9"), (Signal::Pause, "SIGSTOP")]
            .into_iter()
            .try_for_each(|(signal, name)| {
                let mut worst = [0.0_f64; 4];
                for _ in 0..arguments.rounds {
                    let times = fail_over(&mut instances, signal, |port| start(INSTANCES - 1, Some(port)))?;
                    worst = std::array::from_fn(|column| worst[column].max(times[column]));
                }
                println!(
                    "| {protocol} | `{name}` | {} |",
                    worst.map(|time| format!("{time:.2} s")).join(" | ")
                );
                Ok::<(), BoxError>(())
            });
        done.store(true, Relaxed);
        measured.and(feeder.join().map_err(|_| "the writer panicked")?)
    })?;
    keys().try_for_each(|key| wait_for_count(&instances[0], key, |n| n == sent).map(drop))
}

/// Returns the number of records written for each key.
fn produce_input(cluster: &KafkaCluster, topic: &str, done: &AtomicBool) -> Result<i64, BoxError> {
    let (mut writer, mut sent) = (cluster.writer(topic, I64Serde, I64Serde)?, 0);
    while !done.load(Relaxed) {
        keys().try_for_each(|key| writer.send(key, 1_i64))?;
        writer.flush()?;
        sent += 1;
        std::thread::sleep(millis(20));
    }
    Ok(sent)
}

/// Sends `signal` to one instance and replaces that instance. Returns, in seconds: the time until reads resume, their
/// staleness, and the times from the replacement's start until it has its tasks and until all partitions commit.
fn fail_over(
    instances: &mut Vec<Instance>,
    signal: Signal,
    replace: impl Fn(u16) -> Result<Instance, BoxError>,
) -> Result<[f64; 4], BoxError> {
    keys().try_for_each(|key| wait_for_count(&instances[0], key, |n| n > 0).map(drop))?;
    wait_for_assignment(instances)?;
    // Give the instances time to learn each other's addresses, and to stop avoiding the address that failed last round.
    std::thread::sleep(seconds(2));
    let victim = instances.pop().ok_or("no instance")?;
    let (fault, mut staleness_ms) = (Instant::now(), 0.0_f64);
    victim.signal(signal)?;
    for survivor in &*instances {
        for key in keys() {
            let row = wait_until("a read succeeds", || survivor.query(&format!("/{key}?{ALLOW_STALE}")))?;
            staleness_ms = staleness_ms.max(row["copy_behind_ms"].as_f64().unwrap_or(0.0));
        }
    }
    let (reads, port) = (fault.elapsed().as_secs_f64(), victim.port);
    drop(victim);
    let started = Instant::now();
    let replacement = replace(port)?;
    wait_until("the replacement has its tasks", || {
        (replacement.partitions("") >= TASKS_PER_INSTANCE).then_some(())
    })?;
    let tasks = started.elapsed().as_secs_f64();
    let before = keys()
        .map(|key| wait_for_count(&replacement, key, |_| true))
        .collect::<Result<Vec<_>, _>>()?;
    for (key, before) in keys().zip(before) {
        wait_for_count(&replacement, key, |n| n > before)?;
    }
    instances.push(replacement);
    Ok([reads, staleness_ms / 1e3, tasks, started.elapsed().as_secs_f64()])
}
