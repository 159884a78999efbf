//! Runs a workload on an engine and measures it from outside, in the same way for all engines.
use std::{
    collections::{HashMap, HashSet},
    path::Path,
    time::{Duration, Instant},
};

use millstream_bench::BoxError;

use crate::{
    broker::{Broker, Input},
    engine::{Engine, Job, Process},
    input::Data,
    options::Options,
    report::{Report, Run, Sample},
    usage::{Usage, allocated_bytes, resident_mib},
    workloads::Workload,
};

const POLL: Duration = Duration::from_millis(40);

pub(crate) struct Harness<'a> {
    options: &'a Options,
    /// JVMs are kept, to stay warm. Millstream gets a new process for each run.
    jvms: HashMap<Engine, Process>,
    /// Engines whose warm JVM had to be killed.
    restarted: HashSet<Engine>,
    broker: Broker,
    jobs: u32,
}

impl<'a> Harness<'a> {
    pub(crate) fn start(options: &'a Options, workloads: &[&Workload], broker: Broker) -> Result<Self, BoxError> {
        let mut jvms = HashMap::new();
        for &engine in options.engines.iter().filter(|engine| **engine != Engine::Millstream) {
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
        })
    }

    pub(crate) fn run_all(mut self, workloads: &[&'static Workload]) -> Report {
        let (options, began) = (self.options, Instant::now());
        self.warm_up(workloads);
        let mut report = Report::default();
        let mut durations = vec![Duration::ZERO; workloads.len()];
        // Rounds spread a slow period of the machine over the workloads, so that the median removes it.
        for round in 1..=options.runs {
            for (workload, duration) in workloads.iter().zip(&mut durations) {
                let fits = began.elapsed() + *duration < options.time_limit();
                if round > 1 && (workload.once || !fits) {
                    continue;
                }
                let start = Instant::now();
                for &engine in options.engines.iter().filter(|engine| workload.runs_on(**engine)) {
                    if !report.gave_up(workload, engine) {
                        let outcome = self.run(workload, engine, options.records(workload));
                        for line in report.add(workload, engine, outcome) {
                            println!("[{:4} s] run {round}: {line}", began.elapsed().as_secs());
                        }
                    }
                }
                *duration = start.elapsed();
            }
        }
        report
    }

    /// Runs each JVM on all its workloads at half size, and repeats them until the warm-up time has passed.
    fn warm_up(&mut self, workloads: &[&Workload]) {
        let options = self.options;
        let needs_it = |engine: &&Engine| **engine != Engine::Millstream && options.warm_up_seconds > 0;
        for &engine in options.engines.iter().filter(needs_it) {
            let start = Instant::now();
            let all = workloads.iter().filter(|workload| workload.runs_on(engine));
            let repeated = all.clone().filter(|workload| !workload.once).cycle();
            for workload in all.chain(repeated.take_while(|_| start.elapsed().as_secs() < options.warm_up_seconds)) {
                let outcome = self.run(
                    workload,
                    engine,
                    options.records(workload).min(4 * workload.records) / 2,
                );
                let outcome = outcome.map_or_else(|error| format!("FAILED: {error}"), |_| "done".to_owned());
                println!(
                    "warm-up of {engine}, {:.0?}: {} {outcome}",
                    start.elapsed(),
                    workload.name
                );
            }
        }
    }

    fn run(&mut self, workload: &Workload, engine: Engine, records: u64) -> Result<Run, BoxError> {
        let mut options = self.options.clone();
        if let Some(vary) = workload.vary {
            vary(&mut options);
        }
        self.broker.partitions = options.partitions.into();
        let inputs = workload
            .shares(records)
            .map(|(data, share)| self.broker.shared(data, share, workload.compression));
        let inputs = inputs.collect::<Result<Vec<_>, _>>()?;
        let state = tempfile::tempdir()?;
        let job = self.job(&options, workload, engine, &inputs, state.path())?;
        let mut process = match self.jvms.remove(&engine) {
            Some(process) => process,
            None => Process::start(engine, &options)?,
        };
        let timeout = options.timeout(workload, records);
        let samples = Measurement {
            broker: &mut self.broker,
            process: &mut process,
            job: &job,
            engine,
            timeout,
        }
        .stages(workload, &inputs, &options);
        let is_cold = self.restarted.contains(&engine);
        let stopped = process.call("stop", timeout);
        if engine == Engine::Millstream {
            drop(process);
        } else if stopped.is_ok() {
            self.jvms.insert(engine, process);
        } else {
            drop(process);
            self.restarted.insert(engine);
        }
        let run = samples.and_then(|mut samples| {
            stopped?;
            if options.restore && engine == Engine::Millstream {
                samples[0].note += &restore(&job, &options, timeout)?;
            }
            let digest = self.broker.digest(&job, workload.output)?;
            Ok(Run {
                samples,
                digest,
                // Only the second stage of a workload has output.
                expected: match workload.second_stage {
                    Some(_) if options.load_only => Some(0),
                    _ => workload.alone.map(|results| results(records)),
                },
                is_cold,
            })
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
        let (output, second) = (format!("{id}-out"), workload.second_stage.map(|_| format!("{id}-in")));
        for topic in second.iter().chain([&output]) {
            self.broker.create(topic)?;
        }
        let records: u64 = inputs.iter().map(|input| input.records).sum();
        // Threads are the only way to make blocking calls concurrent.
        let blocks = engine == Engine::KafkaStreams && workload.topology == "async";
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
            state_bytes: options.state_mib << 20,
            cache_bytes: options.cache_mib << 20,
            lead_in: records / 200 / inputs.len() as u64 / u64::from(options.partitions),
        })
    }
}

