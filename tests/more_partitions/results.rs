//! A moved application has the results of one that never moved.
use std::{collections::BTreeMap, ops::Range};

use millstream::{
    ProcessingGuarantee::{AtLeastOnce, ExactlyOnce},
    cluster::memory::RequestKind,
    dsl::engine::{murmur2, partition_of_hash},
    prelude::*,
};

use crate::{INPUTS, operators, site, site::*};

fn partition(key: &str, count: i32) -> i32 {
    partition_of_hash(murmur2(key.as_bytes()), count)
}

/// Returns a key for each of 12 partitions, so that every old partition has one for each of its successors.
fn keys() -> Vec<String> {
    let key = |wanted| (0..).map(|n| format!("k{n}")).find(|key| partition(key, 12) == wanted);
    (0..12).filter_map(key).collect()
}

/// A round takes 10 s. One old partition is 30 s behind at the move, and half of `other` ends there.
fn write(site: &Site, origin: i64, rounds: Range<i64>) {
    for (topic, t) in INPUTS.into_iter().zip(0..) {
        let all = rounds
            .clone()
            .flat_map(|round| keys().into_iter().zip(0..).map(move |(key, n)| (round, key, n)));
        let is_quiet = |round: i64, n: i64| {
            let has_ended = topic == "other" && round >= 5 && n % 2 == 1;
            has_ended || (round < 8 && (round + n + t) % (4 - t) == 0) || ((2..5).contains(&round) && n % 4 == 0)
        };
        let records = all.filter(|(round, _, n)| !is_quiet(*round, *n));
        site.write(
            topic,
            records.map(|(round, key, n)| (key, round * 13 + n, origin + round * 10 * SECOND + n * 10 + t)),
        );
    }
}

async fn results(
    old: i32,
    guarantee: ProcessingGuarantee,
    is_ordered: bool,
    (origin, moves): (i64, bool),
) -> BTreeMap<String, Vec<String>> {
    let topology = topology(|builder| {
        if is_ordered {
            builder.event_time(EventTime::ordered().max_delay(millis(50)));
        }
        operators::define(builder);
    });
    let tuned = |app: KafkaStreamsBuilder| {
        app.processing_guarantee(guarantee)
            .record_cache_bytes(0)
            .commit_interval(millis(100))
    };
    let (site, mut before) = (site(old), Vec::new());
    write(&site, origin, 0..5);
    if moves {
        site.run_as(tuned(site.app()), topology.clone()).await.unwrap();
        before = site.traces_of("shop");
        site.grow(6);
        // An even number ends before a commit, and an odd one before its response.
        let mut steps = 10 + i64::from(old) + i64::from(is_ordered);
        while !site
            .crash("grown", topology.clone(), Some(RequestKind::EndTransaction), steps)
            .await
        {
            steps += 1;
        }
    }
    write(&site, origin, 5..8);
    write(&site, origin, 10..11);
    let app = tuned(if moves { site.moved() } else { site.app() });
    let app = app.start_on(site.cluster.clone(), topology).await.unwrap();
    app.finish(site.left()).await.unwrap();
    site.close(app).await.unwrap();
    assert!(!moves || site.traces_of("shop") == before);
    let mut results: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (key, value) in site.cluster.read("out", StringSerde, StringSerde).unwrap() {
        let values = results.entry(key.clone()).or_default();
        values.retain(|_| !key.starts_with(operators::CONVERGING));
        values.push(value);
    }
    if !is_ordered {
        // The records of other keys decide when an unmatched record leaves.
        results.values_mut().for_each(|values| values.sort());
    }
    results
}

async fn compare(old: i32, is_ordered: bool) {
    let origin = ago(HOUR);
    let (expected, first, second) = tokio::join!(
        results(old, ExactlyOnce, is_ordered, (origin, false)),
        results(old, ExactlyOnce, is_ordered, (origin, true)),
        results(old, AtLeastOnce, is_ordered, (origin, true)),
    );
    let mut names: Vec<_> = expected.keys().map(|key| key.split('/').next()).collect();
    names.dedup();
    assert_eq!(names.len(), 15, "{names:?}");
    for (guarantee, moved) in [(ExactlyOnce, first), (AtLeastOnce, second)] {
        let keys = expected
            .keys()
            .chain(moved.keys())
            .filter(|key| moved.get(*key) != expected.get(*key));
        let wrong =
            BTreeMap::from_iter(keys.map(|key| (key, format!("{:?}, not {:?}", moved.get(key), expected.get(key)))));
        assert!(wrong.is_empty(), "{guarantee:?}: {wrong:#?}");
    }
}

#[tokio::test]
async fn every_store_moves_from_2_to_6_partitions() {
    compare(2, false).await;
}

