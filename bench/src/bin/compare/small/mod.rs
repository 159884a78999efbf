//! Measures a small application at ordinary rates, with default settings. A *phase* is a period with one rate.
mod report;
mod traffic;

use std::{
    ops::Range,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use clap::{Parser, ValueEnum, value_parser};
use millstream::prelude::*;
use millstream_bench::{
    BROKER_HEAP, percentiles,
    usage::{Usage, resident_mib},
};
use millstream_test_broker::ServerConfig;

use self::report::{Case, Cost, Report};
use crate::{
    broker::{Broker, TIMEOUT},
    engine::{Engine, Job, Process},
    input::schedule,
    options::Options as Common,
};

/// The command-line argument that selects this benchmark.
pub(crate) const ARGUMENT: &str = "small";
const PARTITIONS: u16 = 12;
const JAVA_OPTIONS: &str = "-Xms128m -Xmx128m -XX:+UseSerialGC";
/// The unmeasured start of each phase.
const LEAD_IN: Duration = Duration::from_millis(2_500);
const WARM_UP_RATE: u32 = 2_000;
const RESTART_RATE: u32 = 200;
/// Exceeds a phase without input.
const LONGEST_SILENCE: Duration = Duration::from_secs(150);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Side {
    KafkaStreams,
    /// `StreamsBuilder::like_kafka_streams()`.
    Like,
    Exact,
    /// `exact()` in the build that `--against` names.
    #[value(skip)]
    Other,
}

/// Runs a small application on Kafka Streams and on Millstream. See bench/README.md for the method.
#[derive(Parser)]
#[command(name = "compare small")]
struct Options {
    /// Engines, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kafka-streams,like,exact")]
    engines: Vec<Side>,
    /// Another build of this program, as one more engine.
    #[arg(long, value_name = "BINARY")]
    against: Option<PathBuf>,
    /// Payments a second, separated by commas.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "1000,200,10,0")]
    rates: Vec<u32>,
    /// The same for topics whose timestamps the broker sets.
    #[arg(long, value_delimiter = ',', num_args = 0.., default_value = "1000,200,10,0")]
    broker_time_rates: Vec<u32>,
    /// The measured period of each rate.
    #[arg(long, default_value_t = 15, value_parser = value_parser!(u64).range(1..=120))]
    seconds: u64,
    /// Runs of each engine. The report has their medians.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    runs: u16,
    /// How long each JVM works before it is measured.
    #[arg(long, default_value_t = 40, value_parser = value_parser!(u64).range(..=600))]
    warm_up_seconds: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    WarmUp,
    Measure,
    /// The engine is killed at the end of the lead-in.
    Restart,
}

struct Phase {
    purpose: Purpose,
    rate: u32,
    /// It follows the lead-in, and counts from the start of the first phase.
    period: Range<Duration>,
}

/// Returns the phases, and the time of each payment.
fn plan(steps: impl Iterator<Item = (Purpose, u32, Duration)>) -> (Vec<Phase>, Vec<Duration>) {
    let (mut phases, mut times, mut start) = (Vec::new(), Vec::new(), Duration::ZERO);
    for (purpose, rate, length) in steps {
        times.extend(schedule(rate, LEAD_IN + length).map(|(_, at)| start + at));
        let period = start + LEAD_IN..start + LEAD_IN + length;
        start = period.end;
        phases.push(Phase { purpose, rate, period });
    }
    (phases, times)
}

struct Runner<'a> {
    options: &'a Options,
    common: Common,
    broker: Broker,
    jobs: u32,
    report: Report,
}

pub(crate) fn run() -> Result<(), BoxError> {
    let options = Options::parse_from(std::env::args().skip(1));
    let mut common = Common::parse_from(["compare", "real"]);
    (common.java_options, common.against) = (Some(JAVA_OPTIONS), options.against.clone());
    let broker = Broker::start(PARTITIONS, 1, |config| {
        // Heartbeats count as requests, so they have Kafka's default interval.
        let config = config.property("group.streams.heartbeat.interval.ms", 5_000);
        (BROKER_HEAP.into_iter().map(str::to_owned)).fold(config, ServerConfig::jvm_option)
    })?;
    let mut runner = Runner {
        options: &options,
        common,
        broker,
        jobs: 0,
        report: Report::default(),
    };
    let other = options.against.as_ref().map(|_| Side::Other);
    for _ in 0..options.runs {
        (options.engines.iter().copied().chain(other)).try_for_each(|side| runner.run(side))?;
    }
    println!("\n{}\nEvery sum was as expected.", runner.report);
    if cfg!(debug_assertions) {
        println!("**Millstream was not optimised.**");
    }
    Ok(())
}

