//! A record for a time that the application has passed is counted, whatever has moved it there.
use millstream::{prelude::*, versions::Promotion};

use super::implied::exact;
use crate::support::site::*;

fn environment(partitions: i32) -> TestEnv {
    let mut env = TestEnv::new(&["in", "rows", "out"], partitions);
    env.deadline += minutes(2);
    env
}

fn app(env: &TestEnv, id: &str) -> KafkaStreamsBuilder {
    KafkaStreams::builder(id).state_dir(env.dir.path())
}

fn source(topic: &str, bound_s: Option<u64>) -> Consumed<String, i64> {
    bound_s.map_or(topic.into(), |s| Consumed::from(topic).sort_within(seconds(s)))
}

fn join(table_bound_s: Option<u64>) -> Topology {
    exact(|b| {
        let rows = b.table(source("rows", table_bound_s).max_ahead(days(1)));
        (b.stream(source("in", None))
            .left_join(&rows, |_, row| row.copied().unwrap_or(-1)))
        .to("out");
    })
}

async fn start_join(env: &TestEnv, table_bound_s: Option<u64>) -> KafkaStreams {
    env.start(app(env, "join"), join(table_bound_s)).await
}

async fn until_results(env: &TestEnv, count: usize) {
    env.until("the results", || env.read("out").len() >= count).await;
}

/// Finishes and closes an instance, and returns how many records it has counted as out of order.
async fn counted(env: &TestEnv, app: KafkaStreams) -> u64 {
    app.finish(env.time_left()).await.unwrap();
    let counted = app.metrics().records_out_of_order;
    env.close(app).await.unwrap();
    counted
}

#[tokio::test]
async fn a_longer_bound_does_not_hide_a_row_that_a_join_has_missed() {
    let (env, start) = (environment(1), ago(DAY));
    env.write("rows", [("key", 1, start), ("key", 3, start + 3 * HOUR)]);
    env.write("in", [("key", 0, start + 2 * HOUR)]);
    let first = start_join(&env, Some(600)).await;
    until_results(&env, 1).await;
    env.close(first).await.unwrap();
    env.write("rows", [("key", 2, start + HOUR)]);
    assert_eq!(counted(&env, start_join(&env, Some(9_000)).await).await, 1);
}

#[tokio::test]
async fn a_late_row_counts_although_its_partition_has_had_that_timestamp() {
    for bound_s in [None, Some(1)] {
        let (env, time) = (environment(1), ago(DAY));
        env.write("rows", [("other", 1, time)]);
        env.write("in", [("key", 0, time)]);
        let app = start_join(&env, bound_s).await;
        until_results(&env, 1).await;
        env.write("rows", [("key", 7, time)]);
        // Nothing has overtaken this one.
        env.write("in", [("other", 0, time)]);
        assert_eq!(counted(&env, app).await, 1);
    }
}

#[test]
fn the_driver_counts_such_a_row_too() {
    let driver = TopologyTestDriver::new(&join(Some(1))).unwrap();
    let pipe = |topic| driver.pipe_at(topic, "key".to_owned(), 1_i64, 5_000).unwrap();
    pipe("rows");
    pipe("in");
    driver.advance_wall_clock(seconds(9)).unwrap();
    pipe("rows");
    assert_eq!(driver.out_of_order_records(), 1);
}

#[tokio::test]
async fn a_late_tie_does_not_count_if_no_result_depends_on_its_order() {
    let (env, time) = (environment(1), ago(DAY));
    let topology = exact(|b| {
        let both = b.stream(source("rows", None)).merge(&b.stream(source("in", None)));
        both.group_by_key().count().updates().to("out");
    });
    env.write("rows", [("key", 0, time)]);
    env.write("in", [("key", 0, time)]);
    let app = env.start(app(&env, "count"), topology).await;
    until_results(&env, 2).await;
    env.write("rows", [("key", 0, time)]);
    assert_eq!(counted(&env, app).await, 0);
}

#[tokio::test]
async fn a_record_counts_after_finish_has_passed_a_fast_clock() {
    let (env, now) = (environment(1), now_ms());
    env.write("rows", [("key", 1, now + HOUR)]);
    env.write("in", [("key", 0, now)]);
    assert_eq!(counted(&env, start_join(&env, None).await).await, 0);
    env.write("in", [("key", 0, now + 1)]);
    assert_eq!(counted(&env, start_join(&env, None).await).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_does_not_sort_a_record_that_came_too_late_for_the_live_version() {
    let (env, start) = (environment(1), ago(DAY));
    let digits = exact(|b| {
        let keys = b.stream(source("in", Some(2))).group_by_key();
        keys.reduce(|all, digit| 10 * all + digit).updates().to("out");
    });
    let write = async |digit, results| {
        env.write("in", [("key", digit, start + digit * SECOND)]);
        until_results(&env, results).await;
    };
    let _live = env.start(app(&env, "v1").journal(days(3)), digits.clone()).await;
    write(2, 1).await;
    write(1, 2).await;
    let follower = env.start(app(&env, "v2").journal(days(3)).follow("v1"), digits).await;
    follower.until_caught_up(env.time_left()).await.unwrap();
    tokio::task::block_in_place(|| Promotion::of("v2").run(&env.cluster)).unwrap();
    write(9, 3).await;
    assert_eq!(env.values("out", "key"), [2, 21, 219]);
}

#[tokio::test]
async fn time_does_not_pass_partitions_that_are_added_under_traffic() {
    let (env, start) = (environment(2), ago(DAY));
    let topology = exact(|b| {
        let all = b.stream(source("in", Some(1))).select_key(|_, _| "all".to_owned());
        all.repartition_with(Repartitioned::named("all").partitions(1))
            .to("out");
    });
    let write = |numbers: std::ops::Range<i64>| env.write("in", numbers.map(|n| (n.to_string(), n, start + n)));
    let first = env.start(app(&env, "copy"), topology.clone()).await;
    write(0..20);
    until_results(&env, 20).await;
    env.cluster.add_partitions("in", 4).unwrap();
    write(20..60);
    tokio::time::sleep(seconds(3)).await;
    drop(first.close(CloseOptions::default()).await);
    assert_eq!(counted(&env, env.start(app(&env, "copy"), topology).await).await, 0);
    assert_eq!(env.values("out", "all"), Vec::from_iter(0..60));
}
