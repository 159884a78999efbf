//! The tests that every adapter must pass. An adapter's test program implements the traits of this module for its
//! external system. The macros `source_tests!` and `sink_tests!` then generate a module of tests:
//!
//! ```ignore
//! #[macro_use]
//! mod harness;
//!
//! impl harness::Server for Stream { /* start, url, restart */ }
//! impl harness::SourceSystem for Stream { /* source, publish */ }
//! source_tests!(stream_source, Stream);
//! ```
//!
//! | Test | What it does |
//! |---|---|
//! | `keeps_the_contract` | Runs `check_source` or `check_sink`. |
//! | `survives_failures` | Copies 10,000 messages with two processes and real Kafka. Kills both at each failpoint, and restarts the server. |
//! | `extended::keeps_its_connections` | A source uses up no delivery during a Kafka outage. A sink runs 24 partitions on its `max_connections`. |
//! | `benchmark` | Compares the rate through the runtime with a bare loop. `cargo xtask bench connectors` runs it. |
#![allow(dead_code, unused_macros, reason = "a test program may have only a source or a sink")]
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed step fails the test")]

pub(crate) mod benchmark;
pub(crate) mod failures;
pub(crate) mod instances;
pub(crate) mod operation;

use std::time::Duration;

use millstream::connect::{Sink, Source, SourceOptions};

/// A server with one queue, stream or table. Its methods use an independent client, and may block.
pub(crate) trait Server {
    /// Whether messages keep their order.
    const IS_ORDERED: bool = true;
    /// The messages of a benchmark round, which should take some seconds.
    const BACKLOG: usize = 150_000;

    /// Starts the server, and creates the empty queue, stream or table.
    async fn start() -> Self;

    /// Returns everything that another process needs to build the adapter.
    fn url(&self) -> String;

    /// Kills the server and starts it again, with its data and on its port.
    async fn restart(&mut self);
}

pub(crate) trait SourceSystem: Server {
    /// Whether the adapter promises that no message is stored twice.
    const IS_EXACTLY_ONCE: bool = true;

    fn source(url: String) -> impl Source;

    /// Sends each text as a durable message with a unique ID, in order, and returns once the server has them.
    async fn publish(&mut self, values: Vec<String>);

    /// Makes the empty queue give up a message after at most two deliveries, if the server has such a limit.
    async fn limit_deliveries(&mut self) {}

    /// Reads and acknowledges `count` messages directly with the adapter's client library. Returns the elapsed time.
    /// This is the benchmark's baseline. If the method is not overridden, the benchmark reports nothing.
    async fn bare_read(&mut self, _count: usize) -> Option<Duration> {
        None
    }
}

pub(crate) trait SinkSystem: Server {
    /// Whether the adapter promises that no record is applied twice.
    const IS_EXACTLY_ONCE: bool;

    /// Keys are decimal text, and values are JSON such as `{"n":7}`.
    fn sink(url: String) -> impl Sink;

    /// Returns the `n` of every value that has arrived since the start, and skips other values. They are in the target's
    /// order, or sorted if it has none. It is called repeatedly, so a client that consumes must keep what it has read.
    async fn read_back(&mut self) -> Vec<u64>;

    /// Writes the records durably, directly with the adapter's client library, and returns the elapsed time. This is
    /// the benchmark's baseline. If the method is not overridden, the benchmark reports nothing.
    async fn bare_write(&mut self, _records: &[(String, String)]) -> Option<Duration> {
        None
    }
}

macro_rules! adapter_tests {
    ($module:ident, $system:ty, $contract:ident, $kind:ident) => {
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread")]
            async fn keeps_the_contract() {
                $crate::harness::$contract::<$system>().await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn survives_failures() {
                $crate::harness::failures::$kind::<$system>(concat!(module_path!(), "::survives_failures")).await;
            }

            mod extended {
                use super::*;

                #[tokio::test(flavor = "multi_thread")]
                async fn keeps_its_connections() {
                    $crate::harness::operation::$kind::<$system>().await;
                }
            }

            // Only an optimised build gives a meaningful rate.
            #[cfg_attr(not(debug_assertions), tokio::test(flavor = "multi_thread"))]
            #[allow(dead_code, reason = "other builds only compile it")]
            async fn benchmark() {
                $crate::harness::benchmark::$kind::<$system>(module_path!()).await;
            }
        }
    };
}

macro_rules! source_tests {
    ($module:ident, $system:ty) => {
        adapter_tests!($module, $system, check_source, source);
    };
}

macro_rules! sink_tests {
    ($module:ident, $system:ty) => {
        adapter_tests!($module, $system, check_sink, sink);
    };
}

pub(crate) async fn check_source<S: SourceSystem>() {
    let mut system = S::start().await;
    let url = system.url();
    let source = S::source(url);
    let publish = async |values| system.publish(values).await;
    match S::IS_ORDERED {
        true => millstream::testing::check_source(&source, publish).await.unwrap(),
        false => millstream::testing::check_unordered_source(&source, publish)
            .await
            .unwrap(),
    }
}

pub(crate) async fn check_sink<S: SinkSystem>() {
    let mut system = S::start().await;
    let url = system.url();
    let read_back = async || {
        let mut numbers = system.read_back().await;
        if !S::IS_ORDERED {
            numbers.sort_unstable();
        }
        numbers
    };
    millstream::testing::check_sink(&S::sink(url), read_back).await.unwrap();
}

/// Returns source options that accept messages without a key or a timestamp.
pub(crate) fn source_options(source: impl Source) -> SourceOptions {
    SourceOptions::new(source).allow_null_keys().arrival_time()
}

/// Returns the key and the value of a message.
pub(crate) fn record(number: u64) -> (String, String) {
    (number.to_string(), format!(r#"{{"n":{number}}}"#))
}

pub(crate) fn number_of(value: &str) -> Option<u64> {
    value.strip_prefix(r#"{"n":"#)?.strip_suffix('}')?.parse().ok()
}
