//! Runs and checks two applications that count the same input, one with the native client and one with librdkafka.

use millstream::{Client, prelude::*};
use millstream_integration_tests::kafka::{NewRecord, Observer};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, committed_counts, until};

pub(crate) const PARTITIONS: i32 = 8;
pub(crate) const CLIENTS: [Client; 2] = [Client::Native, Client::Rdkafka];

#[track_caller]
pub(crate) fn wait_until_in_sync(observer: &Observer) {
    until("all replicas are in sync", || observer.all_in_sync(2).unwrap_or(false));
}

/// Writes `count` records to each partition. Each partition has one key.
pub(crate) fn write(observer: &Observer, topic: &str, count: i64) {
    let key_of = |partition| {
        let mut keys = (0..1_000).map(|n| format!("k{n}"));
        keys.find(|key| millstream::partition_of(key.as_bytes(), PARTITIONS) == partition)
    };
    let round = (0..PARTITIONS).map(|partition| NewRecord::new(key_of(partition).unwrap(), "x"));
    let records: Vec<_> = (0..count).flat_map(|_| round.clone()).collect();
    observer.produce(topic, &records).unwrap();
}

pub(crate) struct Counting {
    /// The output topic and the application of each client.
    pub(crate) apps: Vec<(String, KafkaStreams)>,
    observer: Observer,
    input: &'static str,
    /// The number of records per key that the applications must count.
    pub(crate) written: i64,
    runtime: Runtime,
    _state: TempDir,
}

impl Counting {
    /// Starts both applications. The observer connects to `bootstrap`. The applications do too, unless `configure`
    /// overrides that.
    pub(crate) fn start(
        bootstrap: &str,
        input: &'static str,
        reset: OffsetReset,
        configure: impl Fn(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
    ) -> Self {
        if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
            let _ = tracing_subscriber::fmt().with_env_filter(filter).try_init();
        }
        let observer = Observer::new(bootstrap).unwrap();
        let (runtime, state) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
        let apps = CLIENTS.map(|client| {
            let name = format!("{input}-{client:?}");
            if observer.partitions(&name).unwrap() == 0 {
                observer.create_topic(&name, 1).unwrap();
            }
            let builder = StreamsBuilder::like_kafka_streams();
            let source = builder.stream(Consumed::<String, String>::topic(input).offset_reset(reset));
            let counts = source.group_by_key().count_with(Materialized::named("counts"));
            counts.to_stream().to(name.as_str());
            let app = KafkaStreams::builder(name.as_str())
                .bootstrap_servers(bootstrap)
                .client(client)
                .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
                .record_cache_bytes(0)
                .state_dir(state.path());
            let app = runtime.block_on(configure(app).start(builder.build().unwrap()));
            (name, app.unwrap())
        });
        Self {
            apps: apps.into(),
            observer,
            input,
            written: 0,
            runtime,
            _state: state,
        }
    }

    pub(crate) fn write(&mut self, count: i64) {
        write(&self.observer, self.input, count);
        self.written += count;
    }

    /// Writes more input and waits for its results.
    #[track_caller]
    pub(crate) fn count(&mut self, count: i64) {
        self.write(count);
        let expected = (self.written * i64::from(PARTITIONS)) as usize;
        for (output, app) in &self.apps {
            let enough = |results: &[_]| results.len() >= expected || app.state() == State::Error;
            let results = self.observer.read_until(output, TIMEOUT, enough).unwrap();
            let (error, stall) = (app.handle().liveness_failure(), app.stall());
            assert_eq!(results.len(), expected, "{output}: {error:?}, {stall:?}");
        }
    }

    /// Closes the applications and checks that each key was counted 1, 2, 3 ... up to the number of its records.
    #[track_caller]
    pub(crate) fn finish(self) {
        let expected: Vec<i64> = (1..=self.written).collect();
        for (output, app) in self.apps {
            self.runtime.block_on(app.handle().caught_up(TIMEOUT)).unwrap();
            self.runtime.block_on(app.close(CloseOptions::default())).unwrap();
            let counts = committed_counts(&self.observer, &output);
            assert_eq!(counts.len(), PARTITIONS as usize, "{output}");
            for (key, counts) in counts {
                assert_eq!(counts, expected, "{output}, key {key}");
            }
        }
    }
}
