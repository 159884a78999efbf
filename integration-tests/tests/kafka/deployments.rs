//! Rolling broker restarts and rolling deployments on real Kafka, checked by an independent client.

use std::{
    collections::BTreeMap,
    sync::mpsc::{RecvTimeoutError, Sender, channel},
    thread::JoinHandle,
};

use millstream::{ErrorKind, prelude::*};
use millstream_examples::decisions::{self, CHARGEBACKS, CUSTOMERS, DECISIONS, PAYMENTS, Payment};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer};
use tempfile::{TempDir, tempdir};
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, until};

const PARTITIONS: i32 = 8;
const BACKLOG: u64 = 2_000;
const KEYS: u64 = 200;

/// Writes a backlog of numbered records, then live input until it is stopped.
struct Feeder {
    stop: Sender<()>,
    thread: JoinHandle<u64>,
}

impl Feeder {
    fn start(observer: Observer, topics: &'static [&'static str], record: fn(u64) -> NewRecord) -> Self {
        let write = move |from: u64, count: u64| {
            let records: Vec<NewRecord> = (from..from + count).map(record).collect();
            topics
                .iter()
                .for_each(|topic| observer.produce(topic, &records).unwrap());
            from + count
        };
        let mut written = write(0, BACKLOG);
        let (stop, stopped) = channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(millis(300)) == Err(RecvTimeoutError::Timeout) {
                written = write(written, 20);
            }
            written
        });
        Self { stop, thread }
    }

    /// Stops writing, and returns the number of records written to each topic.
    fn stop(self) -> u64 {
        drop(self.stop);
        self.thread.join().unwrap()
    }
}

/// Waits until the instance has processed further records and committed.
fn wait_for_commit(app: &KafkaStreams) {
    let before = app.metrics();
    until("the instance processes and commits", || {
        assert!(app.error().is_none(), "{:?}", app.error());
        let now = app.metrics();
        now.records_processed > before.records_processed && now.commits > before.commits
    });
}

fn app(id: &str, bootstrap: &str, dir: &TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder(id)
        .bootstrap_servers(bootstrap)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(millis(500))
        .startup_timeout(TIMEOUT)
        .stream_threads(1)
        .state_dir(dir.path())
}

fn counts_of(topics: [&str; 2]) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    for topic in topics {
        let counts = builder.stream::<String, String>(topic).group_by_key().count_with(topic);
        counts.to_stream().to(format!("{topic}-counts").as_str());
    }
    builder.build().unwrap()
}

/// Counts clicks in windows of `size` minutes, and optionally suppresses the counts until their windows close.
fn windows(size: u64, is_suppressed: bool) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let clicks = builder.stream::<String, String>("manifest-clicks").group_by_key();
    let counts = clicks.windowed_by(TimeWindows::of(minutes(size))).count_with("counts");
    if is_suppressed {
        let _ = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()).named("final"));
    }
    builder.build().unwrap()
}

