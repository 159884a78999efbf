//! Patterns, directories and the merge of overlapping files.
use millstream::replay::{Input, RowOrder};
use millstream_files::{FileInput, TimeUnit};

use crate::support::*;

fn open(folder: &Folder, pattern: &str) -> FileInput<String> {
    FileInput::open(folder.path(pattern))
        .time_column("at")
        .time_unit(TimeUnit::Milliseconds)
}

#[test]
fn overlapping_files_are_merged_by_time_then_name() {
    let folder = Folder::new();
    folder.file("a.csv", "at,value\n2,a2\n5,a5\n");
    folder.file("b.csv.gz", gzip("value;at\nbad\nb1;1\nb2;2\nb9;9\n"));
    folder.file("c/d.jsonl", "{\"at\":5,\"value\":\"d5\"}\n");
    folder.file("empty.csv", "at,value\n");
    for ignored in ["_SUCCESS", "_temporary/x.csv", ".hidden.csv", "notes.md"] {
        folder.file(ignored, "at,value\n0,no\n");
    }
    let all = |input| {
        let outcome = read::<FileInput<String>>(input);
        assert_eq!((outcome.bad.len(), outcome.fatal), (1, None));
        outcome
            .rows
            .into_iter()
            .filter_map(|row| row.value)
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(all(open(&folder, "")), "b1 a2 b2 a5 d5 b9");
    assert_eq!(all(open(&folder, "*.csv*")), "b1 a2 b2 a5 b9");
    assert_eq!(all(open(&folder, "").arrival_order()), "a2 a5 b1 b2 b9 d5");
    assert_eq!(open(&folder, "").sort().order(), RowOrder::Sort);
    assert_fails(open(&folder, "*.parquet"), &["*.parquet", "no file matches"]);
    assert_fails(open(&folder, "missing.csv"), &["missing.csv", "cannot read"]);
}

#[test]
fn position_and_progress_follow_the_rows() {
    let folder = Folder::new();
    folder.file("a.csv", "at,value\n1,x\n3,x\n");
    folder.file("b.csv", "at,value\n\n2,x\n");
    let mut input = open(&folder, "*.csv");
    assert_eq!(input.progress(), Some(0.0));
    for position in ["a.csv, line 2", "b.csv, line 3", "a.csv, line 3"] {
        input.next_row().unwrap().unwrap();
        assert_contains(&input.position(), &[position]);
    }
    assert!(input.next_row().unwrap().is_none());
    assert_eq!(input.progress(), Some(1.0));
}

#[test]
fn only_overlapping_files_count_towards_the_limit() {
    let folder = Folder::new();
    for n in 0..300 {
        let line = |time| format!("{{\"at\":{time},\"value\":\"x\"}}\n");
        folder.file(&format!("apart/{n}.jsonl"), line(n * 2) + &line(n * 2 + 1));
        folder.file(&format!("overlap/{n}.jsonl"), line(n) + &line(1_000));
    }
    assert!(rows(open(&folder, "apart")).iter().map(|row| row.timestamp).eq(0..600));
    assert_fails(open(&folder, "overlap"), &["256 files overlap", "`sort`"]);
    assert_eq!(rows(open(&folder, "overlap").sort()).len(), 600);
}

#[test]
fn ambiguous_file_name_in_a_directory_is_an_error() {
    for name in ["_b.csv", "old/b.csv.1", "b.csv.2.gz", "b.csv.bz2"] {
        let folder = Folder::new();
        folder.file("a.csv", "at,value\n2,a\n");
        folder.file(name, "at,value\n3,b\n");
        assert_fails(open(&folder, ""), &[name, "pattern"]);
        assert_eq!(values(open(&folder, "a*")), ["a"]);
    }
}

#[test]
fn missing_header_error_does_not_quote_the_first_row() {
    let folder = Folder::new();
    folder.file("a.csv", "at,value\n2,a\n");
    folder.file("b.csv", "1700000000000,secret\n1700000000001,secret\n");
    let message = read(open(&folder, "")).fatal.unwrap();
    assert_contains(&message, &["b.csv", "add a header"]);
    assert!(!message.contains("secret"), "{message}");
}
