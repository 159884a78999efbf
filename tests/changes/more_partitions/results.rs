//! After `move_state_from`, an application gives the same results as an application that kept its partition count.
use millstream::{
    ProcessingGuarantee::{AtLeastOnce, ExactlyOnce},
    cluster::memory::RequestKind,
    prelude::*,
};

use super::{
    scenario::{self, Results, keys},
    site::*,
    test_env,
};

async fn results(old: i32, guarantee: ProcessingGuarantee, is_ordered: bool, (origin, moves): (i64, bool)) -> Results {
    let topology = scenario::topology(is_ordered);
    let tuned = |app: KafkaStreamsBuilder| scenario::tuned(app).processing_guarantee(guarantee);
    let (env, mut before) = (test_env(old), Vec::new());
    scenario::write(&env.cluster, origin, scenario::BEFORE);
    if moves {
        env.run_as(tuned(env.app()), topology.clone()).await.unwrap();
        before = env.topics_and_offsets_of("shop");
        env.grow_inputs(6);
        // An even number of steps kills the instance before an EndTxn request, and an odd number before its response.
        let mut steps = 10 + i64::from(old) + i64::from(is_ordered);
        while !env
            .crash_move("grown", topology.clone(), Some(RequestKind::EndTransaction), steps)
            .await
        {
            steps += 1;
        }
    }
    scenario::write(&env.cluster, origin, scenario::AFTER);
    let app = tuned(if moves { env.grown_app() } else { env.app() });
    env.finish(app, topology).await;
    assert!(!moves || env.topics_and_offsets_of("shop") == before);
    Results::read(&env.cluster, is_ordered)
}

async fn assert_move_keeps_results(old: i32, is_ordered: bool) {
    let origin = ago(HOUR);
    let (expected, first, second) = tokio::join!(
        results(old, ExactlyOnce, is_ordered, (origin, false)),
        results(old, ExactlyOnce, is_ordered, (origin, true)),
        results(old, AtLeastOnce, is_ordered, (origin, true)),
    );
    first.assert_equals(&expected);
    second.assert_equals(&expected);
}

#[tokio::test]
async fn every_store_moves_from_4_to_6_partitions() {
    assert_move_keeps_results(4, false).await;
}

#[tokio::test]
async fn every_ordered_store_moves_from_2_to_6_partitions() {
    assert_move_keeps_results(2, true).await;
}

/// Keys 0 and 6 are in different partitions out of 4, and in the same partition out of 6.
#[tokio::test]
async fn a_partition_that_is_days_behind_keeps_its_open_windows_and_versions_through_two_moves() {
    let (env, t, keys) = (test_env(4), ago(6 * DAY), keys());
    let (ahead, behind) = (&*keys[0], &*keys[6]);
    let topology = topology(|builder| {
        let windows = builder
            .stream::<String, i64>("in")
            .group_by_key()
            .windowed_by(TimeWindows::of(minutes(1)));
        write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count(), t);
        let table = builder.table_with(
            "table",
            Materialized::<String, i64>::named("versions").versioned(minutes(1)),
        );
        builder
            .stream::<String, i64>("other")
            .join(&table, |_, version| *version)
            .to("out");
    });
    env.write("in", [(ahead, 1, t), (behind, 1, t), (ahead, 1, t + 2 * DAY)]);
    env.write("table", [(behind, 7, t), (ahead, 8, t + 2 * DAY)]);
    env.run(topology.clone()).await.unwrap();
    env.grow_inputs(6);
    assert!(env.crash_move("grown", topology.clone(), None, i64::MAX).await);
    env.cluster.clean_logs();
    env.write("other", [(behind, 0, t + 2 * DAY)]);
    env.run_as(env.grown_app(), topology.clone()).await.unwrap();
    env.grow_inputs(9);
    env.write("in", [(ahead, 1, t + 3 * DAY)]);
    env.write("other", [(behind, 0, t + 3 * DAY)]);
    env.run_as(env.successor("third", "grown"), topology).await.unwrap();
    for window in [format!("{ahead}@0"), format!("{behind}@0"), format!("{ahead}@2880")] {
        assert_eq!(env.values("out", &window), [1], "{window}");
    }
    assert_eq!(env.values("out", behind), [7, 7]);
}

