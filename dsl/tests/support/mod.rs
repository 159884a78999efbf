//! Helpers that the DSL's test binaries share.
#![allow(
    dead_code,
    clippy::unwrap_used,
    reason = "each program uses a part of it, and a test fails by panicking"
)]
use std::{error::Error, rc::Rc, sync::Arc};

use millstream_dsl::{
    internal::{Collector, GraphOptions, GraphPart, TaskEnvironment, TaskGraph, testing::Runner},
    prelude::*,
};
use millstream_state::{
    StateEngine,
    internal::{NoChangelog, TaskState},
};

pub(crate) type TestResult = Result<(), Box<dyn Error>>;

pub(crate) fn text(s: &str) -> String {
    s.to_owned()
}

pub(crate) fn topology(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder);
    builder.build().unwrap()
}

/// Returns a stream that reads the topic `in`.
pub(crate) fn input<V: DefaultSerde>(builder: &StreamsBuilder) -> KStream<String, V> {
    builder.stream("in")
}

type Process<K, V> = fn(&ProcessorContext<'_, K, V>, Record<'_, K, V>) -> Result<(), BoxError>;

/// A processor that calls a function for each record.
pub(crate) struct FnProcessor<K, V>(pub(crate) Process<K, V>);

impl<K, V> Processor<K, V, K, V> for FnProcessor<K, V> {
    fn process(&mut self, ctx: &ProcessorContext<'_, K, V>, record: Record<'_, K, V>) -> Result<(), BoxError> {
        (self.0)(ctx, record)
    }
}

/// Builds the first task of a topology that has no stores. The task sends its output to `collector`.
pub(crate) fn first_task(topology: &Topology, collector: Rc<dyn Collector>, handlers: Handlers) -> TaskGraph {
    let database = StateEngine::in_memory().open_task("0_0", &[]).unwrap();
    let environment = TaskEnvironment {
        application_id: "app".into(),
        task_id: "0_0".into(),
        partition: 0,
        collector,
        state: TaskState::new(database, Rc::new(NoChangelog), 0),
        handlers: Arc::new(handlers),
        wall_clock_ms: 0,
    };
    topology
        .plan()
        .instantiate(environment, GraphOptions::standalone(GraphPart::Task(0)))
        .unwrap()
}

/// Returns exception handlers that skip a record whose processing fails.
pub(crate) fn continuing() -> Handlers {
    Handlers {
        processing: Arc::new(LogAndContinue),
        ..Handlers::default()
    }
}

/// Like [`continuing`], but also sends each skipped record to the dead-letter topic `topic`.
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

pub(crate) fn row_count(driver: &TopologyTestDriver, store: &str) -> usize {
    let store = driver.state().unwrap().key_value(store).unwrap();
    store.range(None, None, false).count()
}