/// Starts a stopped job without its local state, and describes the time until all tasks run.
fn restore(job: &Job, options: &Options, timeout: Duration) -> Result<String, BoxError> {
    std::fs::remove_dir_all(&job.state_dir)?;
    let (mut process, start) = (Process::start(Engine::Millstream, options)?, Instant::now());
    let restored = process.call(&serde_json::to_string(job)?, timeout)?;
    let (elapsed, cpu_s) = (start.elapsed(), Usage::of(process.id())?.cpu_s);
    process.call("stop", timeout)?;
    Ok(format!("; restored {restored} in {elapsed:.1?}, {cpu_s:.1} s of CPU"))
}

struct Measurement<'a> {
    broker: &'a mut Broker,
    process: &'a mut Process,
    job: &'a Job,
    engine: Engine,
    timeout: Duration,
}

impl Measurement<'_> {
    fn stages(&mut self, workload: &Workload, inputs: &[Input], options: &Options) -> Result<Vec<Sample>, BoxError> {
        let start = Instant::now();
        self.process.call(&serde_json::to_string(self.job)?, self.timeout)?;
        let started = format!("; started in {:.1} s", start.elapsed().as_secs_f64());
        let records = inputs.iter().map(|input| input.records).sum();
        let mut samples = vec![self.stage(workload.name, records, inputs.iter().map(|input| input.bytes).sum())?];
        if self.engine == Engine::Millstream {
            samples[0].note += &started;
        }
        let second_stage = workload.second_stage.filter(|_| !options.load_only);
        if let Some(((name, data), topic)) = second_stage.zip(self.job.inputs.last()) {
            // The work that ticks cause is counted by the timers that they fire.
            let (written, counted) = match data {
                Data::Ticks => (30 * u64::from(options.partitions), records / 2),
                _ => (records, records),
            };
            let input = self.broker.write(topic.clone(), data, written, workload.compression)?;
            samples.push(self.stage(name, counted, input.bytes)?);
        }
        Ok(samples)
    }

    /// Measures from the release of the input until all results are committed.
    fn stage(&mut self, name: &'static str, records: u64, input_bytes: u64) -> Result<Sample, BoxError> {
        let (pid, timeout) = (self.process.id(), self.timeout);
        let mut group = self.broker.group(self.job)?;
        let bytes_before = self.broker.bytes_of(self.job)?;
        let (before, start, mut peak_mib) = (Usage::of(pid)?, Instant::now(), 0.0_f64);
        self.process.call("resume", timeout)?;
        let mut lag = None;
        let note = loop {
            if lag != Some(0) {
                // Flink has no group. Its jobs end with their input.
                lag = Some(if self.engine.is_flink() {
                    0
                } else {
                    self.broker.lag(&mut group)?
                });
                if lag == Some(0) {
                    self.process.send("finish")?;
                }
            }
            let reply = self.process.read_reply(POLL)?;
            peak_mib = peak_mib.max(resident_mib(pid)?);
            if let Some(note) = reply {
                break note;
            }
            if start.elapsed() > timeout {
                return Err(format!(
                    "{name} is unfinished after {timeout:?}, at a lag of {}",
                    lag.unwrap_or(0)
                )
                .into());
            }
        };
        let (seconds, after) = (start.elapsed().as_secs_f64(), Usage::of(pid)?);
        Ok(Sample {
            name,
            records: records as f64,
            input_mb: input_bytes as f64 / 1e6,
            seconds,
            cpu_s: after.cpu_s - before.cpu_s,
            jit_s: after.jit_s - before.jit_s,
            peak_mib,
            broker_mb: (self.broker.bytes_of(self.job)? as f64 - bytes_before as f64) / 1e6,
            disk_mb: (after.disk_bytes - before.disk_bytes) / 1e6,
            state_mb: allocated_bytes(&self.job.state_dir) as f64 / 1e6,
            note,
        })
    }
}