#[tokio::test]
async fn later_join_records_do_not_replace_moved_ones_of_the_same_time() {
    let (env, t, keys) = (test_env(2), ago(HOUR), keys());
    let topology = topology(|builder| {
        let input = builder.stream::<String, i64>("in");
        let other = builder.stream::<String, i64>("other");
        input
            .join_stream(&other, |a, _| *a, JoinWindows::of(minutes(1)))
            .to("out");
    });
    env.write("in", (0..20).map(|n| (&keys[2], n, t)).chain([(&keys[0], 0, t)]));
    env.run(topology.clone()).await.unwrap();
    env.grow_inputs(6);
    env.write("in", (1..40).map(|n| (&keys[0], n, t)));
    env.write("other", [(&keys[0], 0, t + 1)]);
    env.run_as(env.grown_app(), topology).await.unwrap();
    assert_eq!(env.values("out", &keys[0]), Vec::from_iter(0..40));
}

#[tokio::test]
async fn rolling_features_that_were_added_later_keep_their_slots_and_stay_incomplete() {
    let version = |has_count: bool| {
        topology(|builder| {
            let mut features = Rolling::<i64>::named("rolling").grace(minutes(1));
            let count = has_count.then(|| features.count("count", [days(1)])[0]);
            let [sum] = features.sum("sum", [days(1)], |n| *n);
            let output = move |_: &i64, r: &Features| {
                if count.is_some_and(|count| r.is_complete(count)) {
                    -1
                } else {
                    r[sum]
                }
            };
            builder
                .stream::<String, i64>("in")
                .group_by_key()
                .rolling(features, output)
                .to("out");
        })
    };
    let env = test_env(4);
    for has_count in [false, true] {
        env.write_keys(30);
        env.run(version(has_count)).await.unwrap();
    }
    env.grow_inputs(6);
    env.write_keys(30);
    env.run_as(env.grown_app(), version(true)).await.unwrap();
    (0..30).for_each(|n| assert_eq!(env.values("out", &format!("k{n}")), [n, 2 * n, 3 * n]));
}

#[tokio::test]
async fn evicted_rows_stay_evicted() {
    let (env, t, keys) = (test_env(2), ago(HOUR), keys());
    let topology = topology(|builder| {
        let groups = builder.stream::<String, i64>("in").group_by_key();
        groups
            .count_with(Materialized::named("lru").lru(1).caching(false))
            .to_stream()
            .to("out");
    });
    let write = || env.write("in", [(&keys[0], 1, t), (&keys[2], 1, t)]);
    write();
    env.run(topology.clone()).await.unwrap();
    env.grow_inputs(6);
    write();
    env.run_as(env.grown_app(), topology).await.unwrap();
    assert_eq!([0, 2].map(|n| env.values("out", &keys[n])), [[1, 1], [1, 2]]);
}

#[tokio::test]
async fn a_repartition_topic_grows_while_its_source_has_a_backlog() {
    let regrouped = |partitions| {
        topology(|builder| {
            let input = builder
                .stream::<String, i64>("in")
                .repartition_with(Repartitioned::named("keys").partitions(partitions));
            input.group_by_key().count_with("counts").to_stream().to("out");
        })
    };
    let env = test_env(2);
    env.write_keys(30);
    env.run(regrouped(1)).await.unwrap();
    env.write_keys(30);
    env.run_as(env.grown_app().group_protocol(GroupProtocol::Classic), regrouped(5))
        .await
        .unwrap();
    env.assert_counts(30, 2);
}

#[tokio::test]
async fn request_retried_after_the_move_gets_its_original_reply() {
    for repartitions in [false, true] {
        let (env, keys) = (test_env(4), keys());
        let topology = topology(|builder| {
            let requests = builder.requests::<String, i64>("in", "out");
            let requests = if repartitions { requests.repartition() } else { requests };
            requests.group_by_key().reduce(|a, b| a + b).to_stream().reply();
        });
        let client = env.cluster.requester::<String, i64, i64>("in", "out").unwrap();
        let sums = async |app: KafkaStreamsBuilder, ids: &[&str]| {
            let app = env.start(app.commit_when_idle(true), topology.clone()).await;
            let mut sums = Vec::new();
            for (key, id) in keys.iter().flat_map(|key| ids.iter().map(move |id| (key, *id))) {
                sums.push(
                    client
                        .request(key.clone(), 5)
                        .id(id)
                        .timeout(env.time_left())
                        .await
                        .unwrap(),
                );
            }
            app.until_caught_up(env.time_left()).await.unwrap();
            env.close(app).await.unwrap();
            sums
        };
        assert_eq!(sums(env.app(), &["first"]).await, [5; 12]);
        env.grow_inputs(6);
        assert_eq!(
            sums(env.grown_app(), &["second", "first", "third"]).await,
            [10, 5, 15].repeat(12)
        );
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn every_store_moves_from_2_to_6_partitions() {
        assert_move_keeps_results(2, false).await;
    }

    #[tokio::test]
    async fn every_ordered_store_moves_from_4_to_6_partitions() {
        assert_move_keeps_results(4, true).await;
    }
}
