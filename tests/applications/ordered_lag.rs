//! The lag in seconds of an ordered repartition topic. Such a topic also contains *markers*, which only report the
//! progress of a writer.

use millstream::prelude::*;

use crate::shop::{HOUR, ago};
use crate::support::until;

type TestResult = Result<(), Box<dyn std::error::Error>>;

/// In some partitions the last data record is an hour old, and only markers are unread. That is not an hour of lag.
#[tokio::test(flavor = "multi_thread")]
async fn unread_markers_do_not_add_to_the_lag_in_seconds() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let cards = builder
        .stream::<String, String>("payments")
        .group_by(|_, card| card.clone());
    let _ = cards.count_with("per-card");
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["payments"], 4)?;
    let mut payments = cluster.writer("payments", StringSerde, StringSerde)?;
    let an_hour_ago = ago(HOUR);
    for n in 0..40 {
        payments.send_at(format!("old {n}"), format!("card {n}"), an_hour_ago + n)?;
    }
    payments.flush()?;
    let state = tempfile::tempdir()?;
    let app = KafkaStreams::builder("quiet")
        .state_dir(state.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .stream_threads(2)
        .start_on(cluster.clone(), builder.build()?)
        .await?;
    app.until_caught_up(seconds(120)).await?;
    // Threads publish their metrics periodically, so a report may still show the lag of the old records.
    until("both threads report that the old records are processed", || {
        let report = app.metrics_handle().report();
        let running = |thread: usize| {
            report
                .tasks
                .iter()
                .filter(|t| t.is_running && t.thread == thread)
                .count()
        };
        let processed: u64 = report.threads.iter().map(|thread| thread.records_processed).sum();
        let partitions = report.tasks.iter().flat_map(|task| &task.partitions);
        let is_recent = partitions.filter_map(|p| p.lag_seconds).all(|age| age <= 1_800.0);
        (running(1), running(2)) == (4, 4) && processed >= 80 && is_recent
    })
    .await;

    let mut too_high = Vec::new();
    for n in 0..200 {
        if n % 10 == 0 {
            payments.send(format!("new {n}"), "card 0")?;
            payments.flush()?;
        }
        tokio::time::sleep(millis(25)).await;
        for task in app.metrics_handle().report().tasks {
            let ages = task.partitions.iter().filter_map(|partition| partition.lag_seconds);
            too_high.extend(ages.filter(|age| *age > 1_800.0).map(|age| (task.task.clone(), age)));
        }
    }
    assert!(
        too_high.is_empty(),
        "{} samples, such as {:?}",
        too_high.len(),
        too_high.first()
    );
    Ok(())
}
