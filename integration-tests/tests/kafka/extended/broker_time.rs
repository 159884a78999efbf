//! Strict order by `LogAppendTime` on three brokers, while a follower is paused.
use std::thread;

use millstream::{cluster::Cluster, prelude::*};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, ServerConfig};
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, until};

/// The topics, each with its replicas. The first replica is the leader, and only `slow` depends on broker 3.
const INPUTS: [(&str, [i32; 2]); 2] = [("slow", [1, 3]), ("quick", [2, 1])];

#[test]
fn a_paused_follower_delays_results_but_does_not_reorder_them() {
    // The pause must not end in a smaller set of in-sync replicas.
    let mut server =
        KafkaServer::start_with(&ServerConfig::new(3).property("broker.session.timeout.ms", 30_000)).unwrap();
    let (observer, runtime, dir) = (
        server.observer().unwrap(),
        Runtime::new().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    for (topic, replicas) in INPUTS {
        observer.create_topic_on(topic, 4, &replicas).unwrap();
        observer
            .configure_topic(topic, &[("message.timestamp.type", "LogAppendTime")])
            .unwrap();
    }
    observer.create_topic_on("out", 1, &[1, 2]).unwrap();
    let builder = StreamsBuilder::exact();
    let [slow, quick] = INPUTS.map(|(topic, _)| builder.stream::<String, String>(topic));
    slow.merge(&quick).select_key(|_, _| "all".to_owned()).to("out");
    let app = KafkaStreams::builder("broker-time")
        .bootstrap_servers(server.bootstrap())
        .state_dir(dir.path());
    let app = runtime.block_on(app.start(builder.build().unwrap())).unwrap();
    let produce = |topic: &str, value: String| observer.produce(topic, &[NewRecord::new("card", value)]).unwrap();
    let mut admin = server.access().connect().unwrap().admin("test").unwrap();
    let partitions = admin.partitions(&["slow".to_owned()], TIMEOUT).unwrap();
    produce("quick", "first".to_owned());
    for round in 0..3 {
        runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
        server.pause_broker(2).unwrap();
        thread::scope(|scope| {
            let unreplicated = scope.spawn(|| produce("slow", format!("slow {round}")));
            until("the leader has appended the record", || {
                admin
                    .log_end_offsets(&partitions, seconds(2))
                    .is_ok_and(|ends| ends.iter().sum::<i64>() > round)
            });
            produce("quick", format!("quick {round}"));
            // Give the application far more than its margin to pass the older record.
            thread::sleep(seconds(2));
            assert!(
                !unreplicated.is_finished(),
                "the record must still wait for the follower"
            );
            server.resume_broker(2).unwrap();
        });
    }
    runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    let results = observer.read_committed("out").unwrap();
    let values = Vec::from_iter(results.iter().map(|record| record.value_text()));
    assert_eq!(
        values,
        ["first", "slow 0", "quick 0", "slow 1", "quick 1", "slow 2", "quick 2"]
    );
    assert_eq!(app.metrics().records_out_of_order, 0);
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}
