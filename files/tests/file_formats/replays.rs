//! Files as the inputs and outputs of whole replays.
use std::process::Command;

use millstream::{
    prelude::*,
    replay::{MemoryInput, Replay},
};
use millstream_files::{FileInput, FileOutput};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde::{Deserialize, Serialize};

use crate::support::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Card {
    limit: i64,
}
millstream::json_serde!(Card);

fn topology(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder);
    builder.build().unwrap()
}

#[test]
fn tombstones_round_trip_through_a_table() {
    let topology = topology(|builder| builder.table::<String, Card>("in").to_stream().to("out"));
    let folder = Folder::new();
    folder.file("in.csv", "card,at,limit,Deleted\na,0,5,\nb,0,7,no\na,0,,yes\n");
    let open = |name| {
        let input = FileInput::<Card>::open(folder.path(name)).key_column("card");
        input.time_column("at").tombstone_column("deleted")
    };
    for name in ["o.csv", "o.jsonl", "o.parquet"] {
        let output = FileOutput::<Card>::create(folder.path(name)).key_column("card");
        let output = output.time_column("at").tombstone_column("deleted");
        let replay = Replay::new(&topology).state_in_memory(true);
        replay.input("in", open("in.csv")).output("out", output).run().unwrap();
        let found = rows(open(name))
            .into_iter()
            .map(|row| (row.key.unwrap(), row.value.map(|card| card.limit)));
        let expected = [("a", Some(5)), ("b", Some(7)), ("a", None)].map(|(key, limit)| (key.to_owned(), limit));
        assert_eq!(Vec::from_iter(found), expected, "{name}");
    }
    assert_fails(open("in.csv").tombstone_column("gone"), &["no column `gone`"]);
    assert_contains(
        &read(open("in.csv").time(|card| card.limit)).bad[0],
        &["line 4, column `limit`"],
    );
}

