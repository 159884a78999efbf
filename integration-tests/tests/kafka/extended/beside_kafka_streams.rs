//! Migration between Kafka Streams and Millstream. In a shared classic group each leads in turn, and the counts stay
//! exact. Each can also join a streams group that the other created.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use millstream::prelude::*;
use millstream::{CloseOptions, KafkaStreams, ProcessingGuarantee};
use millstream_integration_tests::app::{AppOptions, AppProcess};
use millstream_integration_tests::fold::{self, PerKey};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer, ServerConfig, Signal, send_signal};
use millstream_test_broker::kafka_streams_libs;

use crate::support::{TIMEOUT, counting_app, until};

const PARTITIONS: i32 = 4;

/// An instance of the application on Kafka Streams.
struct Java {
    process: Child,
    tasks: Arc<AtomicUsize>,
}

impl Java {
    /// `does` is "counts" or "joins".
    fn start(does: &str, bootstrap: &str, application_id: &str, dir: &Path) -> Self {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java/Application.java");
        let libs = kafka_streams_libs().unwrap().join("*");
        let mut process = Command::new("java")
            .args(["-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"])
            .arg(libs)
            .arg(source)
            .args([does, bootstrap, application_id])
            .arg(dir)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let tasks = Arc::new(AtomicUsize::new(0));
        let (said, output) = (tasks.clone(), BufReader::new(process.stdout.take().unwrap()));
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                said.store(line.parse().unwrap_or(0), SeqCst);
            }
        });
        Self { process, tasks }
    }

    fn stop(mut self) {
        send_signal(self.process.id(), Signal::Terminate).unwrap();
        self.process.wait().unwrap();
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        // The process has already exited unless the scenario failed.
        self.process.kill().ok();
    }
}

fn feed(observer: &Observer, sent: &mut usize) {
    let records = (*sent..*sent + 100).map(|i| NewRecord::new(format!("k{}", i % 37), "v"));
    observer.produce("in", &records.collect::<Vec<_>>()).unwrap();
    *sent += 100;
}

/// Produces records until `reached` holds.
fn feed_until(what: &str, observer: &Observer, sent: &mut usize, reached: impl Fn() -> bool) {
    let start = Instant::now();
    while !reached() {
        assert!(start.elapsed() < TIMEOUT, "{what}");
        feed(observer, sent);
        thread::sleep(Duration::from_millis(100));
    }
}

fn counts(observer: &Observer) -> PerKey {
    let mut counts = PerKey::new();
    for record in observer.read_committed("out").unwrap() {
        let value: [u8; 8] = record.value.as_deref().unwrap().try_into().unwrap();
        let key = record.key_text().to_owned();
        counts.entry(key).or_default().push(i64::from_be_bytes(value));
    }
    counts
}

#[test]
fn migration_and_rollback_keep_exact_counts() {
    let server = KafkaServer::start_with(&ServerConfig::new(1).version("3.9.1".parse().unwrap())).unwrap();
    let observer = server.observer().unwrap();
    for topic in ["in", "out"] {
        observer.create_topic(topic, PARTITIONS).unwrap();
    }
    let root = tempfile::tempdir().unwrap();
    let [java_state, rust_state] = ["java", "rust"].map(|name| root.path().join(name));
    let mut sent = 0;
    let whole = PARTITIONS as usize;

    let start_java = || Java::start("counts", server.bootstrap(), "beside", &java_state);
    let java = start_java();
    feed_until("Kafka Streams has all tasks", &observer, &mut sent, || {
        java.tasks.load(SeqCst) == whole
    });
    let options = AppOptions {
        access: server.access().clone(),
        application_id: "beside".into(),
        state_dir: rust_state,
        exactly_once: true,
        input: "in".into(),
        output: "out".into(),
        state_memory_bytes: 64 << 20,
        arguments: [
            "--classic-group",
            "--join-kafka-streams",
            "--session-timeout-ms",
            "6000",
        ]
        .map(str::to_owned)
        .into(),
        ..AppOptions::default()
    };
    let binary = &counting_app();
    let rust = AppProcess::start(binary, &options, &root.path().join("rust.log")).unwrap();
    feed_until("both have tasks", &observer, &mut sent, || {
        java.tasks.load(SeqCst) == whole / 2 && rust.first_running().is_some()
    });
    java.stop();
    // Millstream becomes the leader once the session of the Java instance has expired.
    for _ in 0..80 {
        feed(&observer, &mut sent);
        thread::sleep(Duration::from_millis(100));
    }
    let java = start_java();
    feed_until("Kafka Streams follows", &observer, &mut sent, || {
        java.tasks.load(SeqCst) == whole / 2
    });

    let input = observer.read_committed("in").unwrap();
    let expected = fold::running_counts(input.iter().map(|record| record.key_text()));
    observer.read_until("out", TIMEOUT, |all| all.len() >= sent).unwrap();
    let compared = fold::compare(&expected, &counts(&observer));
    assert!(
        compared.is_ok(),
        "{:?}",
        compared.err().map(|e| e.into_iter().take(5).collect::<Vec<_>>())
    );
    java.stop();
    assert!(rust.stop(Duration::from_secs(20)).unwrap(), "it did not stop in order");
}

