//! Tests migration between Kafka Streams and Millstream. In a shared classic group, the two libraries take turns as the
//! leader, and the counts must stay exact. Each library must also be able to join a streams group of the other.

mod round_trip;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use millstream::prelude::*;
use millstream::{CloseOptions, KafkaStreams};
use millstream_integration_tests::app::{AppOptions, AppProcess};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer, ServerConfig, Signal, send_signal};
use millstream_simulation::fold;
use millstream_test_broker::kafka_streams_libs;

use crate::support::{Process, TIMEOUT, committed_counts, counting_app, exactly_once, until};

const PARTITIONS: i32 = 4;

/// An instance of the application on Kafka Streams.
struct Java {
    process: Process,
    tasks: Arc<AtomicUsize>,
}

impl Java {
    /// Starts `Application.java`. `topology` is "counts", "joins", "finals" or "shop".
    fn start(topology: &str, bootstrap: &str, application_id: &str, dir: &Path) -> Self {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java/Application.java");
        let libs = kafka_streams_libs().unwrap().join("*");
        let mut process = Command::new("java")
            .args(["-Xmx256m", "--enable-native-access=ALL-UNNAMED"])
            .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"])
            .arg(libs)
            .arg(source)
            .args([topology, bootstrap, application_id])
            .arg(dir)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let tasks = Arc::new(AtomicUsize::new(0));
        let (reported_tasks, output) = (tasks.clone(), BufReader::new(process.stdout.take().unwrap()));
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                reported_tasks.store(line.parse().unwrap_or(0), SeqCst);
            }
        });
        Self {
            process: Process(process),
            tasks,
        }
    }

    fn stop(mut self) {
        send_signal(self.process.0.id(), Signal::Terminate).unwrap();
        self.process.0.wait().unwrap();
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

#[test]
fn migration_and_rollback_keep_exact_counts() {
    let server = KafkaServer::start_with(&ServerConfig::new(1).version("3.9.1".parse().unwrap())).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], PARTITIONS).unwrap();
    let root = tempfile::tempdir().unwrap();
    let [java_state, rust_state] = ["java", "rust"].map(|name| root.path().join(name));
    let mut sent = 0;
    let all_tasks = PARTITIONS as usize;

    let start_java = || Java::start("counts", server.bootstrap(), "beside", &java_state);
    let java = start_java();
    feed_until("Kafka Streams has all tasks", &observer, &mut sent, || {
        java.tasks.load(SeqCst) == all_tasks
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
        java.tasks.load(SeqCst) == all_tasks / 2 && rust.first_running().is_some()
    });
    java.stop();
    // Millstream becomes the leader once the session of the Java instance has expired.
    for _ in 0..80 {
        feed(&observer, &mut sent);
        thread::sleep(Duration::from_millis(100));
    }
    let java = start_java();
    feed_until("Kafka Streams follows", &observer, &mut sent, || {
        java.tasks.load(SeqCst) == all_tasks / 2
    });

    let input = observer.read_committed("in").unwrap();
    let expected = fold::running_counts(input.iter().map(|record| record.key_text()));
    observer.read_until("out", TIMEOUT, |all| all.len() >= sent).unwrap();
    let compared = fold::compare(&expected, &committed_counts(&observer, "out"));
    assert!(
        compared.is_ok(),
        "{:?}",
        compared.err().map(|e| e.into_iter().take(5).collect::<Vec<_>>())
    );
    java.stop();
    assert!(
        rust.stop(Duration::from_secs(20)).unwrap(),
        "unclean Millstream shutdown"
    );
}

/// The same joins as in `Application.java`.
fn joins() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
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

async fn start_rust(server: &KafkaServer, application_id: &str, dir: &Path, topology: Topology) -> KafkaStreams {
    let app = exactly_once(server.access(), application_id, dir).record_cache_bytes(0);
    app.start(topology).await.unwrap()
}

/// Writes a record that joins with an earlier one, and waits for the result.
fn produce_and_await_join(observer: &Observer, topic: &str, key: &str, value: &str, expected: &str) {
    observer.produce(topic, &[NewRecord::new(key, value)]).unwrap();
    until(&format!("{expected} is joined"), || {
        let results = observer.read_committed("joined").unwrap();
        results.iter().any(|record| record.value_text() == expected)
    });
}