#[test]
fn the_manifest_rejects_another_window_size_and_the_loss_of_pending_results() {
    let server = KafkaServer::shared().unwrap();
    let (observer, runtime) = (server.observer().unwrap(), Runtime::new().unwrap());
    observer.create_topic("manifest-clicks", 2).unwrap();
    observer
        .produce("manifest-clicks", &[NewRecord::new("ann", "x")])
        .unwrap();
    for (id, protocol) in [
        ("manifest-streams", GroupProtocol::Streams),
        ("manifest-classic", GroupProtocol::Classic),
    ] {
        let dir = tempdir().unwrap();
        let run = |topology, is_finished: bool| {
            runtime.block_on(async {
                let app = app(id, server.bootstrap(), &dir).group_protocol(protocol);
                let app = app.start(topology).await?;
                app.until_caught_up(TIMEOUT).await?;
                if is_finished {
                    app.finish(TIMEOUT).await?;
                }
                app.close(CloseOptions::default()).await
            })
        };
        let dry_run = |topology| {
            let app = app(id, server.bootstrap(), &dir).group_protocol(protocol);
            runtime.block_on(app.dry_run(topology)).unwrap()
        };
        let plan = dry_run(windows(1, true)).to_string();
        assert!(plan.contains(&format!("{id}-counts-changelog: 2 partitions")), "{plan}");
        assert!(!observer.topics().unwrap().iter().any(|topic| topic.starts_with(id)));
        run(windows(1, true), false).unwrap();
        for (topology, part) in [(windows(2, true), "window size"), (windows(1, false), "1 are pending")] {
            let plan = dry_run(topology.clone());
            assert!(plan.rejections().iter().any(|e| e.message().contains(part)), "{plan}");
            let error = run(topology, false).unwrap_err();
            assert!(error.message().contains(part), "{error}");
        }
        run(windows(1, true), true).unwrap();
        run(windows(1, false), false).unwrap();
        let manifests = observer.read_committed(&format!("{id}-millstream-manifest"));
        assert_eq!(manifests.unwrap().len(), 2);
    }
}

#[test]
fn a_version_with_reordered_subtopologies_counts_nothing_twice_in_a_classic_group() {
    let server = KafkaServer::shared().unwrap();
    let (observer, runtime) = (server.observer().unwrap(), Runtime::new().unwrap());
    observer
        .create_topics(&["orders", "orders-counts", "visits", "visits-counts"], PARTITIONS)
        .unwrap();
    let record = |n: u64| NewRecord::new(format!("key-{}", n % KEYS), "x");
    let feeder = Feeder::start(server.observer().unwrap(), &["orders", "visits"], record);
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let start = |dir: usize, topics| {
        let app = app("shop", server.bootstrap(), &dirs[dir]).group_protocol(GroupProtocol::Classic);
        runtime.block_on(app.record_cache_bytes(0).start(counts_of(topics)))
    };
    let old = start(0, ["orders", "visits"]).unwrap();
    wait_for_commit(&old);

    let rejected = start(1, ["visits", "orders"]).and_then(|new| {
        until("the new version fails or gets a task", || {
            new.error().is_some() || new.metrics().tasks_restored > 0
        });
        runtime.block_on(new.close(CloseOptions::default()))
    });
    assert_eq!(rejected.unwrap_err().kind(), ErrorKind::TopologyChanged);
    wait_for_commit(&old);

    // The new version reuses the static membership and the state directory of the old version.
    runtime
        .block_on(old.close(CloseOptions::default().remain_in_group()))
        .unwrap();
    let new = start(0, ["visits", "orders"]).unwrap();
    wait_for_commit(&new);
    let records = feeder.stop();
    runtime.block_on(new.until_caught_up(TIMEOUT)).unwrap();
    runtime.block_on(new.close(CloseOptions::default())).unwrap();
    for topic in ["orders-counts", "visits-counts"] {
        let results = observer.read_committed(topic).unwrap();
        assert_eq!(results.len() as u64, records, "{topic}");
        let mut counts = BTreeMap::<&str, i64>::new();
        for result in &results {
            let count = counts.entry(result.key_text()).or_default();
            *count += 1;
            assert_eq!(result.value.as_deref(), Some(&count.to_be_bytes()[..]), "{topic}");
        }
    }
}

