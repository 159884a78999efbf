//! An exact test application that gives all records one key, so that its output shows their order. It runs until its input is closed.
//!
//! An upgrade test runs it on the state of release 06cfba37, so it must keep its topology and its arguments.
use std::path::PathBuf;

use clap::Parser;
use millstream::prelude::*;

#[derive(Parser)]
struct Args {
    bootstrap: String,
    /// The application ID. The topics are `NAME-in` and `NAME-out`.
    name: String,
    state_dir: PathBuf,
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let (args, builder) = (Args::parse(), StreamsBuilder::exact());
    builder.event_time(EventTime::default().max_delay(seconds(3)));
    let input = builder.stream::<String, String>(format!("{}-in", args.name));
    let all = input.select_key(|_, _| "all".to_owned()).repartition();
    all.to(format!("{}-out", args.name));
    let app = KafkaStreams::builder(args.name.as_str())
        .bootstrap_servers(args.bootstrap.as_str())
        .state_dir(&args.state_dir);
    let app = app.start(builder.build()?).await?;
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await?;
    Ok(app.close(CloseOptions::default()).await?)
}
