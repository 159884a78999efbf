//! Tests how a warm start loads its history: on several instances, after an interruption, and from invalid input.
//! The *cut-over* is the event time at which the source topic takes over from the history.

use millstream::{
    cluster::{Cluster, Isolation, TopicPartition},
    partition_of,
    replay::{MemoryInput, RowOrder},
};

use super::{
    support::{records_in, until},
    *,
};

/// More rows than fit into one transaction.
const MANY_ROWS: i64 = 12_500;

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_start_together_load_each_row_once() {
    let env = TestEnv::new();
    env.write("payments", env.payments(-10..10));
    let start = |instance| {
        let app = env.app(instance).repartition_purge_interval(hours(1));
        let app = match instance {
            "without files" => app,
            _ => app.history("payments", rows(env.payments(-MANY_ROWS..0))),
        };
        env.run(app, counting(Some(env.cut_over)))
    };
    let apps = futures::future::join_all(["without files", "a", "b"].map(start)).await;
    assert_eq!(
        records_in(&env.cluster, HISTORY, Isolation::ReadCommitted),
        MANY_ROWS as usize
    );
    env.assert_counted(-MANY_ROWS..10);
    assert_eq!(env.values("alerts"), Vec::from_iter(0..10));
    futures::future::join_all(apps.into_iter().map(close)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_load_continues_only_with_the_same_rows_and_cut_over() {
    let env = TestEnv::new();
    let (all, topology) = (env.payments(-MANY_ROWS..0), counting(Some(env.cut_over)));
    let with = |instance, input| env.app(instance).history("payments", input);
    let broken = with("a", input_failing_after(env.payments(-MANY_ROWS..-100)));
    env.assert_fails(broken, topology.clone(), ErrorKind::Configuration, "the file is gone")
        .await;
    let loaded = records_in(&env.cluster, HISTORY, Isolation::ReadCommitted);
    assert!(loaded > 0 && env.read("counts").is_empty(), "{loaded}");

    let mut changed = all.clone();
    changed[5].1 += 1;
    let (kind, differ) = (ErrorKind::Configuration, "differ from those that have been loaded");
    let moved = counting(Some(env.cut_over + 1));
    let short_timeout = env.app("d").startup_timeout(seconds(1));
    tokio::join!(
        env.assert_fails(with("a", rows(changed)), topology.clone(), kind, differ),
        env.assert_fails(with("b", rows(all[..50].to_vec())), topology.clone(), kind, differ),
        env.assert_fails(
            with("c", rows(all.clone())),
            moved,
            ErrorKind::TopologyChanged,
            "cut-over of the topic"
        ),
        env.assert_fails(short_timeout, topology.clone(), kind, "has no input for it"),
    );
    close(env.run(with("a", rows(all)), topology).await).await;
    env.assert_counted(-MANY_ROWS..0);
}

#[tokio::test(flavor = "multi_thread")]
async fn unsorted_history_is_sorted_and_ends_at_the_cut_over() {
    let env = TestEnv::new();
    env.write("payments", env.payments(-10..10));
    let builder = ordered_builder();
    let payments = builder.stream(source("payments", Some(env.cut_over)));
    payments.to(Produced::topic("alerts").with_history());
    let reversed = MemoryInput::new(env.payments(-300..5).into_iter().rev()).row_order(RowOrder::Sort);
    let app = env.app("a").history("payments", reversed);
    close(env.run(app, builder.build().unwrap()).await).await;
    assert!(env.read("alerts").values().all(|values| values.is_sorted()));
    assert_eq!(env.values("alerts"), Vec::from_iter(-300..10));
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_rows_go_to_the_deserialization_handler() {
    let env = TestEnv::new();
    let (topology, kind) = (counting(Some(env.cut_over)), ErrorKind::Processing);
    let with_bad_row = |app: KafkaStreamsBuilder| {
        let read = move |payment: Payment| match payment.1 {
            -31 => Err(InputError::BadRow(Error::new(kind, "line 1 is unreadable"))),
            _ => row(payment),
        };
        app.history("payments", Rows(Box::new(env.payments(-31..0).into_iter().map(read))))
    };
    env.assert_fails(
        with_bad_row(env.app("a")),
        topology.clone(),
        kind,
        "line 1 is unreadable",
    )
    .await;
    let skipping = env.app("a").handlers(skip_unreadable(None));
    close(env.run(with_bad_row(skipping), topology).await).await;
    env.assert_counted(-30..0);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_input_that_panics_fails_the_start() {
    let env = TestEnv::new();
    let input = Rows(Box::new(std::iter::from_fn(|| panic!("a bug of the input"))));
    let (app, topology) = (env.app("a").history("payments", input), counting(Some(env.cut_over)));
    env.assert_fails(app, topology, ErrorKind::Processing, "has panicked")
        .await;
}

fn delete_first_records(env: &TestEnv, records: i64) {
    let partition = TopicPartition::new("payments", partition_of(b"card-0", PARTITIONS));
    support::delete_records(&env.cluster, &[(partition, records)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_records_are_an_error_unless_they_precede_the_cut_over() {
    // Each case is (payments in the topic, hours added to a retention of 30 minutes or -1 for no limit, whether the
    // application can tell that the deleted records were from before the cut-over).
    for (numbers, retention, is_covered) in [
        (-50..50, -1, true),
        (0..50, -1, false),
        (0..50, 0, false),
        (0..50, 2, true),
    ] {
        let env = TestEnv::new();
        let mut admin = env.cluster.admin("test").unwrap();
        let retention_ms = if retention < 0 {
            -1
        } else {
            1_800_000 + retention * 3_600_000
        };
        support::set_topic_config(&env.cluster, "payments", "retention.ms", &retention_ms.to_string());
        env.write("payments", env.payments(-500 - CARDS..-500));
        env.write("payments", env.payments(numbers));
        let partitions = admin.partitions(&["payments".to_owned()], TIMEOUT).unwrap();
        let kept = admin.offsets_since(&partitions, env.cut_over - 100, TIMEOUT).unwrap();
        let below: Vec<_> = partitions
            .into_iter()
            .zip(kept)
            .filter_map(|(p, at)| Some((p, at?)))
            .collect();
        admin.delete_records(&below, TIMEOUT).unwrap();
        let app = env.app("a").history("payments", rows(env.payments(-600..0)));
        let topology = counting(Some(env.cut_over));
        if is_covered {
            close(env.run(app, topology).await).await;
            env.assert_counted(-600..50);
        } else {
            env.assert_fails(app, topology, ErrorKind::OffsetsLost, "may be from after the cut-over")
                .await;
            assert!(!env.cluster.topics().contains(&HISTORY.to_owned()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_deleted_during_history_processing_are_detected() {
    for (live, is_covered) in [(-100..100, true), (0..100, false)] {
        let env = TestEnv::new();
        env.write("payments", env.payments(live));
        let (arrived, has_arrived) = std::sync::mpsc::channel();
        let (open, is_open) = std::sync::mpsc::channel::<()>();
        let is_open = std::sync::Mutex::new(is_open);
        let topology = counting_with(Some(env.cut_over), move |_| {
            arrived.send(()).ok();
            is_open.lock().unwrap().recv().ok();
        });
        let app = env.app("a").history("payments", rows(env.payments(-200..0)));
        let app = start_app(app, &env.cluster, topology).await;
        until("history is being processed", || has_arrived.try_recv().is_ok()).await;
        delete_first_records(&env, 2);
        drop(open);
        match app.until_caught_up(TIMEOUT).await {
            // The consumer may have fetched the records before they were deleted.
            Ok(()) => env.assert_counted(-200..100),
            Err(error) => {
                let is_gap = error.to_string().contains("may be from after the cut-over");
                assert!(is_gap && !is_covered, "{error}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn custom_partitioner_requires_matching_history_partitions() {
    let env = TestEnv::new();
    let shifted = |key: &str| (partition_of(key.as_bytes(), PARTITIONS) + 1) % PARTITIONS;
    let mut writer = RawWriter::new(&env.cluster, "payments");
    for (key, value, time) in env.payments(0..30) {
        let value = value.to_be_bytes();
        writer.send(shifted(&key), Some(key.as_bytes()), Some(&value), Some(time));
    }
    writer.flush();
    let app = env.app("a").history("payments", rows(env.payments(-30..0)));
    let topology = counting(Some(env.cut_over));
    env.assert_fails(
        app,
        topology.clone(),
        ErrorKind::IncorrectlyPartitioned,
        "another partitioner",
    )
    .await;

    let placed = env.payments(-30..0).into_iter().map(move |payment| {
        let partition = shifted(&payment.0);
        row(payment).map(|mut row| {
            row.partition = Some(partition);
            row
        })
    });
    let app = env.app("a").history("payments", Rows(Box::new(placed)));
    close(env.run(app, topology).await).await;
    env.assert_counted(-30..30);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_warm_start_settings_fail_the_start() {
    let env = TestEnv::new();
    let (kind, cut_over) = (ErrorKind::Configuration, Some(env.cut_over));
    let app = || env.app("a").history("payments", rows(Vec::new()));
    env.assert_fails(app(), counting(None), kind, "no source of it has a cut-over")
        .await;
    let uncommitted = app()
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .read_committed(false);
    env.assert_fails(uncommitted, counting(cut_over), kind, "read_committed(false)")
        .await;
    let (old, new) = (env.payments(-9..-8), env.payments(-5..-4));
    let unsorted = env.app("a").history("payments", rows([new, old].concat()));
    env.assert_fails(
        unsorted,
        counting(cut_over),
        ErrorKind::Processing,
        "older than the one before it",
    )
    .await;
    let twice = app().history("payments", rows(Vec::new()));
    env.assert_fails(twice, counting(cut_over), kind, "more than one history")
        .await;
    env.assert_fails(app(), counting(Some(env.cut_over * 1_000)), kind, "in the future")
        .await;
    // Nothing has been loaded, so the cut-over may still change.
    close(env.run(app(), counting(cut_over)).await).await;
}
