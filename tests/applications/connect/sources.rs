//! Tests how sources deduplicate redelivered messages, handle invalid messages and apply back-pressure.

use millstream::{
    cluster::{Cluster, memory::RequestKind},
    internal::cluster::{NoopWaker, ProducerConfig, Step},
    partition_of,
};

use super::{fakes::now_ms, *};

fn message_with(n: usize, change: impl FnOnce(&mut Message)) -> Message {
    let mut message = message(n);
    change(&mut message);
    message
}

#[tokio::test(flavor = "multi_thread")]
async fn redelivered_messages_are_deduplicated_across_task_owners() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    broker.publish((0..200).chain(190..200).map(message));
    broker.lock().failing_acknowledgements = 2;
    env.run(env.app("a").source("in", broker.clone())).await;
    assert!(broker.lock().delivered >= 310);
    broker.publish((100..250).map(message));
    env.run(env.app("b").source("in", broker.clone())).await;
    assert_eq!(env.numbers("in"), up_to(250));
    assert_eq!(broker.lock().acknowledged, 360);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_does_not_start_again_after_retention_has_deleted_its_position() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    broker.publish((0..10).map(message));
    env.run(env.app("a").source("in", broker.clone())).await;
    for (name, value) in [("cleanup.policy", "delete"), ("retention.bytes", "0")] {
        support::set_topic_config(&env.cluster, "app-millstream-positions", name, value);
    }
    env.cluster.clean_logs();
    let error = env.run_until_failure(env.app("a").source("in", broker)).await;
    assert_error(&error, ErrorKind::OffsetsLost, "cleanup.policy=delete");
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_deleted_after_the_window() {
    let (env, broker) = (
        TestEnv::new(),
        Broker::new(Recovery::Redelivery { window: millis(1) }, 1),
    );
    let app = env.start(env.app("a").source("in", broker.clone())).await;
    for (count, n) in (1..).zip((0..9).chain([8, 0])) {
        broker.publish([message(n)]);
        until("the ack is sent", || broker.lock().acknowledged == count).await;
    }
    close(app).await;
    assert_eq!(env.numbers("in"), sorted((0..9).chain([0])));
}

