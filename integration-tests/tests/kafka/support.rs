//! Shared test helpers: polling, unique names, and building applications and reading their results.
use std::{
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use clap::Parser;
use millstream::{
    Client,
    internal::cluster::{Producer, ProducerRecord, Sent, Step, TopicHandle, Waker},
    prelude::*,
};
use millstream_cli::{Arguments, Exit, Failure, Terminal};
use millstream_integration_tests::kafka::{Access, KafkaServer, Observer, kafka_libs};
use millstream_simulation::fold::PerKey;

/// The timeout of every wait. Keep it well below five minutes, after which clients refresh their metadata anyway.
/// Otherwise a client that fails to request a refresh would pass.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the connection settings that `client` supports.
pub(crate) fn access_for(client: Client, server: &KafkaServer) -> Access {
    match client {
        // Tests build librdkafka without TLS, which takes minutes to compile.
        Client::Rdkafka => Access::plain(server.bootstrap()),
        _ => server.access().clone(),
    }
}

/// Calls `poll` until it returns a value. The pause between calls grows, because some callers read whole topics.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out waiting: {what}");
        std::thread::sleep((start.elapsed() / 20).clamp(Duration::from_millis(1), Duration::from_millis(50)));
    }
}

#[track_caller]
pub(crate) fn until(what: &str, mut done: impl FnMut() -> bool) {
    wait_for(what, || done().then_some(()));
}

/// Returns a name that no other test or earlier run has used.
pub(crate) fn unique(name: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis();
    format!("{name}-{now}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Returns the path of `counting-app`. For the extended tests, `cargo xtask test --all` selects an optimised build.
pub(crate) fn counting_app() -> PathBuf {
    std::env::var_os("MILLSTREAM_TEST_APP").map_or(env!("CARGO_BIN_EXE_counting-app").into(), PathBuf::from)
}

/// Returns a builder for an exactly-once application.
pub(crate) fn exactly_once(access: &Access, id: &str, state_dir: &Path) -> KafkaStreamsBuilder {
    access
        .application(id)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(state_dir)
}

/// Counts the records of each key in the store `counts`.
pub(crate) fn count_by_key(input: &str, output: &str) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let records = builder.stream::<String, String>(input).group_by_key();
    records.count_with("counts").to_stream().to(output);
    builder.build().unwrap()
}

pub(crate) fn committed_counts(observer: &Observer, topic: &str) -> PerKey {
    let mut counts = PerKey::new();
    for record in observer.read_committed(topic).unwrap() {
        let count = i64::from_be_bytes(record.value.as_deref().unwrap().try_into().unwrap());
        counts.entry(record.key_text().to_owned()).or_default().push(count);
    }
    counts
}

/// Runs the command-line tool, and returns its result and output.
pub(crate) fn command(access: &Access, arguments: &[&str]) -> (Result<Exit, Failure>, String) {
    let mut words = vec!["millstream".to_owned()];
    words.extend(access.arguments());
    words.extend(arguments.iter().map(|argument| (*argument).to_owned()));
    let (parsed, mut out) = (Arguments::try_parse_from(words).unwrap(), Vec::new());
    let outcome = parsed.run(&mut Terminal::unattended(&mut out, parsed.json));
    (outcome, String::from_utf8(out).unwrap())
}

/// Runs one of Kafka's command-line tools, by the name of its class.
pub(crate) fn kafka_tool(server: &KafkaServer, class: &str, arguments: &[&str]) {
    let status = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-cp"])
        .arg(kafka_libs().unwrap().join("*"))
        .arg(format!("org.apache.kafka.tools.{class}"))
        .args(["--bootstrap-server", server.bootstrap()])
        .args(arguments)
        .status();
    assert!(status.unwrap().success(), "{class} {arguments:?}");
}

/// A child process that gets SIGKILL when it is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Polls a step of a producer until it is done.
#[track_caller]
pub(crate) fn done<T>(mut step: impl FnMut() -> Step<T>) -> T {
    wait_for("the step is done", || match step() {
        Step::Done(value) => Some(value),
        Step::Pending => None,
    })
}

/// Queues a record with a fixed key and timestamp.
pub(crate) fn send(producer: &mut dyn Producer, topic: TopicHandle, partition: i32, value: &str) {
    let record = ProducerRecord::new(topic, partition, Some(b"k"), Some(value.as_bytes())).with_timestamp(1_000);
    assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
}

#[derive(Default)]
pub(crate) struct WakeCounter(pub(crate) AtomicU32);
impl Waker for WakeCounter {
    fn wake(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) fn waker() -> Arc<WakeCounter> {
    Arc::default()
}

/// Starts to capture the warnings of this process. Returns a function that searches them for a text.
pub(crate) fn capture_warnings() -> impl Fn(&str) -> bool {
    static LOG: std::sync::OnceLock<std::path::PathBuf> = std::sync::OnceLock::new();
    let path = LOG.get_or_init(|| {
        let path =
            std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("warnings-{}.log", std::process::id()));
        let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
        warnings.with_writer(std::fs::File::create(&path).unwrap()).init();
        path
    });
    move |text| std::fs::read_to_string(path).unwrap().contains(text)
}
