//! Tests requests that are joined with rules in a versioned global table, with a corrupt rule and a restart.
use millstream::{client::RequestError, prelude::*};
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, exactly_once, unique, until};

const LEAD_MS: i64 = 2_000;

/// Replies to each payment with the limit that is valid at its time, and with the time at which that limit took effect.
fn topology([payments, replies, rules, unreadable]: &[String; 4]) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let rules = Consumed::<String, i64>::topic(rules.as_str()).on_error(LogAndContinue);
    let rules = rules.dead_letters(unreadable.as_str());
    let rules = builder.versioned_global_table::<String, i64>(rules, millis(LEAD_MS.unsigned_abs()));
    let decide = |_: &i64, limit: &ValueAndTimestamp<i64>| format!("{} since {}", limit.value, limit.timestamp);
    let payments = builder.requests::<String, i64>(payments.as_str(), replies.as_str());
    let decisions = payments.join_global(&rules.with_timestamps(), |_, _| "limit".to_owned(), decide);
    decisions.reply();
    builder.build().unwrap()
}

#[test]
fn corrupt_rule_is_dead_lettered_once_and_the_previous_version_applies() {
    let (server, name) = (KafkaServer::shared().unwrap(), unique("rules"));
    let topics = ["in", "out", "rules", "unreadable"].map(|topic| format!("{name}-{topic}"));
    let [payments, replies, rules, unreadable] = &topics;
    let (cluster, observer) = (server.access().connect().unwrap(), server.observer().unwrap());
    cluster.create_topics(&[payments, replies, unreadable], 3).unwrap();
    let settings = [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "-1")];
    observer.create_topic_with(rules, 1, &settings).unwrap();
    let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let start = || {
        let starting = exactly_once(server.access(), &name, dir.path());
        // The commit interval exceeds the request timeout, so only `commit_when_idle` can deliver a reply in time.
        let starting = starting.transaction_timeout(minutes(10)).commit_interval(minutes(2));
        let app = runtime.block_on(starting.commit_when_idle(true).start(topology(&topics)));
        let app = app.unwrap();
        runtime.block_on(app.until_running(TIMEOUT)).unwrap();
        app
    };
    let client = cluster.requester::<String, i64, String>(payments, replies).unwrap();
    let pay = |id: &str| runtime.block_on(client.request("card", 1).id(id).timeout(seconds(30)).into_future());
    let mut written = cluster
        .reader(rules, BytesSerde, BytesSerde, StartOffset::Earliest)
        .unwrap();
    // Publishes a rule, waits until it applies, and returns that time. The broker replaces the producer's timestamp.
    let mut publish = |rule: &[u8]| {
        let mut writer = cluster.writer(rules, StringSerde, BytesSerde).unwrap();
        writer.send_at("limit", rule, 1).unwrap();
        writer.flush().unwrap();
        std::thread::sleep(millis(LEAD_MS.unsigned_abs() + 10));
        written.next(TIMEOUT).unwrap().unwrap().timestamp_ms + LEAD_MS
    };
    let letters = || observer.read_committed(unreadable).unwrap().len();

    let app = start();
    assert!(matches!(pay("before any rule"), Err(RequestError::NoResult(_))));
    let first = format!("100 since {}", publish(&100_i64.to_be_bytes()));
    assert_eq!(pay("a").unwrap(), first);
    publish(b"bad");
    assert_eq!(pay("b").unwrap(), first);
    until("the dead letter is written", || letters() == 1);
    runtime.block_on(app.close(CloseOptions::default())).unwrap();

    let app = start();
    assert_eq!(pay("c").unwrap(), first);
    let second = format!("200 since {}", publish(&200_i64.to_be_bytes()));
    assert_eq!([pay("d").unwrap(), pay("a").unwrap()], [second, first]);
    assert!(matches!(pay("before any rule"), Err(RequestError::NoResult(_))));
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
    assert_eq!(letters(), 1);
}
