//! Redis ends up with the latest recommendations, although the application and the server are killed.
use std::sync::Arc;

use millstream::prelude::*;
use millstream_test_broker::RedisServer;
use tokio::sync::Notify;

use crate::support::{Program, TIMEOUT, kafka};

const PEOPLE: usize = 100;
const UPDATES: usize = 10;

fn list(person: usize, version: usize) -> Option<String> {
    (!(person + version).is_multiple_of(7)).then(|| format!("item-{person} item-{version}"))
}

#[test]
fn redis_has_the_latest_list_of_each_person_after_crashes() {
    let (broker, cluster) = kafka(&["recommendations"]);
    let (state, mut server) = (tempfile::tempdir().unwrap(), RedisServer::start(&[]).unwrap());
    let port = server.port();
    let start = || {
        Program::start(
            &["redis-sink", &format!("redis://127.0.0.1:{port}")],
            &broker,
            state.path(),
        )
    };
    let write = |round: usize| {
        let versions = (1..=UPDATES).map(|update| (round - 1) * UPDATES + update);
        let records = versions.flat_map(|version| (0..PEOPLE).map(move |n| (n.to_string(), list(n, version))));
        cluster
            .write("recommendations", StringSerde, OptionSerde::new(StringSerde), records)
            .unwrap();
    };
    let expect = |program: &mut Program, server: &RedisServer, round: usize| {
        let lists = (0..PEOPLE).map(|person| list(person, round * UPDATES).map_or("0\n".into(), |l| format!("1\n{l}")));
        let expected = lists.collect::<Vec<_>>().join("\n");
        let commands: String = (0..PEOPLE)
            .map(|n| format!("EXISTS recommendations:{n}\nGET recommendations:{n}\n"))
            .collect();
        program.wait_while(|| (server.cli(&commands).unwrap() != expected.trim()).then(|| format!("round {round}")));
    };

    write(1);
    let mut program = start();
    expect(&mut program, &server, 1);

    // The running application reconnects and retries.
    server.kill();
    write(2);
    server.restart().unwrap();
    expect(&mut program, &server, 2);

    // The application is killed while its writes fail.
    server.kill();
    write(3);
    std::thread::sleep(seconds(1));
    drop(program);
    server.restart().unwrap();
    expect(&mut start(), &server, 3);
}

/// An earlier release of `redis-sink` called Redis from an async operator and kept pending calls in a state store.
#[tokio::test(flavor = "multi_thread")]
async fn the_pending_calls_of_the_released_version_are_published() {
    let (broker, cluster) = kafka(&["recommendations"]);
    let (state, server) = (tempfile::tempdir().unwrap(), RedisServer::start(&[]).unwrap());
    let records = [("ann", "item-1"), ("ann", "item-2")];
    cluster
        .write("recommendations", StringSerde, StringSerde, records)
        .unwrap();
    let (builder, called) = (StreamsBuilder::like_kafka_streams(), Arc::new(Notify::new()));
    let on_call = called.clone();
    let call = move |_: Call<String, Option<String>>| {
        on_call.notify_one();
        std::future::pending::<std::io::Result<()>>()
    };
    let options = Async::named("publish").order(CallOrder::Key).retries(10);
    let input = builder.stream::<String, Option<String>>("recommendations");
    input.for_each_async(call, options);
    let released = KafkaStreams::builder("redis-sink")
        .bootstrap_servers(broker.bootstrap())
        .state_dir(state.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let released = released.start(builder.build().unwrap()).await.unwrap();
    tokio::time::timeout(TIMEOUT, called.notified()).await.unwrap();
    released.close(CloseOptions::default()).await.unwrap();

    let url = format!("redis://127.0.0.1:{}", server.port());
    let mut program = Program::start(&["redis-sink", &url], &broker, state.path());
    program.wait_while(|| Some(server.cli("GET recommendations:ann").unwrap()).filter(|list| list != "item-2"));
}
