//! The engines that run the workloads: Kafka Streams, Millstream with either client, and a bare client loop.
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::data::Data;
use super::workload::Measure;
use crate::bench::binary::Binary;
use crate::bench::processes::{Broker, Peer, last_json};
use crate::paths;
use crate::run::{Result, built, output, runnable, text};

/// The program that runs the workloads on Millstream.
pub(crate) const APP: &str = "millstream-bench-app";

/// One measurement that every engine makes.
pub(crate) struct Run<'a> {
    pub(crate) data: &'a Data,
    pub(crate) measure: Measure,
    /// `alos` or `eos`.
    pub(crate) mode: &'a str,
    /// The records per second and the duration of `latency`.
    pub(crate) rate: u64,
    pub(crate) seconds: u64,
}

impl Run<'_> {
    /// Returns the record count at which an application is killed.
    fn half(&self) -> u64 {
        self.data.records / 2
    }
}

/// Runs a workload on the loaded input and leaves its output for comparison.
pub(crate) trait Engine {
    fn name(&self) -> String;

    /// Returns the results, with the field names in `bench/peer/README.md`.
    fn run(&self, run: &Run<'_>) -> Result<Value>;
}

pub(crate) struct KafkaStreams<'a>(pub(crate) &'a Peer);

impl Engine for KafkaStreams<'_> {
    fn name(&self) -> String {
        "Kafka Streams".to_owned()
    }

    fn run(&self, run: &Run<'_>) -> Result<Value> {
        let Self(peer) = self;
        let of = ["--name", &run.data.name, "--mode", run.mode];
        let command = |command: &str, more: &[&str]| {
            let arguments = [&[command, run.data.topology], &of[..], more].concat();
            peer.line(&arguments)
        };
        match run.measure {
            Measure::Processing => command("app", &["--wipe"]),
            Measure::Restoring => {
                command("app", &["--wipe"])?;
                command("app", &["--wipe-state", "--until", "running"])
            }
            Measure::Restarting => command("restart", &["--how", "kill", "--at", &run.half().to_string()]),
            Measure::Latency => {
                let (rate, seconds) = (run.rate.to_string(), run.seconds.to_string());
                let commit_ms = if run.mode == "eos" { "100" } else { "30000" };
                let printed = peer.lines(&[
                    "latency",
                    "--mode",
                    run.mode,
                    "--commit-ms",
                    commit_ms,
                    "--rate",
                    &rate,
                    "--seconds",
                    &seconds,
                ])?;
                latency_and_cpu(&printed)
            }
        }
    }
}

/// Combines the client's latencies with the application's CPU time.
fn latency_and_cpu(lines: &[Value]) -> Result<Value> {
    let of = |command: &str| {
        let line = lines.iter().find(|line| line["command"] == command);
        line.ok_or_else(|| format!("no line of `{command}` in {lines:?}"))
    };
    let (client, app) = (of("latency-client")?, of("app")?);
    if client["received"] != client["sent"] || client["duplicates"] != 0 {
        return Err(format!("not every record has come back once: {client}"));
    }
    let mut results = client.clone();
    for field in ["peak_rss_mib", "startup_ms", "running_s", "running_cpu_s"] {
        results[field] = app[field].clone();
    }
    let [cpu, seconds] = ["running_cpu_s", "running_s"].map(|field| app[field].as_f64().unwrap_or(f64::NAN));
    results["cpu_share"] = (cpu / seconds).into();
    Ok(results)
}

/// Millstream with one of its clients.
pub(crate) struct Millstream<'a> {
    pub(crate) peer: &'a Peer,
    pub(crate) broker: &'a Broker,
    pub(crate) client: String,
    /// A binary to run instead of this checkout's build.
    pub(crate) build: Option<&'a Binary>,
}

/// The timeout for waiting on a background application.
const LIMIT: Duration = Duration::from_secs(1_800);

