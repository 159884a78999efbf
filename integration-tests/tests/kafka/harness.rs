//! Tests of the harness: a cluster starts and stores records, and its brokers can be stopped and restarted.
use std::time::Duration;

use millstream_integration_tests::kafka::{
    KafkaServer, NewRecord, ObservedRecord, Observer, Result, View, producer_config,
};
use millstream_integration_tests::proxy::{Action, Proxy, Rule, Side, api};
use millstream_test_broker::{JvmCluster, ServerConfig, Signal};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::support::TIMEOUT;

fn records(prefix: &str) -> Vec<NewRecord> {
    (0..4)
        .map(|i| NewRecord::new(format!("k{i}"), format!("{prefix}{i}")).at_ms(1_000 + i))
        .collect()
}

/// Waits for `count` committed records. On timeout, returns the records read so far. The wait is needed because a
/// broker acknowledges a commit shortly before it writes the transaction markers.
fn committed(observer: &Observer, count: usize) -> Result<Vec<ObservedRecord>> {
    observer.read_until("harness", TIMEOUT, |all| all.len() >= count)
}

#[test]
fn single_broker_isolates_transactions() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("harness", 2).unwrap();
    observer
        .produce_in_transaction("id-1", "harness", &records("aborted"), false)
        .unwrap();
    observer
        .produce_in_transaction("id-1", "harness", &records("kept"), true)
        .unwrap();

    let committed = committed(&observer, 4).unwrap();
    let mut values: Vec<&str> = committed.iter().map(|r| r.value_text()).collect();
    values.sort_unstable();
    assert_eq!(values, ["kept0", "kept1", "kept2", "kept3"]);
    assert!(committed.iter().all(|r| (1_000..1_004).contains(&r.timestamp_ms)));
    assert_eq!(observer.read_all("harness", View::Everything).unwrap().len(), 8);
    assert_eq!(observer.open_transactions("harness").unwrap(), Vec::<i32>::new());
}

#[test]
fn an_open_transaction_is_seen_and_a_missing_topic_is_an_error() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("open-transaction", 1).unwrap();
    let producer = observer.producer(Some("open")).unwrap();
    producer.init_transactions(Duration::from_secs(20)).unwrap();
    producer.begin_transaction().unwrap();
    producer
        .send(BaseRecord::<[u8], [u8]>::to("open-transaction").payload(b"x".as_slice()))
        .unwrap();
    producer.flush(Duration::from_secs(20)).unwrap();
    assert_eq!(observer.open_transactions("open-transaction").unwrap(), [0]);
    producer.abort_transaction(Duration::from_secs(20)).unwrap();
    assert_eq!(
        observer.open_transactions("open-transaction").unwrap(),
        Vec::<i32>::new()
    );
    let end = observer.watermarks("open-transaction").unwrap()[0].1;
    observer.delete_records("open-transaction", &[end]).unwrap();
    assert_eq!(
        observer.open_transactions("open-transaction").unwrap(),
        Vec::<i32>::new(),
        "nothing is left"
    );
    assert!(observer.read_committed("missing").is_err());
}

mod extended {
    use super::*;

    /// Produces "a" to "d" while the proxy drops the response for "b" and the next request. Returns the topic's values.
    fn produce_with_sequence_gap(config: &ClientConfig, topic: &str, proxy: &Proxy, observer: &Observer) -> String {
        observer.create_topic(topic, 1).unwrap();
        let producer: BaseProducer = config.create().unwrap();
        let send = |value| producer.send(BaseRecord::<str, str>::to(topic).payload(value)).unwrap();
        send("a");
        producer.flush(TIMEOUT).unwrap();
        for (value, side) in [("b", Side::Response), ("c", Side::Request)] {
            let dropped = proxy.arm(Rule::new(api::PRODUCE, side, Action::Drop));
            send(value);
            assert!(dropped.wait_matched(1, TIMEOUT));
        }
        send("d");
        producer.flush(TIMEOUT).unwrap();
        let records = observer.read_committed(topic).unwrap();
        records.iter().map(ObservedRecord::value_text).collect()
    }

    #[test]
    fn input_producer_writes_each_record_once_after_a_sequence_gap() {
        let (server, proxy) = Proxy::with_broker(ServerConfig::new(1)).unwrap();
        let observer = server.observer().unwrap();
        let mut config = producer_config(&proxy.bootstrap(), None);
        config.set("socket.timeout.ms", "5000");
        assert_eq!(produce_with_sequence_gap(&config, "serial", &proxy, &observer), "abcd");

        config.remove("max.in.flight.requests.per.connection");
        assert_eq!(
            produce_with_sequence_gap(&config, "pipelined", &proxy, &observer),
            "abbcd",
            "if librdkafka no longer duplicates, remove the workaround and its entry in docs/guarantees.md"
        );
    }

    #[test]
    fn paused_broker_stops_when_its_server_is_dropped() {
        let mut cluster = JvmCluster::start(&ServerConfig::new(1)).unwrap();
        let process = format!("/proc/{}", cluster.pids()[0]);
        cluster.signal_broker(0, Signal::Pause).unwrap();
        drop(cluster);
        assert!(!std::path::Path::new(&process).exists());
    }

    #[test]
    fn three_broker_cluster_survives_a_broker_restart() {
        let mut server = KafkaServer::start(3).unwrap();
        let observer = server.observer().unwrap();
        observer.create_topic("harness", 3).unwrap();
        observer.produce("harness", &records("before")).unwrap();
        server.kill_broker(2).unwrap();
        observer.produce("harness", &records("during")).unwrap();
        server.start_broker(2).unwrap();
        observer.wait_for_brokers(3, Duration::from_secs(30)).unwrap();
        observer
            .produce_in_transaction("id", "harness", &records("after"), true)
            .unwrap();
        assert_eq!(committed(&observer, 12).unwrap().len(), 12);
    }
}