#[tokio::test(flavor = "multi_thread")]
async fn fenced_source_acknowledges_nothing_and_claims_its_split_again() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    let app = env.start(env.app("a").source("in", broker.clone())).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    let config = ProducerConfig::new("zombie", Some("app-@in/0-source"), seconds(10));
    let mut zombie = env.cluster.producer(&config, Arc::new(NoopWaker)).unwrap();
    assert!(matches!(zombie.poll_init_transactions().unwrap(), Step::Done(())));
    broker.publish((0..30).map(message));
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!((env.numbers("in"), broker.lock().opened), (up_to(30), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn key_and_time_come_from_headers_and_keys_are_partitioned_by_default() {
    let (env, broker, time) = (TestEnv::new(), Broker::queue(), now_ms() - 5_000);
    let headers =
        |n| [("user", format!("user-{n}")), ("at", time.to_string())].map(|(k, v)| (k.into(), Some(v.into())));
    broker.publish((0..20).map(|n| message_with(n, |m| m.headers = headers(n).into())));
    let source = SourceOptions::new(broker).key_header("user").time_header("at");
    env.run(env.app("a").source("in", source)).await;
    let all = env.records("in");
    let has_both = |record: &TopicRecord| record.timestamp == time && record.key == Some(record.header("user").into());
    assert!(all.len() == 20 && all.iter().all(has_both));
    let reader = env
        .cluster
        .reader("in", StringSerde, StringSerde, StartOffset::Earliest);
    let check = |record: millstream::client::ReceivedRecord<String, String>| {
        assert_eq!(record.partition, partition_of(record.key.as_bytes(), PARTITIONS));
    };
    reader.unwrap().read_to_end(check).unwrap();
}

/// Returns invalid messages, each with a substring of the expected reason.
fn invalid_messages() -> Vec<(Message, &'static str)> {
    vec![
        (message_with(100, |m| m.key = None), "no key"),
        (message_with(101, |m| m.timestamp = None), "no timestamp"),
        (message_with(102, |m| m.id = None), "no ID"),
        (message_with(103, |m| m.timestamp = Some(5)), "retention.ms"),
        (message_with(104, |m| m.timestamp = Some(-1)), "negative"),
        (message_with(105, |m| m.error = Some("not UTF-8".into())), "not UTF-8"),
        (
            message_with(106, |m| m.value = Some(vec![0; 50_000])),
            "MESSAGE_TOO_LARGE",
        ),
        (
            message_with(107, |m| m.value = Some(vec![0; 2 << 20])),
            "MESSAGE_TOO_LARGE",
        ),
    ]
}

const STRICT: [(&str, &str); 2] = [("retention.ms", "3600000"), ("max.message.bytes", "10000")];

#[tokio::test(flavor = "multi_thread")]
async fn invalid_messages_become_dead_letters_without_a_redelivery() {
    let (env, broker) = (TestEnv::with_input(&STRICT), Broker::queue());
    let (invalid, reasons): (Vec<_>, Vec<_>) = invalid_messages().into_iter().unzip();
    broker.publish((0..20).map(message).chain(invalid).chain((20..90).map(message)));
    let source = SourceOptions::new(broker.clone()).dead_letter_topic("dead");
    env.run(env.app("a").source("in", source.drop_oversized_bodies())).await;
    assert_eq!(env.numbers("in"), up_to(90));
    let mut letters = env.records("dead");
    let omitted = letters
        .iter()
        .filter(|letter| letter.header("millstream.payload.omitted") == "value");
    assert_eq!(omitted.map(|letter| letter.value.clone()).collect::<Vec<_>>(), [None]);
    for reason in reasons {
        let found = letters
            .iter()
            .position(|l| l.header("__streams.errors.message").contains(reason));
        letters.remove(found.expect(reason));
    }
    let system = broker.lock();
    assert_eq!((letters.len(), system.delivered, system.acknowledged), (0, 98, 98));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_message_stops_the_instance_and_stays_in_its_queue() {
    for (invalid, reason) in invalid_messages() {
        let (env, broker) = (TestEnv::with_input(&STRICT), Broker::queue());
        broker.publish([message(0), invalid]);
        let error = env.run_until_failure(env.app("a").source("in", broker.clone())).await;
        assert_error(&error, ErrorKind::Processing, reason);
        assert_eq!(env.cluster.open_transactions(), [""; 0]);
        let system = broker.lock();
        assert_eq!(
            (env.numbers("in").len(), system.delivered, system.acknowledged),
            (0, 2, 0)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_not_acknowledged_without_its_body() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    broker.publish([message_with(0, |m| m.value = Some(vec![0; 2 << 20]))]);
    let source = SourceOptions::new(broker.clone()).dead_letter_topic("dead");
    let error = env.run_until_failure(env.app("a").source("in", source)).await;
    for remedy in ["max.message.bytes", "max.request.size", "drop_oversized_bodies"] {
        assert_error(&error, ErrorKind::Production, remedy);
    }
    assert_eq!((env.records("dead").len(), broker.lock().acknowledged), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_reads_the_rules_of_its_topic_again_before_it_rejects_a_message() {
    use millstream::cluster::Cluster;

    let (env, broker) = (TestEnv::with_input(&STRICT), Broker::queue());
    broker.publish([message(0)]);
    let app = env.start(env.app("a").source("in", broker.clone())).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    let unlimited = [("retention.ms".to_owned(), "-1".to_owned())];
    let mut admin = env.cluster.admin("test").unwrap();
    admin.set_topic_configs("in", &unlimited, TIMEOUT).unwrap();
    broker.publish([message_with(1, |m| m.timestamp = Some(5))]);
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(env.numbers("in"), up_to(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_does_not_start_on_a_topic_that_it_cannot_check() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    millstream::internal::memory::hide_settings(&env.cluster, "in", true);
    broker.publish([message(0)]);
    let error = env.run_until_failure(env.app("a").source("in", broker.clone())).await;
    assert_error(&error, ErrorKind::Configuration, "DESCRIBE_CONFIGS");
    env.run(env.app("a").source("in", broker.clone()).accept_unchecked_topics(true))
        .await;
    broker.publish([message_with(1, |m| m.timestamp = Some(5))]);
    let error = env.run_until_failure(env.app("a").source("in", broker.clone())).await;
    assert_error(&error, ErrorKind::Processing, "Kafka's default retention.ms");
    assert_eq!((env.numbers("in"), broker.lock().acknowledged), (up_to(1), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn options_accept_messages_without_id_key_and_time() {
    let (env, broker, start) = (TestEnv::new(), Broker::queue(), now_ms());
    broker.publish((0..9).map(|n| message_with(n, |m| (m.id, m.key, m.timestamp) = (None, None, None))));
    let source = SourceOptions::new(broker)
        .at_least_once()
        .allow_null_keys()
        .arrival_time();
    env.run(env.app("a").source("dead", source)).await;
    assert_eq!(env.numbers("dead"), up_to(9));
    assert!((env.records("dead").iter()).all(|record| record.key.is_none() && record.timestamp >= start));
}

#[tokio::test(flavor = "multi_thread")]
async fn until_caught_up_reports_an_outage_and_the_source_recovers() {
    let (env, broker) = (TestEnv::new(), Broker::new(Recovery::Position, 1));
    let app = env.start(env.app("a").source("in", broker.clone())).await;
    broker.publish((0..60).map(message));
    app.until_caught_up(TIMEOUT).await.unwrap();
    broker.lock().error = Some(ConnectError::unavailable("connection refused"));
    broker.publish((60..120).map(message));
    until("the source has failed", || parts_with_errors(&app) > 0).await;
    let error = app.until_caught_up(millis(700)).await.unwrap_err();
    assert_error(
        &error,
        ErrorKind::Timeout,
        "source in has not caught up (last error: connection refused)",
    );
    broker.lock().error = None;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(env.numbers("out"), up_to(120));
    broker.lock().error = Some(ConnectError::fatal("the stream was trimmed"));
    let error = error_of(&app).await;
    assert_error(&error, ErrorKind::Processing, "split 0: the stream was trimmed");
}

#[tokio::test(flavor = "multi_thread")]
async fn max_lag_pauses_reading() {
    let (env, broker) = (TestEnv::new(), Broker::queue());
    let source = SourceOptions::new(broker.clone()).max_lag(10);
    let app = env.start(env.app("a").source("in", source)).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    app.handle().pause().unwrap();
    tokio::time::sleep(millis(200)).await;
    broker.publish((0..40).map(message));
    until("the first messages are stored", || broker.lock().acknowledged == 40).await;
    let is_paused = || app.metrics_handle().report().connectors[0].state == "paused";
    until("the source pauses", is_paused).await;
    broker.publish((40..80).map(message));
    // The source fetches the committed offsets each time it checks the lag.
    support::wait_for_requests(&env.cluster, RequestKind::FetchOffsets, 2).await;
    assert_eq!(broker.lock().delivered, 40);
    app.handle().resume().unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(env.numbers("out"), up_to(80));
}
