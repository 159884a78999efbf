//! Tests how sinks track their offsets, and how they handle outages of the target and rejected records.

use millstream::cluster::TopicPartition;

use super::*;

fn delete_all(env: &TestEnv, topic: &str) {
    let bounds = support::bounds(&env.cluster, topic, Isolation::ReadUncommitted);
    let ends = (0..)
        .zip(bounds)
        .map(|(n, (_, end))| (TopicPartition::new(topic, n), end));
    support::delete_records(&env.cluster, &ends.collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_response_repeats_records_only_without_a_stored_offset() {
    let (env, plain, exact) = (TestEnv::new(), Target::default(), Target::with_offsets());
    env.write(0..200);
    (plain.lock().lost_responses, exact.lock().lost_responses) = (2, 2);
    let app = env.app("a").sink("out", plain.clone());
    env.run(app.sink("out", SinkOptions::new(exact.clone()).named("exact")))
        .await;
    assert_eq!(exact.numbers(), up_to(200));
    let mut numbers = plain.numbers();
    assert!(numbers.len() > 200);
    numbers.dedup();
    assert_eq!(numbers, up_to(200));
    assert_eq!(
        env.cluster.committed_offsets("app-sink-exact").len(),
        PARTITIONS as usize
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn target_that_was_restored_from_a_backup_gets_the_missing_records() {
    let (env, target) = (TestEnv::new(), Target::with_offsets());
    env.write(0..50);
    env.run(env.app("a").sink("out", target.clone())).await;
    let values = target.lock().values.clone();
    let offsets = target.lock().offsets.clone();
    env.write(50..100);
    env.run(env.app("a").sink("out", target.clone())).await;
    target.lock().values = values;
    target.lock().offsets = offsets;
    let _app = env.start(env.app("a").sink("out", target.clone())).await;
    until("the records are written again", || target.numbers() == up_to(100)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_target_lags_and_catches_up() {
    let (env, target) = (TestEnv::new(), Target::default());
    target.lock().error = Some(ConnectError::unavailable("connection refused"));
    env.write(0..3_000);
    let app = env.start(env.app("a").sink("out", target.clone())).await;
    until("the topology has run", || env.numbers("out").len() == 3_000).await;
    until("every partition has failed", || {
        parts_with_errors(&app) == PARTITIONS as usize
    })
    .await;
    let error = app.until_caught_up(millis(500)).await.unwrap_err();
    assert_error(
        &error,
        ErrorKind::Timeout,
        "sink out has not caught up (last error: connection refused)",
    );
    assert!(target.lock().attempts < 60, "there is no backoff");
    target.lock().error = None;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(target.numbers(), up_to(3_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_record_goes_to_the_production_handler() {
    let (env, target) = (TestEnv::new(), Target::with_offsets());
    let values = |from: usize| (from..from + 100).map(|n| n.to_string()).chain(["bad".into()]);
    env.write(values(0).chain(values(100)));
    let error = env.run_until_failure(env.app("a").sink("in", target.clone())).await;
    assert_error(&error, ErrorKind::Production, "rejects a record: not a number");
    assert!(error.context().offset.is_some());
    let handlers = support::skip_rejected(Some("dead"));
    for _ in 0..2 {
        env.run(env.app("a").handlers(handlers.clone()).sink("in", target.clone()))
            .await;
    }
    assert_eq!(target.numbers(), up_to(200));
    let letter = |record: &TopicRecord| (record.value.clone().unwrap(), record.header("__streams.errors.sink"));
    let letters: Vec<_> = env.records("dead").iter().map(letter).collect();
    assert_eq!(letters, vec![(b"bad".to_vec(), "in".to_owned()); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_an_error_unless_they_were_published() {
    for target in [Target::default(), Target::with_offsets()] {
        let env = TestEnv::new();
        for round in [0, 50] {
            env.write(round..round + 50);
            env.run(env.app("a").sink("out", target.clone())).await;
            delete_all(&env, "out");
        }
        assert_eq!(target.numbers(), up_to(100));
        env.write(100..150);
        env.run(env.app("a")).await;
        delete_all(&env, "out");
        let error = env.run_until_failure(env.app("a").sink("out", target.clone())).await;
        assert_error(&error, ErrorKind::OffsetsLost, "deleted before they were published");
    }
}

/// The test deletes all records of the topic. The target then receives only what the sink had buffered in memory.
#[tokio::test(flavor = "multi_thread")]
async fn sink_holds_two_batches_while_its_target_hangs_and_none_while_it_is_down() {
    for (hangs, held) in [(true, 1..=2_000), (false, 0..=0)] {
        let (env, target) = (TestEnv::new(), Target::default());
        env.cluster.create_topic("single", 1, &[]).unwrap();
        target.lock().hangs = hangs;
        target.lock().error = (!hangs).then(|| ConnectError::unavailable("connection refused"));
        let app = env.start(env.app("a").sink("single", target.clone())).await;
        until("the sink has started", || target.lock().attempts > 0).await;
        let records = (0..5_000).map(|n| ("key".to_owned(), n.to_string()));
        env.cluster.write("single", StringSerde, StringSerde, records).unwrap();
        until("the first batch hangs", || !hangs || target.lock().has_begun_write).await;
        // A sink without a limit would buffer more records meanwhile.
        tokio::time::sleep(millis(300)).await;
        delete_all(&env, "single");
        target.lock().error = None;
        target.lock().hangs = false;
        assert_error(&error_of(&app).await, ErrorKind::OffsetsLost, "deleted before");
        assert!(held.contains(&target.numbers().len()), "{}", target.numbers().len());
    }
}
