//! The processes of the service, and the log that they share.
use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::PoisonError,
    thread::sleep,
};

use millstream::prelude::*;
use millstream_test_broker::{Signal, free_ports, send_signal};

use crate::{
    Engine,
    lookups::{Ports, succeeds},
    until,
};

/// What the instances have logged. Both services print `restored N`, `copied N` and `degraded` as it happens.
#[derive(Default)]
pub(crate) struct Logged {
    pub(crate) restored: u64,
    pub(crate) copied: u64,
    pub(crate) warnings: u64,
    pub(crate) is_degraded: bool,
}

pub(crate) struct Instances {
    engine: Engine,
    bootstrap: String,
    dir: PathBuf,
    /// A restarted instance keeps its port and its state directory.
    ports: Vec<u16>,
    running: BTreeMap<usize, Child>,
    serving: Ports,
    log: (File, File),
    logged: Logged,
}

impl Instances {
    pub(crate) fn new(engine: Engine, bootstrap: String, dir: &Path, log: &Path) -> Result<Self, BoxError> {
        File::create(log)?;
        Ok(Self {
            engine,
            bootstrap,
            dir: dir.into(),
            ports: free_ports(4)?,
            running: BTreeMap::new(),
            serving: Ports::default(),
            log: (File::options().append(true).open(log)?, File::open(log)?),
            logged: Logged::default(),
        })
    }

    pub(crate) fn serving(&self) -> Ports {
        self.serving.clone()
    }

    pub(crate) fn note(&mut self, text: &str) -> Result<(), BoxError> {
        Ok(writeln!(self.log.0, "# {text}")?)
    }

    pub(crate) fn launch(&mut self, number: usize) -> Result<(), BoxError> {
        let mut command = Command::new(match self.engine {
            Engine::Java => "bench/compare/run".into(),
            _ => std::env::current_exe()?,
        });
        match self.engine {
            Engine::Java => command.arg("drill").env("PEER_LOG", "warn"),
            engine => command.args(["service", &format!("{engine:?}").to_lowercase()]),
        };
        command.env("JAVA_OPTS", "-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1");
        command
            .args([&self.bootstrap, &self.ports[number].to_string()])
            .arg(self.dir.join(number.to_string()));
        // The service ends when its standard input closes.
        command
            .stdin(Stdio::piped())
            .stdout(self.log.0.try_clone()?)
            .stderr(self.log.0.try_clone()?);
        self.running.insert(number, command.spawn()?);
        self.note(&format!("instance {number} starts"))
    }

    pub(crate) fn until_serving(&mut self, number: usize) -> Result<(), BoxError> {
        let port = self.ports[number];
        until("an instance serves", || {
            self.check().map(|()| succeeds(port, "/serving"))
        })?;
        self.serving.lock().unwrap_or_else(PoisonError::into_inner).push(port);
        Ok(())
    }

    pub(crate) fn start(&mut self, number: usize) -> Result<(), BoxError> {
        self.launch(number)?;
        self.until_serving(number)
    }

    pub(crate) fn stop(&mut self, number: usize, signal: Signal) -> Result<(), BoxError> {
        self.note(&format!("instance {number} gets {signal:?}"))?;
        (self.serving.lock().unwrap_or_else(PoisonError::into_inner)).retain(|port| *port != self.ports[number]);
        let mut child = self.running.remove(&number).ok_or("no such instance")?;
        let _keeps_it_running = child.stdin.take();
        send_signal(child.id(), signal)?;
        Ok(child.wait().map(drop)?)
    }

    fn check(&mut self) -> Result<(), BoxError> {
        for (number, child) in &mut self.running {
            if let Some(status) = child.try_wait()? {
                return Err(format!("instance {number} has ended with {status}; --logs keeps its log").into());
            }
        }
        Ok(())
    }

    /// Waits until no instance restores or copies more than the traffic explains.
    pub(crate) fn until_quiet(&mut self) -> Result<(), BoxError> {
        until("restoration has ended", || {
            let before = self.follow_log()?;
            sleep(seconds(3));
            self.check()?;
            Ok(self.follow_log()? - before < 1_000)
        })
    }

    /// Returns the sum of the restored and the copied records.
    fn follow_log(&mut self) -> Result<u64, BoxError> {
        let (mut text, logged) = (String::new(), &mut self.logged);
        self.log.1.read_to_string(&mut text)?;
        for line in text.lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("restored", records) => logged.restored += records.parse::<u64>()?,
                ("copied", records) => logged.copied += records.parse::<u64>()?,
                ("degraded", _) => logged.is_degraded = true,
                _ => logged.warnings += u64::from(line.contains(" WARN ") || line.contains(" ERROR ")),
            }
        }
        Ok(logged.restored + logged.copied)
    }

    /// Returns what was logged since the last call.
    pub(crate) fn read_log(&mut self) -> Result<Logged, BoxError> {
        self.follow_log()?;
        Ok(std::mem::take(&mut self.logged))
    }
}

impl Drop for Instances {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            child.kill().and_then(|()| child.wait()).ok();
        }
    }
}
