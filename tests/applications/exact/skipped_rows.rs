//! A row whose failure a handler has skipped counts as absent, under `like_kafka_streams()` and `exact()`.
use millstream::prelude::*;

use super::{
    implied::skipping,
    retractions::{Table, total},
};
use crate::support::site::{TestEnv, now_ms, topology};

/// Gives the row `a` each value in turn, and checks the result. The second table has the row `a` with the value 1.
fn check(steps: &[(Option<i64>, Option<i64>)], derive: fn(&Table, &Table) -> Table) {
    for builder in [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()] {
        derive(&builder.table_with("in", "rows"), &builder.table("other"))
            .to_stream()
            .to("out");
        let handlers = Handlers {
            processing: std::sync::Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let topology = builder.build().unwrap();
        let driver = TopologyTestDriver::builder(&topology)
            .handlers(handlers)
            .build()
            .unwrap();
        let mut last = None;
        for (value, expected) in steps {
            driver.pipe("other", "a".to_owned(), 1_i64).unwrap();
            driver.pipe("in", "a".to_owned(), *value).unwrap();
            last = driver
                .read::<String, Option<i64>>("out")
                .unwrap()
                .pop()
                .map_or(last, |(_, result)| result);
            assert_eq!(last, *expected, "after {value:?}");
        }
    }
}

#[test]
fn a_skipped_update_deletes_the_result() {
    fn key(n: i64) -> String {
        assert_ne!(n, 0);
        "a".to_owned()
    }
    let steps = [
        (Some(5), Some(5)),
        (Some(0), None),
        (None, None),
        (Some(0), None),
        (Some(7), Some(7)),
    ];
    check(&steps, |rows, _| rows.filter(|_, n| 100 / n > 1));
    check(&steps, |rows, other| rows.join(other, |n, _| n * n / n));
    check(&steps, |rows, other| rows.join_on(other, |n| key(*n), |n, _| *n));
    check(&steps, |rows, other| rows.left_join_on(other, |n| key(*n), |n, _| *n));
    check(&steps, |rows, other| rows.join_on(other, |_| key(1), |n, _| n * n / n));
}

#[test]
fn a_total_recovers_after_a_skipped_update() {
    let steps = [(5, 20), (0, 0), (10, 10), (50, 2)].map(|(value, sum)| (Some(value), Some(sum)));
    check(&steps, |rows, _| total(&rows.map_values(|n| 100 / n)));
    check(&[steps[0], steps[2], steps[3]], |rows, _| {
        total(&rows.map_values(|n| 100 / n))
    });
    check(&steps, |rows, other| total(&rows.join(other, |n, _| 100 / n)));
    check(&steps, |rows, other| {
        total(&other.left_join(&rows.map_values(|n| 100 / n), |_, n| n.copied().unwrap_or(0)))
    });
    check(&steps, |rows, _| {
        rows.group_by(|key, n| (key.clone(), 100 / n))
            .reduce(|sum, n| sum + n, |sum, n| sum - n)
    });
}

#[test]
fn a_failed_adder_cannot_be_skipped_in_an_exact_topology() {
    let builder = StreamsBuilder::exact();
    let groups = builder.table(skipping("in")).group_by(|key, n| (key.clone(), *n));
    drop(groups.aggregate(|| 0_i64, |_, n, sum| sum + 100 / n, |_, n, sum| sum - 100 / n));
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let error = driver.pipe("in", "a".to_owned(), 0_i64).unwrap_err().to_string();
    assert!(error.contains("try_group_by_with"), "{error}");
}

#[test]
fn a_handler_can_skip_a_record_whose_event_time_panics() {
    for builder in [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()] {
        builder
            .stream(skipping("in").dead_letters("dead").event_time(|n| 100 - 100 / n))
            .to("out");
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        for n in [1_i64, 0, 2] {
            driver.pipe("in", "a".to_owned(), n).unwrap();
        }
        assert_eq!(["out", "dead"].map(|topic| driver.produced_to(topic).len()), [2, 1]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_application_continues_after_a_panic_in_event_time() {
    let (env, now) = (TestEnv::new(&["in", "out"], 1), now_ms());
    env.write("in", [1, 0, 2].map(|n| ("card", n, now)));
    let source = skipping("in").event_time(move |n| now - 100 / n);
    env.run(topology(|builder| builder.stream(source).to("out")))
        .await
        .unwrap();
    assert_eq!(env.values("out", "card"), [1, 2]);
}
