//! `cargo xtask bench scale`: what `exact()` and `like_kafka_streams()` send to the broker.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod application;
mod capacity;
pub(crate) mod instance;

use std::{collections::BTreeMap, thread::sleep, time::Duration};

use application::Application;
use millstream::{
    cluster::{Cluster, TopicPartition},
    prelude::*,
};
use millstream_integration_tests::{
    kafka::{Observer, ServerConfig, View},
    proxy::{Proxy, api},
};
use rdkafka::Message;

const MODES: [&str; 2] = ["exact", "like_kafka_streams"];
const PERIOD: Duration = Duration::from_secs(20);

/// Compares `StreamsBuilder::exact()` with `like_kafka_streams()` under exactly-once, through a counting proxy.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The partition counts, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "12,120,300")]
    partitions: Vec<i32>,
    /// Simulate one instance for every ten partitions instead, and count their reports.
    #[arg(long)]
    capacity: bool,
}

struct Site {
    proxy: Proxy,
    /// These two bypass the proxy.
    cluster: KafkaCluster,
    observer: Observer,
}

pub(crate) fn run(options: &Options) -> Result<(), BoxError> {
    if options.capacity {
        return capacity::run(&options.partitions);
    }
    let (server, proxy) = Proxy::with_broker(ServerConfig::new(1).heap_mib(1_024))?;
    let site = Site {
        proxy,
        cluster: KafkaCluster::connect(server.bootstrap(), &[])?,
        observer: server.observer()?,
    };
    println!(
        "| Partitions | Builder | kB sent | Requests | Records | Transaction markers | Idle requests | Median latency, s |\n\
         |---|---|---|---|---|---|---|---|"
    );
    for &partitions in &options.partitions {
        MODES.iter().try_for_each(|mode| traffic(&site, mode, partitions))?;
    }
    Ok(())
}

/// Prints the rates of one instance at ten records a second.
fn traffic(site: &Site, mode: &str, partitions: i32) -> Result<(), BoxError> {
    let mut app = Application::new(site, format!("{mode}-{partitions:05}"), partitions)?;
    app.load((10 * partitions).into())?;
    app.feed(10, PERIOD / 2)?;
    let mut topics = site.observer.topics()?;
    topics.retain(|topic| topic.starts_with(&app.id) && !topic.ends_with(".in"));
    let mut admin = site.cluster.admin("scale")?;
    let written = admin.partitions(&topics, PERIOD)?;
    let starts = admin.log_end_offsets(&written, PERIOD)?;
    site.proxy.forget_requests();
    let mut latencies = app.feed(10, PERIOD)?;
    let ((requests, bytes), commits) = (site.proxy.totals(), site.proxy.seen(api::END_TXN));
    let ranges = starts
        .into_iter()
        .zip(admin.log_end_offsets(&written, PERIOD)?)
        .map(|(start, end)| start..end);
    let ranges = BTreeMap::from_iter(written.into_iter().zip(ranges));
    app.drain()?;
    sleep(PERIOD / 4);
    site.proxy.forget_requests();
    sleep(PERIOD);
    let ((idle_requests, _), mut records) = (site.proxy.totals(), 0);
    for topic in &topics {
        site.observer.visit(topic, View::Everything, |record| {
            let partition = TopicPartition::new(topic.as_str(), record.partition());
            records += u64::from(ranges[&partition].contains(&record.offset()));
        })?;
    }
    // Each commit also has a marker in the topic of the offsets.
    let markers = ranges
        .values()
        .map(|range| range.end.abs_diff(range.start))
        .sum::<u64>()
        - records
        + commits;
    let rates = [bytes / 1_000, requests, records, markers, idle_requests];
    let rates = rates.map(|count| format!("{:.1}", count as f64 / PERIOD.as_secs_f64()));
    latencies.sort_unstable();
    let latency = latencies
        .get(latencies.len() / 2)
        .ok_or("no result has arrived")?
        .as_secs_f64();
    println!("| {partitions} | `{mode}()` | {} | {latency:.2} |", rates.join(" | "));
    Ok(())
}
