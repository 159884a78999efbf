//! Runs one workload on Millstream over the loaded input, and prints a JSON line with the same fields as the Java peer.
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, ValueEnum};
use millstream::cluster::kafka::KafkaCluster;
use millstream::prelude::*;
use millstream_bench::BoxError;
use millstream_bench::input::{Choice, extent};
use millstream_bench::measure::{
    Reading, Restoration, Results, Stopwatch, own_cpu_s, since_process_start_ms, status_mib,
};
use millstream_bench::workload::{DataSet, Workload};

#[derive(Parser)]
#[command(about = "Runs one workload and measures it")]
struct Arguments {
    workload: Workload,
    /// The prefix of the workload's topics. Default: its name.
    #[arg(long)]
    name: Option<String>,
    #[arg(long, value_enum, default_value = "alos")]
    mode: Mode,
    #[arg(long, value_enum, default_value = "native")]
    client: Choice,
    #[arg(long, default_value = "127.0.0.1:19092")]
    bootstrap: String,
    /// Default: 30,000 at least once, 100 exactly once, as Kafka Streams.
    #[arg(long)]
    commit_ms: Option<u64>,
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Record cache; default as Kafka Streams.
    #[arg(long)]
    cache_bytes: Option<usize>,
    /// Memory for the persistent stores.
    #[arg(long)]
    state_memory_bytes: Option<usize>,
    /// The limit for uncommitted writes.
    #[arg(long)]
    uncommitted_bytes: Option<usize>,
    /// Resumes from the committed offsets of this application ID. Default: a new ID for each run.
    #[arg(long)]
    id: Option<String>,
    /// The state directory. Default: a temporary one.
    #[arg(long)]
    state_dir: Option<PathBuf>,
    /// When to close.
    #[arg(long, value_enum, default_value = "end")]
    until: Until,
    /// Writes the number of processed records to this file.
    #[arg(long)]
    progress_file: Option<PathBuf>,
    /// Creates this file when the application is RUNNING.
    #[arg(long)]
    ready_file: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    Alos,
    Eos,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Until {
    /// When the number of input records has been processed. Measures the rates.
    End,
    /// When the backlog of earlier runs has been processed.
    CaughtUp,
    /// When the application is RUNNING.
    Running,
    /// On SIGTERM or Ctrl-C.
    Stopped,
}

/// The timeout of each phase, long enough for large state.
const PHASE_TIMEOUT: Duration = Duration::from_secs(1_800);
const LOOK_EVERY: Duration = Duration::from_millis(10);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    let data = DataSet::new(arguments.workload, arguments.name.as_deref());
    let scratch = tempfile::tempdir()?;
    let (_, total) = extent(&KafkaCluster::connect(&arguments.bootstrap, &[])?, &data.inputs())?;
    let app = builder(&arguments, &data)
        .state_dir(arguments.state_dir.as_deref().unwrap_or(scratch.path()))
        .start(data.topology()?)
        .await?;
    let mut results = Results::default();
    results.put("command", "app");
    results.put("workload", arguments.workload.name());
    results.put("name", data.name());
    results.put("mode", if arguments.mode == Mode::Eos { "eos" } else { "alos" });
    results.put("records", total);
    until_running(&app, &mut results).await?;
    let running = Reading::take()?;
    if let Some(file) = &arguments.ready_file {
        fs::write(file, "ready\n")?;
    }
    match arguments.until {
        Until::End => process(app, total, arguments.progress_file.as_deref(), &mut results).await?,
        Until::CaughtUp => {
            app.until_caught_up(PHASE_TIMEOUT).await?;
            app.close(CloseOptions::default()).await?;
        }
        Until::Running => app.close(CloseOptions::default()).await?,
        Until::Stopped => app.until_stopped().await?,
    }
    results.span("running", &running, &Reading::take()?);
    results.print()
}

fn builder(arguments: &Arguments, data: &DataSet) -> KafkaStreamsBuilder {
    let eos = arguments.mode == Mode::Eos;
    let commit_ms = arguments.commit_ms.unwrap_or(if eos { 100 } else { 30_000 });
    // A new ID for each run, because offsets committed by an earlier run would leave nothing to process.
    let id = arguments.id.clone().unwrap_or_else(|| {
        let mode = if eos { "eos" } else { "alos" };
        format!("millstream-{}-{mode}-{}", data.name(), std::process::id())
    });
    let mut builder = KafkaStreams::builder(id)
        .bootstrap_servers(&arguments.bootstrap)
        .client(arguments.client.into())
        .processing_guarantee(if eos {
            ProcessingGuarantee::ExactlyOnce
        } else {
            ProcessingGuarantee::AtLeastOnce
        })
        .commit_interval(Duration::from_millis(commit_ms))
        .stream_threads(arguments.threads);
    if let Some(bytes) = arguments.cache_bytes {
        builder = builder.record_cache_bytes(bytes);
    }
    if let Some(bytes) = arguments.state_memory_bytes {
        builder = builder.state_memory_bytes(bytes);
    }
    if let Some(bytes) = arguments.uncommitted_bytes {
        builder = builder.uncommitted_bytes(bytes);
    }
    builder
}

/// Measures start-up and restoration.
async fn until_running(app: &KafkaStreams, results: &mut Results) -> Result<(), BoxError> {
    let mut restoration = Restoration::start()?;
    let running = app.until_running(PHASE_TIMEOUT);
    tokio::pin!(running);
    loop {
        let done = tokio::select! {
            done = &mut running => Some(done),
            () = tokio::time::sleep(LOOK_EVERY) => None,
        };
        restoration.see(app.metrics().records_restored)?;
        if let Some(done) = done {
            done?;
            break;
        }
    }
    results.number("startup_ms", since_process_start_ms()?);
    results.number("startup_cpu_s", own_cpu_s()?);
    results.number("rss_at_running_mib", status_mib("VmRSS")?);
    restoration.put(results);
    Ok(())
}

/// Waits until this many records are processed and committed.
async fn process(
    app: KafkaStreams,
    total: u64,
    progress: Option<&Path>,
    results: &mut Results,
) -> Result<(), BoxError> {
    let mut stopwatch = Stopwatch::start(total)?;
    loop {
        let done = app.metrics().records_processed;
        if let Some(file) = progress {
            fs::write(file, format!("{done}\n"))?;
        }
        if !stopwatch.record_progress(done)? {
            break;
        }
        if let Some(error) = app.error() {
            return Err(error.into());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    app.close(CloseOptions::default()).await?;
    stopwatch.finish(results)
}
