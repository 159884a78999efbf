//! A follower is promoted and rolled back on real Kafka.
use millstream::prelude::*;
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, command, unique};

#[test]
fn a_promotion_and_its_rollback_keep_totals_and_replies() {
    let (server, dir, name) = (
        KafkaServer::shared().unwrap(),
        tempfile::tempdir().unwrap(),
        unique("promote"),
    );
    let [input, output, first, second] = ["in", "out", "v1", "v2"].map(|part| format!("{name}-{part}"));
    let (cluster, runtime) = (
        server.access().connect().unwrap(),
        tokio::runtime::Runtime::new().unwrap(),
    );
    cluster.create_request_topics(&[&input, &output], 2).unwrap();
    let start = |app: KafkaStreamsBuilder, factor: i64| {
        let (builder, mut features) = (StreamsBuilder::exact(), Rolling::<i64>::named("card"));
        let [sum] = features.sum("cents", [days(30)], move |cents| cents * factor);
        let cards = builder
            .requests::<i64, i64>(input.as_str(), output.as_str())
            .group_by_key();
        cards.rolling(features, move |_, recent| recent[sum]).reply();
        let starting = app
            .state_dir(dir.path())
            .journal(days(35))
            .start(builder.build().unwrap());
        runtime.block_on(starting).unwrap()
    };
    let client = cluster
        .requester::<i64, i64, i64>(&input, &output)
        .unwrap()
        .timeout(TIMEOUT);
    let pay = |id: &str, total: i64| {
        let requests = (0..8_i64).map(|card| client.request(card, 1_i64).id(id).into_future());
        assert_eq!(
            runtime.block_on(futures::future::try_join_all(requests)),
            Ok(vec![total; 8]),
            "{id}"
        );
    };
    let promote = |app: &KafkaStreams, id: &str| {
        runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
        command(server.access(), &["promote", id, "--yes"]).0.unwrap();
    };

    let old = start(server.access().application(&first), 1);
    pay("a", 1);
    let observer = server.observer().unwrap();
    observer
        .delete_records(&input, &observer.end_offsets(&input).unwrap())
        .unwrap();
    let new = start(server.access().application(&second).follow(first.as_str()), 10);
    promote(&new, &second);
    pay("a", 1);
    pay("b", 20);
    promote(&old, &first);
    pay("b", 20);
    pay("c", 3);
    for app in [new, old] {
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }
    assert_eq!(
        observer.read_committed(&output).unwrap().len(),
        40,
        "one reply for each attempt"
    );
}