/// The same joins as in `Application.java`.
fn joins() -> Topology {
    let builder = StreamsBuilder::new();
    let table = |name: &str| builder.table_with::<String, String>(name, Materialized::named(format!("{name}-rows")));
    let both = |left: &String, right: &String| format!("{left}|{right}");
    let prices = table("prices");
    let names = table("names");
    let priced = prices
        .join(&names, both)
        .to_stream()
        .map_values(|value| value.clone().unwrap_or_default());
    let orders = builder.stream::<String, String>("orders");
    let addressed = orders.join(&table("addresses"), both);
    let clicks = builder.stream::<String, String>("clicks");
    let views = builder.stream::<String, String>("views");
    let windows = JoinWindows::of(Duration::from_secs(5)).grace(Duration::from_secs(5));
    let pairs = clicks.join_stream(&views, both, windows);
    priced.merge(&addressed).merge(&pairs).to("joined");
    builder.build().unwrap()
}

async fn start_rust(server: &KafkaServer, application_id: &str, dir: &Path) -> KafkaStreams {
    let app = server.access().application(application_id);
    app.processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .record_cache_bytes(0)
        .state_dir(dir)
        .start(joins())
        .await
        .unwrap()
}

/// Joins a record with one that was written before, and waits for the result.
fn joined(observer: &Observer, topic: &str, key: &str, value: &str, expected: &str) {
    observer.produce(topic, &[NewRecord::new(key, value)]).unwrap();
    until(&format!("{expected} is joined"), || {
        let results = observer.read_committed("joined").unwrap();
        results.iter().any(|record| record.value_text() == expected)
    });
}

#[test]
fn streams_group_with_several_joins_accepts_either_library_second() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    for topic in ["prices", "names", "orders", "addresses", "clicks", "views", "joined"] {
        observer.create_topic(topic, 2).unwrap();
    }
    let (root, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let start_rust = |id: &str| runtime.block_on(start_rust(&server, id, &root.path().join("rust")));
    let stop_rust = |app: KafkaStreams| runtime.block_on(app.close(CloseOptions::default())).unwrap();
    let start_java = |id: &str| Java::start("joins", server.bootstrap(), id, &root.path().join("java"));
    let has_tasks = |java: &Java| until("Kafka Streams has tasks", || java.tasks.load(SeqCst) >= 2);

    let java = start_java("first-java");
    has_tasks(&java);
    observer.produce("names", &[NewRecord::new("tea", "Tea")]).unwrap();
    joined(&observer, "prices", "tea", "3", "3|Tea");
    java.stop();
    let rust = start_rust("first-java");
    joined(&observer, "prices", "tea", "4", "4|Tea");
    stop_rust(rust);

    let rust = start_rust("first-rust");
    observer.produce("addresses", &[NewRecord::new("ann", "Bern")]).unwrap();
    joined(&observer, "orders", "ann", "tea", "tea|Bern");
    stop_rust(rust);
    let java = start_java("first-rust");
    has_tasks(&java);
    joined(&observer, "orders", "ann", "milk", "milk|Bern");
    java.stop();
}
