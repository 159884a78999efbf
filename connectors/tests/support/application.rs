//! Runs an adapter in an application on the in-process cluster, and checks all log output for leaked secrets.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use millstream::client::ReceivedRecord;
use millstream::cluster::memory::{MemoryClusterConfig, SystemClock};
use millstream::prelude::*;
use tempfile::TempDir;
use tracing_subscriber::filter::LevelFilter;

use super::SECRET;

pub(crate) const TOPIC: &str = "in";
pub(crate) const DLQ: &str = "dead";
/// The `max.message.bytes` of [`TOPIC`].
pub(crate) const MAX_BYTES: usize = 20_000;

static LOG_LINES: AtomicUsize = AtomicUsize::new(0);
static LEAKS: Mutex<Vec<String>> = Mutex::new(Vec::new());
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct SecretDetector;

impl std::io::Write for SecretDetector {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let (text, as_numbers) = (String::from_utf8_lossy(line), format!("{:?}", SECRET.as_bytes()));
        if text.contains("WARN") {
            WARNINGS.lock().unwrap().push(text.to_string());
        }
        if text.contains(SECRET) || text.contains(as_numbers.trim_matches(['[', ']'])) {
            LEAKS.lock().unwrap().push(text.into_owned());
        }
        LOG_LINES.fetch_add(1, Relaxed);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(crate) struct Application {
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Application {
    pub(crate) fn new() -> Self {
        Self::with_partitions(1)
    }

    pub(crate) fn with_partitions(partitions: i32) -> Self {
        let log = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE);
        let _ = log.with_writer(|| SecretDetector).try_init();
        let config = MemoryClusterConfig {
            heartbeat_interval_ms: 50,
            ..MemoryClusterConfig::default()
        };
        let cluster = MemoryCluster::with(config, Arc::new(SystemClock::new()));
        let limits = [
            ("max.message.bytes", &*MAX_BYTES.to_string()),
            ("retention.ms", "3600000"),
        ];
        cluster.create_topic(TOPIC, partitions, &limits).unwrap();
        cluster.create_topics(&[DLQ], 1).unwrap();
        let dir = TempDir::new().unwrap();
        Self { cluster, dir }
    }

    pub(crate) fn builder(&self) -> KafkaStreamsBuilder {
        KafkaStreams::builder("app")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(self.dir.path())
            .commit_interval(millis(20))
    }

    /// Skips the records that a sink rejects, and writes them to [`DLQ`].
    pub(crate) fn lenient_builder(&self) -> KafkaStreamsBuilder {
        self.builder().handlers(Handlers {
            production: Arc::new(LogAndContinue),
            dead_letter_topic: Some(DLQ.into()),
            ..Handlers::default()
        })
    }

    pub(crate) async fn start(&self, builder: KafkaStreamsBuilder) -> millstream::Result<KafkaStreams> {
        let topology = StreamsBuilder::like_kafka_streams();
        topology.stream::<String, Option<String>>(TOPIC).for_each(|_, _| {});
        builder.start_on(self.cluster.clone(), topology.build().unwrap()).await
    }

    /// Runs an instance until it has caught up.
    pub(crate) async fn run(&self, builder: KafkaStreamsBuilder) {
        let app = self.start(builder).await.unwrap();
        app.until_caught_up(seconds(60)).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        assert!(LOG_LINES.load(Relaxed) > 0, "no log output was checked for secrets");
        assert_no_secret("");
    }

    pub(crate) async fn assert_start_fails(&self, builder: KafkaStreamsBuilder, text: &str) {
        let Err(error) = self.start(builder).await else {
            panic!("expected start-up to fail with `{text}`");
        };
        assert_error(&error, text);
    }

    pub(crate) async fn assert_stops(&self, builder: KafkaStreamsBuilder, text: &str) {
        let (app, start) = (self.start(builder).await.unwrap(), Instant::now());
        while app.error().is_none() {
            assert!(start.elapsed() < seconds(60), "timed out waiting for error `{text}`");
            tokio::time::sleep(millis(20)).await;
        }
        assert_error(&app.until_stopped().await.unwrap_err(), text);
    }

    pub(crate) fn write(&self, records: &[(&str, &str)]) {
        let records = records.iter().copied();
        self.cluster.write(TOPIC, StringSerde, StringSerde, records).unwrap();
    }

    /// Writes a record, and waits until the instance has published it.
    pub(crate) async fn publish(&self, instance: &KafkaStreams, key: &str, value: &str) {
        self.write(&[(key, value)]);
        instance.until_caught_up(seconds(60)).await.unwrap();
    }

    /// Writes the record `{"n":N}` with the key N for each number.
    pub(crate) fn write_numbers(&self, numbers: std::ops::Range<u64>) {
        let records = numbers.map(|n| (n.to_string(), format!(r#"{{"n":{n}}}"#)));
        self.cluster.write(TOPIC, StringSerde, StringSerde, records).unwrap();
    }

    pub(crate) fn values(&self) -> Vec<String> {
        let records = self.cluster.read(TOPIC, StringSerde, StringSerde).unwrap();
        records.into_iter().map(|(_, value)| value).collect()
    }

    #[track_caller]
    pub(crate) fn assert_dead_letters(&self, reasons: &[&str]) {
        let (bytes, mut found) = (|| OptionSerde::new(BytesSerde), Vec::new());
        let each = |record: ReceivedRecord<_, _>| {
            let reasons = record
                .headers
                .into_iter()
                .filter(|(name, _)| name == "__streams.errors.message");
            found.extend(reasons.map(|(_, reason)| String::from_utf8(reason.unwrap()).unwrap()));
        };
        let reader = self.cluster.reader(DLQ, bytes(), bytes(), StartOffset::Earliest);
        reader.unwrap().read_to_end(each).unwrap();
        let has = |reason: &&str| found.iter().any(|message| message.contains(reason));
        assert!(found.len() == reasons.len() && reasons.iter().all(has), "{found:#?}");
        assert_no_secret(&found.concat());
    }
}

/// Returns whether any test of this process has logged a warning with all these texts.
pub(crate) fn has_warned(texts: &[&str]) -> bool {
    WARNINGS
        .lock()
        .unwrap()
        .iter()
        .any(|line| texts.iter().all(|text| line.contains(text)))
}

fn assert_error(error: &millstream::Error, text: &str) {
    let output = format!("{error} {error:?}");
    assert!(output.contains(text), "{error} lacks `{text}`");
    assert_no_secret(&output);
}

fn assert_no_secret(text: &str) {
    assert!(!text.contains(SECRET), "{text}");
    let leaks = LEAKS.lock().unwrap().clone();
    assert!(leaks.is_empty(), "{leaks:#?}");
}
