//! Measures the time from a request to its committed reply, and what `commit_when_idle` costs on a backlog.
mod caller;
mod options;

use std::{
    collections::HashMap,
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use millstream::prelude::*;
use millstream_test_broker::ServerConfig;

use self::{
    caller::Load,
    options::{Options, Row},
};
use crate::{
    broker::Broker,
    engine::{Engine, Job, Process},
    harness::Harness,
    options::Options as Common,
    usage::Usage,
};

/// Selects this benchmark.
pub(crate) const ARGUMENT: &str = "latency";
const PARTITIONS: u16 = 6;
/// Unmeasured load before and after the measured period.
const LEAD_IN: Duration = Duration::from_millis(1_200);
const LEAD_OUT: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(30);
const HEADER: &str = "| Brokers | Requests/s | Topology | Engine | Commits | p50 ms | p99 ms | Max ms | Engine cores (JIT) | \
                      Broker cores (JIT) |\n|---|---|---|---|---|---|---|---|---|---|";

#[derive(Clone, Copy)]
struct Case {
    row: Row,
    rate: u32,
    /// The commit interval of Kafka Streams, or `None` for Millstream with `commit_when_idle`.
    commit_ms: Option<u64>,
    seconds: u64,
}

impl Case {
    fn engine(self) -> Engine {
        self.commit_ms.map_or(Engine::Millstream, |_| Engine::KafkaStreams)
    }
}

struct Measured {
    case: Case,
    /// The median, the 99th percentile and the maximum.
    ms: [f64; 3],
    line: String,
}

/// The cases of one cluster.
struct Runner<'a> {
    options: &'a Options,
    common: &'a Common,
    broker: &'a mut Broker,
    /// Kafka Streams keeps its JVM, to stay warm.
    jvms: &'a mut HashMap<Engine, Process>,
    jobs: u32,
}

pub(crate) fn run() -> Result<(), BoxError> {
    let options = Options::parse_from(std::env::args().skip(1));
    if options.engines.iter().any(|engine| engine.is_flink()) {
        return Err("Flink has none of these topologies; choose kafka-streams or millstream".into());
    }
    let runs = options.backlog_runs.max(1).to_string();
    let common = Common::parse_from(["compare", "backlog", "--runs", &runs, "--minutes", "60"]);
    let (mut jvms, mut table, mut backlog) = (HashMap::new(), vec![HEADER.to_owned()], None);
    for &brokers in &options.brokers {
        let mut broker = Broker::start(PARTITIONS, brokers.into(), |config| tuned(config, brokers, &options))?;
        let mut runner = Runner {
            options: &options,
            common: &common,
            broker: &mut broker,
            jvms: &mut jvms,
            jobs: 0,
        };
        runner.warm_up(options.warm_up_seconds / u64::from(brokers))?;
        for &rate in &options.rates {
            table.extend(runner.measure_rows(rate)?);
        }
        if backlog.is_none() && options.backlog_runs > 0 {
            let workloads = common.workloads()?;
            backlog = Some(Harness::start(&common, &workloads, broker)?.run_all(&workloads));
        }
    }
    println!(
        "\n{}\n\nEvery reply was as expected. A latency of {TIMEOUT:?} is a timeout.",
        table.join("\n")
    );
    if cfg!(debug_assertions) {
        println!("**Millstream was not optimised.**");
    }
    backlog.map_or(Ok(()), |report| report.print(&common))
}

fn tuned(config: ServerConfig, brokers: u16, options: &Options) -> ServerConfig {
    // With its initial heap, a broker pauses for 30 ms or more every second, which alone would decide the 99th percentile.
    let heap = ["-Xms2g", "-Xmx2g", "-Xmn1536m", "-XX:+AlwaysPreTouch"];
    // The optimising compilers of several brokers would occupy a small machine for the whole run.
    let compiler = (brokers > 1).then_some("-XX:TieredStopAtLevel=1");
    let flags = heap.into_iter().chain(compiler);
    let config = flags.fold(config, |config, flag| config.jvm_option(flag.to_owned()));
    let properties = options.broker_property.iter();
    properties.fold(config, |config, (name, value)| config.property(name, value))
}

