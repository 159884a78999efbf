//! Rebalances and failures of brokers cost an application no work and no state. A proxy causes the failures.
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, mpsc},
    time::{Duration, Instant, UNIX_EPOCH},
};

use millstream::{cluster::kafka::Client, prelude::*};
use millstream_integration_tests::{
    kafka::{KafkaServer, ServerConfig},
    proxy::{Action, Proxy, Rule, Side, api},
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, unique, until};

const COORDINATOR_NOT_AVAILABLE: i16 = 15;

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// One application that counts its input.
struct Site {
    runtime: Runtime,
    cluster: KafkaCluster,
    dirs: Mutex<Vec<TempDir>>,
    proxy: Proxy,
    server: KafkaServer,
}

impl Site {
    fn new(partitions: i32) -> Self {
        let (server, proxy) = Proxy::with_broker(ServerConfig::new(1)).unwrap();
        let cluster = KafkaCluster::connect(server.bootstrap(), &[]).unwrap();
        cluster.create_topics(&["in"], partitions).unwrap();
        (cluster.create_topics_with(&["out"], 1, &[("message.timestamp.before.max.ms", "3600000")])).unwrap();
        Self {
            runtime: Runtime::new().unwrap(),
            cluster,
            dirs: Mutex::default(),
            proxy,
            server,
        }
    }

    fn instance(&self) -> KafkaStreamsBuilder {
        let dir = tempfile::tempdir().unwrap();
        let app = KafkaStreams::builder("counts").state_dir(dir.path());
        self.dirs.lock().unwrap().push(dir);
        app.bootstrap_servers(self.proxy.bootstrap()).startup_timeout(TIMEOUT)
    }

    fn start(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        let app = self.runtime.block_on(app.start(topology)).unwrap();
        self.runtime.block_on(app.until_running(TIMEOUT)).unwrap();
        app
    }

    fn close(&self, app: KafkaStreams) -> MetricsSnapshot {
        let metrics = app.metrics_handle();
        self.runtime
            .block_on(app.close(CloseOptions::default().timeout(TIMEOUT)))
            .unwrap();
        metrics.snapshot()
    }

    fn fill(&self, keys: usize, app: &KafkaStreams) {
        (self
            .cluster
            .write("in", StringSerde, I64Serde, (0..keys).map(|n| (format!("key-{n}"), 1))))
        .unwrap();
        self.runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
    }
}

/// Writes 20 records a second until the result is dropped.
fn feed(cluster: &KafkaCluster) -> mpsc::Sender<()> {
    let ((stop, stopped), cluster) = (mpsc::channel(), cluster.clone());
    std::thread::spawn(move || {
        let mut writer = cluster.writer::<String, i64>("in", StringSerde, I64Serde).unwrap();
        while stopped.recv_timeout(millis(50)) == Err(mpsc::RecvTimeoutError::Timeout) {
            writer.send(unique("key"), 1).and_then(|()| writer.flush()).ok();
        }
    });
    stop
}

fn counts(builder: &StreamsBuilder) -> Topology {
    let records = builder.stream::<String, i64>("in").group_by_key();
    let store = Materialized::named("counts").caching(false).in_memory();
    records.count_with(store).to_stream().to("out");
    builder.build().unwrap()
}

fn exact_counts() -> Topology {
    counts(&StreamsBuilder::exact())
}

#[test]
fn a_rebalance_aborts_nothing_on_a_member_that_keeps_its_tasks() {
    let exact = StreamsBuilder::exact as fn() -> StreamsBuilder;
    for (builder, guarantee, client) in [
        (exact, ProcessingGuarantee::ExactlyOnce, Client::Rdkafka),
        (exact, ProcessingGuarantee::ExactlyOnce, Client::Native),
        (
            StreamsBuilder::like_kafka_streams,
            ProcessingGuarantee::AtLeastOnce,
            Client::Native,
        ),
    ] {
        let site = Site::new(1);
        let start = |app: KafkaStreamsBuilder| {
            let app = app
                .group_protocol(GroupProtocol::Classic)
                .client(client)
                .processing_guarantee(guarantee);
            site.start(app.commit_interval(millis(100)), counts(&builder()))
        };
        // This makes it likely that a commit is in flight when the generation changes.
        let _slow = [api::OFFSET_COMMIT, api::TXN_OFFSET_COMMIT].map(|key| {
            site.proxy
                .arm(Rule::new(key, Side::Request, Action::Delay(millis(150))).times(u64::MAX))
        });
        let (owner, _feeding) = (start(site.instance()), feed(&site.cluster));
        for _ in 0..6 {
            let other = start(site.instance().bootstrap_servers(site.server.bootstrap()));
            assert_eq!(site.close(other).records_processed, 0);
            let commits = owner.metrics().commits;
            until("the owner commits", || owner.metrics().commits > commits + 4);
        }
        assert_eq!(site.close(owner).aborts, 0, "{guarantee:?}, {client:?}");
    }
}

