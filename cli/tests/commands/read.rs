//! Tests of `millstream read`.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use millstream::prelude::*;
use millstream_cli::Exit;
use serde_json::{Value, json};

use crate::support::{fail, run_to_end, succeed};

const NOON: i64 = 1_800_014_400_000;

/// Returns a cluster whose topic `t` has these values, one a second, with keys `k0`, `k1` and so on.
fn cluster_with(values: &[&[u8]]) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["t"], 1).unwrap();
    let mut writer = cluster.writer("t", StringSerde, BytesSerde).unwrap();
    for (n, value) in (0..).zip(values) {
        writer.send_at(format!("k{n}"), value.to_vec(), 1_000 * n).unwrap();
    }
    writer.flush().unwrap();
    cluster
}

/// Returns one field of each record.
fn read(cluster: &MemoryCluster, arguments: &[&str], field: &str) -> Value {
    let text = succeed(cluster, &[&["--json", "read"], arguments].concat());
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|record| record[field].clone()).collect()
}

#[test]
fn common_encodings_are_recognized() {
    let (long, double, int) = ((-7_i64).to_be_bytes(), 0.1_f64.to_be_bytes(), 9_i32.to_be_bytes());
    let cluster = cluster_with(&[br#"{"a": 1}"#, b"1.50", b"12", &long, &double, &int, b"\xff\x1b"]);
    let expected = json!([{"a": 1}, "1.50", 12, -7, 0.1, 9, "0xff1b"]);
    assert_eq!(read(&cluster, &["t"], "value"), expected);
    let first = succeed(&cluster, &["read", "t", "--limit", "1"]);
    assert_eq!(first, "0:0  1970-01-01T00:00:00.000Z  k0  {\"a\":1}\n");
}

#[test]
fn options_select_records_and_formats() {
    let cluster = cluster_with(&[b"a", b"b", b"\x1b[2J"]);
    assert_eq!(read(&cluster, &["t", "--key", "k1"], "value"), json!(["b"]));
    assert_eq!(
        read(&cluster, &["t", "--from", "1970-01-01T00:00:01Z"], "offset"),
        json!([1, 2])
    );
    let until = ["t", "--until", "1970-01-01T00:00:02Z"];
    assert_eq!(read(&cluster, &until, "offset"), json!([0, 1]));
    assert_eq!(read(&cluster, &["t", "--from", "latest"], "offset"), json!([]));
    assert!(!succeed(&cluster, &["read", "t", "--value-format", "text"]).contains('\x1b'));
    let failure = fail(&cluster, &["read", "t", "--value-format", "i64"]);
    assert!(
        failure.message.contains("offset 0: the value is not valid I64"),
        "{failure}"
    );
    assert_eq!(fail(&cluster, &["read", "none"]).exit, Exit::Missing);
}

#[test]
fn follow_prints_later_records_once() {
    let cluster = cluster_with(&[b"a"]);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read(&cluster, &["t", "--follow", "--limit", "3"], "value"));
        for value in ["b", "c"] {
            std::thread::sleep(millis(300));
            cluster.write("t", StringSerde, StringSerde, [("k", value)]).unwrap();
        }
        assert_eq!(reader.join().unwrap(), json!(["a", "b", "c"]));
    });
}

/// Serves the schemas, whose IDs start at 1, and returns the URL.
fn start_registry(schemas: Vec<Value>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().take(schemas.len()) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let (_, schema) = (1..)
                .zip(&schemas)
                .find(|(id, _)| head.contains(&format!("/ids/{id}")))
                .unwrap();
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{schema}").unwrap();
        }
    });
    url
}

