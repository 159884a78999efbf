//! The HTTP interface: probes, queries routed between instances, and authorization.
#![cfg(feature = "http")]

use std::time::{Duration, Instant};

use millstream::{
    ErrorKind, KafkaStreams, KafkaStreamsBuilder, cluster::memory::MemoryClusterConfig, http::HttpService, prelude::*,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{
    shop::counting,
    support::{close, cluster_with_config, exactly_once_app, start_app, until, write_numbers},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a GET request, and returns the whole response.
pub(crate) async fn request(port: u16, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Sends a GET request, and returns the status and the body.
pub(crate) async fn get(port: u16, path: &str, headers: &str) -> (u16, String) {
    let response = request(port, path, headers).await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Serves the HTTP interface of an instance, and waits until the port is open.
pub(crate) async fn serve(app: &KafkaStreams, port: u16) {
    // Otherwise the spawned service would fail unnoticed, and another one would receive the test's requests.
    assert!(
        TcpStream::connect(("127.0.0.1", port)).await.is_err(),
        "port {port} is in use"
    );
    tokio::spawn(HttpService::new(app.handle()).serve(port));
    until_listening(port).await;
}

pub(crate) async fn until_listening(port: u16) {
    let is_open = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
    until("the port is open", is_open).await;
}

/// Returns a different port on each call. Binding to port 0 and closing the socket can return the same port twice.
pub(crate) fn free_port() -> u16 {
    millstream_test_broker::free_ports(1).unwrap()[0]
}

fn cluster(topics: &[&str], partitions: i32) -> MemoryCluster {
    let config = MemoryClusterConfig {
        heartbeat_interval_ms: 50,
        session_timeout_ms: 1_000,
        ..MemoryClusterConfig::default()
    };
    cluster_with_config(config, topics, partitions)
}

fn app(port: u16, dir: &std::path::Path) -> KafkaStreamsBuilder {
    exactly_once_app("asked", dir, millis(20)).application_server("127.0.0.1", port)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_instance_serves_any_key_while_one_is_killed() {
    let (topology, counts) = counting();
    let cluster = cluster(&["in"], 6);
    let keys: Vec<String> = (0..30).map(|n| format!("card/{n} <b>")).collect();
    let records = keys.iter().map(|key| (key.as_str(), 1_i64));
    cluster.write("in", StringSerde, I64Serde, records).unwrap();
    let (mut apps, mut ports, mut dirs) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..3 {
        let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
        let starting = app(port, dir.path());
        tokio::spawn(HttpService::new(starting.handle()).serve(port));
        apps.push(starting.start_on(cluster.clone(), topology.clone()).await.unwrap());
        ports.push(port);
        dirs.push(dir);
    }
    apps[0].until_caught_up(TIMEOUT).await.unwrap();
    let escapes = [('/', "%2F"), (' ', "%20"), ('<', "%3C"), ('>', "%3E")];
    let escaped = |key: &str| escapes.iter().fold(key.to_owned(), |key, (c, to)| key.replace(*c, to));
    let path = |key: &str| format!("/tables/counts/{}", escaped(key));
    for port in &ports {
        for key in &keys {
            let (status, body) = get(*port, &path(key), "").await;
            assert_eq!(status, 200, "{body}");
            assert!(body.contains("\"value\":1,"), "{body}");
        }
    }
    let remote = apps[0].remote(&counts).unwrap();
    for key in &keys {
        assert_eq!(*remote.get(key).await.unwrap(), Some(1));
    }
    assert_eq!(*remote.get(&"none".into()).await.unwrap(), None);
    let (status, _) = get(ports[0], "/tables/counts/none", "").await;
    assert_eq!(status, 404);

    // Kill the instance without leaving the group.
    let killed = apps.pop().unwrap();
    killed
        .close(CloseOptions::default().timeout(Duration::ZERO))
        .await
        .unwrap_err();
    let (start, mut rejected) = (Instant::now(), 0);
    loop {
        let mut missing = 0;
        for key in &keys {
            let (status, body) = get(ports[0], &path(key), "").await;
            match status {
                200 => assert!(body.contains("\"value\":1,"), "{body}"),
                503 => missing += 1,
                _ => panic!("{status} {body}"),
            }
        }
        if missing == 0 {
            break;
        }
        rejected += missing;
        assert!(start.elapsed() < TIMEOUT, "{rejected} requests were rejected");
    }
    for app in apps {
        close(app).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_respond_before_start_and_after_shutdown() {
    let (topology, counts) = counting();
    let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
    let starting = app(port, dir.path()).http_token("s3cret");
    tokio::spawn(HttpService::new(starting.handle()).serve(port));
    until_listening(port).await;
    let status = |path: &'static str, headers: &'static str| async move { get(port, path, headers).await.0 };
    assert_eq!((status("/live", "").await, status("/ready", "").await), (200, 503));
    assert_eq!(status("/tables", "").await, 503, "the token is not known yet");
    let app = starting.start_on(cluster(&["in"], 1), topology).await.unwrap();
    app.until_running(TIMEOUT).await.unwrap();
    assert_eq!((status("/live", "").await, status("/ready", "").await), (200, 200));
    assert_eq!((status("/tables", "").await, status("/", "").await), (401, 401));
    let token = "Authorization: Bearer s3cret\r\n";
    for path in ["/", "/tables", "/metrics", "/topology", "/status", "/tables/counts"] {
        assert_eq!(status(path, token).await, 200, "{path}");
    }
    assert_eq!(*app.remote(&counts).unwrap().get(&"a".into()).await.unwrap(), None);
    close(app).await;
    assert_eq!((status("/live", "").await, status("/ready", "").await), (503, 503));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_get_a_clear_error() {
    let builder = StreamsBuilder::like_kafka_streams();
    let windows = TimeWindows::of(minutes(1));
    let input = builder.stream::<i64, i64>("in").group_by_key();
    let tables = (
        input.count_with("counts"),
        input.windowed_by(windows).count_with("a-minute"),
    );
    drop(tables);
    let (port, hidden, dir) = (free_port(), free_port(), tempfile::tempdir().unwrap());
    let cluster = cluster(&["in"], 1);
    write_numbers(&cluster, "in", [(7, 1, 5_000)]);
    let app = start_app(app(port, dir.path()), &cluster, builder.build().unwrap()).await;
    tokio::spawn(HttpService::new(app.handle()).serve(port));
    tokio::spawn(HttpService::new(app.handle()).hide_state().serve(hidden));
    until_listening(port).await;
    until_listening(hidden).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    for (path, status, part) in [
        ("/tables/counts/7", 200, r#"{"key":7,"value":1,"timestamp":5000}"#),
        ("/tables/counts", 200, r#"[{"key":7,"value":1}]"#),
        (
            "/tables/a-minute/7",
            200,
            r#""windows":[{"start":0,"end":60000,"value":1}]"#,
        ),
        ("/tables/count/7", 404, "there are: a-minute, counts"),
        ("/tables/counts/seven", 400, "is no key of store `counts`"),
        ("/tables/counts/%FF", 400, r#"{"error":"#),
        ("/tables/counts/7?as_of=1", 404, "keeps no history"),
        ("/tables/counts?limit=many", 400, r#"{"error":"#),
        ("/tables/counts?keys=7,8", 400, r"?key=A\u0026key=B"),
        ("/tables/counts?keys=7&many=true", 400, r"?key=A\u0026key=B"),
        ("/tables/counts?key%5B%5D=7", 400, r"?key=A\u0026key=B"),
        ("/tables/counts/7?keys=8", 400, r"?key=A\u0026key=B"),
        ("/tables/counts/7?key=8", 400, r"?key=A\u0026key=B"),
        ("/tables/counts/7?key=7&_=1", 200, r#""value":"#),
        ("/nothing", 404, ""),
    ] {
        let (actual_status, body) = get(port, path, "").await;
        assert_eq!(actual_status, status, "{path}: {body}");
        assert!(body.contains(part), "{path}: {body}");
    }
    assert_eq!(get(hidden, "/tables/counts/7", "").await.0, 403);
    assert_eq!(get(hidden, "/live", "").await.0, 200);
    let taken = HttpService::new(app.handle()).serve(port).await.unwrap_err();
    assert_eq!(taken.kind(), ErrorKind::Configuration);
    close(app).await;
}

/// Clients that hold connections open or never read their responses do not affect others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_idle_clients_and_a_stalled_reader_block_nothing() {
    let (topology, counts) = counting();
    let (port, dir) = (free_port(), tempfile::tempdir().unwrap());
    let cluster = cluster(&["in"], 1);
    let app = start_app(app(port, dir.path()), &cluster, topology).await;
    serve(&app, port).await;
    let keys: Vec<String> = (0..20_000).map(|n| format!("{n:0>200}")).collect();
    let records = keys.iter().map(|key| (key.as_str(), 1_i64));
    cluster.write("in", StringSerde, I64Serde, records).unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();

    let mut stalled_reader = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = "GET /tables/counts?limit=10000 HTTP/1.1\r\nHost: localhost\r\n\r\n";
    stalled_reader.write_all(request.repeat(20).as_bytes()).await.unwrap();
    let mut idle = Vec::new();
    for _ in 0..1_000 {
        idle.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    assert_eq!(get(port, "/live", "").await.0, 200);
    cluster
        .write("in", StringSerde, I64Serde, [(&*keys[0], 1_i64)])
        .unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(*app.local(&counts).unwrap().get(&keys[0]).unwrap(), Some(2));
    drop((stalled_reader, idle));
    close(app).await;
}

#[tokio::test]
async fn a_scan_of_large_rows_stops_at_16_mib() {
    let builder = StreamsBuilder::exact();
    let _rows = builder.stream::<String, String>("in").to_table_with("rows");
    let (cluster, port, dir) = (cluster(&["in"], 1), free_port(), tempfile::tempdir().unwrap());
    let rows = (0..100).map(|n| (n.to_string(), "x".repeat(250_000)));
    cluster.write("in", StringSerde, StringSerde, rows).unwrap();
    let app = start_app(app(port, dir.path()), &cluster, builder.build().unwrap()).await;
    serve(&app, port).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    let response = request(port, "/tables/rows?limit=10000", "").await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("millstream-truncated: true"), "{head}");
    let rows: Vec<serde_json::Value> = serde_json::from_str(body).unwrap();
    assert_eq!(rows.len(), (16_usize << 20).div_ceil(250_000));
    close(app).await;
}
