//! A Redis that has lost its last writes, is full or busy, or has the data of an earlier run.

use millstream::connect::{ConnectErrorKind::*, Sink, Source};
use millstream::prelude::*;
use millstream_connectors::Redis;
use millstream_test_broker::{RedisServer, free_ports};

use super::start;
use crate::support::application::{Application, TOPIC, has_warned};
use crate::support::{Output, assert_fails, until};

/// With these options, a restart returns to the last `SAVE`.
const SNAPSHOTS: &[&str] = &["--appendonly", "no"];

fn start_with(options: &[&str]) -> (RedisServer, String) {
    let server = RedisServer::start(options).unwrap();
    let url = format!("redis://127.0.0.1:{}", server.port());
    (server, url)
}

fn add(server: &RedisServer, numbers: std::ops::Range<u32>) {
    let commands = Vec::from_iter(numbers.map(|n| format!("XADD s * key a value {n}")));
    server.cli(&commands.join("\n")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_repairs_lost_writes_with_or_without_a_further_record() {
    let ((mut server, url), app) = (start_with(SNAPSHOTS), Application::new());
    let instance = app
        .start(app.builder().sink(TOPIC, Redis::keys(&url, "card:")))
        .await
        .unwrap();
    app.publish(&instance, "a", "open").await;
    server.cli("SAVE").unwrap();
    app.publish(&instance, "a", "blocked").await;
    server.restart().unwrap();
    until("the key is repaired", || server.cli("GET card:a").unwrap() == "blocked").await;
    server.restart().unwrap();
    app.publish(&instance, "b", "open").await;
    assert_eq!(server.cli("GET card:a").unwrap(), "blocked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_continues_after_a_rollback() {
    let ((mut server, url), app) = (start_with(SNAPSHOTS), Application::new());
    let source = || app.builder().source(TOPIC, Redis::stream(&url, "s"));
    add(&server, 0..10);
    server.cli("SAVE").unwrap();
    add(&server, 10..20);
    app.run(source()).await;
    // Before the source returns, the stream gets fewer entries than it has lost, more, or none.
    for added in [20..23, 23..80, 80..80] {
        server.restart().unwrap();
        add(&server, added);
        app.run(source()).await;
    }
    add(&server, 80..81);
    app.run(source()).await;
    assert_eq!(app.values(), Vec::from_iter((0..81).map(|n| n.to_string())));
    assert!(has_warned(&["lost the last entries"]));
    add(&server, 81..83);
    server.cli("XTRIM s MAXLEN 0").unwrap();
    app.assert_stops(source(), "2 entries after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_starts_on_a_full_redis() {
    let ((server, url), app) = (start(), Application::new());
    add(&server, 0..10);
    server.cli("CONFIG SET maxmemory 100000").unwrap();
    app.run(app.builder().source(TOPIC, Redis::stream(&url, "s"))).await;
    assert_eq!(app.values().len(), 10);
    assert_fails(Redis::stream(&url, "missing").splits().await, Fatal, "does not exist");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_redis_does_not_stop_a_sink_with_a_database_number() {
    let ((server, url), app) = (start_with(&["--busy-reply-threshold", "100"]), Application::new());
    let sink = Redis::keys(format!("{url}/1"), "");
    let instance = app.start(app.builder().sink(TOPIC, sink)).await.unwrap();
    app.publish(&instance, "a", "1").await;
    let mut other = redis::Client::open(url).unwrap().get_connection().unwrap();
    let script = redis::cmd("EVAL").arg(("repeat until false", 0)).get_packed_command();
    other.send_packed_command(&script).unwrap();
    until("Redis is busy", || server.cli("GET a").unwrap().contains("BUSY")).await;
    app.write(&[("a", "2")]);
    let has_retried = || {
        instance
            .metrics_handle()
            .report()
            .connectors
            .iter()
            .any(|part| part.errors >= 3)
    };
    until("the sink has reconnected", has_retried).await;
    server.cli("SCRIPT KILL").unwrap();
    instance.until_caught_up(seconds(60)).await.unwrap();
    assert_eq!(server.cli("SELECT 1\nGET a").unwrap(), "OK\n2");
}

#[tokio::test]
async fn an_abandoned_write_to_a_silent_server_closes_its_connection() {
    let (server, _) = start();
    let sink_at = |port| Redis::keys(format!("redis://127.0.0.1:{port}"), "t");
    crate::harness::operation::abandoned_write_closes_its_connection(server.port(), sink_at).await;
}

#[tokio::test]
async fn a_cluster_is_refused_by_name() {
    let bus = free_ports(1).unwrap()[0].to_string();
    let (_server, url) = start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    let reason = "Redis Cluster is not supported";
    for url in [format!("{url}/1"), url] {
        assert_fails(Redis::keys(&url, "k:").check().await, Fatal, reason);
        assert_fails(Redis::stream(&url, "s").splits().await, Fatal, reason);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_prefix_under_the_same_name_is_filled() {
    let ((server, url), app) = (start(), Application::new());
    for (prefix, key, warns) in [("v1:", "a", false), ("v1:", "b", false), ("v2:", "c", true)] {
        app.write(&[(key, "1")]);
        app.run(app.builder().sink(TOPIC, Redis::keys(&url, prefix))).await;
        assert_eq!(has_warned(&["writes again all records", prefix]), warns);
    }
    assert_eq!(server.cli("EXISTS v2:a v2:b v2:c").unwrap(), "3");
}

#[tokio::test]
async fn an_offset_of_release_6b86b4da_continues() {
    let (server, url) = start();
    server.cli("SET millstream:offsets:app-sink-0 topic:41").unwrap();
    let mut output = Output::open(&Redis::keys(&url, "k:")).await;
    output.write(&[("a", Some("1"))]).await.unwrap();
    assert_eq!(
        server.cli("MGET k:a millstream:offsets:app-sink-0").unwrap(),
        "1\ntopic:42"
    );
}