#[test]
fn registry_formats_are_decoded_with_the_writers_schema() {
    let avro = r#"{"type":"record","name":"A","fields":[{"name":"cents","type":"long"}]}"#;
    let proto = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message A { message B { int64 cents = 1; google.protobuf.Timestamp at = 2; } B inner = 1; }"#;
    let url = start_registry(vec![
        json!({ "schema": avro }),
        json!({ "schema": proto, "schemaType": "PROTOBUF" }),
        json!({ "schema": "{}", "schemaType": "JSON" }),
    ]);
    let cluster = cluster_with(&[
        b"\0\0\0\0\x01\x0e",
        b"\0\0\0\0\x02\0\x0a\x02\x08\x07",
        b"\0\0\0\0\x02\x04\0\0\x08\x07\x12\x02\x08\x01",
        b"\0\0\0\0\x03{\"cents\":7}",
        &7_i64.to_be_bytes(),
    ]);
    let nested = json!({"cents": 7, "at": "1970-01-01T00:00:01Z"});
    let expected = json!([{"cents": 7}, {"inner": {"cents": 7}}, nested, {"cents": 7}, 7]);
    assert_eq!(read(&cluster, &["t", "--registry", &url], "value"), expected);
    assert_eq!(
        read(&cluster, &["t", "--limit", "1"], "value"),
        json!(["0x00000000010e"])
    );
}

/// Runs a topology on two payments of one card, and returns the cluster.
async fn run_on_payments(builder: StreamsBuilder) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["payments", "shops", "out"], 1).unwrap();
    cluster
        .write("shops", StringSerde, StringSerde, [("shop", "Rome")])
        .unwrap();
    let mut writer = cluster.writer("payments", StringSerde, I64Serde).unwrap();
    writer.send_at("ann", 5, NOON + 1).unwrap();
    writer.send_at("ann", 7, NOON + 2).unwrap();
    writer.flush().unwrap();
    let app = KafkaStreams::builder("app").record_cache_bytes(0);
    let app = app.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    run_to_end(app, &cluster, builder.build().unwrap()).await;
    cluster
}

fn topic(cluster: &MemoryCluster, part: &str) -> String {
    let mut topics = cluster.topics().into_iter();
    topics.find(|topic| topic.to_lowercase().contains(part)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn windowed_keys_and_ordered_repartition_values_are_unwrapped() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let cards = builder
        .stream::<String, i64>("payments")
        .group_by(|card, _| card.to_uppercase());
    let minutely = cards.windowed_by(TimeWindows::of(minutes(1))).count_with("minutely");
    minutely.to_stream().to("out");
    let _ = cards.windowed_by(SessionWindows::of(minutes(1))).count_with("visits");
    let cluster = run_on_payments(builder).await;
    assert_eq!(
        read(&cluster, &[&topic(&cluster, "-repartition")], "value"),
        json!([5, 7])
    );
    for topic in ["out", "app-minutely-changelog"] {
        assert_eq!(read(&cluster, &[topic], "key"), json!(["ANN", "ANN"]));
        assert_eq!(
            read(&cluster, &[topic], "window"),
            json!([{"start": NOON}, {"start": NOON}])
        );
        assert_eq!(read(&cluster, &[topic], "value"), json!([1, 2]));
    }
    let sessions = read(&cluster, &["app-visits-changelog"], "window");
    assert_eq!(
        sessions.as_array().unwrap().last(),
        Some(&json!({"start": NOON + 1, "end": NOON + 2}))
    );
    assert!(read(&cluster, &[&topic(&cluster, "manifest")], "value")[0].is_object());
}

#[tokio::test(flavor = "multi_thread")]
async fn table_changes_and_foreign_key_messages_are_unwrapped() {
    let builder = StreamsBuilder::like_kafka_streams();
    let payments = builder.table::<String, i64>("payments");
    let _ = payments.group_by(|_, cents| ("all".to_owned(), *cents)).count();
    let shops = builder.table::<String, String>("shops");
    let _ = payments.join_on(&shops, |_| "shop".to_owned(), |_, city| city.clone());
    let cluster = run_on_payments(builder).await;
    let values = |part| read(&cluster, &[&topic(&cluster, part)], "value");
    assert_eq!(values("-repartition"), json!([{"new": 5}, {"new": 7, "old": 5}]));
    assert_eq!(
        values("-registration-")[0],
        json!({"subscribed": true, "primary_key": "ann"})
    );
    assert_eq!(
        values("-response-").as_array().unwrap().last(),
        Some(&json!({"foreign_value": "Rome"}))
    );
}
