//! The application under test in the fault scenarios. It counts records per key and reports events as JSON lines on
//! standard output.
//!
//! With `--sequenced`, the values of each key must be 0, 1, 2 and so on, and records pass through a repartition topic.
//! If a record is lost, duplicated or reordered, the count of its key becomes negative and stays negative. The values
//! `!error`, `!panic` and `!hang` make the user function return an error, panic or hang.

mod operators;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Parser;
use futures::StreamExt;
use millstream::dsl::engine::{Handlers, LogAndContinue};
use millstream::prelude::*;
use millstream::{Client, GroupProtocol, KafkaStreams, KafkaStreamsBuilder, ProcessingGuarantee, State};
use millstream_integration_tests::app::AppEvent;

#[derive(Parser)]
struct Args {
    #[arg(long)]
    bootstrap: String,
    #[arg(long)]
    application_id: String,
    #[arg(long)]
    state_dir: PathBuf,
    #[arg(long)]
    input: String,
    #[arg(long)]
    output: String,
    #[arg(long)]
    cache_bytes: usize,
    #[arg(long)]
    state_memory_bytes: usize,
    #[arg(long)]
    exactly_once: bool,
    #[arg(long)]
    sequenced: bool,
    /// Order the repartition topic, and pass the records through further stateful operators.
    #[arg(long, requires = "sequenced")]
    operators: bool,
    /// Build an exact topology. With the feature `failpoints`, all its promises go through the progress topic.
    #[arg(long, requires = "operators")]
    exact: bool,
    /// Also write a new row of this size for each record, to a store without a changelog.
    #[arg(long, requires = "sequenced")]
    ballast_bytes: Option<usize>,
    #[arg(long)]
    client_id: Option<String>,
    #[arg(long, default_value_t = 10_000)]
    transaction_timeout_ms: u64,
    /// The commit interval. 0 uses the default of the processing guarantee.
    #[arg(long, default_value_t = 0)]
    commit_interval_ms: u64,
    /// Skip records that cannot be deserialized or processed.
    #[arg(long)]
    skip_failed: bool,
    /// Return an error for values that would otherwise make user code hang or panic.
    #[arg(long)]
    patched: bool,
    /// The processing time per record.
    #[arg(long, default_value_t = 0)]
    slow_ms: u64,
    /// The interval at which repartition topics are purged. 0 uses the default.
    #[arg(long, default_value_t = 0)]
    purge_interval_ms: u64,
    /// The metadata refresh interval. 0 uses the default.
    #[arg(long, default_value_t = 0)]
    metadata_max_age_ms: u64,
    /// The dead letter topic.
    #[arg(long)]
    dead_letters: Option<String>,
    /// Skip records with a negative timestamp.
    #[arg(long)]
    skip_timestamps: bool,
    /// Join a classic group instead of a streams group.
    #[arg(long)]
    classic_group: bool,
    /// Produce and consume with librdkafka.
    #[arg(long)]
    librdkafka: bool,
    /// Allow Kafka Streams members in the group.
    #[arg(long)]
    join_kafka_streams: bool,
    /// The session timeout. 0 uses the default.
    #[arg(long, default_value_t = 0)]
    session_timeout_ms: u64,
    #[arg(long)]
    standby_replicas: Option<usize>,
    /// A property of librdkafka, as in `consumer.fetch.max.bytes=1000`.
    #[arg(long)]
    property: Vec<String>,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Returns `count + 1` if `value` is the expected sequence number `count`. Otherwise returns a negative count.
fn next_count(value: &str, count: i64) -> i64 {
    if value.parse() == Ok(count) {
        count + 1
    } else {
        -count.abs() - 1
    }
}

fn user_code(value: &str, patched: bool) -> Result<String, String> {
    match value {
        _ if patched && value.starts_with('!') => Err("not supported".to_owned()),
        "!error" => Err("user code fails".to_owned()),
        #[expect(clippy::panic, reason = "the scenario injects this failure")]
        "!panic" => panic!("user code panics"),
        "!hang" => loop {
            std::thread::sleep(Duration::from_secs(60));
        },
        _ => Ok(value.to_owned()),
    }
}

fn topology(args: &Args) -> Result<Topology, Failure> {
    let builder = match args.exact {
        true => StreamsBuilder::exact(),
        false => StreamsBuilder::like_kafka_streams(),
    };
    if args.sequenced {
        let (patched, processing_time) = (args.patched, Duration::from_millis(args.slow_ms));
        let timestamps = if args.skip_timestamps {
            TimestampExtractor::LogAndSkip
        } else {
            TimestampExtractor::Record
        };
        let input = builder.stream::<String, String>(Consumed::topic(args.input.as_str()).timestamps(timestamps));
        if let Some(bytes) = args.ballast_bytes {
            builder.accept(Risk::LostState);
            let windows = TimeWindows::of(millis(1)).grace(seconds(30));
            let store = Materialized::named("ballast").logging(false).caching(false);
            let rows = input.group_by_key().windowed_by(windows);
            let _ = rows.aggregate_with(Vec::new, move |_, _, _| vec![0_u8; bytes], store);
        }
        let mut values = input
            .try_map_values(move |value| {
                if !processing_time.is_zero() {
                    std::thread::sleep(processing_time);
                }
                user_code(value, patched)
            })
            .select_key(|key: &String, _| key.clone());
        if args.operators {
            match args.exact {
                true => builder.accept(Risk::WallClock),
                false => builder.event_time(EventTime::ordered()),
            }
            values = operators::chain(&values);
        }
        values
            .group_by_key()
            .aggregate_with(
                || 0_i64,
                |_, value: &String, count| next_count(value, count),
                Materialized::named("counts"),
            )
            .to_stream()
            .to(args.output.as_str());
        return Ok(builder.build()?);
    }
    builder
        .stream::<String, String>(args.input.as_str())
        .group_by_key()
        .count_with(Materialized::named("counts"))
        .to_stream()
        .to(args.output.as_str());
    Ok(builder.build()?)
}

#[expect(clippy::print_stdout, reason = "standard output is the protocol of this program")]
fn print_event(event: &AppEvent) {
    if let Ok(line) = serde_json::to_string(event) {
        println!("{line}");
    }
}

fn handlers(args: &Args) -> Handlers {
    let mut handlers = Handlers {
        dead_letter_topic: args.dead_letters.as_deref().map(Into::into),
        ..Handlers::default()
    };
    if args.skip_failed {
        handlers.deserialization = Arc::new(LogAndContinue);
        handlers.processing = Arc::new(LogAndContinue);
    }
    handlers
}

/// Returns the restore batch size. It is an environment variable, so that a scenario can change it for one restart.
fn restore_batch() -> usize {
    let set = std::env::var("COUNTING_RESTORE_BATCH");
    set.ok().and_then(|n| n.parse().ok()).unwrap_or(1_000)
}

#[cfg(not(feature = "mutants"))]
async fn start(builder: KafkaStreamsBuilder, args: &Args) -> Result<KafkaStreams, Failure> {
    Ok(builder.start(topology(args)?).await?)
}

/// Starts the application. If `MILLSTREAM_MUTANT` is set, the Kafka clients are wrapped to inject that bug.
#[cfg(feature = "mutants")]
async fn start(builder: KafkaStreamsBuilder, args: &Args) -> Result<KafkaStreams, Failure> {
    if std::env::var_os("MILLSTREAM_MUTANT").is_none() {
        return Ok(builder.start(topology(args)?).await?);
    }
    let properties = args.property.iter().filter_map(|p| p.split_once('='));
    let properties: Vec<_> = properties.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
    let client = if args.librdkafka {
        Client::Rdkafka
    } else {
        Client::Native
    };
    let cluster = millstream::cluster::kafka::KafkaCluster::connect_with(client, &args.bootstrap, &properties)?;
    let cluster_with_bug = millstream::testing::Mistaken::new(cluster);
    Ok(builder.start_on(cluster_with_bug, topology(args)?).await?)
}

async fn run(args: &Args, begin: Instant) -> Result<(), Failure> {
    let guarantee = if args.exactly_once {
        ProcessingGuarantee::ExactlyOnce
    } else {
        ProcessingGuarantee::AtLeastOnce
    };
    let mut builder = KafkaStreams::builder(args.application_id.as_str());
    if let Some(id) = &args.client_id {
        builder = builder.client_id(id.as_str());
    }
    if args.commit_interval_ms > 0 {
        builder = builder.commit_interval(Duration::from_millis(args.commit_interval_ms));
    }
    if args.classic_group {
        builder = builder
            .group_protocol(GroupProtocol::Classic)
            .join_kafka_streams(args.join_kafka_streams);
    }
    #[cfg(feature = "failpoints")]
    if args.exact {
        builder = builder.without_markers();
    }
    if args.librdkafka {
        builder = builder.client(Client::Rdkafka);
    }
    if args.purge_interval_ms > 0 {
        builder = builder.repartition_purge_interval(Duration::from_millis(args.purge_interval_ms));
    }
    if args.metadata_max_age_ms > 0 {
        builder = builder.metadata_max_age(Duration::from_millis(args.metadata_max_age_ms));
    }
    if args.session_timeout_ms > 0 {
        builder = builder.session_timeout(Duration::from_millis(args.session_timeout_ms));
    }
    if let Some(replicas) = args.standby_replicas {
        builder = builder.standby_replicas(replicas);
    }
    for (key, value) in args.property.iter().filter_map(|p| p.split_once('=')) {
        builder = builder.property(key, value);
    }
    let builder = builder
        .bootstrap_servers(args.bootstrap.as_str())
        .processing_guarantee(guarantee)
        .state_dir(&args.state_dir)
        .record_cache_bytes(args.cache_bytes)
        .state_memory_bytes(args.state_memory_bytes)
        .transaction_timeout(Duration::from_millis(args.transaction_timeout_ms))
        .restore_batch_records(restore_batch())
        .handlers(handlers(args));
    let app = start(builder, args).await?;
    let mut changes = app.state_changes();
    let metrics = app.metrics_handle();
    let print_state = |state: State| {
        let counted = metrics.snapshot();
        print_event(&AppEvent::State {
            state: state.to_string(),
            after_ms: u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX),
            restored_records: counted.records_restored,
            processed_records: counted.records_processed,
        });
    };
    print_state(app.state());
    let reporting = async {
        while let Some(state) = changes.next().await {
            print_state(state);
        }
    };
    let (result, ()) = tokio::join!(app.until_stopped(), reporting);
    Ok(result?)
}

#[tokio::main]
async fn main() {
    let begin = Instant::now();
    let args = Args::parse();
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env()
                .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info")),
        )
        .init();
    let result = run(&args, begin).await;
    let error = result.as_ref().err().map(ToString::to_string);
    print_event(&AppEvent::Ended { error });
    // Give the parent process time to read the last event before the pipe closes.
    tokio::time::sleep(Duration::from_millis(50)).await;
    std::process::exit(i32::from(result.is_err()));
}
