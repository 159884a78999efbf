//! Runs an application as a process, feeds it, and checks its output.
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

pub(super) struct Application {
    pub(super) id: String,
    _process: Process,
    _dir: TempDir,
    input: Writer<i64, i64>,
    output: Reader<i64, i64>,
    sent: i64,
    /// The values that have no result yet, by key, and when each was sent.
    pending: BTreeMap<(i64, i64), Instant>,
}

impl Application {
    pub(super) fn new(site: &Site, id: String, partitions: i32) -> Result<Self, BoxError> {
        let [input, output] = ["in", "out"].map(|name| format!("{id}.{name}"));
        site.observer.create_topics(&[&input, &output], partitions)?;
        let (dir, mut command) = (tempfile::tempdir()?, Command::new(std::env::current_exe()?));
        command
            .args(["scale-instance", &site.proxy.bootstrap(), &id])
            .arg(dir.path());
        Ok(Self {
            id,
            _process: Process(command.env("RUST_LOG", "warn").spawn()?),
            _dir: dir,
            input: site.cluster.writer(&input, I64Serde, I64Serde)?,
            output: site
                .cluster
                .reader(&output, I64Serde, I64Serde, StartOffset::Earliest)?,
            sent: 0,
            pending: BTreeMap::new(),
        })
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

    /// Sends `rate` records a second, and returns the latencies of the results.
    pub(super) fn feed(&mut self, rate: u32, length: Duration) -> Result<Vec<Duration>, BoxError> {
        let (start, mut latencies) = (Instant::now(), Vec::new());
        let mut send_at = start;
        while start.elapsed() < length {
            if Instant::now() >= send_at {
                self.pending.insert((self.sent % KEYS, self.sent), Instant::now());
                self.input.send(self.sent, self.sent)?;
                self.input.flush()?;
                (self.sent, send_at) = (self.sent + 1, send_at + seconds(1) / rate);
                // Equal timestamps would leave the order undefined.
                thread::sleep(millis(1));
            }
            latencies.extend(self.receive(send_at.saturating_duration_since(Instant::now()))?);
        }
        Ok(latencies)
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
