//! An exactly-once test application that runs eight topologies over card payments, in event-time order.
//!
//! An upgrade test runs it on the state of release 3e764761, so it must keep its topology and its arguments.
mod topologies;

use std::{path::PathBuf, time::Instant};

use clap::Parser;
use millstream::prelude::*;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
struct Args {
    #[arg(long)]
    bootstrap: String,
    #[arg(long)]
    application_id: String,
    #[arg(long)]
    state_dir: PathBuf,
    /// The prefix of the source topics.
    #[arg(long)]
    input: String,
    /// The prefix of the sink topics.
    #[arg(long)]
    output: String,
    #[arg(long)]
    cache_bytes: usize,
    #[arg(long)]
    state_memory_bytes: usize,
    /// A client property, as `name=value`.
    #[arg(long)]
    property: Vec<String>,
    /// The grace period of the window after the left join, in minutes.
    #[arg(long)]
    grace: u64,
    /// Async calls do not return while this file exists.
    #[arg(long)]
    outage_file: PathBuf,
    /// Once this file exists, the instance stops as soon as the application has caught up.
    #[arg(long)]
    end_file: PathBuf,
    /// Joins a classic group.
    #[arg(long)]
    classic: bool,
}

/// Prints an event as one line of JSON, in the format of the test harness's `AppEvent`.
#[expect(clippy::print_stdout, reason = "standard output is the protocol of this program")]
fn print(event: &serde_json::Value) {
    println!("{event}");
}

fn report(app: &KafkaStreams, start: Instant) {
    let metrics = app.metrics();
    print(&serde_json::json!({
        "event": "state",
        "state": app.state().to_string(),
        "after_ms": start.elapsed().as_millis(),
        "restored_records": metrics.records_restored,
        "processed_records": metrics.records_processed,
    }));
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let result = run(Args::parse(), Instant::now()).await;
    let error = result.as_ref().err().map(ToString::to_string);
    print(&serde_json::json!({"event": "ended", "error": error}));
    result
}

async fn run(args: Args, start: Instant) -> Result<(), BoxError> {
    let mut builder = KafkaStreams::builder(args.application_id)
        .bootstrap_servers(args.bootstrap)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(args.state_dir)
        .record_cache_bytes(args.cache_bytes)
        .state_memory_bytes(args.state_memory_bytes);
    if args.classic {
        builder = builder.group_protocol(GroupProtocol::Classic);
    }
    let properties = args.property.iter().filter_map(|p| p.split_once('='));
    let builder = properties.fold(builder, |builder, (name, value)| builder.property(name, value));
    let topology = topologies::all(&args.input, &args.output, minutes(args.grace), args.outage_file)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let app = builder.start(topology).await?;
    let caught_up = async {
        while !args.end_file.exists() && !app.state().is_final() {
            report(&app, start);
            tokio::time::sleep(millis(100)).await;
        }
        app.until_caught_up(minutes(2)).await
    };
    tokio::select! {
        _ = terminate.recv() => {}
        caught_up = caught_up => caught_up?,
    }
    Ok(app.close(CloseOptions::default()).await?)
}
