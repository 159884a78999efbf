//! Runs the workloads, and manages the engine processes and topics. A *job* is one run of a workload on one engine.
use std::{
    collections::{HashMap, HashSet},
    path::Path,
    time::{Duration, Instant},
};

use millstream_bench::BoxError;

use crate::{
    broker::{Broker, Input},
    digest::Digest,
    engine::{Engine, Job, Process},
    input::Data,
    measurement::Measurement,
    options::Options,
    pair::{Partner, pin},
    report::{Report, Run, Sample},
    workloads::{Measure, Workload},
};

pub(crate) struct Harness<'a> {
    options: &'a Options,
    /// The JVM processes, which are reused so that they stay warm. Millstream gets a new process for each run.
    pub(crate) jvms: HashMap<Engine, Process>,
    /// Engines whose warm JVM had to be killed.
    restarted: HashSet<Engine>,
    pub(crate) broker: Broker,
    jobs: u32,
    partner: Option<Partner>,
}

impl<'a> Harness<'a> {
    pub(crate) fn start(options: &'a Options, workloads: &[&Workload], broker: Broker) -> Result<Self, BoxError> {
        let mut jvms = HashMap::new();
        for &engine in options.engines.iter().filter(|engine| engine.is_java()) {
            if workloads.iter().any(|workload| workload.runs_on(engine)) {
                jvms.insert(engine, Process::start(engine, options)?);
            }
        }
        Ok(Self {
            options,
            jvms,
            restarted: HashSet::new(),
            broker,
            jobs: 0,
            partner: None,
        })
    }

    pub(crate) fn run_all(&mut self, workloads: &[&'static Workload]) -> Report {
        let (options, began) = (self.options, Instant::now());
        self.warm_up(workloads);
        let mut report = Report::default();
        let mut durations = vec![Duration::ZERO; workloads.len()];
        // Each round runs every workload once. A slow period of the machine then affects only one run of a workload,
        // which the median ignores.
        let rounds = workloads.iter().map(|workload| options.runs(workload)).max();
        let mut engines = options.engines.clone();
        for round in 1..=rounds.unwrap_or(0) {
            for (workload, duration) in workloads.iter().zip(&mut durations) {
                let fits_time_limit = began.elapsed() + *duration < options.time_limit();
                if round > options.runs(workload) || (round > 1 && !fits_time_limit) {
                    continue;
                }
                let start = Instant::now();
                let mut engines = engines.clone();
                engines.retain(|engine| workload.runs_on(*engine) && !report.is_abandoned(workload, *engine));
                self.run_engines(workload, &engines, |engine, run| {
                    for line in report.add(workload, engine, run) {
                        println!("[{:4} s] run {round}: {line}", began.elapsed().as_secs());
                    }
                });
                *duration = start.elapsed();
            }
            // A drift in the machine's speed must favour no engine.
            engines.reverse();
        }
        report
    }

    /// Runs a workload once on each engine: two builds at the same time, or else one engine after the other.
    fn run_engines(
        &mut self,
        workload: &Workload,
        engines: &[Engine],
        mut on_result: impl FnMut(Engine, Result<Run, BoxError>),
    ) {
        let options = self.options;
        match *engines {
            [first, second] if options.against.is_some() => {
                let [first_run, second_run] = self.run_pair(workload, [first, second]);
                on_result(first, first_run);
                on_result(second, second_run);
            }
            _ => {
                for &engine in engines {
                    on_result(engine, self.run(options, workload, engine, options.records(workload)));
                }
            }
        }
    }

    fn run_pair(&mut self, workload: &Workload, engines: [Engine; 2]) -> [Result<Run, BoxError>; 2] {
        let (options, records, [first, second]) = (self.options, self.options.records(workload), Partner::pair());
        std::thread::scope(|scope| {
            let runs = [(engines[0], first), (engines[1], second)].map(|(engine, partner)| {
                self.inputs(&workload.options(options), workload, records)?;
                let mut harness = Self::start(options, &[], self.broker.share()?)?;
                (harness.jobs, harness.partner, self.jobs) = (self.jobs, Some(partner), self.jobs + 1);
                Ok::<_, BoxError>(scope.spawn(move || harness.run(options, workload, engine, records)))
            });
            runs.map(|run| run?.join().map_err(|_| "the run has panicked")?)
        })
    }

    fn inputs(&mut self, options: &Options, workload: &Workload, records: u64) -> Result<Vec<Input>, BoxError> {
        self.broker.partitions = options.partitions.into();
        let shares = workload.records_per_input(records);
        (shares.filter(|_| workload.measure == Measure::Processing))
            .map(|(data, share)| self.broker.input(data, share, workload.compression))
            .collect()
    }

    /// Runs each JVM on all its workloads with less input, and repeats them until the warm-up time has passed.
    pub(crate) fn warm_up(&mut self, workloads: &[&Workload]) {
        let options = self.options;
        let needs_warm_up = |engine: &&Engine| engine.is_java() && options.warm_up_seconds > 0;
        for &engine in options.engines.iter().filter(needs_warm_up) {
            let start = Instant::now();
            let all = workloads.iter().filter(|workload| workload.runs_on(engine));
            let repeated = all.clone().filter(|workload| !workload.runs_once).cycle();
            for workload in all.chain(repeated.take_while(|_| start.elapsed().as_secs() < options.warm_up_seconds)) {
                let outcome = self.run(options, workload, engine, options.warm_up_records(workload));
                let outcome = outcome.map_or_else(|error| format!("FAILED: {error}"), |_| "done".to_owned());
                println!(
                    "warm-up of {engine}, {:.0?}: {} {outcome}",
                    start.elapsed(),
                    workload.name
                );
            }
        }
    }

    pub(crate) fn run(
        &mut self,
        options: &Options,
        workload: &Workload,
        engine: Engine,
        records: u64,
    ) -> Result<Run, BoxError> {
        let options = workload.options(options);
        let inputs = self.inputs(&options, workload, records)?;
        let is_cold = self.restarted.contains(&engine);
        let measure = |job: &mut Measurement<'_>| match workload.measure {
            Measure::Live(rate) => job.measure_live(workload, records, rate),
            _ => job.measure_backlog(workload, &inputs),
        };
        let read = |broker: &Broker, job: &Job| Digest::read(&broker.cluster, &job.output, workload.output);
        let (samples, digest) = self.run_job(&options, workload, engine, &inputs, measure, read)?;
        Ok(Run {
            samples,
            digest,
            // A workload with two stages writes output only in its second stage, which `load_only` skips.
            expected: match workload.second_stage {
                Some(_) if options.load_only => Some(0),
                _ => workload.expected_results.map(|results| results(records)),
            },
            is_cold,
        })
    }

