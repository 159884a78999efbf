//! Compares `top_n` with a model that sorts all rows of the table.
use std::collections::BTreeMap;

use millstream_dsl::{
    internal::{mutants, testing::Runner},
    operators::Numeric,
    prelude::*,
};

use super::{
    Changelogs, Random,
    bad_input::{dead_letter_driver, feature_error},
    row_count,
};

type Query<N> = Queryable<i64, Vec<(String, N)>>;

/// Builds a ranking in which the last three digits of a value are its group, and the other digits its score.
fn ranking<N: Numeric>(n: usize, score: fn(i64) -> N) -> (Topology, Query<N::Number>) {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table::<String, i64>("in");
    let best = table.top_n(
        "best",
        n,
        |_, value| value.rem_euclid(1_000),
        move |value| score(value.div_euclid(1_000)),
    );
    best.to_stream().map_values(|_| 0i64).to("out");
    let query = best.queryable();
    (builder.build().unwrap(), query)
}

fn compare_with_sort<N: Numeric<Number = N> + PartialEq + std::fmt::Debug>(seed: u64, score: fn(i64) -> N) {
    let (mut random, mut changelogs, mut table) = (Random(seed), Changelogs::default(), BTreeMap::new());
    let (mut n, (topology, query)) = (3, ranking(3, score));
    let mut driver = changelogs.start(&topology).unwrap();
    let sorted = |table: &BTreeMap<String, Option<i64>>, n: usize| {
        [0, 1].map(|group| {
            let rows = table.iter().filter_map(|(key, value)| Some((key.clone(), (*value)?)));
            let mut rows: Vec<_> = rows.filter(|(_, value)| value.rem_euclid(1_000) == group).collect();
            rows.sort_by_key(|(_, value)| -value);
            let top: Vec<_> = rows
                .into_iter()
                .take(n)
                .map(|(key, value)| (key, score(value.div_euclid(1_000))))
                .collect();
            (!top.is_empty()).then_some(top)
        })
    };
    for _ in 0..300 {
        let (before, restarts) = (sorted(&table, n), random.int_below(30) == 0);
        if restarts {
            n = random.pick(&[1, 3, 6]);
            driver = changelogs.restart(&driver, &ranking(n, score).0);
        }
        let key = random.int_below(16).to_string();
        let value = (random.int_below(4) > 0).then(|| (random.int_below(9) - 4) * 1_000 + random.int_below(2));
        table.insert(key.clone(), value);
        driver.pipe("in", key, value).unwrap();
        driver.advance_wall_clock(millis(1)).unwrap();
        let after = sorted(&table, n);
        assert_eq!(
            [0, 1].map(|group| driver.query(&query, &group).unwrap()),
            after,
            "seed {seed}"
        );
        let updates = driver.read::<i64, i64>("out").unwrap().len();
        assert!(restarts || updates == before.iter().zip(&after).filter(|(a, b)| a != b).count());
    }
    table
        .into_keys()
        .for_each(|key| driver.pipe("in", key, None::<i64>).unwrap());
    assert_eq!(
        ["best-ranks", "best-lists", "best"].map(|store| row_count(&driver, store)),
        [1, 0, 0]
    );
}

#[test]
fn top_n_matches_a_full_sort_despite_falling_scores_restarts_and_changes_of_n() {
    for seed in 0..2 {
        compare_with_sort(seed, |n| n * (i64::MAX / 4));
        compare_with_sort(seed + 2, |n| n as f64 / 3.0);
    }
}

#[test]
fn raising_n_rebuilds_idle_groups_and_changing_the_score_type_is_rejected() {
    let mut changelogs = Changelogs::default();
    let driver = changelogs.start(&ranking(1, |n| n).0).unwrap();
    (0..300i64)
        .chain(1_000..1_300)
        .for_each(|n| driver.pipe("in", n.to_string(), n).unwrap());
    let (topology, query) = ranking(2, |n| n);
    let driver = changelogs.restart(&driver, &topology);
    (0..2).for_each(|_| driver.advance_wall_clock(millis(1)).unwrap());
    assert!((0..300).all(|group| driver.query(&query, &group).unwrap().unwrap().len() == 2));
    assert!(
        changelogs
            .start(&ranking(2, |n| n as f64).0)
            .err()
            .unwrap()
            .to_string()
            .contains("another type")
    );
}

#[test]
fn nan_is_rejected_and_removes_the_old_score() {
    let (topology, query) = ranking(5, |n| [Some(-0.0), Some(0.0), Some(f64::NAN), None][n as usize]);
    let error = TopologyTestDriver::new(&topology)
        .unwrap()
        .pipe("in", "a".to_owned(), 2_000i64);
    assert_eq!(
        feature_error(error.unwrap_err()),
        Some(FeatureError::NotFinite("best".into()))
    );
    let driver = dead_letter_driver(&topology);
    for (key, value) in [("a", 0i64), ("b", 1_000), ("c", 0), ("c", 2_000), ("d", 3_000)] {
        driver.pipe("in", key.to_owned(), value).unwrap();
    }
    assert_eq!(
        driver.query(&query, &0).unwrap().unwrap(),
        [("a".to_owned(), 0.0), ("b".to_owned(), 0.0)]
    );
    assert_eq!(driver.dropped_records(), 1);
}

/// Simulates a crash under at-least-once processing, just after the top row was deleted. The deletion has reached the
/// changelog of `best-ranks`, but not those of the other stores. Returns the top key after the deletion is reprocessed.
fn top_key_after_crash() -> String {
    let (topology, query) = ranking(1, |n| n);
    let (runner, mut changelogs) = (Runner::new(&topology).unwrap(), Changelogs::default());
    let mut log = |store: &str| {
        let rows = runner
            .graph()
            .state()
            .key_value(store)
            .unwrap()
            .range(None, None, false);
        for row in rows.map(Result::unwrap) {
            changelogs
                .0
                .insert((store.to_owned(), row.key.to_vec()), (row.value.to_vec(), 0));
        }
    };
    runner.graph().defer_deletions(true);
    runner.pipe("in", "a".to_owned(), 9_000i64).unwrap();
    runner.pipe("in", "b".to_owned(), 4_000i64).unwrap();
    runner.graph().output_acknowledged().unwrap();
    log("best");
    log("best-lists");
    runner.pipe("in", "a".to_owned(), None::<i64>).unwrap();
    log("best-ranks");
    let driver = changelogs.start(&topology).unwrap();
    driver.pipe("in", "a".to_owned(), None::<i64>).unwrap();
    driver.query(&query, &0).unwrap().unwrap().remove(0).0
}

#[test]
fn a_list_that_was_not_acknowledged_is_sent_again() {
    assert_eq!(top_key_after_crash(), "b");
    mutants::inject(Some("TopNListNotResent"));
    let leader = top_key_after_crash();
    mutants::inject(None);
    assert_eq!(leader == "a", mutants::AVAILABLE);
}