impl Runner<'_> {
    /// Runs the transaction code of the brokers, and Kafka Streams, until they are compiled.
    fn warm_up(&mut self, seconds: u64) -> Result<(), BoxError> {
        let engines = &self.options.engines;
        let seconds = seconds / engines.len() as u64;
        // A moderate rate gives the most commits, and does not overload cold brokers.
        for engine in engines.iter().filter(|_| seconds > 0) {
            print!("warm-up: ");
            self.measure(Case {
                row: Row::One,
                rate: 500,
                commit_ms: (*engine == Engine::KafkaStreams).then_some(5),
                seconds,
            })?;
        }
        Ok(())
    }

    fn measure_rows(&mut self, rate: u32) -> Result<Vec<String>, BoxError> {
        let (options, mut lines) = (self.options, Vec::new());
        let mut intervals = options.commit_ms.clone();
        for &row in &options.rows {
            let case = |commit_ms| Case {
                row,
                rate,
                commit_ms,
                seconds: options.seconds,
            };
            if options.engines.contains(&Engine::KafkaStreams) && !row.is_ordered() {
                let all = intervals.iter().map(|ms| self.measure(case(Some(*ms))));
                let all = all.collect::<Result<Vec<_>, _>>()?;
                let cost = |measured: &Measured| measured.ms[0] * measured.ms[1];
                if let Some(best) = all.into_iter().min_by(|a, b| cost(a).total_cmp(&cost(b))) {
                    intervals = best.case.commit_ms.into_iter().collect();
                    lines.push(best.line);
                }
            }
            if options.engines.contains(&Engine::Millstream) {
                lines.push(self.measure(case(None))?.line);
            }
        }
        Ok(lines)
    }

    fn measure(&mut self, case: Case) -> Result<Measured, BoxError> {
        let (engine, state) = (case.engine(), tempfile::tempdir()?);
        self.jobs += 1;
        let id = format!("latency{}-{}", self.jobs, case.row.topology());
        let job = Job {
            topology: case.row.topology().to_owned(),
            bootstrap: self.broker.bootstrap(None),
            inputs: vec![format!("{id}-in")],
            output: format!("{id}-out"),
            id,
            state_dir: state.path().to_owned(),
            compression: "none".to_owned(),
            threads: 1,
            commit_ms: case.commit_ms.unwrap_or(self.common.commit_ms),
            commit_when_idle: case.commit_ms.is_none(),
            state_bytes: self.common.state_mib << 20,
            // A record cache would merge requests.
            cache_bytes: 0,
            lead_in: 0,
        };
        self.broker.create(&job.inputs[0])?;
        self.broker.create(&job.output)?;
        let mut process = match self.jvms.remove(&engine) {
            Some(process) => process,
            None => Process::start(engine, self.common)?,
        };
        process.call(&serde_json::to_string(&job)?, TIMEOUT)?;
        process.call("resume", TIMEOUT)?;
        let measured =
            (self.apply_load(case, &job, process.id())).map_err(|e| format!("{} on {engine}: {e}", job.id))?;
        println!("{} {}", measured.line, process.call("finish", TIMEOUT)?);
        process.call("stop", TIMEOUT)?;
        if engine != Engine::Millstream {
            self.jvms.insert(engine, process);
        }
        self.broker.delete_topics_of(&job)?;
        Ok(measured)
    }

    fn apply_load(&self, case: Case, job: &Job, pid: u32) -> Result<Measured, BoxError> {
        let client: caller::Client = self.broker.cluster.requester(&job.inputs[0], &job.output)?;
        let client = client
            .max_pending(usize::MAX)
            .max_pending_bytes(1 << 30)
            .timeout(TIMEOUT);
        let load = Load {
            rate: case.rate,
            repartitions: case.row.repartitions(),
            measured: LEAD_IN..LEAD_IN + seconds(case.seconds),
            length: LEAD_IN + seconds(case.seconds) + LEAD_OUT,
        };
        let (brokers, start) = (self.broker.pids(), Instant::now());
        let usage_at = |at: Duration| -> Result<_, BoxError> {
            thread::sleep((start + at).saturating_duration_since(Instant::now()));
            Ok([cpu_and_jit_s(&[pid])?, cpu_and_jit_s(&brokers)?])
        };
        let (before, after, latencies) = thread::scope(|scope| {
            let calls = scope.spawn(|| caller::call(&client, &load, start));
            (usage_at(load.measured.start), usage_at(load.measured.end), calls.join())
        });
        let (before, after, latencies) = (before?, after?, latencies.map_err(|_| "the caller has panicked")??);
        let last = latencies.len().checked_sub(1).ok_or("no request was measured")?;
        let ms = [50, 99, 100].map(|percent| latencies[last * percent / 100].as_secs_f64() * 1e3);
        let [engine_cores, broker_cores] = [0, 1].map(|of| {
            let [cpu, jit] = [0, 1].map(|part| (after[of][part] - before[of][part]) / case.seconds as f64);
            format!("{cpu:.2} ({jit:.2})")
        });
        let commits = case.commit_ms.map_or("when idle".to_owned(), |ms| format!("{ms} ms"));
        let (size, rate, topology, engine) = (brokers.len(), case.rate, &job.topology, case.engine());
        let [p50, p99, max] = ms;
        let line = format!(
            "| {size} | {rate} | `{topology}` | {engine} | {commits} | {p50:.1} | {p99:.1} | {max:.0} | {engine_cores} | \
             {broker_cores} |"
        );
        Ok(Measured { case, ms, line })
    }
}

fn cpu_and_jit_s(pids: &[u32]) -> Result<[f64; 2], BoxError> {
    pids.iter().try_fold([0.0; 2], |[cpu, jit], pid| {
        Usage::of(*pid).map(|usage| [cpu + usage.cpu_s, jit + usage.jit_s])
    })
}
