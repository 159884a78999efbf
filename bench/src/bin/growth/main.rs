//! Checks that ten times the size costs about ten times the CPU time, and no more memory than `memory_bytes` allows.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod case;
mod input;
mod instance;
mod operators;
mod stores;
mod total;

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use clap::{Parser, Subcommand};
use millstream::prelude::*;
use millstream_bench::{
    broker::Broker,
    http_succeeds,
    process::Process,
    usage::{Usage, peak_mib},
};
use millstream_test_broker::free_ports;

use case::{Job, Kind};
use input::{DAY_MS, Other, Record, Shape, closing_records};

const MAX_RATIO: f64 = 15.0;
/// The factor from the second size to the third.
const FURTHER: i64 = 3;
/// The manual's margin: a container needs a quarter more than `memory_bytes`.
const MEMORY_MARGIN: f64 = 1.25;
/// CPU time is counted in ticks of 10 ms, so a ratio to less than this would be noise.
const MIN_CPU_S: f64 = 0.03;

/// Runs each case at two sizes on a broker on loopback. Fails if one grows too fast, or has a wrong output.
#[derive(Parser)]
struct Options {
    /// Only the cases with one of these texts in their name, such as `sessions: burst`.
    filters: Vec<String>,
    /// Multiplies the number of records.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i64).range(1..=4))]
    scale: i64,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Instance(instance::Settings),
}

fn cases() -> Vec<(Job, Shape)> {
    use operators::{aggregations, joins, others, windows, without_broker};
    let jobs = [
        aggregations(),
        windows(),
        joins(),
        stores::collections(),
        stores::plain(),
        others(),
        without_broker(),
    ]
    .concat();
    let of_job = |job: Job| job.shapes.iter().map(move |shape| (job, *shape));
    jobs.into_iter().flat_map(of_job).collect()
}

struct Cost {
    cpu_s: f64,
    mib: f64,
}

struct Runner {
    broker: Broker,
    /// The timestamp of the start of each input. The closing records are in the past too.
    start_ms: i64,
    /// The topics that cases share, by the side, shape, size and partitions of their records.
    inputs: BTreeMap<(Option<Other>, Shape, i64, i32), String>,
}

impl Runner {
    fn input(&mut self, other: Option<Other>, shape: Shape, size: i64, partitions: i32) -> Result<String, BoxError> {
        if let Some(topic) = self.inputs.get(&(other, shape, size, partitions)) {
            return Ok(topic.clone());
        }
        let topic = self.broker.new_topic(partitions, &[])?;
        let mut writer = self.broker.cluster.writer::<i64, i64>(&topic, I64Serde, I64Serde)?;
        let mut send = |(key, value, time): Record| writer.send_at(key, value, self.start_ms + time);
        match other {
            Some(other) => other.records(shape, size).try_for_each(&mut send),
            None => shape.records(size).try_for_each(&mut send),
        }?;
        closing_records(partitions).try_for_each(send)?;
        writer.flush()?;
        self.inputs.insert((other, shape, size, partitions), topic.clone());
        Ok(topic)
    }

    /// Returns a topic with requests, which have the time of their arrival.
    fn requests(&mut self, shape: Shape, size: i64, partitions: i32) -> Result<String, BoxError> {
        let topic = (self.broker).new_topic(partitions, &[("message.timestamp.type", "LogAppendTime")])?;
        let mut writer = self.broker.cluster.writer::<i64, i64>(&topic, I64Serde, I64Serde)?;
        for (key, value, _) in shape.records(size) {
            let headers = Headers::new();
            headers.add("kafka_correlationId", Some(&value.to_be_bytes()));
            writer.send_with_headers(key, value, None, &headers)?;
        }
        writer.flush()?;
        Ok(topic)
    }

    fn run(&mut self, (case, job, shape): (usize, &Job, Shape), size: i64) -> Result<Cost, BoxError> {
        let (records, partitions) = (job.records(size), job.partitions(size));
        let (input, other) = match job.kind {
            Kind::Requests => (
                self.requests(shape, records, partitions)?,
                self.broker.new_topic(partitions, &[])?,
            ),
            _ => (
                self.input(None, shape, records, partitions)?,
                self.input(Some(job.other), shape, records, partitions)?,
            ),
        };
        let topics = [input, other, self.broker.new_topic(partitions, &[])?];
        let (state, port, id) = (tempfile::tempdir()?, free_ports(1)?[0], self.broker.unique_name("app"));
        let (path, bootstrap) = (state.path().display().to_string(), self.broker.bootstrap());
        let settings = [
            case.to_string(),
            size.to_string(),
            bootstrap,
            id,
            path,
            port.to_string(),
        ];
        let mut process = Process::start(settings.iter().chain(&topics))?;
        process.call("start")?;
        let before = Usage::of(process.id())?.cpu_s;
        let mut total = process.call("run")? as i64;
        if job.kind == Kind::Http {
            read_through_http(port, size)?;
        }
        let (cpu_s, mib) = (Usage::of(process.id())?.cpu_s - before, peak_mib(process.id())?);
        drop(process);
        if job.kind.has_broker() {
            total = total::of_topic(&self.broker.cluster, &topics[2], job.output)?;
        }
        match (job.total)(shape, size) {
            expected if expected == total => Ok(Cost { cpu_s, mib }),
            expected => Err(format!("the results of size {size} add up to {total} instead of {expected}").into()),
        }
    }
}

