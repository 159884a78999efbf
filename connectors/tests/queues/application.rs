//! What an application on the in-process cluster does with bad input, and what it and the client crates log.

use millstream::connect::{Sink, Source, SourceOptions};

use crate::support::application::{Application, DLQ, TOPIC};

/// Forwards the `log` records of the client crates to the check for leaked secrets.
struct LogBridge;

impl log::Log for LogBridge {
    fn enabled(&self, metadata: &log::Metadata) -> bool {
        // The Pulsar source fails at start-up if this target logs at `debug`, so filter those records out. If the
        // maximum level is `trace`, nothing is filtered, so that a test can check that failure.
        metadata.target() != "pulsar::consumer::engine"
            || metadata.level() < log::Level::Debug
            || log::max_level() == log::LevelFilter::Trace
    }

    fn log(&self, record: &log::Record) {
        if self.enabled(record.metadata()) {
            tracing::trace!("{}", record.args());
        }
    }

    fn flush(&self) {}
}

pub(crate) fn log_clients_at(level: log::LevelFilter) {
    let _ = log::set_logger(&LogBridge);
    log::set_max_level(level);
}

fn application() -> Application {
    log_clients_at(log::LevelFilter::Debug);
    Application::new()
}

pub(crate) async fn assert_start_fails(source: impl Source, text: &str) {
    let app = application();
    app.assert_start_fails(app.builder().source(TOPIC, source), text).await;
}

/// Expects the source to have an invalid message for each reason, in order, and then the valid message `good`.
pub(crate) async fn assert_invalid_messages_are_handled(source: impl Source + Clone, reasons: &[&str]) {
    let app = application();
    app.assert_stops(app.builder().source(TOPIC, source.clone()), reasons[0])
        .await;
    assert!(app.values().is_empty());
    // Run twice, to detect a message that the system keeps redelivering.
    for _ in 0..2 {
        let lenient = SourceOptions::new(source.clone()).dead_letter_topic(DLQ);
        app.run(app.builder().source(TOPIC, lenient)).await;
    }
    assert_eq!(app.values(), ["good"]);
    app.assert_dead_letters(reasons);
}

/// Publishes `values` through the sink, and asserts that there is one dead letter for each of `reasons`.
pub(crate) async fn assert_publishes(sink: impl Sink + Clone, values: &[&str], reasons: &[&str]) {
    let app = application();
    app.write(&values.iter().map(|value| ("card", *value)).collect::<Vec<_>>());
    for _ in 0..2 {
        app.run(app.lenient_builder().sink(TOPIC, sink.clone())).await;
    }
    app.assert_dead_letters(reasons);
}
