//! Runs the instances of one application as processes, feeds them, and checks their output.
use std::{
    collections::BTreeMap,
    process::{Child, Command},
    thread,
    time::{Duration, Instant},
};

use millstream::{
    client::{Reader, Writer},
    prelude::*,
};
use millstream_integration_tests::kafka::{Signal, send_signal};
use tempfile::TempDir;

use super::{Site, instance::KEYS};

const TIMEOUT: Duration = Duration::from_secs(180);

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("could not stop an instance: {error}");
        }
    }
}

pub(super) struct Application<'a> {
    site: &'a Site,
    pub(super) id: String,
    standby_replicas: u8,
    instances: BTreeMap<usize, Process>,
    dir: TempDir,
    input: Writer<i64, i64>,
    output: Reader<i64, i64>,
    sent: i64,
    /// The values that have no result yet, by key, and when each was sent.
    pending: BTreeMap<(i64, i64), Instant>,
}

/// What the output has shown during a period.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) latencies: Vec<Duration>,
    pub(super) longest_pause: Duration,
}

impl<'a> Application<'a> {
    pub(super) fn new(site: &'a Site, id: String, partitions: i32, standby_replicas: u8) -> Result<Self, BoxError> {
        let [input, output] = ["in", "out"].map(|name| format!("{id}.{name}"));
        site.observer.create_topics(&[&input, &output], partitions)?;
        Ok(Self {
            site,
            id,
            standby_replicas,
            instances: BTreeMap::new(),
            dir: tempfile::tempdir()?,
            input: site.cluster.writer(&input, I64Serde, I64Serde)?,
            output: site
                .cluster
                .reader(&output, I64Serde, I64Serde, StartOffset::Earliest)?,
            sent: 0,
            pending: BTreeMap::new(),
        })
    }

    pub(super) fn start(&mut self, instance: usize) -> Result<(), BoxError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["scale-instance", &self.site.proxy.bootstrap(), &self.id]);
        command
            .arg(self.dir.path().join(instance.to_string()))
            .arg(self.standby_replicas.to_string());
        self.instances
            .insert(instance, Process(command.env("RUST_LOG", "warn").spawn()?));
        Ok(())
    }

    pub(super) fn signal(&self, instance: usize, signal: Signal) -> Result<(), BoxError> {
        Ok(send_signal(self.instances[&instance].0.id(), signal)?)
    }

    /// Gives the table this many further rows.
    pub(super) fn load(&mut self, rows: i64) -> Result<(), BoxError> {
        for value in -rows..0 {
            self.input.send(value, value)?;
            self.pending.insert((value, value), Instant::now());
        }
        self.input.flush()?;
        self.drain()
    }

    /// Sends `rate` records a second.
    pub(super) fn feed(&mut self, rate: u32, length: Duration) -> Result<Observed, BoxError> {
        let (start, mut observed) = (Instant::now(), Observed::default());
        let (mut send_at, mut output_at) = (start, None);
        while start.elapsed() < length {
            if Instant::now() >= send_at {
                self.pending.insert((self.sent % KEYS, self.sent), Instant::now());
                self.input.send(self.sent, self.sent)?;
                self.input.flush()?;
                (self.sent, send_at) = (self.sent + 1, send_at + seconds(1) / rate);
                // Equal timestamps would leave the order undefined.
                thread::sleep(millis(1));
            }
            let latency = self.receive(send_at.saturating_duration_since(Instant::now()))?;
            observed.longest_pause = observed.longest_pause.max(output_at.unwrap_or(start).elapsed());
            output_at = latency.map(|_| Instant::now()).or(output_at);
            observed.latencies.extend(latency);
        }
        Ok(observed)
    }

    pub(super) fn drain(&mut self) -> Result<(), BoxError> {
        while !self.pending.is_empty() {
            let missing = self.pending.len();
            self.receive(TIMEOUT)?
                .ok_or_else(|| format!("{missing} results have not arrived"))?;
        }
        Ok(())
    }

    /// Returns the latency of the next result. Fails if it is repeated, or out of order in an exact topology.
    fn receive(&mut self, timeout: Duration) -> Result<Option<Duration>, BoxError> {
        let Some((key, value)) = self.output.next(timeout)?.map(|record| (record.key, record.value)) else {
            return Ok(None);
        };
        let sent_at = self.pending.remove(&(key, value)).ok_or("a result has arrived twice")?;
        match self.pending.range((key, i64::MIN)..(key, value)).next() {
            Some(_) if self.id.starts_with("exact") => Err("a result is out of order".into()),
            _ => Ok(Some(sent_at.elapsed())),
        }
    }
}
