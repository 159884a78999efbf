//! Input that an application lacks: after retention, a reset or a short history, and in the topic of its rules.
use std::sync::{Arc, Barrier};

use millstream::{
    ErrorKind,
    cluster::{OffsetToCommit, TopicPartition},
    dsl::topology::Risk,
    prelude::*,
    replay::MemoryInput,
};

use crate::support::{assert_error, commit_offsets, delete_records, set_topic_config, site::*};

const CARDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

fn builder(is_exact: bool) -> StreamsBuilder {
    let builder = if is_exact {
        StreamsBuilder::exact()
    } else {
        StreamsBuilder::like_kafka_streams()
    };
    builder.event_time(EventTime::ordered().max_delay(millis(50)));
    builder
}

/// Writes the total of 30 days, negated if it is incomplete.
fn add_totals(payments: &KStream<String, i64>) {
    let mut features = Rolling::<i64>::named("card");
    let [sum] = features.sum("cents", [days(30)], |cents| *cents);
    let total = move |_: &i64, r: &Features| if r.is_complete(sum) { r[sum] } else { -r[sum] };
    payments.group_by_key().rolling(features, total).to("out");
}

fn totals(is_exact: bool, source: Consumed<String, i64>) -> Topology {
    let builder = builder(is_exact);
    add_totals(&builder.stream(source));
    builder.build().unwrap()
}

fn input() -> Consumed<String, i64> {
    Consumed::topic("in")
}

fn file(cents: i64, times: &[i64]) -> impl millstream::replay::Input + use<> {
    MemoryInput::new(Vec::from_iter(times.iter().map(|time| ("a".to_owned(), cents, *time))))
}

fn delete_below(env: &TestEnv, topic: &str, offset: i64) {
    delete_records(&env.cluster, &[(TopicPartition::new(topic, 0), offset)]);
}

/// Deletes what `millstream reset` deletes.
fn reset(env: &TestEnv) {
    env.app().clean_up().unwrap();
    env.cluster.delete_group("shop").unwrap();
    env.cluster
        .topics()
        .iter()
        .filter(|topic| topic.starts_with("shop-"))
        .for_each(|topic| env.delete(topic));
}

#[tokio::test]
async fn a_reset_after_retention_does_not_call_a_partial_total_complete() {
    for source in [input(), input().repartition(), Consumed::pattern("i.")] {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(90 * DAY));
        let version = topology(|builder| add_totals(&builder.stream(source)));
        let run = || env.run_as(env.app().group_protocol(GroupProtocol::Classic), version.clone());
        env.write("in", [("a", 900, t)]);
        run().await.unwrap();
        delete_below(&env, "in", 1);
        reset(&env);
        env.write("in", [("a", 1, t + 20 * DAY), ("a", 1, t + 50 * DAY)]);
        run().await.unwrap();
        // Retention takes nothing from an application that has processed the records.
        delete_below(&env, "in", 3);
        env.write("in", [("a", 1, t + 50 * DAY + 1)]);
        run().await.unwrap();
        assert_eq!(env.values("out", "a"), [900, -1, -2, 2]);
    }
}

/// One partition gets its first record after a restart.
#[tokio::test]
async fn a_new_exact_application_is_complete_one_horizon_after_the_first_record() {
    let (env, t) = (TestEnv::new(&["in", "out"], 2), ago(90 * DAY));
    env.write("in", [("first", 1, t)]);
    env.run(totals(true, input())).await.unwrap();
    for time in [t + 30 * DAY - 1, t + 30 * DAY] {
        env.write("in", CARDS.map(|card| (card, 1, time)));
    }
    env.run(totals(true, input())).await.unwrap();
    assert_eq!(CARDS.map(|card| env.values("out", card)), [[-1, 2]; 8]);
}

