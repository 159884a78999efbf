//! An ordinary service: it sums the purchases of each product category per minute.
//!
//! `docs/service.md` explains this program and quotes it, and `deploy/` deploys it.
use std::sync::Arc;

use millstream::{ErrorKind, UncaughtAction, http::HttpService, prelude::*};
use serde::{Deserialize, Serialize};
use tracing_subscriber::EnvFilter;

#[derive(Clone, Serialize, Deserialize)]
struct Purchase {
    product: String,
    cents: i64,
}
#[derive(Clone, Serialize, Deserialize)]
struct Product {
    category: String,
}
#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    category: String,
    cents: i64,
}
millstream::json_serde!(Purchase, Product, Sale);

fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::default().close_when_idle(seconds(30)));
    let products = builder.table_with::<String, Product>("products", "products");
    let sale = |_: &String, purchase: &Purchase, product: Option<&Product>| Sale {
        category: product.map_or("unknown", |product| &product.category).to_owned(),
        cents: purchase.cents,
    };
    let totals = Materialized::named("totals").retention(days(1));
    builder
        .stream::<String, Purchase>("purchases")
        .select_key(|_id, purchase| purchase.product.clone())
        .left_join_with(&products, sale, Joined::named("by-product"))
        .group_by_with(|_product, sale| sale.category.clone(), Grouped::named("by-category"))
        .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10)))
        .emit(EmitStrategy::OnWindowClose)
        .aggregate_with(|| 0_i64, |_category, sale, cents| cents + sale.cents, totals)
        .to_stream()
        .to_keyed_by("sales-per-minute", |w| format!("{}@{}", w.key, w.window.start));
    builder.build()
}

fn handlers() -> Handlers {
    Handlers {
        deserialization: Arc::new(LogAndContinue),
        processing: Arc::new(LogAndContinue),
        dead_letter_topic: Some("sales-dead-letters".into()),
        ..Handlers::default()
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).init();

    let defaults = StreamsConfig::new("sales").startup_timeout(minutes(5));
    let config = defaults.handlers(handlers()).read_env("MILLSTREAM_")?;
    if std::env::args().any(|argument| argument == "create-topics") {
        let cluster = config.cluster()?;
        cluster.create_topics_with(&["products"], 6, &[("cleanup.policy", "compact")])?;
        return Ok(cluster.create_topics(&["purchases", "sales-per-minute", "sales-dead-letters"], 6)?);
    }

    let app = KafkaStreams::with_config(config).on_uncaught_error(|error| match error.kind() {
        ErrorKind::Retry => UncaughtAction::ReplaceThread, // after a long outage of the brokers
        _ => UncaughtAction::ShutdownClient,
    });
    let address = std::env::var("HTTP_ADDRESS").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let http = tokio::spawn(HttpService::new(app.handle()).serve_at(address));
    tokio::select! {
        result = http => result??,
        result = app.run(topology()?, CloseOptions::default()) => result?,
    }
    Ok(())
}

#[test]
fn purchases_are_summed_by_category_and_minute() -> Result<(), BoxError> {
    let driver = TopologyTestDriver::builder(&topology()?).handlers(handlers()).build()?;
    let products = driver.input("products", StringSerde, StringSerde)?;
    let purchases = driver.input("purchases", StringSerde, StringSerde)?;
    products.at_ms(0).pipe("tea", r#"{"category":"drinks"}"#)?;
    purchases.at_ms(1_000).pipe("1", r#"{"product":"tea","cents":300}"#)?;
    purchases.at_ms(2_000).pipe("2", "not JSON")?;
    purchases.at_ms(3_000).pipe("3", r#"{"product":"tea","cents":450}"#)?;
    driver.finish()?; // closes the window

    let sales = driver.read::<String, i64>("sales-per-minute")?;
    assert_eq!(sales, [("drinks@0".to_owned(), 750)]);
    assert_eq!(driver.produced_to("sales-dead-letters").len(), 1);
    Ok(())
}