#[test]
fn either_library_can_take_over_a_streams_group_with_several_joins() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    observer
        .create_topics(
            &["prices", "names", "orders", "addresses", "clicks", "views", "joined"],
            2,
        )
        .unwrap();
    let (root, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let start_rust = |id: &str| runtime.block_on(start_rust(&server, id, &root.path().join("rust"), joins()));
    let stop_rust = |app: KafkaStreams| runtime.block_on(app.close(CloseOptions::default())).unwrap();
    let start_java = |id: &str| Java::start("joins", server.bootstrap(), id, &root.path().join("java"));
    let has_tasks = |java: &Java| until("Kafka Streams has tasks", || java.tasks.load(SeqCst) >= 2);

    let java = start_java("first-java");
    has_tasks(&java);
    observer.produce("names", &[NewRecord::new("tea", "Tea")]).unwrap();
    produce_and_await_join(&observer, "prices", "tea", "3", "3|Tea");
    java.stop();
    let rust = start_rust("first-java");
    produce_and_await_join(&observer, "prices", "tea", "4", "4|Tea");
    stop_rust(rust);

    let rust = start_rust("first-rust");
    observer.produce("addresses", &[NewRecord::new("ann", "Bern")]).unwrap();
    produce_and_await_join(&observer, "orders", "ann", "tea", "tea|Bern");
    stop_rust(rust);
    let java = start_java("first-rust");
    has_tasks(&java);
    produce_and_await_join(&observer, "orders", "ann", "milk", "milk|Bern");
    java.stop();
}

/// Returns twelve input topics for one task. Kafka Streams merges the entries of their offset metadata. If the entry
/// names contained data, they would differ by topic, and the merged metadata would exceed the broker's size limit.
fn sales_topics() -> Vec<String> {
    (0..12).map(|n| format!("sales-{n}")).collect()
}

/// Builds the "finals" topology of `Application.java`. It uses every kind of store that saves a clock in its changelog.
fn finals() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let sales = builder.stream::<String, String>(Consumed::topics(sales_topics()));
    let publish = |name: &'static str, counts: KTable<Windowed<String>, i64>| {
        let result = move |window: &Windowed<String>, count: &Option<i64>| {
            (window.key.clone(), format!("{name} {}", count.unwrap_or(0)))
        };
        counts.to_stream().map(result).to("finals");
    };
    let by_minute = || sales.group_by_key().windowed_by(TimeWindows::of(minutes(1)));
    let kept = Materialized::named("closed").retention(hours(1));
    publish("closed", by_minute().emit(EmitStrategy::OnWindowClose).count_with(kept));
    let until_closed = Suppressed::until_window_closes(BufferConfig::unbounded());
    publish(
        "held",
        by_minute().count_with("counts").suppress(until_closed.named("held")),
    );
    let sessions = sales.group_by_key().windowed_by(SessionWindows::of(seconds(10)));
    publish(
        "session",
        sessions.emit(EmitStrategy::OnWindowClose).count_with("sessions"),
    );
    let refunds = builder.stream::<String, String>("refunds");
    let joined = |_: &String, _: &String| "refund 1".to_owned();
    sales
        .join_stream(&refunds, joined, JoinWindows::of(minutes(10)))
        .to("finals");
    builder.build().unwrap()
}

#[test]
fn a_rollback_to_kafka_streams_keeps_the_state() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    for topic in sales_topics().iter().map(String::as_str).chain(["refunds", "finals"]) {
        observer.create_topic(topic, 1).unwrap();
    }
    let (root, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let origin = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed() / 60 * 60 - 3600;
    let write = |topic: &str, key: &str, second: i64| {
        let record = NewRecord::new(key, "v").at_ms((origin + second) * 1000);
        observer.produce(topic, &[record]).unwrap();
    };
    let run_rust = |dir: &str| {
        runtime.block_on(async {
            let app = start_rust(&server, "back", &root.path().join(dir), finals()).await;
            app.until_caught_up(TIMEOUT).await.unwrap();
            app.close(CloseOptions::default()).await.unwrap();
        });
    };
    let results = || {
        let all = observer.read_committed("finals").unwrap();
        let mut all: Vec<_> = all
            .iter()
            .map(|r| format!("{} {}", r.key_text(), r.value_text()))
            .collect();
        all.sort();
        all
    };
    sales_topics().iter().for_each(|topic| write(topic, "ann", 1));
    write("sales-0", "ben", 61);
    run_rust("first");

    // Each library starts without local state, closes the window that the other has opened, and opens the next.
    write("sales-1", "ben", 62);
    write("refunds", "ben", 63);
    write("sales-2", "cat", 121);
    let java = Java::start("finals", server.bootstrap(), "back", &root.path().join("java"));
    until("Kafka Streams has committed", || {
        matches!(observer.committed("back", "sales-2").unwrap()[..], [Some((2, _))])
    });
    java.stop();
    let by_java = [
        "ann closed 12",
        "ann held 12",
        "ann session 12",
        "ben closed 2",
        "ben held 2",
        "ben refund 1",
        "ben refund 1",
        "ben session 2",
    ];
    assert_eq!(results(), by_java);

    write("sales-3", "ben", 64);
    write("sales-3", "dan", 181);
    run_rust("second");
    let mut expected = [
        &by_java[..],
        &["ben refund 1", "cat closed 1", "cat held 1", "cat session 1"],
    ]
    .concat();
    expected.sort_unstable();
    assert_eq!(results(), expected);
}