#[tokio::test]
async fn records_that_a_reset_policy_or_a_tool_skips_are_missing() {
    for uses_tool in [false, true] {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(DAY));
        let source = if uses_tool {
            input()
        } else {
            input().offset_reset(OffsetReset::Earliest)
        };
        let version = totals(false, source.repartition());
        env.write("in", [("a", 1, t)]);
        env.run(version.clone()).await.unwrap();
        env.write("in", [("a", 900, t + HOUR), ("a", 1, t + 2 * HOUR)]);
        match uses_tool {
            true => commit_offsets(
                &env.cluster,
                "shop",
                &[OffsetToCommit::new(TopicPartition::new("in", 0), 2, "")],
            ),
            false => delete_below(&env, "in", 2),
        }
        env.run(version).await.unwrap();
        assert_eq!(env.values("out", "a"), [1, -2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_that_overtakes_a_running_task_reaches_the_features_downstream() {
    let (env, t, barrier) = (TestEnv::new(&["in", "out"], 1), ago(DAY), Arc::new(Barrier::new(2)));
    let inner = barrier.clone();
    let version = topology(|builder| {
        let payments = builder.stream(input().offset_reset(OffsetReset::Earliest));
        let pause = move |_: &String, cents: &i64| (0..2).filter(|_| *cents == 7).for_each(|_| _ = inner.wait());
        add_totals(&payments.peek(pause).repartition());
    });
    env.write("in", [("a", 7, t)]);
    let app = env.start(env.app(), version).await;
    barrier.wait();
    env.write("in", [("a", 900, t)]);
    delete_below(&env, "in", 2);
    barrier.wait();
    env.until("the total is incomplete", || {
        env.write("in", [("a", 0, t)]);
        env.values("out", "a").last() == Some(&-7)
    })
    .await;
    env.close(app).await.unwrap();
}

#[tokio::test]
async fn a_source_that_is_merged_in_later_lacks_its_earlier_records() {
    let (env, t) = (TestEnv::new(&["in", "other", "out", "copy"], 1), ago(90 * DAY));
    for (merges, times) in [(false, [t, t + 1]), (true, [t + DAY, t + 31 * DAY])] {
        env.write("other", times.map(|time| ("a", 1, time)));
        let version = topology(|builder| {
            let (own, other) = (builder.stream(input()), builder.stream::<String, i64>("other"));
            other.to("copy");
            add_totals(&if merges { own.merge(&other) } else { own });
        });
        env.run(version).await.unwrap();
    }
    assert_eq!(env.values("out", "a"), [-1, 2]);
}

#[tokio::test]
async fn a_reset_after_partitions_were_added_keeps_the_records_of_a_card_together() {
    let env = TestEnv::new(&["in", "out"], 2);
    env.write("in", CARDS.map(|card| (card, 900, ago(DAY))));
    env.cluster.add_partitions("in", 4).unwrap();
    env.write("in", CARDS.map(|card| (card, 1, ago(HOUR))));
    let error = env.run(totals(true, input())).await.unwrap_err();
    assert_error(&error, ErrorKind::IncorrectlyPartitioned, ".repartition()");
    env.run(totals(false, input())).await.unwrap();
    assert_eq!(env.read("out").iter().filter(|(_, total)| *total < 0).count(), 16);
    reset(&env);
    env.run(totals(false, input().repartition())).await.unwrap();
    assert_eq!(CARDS.map(|card| env.values("out", card).pop()), [Some(901); 8]);
}

#[tokio::test]
async fn a_week_of_history_does_not_complete_a_month() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), ago(60 * DAY));
    let app = env.app().history("in", file(900, &[cut_over - 7 * DAY]));
    env.run_as(app, totals(false, input().history_before(cut_over)))
        .await
        .unwrap();
    env.write("in", [23 * DAY - 1, 23 * DAY].map(|ms| ("a", 1, cut_over + ms)));
    env.run(totals(false, input())).await.unwrap();
    assert_eq!(env.values("out", "a"), [-901, 902]);
}

#[tokio::test]
async fn an_export_that_ends_before_the_cut_over_leaves_no_gap() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), ago(HOUR));
    let times = [40, 20, 4, 3, 2, 1].map(|days| cut_over - days * DAY);
    env.write("in", times[2..].iter().map(|time| ("a", 100, *time)));
    env.write("in", [("a", 1, cut_over)]);
    let run = |is_exact, rows: usize| {
        env.run_as(
            env.app().history("in", file(100, &times[..rows])),
            totals(is_exact, input().history_before(cut_over)),
        )
    };
    assert_error(
        &run(true, 3).await.unwrap_err(),
        ErrorKind::Configuration,
        "count on neither side",
    );
    run(true, 6).await.unwrap();
    reset(&env);
    run(false, 3).await.unwrap();
    // Without the records of the gap, nothing proves that there was none.
    reset(&env);
    delete_below(&env, "in", 4);
    set_topic_config(&env.cluster, "in", "retention.ms", &(5 * HOUR).to_string());
    run(true, 3).await.unwrap();
    assert_eq!(env.values("out", "a"), [501, -201, -201]);
}

#[tokio::test]
async fn a_cut_over_before_all_history_fails_the_start() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), ago(HOUR));
    env.write("in", [("a", 1, cut_over)]);
    let run = |topology| env.run_as(env.app().history("in", file(10, &[cut_over - 1])), topology);
    let in_seconds = || input().history_before(cut_over / 1_000);
    let error = run(totals(true, in_seconds())).await.unwrap_err();
    for part in ["would skip all of it", "completeness.rs", "Risk::MissingHistory"] {
        assert_error(&error, ErrorKind::Configuration, part);
    }
    assert_eq!(env.read("out"), []);
    run(totals(true, input().history_before(cut_over))).await.unwrap();
    reset(&env);
    let accepting = builder(true);
    accepting.accept(Risk::MissingHistory);
    add_totals(&accepting.stream(in_seconds()));
    run(accepting.build().unwrap()).await.unwrap();
    assert_eq!(
        Vec::from_iter(env.values("out", "a").into_iter().map(i64::abs)),
        [11, 1]
    );
}

