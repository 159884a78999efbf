//! The previous version starts while the manifest of a change that rules out a rolling upgrade is in flight.

use std::time::Duration;

use millstream::prelude::*;
use millstream_integration_tests::{
    kafka::{KafkaServer, ServerConfig},
    proxy::{Action, Proxy, Rule, Side, api},
};
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, unique};

/// Returns whether the previous version has filled the store, and whether the one with larger windows is accepted.
fn race((server, proxy): &(KafkaServer, Proxy), delay: Duration) -> (bool, bool) {
    let (runtime, cluster) = (Runtime::new().unwrap(), server.access().connect().unwrap());
    let (id, input, state) = (unique("race"), unique("clicks"), tempfile::tempdir().unwrap());
    cluster.create_topics(&[&input], 1).unwrap();
    let start = |name: &str, bootstrap: &str, size| {
        let builder = StreamsBuilder::exact();
        let clicks = builder.stream::<String, i64>(input.as_str()).group_by_key();
        let windows = TimeWindows::of(minutes(size)).grace(seconds(1));
        drop(clicks.windowed_by(windows).count_with("clicks"));
        let app = KafkaStreams::builder(&id).state_dir(state.path().join(name));
        let app = app.bootstrap_servers(bootstrap).startup_timeout(seconds(30));
        app.start(builder.build().unwrap())
    };
    let first = runtime.block_on(start("first", server.bootstrap(), 1)).unwrap();
    runtime.block_on(first.until_running(TIMEOUT)).unwrap();
    runtime.block_on(first.close(CloseOptions::default())).unwrap();

    let slow_write = proxy.arm(Rule::new(api::PRODUCE, Side::Request, Action::Delay(delay)));
    let changed = runtime.spawn(start("changed", &proxy.bootstrap(), 2));
    assert!(slow_write.wait_matched(1, TIMEOUT));
    let previous = runtime.block_on(start("previous", server.bootstrap(), 1));
    cluster.write(&input, StringSerde, I64Serde, [("ann", 1)]).unwrap();
    let has_filled = previous
        .as_ref()
        .is_ok_and(|app| runtime.block_on(app.until_caught_up(TIMEOUT)).is_ok() && app.metrics().records_processed > 0);
    (has_filled, runtime.block_on(changed).unwrap().is_ok())
}

#[test]
fn a_slow_manifest_admits_exactly_one_version() {
    // With Kafka's default, the shorter write ends before the previous version gets a task, and the longer one after that.
    let site = Proxy::with_broker(ServerConfig::new(1).property("group.initial.rebalance.delay.ms", 3_000)).unwrap();
    for delay in [seconds(15), seconds(2)] {
        let (has_filled, is_accepted) = race(&site, delay);
        assert_ne!(has_filled, is_accepted, "{delay:?}");
    }
}
