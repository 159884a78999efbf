//! The data and files of the web UI. The extended integration tests check the page in a browser.
#![cfg(feature = "http")]

use std::{collections::BTreeSet, net::TcpListener, time::Instant};

use millstream::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    http::{free_port, get, serve},
    support::{
        TIMEOUT, cluster_with_heartbeat, running_app,
        site::{TestEnv, topology, unconfirmed_payments},
        skip_unreadable,
    },
};

const AUTHORIZED: &str = "Authorization: Bearer right\r\n";

fn cluster() -> MemoryCluster {
    cluster_with_heartbeat(50, &["in", "out", "dead"], 6)
}

async fn start(cluster: &MemoryCluster, port: u16, token: &str) -> (KafkaStreams, TempDir) {
    let (builder, dir) = (StreamsBuilder::like_kafka_streams(), tempfile::tempdir().unwrap());
    builder
        .stream::<String, i64>("in")
        .to_dynamic(|_: &String, _: &i64| "out".to_owned());
    let app = KafkaStreams::builder("shop")
        .state_dir(dir.path())
        .application_server("127.0.0.1", port)
        .http_token(token)
        .handlers(skip_unreadable(Some("dead")));
    let topology = builder.build().unwrap();
    (app.start_on(cluster.clone(), topology).await.unwrap(), dir)
}

async fn wait_for_overview(port: u16, done: impl Fn(&Value) -> bool) -> Value {
    let start = Instant::now();
    loop {
        let overview: Value = serde_json::from_str(&get(port, "/page/overview", AUTHORIZED).await.1).unwrap();
        if done(&overview) {
            return overview;
        }
        assert!(start.elapsed() < TIMEOUT, "{overview}");
        tokio::time::sleep(millis(100)).await;
    }
}

#[tokio::test]
async fn overview_has_a_status_or_an_error_for_each_instance() {
    let (cluster, mut apps) = (cluster(), Vec::new());
    let frozen_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let frozen = frozen_listener.local_addr().unwrap().port();
    let [own, healthy, other_token, misrouted] = [(); 4].map(|()| free_port());
    for port in [own, healthy, other_token, misrouted, frozen] {
        apps.push(start(&cluster, port, if port == other_token { "wrong" } else { "right" }).await);
    }
    for (index, port) in [(0, own), (1, healthy), (2, other_token), (1, misrouted)] {
        serve(&apps[index].0, port).await;
    }
    wait_for_overview(own, |overview| {
        let others = overview["others"].as_array().unwrap();
        let has = |port: u16, field: &str, text: &str| {
            let found = others
                .iter()
                .find(|other| other["address"] == format!("127.0.0.1:{port}"));
            found.is_some_and(|other| other[field].to_string().contains(text))
        };
        others.len() == 4
            && has(healthy, "status", "RUNNING")
            && has(other_token, "error", "http_token")
            && has(misrouted, "error", "application_server")
            && has(frozen, "error", "no response")
    })
    .await;
}

#[tokio::test]
async fn the_overview_counts_dead_letters_and_the_lag_of_a_paused_instance() {
    let (cluster, port) = (cluster(), free_port());
    let valid = |count: i64| (0..count).map(|n| (n.to_string(), n));
    cluster.write("in", StringSerde, I64Serde, valid(20)).unwrap();
    cluster
        .write("in", StringSerde, StringSerde, [("a", "?"), ("b", "?"), ("c", "?")])
        .unwrap();
    let (app, _dir) = start(&cluster, port, "right").await;
    serve(&app, port).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    app.handle().pause().unwrap();
    // An iteration of the stream thread's loop that began before the pause may still take records.
    tokio::time::sleep(millis(300)).await;
    cluster.write("in", StringSerde, I64Serde, valid(50)).unwrap();

    let overview = wait_for_overview(port, |overview| overview["brokers"]["inputs"].is_array()).await;
    let inputs = overview["brokers"]["inputs"].as_array().unwrap();
    let tasks: Value = inputs.iter().map(|input| input["task"].clone()).collect();
    assert_eq!(tasks, json!(["0_0", "0_1", "0_2", "0_3", "0_4", "0_5"]));
    assert_eq!(inputs.iter().filter_map(|input| input["lag"].as_u64()).sum::<u64>(), 50);
    assert_eq!(overview["local"]["dead_letters"], 3);
    assert!(
        get(port, "/metrics", AUTHORIZED)
            .await
            .1
            .contains("millstream_dead_letters_total 3\n")
    );
}