/// Requests each route that reads the stores or the metrics, and looks up every hundredth key.
fn read_through_http(port: u16, size: i64) -> Result<(), BoxError> {
    let routes = [
        "/tables/rows?limit=10000",
        "/tables/rows?key=0&key=1",
        "/tables",
        "/status",
        "/metrics",
        "/topology",
    ];
    let lookups = (0..size).step_by(100).map(|key| format!("/tables/rows/{key}"));
    match (routes.into_iter().map(str::to_owned).chain(lookups)).find(|path| !http_succeeds(port, path, minutes(1))) {
        Some(path) => Err(format!("GET {path} has failed").into()),
        None => Ok(()),
    }
}

/// Runs a case. Returns the cells of its row, and whether it is within the limits.
fn judge(job: &Job, size: i64, mut run: impl FnMut(i64) -> Result<Cost, BoxError>) -> Result<(String, bool), BoxError> {
    let (small, large) = (run(size)?, run(10 * size)?);
    let ratio = large.cpu_s / small.cpu_s.max(MIN_CPU_S);
    let allowed_mib = MEMORY_MARGIN * job.memory_mib(10 * size) as f64;
    // The test driver keeps its stores in memory, and has no budget.
    let fits = large.mib <= allowed_mib || job.kind == Kind::Driver;
    let (verdict, passes) = if !fits {
        (format!("**over {allowed_mib:.0} MiB**"), false)
    } else if job.is_quadratic {
        ("quadratic".to_owned(), true)
    } else if ratio <= MAX_RATIO {
        (String::new(), true)
    } else {
        // A record costs more once the state outgrows the caches. That is one step, which a third size tells from a curve.
        // Both exceed the limit.
        let further = run(10 * FURTHER * size)?.cpu_s / large.cpu_s;
        let is_linear = further <= FURTHER as f64 * MAX_RATIO / 10.0;
        let name = if is_linear {
            "outgrows the caches"
        } else {
            "**too slow**"
        };
        (format!("{name}; {further:.1} at three times that"), false)
    };
    let cells = format!(
        "{:.2} | {:.2} | {ratio:.1} | {:.0} | {:.0} | {verdict}",
        small.cpu_s, large.cpu_s, small.mib, large.mib
    );
    Ok((cells, passes))
}

fn main() -> Result<(), BoxError> {
    let options = Options::parse();
    if let Some(Child::Instance(settings)) = &options.child {
        return instance::serve(settings);
    }
    let mut runner = Runner {
        broker: Broker::start()?,
        start_ms: (UNIX_EPOCH.elapsed()?.as_millis() as i64 / DAY_MS - 4) * DAY_MS,
        inputs: BTreeMap::new(),
    };
    println!(
        "| Case | Size | CPU, s | At ten times | Ratio | Peak MiB | At ten times | Note |\n|---|---|---|---|---|---|---|---|"
    );
    let (mut count, mut failures) = (0, 0);
    for (case, (job, shape)) in cases().into_iter().enumerate() {
        let name = format!("{}: {}", job.name, format!("{shape:?}").to_lowercase());
        if !options.filters.is_empty() && !options.filters.iter().any(|filter| name.contains(filter)) {
            continue;
        }
        let is_scaled = !job.is_quadratic && !matches!(job.kind, Kind::Operators | Kind::Build);
        let size = job.size * if is_scaled { options.scale } else { 1 };
        let judged = judge(&job, size, |size| runner.run((case, &job, shape), size));
        let (cells, passes) = judged.unwrap_or_else(|error| (format!("| | | | | **{error}**"), false));
        println!("| {name} | {size} | {cells} |");
        (count, failures) = (count + 1, failures + usize::from(!passes));
    }
    match (count, failures) {
        (0, _) => Err("no case matches the filters".into()),
        (_, 0) => Ok(()),
        _ => Err(format!("{failures} of {count} cases have failed").into()),
    }
}