#[tokio::test]
async fn a_history_in_seconds_fails_the_start() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), ago(HOUR));
    env.write("in", [("a", 1, cut_over)]);
    let run = |time| {
        let topology = totals(true, input().history_before(cut_over));
        env.run_as(env.app().history("in", file(10, &[time])), topology)
    };
    let error = run((cut_over - 1) / 1_000).await.unwrap_err();
    assert_error(&error, ErrorKind::Configuration, "seems to be in seconds");
    assert_eq!(env.read("out"), []);
    reset(&env);
    run(cut_over - 1).await.unwrap();
    assert_eq!(Vec::from_iter(env.values("out", "a").into_iter().map(i64::abs)), [11]);
}

/// The value is the event time, and the whole topic was written after the cut-over.
#[tokio::test]
async fn a_gap_is_found_by_event_time() {
    let (env, cut_over) = (TestEnv::new(&["in", "out"], 1), ago(DAY));
    env.write("in", (-2_500..5).map(|n| ("a", cut_over + n, cut_over + HOUR)));
    let app = env.app().history("in", file(cut_over - 2, &[cut_over + HOUR]));
    let version = totals(
        true,
        input()
            .event_time(|time| *time)
            .sort_within(seconds(0))
            .history_before(cut_over),
    );
    let error = env.run_as(app, version).await.unwrap_err();
    assert_error(&error, ErrorKind::Configuration, &format!("up to {}", cut_over - 1));
}

#[test]
fn a_join_with_a_side_without_history_does_not_silently_drop_the_history() {
    let build = |is_exact, is_table, other: Consumed<String, i64>| {
        let builder = builder(is_exact);
        let (payments, windows) = (
            builder.stream(input().history_before(DAY)),
            JoinWindows::of(hours(1)).grace(seconds(0)),
        );
        add_totals(&match is_table {
            true => payments.join(&builder.table(other), |cents, _| *cents),
            false => payments.join_stream(&builder.stream(other), |cents, _| *cents, windows),
        });
        builder.build()
    };
    for is_table in [true, false] {
        let other = || Consumed::topic("other");
        assert!(
            build(false, is_table, other())
                .unwrap()
                .warnings()
                .concat()
                .contains("history_before too")
        );
        assert!(
            build(true, is_table, other())
                .unwrap_err()
                .to_string()
                .contains("MissingHistory")
        );
        build(true, is_table, other().history_before(DAY)).unwrap();
    }
}

/// Writes the rule of each record. A rule's value is the time at which it takes effect.
fn rules(builder: StreamsBuilder) -> Topology {
    let rules =
        builder.versioned_global_table(Consumed::<String, i64>::topic("rules").event_time(|at| *at), seconds(5));
    builder
        .stream(input())
        .left_join_global(
            &rules,
            |_, _| "block".to_owned(),
            |_, rule| rule.map_or(0, |at| at / HOUR),
        )
        .to("out");
    builder.build().unwrap()
}

/// Each version with the hour at which it is written.
const VERSIONS: [(Option<i64>, i64); 5] = [
    (Some(HOUR), 0),
    (Some(12 * HOUR), 1),
    (Some(10 * HOUR), 1),
    (None, 2),
    (Some(11 * HOUR), 3),
];

#[tokio::test]
async fn a_deleted_rule_does_not_take_effect_at_its_scheduled_time() {
    let (env, topology) = (TestEnv::new(&["in", "out", "rules"], 1), rules(builder(false)));
    let driver = TopologyTestDriver::new(&topology).unwrap();
    let mut writer = env
        .cluster
        .writer("rules", StringSerde, OptionSerde::new(I64Serde))
        .unwrap();
    for (rule, hour) in VERSIONS {
        driver.pipe_at("rules", "block".to_owned(), rule, hour * HOUR).unwrap();
        writer.send_at("block", rule, hour * HOUR).unwrap();
    }
    writer.flush().unwrap();
    for hour in [2, 3, 10, 11, 13] {
        driver.pipe_at("in", "a".to_owned(), 100_i64, hour * HOUR).unwrap();
        env.write("in", [("a", 100, hour * HOUR)]);
    }
    env.run(topology).await.unwrap();
    assert_eq!(env.values("out", "a"), [1, 0, 0, 11, 11]);
    assert_eq!(driver.read::<String, i64>("out").unwrap(), env.read("out"));
}

#[tokio::test]
async fn a_rule_does_not_vanish_with_the_retention_of_its_topic() {
    let env = TestEnv::new(&["in", "out", "rules"], 1);
    env.write("rules", [("block", HOUR, ago(8 * DAY))]);
    set_topic_config(&env.cluster, "rules", "message.timestamp.type", "LogAppendTime");
    for (retention, text) in [(7 * DAY, "set retention.ms=-1"), (-1, "have been deleted")] {
        set_topic_config(&env.cluster, "rules", "retention.ms", &retention.to_string());
        assert_error(
            &env.run(rules(builder(true))).await.unwrap_err(),
            ErrorKind::Configuration,
            text,
        );
        env.cluster.clean_logs();
    }
    let accepting = builder(true);
    accepting.accept(Risk::MissingHistory);
    env.run(rules(accepting)).await.unwrap();
}
