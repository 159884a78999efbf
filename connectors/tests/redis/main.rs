//! The Redis adapters against `redis-server`.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod bad_input;
mod features;
#[macro_use]
#[path = "../harness/mod.rs"]
mod harness;
mod security;
mod server_states;
mod sinks;
mod source;
#[path = "../support/mod.rs"]
mod support;

use std::time::{Duration, Instant};

use millstream::connect::{ConnectError, Sink, SinkPartition, SinkWriter, Source};
use millstream::prelude::async_trait;
use millstream_connectors::Redis;
use millstream_test_broker::RedisServer;
use redis::aio::MultiplexedConnection;

use self::harness::{Server, SinkSystem, SourceSystem, number_of};

const BARE_BATCH: usize = 1000;

fn start() -> (RedisServer, String) {
    let server = RedisServer::start(&[]).unwrap();
    let url = format!("redis://127.0.0.1:{}", server.port());
    (server, url)
}

const KEYS: u8 = 0;
const HASHES: u8 = 1;
const STREAM: u8 = 2;

struct System<const KIND: u8>(RedisServer, String);

impl<const KIND: u8> System<KIND> {
    async fn client(&self) -> MultiplexedConnection {
        let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
        let client = redis::Client::open(self.1.as_str()).unwrap();
        client
            .get_multiplexed_async_connection_with_config(&config)
            .await
            .unwrap()
    }
}

impl<const KIND: u8> Server for System<KIND> {
    const IS_ORDERED: bool = KIND == STREAM;

    async fn start() -> Self {
        let (server, url) = start();
        server.cli("XGROUP CREATE s unused $ MKSTREAM").unwrap();
        Self(server, url)
    }

    fn url(&self) -> String {
        self.1.clone()
    }

    async fn restart(&mut self) {
        self.0.restart().unwrap();
    }
}

impl SourceSystem for System<STREAM> {
    fn source(url: String) -> impl Source {
        Redis::stream(url, "s")
    }

    async fn publish(&mut self, values: Vec<String>) {
        let commands: Vec<_> = values.iter().map(|v| format!("XADD s * key k value '{v}'")).collect();
        // A transaction needs only one fsync.
        self.0.cli(&format!("MULTI\n{}\nEXEC", commands.join("\n"))).unwrap();
    }

    async fn bare_read(&mut self, count: usize) -> Option<Duration> {
        type Entries = Vec<(String, Vec<Vec<u8>>)>;
        let mut client = self.client().await;
        let (start, mut last, mut read) = (Instant::now(), "0".to_owned(), 0);
        while read < count {
            let mut command = redis::cmd("XREAD");
            command.arg(("COUNT", BARE_BATCH, "STREAMS", "s", &last));
            let mut streams: Vec<(String, Entries)> = command.query_async(&mut client).await.unwrap();
            read += streams[0].1.len();
            last = streams[0].1.pop()?.0;
        }
        Some(start.elapsed())
    }
}

struct AnySink(Box<dyn Sink>);

#[async_trait]
impl Sink for AnySink {
    fn describe(&self) -> String {
        self.0.describe()
    }

    fn max_connections(&self) -> usize {
        self.0.max_connections()
    }

    async fn check(&self) -> Result<(), ConnectError> {
        self.0.check().await
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        self.0.open(partition).await
    }
}

impl<const KIND: u8> SinkSystem for System<KIND> {
    const IS_EXACTLY_ONCE: bool = true;

    fn sink(url: String) -> impl Sink {
        AnySink(match KIND {
            KEYS => Box::new(Redis::keys(url, "k:")),
            HASHES => Box::new(Redis::hashes(url, "k:")),
            _ => Box::new(Redis::stream(url, "s")),
        })
    }

    async fn read_back(&mut self) -> Vec<u64> {
        if KIND == STREAM {
            return self
                .0
                .cli("XRANGE s - +")
                .unwrap()
                .lines()
                .filter_map(number_of)
                .collect();
        }
        let get = if KIND == KEYS { "'GET', key" } else { "'HGET', key, 'n'" };
        let script = format!(
            "local all = redis.call('KEYS', 'k:*') for i, key in ipairs(all) do all[i] = redis.call({get}) end return all"
        );
        let values = self.0.cli(&format!("EVAL \"{script}\" 0")).unwrap();
        let numbers = values
            .lines()
            .map(|value| number_of(value).or(value.parse().ok()).unwrap());
        let mut numbers: Vec<_> = numbers.collect();
        numbers.sort_unstable();
        numbers
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        let mut client = self.client().await;
        let start = Instant::now();
        for batch in records.chunks(BARE_BATCH) {
            let mut commands = redis::pipe();
            for (key, value) in batch {
                let name = format!("k:{key}");
                match KIND {
                    KEYS => commands.set(name, value),
                    HASHES => commands.del(&name).hset(&name, "n", number_of(value)?),
                    _ => commands
                        .cmd("XADD")
                        .arg(("s", "*", "key", key, "value", value, "timestamp", 1u64 << 40)),
                };
            }
            commands.exec_async(&mut client).await.unwrap();
        }
        Some(start.elapsed())
    }
}

sink_tests!(redis_stream_sink, System<STREAM>);

/// Runs only the contract checks, because the default test tier has time for the failure tests of just one adapter.
#[tokio::test(flavor = "multi_thread")]
async fn the_other_adapters_keep_the_contract() {
    harness::check_source::<System<STREAM>>().await;
    harness::check_sink::<System<KEYS>>().await;
    harness::check_sink::<System<HASHES>>().await;
}

mod extended {
    use super::*;

    source_tests!(redis_stream_source, System<STREAM>);
    sink_tests!(redis_keys_sink, System<KEYS>);
    sink_tests!(redis_hashes_sink, System<HASHES>);
}
