//! Starts, signals and kills the application processes of a fault scenario. A restart can reuse the state directory.
//!
//! The process is this crate's `counting-app`, an ordinary Millstream application. It reports events as JSON lines on
//! standard output, which [`AppProcess`] collects.

use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::kafka::{Access, Signal, send_signal};

/// One line of the application's output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AppEvent {
    /// The application entered a state.
    State {
        /// Name of the state, as in Kafka Streams.
        state: String,
        /// Milliseconds since the process started.
        after_ms: u64,
        /// Changelog records restored so far.
        restored_records: u64,
        /// Records processed so far.
        processed_records: u64,
    },
    /// The application terminated.
    Ended {
        /// The error that caused the termination, if any.
        error: Option<String>,
    },
}

/// The launch options of an application process.
#[derive(Clone, Debug, Default)]
pub struct AppOptions {
    /// The connection settings for the cluster.
    pub access: Access,
    /// `application.id`.
    pub application_id: String,
    /// State directory of this instance.
    pub state_dir: PathBuf,
    /// Whether to use exactly-once processing instead of at-least-once.
    pub exactly_once: bool,
    /// Source topic.
    pub input: String,
    /// Sink topic.
    pub output: String,
    /// The record cache size. 0 forwards every update.
    pub cache_bytes: usize,
    /// The memory budget of the persistent state stores.
    pub state_memory_bytes: usize,
    /// Additional command-line arguments for `counting-app`.
    pub arguments: Vec<String>,
    /// Additional environment variables, for example the one that enables a failpoint.
    pub environment: Vec<(String, String)>,
    /// A wrapper program and its arguments. Empty to run the application directly.
    pub runner: Vec<String>,
}

/// A running instance.
#[derive(Debug)]
pub struct AppProcess {
    child: Child,
    events: Arc<Mutex<Vec<AppEvent>>>,
}

impl AppProcess {
    /// Starts an instance; its log goes to `log`.
    ///
    /// # Errors
    /// When the binary cannot be started or the log cannot be written.
    pub fn start(binary: &Path, options: &AppOptions, log: &Path) -> io::Result<Self> {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(log)?;
        let mut command = match options.runner.split_first() {
            Some((runner, arguments)) => {
                let mut command = Command::new(runner);
                command.args(arguments).arg(binary);
                command
            }
            None => Command::new(binary),
        };
        for (name, value) in options.access.properties() {
            command.args(["--property", &format!("{name}={value}")]);
        }
        let mut child = command
            .args([
                "--bootstrap",
                options.access.bootstrap(),
                "--application-id",
                &options.application_id,
            ])
            .args(["--input", &options.input, "--output", &options.output])
            .args(["--cache-bytes", &options.cache_bytes.to_string()])
            .args(["--state-memory-bytes", &options.state_memory_bytes.to_string()])
            .arg("--state-dir")
            .arg(&options.state_dir)
            .args(options.exactly_once.then_some("--exactly-once"))
            .args(&options.arguments)
            .envs(options.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()?;
        let events = Arc::new(Mutex::new(Vec::new()));
        if let Some(output) = child.stdout.take() {
            let events = Arc::clone(&events);
            thread::spawn(move || collect(BufReader::new(output), &events));
        }
        Ok(Self { child, events })
    }

    /// Returns the events reported so far.
    pub fn events(&self) -> Vec<AppEvent> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns `(milliseconds since start, changelog records restored)` from the first transition to RUNNING.
    pub fn first_running(&self) -> Option<(u64, u64)> {
        self.events().iter().find_map(|event| match event {
            AppEvent::State {
                state,
                after_ms,
                restored_records,
                ..
            } if state == "RUNNING" => Some((*after_ms, *restored_records)),
            _ => None,
        })
    }

    /// Waits until the instance has reached RUNNING. Returns the result of `first_running`, or `None` on timeout or
    /// if the instance has failed.
    pub fn wait_until_running(&self, limit: Duration) -> Option<(u64, u64)> {
        let deadline = Instant::now() + limit;
        loop {
            let has_failed = self.error().is_some();
            let running = self.first_running();
            if running.is_some() || has_failed || Instant::now() >= deadline {
                return running;
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the peak resident set size, as reported by Linux.
    ///
    /// # Errors
    /// When the system does not report it.
    pub fn peak_memory_bytes(&self) -> io::Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        status
            .lines()
            .find_map(|line| {
                line.strip_prefix("VmHWM:")?
                    .trim()
                    .strip_suffix("kB")?
                    .trim()
                    .parse()
                    .ok()
            })
            .map(|kib: u64| kib * 1024)
            .ok_or_else(|| io::Error::other("no VmHWM in the status of the process"))
    }

    /// Process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits for the process to exit. Returns `false` on timeout.
    pub fn wait_until_ended(&mut self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        while !self.has_ended() {
            if Instant::now() >= deadline {
                return false;
            }
            thread::sleep(Duration::from_millis(10));
        }
        true
    }

    /// Returns the error that the process reported on exit, if any.
    pub fn error(&self) -> Option<String> {
        self.events().into_iter().find_map(|event| match event {
            AppEvent::Ended { error } => error,
            AppEvent::State { .. } => None,
        })
    }

    /// Waits for the final report of an exited process and returns the number of records that it processed.
    pub fn wait_for_processed_count(&self, limit: Duration) -> Option<u64> {
        let deadline = Instant::now() + limit;
        loop {
            // The last output lines may still be unread after the process has exited.
            let ended = self.events().iter().any(|e| matches!(e, AppEvent::Ended { .. }));
            if ended || Instant::now() >= deadline {
                return self.events().iter().rev().find_map(|event| match event {
                    AppEvent::State {
                        state,
                        processed_records,
                        ..
                    } if ended && state == "NOT_RUNNING" => Some(*processed_records),
                    _ => None,
                });
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// When the process has exited.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        send_signal(self.child.id(), signal)
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    /// When the process had already exited, so that no fault was injected.
    pub fn kill(mut self) -> io::Result<()> {
        if let Some(status) = self.child.try_wait()? {
            return Err(io::Error::other(format!("the instance had already ended: {status}")));
        }
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    /// Sends SIGTERM and returns whether the process exited successfully within `limit`.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn stop(mut self, limit: Duration) -> io::Result<bool> {
        send_signal(self.child.id(), Signal::Terminate)?;
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.success());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(false)
    }
}

impl Drop for AppProcess {
    fn drop(&mut self) {
        // `kill` fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn collect(output: impl BufRead, events: &Mutex<Vec<AppEvent>>) {
    for line in output.lines().map_while(Result::ok) {
        if let Ok(event) = serde_json::from_str(&line) {
            events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
        }
    }
}
