//! Deployments that change rolling features. The *horizon* of a feature is the period that it covers. A feature is
//! *complete* if the operator has seen all records of that period.
use millstream::prelude::*;

use super::{Mode, site::*};

const CHANGELOG: &str = "shop-recent-changelog";

/// Copies the input. `has_features` adds a rolling count over ten days, and `is_regrouped` repartitions before it.
fn payments(builder: &StreamsBuilder, has_features: bool, is_regrouped: bool) {
    let mut payments = builder.stream::<String, i64>("in");
    payments.to("copy");
    if has_features && is_regrouped {
        payments = payments.repartition_with(Repartitioned::named("by-card"));
    }
    if has_features {
        recent(&payments, days(10), hours(1));
    }
}

/// The application restarts between adding the operator and the operator's first record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_rolling_operator_does_not_claim_a_complete_horizon() {
    for (mode, is_regrouped) in Mode::all().flat_map(|mode| [(mode, false), (mode, true)]) {
        let (env, t) = (TestEnv::new(&["in", "out", "copy"], 1), ago(20 * DAY));
        env.write("in", (0..5).map(|n| ("ann", 1, t + n * DAY)));
        mode.run(&env, |builder| payments(builder, false, is_regrouped)).await;
        mode.run(&env, |builder| payments(builder, true, is_regrouped)).await;
        env.write("in", [5, 14, 15].map(|n| ("ann", 1, t + n * DAY)));
        mode.run(&env, |builder| payments(builder, true, is_regrouped)).await;
        assert_eq!(env.values("out", "ann"), [-1, -1, 3], "{mode:?} {is_regrouped}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preview_of_a_new_rolling_operator_does_not_claim_a_complete_horizon() {
    let (env, t) = (TestEnv::new(&["in", "out", "copy"], 1), ago(20 * DAY));
    env.write("in", [("ann", 1, t)]);
    env.run(topology(|builder| payments(builder, false, false)))
        .await
        .unwrap();
    let mut features = Rolling::<i64>::named("recent");
    let ([count], query) = (features.count("payments", [days(10)]), features.queryable::<String>());
    let builder = StreamsBuilder::like_kafka_streams();
    let cards = builder.stream::<String, i64>("in").group_by_key();
    cards.rolling(features, move |_, recent| recent[count]).to("out");
    let app = env.start(env.app(), builder.build().unwrap()).await;
    app.until_running(env.time_left()).await.unwrap();
    let local = app.local(&query).unwrap();
    let is_complete = |day: i64| {
        local
            .preview(&"ann".to_owned(), &1_i64, t + day * DAY)
            .unwrap()
            .is_complete(count)
    };
    assert!(!is_complete(1));
    env.write("in", [("ann", 1, t + DAY)]);
    app.until_caught_up(env.time_left()).await.unwrap();
    assert_eq!([2, 12].map(is_complete), [false, true]);
    env.close(app).await.unwrap();
}

/// Most partitions of the operator get their first record only after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_operator_of_the_first_deployment_has_complete_features() {
    let (env, t) = (TestEnv::new(&["in", "out"], 4), ago(DAY));
    let version = || {
        topology(|builder| {
            let large = builder.stream::<String, i64>("in").filter(|_, amount| *amount > 0);
            recent(
                &large.repartition_with(Repartitioned::named("by-card")),
                days(10),
                hours(1),
            );
        })
    };
    for amount in [0, 1] {
        env.write("in", (0..20).map(|n| (format!("card {n}"), amount, t)));
        env.run(version()).await.unwrap();
    }
    let counts: Vec<i64> = env.read("out").into_iter().map(|(_, count)| count).collect();
    assert_eq!(counts, [1; 20]);
}

