//! Queries and probes while instances are frozen, cut off from Kafka or restoring.
#![cfg(feature = "http")]

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use millstream::{
    ErrorKind,
    cluster::memory::RequestKind,
    http::HttpService,
    internal::memory::transport::{Connection, Delivery, Message, Network, NetworkError},
    prelude::*,
    queries::{Freshness, Local},
};

use crate::{
    http::{free_port, get, request, serve},
    shop::counting,
    support::{self, TIMEOUT, close, start_app, until},
};

/// The network between one instance and Kafka. It can lose all requests, all fetches, or the next EndTxn request.
#[derive(Default)]
struct FaultyNetwork {
    is_partitioned: AtomicBool,
    drops_fetches: AtomicBool,
    drops_commits: AtomicBool,
}

impl Network for FaultyNetwork {
    fn send(&self, _: Connection, mut message: Box<dyn Message>) {
        if message.kind() == RequestKind::EndTransaction && self.drops_commits.swap(false, SeqCst) {
            return;
        }
        if self.fate(message.kind()) != Delivery::Answered {
            return message.lose(NetworkError::NotSent);
        }
        message.arrive().ok();
        message.answer();
    }
    fn fate(&self, kind: RequestKind) -> Delivery {
        match self.is_partitioned.load(SeqCst) || (kind == RequestKind::Fetch && self.drops_fetches.load(SeqCst)) {
            true => Delivery::RequestLost,
            false => Delivery::Answered,
        }
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

struct Instance {
    app: KafkaStreams,
    port: u16,
    network: Arc<FaultyNetwork>,
    counts: Local<String, i64>,
    _dir: tempfile::TempDir,
}

impl Instance {
    async fn start(cluster: &MemoryCluster, configure: impl Fn(KafkaStreamsBuilder) -> KafkaStreamsBuilder) -> Self {
        let (topology, counts) = counting();
        let (port, network, dir) = (
            free_port(),
            Arc::<FaultyNetwork>::default(),
            tempfile::tempdir().unwrap(),
        );
        let app = configure(support::app(dir.path()).application_server("127.0.0.1", port));
        let app = app.start_on(cluster.through(network.clone()), topology).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        Self {
            counts: app.local(&counts).unwrap(),
            app,
            port,
            network,
            _dir: dir,
        }
    }

    async fn serve(&self) {
        serve(&self.app, self.port).await;
    }

    fn read(&self, bound: Duration) -> Result<(Option<i64>, Freshness), ErrorKind> {
        let result = self.counts.clone().max_staleness(bound).get(&"k".to_owned());
        result
            .map(|result| (result.value, result.freshness))
            .map_err(|error| error.kind())
    }
}

/// Returns a cluster with one input partition, so that the first instance owns every key.
fn cluster() -> MemoryCluster {
    let cluster = support::cluster();
    cluster.create_topics(&["in"], 1).unwrap();
    cluster
        .write("in", StringSerde, I64Serde, ["k", "", "a/b"].map(|key| (key, 1_i64)))
        .unwrap();
    cluster
}

async fn owner_and_standby(cluster: &MemoryCluster) -> (Instance, Instance) {
    let owner = Instance::start(cluster, |app| app.standby_replicas(1)).await;
    let standby = Instance::start(cluster, |app| app).await;
    until("the replica catches up", || standby.read(TIMEOUT).is_ok()).await;
    (owner, standby)
}

#[tokio::test]
async fn staleness_stays_low_while_idle_and_covers_every_missed_update() {
    let cluster = cluster();
    let (owner, standby) = owner_and_standby(&cluster).await;
    tokio::time::sleep(millis(1_100)).await;
    until("an idle replica is fresh", || standby.read(seconds(1)).is_ok()).await;

    standby.network.drops_fetches.store(true, SeqCst);
    cluster.write("in", StringSerde, I64Serde, [("k", 1_i64)]).unwrap();
    owner.app.until_caught_up(TIMEOUT).await.unwrap();
    tokio::time::sleep(millis(1_100)).await;
    assert_eq!(standby.read(seconds(1)), Err(ErrorKind::Retry));
    assert!(matches!(standby.read(minutes(5)), Ok((Some(1), Freshness::Copy(Some(age)))) if age > seconds(1)));
    owner.serve().await;
    standby.serve().await;
    let (_, body) = get(standby.port, "/tables/counts/k?max_staleness_ms=1000", "").await;
    assert!(body.contains("\"value\":2") && !body.contains("behind"), "{body}");
    assert_eq!(
        get(standby.port, "/tables/counts?max_staleness_ms=1000", "").await.0,
        503
    );

    standby.network.drops_fetches.store(false, SeqCst);
    owner.network.is_partitioned.store(true, SeqCst);
    until("the partitioned owner rejects reads", || {
        owner.read(seconds(1)) == Err(ErrorKind::Retry)
    })
    .await;
    until("the replica recovers", || {
        matches!(standby.read(seconds(1)), Ok((Some(2), _)))
    })
    .await;
    owner.network.is_partitioned.store(false, SeqCst);
}

#[tokio::test]
async fn a_standby_on_a_third_instance_serves_reads_while_the_owner_is_frozen() {
    let cluster = cluster();
    let (owner, standby) = owner_and_standby(&cluster).await;
    let _frozen = TcpListener::bind(("127.0.0.1", owner.port)).unwrap();
    let router = Instance::start(&cluster, |app| app).await;
    assert_eq!(router.read(TIMEOUT), Err(ErrorKind::NotHere));
    standby.serve().await;
    router.serve().await;
    let counts = router
        .app
        .remote(&router.app.store::<String, i64>("counts").unwrap())
        .unwrap();
    let (counts, start) = (counts.with_standbys().timeout(TIMEOUT * 3), Instant::now());
    assert_eq!(*counts.get(&"k".to_owned()).await.unwrap(), Some(1));
    let many = counts.get_many(&["absent", "k"].map(String::from)).await.unwrap();
    assert!(
        *many == [None, Some(1)] && matches!(many.freshness, Freshness::Copy(Some(_))),
        "{many:?}"
    );
    assert!(start.elapsed() < TIMEOUT, "the owner used up its share of the timeout");
    for (node, key, status) in [(&router, "/k", 200), (&router, "/absent", 404), (&standby, "", 200)] {
        let response = request(node.port, &format!("/tables/counts{key}?max_staleness_ms=30000"), "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert!(response.contains("millstream-copy-behind-ms"), "{response}");
    }
}

#[tokio::test]
async fn forwarded_queries_keep_their_status_and_an_instance_serves_while_it_restores() {
    let cluster = cluster();
    let owner = Instance::start(&cluster, |app| app).await;
    let other = Instance::start(&cluster, |app| app).await;
    owner.serve().await;
    other.serve().await;
    for (path, status, part) in [
        ("/k?as_of=5", 404, "keeps no history"),
        ("/k?from=5", 404, "has no windows"),
        ("/k?as_of=5&to=5", 400, "excludes"),
        ("?as_of=5", 400, "need a key"),
        ("/k?partition=7", 404, "has no partition 7"),
        ("/", 404, "?key="),
        ("?key=", 200, r#"{"key":"","value":1"#),
        ("/a/b", 200, r#"{"key":"a/b","value":1"#),
    ] {
        for port in [owner.port, other.port] {
            let (actual_status, body) = get(port, &format!("/tables/counts{path}"), "").await;
            assert!(
                actual_status == status && body.contains(part) && !body.contains('\\'),
                "{path}: {actual_status} {body}"
            );
        }
    }
    other.network.drops_fetches.store(true, SeqCst);
    close(owner.app).await;
    until("the other instance is restoring", || {
        !other.app.handle().is_ready() && !other.app.handle().restoring().is_empty()
    })
    .await;
    let error = other.counts.get(&"k".to_owned()).unwrap_err();
    assert!(error.message().contains("being restored"), "{error}");
    for (port, path, status) in [
        (other.port, "/ready", 503),
        (other.port, "/serving", 200),
        (owner.port, "/serving", 503),
    ] {
        assert_eq!(get(port, path, "").await.0, status, "{path}");
    }
}

#[tokio::test]
async fn queries_reach_a_named_replacement_at_its_new_address() {
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let cluster = cluster();
        let start =
            |name: &'static str| Instance::start(&cluster, move |app| app.group_protocol(protocol).instance_name(name));
        let (first, other) = (start("a").await, start("b").await);
        first
            .app
            .close(CloseOptions::default().remain_in_group())
            .await
            .unwrap();
        let second = start("a").await;
        second.serve().await;
        let counts = other
            .app
            .remote(&other.app.store::<String, i64>("counts").unwrap())
            .unwrap();
        assert_eq!(*counts.timeout(TIMEOUT).get(&"k".to_owned()).await.unwrap(), Some(1));
    }
}

#[tokio::test]
async fn task_blocked_by_a_hanging_transaction_reports_it() {
    let cluster = cluster();
    let owner = Instance::start(&cluster, |app| {
        app.transaction_timeout(minutes(5)).session_timeout(seconds(3))
    })
    .await;
    let other = Instance::start(&cluster, |app| app).await;
    owner.network.drops_commits.store(true, SeqCst);
    cluster.write("in", StringSerde, I64Serde, [("k", 1_i64)]).unwrap();
    until("the commit is lost", || !owner.network.drops_commits.load(SeqCst)).await;
    owner.network.is_partitioned.store(true, SeqCst);
    owner
        .app
        .close(CloseOptions::default().timeout(Duration::ZERO))
        .await
        .unwrap_err();
    let start = Instant::now();
    while !format!("{:?}", other.app.metrics_handle().report()).contains("UNSTABLE_OFFSET_COMMIT") {
        assert!(start.elapsed() < 2 * TIMEOUT, "the cause was not reported");
        tokio::time::sleep(millis(200)).await;
    }
    assert!(other.app.handle().is_live());
}

#[tokio::test]
async fn store_with_duplicates_reports_why_it_cannot_be_queried() {
    let builder = StreamsBuilder::like_kafka_streams();
    let [left, right] = ["lines", "counts"].map(|topic| builder.stream::<String, i64>(topic));
    left.join_stream(&right, |a, b| a + b, JoinWindows::of(seconds(1)))
        .to("in");
    let (topology, port, dir) = (builder.build().unwrap(), free_port(), tempfile::tempdir().unwrap());
    let path = format!("/tables/{}/k", topology.all_stores().next().unwrap().spec.name);
    let app = support::app(dir.path());
    tokio::spawn(HttpService::new(app.handle()).serve(port));
    let _app = start_app(app, &cluster(), topology).await;
    crate::http::until_listening(port).await;
    let (status, body) = get(port, &path, "").await;
    assert!(status == 404 && body.contains("retains duplicates"), "{status} {body}");
}

#[tokio::test]
async fn an_outage_turns_rows_into_copies_and_costs_no_state() {
    let (cluster, builder, dir) = (cluster(), StreamsBuilder::exact(), tempfile::tempdir().unwrap());
    let records = builder.stream::<String, i64>("in").group_by_key();
    let counts = records
        .count_with(Materialized::named("counts").in_memory())
        .queryable();
    let (network, app) = (
        Arc::<FaultyNetwork>::default(),
        KafkaStreams::builder("outage").state_dir(dir.path()),
    );
    let app = app
        .start_on(cluster.through(network.clone()), builder.build().unwrap())
        .await
        .unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    let (counts, key) = (app.local(&counts).unwrap(), "k".to_owned());
    network.is_partitioned.store(true, SeqCst);
    let start = Instant::now();
    while start.elapsed() < seconds(9) {
        let (has_expired, row) = (start.elapsed() > seconds(6), counts.get(&key).unwrap());
        assert_eq!(row.value, Some(1));
        assert!(
            !has_expired || matches!(row.freshness, Freshness::Copy(Some(age)) if age >= seconds(6)),
            "{row:?}"
        );
        tokio::time::sleep(millis(100)).await;
    }
    network.is_partitioned.store(false, SeqCst);
    until("the rows are current", || {
        counts.get(&key).is_ok_and(|row| row.freshness == Freshness::Current)
    })
    .await;
    assert_eq!(app.metrics().records_restored, 0);
    close(app).await;
}
