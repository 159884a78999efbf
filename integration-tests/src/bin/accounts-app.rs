//! A version of a service with a stream, final windows, and three output tables in Redis and PostgreSQL. It runs until its
//! input is closed.
//!
//! An upgrade test runs it on the state of release 06cfba37, so it must keep its topology and its arguments.
use std::{path::PathBuf, thread};

use clap::Parser;
use millstream::{prelude::*, versions::Correction};
use millstream_connectors::{Postgres, Redis};
use serde::{Deserialize, Serialize};

#[derive(Parser)]
struct Args {
    bootstrap: String,
    /// The prefix of the topics and of the application IDs.
    name: String,
    state_dir: PathBuf,
    redis: String,
    postgres: String,
    #[arg(long)]
    number: u8,
    /// The number of the version to follow.
    #[arg(long)]
    follow: Option<u8>,
    /// Multiplies the limits and the totals of the decisions.
    #[arg(long)]
    factor: i64,
    /// The grace period of the windows.
    #[arg(long)]
    grace_ms: u64,
    /// An account whose limit is dropped from the journal.
    #[arg(long)]
    erase: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Amount {
    id: i64,
    cents: i64,
}
millstream::json_serde!(Amount);

fn topology(args: &Args) -> Result<Topology, BuildError> {
    let (builder, topic) = (StreamsBuilder::exact(), |suffix| format!("{}-{suffix}", args.name));
    builder.event_time(EventTime::ordered().max_delay(millis(200)));
    let factor = args.factor;
    let scaled = move |amount: &Amount| Amount {
        id: amount.id,
        cents: amount.cents * factor,
    };

    let cards = builder.stream::<String, Amount>(topic("payments")).group_by_key();
    let mut features = Rolling::<Amount>::named("card").grace(seconds(0));
    let [sum] = features.sum("cents", [seconds(2)], |payment| payment.cents);
    let totals = cards.rolling(features, move |payment, recent| Amount {
        id: payment.id,
        cents: recent[sum],
    });
    totals.to(topic("totals"));
    totals.map_values(scaled).to(topic("decisions"));

    let windows = cards.windowed_by(TimeWindows::of(seconds(1)).grace(millis(args.grace_ms)));
    let counts = windows.emit(EmitStrategy::OnWindowClose).count_with("counts");
    let line = |at: &Windowed<String>, count: &Option<i64>| {
        (at.key.clone(), format!("{} {}", at.window.start, count.unwrap_or(0)))
    };
    counts.to_stream().map(line).to(topic("counts"));

    let mut limits = Consumed::<String, Amount>::topic(topic("limits"));
    if let Some(erased) = args.erase.clone() {
        limits = limits.correct(move |account, _, _| match *account == erased {
            true => Correction::Drop,
            false => Correction::Keep,
        });
    }
    let limits = builder.table(limits).map_values(scaled).to_stream();
    limits.to(topic("cached"));
    limits.to(topic("stored"));
    builder.build()
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt()
        .with_max_level(tracing_subscriber::filter::LevelFilter::WARN)
        .init();
    let args = Args::parse();
    let Args { name, redis, .. } = &args;
    let mut app = KafkaStreams::builder(format!("{name}-v{}", args.number))
        .bootstrap_servers(args.bootstrap.as_str())
        .state_dir(&args.state_dir)
        .stream_threads(1)
        .repartition_purge_interval(seconds(1))
        .journal(hours(1))
        .sink(format!("{name}-totals"), Redis::keys(redis, "total:"))
        .sink(format!("{name}-cached"), Redis::keys(redis, "limit:"))
        .sink(format!("{name}-stored"), Postgres::table(&args.postgres, "limits"));
    if let Some(live) = args.follow {
        app = app.follow(format!("{name}-v{live}"));
    }
    let app = app.start(topology(&args)?).await?;
    let input = thread::spawn(|| std::io::stdin().lines().count());
    while !input.is_finished() && app.error().is_none() {
        tokio::time::sleep(millis(50)).await;
    }
    Ok(app.close(CloseOptions::default()).await?)
}
