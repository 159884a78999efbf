//! A restoration in the web UI, in a topology with a global table, a foreign-key join and a cycle.
use std::net::{SocketAddr, TcpStream};

use millstream::{
    cluster::Cluster,
    http::HttpService,
    internal::cluster::{Producer, ProducerConfig, ProducerRecord},
    prelude::*,
};
use millstream_test_broker::free_ports;
use tokio::runtime::Runtime;

use super::{Browser, check_layout};
use crate::support::{TIMEOUT, done, until, waker};

fn topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let rates = builder.global_table_with::<String, i64>("rates", Materialized::named("all-rates"));
    let tiers = builder.table::<i64, i64>("tiers");
    let orders = builder.stream::<String, i64>("orders");
    orders
        .filter(|_, cents| *cents < 0)
        .map_values(|cents| -*cents)
        .to("orders");
    orders
        .left_join_global(&rates, |key, _| key.clone(), |cents, _| *cents)
        .group_by_key()
        .count_with("counts")
        .join_on(&tiers, |count| *count, |_, discount| *discount)
        .to_stream()
        .to("discounts");
    builder.build().unwrap()
}

/// Leaves a transaction open in the changelog, so that restoration cannot finish. Returns its producer.
fn block_changelog(cluster: &MemoryCluster) -> Box<dyn Producer> {
    let config = ProducerConfig::new("blocker", Some("blocker"), minutes(10));
    let mut producer = cluster.producer(&config, waker()).unwrap();
    done(|| producer.poll_init_transactions().unwrap());
    producer.begin_transaction().unwrap();
    let changelog = producer.topic("shop-counts-changelog").unwrap();
    let record = ProducerRecord::new(changelog, 0, Some(b"absent"), None);
    for _ in 0..25 {
        let _ = producer.send(&record).unwrap();
    }
    done(|| producer.poll_flush().unwrap());
    producer
}

#[test]
fn page_shows_restoration_progress_and_input_lag() {
    let (runtime, cluster) = (Runtime::new().unwrap(), MemoryCluster::new());
    cluster
        .create_topics(&["orders", "rates", "tiers", "discounts"], 1)
        .unwrap();
    let start = |orders: i64| {
        cluster
            .write("orders", StringSerde, I64Serde, (0..orders).map(|n| (n.to_string(), n)))
            .unwrap();
        let state = tempfile::tempdir().unwrap();
        let builder = KafkaStreams::builder("shop")
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .state_dir(state.path());
        (
            runtime.block_on(builder.start_on(cluster.clone(), topology())).unwrap(),
            state,
        )
    };
    let (app, _state) = start(75);
    runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    runtime.block_on(app.close(CloseOptions::default())).unwrap();

    let mut blocker = block_changelog(&cluster);
    let (app, _state) = start(40);
    let address = SocketAddr::from(([127, 0, 0, 1], free_ports(1).unwrap()[0]));
    runtime.spawn(HttpService::new(app.handle()).serve(address.port()));
    until("the port is open", || TcpStream::connect(address).is_ok());
    let mut browser = Browser::open(&format!("http://{address}/"));
    browser.wait_for("#findings", "is restoring: 25 changelog records left");
    browser.wait_for(".tile.busy", "40restoring");
    let progress = "document.querySelector('#restoration tr:has([title=counts]) progress').value";
    assert_eq!(browser.evaluate(progress), 0.75);
    check_layout(&mut browser, "restoring");

    done(|| blocker.poll_abort().unwrap());
    browser.wait_for("#verdict", "Healthy");
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}
