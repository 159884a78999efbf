//! The order of rows, and input that exceeds the memory budget.
use millstream::{
    partition_of,
    prelude::*,
    replay::{MemoryInput, Replay, RowOrder},
};

use super::{Triple, ordered, run};

/// Groups the records by value, which repartitions them, and writes the running count of each value.
fn counts() -> Topology {
    ordered(|builder| {
        let groups = builder.stream::<i64, i64>("in").group_by(|_, value| *value);
        groups.count().to_stream().to("out");
    })
}

#[test]
fn rows_beyond_the_budget_are_sorted_on_disk_by_time_partition_and_position() {
    let unsorted: Vec<Triple> = (0..30_000).map(|n| (n % 101, n, n * 7919 % 1000)).collect();
    let one_time: Vec<Triple> = unsorted.iter().map(|row| (row.0, row.1, 5)).collect();
    let topology = ordered(|builder| builder.stream::<i64, i64>("in").repartition().to("out"));
    for (mut rows, order) in [(unsorted, RowOrder::Sort), (one_time, RowOrder::Sorted)] {
        let directory = tempfile::tempdir().unwrap();
        let replay = Replay::new(&topology).partitions(4).memory_bytes(1 << 20);
        let replay = replay.temporary_directory(directory.path());
        let (found, report) = run(replay.input("in", MemoryInput::new(rows.clone()).row_order(order)));
        rows.sort_by_key(|(key, _, time)| (*time, partition_of(&key.to_be_bytes(), 4)));
        assert!(found == rows, "{order:?}");
        assert_eq!((report.read, report.written), (30_000, 30_000));
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}

#[test]
fn state_beyond_the_budget_gives_the_same_results() {
    let rows = || (0..20_000_i64).map(|n| (n, n % 8_000, n));
    let replay = Replay::new(&counts())
        .partitions(2)
        .memory_bytes(1 << 20)
        .round_rows(500);
    let expected: Vec<Triple> = rows().map(|(n, value, time)| (value, 1 + n / 8_000, time)).collect();
    assert!(run(replay.input("in", MemoryInput::new(rows()))).0 == expected);
}

#[test]
fn long_rounds_give_the_same_results() {
    let rows = || (0..170_000_i64).map(|n| (n, n % 40_000, n));
    let replay = Replay::new(&counts()).partitions(3).threads(1).memory_bytes(1 << 20);
    let expected: Vec<Triple> = rows().map(|(n, value, time)| (value, 1 + n / 40_000, time)).collect();
    assert!(run(replay.input("in", MemoryInput::new(rows()))).0 == expected);
}

#[test]
fn only_arrival_order_makes_rows_late() {
    let topology = ordered(|builder| {
        let by_value = TimestampExtractor::<i64, i64>::custom(|record| *record.value);
        let groups = builder
            .stream(Consumed::topic("in").timestamps(by_value))
            .group_by_key();
        let counts = groups.windowed_by(TimeWindows::of(millis(10))).count().to_stream();
        counts.map(|window, count| (window.key, count.unwrap())).to("out");
    });
    let replay = |order| {
        let rows: [Triple; 3] = [(1, 1, 0), (1, 50, 0), (1, 2, 0)];
        Replay::new(&topology).input("in", MemoryInput::new(rows).row_order(order))
    };
    let (sorted, report) = run(replay(RowOrder::Sort));
    assert_eq!((sorted, report.late), (vec![(1, 1, 1), (1, 2, 2), (1, 1, 50)], 0));
    let (_, report) = run(replay(RowOrder::Arrival));
    assert!(
        report
            .to_string()
            .starts_with("3 rows read, 2 written, 1 late, 0 skipped in "),
        "{report}"
    );
    let error = replay(RowOrder::Sorted).run().unwrap_err().to_string();
    assert!(error.contains("row 3") && error.contains("48 ms older"), "{error}");
}