#[tokio::test]
async fn every_imported_script_is_served_and_requires_the_token() {
    let port = free_port();
    let (app, _dir) = start(&cluster(), port, "right").await;
    serve(&app, port).await;
    let mut paths = Vec::from(["/page.css", "/page.js", "/page/overview", "/page/topology"].map(String::from));
    let mut imported = BTreeSet::new();
    while let Some(path) = paths.pop() {
        let (status, text) = get(port, &path, AUTHORIZED).await;
        assert_eq!((status, get(port, &path, "").await.0), (200, 401), "{path}");
        let directory = path.rsplit_once('/').unwrap().0;
        let imports = text
            .split(" from \".")
            .skip(1)
            .filter_map(|rest| rest.split('"').next());
        paths.extend(
            imports
                .map(|file| format!("{directory}{file}"))
                .filter(|path| imported.insert(path.clone())),
        );
    }
    assert!(imported.contains("/page/layout.js"), "{imported:?}");
}

#[tokio::test]
async fn the_overview_has_the_advice_about_disorder() {
    let (env, port) = (TestEnv::new(&["in", "out"], 1), free_port());
    env.write("in", [("ann", 5, 9_000), ("ann", 5, 7_500), ("ann", 5, 8_000)]);
    let timeouts = topology(|builder| unconfirmed_payments(&builder.stream::<String, i64>("in")).to("out"));
    let app = env.app().application_server("127.0.0.1", port).http_token("right");
    let app = env.start(app, timeouts).await;
    serve(&app, port).await;
    let overview = wait_for_overview(port, |overview| overview["local"]["jitter"][0]["records"] == 2).await;
    let text = overview["local"]["jitter"][0]["text"].as_str().unwrap();
    assert!(
        text.contains("sort_within(millis(2300))") && text.contains(file!()),
        "{text}"
    );
    let metrics = get(port, "/metrics", AUTHORIZED).await.1;
    assert!(metrics.contains("millstream_out_of_order_records_total 2\n"));
}

#[tokio::test]
async fn the_status_has_the_rate_of_each_edge() {
    let (env, port) = (TestEnv::new(&["in", "out"], 2), free_port());
    let both = topology(|builder| {
        let numbers = builder.stream::<String, i64>(Consumed::topic("in").named("numbers"));
        let [thirds, halves] =
            [("thirds", 3), ("halves", 2)].map(|(name, d)| numbers.filter_with(move |_, n| n % d == 0, name));
        thirds.merge_with(&halves, "both").to("out");
    });
    env.write("in", (0..60).map(|n| (n.to_string(), n, 0)));
    let app = env.start(env.app(), both).await;
    serve(&app, port).await;
    let overview = wait_for_overview(port, |overview| overview["local"]["edges"][0].is_array()).await;
    let edges = overview["local"]["edges"].as_array().unwrap();
    let rate = |from: &str, to: &str| {
        let edge = edges.iter().find(|edge| edge[0] == from && edge[1] == to);
        edge.unwrap()[2].as_f64().unwrap()
    };
    let input = rate("numbers", "thirds");
    let records = [("numbers", "halves"), ("thirds", "both"), ("halves", "both")]
        .map(|(from, to)| (60.0 * rate(from, to) / input).round());
    assert_eq!(records, [60.0, 20.0, 30.0]);
    assert!(input <= 60.0 / 5.0, "{input} records a second");
}

#[tokio::test]
async fn an_instance_without_the_store_gives_advice_for_http() {
    let (cluster, mut apps) = (cluster_with_heartbeat(50, &["in"], 1), Vec::new());
    for _ in 0..2 {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
        let table = topology(|builder| drop(builder.table_with::<String, i64>("in", "last")));
        let app = running_app(KafkaStreams::builder("shop").state_dir(dir.path()), &cluster, table).await;
        serve(&app, port).await;
        apps.push((app, dir, port));
    }
    let (status, text) = get(apps[1].2, "/tables/last", "").await;
    assert!(
        status == 421 && text.contains("look up a key") && !text.contains("remote()"),
        "{status} {text}"
    );
}
