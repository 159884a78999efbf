//! Dead letters for the records of a global table.

use millstream::prelude::*;

use crate::support::skip_unreadable;

type TestResult = Result<(), Box<dyn std::error::Error>>;

#[tokio::test(flavor = "multi_thread")]
async fn a_skipped_record_of_a_global_table_is_a_dead_letter() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let limits = builder.global_table(Consumed::<String, i64>::topic("rules").value_serde(json()));
    let payments = builder.stream::<String, i64>("payments");
    payments
        .join_global(&limits, |_, _| "limit".to_owned(), |cents, limit| cents <= limit)
        .to("approved");
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["rules", "payments", "approved", "dead"], 1)?;
    cluster.write("rules", StringSerde, StringSerde, [("limit", "500"), ("limit", "5,5")])?;
    let handlers = skip_unreadable(Some("dead"));
    let state = tempfile::tempdir()?;
    let starting = KafkaStreams::builder("rules")
        .state_dir(state.path())
        .handlers(handlers);
    let app = starting.start_on(cluster.clone(), builder.build()?).await?;
    app.until_caught_up(seconds(120)).await?;
    let report = app.metrics_handle().report();
    app.close(CloseOptions::default()).await?;
    assert_eq!(
        cluster.read("dead", StringSerde, StringSerde)?.len(),
        1,
        "{:?}",
        report.dropped
    );
    Ok(())
}
