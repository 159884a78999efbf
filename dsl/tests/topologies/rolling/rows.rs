//! The size, the lifetime and the compatibility of the stored rows, and the work to read them.
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use millstream_dsl::prelude::*;

use super::{Changelogs, Random, pipe_one, rolling};

const DAY: i64 = 86_400_000;

/// `released_rows.txt` has the rows in the format of 6b86b4da after 250 records, of which number 205 was 55 s ahead. The
/// digest is that of the results with which the same code continued.
#[test]
fn released_rows_continue_with_the_released_results() {
    let mut f = Rolling::<i64>::named("f")
        .grace(seconds(60))
        .tiles(seconds(5), seconds(20));
    let horizons = [seconds(20), seconds(200)];
    f.sum("sum", horizons, |n| *n);
    f.last("last", 3, horizons, |n| *n);
    f.distinct("values", horizons, |n| *n);
    f.quantile("median", 0.5, horizons, |n| *n);
    let bytes =
        |hex: &str| Vec::from_iter((0..hex.len() / 2).map(|n| u8::from_str_radix(&hex[2 * n..][..2], 16).unwrap()));
    let rows = include_str!("released_rows.txt")
        .lines()
        .map(|row| row.split_once(':').unwrap());
    let changelogs = Changelogs(
        rows.map(|(key, value)| (("f".to_owned(), bytes(key)), (bytes(value), 0)))
            .collect(),
    );
    let driver = changelogs
        .start(&rolling(f, |r| serde_json::to_string(r).unwrap()))
        .unwrap();
    let results = (250..900).flat_map(|n| pipe_one(&driver, "a", n * n % 101, n * 1_000).unwrap().into_bytes());
    assert_eq!(
        millstream_dsl::internal::fnv::extend(0, results),
        5_781_535_047_542_088_597
    );
}

#[test]
#[expect(clippy::print_stdout, reason = "bench/README.md quotes the counts")]
fn last_logs_at_most_twice_the_bytes_with_tiles() {
    for (length, step, exact_up_to) in [(10, 50, 4), (100, 10, 0), (10, 1_500, 20)] {
        let [plain, tiled] = [millis(1), seconds(1)].map(|tile| {
            let mut f = Rolling::<i64>::named("f")
                .grace(seconds(1))
                .tiles(tile, seconds(exact_up_to));
            f.last("ids", length, [seconds(168)], |n| format!("{n:036}"));
            f.count("count", [seconds(exact_up_to)]);
            let driver = TopologyTestDriver::new(&rolling(f, |_| String::new())).unwrap();
            (0..1_000).for_each(|n| drop(pipe_one(&driver, "a", n, n * step)));
            let logged = driver
                .produced()
                .into_iter()
                .flat_map(|record| [record.key, record.value]);
            logged.flatten().map(|bytes| bytes.len()).sum::<usize>()
        });
        println!("last {length}, every {step} ms: {tiled} bytes with tiles, {plain} without");
        assert!(tiled <= 2 * plain);
    }
}

/// Each entry or summary that is read costs one merge.
#[test]
#[expect(clippy::print_stdout, reason = "bench/README.md quotes the counts")]
fn distinct_stays_flat_after_records_from_the_future() {
    let merges = Arc::new(AtomicUsize::new(0));
    let (mut f, counted) = (Rolling::<i64>::named("f"), merges.clone());
    let count = move |a: i64, _: &i64| {
        counted.fetch_add(1, Ordering::Relaxed);
        a
    };
    f.fold("reads", [days(1)], |_| 0, count);
    let [values] = f.distinct("values", [days(1)], |n| *n);
    let driver = TopologyTestDriver::new(&rolling(f, move |r| r[values].to_string())).unwrap();
    // One of these values never recurs, one once, and one in every other record.
    for value in [-1, 77, 0] {
        pipe_one(&driver, "a", value, 55_000);
    }
    for n in 0..4_000 {
        assert_eq!(
            pipe_one(&driver, "a", n % 2 * n, n * 10),
            Some(((n + 3) / 2).to_string())
        );
        if n % 1_000 == 999 {
            let reads = merges.swap(0, Ordering::Relaxed);
            println!("distinct, the thousand up to record {n}: {reads} entries and summaries");
            assert!(reads < 50_000);
        }
    }
}

/// Returns the lowest number in the stored texts such as `value-00012`.
fn oldest_value(changelogs: &mut Changelogs, driver: &TopologyTestDriver) -> Option<i64> {
    changelogs.append(&driver.produced());
    driver.clear_produced();
    let parts = changelogs.0.iter().flat_map(|((_, key), (value, _))| [key, value]);
    let numbers = parts
        .flat_map(|part| part.windows(11))
        .filter_map(|text| text.strip_prefix(b"value-"));
    numbers
        .map(|number| str::from_utf8(number).unwrap().parse().unwrap())
        .min()
}

/// A shop has 5,000 buyers on one day, and then one a day.
#[test]
fn a_backlog_of_values_is_deleted_within_twice_its_horizon() {
    let (mut f, mut changelogs) = (Rolling::<i64>::named("f").grace(hours(1)), Changelogs::default());
    f.distinct("buyers", [days(30)], |n| format!("value-{n:05}"));
    let driver = changelogs.start(&rolling(f, |_| String::new())).unwrap();
    (0..5_000).for_each(|n| drop(pipe_one(&driver, "shop", n, 0)));
    (1..=60).for_each(|day| drop(pipe_one(&driver, "shop", 5_000 + day, day * DAY)));
    assert!(oldest_value(&mut changelogs, &driver) > Some(5_000));
}

/// Each value names its second. Those of the rare `last` are also copied to the summaries of much later pages.
#[test]
fn no_value_is_stored_for_more_than_twice_the_retention() {
    for (seed, tile) in (0..8).zip([1, 5_000].into_iter().cycle()) {
        let (mut random, mut changelogs) = (Random(seed), Changelogs::default());
        let mut f = Rolling::<i64>::named("f")
            .grace(seconds(5))
            .tiles(millis(tile), seconds(50))
            .emit_if(|_| false);
        let text = |n: &i64| format!("value-{n:05}");
        f.distinct("short", [seconds(50)], text);
        f.distinct("long", [seconds(100)], text);
        f.delayed(seconds(60)).distinct("delayed", [seconds(seed * 5)], text);
        f.last("last", 5, [seconds(100)], move |n| (n % 20 == 0).then(|| text(n)));
        let driver = changelogs.start(&rolling(f, |_| String::new())).unwrap();
        let mut now = 100;
        for _ in 0..30 {
            for _ in 0..random.pick(&[1, 1, 3, 70]) {
                now += random.int_below(3);
                let time = now - random.pick(&[0, 0, 0, 0, 3, 90]);
                driver.pipe_at("in", "a".to_owned(), time, time * 1_000).unwrap();
            }
            now += random.int_below(100);
            driver.advance_stream_time(now * 1_000).unwrap();
            let age = now - oldest_value(&mut changelogs, &driver).unwrap_or(now);
            assert!(age <= 2 * (105 + tile as i64 / 1_000) + 2, "seed {seed}: {age} s");
        }
    }
}
