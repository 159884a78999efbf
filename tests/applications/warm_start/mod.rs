//! Warm starts on the in-process cluster: history from an input, then live records from the topic. The *cut-over* is
//! the event time at which the topic takes over from the history.

mod changes;
mod loading;
mod results;

use std::{collections::BTreeMap, ops::Range, time::UNIX_EPOCH};

use millstream::{
    Error, ErrorKind,
    prelude::*,
    replay::{Input, InputError, Row},
};

use crate::support::{
    self, PARTITIONS, RawWriter, TIMEOUT, assert_error, caught_up_app, close, delete_topic, exactly_once_app,
    optimized_builder, skip_unreadable, start_app, write_timed,
};

const HISTORY: &str = "fraud-millstream-history-payments";
const CARDS: i64 = 7;

/// A key, a value and a timestamp.
type Payment = (String, i64, i64);

/// An input with the rows of an iterator.
struct Rows(Box<dyn Iterator<Item = Result<Row<String, i64>, InputError>> + Send>);

impl Input for Rows {
    type Key = String;
    type Value = i64;

    fn next_row(&mut self) -> Result<Option<Row<String, i64>>, InputError> {
        self.0.next().transpose()
    }

    fn position(&self) -> String {
        "a row of the test".into()
    }
}

fn row((key, value, time): Payment) -> Result<Row<String, i64>, InputError> {
    Ok(Row::new(Some(key), Some(value), time))
}

fn rows(payments: Vec<Payment>) -> Rows {
    Rows(Box::new(payments.into_iter().map(row)))
}

fn input_failing_after(payments: Vec<Payment>) -> Rows {
    let gone = InputError::Fatal(Error::new(ErrorKind::Configuration, "the file is gone"));
    Rows(Box::new(
        payments.into_iter().map(row).chain([gone].into_iter().map(Err)),
    ))
}

/// A cluster with the topics `payments`, `counts` and `alerts`, and a cut-over an hour ago.
struct TestEnv {
    cluster: MemoryCluster,
    cut_over: i64,
    dir: tempfile::TempDir,
}

impl TestEnv {
    fn new() -> Self {
        support::init_logging();
        Self {
            cluster: support::cluster_with(&["payments", "counts", "alerts"], PARTITIONS),
            cut_over: (UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 / 60 - 60) * 60_000,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    /// Payment `n` has the value `n`, and happens `n` milliseconds after the cut-over.
    fn payments(&self, numbers: Range<i64>) -> Vec<Payment> {
        let payment = |n: i64| (format!("card-{}", n.rem_euclid(CARDS)), n, self.cut_over + n);
        numbers.map(payment).collect()
    }

    fn write(&self, topic: &str, payments: Vec<Payment>) {
        write_timed(&self.cluster, topic, payments);
    }

    /// Returns the values of a topic by key.
    fn read(&self, topic: &str) -> BTreeMap<String, Vec<i64>> {
        support::committed(&self.cluster, topic)
    }

    fn values(&self, topic: &str) -> Vec<i64> {
        let mut values: Vec<i64> = self.read(topic).into_values().flatten().collect();
        values.sort_unstable();
        values
    }

    /// Asserts that each card has been counted 1, 2, 3 ... once for each of these payments.
    #[track_caller]
    fn assert_counted(&self, numbers: Range<i64>) {
        let mut expected = BTreeMap::new();
        for (card, ..) in self.payments(numbers) {
            *expected.entry(card).or_default() += 1;
        }
        support::assert_exactly_once(&self.read("counts"), &expected);
    }

    fn app(&self, instance: &str) -> KafkaStreamsBuilder {
        exactly_once_app("fraud", &self.dir.path().join(instance), millis(30)).repartition_purge_interval(millis(100))
    }

    async fn run(&self, app: KafkaStreamsBuilder, topology: Topology) -> KafkaStreams {
        caught_up_app(app, &self.cluster, topology).await
    }

    async fn assert_fails(&self, app: KafkaStreamsBuilder, topology: Topology, kind: ErrorKind, text: &str) {
        let error = app.start_on(self.cluster.clone(), topology).await.unwrap_err();
        assert_error(&error, kind, text);
    }
}

fn ordered_builder() -> StreamsBuilder {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered().max_delay(millis(50)));
    builder
}

fn source(topic: &str, cut_over: Option<i64>) -> Consumed<String, i64> {
    match cut_over {
        Some(time) => Consumed::topic(topic).history_before(time),
        None => Consumed::topic(topic),
    }
}

/// Writes each card's count to `counts`, including results from history, and repartitions live payments to `alerts`.
fn counting(cut_over: Option<i64>) -> Topology {
    counting_with(cut_over, |_| {})
}

fn counting_with(cut_over: Option<i64>, peek: impl Fn(i64) + Send + Sync + 'static) -> Topology {
    let builder = ordered_builder();
    let payments = builder.stream(source("payments", cut_over)).peek(move |_, n| peek(*n));
    let counts = payments.group_by_key().count_with("counts").to_stream();
    let counts = counts.map_values(|count| count.unwrap_or(0));
    counts.to(Produced::topic("counts").with_history());
    payments.repartition_with(Repartitioned::named("again")).to("alerts");
    builder.build().unwrap()
}
