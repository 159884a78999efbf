//! Manages the process of one Kafka broker: formats its storage, and starts, signals, stops and kills it.
use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::error::{Context, HarnessError, Result};
use super::ports::wait_until_open;
use super::process::{Signal, send_signal};
use super::server::Server;

/// The log4j 2 configuration. It logs to standard output, which is redirected to the broker's log file.
const LOG4J2: &str = "\
status=error
appenders=out
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d{HH:mm:ss.SSS} %p %c{1} %m%n
rootLogger.level=info
rootLogger.appenderRefs=out
rootLogger.appenderRef.out.ref=out
";

/// JVM options that trade peak throughput for start-up time.
pub(crate) const QUICK_START: [&str; 3] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
];

const START_LIMIT: Duration = Duration::from_secs(180);

/// The launch parameters of a JVM broker.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    /// The node ID, starting at 1.
    pub(crate) id: usize,
    pub(crate) libs: PathBuf,
    /// The directory for properties, log and data.
    pub(crate) dir: PathBuf,
    pub(crate) port: u16,
    pub(crate) jvm_options: Vec<String>,
    /// More arguments for `StorageTool format`.
    pub(crate) format: Vec<String>,
    /// In ZooKeeper mode the data directory is not formatted.
    pub(crate) has_zookeeper: bool,
    pub(crate) disks: usize,
}

impl NodeSpec {
    fn properties(&self) -> PathBuf {
        self.dir.join("server.properties")
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join("broker.log")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn java(&self, options: &[String]) -> Result<Command> {
        let log = open_log(&self.log())?;
        let log_too = log.try_clone().context(|| "opening the broker's log".to_owned())?;
        let mut java = Command::new("java");
        java.arg("-cp")
            .arg(format!("{}/*", self.libs.display()))
            // These come later, so that they can replace the class path.
            .args(options)
            .arg(format!(
                "-Dlog4j2.configurationFile={}",
                self.dir.join("log4j2.properties").display()
            ))
            // For versions that do not log through log4j 2.
            .arg("-Dorg.slf4j.simpleLogger.showDateTime=true")
            .arg("-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(log_too);
        Ok(java)
    }

    /// Writes the settings and formats the data directory.
    pub(crate) fn prepare(&self, properties: &str, cluster_id: &str) -> Result<()> {
        fs::create_dir_all(&self.dir).context(|| format!("creating {}", self.dir.display()))?;
        fs::write(self.properties(), properties).context(|| "writing server.properties".to_owned())?;
        fs::write(self.dir.join("log4j2.properties"), LOG4J2).context(|| "writing log4j2.properties".to_owned())?;
        if self.has_zookeeper {
            return Ok(());
        }
        let mut quick = ["-Xmx128m", "-XX:+UseSerialGC"].map(str::to_owned).to_vec();
        // The tool loads each class that the settings name.
        let class_path = |option: &&String| option.starts_with("--class-path=");
        quick.extend(self.jvm_options.iter().filter(class_path).cloned());
        let status = self
            .java(&quick)?
            .args(QUICK_START)
            .args(["kafka.tools.StorageTool", "format", "-t", cluster_id, "-c"])
            .arg(self.properties())
            .args(&self.format)
            .status()
            .map_err(|e| {
                HarnessError::Missing(format!("a JDK 25 is needed for tests against real Kafka: java: {e}"))
            })?;
        if status.success() {
            Ok(())
        } else {
            Err(self.failure(format!("StorageTool ended with {status}")))
        }
    }

    /// Appends settings for the next start. The last line with a given name takes precedence.
    pub(crate) fn set(&self, properties: &[(&str, &str)]) -> Result<()> {
        let what = || "changing server.properties".to_owned();
        let mut text = fs::read_to_string(self.properties()).context(what)?;
        text.extend(properties.iter().map(|(name, value)| format!("{name}={value}\n")));
        fs::write(self.properties(), text).context(what)
    }

    pub(crate) fn command(&self) -> Result<Command> {
        let mut java = self.java(&self.jvm_options)?;
        java.arg("kafka.Kafka").arg(self.properties());
        Ok(java)
    }

    pub(crate) fn wait_for_port(&self, child: &mut Child) -> Result<()> {
        wait_until_open(self.port, Some(child), START_LIMIT).map_err(|reason| self.failure(reason))
    }

    pub(crate) fn failure(&self, reason: String) -> HarnessError {
        HarnessError::Broker {
            node: self.id,
            reason,
            log: self.log(),
        }
    }
}

fn open_log(path: &Path) -> Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .context(|| format!("opening {}", path.display()))
}

/// A test broker. It stops when this value is dropped or the test process exits.
pub(crate) struct Node {
    pub(crate) spec: NodeSpec,
    running: Option<Server>,
}

impl Node {
    pub(crate) fn new(spec: NodeSpec) -> Self {
        Self { spec, running: None }
    }

    /// Starts the process without waiting for it. Does nothing if it is running.
    pub(crate) fn launch(&mut self) -> Result<()> {
        if self.running.is_none() {
            let child = self.spec.command()?.spawn();
            let child = child.context(|| format!("starting broker {}", self.spec.id))?;
            self.running = Some(Server::watch(child).context(|| "starting the broker's watchdog".to_owned())?);
        }
        Ok(())
    }

    pub(crate) fn wait_ready(&mut self) -> Result<()> {
        match &mut self.running {
            Some(running) => self.spec.wait_for_port(&mut running.child),
            None => Err(self.spec.failure("not launched".to_owned())),
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|r| r.child.id())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let Some(pid) = self.pid() else {
            return Err(HarnessError::Unsupported(format!(
                "broker {} is not running",
                self.spec.id
            )));
        };
        send_signal(pid, signal).context(|| format!("signalling broker {}", self.spec.id))
    }

    /// Sends SIGKILL, which also ends a paused broker, and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.running = None;
    }

    /// Sends SIGTERM and waits for the process to exit. Sends SIGKILL after `limit`.
    pub(crate) fn stop(&mut self, limit: Duration) -> Result<()> {
        self.signal(Signal::Terminate)?;
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let start = Instant::now();
        while start.elapsed() < limit {
            let status = running.child.try_wait();
            if status.context(|| "waiting for the broker".to_owned())?.is_some() {
                self.running = None;
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        self.kill();
        Err(HarnessError::TimeOut {
            what: format!("broker {} did not stop", self.spec.id),
            seconds: limit.as_secs(),
        })
    }
}
