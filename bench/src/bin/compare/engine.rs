//! Runs an *engine* (Millstream or Kafka Streams) in a child process. The engine prints `ok` once it has
//! started. It then reads one command per line, and replies to each with `ok [NOTE]` or `error TEXT`.
//!
//! | Command | The engine replies when |
//! |---|---|
//! | a [`Job`] as JSON | all tasks are running, but paused; `NOTE` is the number of restored records |
//! | `resume` | processing has resumed |
//! | `finish` | all work is done, including work that the consumer lag does not show, and processing is paused again |
//! | `stop` | the job is closed |
use std::{fmt, path::PathBuf, process::Command, time::Duration};

use clap::ValueEnum;
use millstream_bench::{BoxError, process};
use serde::{Deserialize, Serialize};

use crate::{instance, options::Options};

/// The first start downloads libraries and compiles.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
pub(crate) enum Engine {
    Millstream,
    /// The build of Millstream that `--against` names.
    #[value(skip)]
    OtherBuild,
    /// A plain loop over Millstream's Kafka client, for the workload `filter`.
    Bare,
    KafkaStreams,
    /// Kafka Streams with `enable.transactional.statestores`.
    KafkaStreamsTransactional,
}

impl Engine {
    pub(crate) fn is_java(self) -> bool {
        !matches!(self, Self::Millstream | Self::OtherBuild | Self::Bare)
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Millstream => "Millstream",
            Self::OtherBuild => "Other build",
            Self::Bare => "Bare loop",
            Self::KafkaStreams => "Kafka Streams",
            Self::KafkaStreamsTransactional => "Kafka Streams (transactional stores)",
        })
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, ValueEnum)]
pub(crate) enum Client {
    /// Millstream's own client.
    #[default]
    Native,
    /// librdkafka.
    Rdkafka,
}

impl From<Client> for millstream::cluster::kafka::Client {
    fn from(client: Client) -> Self {
        match client {
            Client::Native => Self::Native,
            Client::Rdkafka => Self::Rdkafka,
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Job {
    /// The application ID, and the prefix of all topics that are not shared.
    pub(crate) id: String,
    pub(crate) topology: String,
    pub(crate) bootstrap: String,
    pub(crate) inputs: Vec<String>,
    pub(crate) output: String,
    pub(crate) state_dir: PathBuf,
    pub(crate) compression: String,
    pub(crate) threads: u16,
    pub(crate) commit_ms: u64,
    pub(crate) exactly_once: bool,
    /// Only Millstream has this and the next three settings.
    pub(crate) commit_when_idle: bool,
    pub(crate) client: Client,
    pub(crate) bare: bool,
    #[serde(default)]
    pub(crate) exact: bool,
    pub(crate) state_bytes: usize,
    pub(crate) cache_bytes: usize,
    /// Records per input partition that Kafka Streams may process before the measurement, to open its stores.
    pub(crate) lead_in: u64,
    /// The job is exactly-once with otherwise default settings, and is never paused.
    pub(crate) has_defaults: bool,
}

/// An engine that runs as a child process. Dropping it kills the process.
pub(crate) struct Process {
    child: process::Process,
    /// Whether the reply to the last command is pending.
    is_busy: bool,
}

impl Process {
    pub(crate) fn start(engine: Engine, options: &Options) -> Result<Self, BoxError> {
        let launcher = &options.launcher;
        let (program, arguments): (PathBuf, &[&str]) = match engine {
            Engine::Millstream | Engine::Bare => (std::env::current_exe()?, &[instance::ARGUMENT]),
            Engine::OtherBuild => (options.against.clone().ok_or("no other build")?, &[instance::ARGUMENT]),
            Engine::KafkaStreams => (launcher.into(), &["streams"]),
            Engine::KafkaStreamsTransactional => (launcher.into(), &["streams", "transactional"]),
        };
        let preload = options.preload.as_deref().filter(|_| engine == Engine::Millstream);
        let mut command = Command::new(&program);
        command
            .args(arguments)
            .envs(preload.map(|library| ("LD_PRELOAD", library)))
            .envs(options.java_options.map(|flags| ("JAVA_OPTS", flags)))
            .envs(options.memory_mib.map(|mib| (instance::MEMORY, format!("{mib}MiB"))));
        let child = process::Process::spawn(&mut command).map_err(|e| {
            format!(
                "cannot start {}: {e}; run in the repository, or set --launcher",
                program.display()
            )
        })?;
        let mut process = Self { child, is_busy: true };
        process.read_reply(LAUNCH_TIMEOUT)?.ok_or("the engine did not start")?;
        // If an `LD_PRELOAD` library is missing, the dynamic loader only warns.
        if let Some(library) = preload
            && !std::fs::read_to_string(format!("/proc/{}/maps", process.id()))?.contains(library)
        {
            return Err(format!("{library} was not found; install it").into());
        }
        Ok(process)
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill();
    }

    pub(crate) fn send(&mut self, command: &str) -> Result<(), BoxError> {
        if std::mem::replace(&mut self.is_busy, true) {
            return Err("the engine hangs".into());
        }
        self.child.send(command)
    }

    /// Waits for a reply. An engine may also report an error without a command.
    pub(crate) fn read_reply(&mut self, timeout: Duration) -> Result<Option<String>, BoxError> {
        let Some(line) = self.child.reply(timeout)? else {
            return Ok(None);
        };
        self.is_busy = false;
        match line.strip_prefix("ok") {
            Some(note) => Ok(Some(note.trim().to_owned())),
            None => Err(line.into()),
        }
    }

    pub(crate) fn call(&mut self, command: &str, timeout: Duration) -> Result<String, BoxError> {
        self.send(command)?;
        self.read_reply(timeout)?
            .ok_or_else(|| format!("no reply to `{command:.20}` in {timeout:?}").into())
    }
}
