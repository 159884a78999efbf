//! Measures the time from a request to its committed reply, and what `commit_when_idle` costs on a backlog.
mod caller;
mod options;

use std::{
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use millstream::prelude::*;
use millstream_bench::{
    BROKER_HEAP, median, percentiles,
    usage::{Usage, resident_mib},
};
use millstream_test_broker::ServerConfig;

use self::{
    caller::Load,
    options::{Options, Row},
};
use crate::{
    broker::Broker,
    digest::Output,
    engine::Engine,
    harness::Harness,
    measurement::Measurement,
    options::Options as Common,
    report::Sample,
    workloads::{Measure, workload},
};

/// The command-line argument that selects this benchmark.
pub(crate) const ARGUMENT: &str = "latency";
const PARTITIONS: u16 = 6;
/// Unmeasured load before the measured period.
const LEAD_IN: Duration = Duration::from_millis(1_200);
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

struct CaseResult {
    case: Case,
    /// The median, the 99th percentile and the maximum.
    ms: [f64; 3],
    line: String,
}

/// The cases of one cluster.
struct Runner<'a, 'h> {
    options: &'a Options,
    common: &'a Common,
    harness: &'a mut Harness<'h>,
}

pub(crate) fn run() -> Result<(), BoxError> {
    let options = Options::parse_from(std::env::args().skip(1));
    if options
        .engines
        .iter()
        .any(|engine| !matches!(engine, Engine::KafkaStreams | Engine::Millstream))
    {
        return Err("this suite has only two engines; choose kafka-streams or millstream".into());
    }
    let runs = options.backlog_runs.max(1).to_string();
    let common = Common::parse_from(["compare", "backlog", "--runs", &runs]);
    let (mut previous, mut table, mut backlog) = (None::<Harness<'_>>, vec![HEADER.to_owned()], None);
    for &brokers in &options.brokers {
        // Kafka Streams keeps its JVM from one cluster to the next, to stay warm.
        let jvms = previous.map(|harness| harness.jvms).unwrap_or_default();
        let broker = Broker::start(PARTITIONS, brokers.into(), |config| {
            tune_broker(config, brokers, &options)
        })?;
        let mut harness = Harness::start(&common, &[], broker)?;
        harness.jvms = jvms;
        let mut runner = Runner {
            options: &options,
            common: &common,
            harness: &mut harness,
        };
        runner.warm_up(options.warm_up_seconds / u64::from(brokers))?;
        for &rate in &options.rates {
            table.extend(runner.measure_rows(rate)?);
        }
        if backlog.is_none() && options.backlog_runs > 0 {
            backlog = Some(harness.run_all(&common.workloads()?));
        }
        previous = Some(harness);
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

fn tune_broker(config: ServerConfig, brokers: u16, options: &Options) -> ServerConfig {
    // The optimising compilers of several brokers would occupy a small machine for the whole run.
    let compiler = (brokers > 1).then_some("-XX:TieredStopAtLevel=1");
    let flags = BROKER_HEAP.into_iter().chain(compiler);
    let config = flags.fold(config, |config, flag| config.jvm_option(flag.to_owned()));
    let properties = options.broker_property.iter();
    properties.fold(config, |config, (name, value)| config.property(name, value))
}

impl Runner<'_, '_> {
    /// Sends requests for `seconds`, so that the JIT compiles Kafka Streams and the brokers' transaction code.
    fn warm_up(&mut self, seconds: u64) -> Result<(), BoxError> {
        let engines = &self.options.engines;
        let seconds = seconds / engines.len() as u64;
        // A moderate rate gives the most commits, and does not overload cold brokers.
        for engine in engines.iter().filter(|_| seconds > 0) {
            print!("warm-up: ");
            let case = Case {
                row: Row::One,
                rate: 500,
                commit_ms: (*engine == Engine::KafkaStreams).then_some(5),
                seconds,
            };
            self.measure_in_turns(&[case], 1)?;
        }
        Ok(())
    }

    fn measure_rows(&mut self, rate: u32) -> Result<Vec<String>, BoxError> {
        let (options, mut lines) = (self.options, Vec::new());
        let mut intervals = options.commit_ms.clone();
        for &row in &options.rows {
            let has_java = options.engines.contains(&Engine::KafkaStreams) && !row.is_ordered();
            let java = intervals.iter().copied().filter(|_| has_java).map(Some);
            let ours = options.engines.contains(&Engine::Millstream).then_some(None);
            let cases = Vec::from_iter(java.chain(ours).map(|commit_ms| Case {
                row,
                rate,
                commit_ms,
                seconds: options.seconds,
            }));
            let results = self.measure_in_turns(&cases, options.runs)?.into_iter();
            let (java, ours): (Vec<_>, Vec<_>) = results.partition(|result| result.case.commit_ms.is_some());
            let cost = |result: &CaseResult| result.ms[0] * result.ms[1];
            if let Some(best) = java.into_iter().min_by(|a, b| cost(a).total_cmp(&cost(b))) {
                intervals = best.case.commit_ms.into_iter().collect();
                lines.push(best.line);
            }
            lines.extend(ours.into_iter().map(|result| result.line));
        }
        Ok(lines)
    }

    /// Runs the cases in turns, so that a slow period of the machine affects them alike.
    fn measure_in_turns(&mut self, cases: &[Case], runs: u16) -> Result<Vec<CaseResult>, BoxError> {
        let mut measured = Vec::from_iter(cases.iter().map(|case| (*case, Vec::new(), Vec::new())));
        for _ in 0..runs {
            for (case, samples, brokers) in &mut measured {
                let (sample, usage) = self.measure(*case)?;
                samples.push(sample);
                brokers.push(usage);
            }
        }
        let summarize = |(case, samples, brokers): (_, Vec<_>, _)| self.summarize(case, &samples, brokers);
        Ok(measured.into_iter().map(summarize).collect())
    }

    fn measure(&mut self, case: Case) -> Result<(Sample, [f64; 2]), BoxError> {
        let mut common = self.common.clone();
        common.commit_ms = case.commit_ms.unwrap_or(common.commit_ms);
        common.commit_when_idle = case.commit_ms.is_none();
        // A record cache would merge requests.
        common.cache_mib = 0;
        let load = Load::new(case.rate, case.row.repartitions() + 1, LEAD_IN, case.seconds);
        measure(self.harness, &common, case.engine(), case.row.topology(), &load)
    }

    /// Prints and returns the medians of the runs of a case.
    fn summarize(&self, case: Case, samples: &[Sample], brokers: Vec<[f64; 2]>) -> CaseResult {
        let (engine, topology) = (case.engine(), case.row.topology());
        let ms @ [p50, p99, max] = [0, 1, 2].map(|at| median(samples.iter().map(|sample| sample.latency_ms[at])));
        let engines = Vec::from_iter(samples.iter().map(|sample| [sample.cpu_s, sample.jit_s]));
        let [engine_cores, broker_cores] = [engines, brokers].map(|runs| {
            let [cpu, jit] = [0, 1].map(|at| median(runs.iter().map(|run| run[at])) / case.seconds as f64);
            format!("{cpu:.2} ({jit:.2})")
        });
        let commits = case.commit_ms.map_or("when idle".to_owned(), |ms| format!("{ms} ms"));
        let (size, rate) = (self.harness.broker.pids().len(), case.rate);
        let line = format!(
            "| {size} | {rate} | `{topology}` | {engine} | {commits} | {p50:.1} | {p99:.1} | {max:.0} | {engine_cores} | \
             {broker_cores} |"
        );
        println!("{line} {}", samples.last().map_or("", |sample| &sample.note));
        CaseResult { case, ms, line }
    }
}

/// Runs one latency job. Returns its results together with the CPU and JIT seconds of the brokers.
fn measure(
    harness: &mut Harness<'_>,
    common: &Common,
    engine: Engine,
    topology: &'static str,
    load: &Load,
) -> Result<(Sample, [f64; 2]), BoxError> {
    let mut workload = workload(topology, &[], 1, Output::Stream);
    (workload.measure, workload.compression) = (Measure::Latency, "none");
    let mut brokers = [0.0; 2];
    let measure = |run: &mut Measurement<'_>| {
        let mut sample = run.start()?;
        run.process.call("resume", TIMEOUT)?;
        brokers = apply_load(run, load, &mut sample)?;
        sample.note = run.process.call("finish", TIMEOUT)?;
        Ok(vec![sample])
    };
    // `apply_load` checks each reply, so the output topic does not need to be read again.
    let outcome = harness.run_job(common, &workload, engine, &[], measure, |_, _| Ok(()));
    let (mut samples, ()) = outcome.map_err(|error| format!("{topology} on {engine}: {error}"))?;
    Ok((samples.remove(0), brokers))
}

fn apply_load(run: &Measurement<'_>, load: &Load, sample: &mut Sample) -> Result<[f64; 2], BoxError> {
    let (cluster, job) = (&run.broker.cluster, run.job);
    let client: caller::Client = cluster.requester(&job.inputs[0], &job.output)?;
    let client = client
        .max_pending(usize::MAX)
        .max_pending_bytes(1 << 30)
        .timeout(TIMEOUT);
    let (pid, brokers, start) = (run.process.id(), run.broker.pids(), Instant::now());
    let usage_at = |at: Duration| -> Result<_, BoxError> {
        thread::sleep((start + at).saturating_duration_since(Instant::now()));
        Ok([cpu_and_jit_s(&[pid])?, cpu_and_jit_s(&brokers)?])
    };
    let (before, after, latencies) = thread::scope(|scope| {
        let calls = scope.spawn(|| caller::call(&client, load, start));
        (usage_at(load.measured.start), usage_at(load.measured.end), calls.join())
    });
    let (before, after, latencies) = (before?, after?, latencies.map_err(|_| "the caller has panicked")??);
    let latency_s = percentiles(latencies, [50, 99, 100]).ok_or("no request was measured")?;
    let [engine, brokers] = [0, 1].map(|of| [0, 1].map(|part| after[of][part] - before[of][part]));
    [sample.cpu_s, sample.jit_s] = engine;
    sample.latency_ms = latency_s.map(|seconds| seconds * 1e3);
    sample.seconds = load.measured.end.saturating_sub(load.measured.start).as_secs_f64();
    sample.peak_mib = sample.peak_mib.max(resident_mib(pid)?);
    Ok(brokers)
}

fn cpu_and_jit_s(pids: &[u32]) -> Result<[f64; 2], BoxError> {
    pids.iter().try_fold([0.0; 2], |[cpu, jit], pid| {
        Usage::of(*pid).map(|usage| [cpu + usage.cpu_s, jit + usage.jit_s])
    })
}