    /// Creates a job and calls `measure` to run it. Then stops the job, calls `read` and deletes the job's topics.
    pub(crate) fn run_job<T>(
        &mut self,
        options: &Options,
        workload: &Workload,
        engine: Engine,
        inputs: &[Input],
        measure: impl FnOnce(&mut Measurement<'_>) -> Result<Vec<Sample>, BoxError>,
        read: impl FnOnce(&Broker, &Job) -> Result<T, BoxError>,
    ) -> Result<(Vec<Sample>, T), BoxError> {
        let state = tempfile::tempdir()?;
        let job = self.job(options, workload, engine, inputs, state.path())?;
        let reuses_process = engine.is_java();
        let mut process = match reuses_process.then(|| self.jvms.remove(&engine)).flatten() {
            Some(process) => process,
            None => Process::start(engine, options)?,
        };
        if self.partner.is_some() {
            pin(process.id())?;
        }
        let timeout = options.timeout(workload, inputs.iter().map(|input| input.records).sum());
        let samples = measure(&mut Measurement {
            broker: &mut self.broker,
            process: &mut process,
            job: &job,
            options,
            engine,
            timeout,
            partner: self.partner.as_ref(),
        });
        let stopped = process.call("stop", timeout);
        if reuses_process && stopped.is_ok() {
            self.jvms.insert(engine, process);
        } else {
            drop(process);
            self.restarted.extend(reuses_process.then_some(engine));
        }
        let run = samples.and_then(|samples| {
            stopped?;
            self.broker.wait_for_markers(&job)?;
            Ok((samples, read(&self.broker, &job)?))
        });
        if let Err(error) = self.broker.delete_topics_of(&job) {
            eprintln!("cannot delete the topics of {}: {error}", job.id);
        }
        run
    }

    fn job(
        &mut self,
        options: &Options,
        workload: &Workload,
        engine: Engine,
        inputs: &[Input],
        state: &Path,
    ) -> Result<Job, BoxError> {
        self.jobs += 1;
        let id = format!("job{}-{}", self.jobs, workload.name);
        let has_own_input = workload.second_stage.is_some() || workload.measure != Measure::Processing;
        let (output, second) = (format!("{id}-out"), has_own_input.then(|| format!("{id}-in")));
        self.broker.create(&output, false)?;
        if let Some(topic) = &second {
            self.broker.create(topic, workload.inputs == [Data::Random])?;
        }
        let records: u64 = inputs.iter().map(|input| input.records).sum();
        // Kafka Streams makes blocking calls, so it gets a thread for each partition to make them concurrent.
        let blocks = engine.is_java() && workload.topology == "async";
        Ok(Job {
            id,
            topology: workload.topology.to_owned(),
            bootstrap: self.broker.bootstrap(options.round_trip_ms),
            inputs: inputs.iter().map(|input| input.topic.clone()).chain(second).collect(),
            output,
            state_dir: state.to_owned(),
            compression: workload.compression.to_owned(),
            threads: if blocks { options.partitions } else { options.threads },
            commit_ms: options.commit_ms,
            commit_when_idle: options.commit_when_idle,
            exactly_once: !options.at_least_once,
            client: options.client,
            bare: engine == Engine::Bare,
            exact: options.exact && matches!(engine, Engine::Millstream | Engine::OtherBuild),
            state_bytes: options.state_mib << 20,
            cache_bytes: options.cache_mib << 20,
            lead_in: records / 200 / inputs.len().max(1) as u64 / u64::from(options.partitions),
            has_defaults: false,
        })
    }
}
