//! Measures a job from outside, in the same way for all engines.
use std::time::{Duration, Instant};

use millstream_bench::{
    BoxError,
    usage::{Usage, allocated_bytes, preload, resident_mib},
};

use crate::{
    broker::{Broker, Input},
    engine::{Engine, Job, Process},
    input::Data,
    options::Options,
    pair::Partner,
    report::Sample,
    workloads::Workload,
};

const POLL: Duration = Duration::from_millis(40);

pub(crate) struct Measurement<'a> {
    pub(crate) broker: &'a mut Broker,
    pub(crate) process: &'a mut Process,
    pub(crate) job: &'a Job,
    pub(crate) options: &'a Options,
    pub(crate) engine: Engine,
    pub(crate) timeout: Duration,
    /// Makes each stage begin and end together with that of another run.
    pub(crate) partner: Option<&'a Partner>,
}

impl Measurement<'_> {
    /// Measures the processing of a backlog. Returns one sample, or two if the workload has a `second_stage`.
    pub(crate) fn measure_backlog(&mut self, workload: &Workload, inputs: &[Input]) -> Result<Vec<Sample>, BoxError> {
        let (options, startup_s) = (self.options, self.start()?.startup_s);
        let records = inputs.iter().map(|input| input.records).sum();
        let first = self.measure_stage(workload.name, records, |_| {
            Ok(inputs.iter().map(|input| input.bytes).sum())
        })?;
        let mut samples = vec![Sample { startup_s, ..first }];
        if !self.engine.is_java() && !self.job.bare {
            samples[0].note += &format!("; started in {startup_s:.1} s");
        }
        if workload.counts_records {
            samples[0].note += &self.broker.internal_records(self.job, records)?;
        }
        let second_stage = workload.second_stage.filter(|_| !options.load_only);
        if let Some(((name, data), topic)) = second_stage.zip(self.job.inputs.last()) {
            // A few `Ticks` records advance stream time, which fires half of the timers. Report the cost per timer.
            let (written, counted) = match data {
                Data::Ticks => (30 * u64::from(options.partitions), records / 2),
                Data::FewerLookups => (records * 2 / 3, records * 2 / 3),
                _ => (records, records),
            };
            let input = self
                .broker
                .write(topic.clone(), (data, written), workload.compression, None)?;
            samples.push(self.measure_stage(name, counted, |_| Ok(input.bytes))?);
        }
        if options.restore && !self.engine.is_java() {
            let Sample {
                records,
                seconds,
                cpu_s,
                ..
            } = self.restore()?;
            samples[0].note += &format!("; restored {records} records in {seconds:.1} s, {cpu_s:.1} s of CPU");
        }
        Ok(samples)
    }

    /// Measures the processing of records that are written at `rate` meanwhile.
    pub(crate) fn measure_live(
        &mut self,
        workload: &Workload,
        records: u64,
        rate: u32,
    ) -> Result<Vec<Sample>, BoxError> {
        self.start()?;
        let (topic, data) = (self.job.inputs[0].clone(), workload.inputs[0]);
        let write = |broker: &Broker| broker.write(topic, (data, records), workload.compression, Some(rate));
        let stage = self.measure_stage(workload.name, records, |broker| Ok(write(broker)?.bytes))?;
        Ok(vec![stage])
    }

    /// Starts the job and measures until all tasks are running. `Sample::records` is the number of restored records.
    pub(crate) fn start(&mut self) -> Result<Sample, BoxError> {
        let pid = self.process.id();
        let (before, start, mut peak_mib) = (Usage::of(pid)?, Instant::now(), 0.0_f64);
        self.process.send(&serde_json::to_string(self.job)?)?;
        while start.elapsed() < self.timeout {
            let reply = self.process.read_reply(POLL)?;
            peak_mib = peak_mib.max(resident_mib(pid)?);
            if let Some(restored) = reply {
                let seconds = start.elapsed().as_secs_f64();
                return Ok(Sample {
                    records: restored.parse().unwrap_or_default(),
                    seconds,
                    startup_s: seconds,
                    cpu_s: Usage::of(pid)?.cpu_s - before.cpu_s,
                    peak_mib,
                    ..Sample::default()
                });
            }
        }
        Err(format!("the tasks have not started after {:?}", self.timeout).into())
    }

    fn restore(&mut self) -> Result<Sample, BoxError> {
        self.process.call("stop", self.timeout)?;
        std::fs::remove_dir_all(&self.job.state_dir)?;
        if !self.engine.is_java() {
            *self.process = Process::start(self.engine, self.options)?;
        }
        self.start()
    }

    /// Resumes the paused engine, and measures until all results are committed. `complete_input` returns the input's size.
    fn measure_stage(
        &mut self,
        name: &'static str,
        records: u64,
        complete_input: impl FnOnce(&Broker) -> Result<u64, BoxError>,
    ) -> Result<Sample, BoxError> {
        let (pid, timeout) = (self.process.id(), self.timeout);
        let mut group = self.broker.group(self.job)?;
        let bytes_before = self.broker.topic_bytes_of(self.job)?;
        preload(&self.job.state_dir);
        self.partner.map(Partner::wait).transpose()?;
        let (before, start, mut peak_mib) = (Usage::of(pid)?, Instant::now(), 0.0_f64);
        self.process.call("resume", timeout)?;
        let (input_bytes, mut lag) = (complete_input(self.broker)?, None);
        let mut note = loop {
            if lag != Some(0) {
                // A `bare` job has no group whose lag could be read. It stops at the end of its input.
                lag = Some(if self.job.bare { 0 } else { self.broker.lag(&mut group)? });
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
        self.partner.map(Partner::wait).transpose()?;
        let read_mb = (after.read_bytes - before.read_bytes) / 1e6;
        if read_mb >= 1.0 {
            note += &format!("; **read {read_mb:.0} MB from disk**");
        }
        Ok(Sample {
            name,
            records: records as f64,
            input_mb: input_bytes as f64 / 1e6,
            seconds,
            cpu_s: after.cpu_s - before.cpu_s,
            jit_s: after.jit_s - before.jit_s,
            peak_mib,
            broker_mb: (self.broker.topic_bytes_of(self.job)? as f64 - bytes_before as f64) / 1e6,
            disk_mb: (after.disk_bytes - before.disk_bytes) / 1e6,
            state_mb: allocated_bytes(&self.job.state_dir) as f64 / 1e6,
            note,
            ..Sample::default()
        })
    }
}
