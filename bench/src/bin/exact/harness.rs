//! Starts a new application for each run.
use std::{
    ops::{Deref, DerefMut},
    time::{Duration, Instant},
};

use millstream::{partition_of, prelude::*};
use millstream_bench::broker::Broker;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::topologies::{self, Mode, Part};

pub(crate) const PARTITIONS: i32 = 12;
/// The longest time without progress.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Commits {
    /// With `commit_when_idle`.
    WhenIdle,
    /// Only at the default `commit_interval`.
    Default,
}

pub(crate) struct Harness {
    broker: Broker,
    quiet_partitions: i32,
}

impl Deref for Harness {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl DerefMut for Harness {
    fn deref_mut(&mut self) -> &mut Broker {
        &mut self.broker
    }
}

impl Harness {
    pub(crate) fn start(quiet_partitions: i32) -> Result<Self, BoxError> {
        let broker = Broker::start()?;
        Ok(Self {
            broker,
            quiet_partitions,
        })
    }

    /// Returns a key for an auction that murmur2 places in none of the quiet partitions.
    pub(crate) fn key_of(&self, auction: u64) -> i64 {
        let mut key = auction.cast_signed() << 16;
        while partition_of(&key.to_be_bytes(), PARTITIONS) < self.quiet_partitions {
            key += 1;
        }
        key
    }

    /// Creates a topic with this `message.timestamp.type`.
    pub(crate) fn create_topic(&mut self, timestamps: &str) -> Result<String, BoxError> {
        self.new_topic(PARTITIONS, &[("message.timestamp.type", timestamps)])
    }

    /// Returns an application that has its tasks, and has processed nothing.
    pub(crate) fn start_paused(
        &mut self,
        part: Part,
        mode: Mode,
        commits: Commits,
        input: &str,
    ) -> Result<Run, BoxError> {
        let output = self.create_topic("CreateTime")?;
        let topology = topologies::build(part, mode, input, &output)?;
        self.launch(topology, output, |config| {
            config.commit_when_idle(commits == Commits::WhenIdle)
        })
    }

    /// Returns running instances of the join with a table, once each has tasks.
    pub(crate) fn start_join(
        &mut self,
        mode: Mode,
        commits: Commits,
        input: &str,
        instances: u8,
    ) -> Result<Vec<Run>, BoxError> {
        let (table, output) = (self.create_topic("CreateTime")?, self.create_topic("CreateTime")?);
        let (topology, id) = (
            topologies::join(mode, [input, &table, &output])?,
            self.unique_name("app"),
        );
        let mut runs = Vec::new();
        for _ in 0..instances {
            let configure = |_| StreamsConfig::new(&id).commit_when_idle(commits == Commits::WhenIdle);
            let run = self.launch(topology.clone(), output.clone(), configure)?;
            run.app.handle().resume()?;
            runs.push(run);
        }
        let tasks = |run: &Run| {
            run.app
                .metrics_handle()
                .report()
                .tasks
                .iter()
                .filter(|task| task.is_running)
                .count()
        };
        let share = 2 * PARTITIONS as usize / usize::from(instances);
        runs[0].wait_until(|_| runs.iter().all(|run| tasks(run) >= share))?;
        Ok(runs)
    }

    /// Like `start_paused`, for any topology and settings.
    pub(crate) fn launch(
        &mut self,
        topology: Topology,
        output: String,
        configure: impl FnOnce(StreamsConfig) -> StreamsConfig,
    ) -> Result<Run, BoxError> {
        let (state, runtime) = (tempfile::tempdir()?, Runtime::new()?);
        let (id, bootstrap) = (self.unique_name("app"), self.broker.bootstrap());
        let config = configure(StreamsConfig::new(&id))
            .bootstrap_servers(&bootstrap)
            .state_dir(state.path())
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .read_committed(true)
            .stream_threads(1)
            .read_env("COMPARE_")?;
        let app = runtime.block_on(KafkaStreams::with_config(config).start(topology))?;
        let handle = app.handle();
        handle.pause()?;
        let run = Run {
            app,
            id,
            output,
            runtime,
            _state: state,
        };
        run.wait_until(|metrics| metrics.tasks_restored > 0 && handle.is_ready())?;
        if run.app.metrics().records_processed > 0 {
            return Err("records were processed before the measurement".into());
        }
        Ok(run)
    }
}

/// An application in this process.
pub(crate) struct Run {
    pub(crate) app: KafkaStreams,
    pub(crate) id: String,
    pub(crate) output: String,
    runtime: Runtime,
    _state: TempDir,
}

impl Run {
    fn wait_until(&self, is_done: impl Fn(&MetricsSnapshot) -> bool) -> Result<(), BoxError> {
        let (mut processed, mut since) = (0, Instant::now());
        loop {
            let metrics = self.app.metrics();
            if let Some(error) = self.app.error() {
                return Err(error.into());
            } else if is_done(&metrics) {
                return Ok(());
            } else if metrics.records_processed > processed {
                (processed, since) = (metrics.records_processed, Instant::now());
            } else if since.elapsed() > TIMEOUT {
                return Err(format!("the application makes no progress after {processed} records").into());
            }
            std::thread::sleep(millis(20));
        }
    }

    /// Waits until the tasks have processed this many records, and all output is readable.
    pub(crate) fn catch_up(&self, records: u64) -> Result<(), BoxError> {
        // `until_caught_up` sends requests and forces commits, so it gets only the last commit.
        self.wait_until(|metrics| metrics.records_processed >= records)?;
        Ok(self.runtime.block_on(self.app.until_caught_up(TIMEOUT))?)
    }

    /// Closes the application, and returns its output topic.
    pub(crate) fn close(self) -> Result<String, BoxError> {
        self.runtime.block_on(self.app.close(CloseOptions::default()))?;
        Ok(self.output)
    }
}
