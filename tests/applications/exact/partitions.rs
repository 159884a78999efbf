//! Under `exact()`, one task has the state of a key and writes its output.
use millstream::{ErrorKind, dsl::topology::Risk, prelude::*};

use super::{
    implied::{exact, skipping},
    rejections::{check_fix, check_risk, input},
};
use crate::support::{
    assert_error,
    site::{HOUR, TestEnv, ago},
};

#[test]
fn a_custom_partitioner_is_refused_before_state_or_output() {
    let spread = |b: &StreamsBuilder| {
        let by_value = |_: &str, _: &String, n: &i64, count: i32| Some(vec![i32::from(*n > 0) % count]);
        input(b).repartition_with(Repartitioned::default().partitioner(by_value))
    };
    check_risk(Risk::CustomPartitioner, |b| spread(b).to("out"));
    check_risk(Risk::CustomPartitioner, |b| drop(spread(b).group_by_key().count()));
    check_risk(Risk::CustomPartitioner, |b| {
        drop(spread(b).join(&b.table::<String, i64>("rates"), |a, b| a * b))
    });
    check_risk(Risk::CustomPartitioner, |b| {
        let (rows, shops) = (b.table::<String, i64>("in"), b.table::<i64, i64>("shops"));
        let joined = TableJoined::<String, i64>::new().other_partitioner(|_, _, _| Some(0));
        drop(rows.join_on_with(&shops, |_, shop| Some(*shop), |a, b| a + b, joined, "joined"));
    });
    exact(|b| drop(spread(b).group_by(|_, n| *n).count()));
}

#[test]
fn dynamic_sinks_of_different_inputs_are_refused() {
    let write = |stream: KStream<String, i64>| stream.to_dynamic(|key, _| key.clone());
    exact(|b| write(input(b).repartition().merge(&input(b))));
    check_fix("merge(&second).to_dynamic", |b, fixed| {
        let (first, second) = (input(b), b.stream::<String, i64>("other"));
        match fixed {
            true => write(first.merge(&second)),
            false => [first, second].into_iter().for_each(write),
        }
    });
}

#[test]
fn a_dynamic_sink_cannot_choose_a_topic_that_other_tasks_read_or_write() {
    let choose = |topic: &str, accepted| {
        let topology = exact(|b| {
            b.accept(accepted);
            b.stream(skipping("in")).to_dynamic(|key, _| key.clone());
            b.stream::<String, i64>("other").to("out");
        });
        let driver = TopologyTestDriver::new(&topology).unwrap();
        driver
            .pipe("in", topic.to_owned(), 1_i64)
            .map_err(|error| error.to_string())
    };
    choose("unused", Risk::Slack).unwrap();
    for (topic, risk) in [("other", Risk::Feedback), ("out", Risk::OutputOrder)] {
        let error = choose(topic, Risk::Slack).unwrap_err();
        assert!(
            error.contains(&format!("Risk::{risk:?}")) && error.contains("partitions.rs"),
            "{error}"
        );
        choose(topic, risk).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_topics_with_different_partition_counts_need_a_repartition_before_a_sink() {
    let env = TestEnv::new(&["in", "out"], 1);
    env.cluster.create_topics(&["wide"], 2).unwrap();
    let merged = |b: &StreamsBuilder| input(b).merge(&b.stream("wide"));
    let error = env.run(exact(|b| merged(b).to("out"))).await.unwrap_err();
    assert_error(&error, ErrorKind::IncorrectlyPartitioned, "Risk::OutputOrder");
    env.run(exact(|b| merged(b).repartition().to("out"))).await.unwrap();
    let accepted = exact(|b| {
        b.accept(Risk::OutputOrder);
        merged(b).to("out");
    });
    assert!(accepted.plan().keyed_inputs().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn another_key_serde_for_only_the_repartition_topic_is_rejected() {
    let env = TestEnv::new(&["in"], 3);
    let counts = |grouped: Grouped<String, i64>| {
        exact(|b| {
            b.event_time(EventTime::ordered().max_delay(millis(50)));
            let groups = input(b).group_by_with(|_, n| n.to_string(), grouped);
            drop(groups.count_with(Materialized::named("counts").key_serde(StringSerde)));
        })
    };
    env.write("in", (0..20).map(|n| ("card", n, ago(HOUR))));
    env.run(counts(Grouped::named("shops"))).await.unwrap();
    let error = env
        .run(counts(Grouped::named("shops").key_serde(json())))
        .await
        .unwrap_err();
    assert_error(&error, ErrorKind::TopologyChanged, "key encoding");
}

#[tokio::test]
async fn the_tombstone_of_an_extended_session_is_not_late_because_of_another_key() {
    use super::sequential::{by_key, event, on_cluster};
    let topology = super::implied::exact(|builder| {
        let sessions = SessionWindows::of(minutes(1)).grace(seconds(0));
        let counts = builder
            .stream::<String, i64>("in")
            .group_by_key()
            .windowed_by(sessions)
            .count();
        let ended = counts
            .to_stream()
            .map(|session, count| (session.key.clone(), i64::from(count.is_none())));
        let windows = ended
            .group_by_key()
            .windowed_by(TimeWindows::of(seconds(1)).grace(seconds(0)));
        let sums = windows.reduce(|sum, n| sum + n).to_stream();
        sums.map(|window, sum| (window.key.clone(), *sum)).to("out");
    });
    let events = [
        event("in", "a", 0, 0),
        event("in", "b", 0, 20_000),
        event("in", "a", 0, 30_000),
    ];
    let expected = [("a", 0), ("b", 0), ("a", 1), ("a", 0)].map(|(key, sum)| (Some(key.to_owned()), Some(sum)));
    for partitions in [1, 8] {
        assert_eq!(
            on_cluster(&topology, &events, partitions).await,
            by_key(expected.clone())
        );
    }
}