impl Engine for Millstream<'_> {
    fn name(&self) -> String {
        match (self.build, &*self.client) {
            (None, "native") => "Millstream".to_owned(),
            (None, client) => format!("with {client}"),
            (Some(build), "native") => format!("build {}", build.name),
            (Some(build), client) => format!("{}, {client}", build.name),
        }
    }

    fn run(&self, run: &Run<'_>) -> Result<Value> {
        static RUNS: AtomicU32 = AtomicU32::new(0);
        let directory = fresh_directory()?;
        let file = |name: &str| directory.join(name).display().to_string();
        // All starts within a run share one application ID, which differs between runs.
        let id = format!(
            "millstream-{}-{}-{}-{}",
            run.data.name,
            run.mode,
            RUNS.fetch_add(1, Ordering::Relaxed),
            std::process::id()
        );
        let start = |more: &[&str]| {
            let program = self.build.map_or_else(|| built(APP), |build| runnable(&build.path));
            let mut command = ours(self.broker, program, run);
            command.args(["--client", &self.client, "--id", &id, "--state-dir", &file("state")]);
            command.args(more);
            command
        };
        let line = |more: &[&str]| last_json(&output(&mut start(more))?);
        run.data.reset(self.peer)?;
        match run.measure {
            Measure::Processing => line(&[]),
            Measure::Restoring => {
                line(&[])?;
                fs::remove_dir_all(directory.join("state")).map_err(|e| format!("the state of {id}: {e}"))?;
                line(&["--until", "running"])
            }
            Measure::Restarting => {
                let progress = file("progress");
                let mut first = Beside::start(start(&["--progress-file", &progress]))?;
                first.until(|| {
                    let done = fs::read_to_string(&progress).ok()?.trim().parse::<u64>().ok()?;
                    (done >= run.half()).then_some(())
                })?;
                drop(first);
                line(&["--until", "caught-up"])
            }
            Measure::Latency => {
                let ready = file("ready");
                let mut app = Beside::start(start(&["--until", "stopped", "--ready-file", &ready]))?;
                app.until(|| fs::exists(&ready).ok()?.then_some(()))?;
                let client = self.peer.line(&[
                    "latency-client",
                    "--in",
                    "latency-in",
                    "--out",
                    "latency-out",
                    "--rate",
                    &run.rate.to_string(),
                    "--seconds",
                    &run.seconds.to_string(),
                ])?;
                latency_and_cpu(&[client, last_json(&app.stop()?)?])
            }
        }
    }
}

/// A loop over the clients alone, for `relay`.
pub(crate) struct Bare<'a> {
    pub(crate) peer: &'a Peer,
    pub(crate) broker: &'a Broker,
}

impl Engine for Bare<'_> {
    fn name(&self) -> String {
        "bare librdkafka".to_owned()
    }

    fn run(&self, run: &Run<'_>) -> Result<Value> {
        run.data.reset(self.peer)?;
        last_json(&output(&mut ours(self.broker, built("bare_relay"), run))?)
    }
}

/// Configures a `bench` program for the data of this run.
fn ours(broker: &Broker, mut command: Command, run: &Run<'_>) -> Command {
    command
        .args([run.data.topology, "--mode", run.mode, "--bootstrap", &broker.bootstrap])
        .env("BROKER_PID", &broker.pid);
    if run.data.name != run.data.topology {
        command.args(["--name", &run.data.name]);
    }
    command
}

/// Creates the directory for Millstream's state and progress file.
fn fresh_directory() -> Result<PathBuf> {
    let directory = paths::cache().join("peer-state").join("millstream");
    if directory.exists() {
        fs::remove_dir_all(&directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    }
    fs::create_dir_all(&directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    Ok(directory)
}

/// A background application, killed on drop.
struct Beside {
    child: Child,
    what: String,
}

impl Beside {
    fn start(mut command: Command) -> Result<Self> {
        let what = text(&command);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let child = command.spawn().map_err(|e| format!("{what}: {e}"))?;
        Ok(Self { child, what })
    }

    /// Polls until the application meets a condition.
    fn until(&mut self, mut done: impl FnMut() -> Option<()>) -> Result {
        let start = Instant::now();
        while done().is_none() {
            if let Some(status) = self.child.try_wait().map_err(|e| e.to_string())? {
                return Err(format!("`{}` ended too early with {status}", self.what));
            }
            if start.elapsed() > LIMIT {
                return Err(format!("`{}` is not so far after {LIMIT:?}", self.what));
            }
            sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// Stops the application gracefully and returns its output.
    fn stop(mut self) -> Result<String> {
        output(Command::new("kill").args(["-TERM", &self.child.id().to_string()]))?;
        let mut said = String::new();
        if let Some(mut out) = self.child.stdout.take() {
            std::io::Read::read_to_string(&mut out, &mut said).map_err(|e| format!("{}: {e}", self.what))?;
        }
        Ok(said)
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::latency_and_cpu;

    #[test]
    fn client_and_application_results_are_merged() {
        let client = json!({"command": "latency-client", "p50_ms": 3.0, "sent": 9, "received": 9, "duplicates": 0});
        let app = json!({"command": "app", "running_s": 10.0, "running_cpu_s": 2.0, "peak_rss_mib": 20.0});
        let both = latency_and_cpu(&[client.clone(), app]).unwrap();
        assert_eq!((&both["p50_ms"], &both["cpu_share"]), (&json!(3.0), &json!(0.2)));
        assert!(
            latency_and_cpu(std::slice::from_ref(&client))
                .unwrap_err()
                .contains("no line of `app`")
        );
        let mut lossy = client;
        lossy["received"] = json!(8);
        assert!(
            latency_and_cpu(&[lossy, json!({"command": "app"})])
                .unwrap_err()
                .contains("has come back")
        );
    }
}
