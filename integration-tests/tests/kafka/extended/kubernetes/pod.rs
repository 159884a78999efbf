//! Supervises one process as a kubelet would.
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use millstream_integration_tests::kafka::{Signal, free_ports, send_signal};

use super::manifest::{self, MANIFEST, block, duration, value};
use crate::support::Process;

pub(super) const TOKEN: &str = "test-token";

/// Sends an HTTP GET request. Returns the status code, or `None` if there is no response.
pub(super) fn get(port: u16, path: &str, token: &str, timeout: Duration) -> Option<u16> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(timeout)).ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split(' ').nth(1)?.parse().ok()
}

pub(super) struct Probe {
    settings: String,
    due: Instant,
    failures: u32,
    pub(super) passes: bool,
}

impl Probe {
    fn new(name: &str, passes: bool) -> Self {
        Self {
            settings: block(name),
            due: Instant::now(),
            failures: 0,
            passes,
        }
    }

    fn threshold(&self) -> u32 {
        value(&self.settings, "failureThreshold").parse().unwrap()
    }

    /// Returns the longest time from a fault until the probe fails.
    pub(super) fn window(&self) -> Duration {
        duration(&self.settings, "periodSeconds") * self.threshold()
    }

    fn step(&mut self, port: u16) {
        if Instant::now() >= self.due {
            self.due = Instant::now() + duration(&self.settings, "periodSeconds");
            let status = get(
                port,
                value(&self.settings, "path"),
                "",
                duration(&self.settings, "timeoutSeconds"),
            );
            self.failures = if status == Some(200) { 0 } else { self.failures + 1 };
            self.passes = self.failures == 0 || (self.passes && self.failures < self.threshold());
        }
    }
}

pub(super) struct Pod {
    name: String,
    bootstrap: String,
    dir: PathBuf,
    pub(super) port: u16,
    pub(super) extra_arguments: Vec<String>,
    child: Option<Process>,
    startup: Probe,
    pub(super) liveness: Probe,
    pub(super) readiness: Probe,
    /// When the grace period of a terminating process ends.
    kill_at: Option<Instant>,
    pub(super) restarts: u32,
}

impl Pod {
    pub(super) fn new(ordinal: usize, bootstrap: String, root: &Path) -> Self {
        let name = format!("pod-{ordinal}");
        let dir = root.join(&name);
        fs::create_dir_all(&dir).unwrap();
        Self {
            name,
            bootstrap,
            dir,
            port: free_ports(1).unwrap()[0],
            extra_arguments: Vec::new(),
            child: None,
            startup: Probe::new("startupProbe", false),
            liveness: Probe::new("livenessProbe", true),
            readiness: Probe::new("readinessProbe", false),
            kill_at: None,
            restarts: 0,
        }
    }

    pub(super) fn volume(&self) -> PathBuf {
        self.dir.join("state")
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    pub(super) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Adapts the value of an option or a variable to this machine: replaces Kubernetes addresses and paths with local ones.
    fn localize(&self, name: &str, value: &str) -> String {
        match name {
            "--bootstrap" | "MILLSTREAM_BOOTSTRAP_SERVERS" => self.bootstrap.clone(),
            "MILLSTREAM_APPLICATION_SERVER" => format!("127.0.0.1:{}", self.port),
            "--http" => self.port.to_string(),
            "--state-dir" => self.volume().display().to_string(),
            _ => value.replace("$(POD)", &self.name),
        }
    }

    pub(super) fn start(&mut self, revision: u32) {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.join("log"))
            .unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_apps"))
            .arg("supervised")
            .args(manifest::arguments().iter().map(|argument| {
                let (name, value) = argument.split_once('=').unwrap();
                format!("{name}={}", self.localize(name, value))
            }))
            .envs(
                manifest::environment()
                    .iter()
                    .map(|(name, value)| (name, self.localize(name, value))),
            )
            .args(self.extra_arguments.drain(..))
            .arg(format!("--revision={revision}"))
            .envs([("MILLSTREAM_HTTP_TOKEN", TOKEN), ("NO_COLOR", "1")])
            .stderr(log.try_clone().unwrap())
            .stdout(log)
            .spawn();
        self.child = Some(Process(child.unwrap()));
        self.startup = Probe::new("startupProbe", false);
        self.liveness = Probe::new("livenessProbe", true);
        self.readiness = Probe::new("readinessProbe", false);
    }

    /// Begins a shutdown, which must succeed within the grace period.
    pub(super) fn delete(&mut self) {
        self.terminate(duration(MANIFEST, "terminationGracePeriodSeconds"));
    }

    fn terminate(&mut self, grace: Duration) {
        send_signal(self.child.as_ref().unwrap().0.id(), Signal::Terminate).unwrap();
        (self.kill_at, self.readiness.passes) = (Some(Instant::now() + grace), false);
    }

    pub(super) fn kill(&mut self) {
        self.child = None;
        self.kill_at = None;
    }

    /// Runs the probes that are due. Panics if the process exits unexpectedly or stops being ready.
    pub(super) fn step(&mut self, revision: u32) {
        let Some(Process(child)) = &mut self.child else { return };
        let (exit, name) = (child.try_wait().unwrap(), self.name.clone());
        if let Some(kill_at) = self.kill_at {
            if exit.is_some() || Instant::now() >= kill_at {
                self.kill();
                if self.liveness.passes {
                    assert!(
                        exit.is_some_and(|exit| exit.success()),
                        "{name} did not stop cleanly: {exit:?}"
                    );
                } else {
                    self.restarts += 1;
                    self.start(revision);
                }
            }
            return;
        }
        assert_eq!(exit, None, "{name} exited");
        if !self.startup.passes {
            self.startup.step(self.port);
            assert!(self.startup.failures < self.startup.threshold(), "{name} did not start");
            return;
        }
        let was_ready = self.readiness.passes;
        self.readiness.step(self.port);
        assert!(self.readiness.passes || !was_ready, "{name} left the service");
        self.liveness.step(self.port);
        if !self.liveness.passes {
            self.terminate(duration(&self.liveness.settings, "terminationGracePeriodSeconds"));
        }
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.name, self.log());
        }
    }
}