#[tokio::test]
async fn features_that_a_bad_timestamp_has_emptied_are_incomplete() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), now_ms() - MINUTE);
    let version = || topology(|builder| recent(&builder.stream("in"), minutes(10), minutes(1)));
    env.write("in", (0..3).map(|n| ("ann", 1, t + n)));
    env.write("in", [("bob", 1, t + 50 * MINUTE)]);
    env.run(version()).await.unwrap();
    env.run_as(env.app().rewind_stream_time(t + 2), version())
        .await
        .unwrap();
    env.write("in", [("ann", 1, t + 10), ("ann", 1, t + 15 * MINUTE)]);
    env.run(version()).await.unwrap();
    assert_eq!(env.values("out", "ann"), [1, 2, 3, -1, 1]);
}

/// The state of `ann` has expired. If the longer grace period admitted its late record, the count would be too low.
#[tokio::test]
async fn a_longer_grace_period_admits_no_record_that_was_late() {
    let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(DAY));
    let version = |grace| topology(|builder| recent(&builder.stream("in"), minutes(10), grace));
    env.write("in", [("ann", 1, t), ("bob", 1, t + HOUR)]);
    env.run(version(minutes(1))).await.unwrap();
    env.write(
        "in",
        [("ann", 1, t + MINUTE), ("bob", 1, t + 2 * HOUR), ("cem", 1, t + HOUR)],
    );
    env.run(version(hours(5))).await.unwrap();
    assert_eq!([env.values("out", "ann"), env.values("out", "cem")], [[1], [1]]);
}

/// The second version removes a distinct count of addresses. The key keeps receiving records, so it never expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_a_removed_distinct_count_are_deleted() {
    let version = |builder: &StreamsBuilder, has_addresses: bool| {
        let mut features = Rolling::<i64>::named("recent").grace(hours(1));
        if has_addresses {
            features.distinct("addresses", [hours(1)], |n| (*n > 0).then(|| format!("address-{n}")));
        }
        let [shops] = features.distinct("shops", [days(4)], |n| format!("shop-{}", n % 5));
        let payments = builder.stream::<String, i64>("in").group_by_key();
        payments.rolling(features, move |_, r| r[shops]).to("out");
    };
    for mode in Mode::all() {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(9 * DAY));
        env.write("in", (1..=40).map(|n| ("ann", n, t + n * MINUTE)));
        mode.run(&env, |builder| version(builder, true)).await;
        let before = env.count_rows_with(CHANGELOG, "address-");
        env.write("in", [("ann", 0, t + HOUR)]);
        mode.run(&env, |builder| version(builder, false)).await;
        assert_eq!(env.count_rows_with(CHANGELOG, "address-"), before - 40, "{mode:?}");
        assert_eq!(env.values("out", "ann").last(), Some(&5));
        // The records themselves expire after the longest horizon.
        env.write("in", (3..300).map(|n| ("ann", 0, t + n * 30 * MINUTE)));
        mode.run(&env, |builder| version(builder, false)).await;
        assert_eq!(env.count_rows_with(CHANGELOG, "address-"), 0, "{mode:?}");
    }
}

/// After the horizon or grace period is shortened from 90 days, the old keys must expire within the next 20 days.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_keys_expire_by_the_shortened_horizon_or_grace_period() {
    let before = [(days(90), hours(1)), (days(1), days(90))];
    for (mode, (horizon, grace)) in Mode::all().flat_map(|mode| before.map(|before| (mode, before))) {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(30 * DAY));
        env.write("in", (0..10).map(|n| (format!("former-{n}"), 1, t + n)));
        mode.run(&env, |builder| recent(&builder.stream("in"), horizon, grace))
            .await;
        env.write("in", (1..=20).map(|n| ("ann", 1, t + n * DAY)));
        mode.run(&env, |builder| recent(&builder.stream("in"), days(1), hours(1)))
            .await;
        assert_eq!(env.count_rows_with(CHANGELOG, "former-"), 0, "{mode:?}");
        assert_eq!(env.values("out", "ann").last(), Some(&2));
    }
}