impl Runner<'_> {
    fn start_process(&self, side: Side) -> Result<Process, BoxError> {
        let engine = match side {
            Side::KafkaStreams => Engine::KafkaStreams,
            Side::Like | Side::Exact => Engine::Millstream,
            Side::Other => Engine::OtherBuild,
        };
        Process::start(engine, &self.common)
    }

    /// Runs one job for each kind of timestamp. The restart comes last, because it ends the warm JVM.
    fn run(&mut self, side: Side) -> Result<(), BoxError> {
        let options = self.options;
        let mut jvm = None;
        for (has_broker_time, rates) in [(true, &options.broker_time_rates), (false, &options.rates)] {
            if rates.is_empty() {
                continue;
            }
            let is_cold = side == Side::KafkaStreams && jvm.is_none();
            let warm_up = seconds(if is_cold { options.warm_up_seconds } else { 0 });
            let steps = [(Purpose::WarmUp, WARM_UP_RATE, warm_up)].into_iter();
            let steps = steps.chain(
                rates
                    .iter()
                    .map(|rate| (Purpose::Measure, *rate, seconds(options.seconds))),
            );
            let steps = steps.chain((!has_broker_time).then_some((Purpose::Restart, RESTART_RATE, seconds(2))));
            let mut process = jvm.take().map_or_else(|| self.start_process(side), Ok)?;
            self.run_job((side, has_broker_time), &mut process, plan(steps))?;
            jvm = (side == Side::KafkaStreams).then_some(process);
        }
        Ok(())
    }

    fn run_job(
        &mut self,
        (side, has_broker_time): (Side, bool),
        process: &mut Process,
        (phases, times): (Vec<Phase>, Vec<Duration>),
    ) -> Result<(), BoxError> {
        self.jobs += 1;
        let (id, state) = (format!("small{:03}", self.jobs), tempfile::tempdir()?);
        let job = Job {
            topology: "payments".to_owned(),
            bootstrap: self.broker.bootstrap(Some(0)),
            inputs: vec![format!("{id}-payments"), format!("{id}-merchants")],
            output: format!("{id}-sales"),
            state_dir: state.path().to_owned(),
            exactly_once: true,
            exact: side != Side::Like,
            has_defaults: true,
            id,
            ..Job::default()
        };
        (job.inputs.iter()).try_for_each(|topic| self.broker.create(topic, has_broker_time))?;
        self.broker.create(&job.output, false)?;
        let (cluster, command) = (&self.broker.cluster, serde_json::to_string(&job)?);
        traffic::write_merchants(cluster, &job)?;
        process.call(&command, 2 * TIMEOUT)?;
        let start = Instant::now();
        let (costs, arrivals) = thread::scope(|scope| {
            let writer = scope.spawn(|| traffic::write_payments(cluster, &job, &times, start));
            let reader = scope.spawn(|| traffic::read_sums(cluster, &job, times.len(), start));
            let observe = |phase| self.observe(phase, (side, &command), process, start);
            let costs = phases.iter().map(observe).collect::<Result<Vec<_>, _>>()?;
            writer.join().map_err(|_| "the writer has panicked")??;
            Ok::<_, BoxError>((costs, reader.join().map_err(|_| "the reader has panicked")??))
        })?;
        process.call("stop", TIMEOUT)?;
        for (phase, mut cost) in phases.iter().zip(costs) {
            let own = times.iter().zip(&arrivals).filter(|(at, _)| phase.period.contains(*at));
            match phase.purpose {
                Purpose::WarmUp => {}
                Purpose::Measure => {
                    let latencies = own.map(|(at, arrival)| arrival.saturating_sub(*at)).collect();
                    [cost.p50_s, cost.p99_s] = percentiles(latencies, [50, 99]).unwrap_or([f64::NAN; 2]);
                    let rate = phase.rate;
                    self.report.add(
                        Case {
                            has_broker_time,
                            rate,
                            side,
                        },
                        cost,
                    );
                }
                Purpose::Restart => {
                    let first = own
                        .map(|(_, arrival)| *arrival)
                        .min()
                        .ok_or("no payment follows the restart")?;
                    self.report.add_restart(side, first.saturating_sub(phase.period.start));
                }
            }
        }
        self.broker.delete_topics_of(&job)
    }

    /// Waits for a phase, and returns its cost without the latencies.
    fn observe(
        &self,
        phase: &Phase,
        (side, job): (Side, &str),
        process: &mut Process,
        start: Instant,
    ) -> Result<Cost, BoxError> {
        let totals_at = |at: Duration| -> Result<_, BoxError> {
            thread::sleep(at.saturating_sub(start.elapsed()));
            let (own, broker) = (Usage::of(process.id())?, Usage::of(self.broker.pids()[0])?);
            let requests = self.broker.relayed_requests() as f64;
            Ok([
                own.cpu_s - own.jit_s,
                broker.cpu_s - broker.jit_s,
                requests,
                own.wake_ups,
            ])
        };
        let before = totals_at(phase.period.start)?;
        if phase.purpose == Purpose::Restart {
            process.kill();
            *process = self.start_process(side)?;
            return process.call(job, 2 * TIMEOUT).map(|_| Cost::default());
        }
        let (after, length) = (totals_at(phase.period.end)?, phase.period.end - phase.period.start);
        let [cores, broker_cores, requests, wake_ups] =
            [0, 1, 2, 3].map(|n| (after[n] - before[n]) / length.as_secs_f64());
        Ok(Cost {
            cores,
            broker_cores,
            requests,
            wake_ups,
            mib: resident_mib(process.id())?,
            ..Cost::default()
        })
    }
}