#[test]
fn error_of_an_operator_names_the_file_and_line_of_its_row() {
    let topology = topology(|builder| {
        builder.event_time(EventTime::ordered());
        let (other, cards) = (builder.stream::<String, Card>("other"), builder.stream("in"));
        let limits = other.merge(&cards).map(|_, card| (card.limit % 5, card.limit));
        let checked = limits
            .repartition()
            .try_map_values(|n| u16::try_from(*n).map(i64::from));
        checked.to("out");
    });
    let folder = Folder::new();
    let lines = |step: i64| String::from_iter((0..3_000).map(|n| format!("c{},{},{n}\n", n % 7, T + n * step)));
    // To test the line number, the rows before the failing row (-1) are out of order, span two lines, or are skipped.
    let last = format!("\"two\nlines\",{T},1\nc1,{T},none\nc1,{},-1\nc1,{T},1\n", T + 5);
    folder.file("in/a.csv", format!("card,at,limit\n{}", lines(1)));
    folder.file("in/b.csv", format!("card,at,limit\n{}{last}", lines(2)));
    let open = |name| {
        FileInput::<Card>::open(folder.path(name))
            .key_column("card")
            .time_column("at")
    };
    for input in [open("in").sort(), open("in").arrival_order()] {
        let handlers = Handlers {
            deserialization: std::sync::Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let replay = Replay::new(&topology).partitions(4).handlers(handlers);
        let error = replay.input("other", open("in/a.csv")).input("in", input).run();
        assert_contains(&error.unwrap_err().to_string(), &["b.csv, line 3005: ", "operator"]);
    }
}

#[test]
fn a_feature_column_with_only_nulls_keeps_its_declared_type() {
    let topology = topology(|builder| {
        let mut features = Rolling::<i64>::named("card");
        features.since_previous("gap", [days(1)], |_| true);
        features.mean("none", [days(1)], |_| None::<f64>);
        let cards = builder.stream::<i64, i64>("in").group_by_key();
        cards.rolling(features, |_, r| r.columns()).to("out");
    });
    let folder = Folder::new();
    let output = FileOutput::<FeatureColumns, i64>::create(folder.path("o.parquet"));
    let replay = Replay::new(&topology).state_in_memory(true).output("out", output);
    replay.input("in", MemoryInput::new([(1_i64, 1_i64, T)])).run().unwrap();
    let file = std::fs::File::open(folder.path("o.parquet")).unwrap();
    let reader = ParquetRecordBatchReaderBuilder::try_new(file).unwrap();
    let types = reader
        .schema()
        .fields()
        .iter()
        .map(|field| field.data_type().to_string());
    assert_eq!(Vec::from_iter(types), ["Int64", "Float64"]);
    let found = values(FileInput::<serde_json::Value>::open(folder.path("o.parquet")).time(|_| 0));
    assert_eq!(found, [serde_json::json!({"card_gap_1d": null, "card_none_1d": null})]);
}

fn copy_error(input: impl millstream::replay::Input, to: std::path::PathBuf) -> String {
    let topology = topology(|builder| builder.stream::<String, Card>("in").to("out"));
    let replay = Replay::new(&topology).input("in", input);
    replay
        .output("out", FileOutput::<Card>::create(to))
        .run()
        .unwrap_err()
        .to_string()
}

/// Returns cards whose limits do not compress well.
fn cards(count: i64) -> impl Iterator<Item = Card> + Send {
    (0..count).map(|n| Card {
        limit: n.wrapping_mul(0x1e37_79b9_7f4a_7c15),
    })
}

#[test]
fn missing_directory_is_reported_before_the_input_is_read() {
    let folder = Folder::new();
    let input = FileInput::<Card>::open(folder.path("none.csv")).time(|_| 0);
    assert_contains(
        &copy_error(input, folder.path("missing/o.parquet")),
        &["o.parquet", "directory exists"],
    );
}

#[test]
fn truncated_input_leaves_no_output() {
    for name in ["in.csv.gz", "in.jsonl.gz", "in.parquet"] {
        let folder = Folder::new();
        write(FileOutput::create(folder.path(name)), cards(15_000)).unwrap();
        let bytes = std::fs::read(folder.path(name)).unwrap();
        let input = FileInput::<Card>::open(folder.file(name, &bytes[..bytes.len() - 20]));
        let error = copy_error(input.time(|card| card.limit.signum().abs()), folder.path("o.csv"));
        assert_contains(&error, &[name, "truncated"]);
        assert_eq!(folder.names(), [name]);
    }
}

/// Simulates a full disk with `ulimit -f`. That limit applies to a whole process, so the test reruns itself as a child.
#[cfg(unix)]
#[test]
fn full_disk_keeps_the_old_output() {
    const IS_LIMITED: &str = "MILLSTREAM_TEST_FILE_SIZE_IS_LIMITED";
    if std::env::var_os(IS_LIMITED).is_none() {
        let script = "trap '' XFSZ; ulimit -f 8; exec \"$0\" full_disk_keeps_the_old_output";
        let mut child = Command::new("sh");
        child.args(["-c", script]).arg(std::env::current_exe().unwrap());
        let output = child.env(IS_LIMITED, "1").output().unwrap();
        return assert_contains(&String::from_utf8_lossy(&output.stdout), &["ok. 1 passed"]);
    }
    // With few rows the write fails when the file is completed, and with many it fails earlier.
    let names = ["o.csv", "o.csv.gz", "o.jsonl", "o.jsonl.gz", "o.parquet"];
    for (name, count) in names.into_iter().flat_map(|name| [(name, 1_500), (name, 10_000)]) {
        let folder = Folder::new();
        let input = MemoryInput::new(cards(count).map(|card| (String::new(), card, T)));
        assert_contains(&copy_error(input, folder.file(name, "old")), &[name, "free space"]);
        assert_eq!((folder.names(), &*folder.text(name)), (vec![name.to_owned()], "old"));
    }
}