#[tokio::test]
async fn every_store_moves_from_4_to_6_partitions() {
    compare(4, false).await;
}

#[tokio::test]
async fn every_ordered_store_moves_from_2_to_6_partitions() {
    compare(2, true).await;
}

#[tokio::test]
async fn every_ordered_store_moves_from_4_to_6_partitions() {
    compare(4, true).await;
}

/// Keys 0 and 6 come from different old partitions, and meet in a new one.
#[tokio::test]
async fn a_partition_that_is_days_behind_keeps_its_open_windows_and_versions_through_two_moves() {
    let (site, t, keys) = (site(4), ago(6 * DAY), keys());
    let (ahead, behind) = (&*keys[0], &*keys[6]);
    let topology = topology(|builder| {
        let windows = builder
            .stream::<String, i64>("in")
            .group_by_key()
            .windowed_by(TimeWindows::of(minutes(1)));
        publish(&windows.emit(EmitStrategy::OnWindowClose).count(), t);
        let table = builder.table_with(
            "table",
            Materialized::<String, i64>::named("versions").versioned(minutes(1)),
        );
        builder
            .stream::<String, i64>("other")
            .join(&table, |_, version| *version)
            .to("out");
    });
    site.write("in", [(ahead, 1, t), (behind, 1, t), (ahead, 1, t + 2 * DAY)]);
    site.write("table", [(behind, 7, t), (ahead, 8, t + 2 * DAY)]);
    site.run(topology.clone()).await.unwrap();
    site.grow(6);
    assert!(site.crash("grown", topology.clone(), None, i64::MAX).await);
    site.cluster.clean_logs();
    site.write("other", [(behind, 0, t + 2 * DAY)]);
    site.run_as(site.moved(), topology.clone()).await.unwrap();
    site.grow(9);
    site.write("in", [(ahead, 1, t + 3 * DAY)]);
    site.write("other", [(behind, 0, t + 3 * DAY)]);
    site.run_as(site.successor("third", "grown"), topology).await.unwrap();
    for window in [format!("{ahead}@0"), format!("{behind}@0"), format!("{ahead}@2880")] {
        assert_eq!(site.values("out", &window), [1], "{window}");
    }
    assert_eq!(site.values("out", behind), [7, 7]);
}

#[tokio::test]
async fn later_join_records_do_not_replace_moved_ones_of_the_same_time() {
    let (site, t, keys) = (site(2), ago(HOUR), keys());
    let topology = topology(|builder| {
        let (input, other) = (
            builder.stream::<String, i64>("in"),
            builder.stream::<String, i64>("other"),
        );
        input
            .join_stream(&other, |a, _| *a, JoinWindows::of(minutes(1)))
            .to("out");
    });
    site.write("in", (0..20).map(|n| (&keys[2], n, t)).chain([(&keys[0], 0, t)]));
    site.run(topology.clone()).await.unwrap();
    site.grow(6);
    site.write("in", (1..40).map(|n| (&keys[0], n, t)));
    site.write("other", [(&keys[0], 0, t + 1)]);
    site.run_as(site.moved(), topology).await.unwrap();
    assert_eq!(site.values("out", &keys[0]), Vec::from_iter(0..40));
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
    let site = site(4);
    for has_count in [false, true] {
        site.write_keys(30);
        site.run(version(has_count)).await.unwrap();
    }
    site.grow(6);
    site.write_keys(30);
    site.run_as(site.moved(), version(true)).await.unwrap();
    (0..30).for_each(|n| assert_eq!(site.values("out", &format!("k{n}")), [n, 2 * n, 3 * n]));
}

#[tokio::test]
async fn evicted_rows_stay_evicted() {
    let (site, t, keys) = (site(2), ago(HOUR), keys());
    let topology = topology(|builder| {
        let groups = builder.stream::<String, i64>("in").group_by_key();
        groups
            .count_with(Materialized::named("lru").lru(1).caching(false))
            .to_stream()
            .to("out");
    });
    let write = || site.write("in", [(&keys[0], 1, t), (&keys[2], 1, t)]);
    write();
    site.run(topology.clone()).await.unwrap();
    site.grow(6);
    write();
    site.run_as(site.moved(), topology).await.unwrap();
    assert_eq!([0, 2].map(|n| site.values("out", &keys[n])), [[1, 1], [1, 2]]);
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
    let site = site(2);
    site.write_keys(30);
    site.run(regrouped(1)).await.unwrap();
    site.write_keys(30);
    site.run_as(site.moved().group_protocol(GroupProtocol::Classic), regrouped(5))
        .await
        .unwrap();
    site.assert_counts(30, 2);
}
