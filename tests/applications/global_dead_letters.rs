//! Dead letters for the records of a global table.

use millstream::{ErrorKind, prelude::*};

use crate::support::{assert_error, caught_up_app, error_of, site::TestEnv, skip_unreadable};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_record_of_a_global_table_is_not_skipped_without_its_dead_letter() -> TestResult {
    for has_own_topic in [false, true] {
        let (builder, env) = (
            StreamsBuilder::like_kafka_streams(),
            TestEnv::new(&["rules", "payments", "dead"], 1),
        );
        let rules = Consumed::<String, i64>::topic("rules").value_serde(json());
        let _limits = builder.global_table(if has_own_topic {
            rules.dead_letters("dead")
        } else {
            rules
        });
        builder.stream::<String, i64>("payments").for_each(|_, _| {});
        let (topology, app) = (builder.build()?, || env.app().handlers(skip_unreadable(Some("dead"))));
        let running = caught_up_app(app(), &env.cluster, topology.clone()).await;
        env.delete("dead");
        env.cluster
            .write("rules", StringSerde, StringSerde, [("limit", "5,5")])?;
        assert_error(&error_of(&running).await, ErrorKind::Production, "dead letter");
        env.close(running).await.unwrap_err();
        env.cluster.create_topics(&["dead"], 1)?;
        env.run_as(app(), topology).await?;
        assert_eq!(env.cluster.read("dead", StringSerde, StringSerde)?.len(), 1);
    }
    Ok(())
}
