//! Measures the latency of local and remote interactive queries, and their effect on processing.
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use millstream::cluster::memory::{MemoryClusterConfig, SystemClock};
use millstream::dsl::store::Queryable;
use millstream::http::HttpService;
use millstream::prelude::*;
use millstream::queries::{Local, Remote};
use millstream::{Error, ErrorKind};
use millstream_bench::{BoxError, median, percentiles};
use tokio::sync::oneshot;

#[derive(Parser)]
#[command(about = "Reads the state of two instances while they process")]
struct Arguments {
    /// The number of keys in the table.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// The number of records in each of the two rounds of a run.
    #[arg(long, default_value_t = 4_000_000)]
    records: u64,
    /// Queries per second in the second round, half of them to the other instance.
    #[arg(long, default_value_t = 1_000)]
    query_rate: u32,
    /// The number of runs. The report has their medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
}

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
const TOPIC: &str = "in";

fn key(n: u64) -> String {
    format!("card-{n:08}")
}

/// The latencies of individual reads.
#[derive(Default)]
struct Latencies(Vec<Duration>);

impl Latencies {
    fn add(&mut self, since: Instant) {
        self.0.push(since.elapsed());
    }

    /// Returns the median and the 99th percentile, in microseconds.
    fn percentiles(self) -> Result<[f64; 2], BoxError> {
        let seconds = percentiles(self.0, [50, 99]).ok_or("no query was measured; raise --keys and --records")?;
        Ok(seconds.map(|seconds| seconds * 1e6))
    }
}

/// The results of one run.
struct Run {
    /// The percentiles of local queries, of remote queries, and of queries during processing.
    latencies: [[f64; 2]; 3],
    /// The throughput with queries, divided by that without.
    throughput_ratio: f64,
}

fn topology() -> Result<(Topology, Queryable<String, i64>), BoxError> {
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder.stream::<String, i64>(TOPIC).group_by_key().count_with("counts");
    Ok((builder.build()?, counts.queryable()))
}

async fn instance(cluster: &MemoryCluster, topology: &Topology, folder: &Path) -> Result<KafkaStreams, BoxError> {
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let builder = KafkaStreams::builder("asked")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .application_server("127.0.0.1", port)
        .state_dir(folder);
    let service = HttpService::new(builder.handle());
    tokio::spawn(async move { service.serve(port).await });
    Ok(builder.start_on(cluster.clone(), topology.clone()).await?)
}

/// Returns the application's throughput in records per second.
async fn round(app: &KafkaStreams, cluster: &MemoryCluster, arguments: &Arguments) -> Result<f64, BoxError> {
    let (cluster, keys, records) = (cluster.clone(), arguments.keys, arguments.records);
    // The application processes the first records while later ones are being written.
    let (handle, start) = (app.handle(), Instant::now());
    tokio::task::spawn_blocking(move || -> Result<(), Error> {
        let mut writer = cluster.writer(TOPIC, StringSerde, I64Serde)?;
        for n in 0..records {
            writer.send(key(n.wrapping_mul(0x9E37_79B9) % keys), 1)?;
        }
        writer.flush()
    })
    .await??;
    handle.caught_up(CATCH_UP_TIMEOUT).await?;
    Ok(arguments.records as f64 / start.elapsed().as_secs_f64())
}

/// Sends queries at a constant rate, until the sender of `stop` is dropped.
async fn send_queries(
    remote: Remote<String, i64>,
    keys: u64,
    per_second: u32,
    mut stop: oneshot::Receiver<()>,
) -> Result<Latencies, Error> {
    let mut pace = tokio::time::interval(Duration::from_secs(1) / per_second.max(1));
    let mut times = Latencies::default();
    for n in 0.. {
        tokio::select! {
            _ = &mut stop => break,
            _ = pace.tick() => {}
        }
        let start = Instant::now();
        remote.get(&key(n % keys)).await?;
        times.add(start);
    }
    Ok(times)
}

fn read_local(local: &Local<String, i64>, keys: u64) -> Result<(Latencies, Vec<String>), Error> {
    let (mut times, mut elsewhere) = (Latencies::default(), Vec::new());
    for key in (0..keys).map(key) {
        let start = Instant::now();
        match local.get(&key) {
            Ok(_) => times.add(start),
            Err(error) if error.kind() == ErrorKind::NotHere => elsewhere.push(key),
            Err(error) => return Err(error),
        }
    }
    Ok((times, elsewhere))
}

async fn measure(
    app: &KafkaStreams,
    counts: &Queryable<String, i64>,
    cluster: &MemoryCluster,
    arguments: &Arguments,
) -> Result<Run, BoxError> {
    let (here, elsewhere) = read_local(&app.local(counts)?, arguments.keys)?;
    let (remote, mut there) = (app.remote(counts)?, Latencies::default());
    for key in elsewhere.iter().take(5_000) {
        let start = Instant::now();
        remote.get(key).await?;
        there.add(start);
    }

    let alone = round(app, cluster, arguments).await?;
    let (running, stop) = oneshot::channel();
    let querying = tokio::spawn(send_queries(remote, arguments.keys, arguments.query_rate, stop));
    let with_queries = round(app, cluster, arguments).await?;
    drop(running);
    Ok(Run {
        latencies: [
            here.percentiles()?,
            there.percentiles()?,
            querying.await??.percentiles()?,
        ],
        throughput_ratio: with_queries / alone,
    })
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    let config = MemoryClusterConfig {
        heartbeat_interval_ms: 200,
        ..MemoryClusterConfig::default()
    };
    let cluster = MemoryCluster::with(config, std::sync::Arc::new(SystemClock::new()));
    cluster.create_topics(&[TOPIC], 4)?;
    let (topology, counts) = topology()?;
    let folders = [tempfile::tempdir()?, tempfile::tempdir()?];
    let app = instance(&cluster, &topology, folders[0].path()).await?;
    let other = instance(&cluster, &topology, folders[1].path()).await?;
    let _warm = round(&app, &cluster, &arguments).await?;

    let mut runs = Vec::new();
    for _ in 0..arguments.runs {
        runs.push(measure(&app, &counts, &cluster, &arguments).await?);
    }
    println!("| Query | p50, µs | p99, µs |\n|---|---|---|");
    for (row, name) in ["local", "remote", "during processing"].into_iter().enumerate() {
        let [p50, p99] = [0, 1].map(|column| median(runs.iter().map(|run| run.latencies[row][column])));
        println!("| {name} | {p50:.1} | {p99:.1} |");
    }
    let ratio = median(runs.iter().map(|run| run.throughput_ratio));
    println!(
        "\nWith {} queries a second, processing has {ratio:.2} times its throughput without them.",
        arguments.query_rate
    );
    for app in [app, other] {
        app.close(CloseOptions::default()).await?;
    }
    Ok(())
}
