//! A test service that replies with rolling features. A request is its own event time. It runs until its input is closed.
//!
//! An upgrade test runs it on the state of release 6b86b4da, so it must keep its topology and its arguments.
use std::path::PathBuf;

use clap::Parser;
use millstream::prelude::*;

#[derive(Parser)]
struct Args {
    bootstrap: String,
    /// The application ID. The topics are `NAME-in` and `NAME-out`.
    name: String,
    state_dir: PathBuf,
    /// Reply after a repartition topic.
    #[arg(long)]
    repartition: bool,
}

fn topology(args: &Args) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let source = Consumed::<i64, i64>::topic(format!("{}-in", args.name)).event_time(|time| *time);
    let mut requests = builder.requests(source, format!("{}-out", args.name));
    if args.repartition {
        requests = requests.repartition();
    }
    let mut features = Rolling::<i64>::named("card").tiles(seconds(1), seconds(2));
    let (horizons, amount) = ([seconds(2), seconds(20)], |time: &i64| time % 97);
    let (sum, max) = (
        features.sum("sum", horizons, amount),
        features.max("max", horizons, amount),
    );
    let distinct = features.distinct("distinct", horizons, |time| time % 31);
    let last = features.last("last", 3, horizons, amount);
    let replies = requests.group_by_key().rolling(features, move |_, recent| {
        format!(
            "{:?}",
            [0, 1].map(|n| (recent[sum[n]], recent[max[n]], recent[distinct[n]], &recent[last[n]]))
        )
    });
    replies.reply();
    builder.build()
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let args = Args::parse();
    let builder = KafkaStreams::builder(args.name.as_str())
        .bootstrap_servers(args.bootstrap.as_str())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(&args.state_dir);
    let app = builder.start(topology(&args)?).await?;
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await?;
    Ok(app.close(CloseOptions::default()).await?)
}