#[test]
fn an_exact_topology_with_default_settings_counts_a_backlog_across_a_restart() {
    let server = KafkaServer::shared().unwrap();
    let (observer, runtime) = (server.observer().unwrap(), Runtime::new().unwrap());
    observer
        .create_topics(&["exact-payments", "exact-sales"], PARTITIONS)
        .unwrap();
    let builder = StreamsBuilder::exact();
    builder
        .stream::<String, String>("exact-payments")
        .group_by(|_, merchant| merchant.clone())
        .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)))
        .count()
        .to_stream()
        .map(|key, count| (format!("{} {}", key.key, key.window.start), count.unwrap().to_string()))
        .to("exact-sales");
    let topology = builder.build().unwrap();
    let mut expected = BTreeMap::<String, u64>::new();
    for numbers in [0..1_000, 1_000..2_000] {
        // Five cards leave some partitions empty.
        let payments = Vec::from_iter(numbers.map(|n: i64| {
            let (merchant, time) = (format!("merchant-{}", n % 7), 1_700_000_000_000 + n * 1_000);
            *expected
                .entry(format!("{merchant} {}", time - time % 60_000))
                .or_default() += 1;
            NewRecord::new(format!("card-{}", n % 5), merchant).at_ms(time)
        }));
        observer.produce("exact-payments", &payments).unwrap();
        let dir = tempdir().unwrap();
        let app = KafkaStreams::builder("exact").bootstrap_servers(server.bootstrap());
        let app = runtime
            .block_on(app.state_dir(dir.path()).start(topology.clone()))
            .unwrap();
        runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
    }
    let sales = observer.read_committed("exact-sales").unwrap();
    let sales = sales
        .iter()
        .map(|sale| (sale.key_text().to_owned(), sale.value_text().parse().unwrap()));
    assert_eq!(BTreeMap::from_iter(sales), expected);
}

mod extended {
    use super::*;

    fn payment(id: u64) -> NewRecord {
        let payment = Payment {
            id,
            cents: 100 + id % 1_500,
            country: "AT".into(),
            device: format!("device-{}", id % 400),
        };
        NewRecord::new(format!("card-{}", id % KEYS), serde_json::to_vec(&payment).unwrap())
    }

    #[test]
    fn every_payment_is_decided_once_through_a_rolling_broker_restart_and_a_rolling_deployment() {
        let mut server = KafkaServer::start(3).unwrap();
        let (observer, runtime) = (server.observer().unwrap(), Runtime::new().unwrap());
        observer
            .create_topics(&[PAYMENTS, CUSTOMERS, CHARGEBACKS, DECISIONS], PARTITIONS)
            .unwrap();
        let feeder = Feeder::start(server.observer().unwrap(), &[PAYMENTS], payment);
        let bootstrap = server.bootstrap().to_owned();
        let start = |dir: &TempDir| {
            let app = app(decisions::APPLICATION, &bootstrap, dir);
            runtime.block_on(app.start(decisions::topology().unwrap())).unwrap()
        };
        let close = |app: KafkaStreams| {
            runtime
                .block_on(app.close(CloseOptions::default().timeout(TIMEOUT)))
                .unwrap()
        };
        let dirs = [(); 4].map(|()| tempdir().unwrap());
        let mut apps: Vec<KafkaStreams> = dirs[..3].iter().map(start).collect();
        apps.iter().for_each(wait_for_commit);

        for broker in 0..3 {
            server.stop_broker(broker).unwrap();
            apps.iter().for_each(wait_for_commit);
            server.start_broker(broker).unwrap();
            until("all replicas are in sync", || observer.all_in_sync(3).unwrap_or(false));
        }
        // Two instances keep their state directory; the third starts on an empty one.
        for dir in [&dirs[0], &dirs[1], &dirs[3]] {
            close(apps.remove(0));
            apps.push(start(dir));
            apps.iter().for_each(wait_for_commit);
        }

        let payments = feeder.stop();
        runtime.block_on(apps[0].until_caught_up(TIMEOUT)).unwrap();
        apps.into_iter().for_each(close);
        assert_eq!(observer.read_committed(PAYMENTS).unwrap().len() as u64, payments);
        let mut times_decided: BTreeMap<u64, u32> = (0..payments).map(|id| (id, 0)).collect();
        for decision in observer.read_committed(DECISIONS).unwrap() {
            *times_decided
                .get_mut(&decision.key_text().parse::<u64>().unwrap())
                .unwrap() += 1;
        }
        times_decided.retain(|_, times| *times != 1);
        assert_eq!(times_decided, BTreeMap::new(), "of {payments} payments");
    }
}
