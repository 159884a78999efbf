//! The wait of strict order, with timestamps from the brokers and from the producers.

use std::time::{Duration, Instant};

use millstream::{cluster::memory::RequestKind, prelude::*};

use crate::support::{
    RawWriter, set_topic_config,
    site::{TestEnv, now_ms},
    wait_for_requests,
};

/// Passes all values through one partition of a repartition topic.
fn topology(builder: StreamsBuilder, source: Consumed<String, i64>) -> Topology {
    builder.event_time(EventTime::ordered());
    builder
        .stream(source)
        .select_key(|_, _| "all".to_owned())
        .repartition()
        .to("out");
    builder.build().unwrap()
}

async fn start(timestamp_type: &str, topology: Topology) -> (TestEnv, KafkaStreams) {
    let mut env = TestEnv::new(&["in", "out"], 4);
    env.deadline += minutes(1);
    set_topic_config(&env.cluster, "in", "message.timestamp.type", timestamp_type);
    let app = env
        .start(env.app().stream_threads(2).commit_when_idle(true), topology)
        .await;
    (env, app)
}

/// Writes a record whose value is its timestamp, and returns how long its result took.
async fn round_trip(env: &TestEnv, partition: i32, time: i64) -> Duration {
    let (mut writer, start) = (RawWriter::new(&env.cluster, "in"), Instant::now());
    let results = env.read("out").len();
    writer.send(partition, Some(b"card"), Some(&time.to_be_bytes()), Some(time));
    writer.flush();
    env.until("the result arrives", || env.read("out").len() > results)
        .await;
    start.elapsed()
}

/// Returns the administrative requests and commits of an idle application, during ten lookups of its committed offsets.
async fn idle_requests(env: &TestEnv) -> u64 {
    wait_for_requests(&env.cluster, RequestKind::FetchOffsets, 3).await;
    let count = || env.cluster.requests(RequestKind::Admin) + env.cluster.requests(RequestKind::EndTransaction);
    let before = count();
    wait_for_requests(&env.cluster, RequestKind::FetchOffsets, 10).await;
    count() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_timestamps_shorten_the_wait_and_need_no_requests_while_idle() {
    let (env, app) = start(
        "LogAppendTime",
        topology(StreamsBuilder::exact(), Consumed::topic("in")),
    )
    .await;
    // With the usual delay no result is this quick, so the deadline of the test would pass.
    while round_trip(&env, 0, now_ms()).await >= seconds(1) {}
    // The periodic refreshes may fall into that time.
    let requests = idle_requests(&env).await;
    assert!(requests < 10, "{requests} requests");
    assert_eq!(app.metrics().records_out_of_order, 0);
    env.close(app).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn other_timestamps_and_other_builders_keep_the_usual_delay() {
    let source = || Consumed::<String, i64>::topic("in");
    let check = async |timestamp_type, topology| {
        let (env, app) = start(timestamp_type, topology).await;
        for _ in 0..2 {
            assert!(round_trip(&env, 0, now_ms()).await >= millis(990));
        }
        env.close(app).await.unwrap();
    };
    tokio::join!(
        check("CreateTime", topology(StreamsBuilder::exact(), source())),
        check(
            "LogAppendTime",
            topology(StreamsBuilder::exact(), source().event_time(|time: &i64| *time))
        ),
        check("LogAppendTime", topology(StreamsBuilder::new(), source())),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_break_a_promise_are_counted() {
    let (env, app) = start("CreateTime", topology(StreamsBuilder::exact(), Consumed::topic("in"))).await;
    let time = now_ms();
    for (partition, time) in [(2, time), (0, time - 5), (1, time), (3, time + 1)] {
        round_trip(&env, partition, time).await;
    }
    assert_eq!(app.metrics().records_out_of_order, 2);
    env.close(app).await.unwrap();
}
