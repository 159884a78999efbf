//! Helpers that the DSL's test binaries share.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "each program uses a part of it, and a test fails by panicking"
)]
use std::{error::Error, sync::Arc};

use millstream_dsl::{prelude::*, testing::Runner};

pub(crate) type TestResult = Result<(), Box<dyn Error>>;

pub(crate) fn text(s: &str) -> String {
    s.to_owned()
}

pub(crate) fn topology(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::new();
    define(&builder);
    builder.build().unwrap()
}

/// The stream of the topic `in`.
pub(crate) fn input<V: DefaultSerde>(builder: &StreamsBuilder) -> KStream<String, V> {
    builder.stream("in")
}

/// Handlers that skip a record whose processing fails.
pub(crate) fn continuing() -> Handlers {
    Handlers {
        processing: Arc::new(LogAndContinue),
        ..Handlers::default()
    }
}

/// Like [`continuing`], with a dead-letter topic.
pub(crate) fn with_dead_letters(topic: &str) -> Handlers {
    Handlers {
        dead_letter_topic: Some(topic.into()),
        ..continuing()
    }
}

pub(crate) fn driver_with(topology: &Topology, handlers: Handlers) -> TopologyTestDriver {
    TopologyTestDriver::builder(topology)
        .handlers(handlers)
        .build()
        .unwrap()
}

/// The values that were written to a topic with string keys.
pub(crate) fn values<V: DefaultSerde>(runner: &Runner, topic: &str) -> Vec<V> {
    let records = runner.read::<String, V>(topic);
    records.into_iter().map(|(_, value)| value).collect()
}

/// The number of rows in a key-value store.
pub(crate) fn row_count(driver: &TopologyTestDriver, store: &str) -> usize {
    let store = driver.state().unwrap().key_value(store).unwrap();
    store.range(None, None, false).count()
}
