//! The measured service. `bench/compare/streams/DrillService.java` is the same in Kafka Streams.
use std::path::PathBuf;

use millstream::{StreamsHandle, http::HttpService, prelude::*};

use crate::Engine;

pub(crate) const APPLICATION: &str = "drill";
pub(crate) const PAYMENTS_TOPIC: &str = "payments";
pub(crate) const CARDS_TOPIC: &str = "cards";
pub(crate) const TOTALS_TOPIC: &str = "totals";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    engine: Engine,
    bootstrap: String,
    port: u16,
    state_dir: PathBuf,
}

fn topology(engine: Engine) -> Result<Topology, BoxError> {
    let builder = match engine {
        Engine::Like => StreamsBuilder::like_kafka_streams(),
        _ => StreamsBuilder::exact(),
    };
    let store = |name: &str| match engine {
        Engine::Memory => Materialized::named(name).in_memory(),
        _ => Materialized::named(name),
    };
    let cards = builder.table_with::<i64, i64>(CARDS_TOPIC, store("cards"));
    let payments = builder.stream::<i64, i64>(PAYMENTS_TOPIC).select_key(|_, card| *card);
    let amounts = payments.join(&cards, |_, amount| *amount).group_by_key();
    let totals = amounts.reduce_with(|total, amount| total + amount, store("totals").caching(false));
    totals.to_stream().to(TOTALS_TOPIC);
    Ok(builder.build()?)
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &Arguments) -> Result<(), BoxError> {
    millstream_bench::exit_with_parent();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into());
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_env_filter(filter)
        .init();
    let app = KafkaStreams::builder(APPLICATION)
        .bootstrap_servers(&arguments.bootstrap)
        .state_dir(&arguments.state_dir)
        .standby_replicas(1)
        .application_server("127.0.0.1", arguments.port);
    tokio::spawn(HttpService::new(app.handle()).serve(arguments.port));
    tokio::spawn(report(app.handle()));
    Ok(app.run(topology(arguments.engine)?, CloseOptions::default()).await?)
}

/// Prints restoration, and the causes for which the web UI calls an instance degraded.
async fn report(handle: StreamsHandle) {
    let mut before = MetricsSnapshot::default();
    loop {
        tokio::time::sleep(millis(500)).await;
        let Ok(report) = handle.metrics().map(|metrics| metrics.report()) else {
            continue;
        };
        let now = report.counters;
        for (name, records) in [
            ("restored", now.records_restored - before.records_restored),
            ("copied", now.standby_records - before.standby_records),
        ] {
            if records > 0 {
                println!("{name} {records}");
            }
        }
        let faults = |c: MetricsSnapshot| [c.aborts, c.records_dropped, c.records_out_of_order, c.failed_threads];
        if faults(now) != faults(before) || !report.unreadable.is_empty() || handle.stall().is_some() {
            println!("degraded {:?}, {} unreadable", faults(now), report.unreadable.len());
        }
        before = now;
    }
}