#[test]
fn an_abort_restores_no_store_in_memory() {
    let site = Site::new(1);
    let handlers = Handlers {
        production: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let app = site.start(site.instance().handlers(handlers), exact_counts());
    site.fill(5_000, &app);
    let _rejected = site
        .proxy
        .arm(Rule::new(api::TXN_OFFSET_COMMIT, Side::Response, Action::Rewrite(25)));
    site.fill(1, &app);
    let metrics = site.close(app);
    assert_eq!((metrics.aborts, metrics.records_restored), (1, 0));
}

#[test]
fn a_task_with_a_store_in_memory_is_warmed_up_before_it_returns() {
    let site = Site::new(2);
    let start = || site.start(site.instance().probing_interval(seconds(1)), exact_counts());
    let active = |app: &KafkaStreams| {
        app.metrics_handle()
            .report()
            .tasks
            .iter()
            .filter(|task| task.is_running)
            .count()
    };
    let first = start();
    site.fill(50_000, &first);
    let second = start();
    until("a task has moved", || [&first, &second].map(active) == [1, 1]);
    // The first instance keeps the rows for a few seconds.
    std::thread::sleep(seconds(7));
    let before = first.metrics().records_restored;
    // This stands in for a large store, whose restoration takes longer than two rebalances.
    let _slow = site
        .proxy
        .arm(Rule::new(api::FETCH, Side::Request, Action::Delay(seconds(3))).times(u64::MAX));
    site.close(second);
    until("the task is back", || active(&first) == 2);
    let restored = site.close(first).records_restored - before;
    assert!(restored <= 10_000, "{restored} records exceed acceptable_recovery_lag");
}

#[test]
fn neither_a_lost_heartbeat_nor_a_failover_of_the_coordinator_costs_a_task() {
    let site = Site::new(2);
    let app = site.start(site.instance(), exact_counts());
    site.fill(100, &app);
    let before = app.metrics().tasks_restored;
    let unavailable = Rule::new(
        api::HEARTBEAT,
        Side::Response,
        Action::Rewrite(COORDINATOR_NOT_AVAILABLE),
    );
    for rule in [
        Rule::new(api::HEARTBEAT, Side::Response, Action::Drop),
        unavailable.times(u64::MAX),
    ] {
        let fault = site.proxy.arm(rule);
        // Kafka needs this long to give up a broker. The next coordinator starts a new session for each member.
        std::thread::sleep(seconds(9));
        assert!(fault.matched() > 0);
        drop(fault);
        site.fill(100, &app);
    }
    assert_eq!(site.close(app).tasks_restored, before);
}

#[test]
fn output_resumes_soon_after_the_cluster_has_replaced_a_frozen_broker() {
    let (runtime, state) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    // A coordinator waits this long for a broker to write the markers of a transaction. The default is 30 s.
    let mut server = KafkaServer::start_with(&ServerConfig::new(2).property("request.timeout.ms", 5_000)).unwrap();
    let (observer, cluster) = (
        server.observer().unwrap(),
        KafkaCluster::connect(server.bootstrap(), &[]).unwrap(),
    );
    cluster.create_topics(&["in"], 4).unwrap();
    observer.create_topic_on("out", 1, &[1, 2]).unwrap();
    let builder = StreamsBuilder::exact();
    let regrouped = builder.stream::<String, i64>("in").group_by(|key, _| format!("{key}!"));
    regrouped.count_with("counts").to_stream().to("out");
    let app = KafkaStreams::builder("counts")
        .bootstrap_servers(server.bootstrap())
        .state_dir(state.path());
    let (app, _feeding) = (
        runtime.block_on(app.start(builder.build().unwrap())).unwrap(),
        feed(&cluster),
    );
    let mut results = cluster
        .reader::<String, i64>("out", StringSerde, I64Serde, StartOffset::Earliest)
        .unwrap();
    until("the application commits", || app.metrics().commits > 30);
    server.pause_broker(1).unwrap();
    let (frozen_at, frozen_ms) = (Instant::now(), now_ms());
    until("output resumes", || {
        std::iter::from_fn(|| results.next(millis(20)).unwrap()).any(|result| result.timestamp_ms > frozen_ms + 1_000)
    });
    // The controller needs 9 s, and the fetch of a consumer would time out after 30 s.
    assert!(
        frozen_at.elapsed() < Duration::from_secs(25),
        "{:?}",
        frozen_at.elapsed()
    );
}

/// The coordinator holds back its responses until the frozen broker has left the in-sync replicas.
#[test]
fn a_frozen_follower_of_the_coordinator_ends_no_session() {
    let (runtime, state) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let mut server = KafkaServer::start_with(&ServerConfig::new(2).property("request.timeout.ms", 5_000)).unwrap();
    let observer = server.observer().unwrap();
    (["in", "out"].iter()).for_each(|topic| observer.create_topic_on(topic, 1, &[1, 2]).unwrap());
    // This creates the topic of the offsets. The hash of a name with one letter is that letter.
    observer.committed("other", "in").unwrap();
    let leaders = observer.leaders("__consumer_offsets").unwrap();
    let id = ('a'..='z')
        .find(|id| leaders[*id as usize % leaders.len()] == 1)
        .unwrap();
    let follower = server.bootstrap().split(',').nth(1).unwrap();
    let app = KafkaStreams::builder(id.to_string()).bootstrap_servers(follower);
    let app = runtime
        .block_on(app.state_dir(state.path()).start(exact_counts()))
        .unwrap();
    let _feeding = feed(&KafkaCluster::connect(server.bootstrap(), &[]).unwrap());
    until("the application commits", || app.metrics().commits > 10);
    server.pause_broker(1).unwrap();
    until("the broker has left", || {
        observer.live_brokers().is_ok_and(|live| live == [1])
    });
    let commits = app.metrics().commits;
    until("the application commits again", || app.metrics().commits > commits + 10);
    let log = std::fs::read_to_string(&server.logs()[0]).unwrap();
    assert!(
        log.contains(&format!("Stabilized group {id} ")),
        "the log has no groups"
    );
    assert!(!log.contains("has failed, removing it from the group"));
}

/// One instance stands in for many. With all endpoints in each assignment, the group would exceed 1 MiB.
#[test]
fn a_group_of_132_threads_and_1000_partitions_starts() {
    let (site, builder) = (Site::new(1_000), StreamsBuilder::exact());
    builder.stream::<String, i64>("in").to("out");
    let instance = site
        .instance()
        .bootstrap_servers(site.server.bootstrap())
        .stream_threads(132);
    let app = site.start(instance.application_server("127.0.0.1", 8080), builder.build().unwrap());
    site.fill(1_000, &app);
    assert_eq!(site.close(app).records_processed, 1_000);
}

/// The only broker is fenced when it continues, so its partitions briefly have no leader.
#[test]
fn librdkafka_continues_after_a_broker_was_frozen() {
    let (mut site, builder) = (Site::new(4), StreamsBuilder::exact());
    let regrouped = builder.stream::<String, i64>("in").group_by(|key, _| format!("{key}!"));
    regrouped.count_with("counts").to_stream().to("out");
    let topology = builder.build().unwrap();
    let apps = [(); 2].map(|()| site.start(site.instance().client(Client::Rdkafka), topology.clone()));
    let feeding = feed(&site.cluster);
    until("both commit", || apps.iter().all(|app| app.metrics().commits > 30));
    site.server.pause_broker(0).unwrap();
    std::thread::sleep(seconds(25));
    site.server.resume_broker(0).unwrap();
    std::thread::sleep(seconds(15));
    drop(feeding);
    // librdkafka would refresh its metadata after five minutes.
    (site.runtime.block_on(apps[0].until_caught_up(seconds(60)))).unwrap();
    let keys = |topic| site.cluster.read::<String, i64>(topic, StringSerde, I64Serde).unwrap();
    let total: i64 = BTreeMap::from_iter(keys("out")).values().sum();
    assert_eq!(usize::try_from(total).unwrap(), keys("in").len());
}
