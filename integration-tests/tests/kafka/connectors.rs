//! Tests a source and a sink on real Kafka, with in-memory fakes of the external systems.

#[path = "../../../tests/applications/connect/fakes.rs"]
mod fakes;

use millstream::{metrics::DropReason, prelude::*};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord};

use self::fakes::{Broker, Target, message, now_ms};
use crate::support::{TIMEOUT, exactly_once, unique, until};

/// Counts the records of both inputs in one-minute windows, and writes each final count as text.
fn topology(queued: &str, live: &str, output: &str) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered().max_delay(millis(100)));
    let [queued, live] = [queued, live].map(|topic| builder.stream::<String, String>(topic));
    let windows = (queued.merge(&live).group_by(|_, _| "all".to_owned())).windowed_by(TimeWindows::of(minutes(1)));
    let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
    let counts = counts.map(|window, count| (window.key.clone(), count.unwrap_or(0).to_string()));
    counts.to(output);
    builder.build().unwrap()
}

#[test]
fn a_source_backlog_is_counted_once_without_late_records_across_a_restart() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    let [id, queued, live, output] = ["connect", "connect-queued", "connect-live", "connect-out"].map(unique);
    observer.create_topics(&[&queued, &live, &output], 4).unwrap();
    observer.produce(&live, &[NewRecord::new("card", "now")]).unwrap();
    let (queue, target, start_ms) = (Broker::queue(), Target::with_offsets(), now_ms() - 3_600_000);
    queue.publish((0..300).map(|n| {
        let mut message = message(n);
        message.timestamp = Some(start_ms + n as i64 * 10_000);
        message
    }));
    let (runtime, dir) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let start = || {
        let app = exactly_once(server.access(), &id, dir.path());
        let app = app.source(&queued, queue.clone()).sink(&output, target.clone());
        runtime.block_on(app.start(topology(&queued, &live, &output))).unwrap()
    };
    let counted = || target.numbers().iter().sum::<usize>();

    queue.withhold("0", 200);
    let first = start();
    until("the first windows are published", || counted() >= 80);
    runtime.block_on(first.close(CloseOptions::default())).unwrap();

    queue.withhold("0", 0);
    queue.lock().failing_acknowledgements = 1;
    let second = start();
    runtime.block_on(second.finish(TIMEOUT)).unwrap();
    let report = second.metrics_handle().report();
    assert_eq!((counted(), report.dropped.of(DropReason::Late)), (301, 0));
    let is_done = |part: &millstream::metrics::ConnectorReport| part.state == "running" && part.lag_records == Some(0);
    until("every part is idle", || {
        second
            .metrics_handle()
            .report()
            .connectors
            .iter()
            .filter(|part| is_done(part))
            .count()
            == 5
    });
    runtime.block_on(second.close(CloseOptions::default())).unwrap();
}
