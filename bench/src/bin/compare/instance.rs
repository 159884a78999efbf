//! Millstream's side of the commands in [`crate::engine`].
use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use millstream::prelude::*;
use tokio::runtime::Runtime;

use crate::{bare, engine::Job, topologies};

/// The command-line argument that starts this program as an engine.
pub(crate) const ARGUMENT: &str = "instance";
/// The environment variable that sets a memory bound, which replaces the memory budgets of the job.
pub(crate) const MEMORY: &str = "COMPARE_MEMORY_BYTES";
/// Effectively no timeout: the parent process enforces its own, shorter one.
const TIMEOUT: Duration = Duration::from_secs(86_400);
const POLL: Duration = Duration::from_millis(20);

pub(crate) fn serve() -> Result<(), BoxError> {
    println!("ok");
    run().inspect_err(|error| println!("error {}", error.to_string().replace('\n', " ")))
}

fn config(job: &Job) -> millstream::Result<StreamsConfig> {
    let mut config = StreamsConfig::new(&job.id);
    if std::env::var_os(MEMORY).is_none() {
        config = config
            .state_memory_bytes(job.state_bytes)
            .record_cache_bytes(job.cache_bytes);
    }
    config
        .bootstrap_servers(&job.bootstrap)
        .state_dir(&job.state_dir)
        .processing_guarantee(if job.exactly_once {
            ProcessingGuarantee::ExactlyOnce
        } else {
            ProcessingGuarantee::AtLeastOnce
        })
        .client(job.client.into())
        .commit_interval(millis(job.commit_ms))
        .commit_when_idle(job.commit_when_idle)
        .stream_threads(job.threads.into())
        .repartition_purge_interval(days(1))
        .property("compression.type", &job.compression)
        .read_env("COMPARE_")
}

fn run() -> Result<(), BoxError> {
    let (sender, commands) = mpsc::channel();
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    let job: Job = serde_json::from_str(&commands.recv()?)?;
    if job.bare {
        return bare::serve(&job, &commands);
    }
    let runtime = Runtime::new()?;
    if job.has_defaults {
        return serve_with_defaults(&job, &commands, &runtime);
    }
    let is_restart = job.state_dir.read_dir().is_ok_and(|mut files| files.next().is_some());
    let app = runtime.block_on(KafkaStreams::with_config(config(&job)?).start(topologies::build(&job)?))?;
    let handle = app.handle();
    handle.pause()?;
    runtime.block_on(app.until_running(TIMEOUT))?;
    // A thread counts as running even before it has received its tasks. So wait until the number of tasks is stable.
    // With several threads, the number must stay the same for longer than a heartbeat interval.
    let mut tasks = 0;
    while tasks == 0 || tasks != app.metrics().tasks_restored {
        tasks = app.metrics().tasks_restored;
        std::thread::sleep(if job.threads == 1 { POLL } else { seconds(1) });
        runtime.block_on(app.until_running(TIMEOUT))?;
    }
    println!("ok {}", app.metrics().records_restored);
    // A restarted instance receives its tasks immediately, so it may process records before the pause.
    let (mut commits, mut processed) = (CommitIntervals::new(&app), if is_restart { u64::MAX } else { 0 });
    loop {
        commits.observe(&app)?;
        let command = match commands.recv_timeout(POLL) {
            Err(RecvTimeoutError::Timeout) => continue,
            command => command?,
        };
        match command.as_str() {
            "resume" if app.metrics().records_processed > processed => {
                return Err("records were processed before the measurement".into());
            }
            "resume" => {
                commits = CommitIntervals::new(&app);
                handle.resume()?;
                println!("ok");
            }
            "finish" => {
                runtime.block_on(commits.until_caught_up(&app))?;
                handle.pause()?;
                processed = app.metrics().records_processed;
                println!("ok {}{}", commits.summary(&app), topologies::features::service_note());
            }
            _ => break,
        }
    }
    runtime.block_on(app.close(CloseOptions::default()))?;
    println!("ok");
    Ok(())
}

/// Runs a job until the next command. Nothing polls meanwhile, because the wake-ups of the process are counted.
fn serve_with_defaults(job: &Job, commands: &Receiver<String>, runtime: &Runtime) -> Result<(), BoxError> {
    let config = StreamsConfig::new(&job.id)
        .bootstrap_servers(&job.bootstrap)
        .state_dir(&job.state_dir)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .read_env("COMPARE_")?;
    let app = runtime.block_on(KafkaStreams::with_config(config).start(topologies::build(job)?))?;
    runtime.block_on(app.until_running(TIMEOUT))?;
    println!("ok");
    commands.recv()?;
    runtime.block_on(app.close(CloseOptions::default()))?;
    println!("ok");
    Ok(())
}

/// Records the intervals between the application's commits, to show whether commits are delayed.
struct CommitIntervals {
    before: MetricsSnapshot,
    count: u64,
    last: Instant,
    gaps: Vec<Duration>,
}

impl CommitIntervals {
    fn new(app: &KafkaStreams) -> Self {
        let before = app.metrics();
        Self {
            count: before.commits,
            before,
            last: Instant::now(),
            gaps: Vec::new(),
        }
    }

    fn observe(&mut self, app: &KafkaStreams) -> Result<(), BoxError> {
        let count = app.metrics().commits;
        if count > self.count {
            self.gaps.push(self.last.elapsed());
            (self.count, self.last) = (count, Instant::now());
        }
        app.error().map_or(Ok(()), |error| Err(error.into()))
    }

    async fn until_caught_up(&mut self, app: &KafkaStreams) -> Result<(), BoxError> {
        // Poll the lag, because `KafkaStreams::until_caught_up` would force extra commits.
        while app.lag().await? > 0 {
            self.observe(app)?;
            tokio::time::sleep(POLL).await;
        }
        self.observe(app)
    }

    fn summary(&mut self, app: &KafkaStreams) -> String {
        self.gaps.sort_unstable();
        let ms = |gap: Option<&Duration>| gap.map_or(0, Duration::as_millis);
        let (median, longest) = (ms(self.gaps.get(self.gaps.len() / 2)), ms(self.gaps.last()));
        let now = app.metrics();
        let aborts = now.aborts - self.before.aborts;
        let dropped = now.records_dropped - self.before.records_dropped;
        let commits = now.commits - self.before.commits;
        format!("{commits} commits, gap {median} ms, max {longest}; {aborts} aborts, {dropped} dropped")
    }
}
