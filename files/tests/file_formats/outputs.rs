//! Tests the content of output files, and that the target file changes only on commit.
use std::collections::BTreeMap;

use millstream::replay::{Output, Row};
use millstream_files::{FileInput, FileOutput, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::*;

const NAMES: [&str; 6] = ["o.csv", "o.tsv", "o.csv.gz", "o.jsonl", "o.jsonl.gz", "o.parquet"];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Verdict {
    Review { reason: String },
    Score(f64),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Shop {
    name: String,
    opened: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Wide {
    id: u64,
    is_late: Option<bool>,
    mean: Option<f64>,
    shop: Option<Shop>,
    last: Vec<Option<i32>>,
    pair: (u8, String),
    verdict: Option<Verdict>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extra: Option<String>,
}

/// Returns row `n`. Optional fields are `None` up to row 4,200, so the writer first sees them in its second batch.
fn wide(n: u64) -> Wide {
    let late = (n > 4_200 && n.is_multiple_of(2)).then_some(n);
    Wide {
        id: late.map_or(n, |n| u64::MAX - n),
        is_late: late.map(|_| true),
        mean: late.map(|n| n as f64 / 7.0),
        shop: late.map(|n| Shop {
            name: format!("\"a\",\n{n}"),
            opened: Timestamp(T),
        }),
        last: late.map_or(Vec::new(), |_| vec![Some(-1), None]),
        pair: (1, "x".to_owned()),
        verdict: late.map(|n| match n % 4 {
            0 => Verdict::Score(0.5),
            _ => Verdict::Review { reason: "r".to_owned() },
        }),
        extra: late.map(|n| n.to_string()),
    }
}

#[test]
fn no_value_is_lost_when_columns_appear_in_a_later_batch() {
    let expected: Vec<_> = (0..4_300).map(wide).collect();
    for name in ["o.tsv", "o.csv.gz", "o.jsonl", "o.parquet"] {
        let folder = Folder::new();
        let output = FileOutput::create(folder.path(name))
            .key_column("key")
            .time_column("time");
        write(output, expected.clone()).unwrap();
        assert_eq!(folder.names(), [name]);
        let found = rows(
            FileInput::<Wide>::open(folder.path(name))
                .key_column("key")
                .time_column("time"),
        );
        assert_eq!(found.len(), expected.len());
        for ((row, expected), time) in found.iter().zip(&expected).zip(T..) {
            let found = (row.key.as_deref(), row.timestamp, row.value.as_ref());
            assert_eq!(found, (Some("k"), time, Some(expected)), "{name}");
        }
    }
}

#[test]
fn flattened_maps_become_columns_and_integers_widen_to_floats() {
    #[derive(Serialize)]
    struct Flat {
        id: u32,
        #[serde(flatten)]
        features: BTreeMap<&'static str, Value>,
    }
    let flat = |id| Flat {
        id,
        features: [
            ("sum", if id < 4_100 { json!(2) } else { json!(2.5) }),
            ("never", Value::Null),
        ]
        .into(),
    };
    let folder = Folder::new();
    for name in ["o.csv", "o.parquet"] {
        write(FileOutput::create(folder.path(name)), (0..4_101).map(flat)).unwrap();
        let input = FileInput::<Value>::open(folder.path(name)).time(|_| 0);
        assert_eq!(input.columns().unwrap(), ["id", "never", "sum"]);
        let found = values(input);
        assert_eq!(found[0]["sum"].as_f64(), Some(2.0));
        assert_eq!(found[4_100], json!({"id": 4_100, "never": null, "sum": 2.5}));
    }
}

#[test]
fn map_keys_become_column_names() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
    enum Channel {
        Web,
    }
    fn text<K: Ord + Serialize + Send + 'static>(key: K) -> Result<String, String> {
        let (folder, map) = (Folder::new(), BTreeMap::from([(key, 1)]));
        write(FileOutput::create(folder.path("o.csv")), [map]).map_err(|error| error.to_string())?;
        Ok(folder.text("o.csv").replace('\r', ""))
    }
    assert_eq!(text(7_u8).unwrap(), "7\n1\n");
    assert_eq!(text(Some('x')).unwrap(), "x\n1\n");
    assert_eq!(text(Channel::Web).unwrap(), "Web\n1\n");
    for result in [text(true), text((1, 2)), text(None::<u8>), text(Timestamp(0))] {
        assert_contains(&result.unwrap_err(), &["o.csv", "text or integers"]);
    }
}

#[test]
fn plain_values_and_tombstones_have_a_value_column() {
    let folder = Folder::new();
    for name in NAMES {
        let mut output = FileOutput::<i64>::create(folder.path(name))
            .key_column("card")
            .time_column("at");
        output.write(Row::new(Some("a".to_owned()), Some(-7), T)).unwrap();
        output.write(Row::new(Some("b".to_owned()), None, T + 1)).unwrap();
        output.commit().unwrap();
        let input = FileInput::<Option<i64>>::open(folder.path(name)).time_column("at");
        assert_eq!(values(input), [Some(-7), None], "{name}");
    }
    let csv = "card,at,value\na,2025-03-04T10:30:00.000Z,-7\nb,2025-03-04T10:30:00.001Z,\n";
    assert_eq!(folder.text("o.csv"), csv);
    let first = r#"{"card":"a","at":"2025-03-04T10:30:00.000Z","value":-7}"#;
    assert_eq!(folder.text("o.jsonl").lines().next(), Some(first));
}

#[test]
fn output_without_rows_is_readable() {
    let folder = Folder::new();
    for name in NAMES {
        let input = || FileInput::<Wide>::open(folder.path(name)).time_column("at");
        write(FileOutput::<Wide>::create(folder.path(name)), []).unwrap();
        assert_eq!(values(input()), []);
        write(FileOutput::create(folder.path(name)).since(T + 1), [wide(0)]).unwrap();
        assert_eq!(values(input()), []);
        assert!(
            name.contains("jsonl") || input().columns().unwrap()[0] == "id",
            "{name}"
        );
    }
}

#[test]
fn since_leaves_out_earlier_rows() {
    let folder = Folder::new();
    let mut output = FileOutput::<i64>::create(folder.path("o.csv")).since(Timestamp(5));
    let written = [4, 5, 3, 6].map(|time| output.write(Row::new(None, Some(time), time)).unwrap());
    output.commit().unwrap();
    assert_eq!(
        (written, &*folder.text("o.csv")),
        ([false, true, false, true], "value\n5\n6\n")
    );
}

#[test]
fn text_cannot_become_a_formula_unless_allowed() {
    let folder = Folder::new();
    let row = json!({"=h": "=1+1", "b": " @x", "c": "-2", "d": -2, "e": "\t+1", "f": "a;=1"});
    write(FileOutput::create(folder.path("o.csv")), [row.clone()]).unwrap();
    assert_eq!(
        folder.text("o.csv"),
        "'=h,b,c,d,e,f\n'=1+1,' @x,-2,-2,\"'\t+1\",\"a;=1\"\n"
    );
    write(FileOutput::create(folder.path("o.csv")).allow_formulas(), [row]).unwrap();
    assert_eq!(folder.text("o.csv"), "=h,b,c,d,e,f\n=1+1, @x,-2,-2,\"\t+1\",\"a;=1\"\n");
}

#[test]
fn target_changes_only_in_commit() {
    for name in NAMES {
        let folder = Folder::new();
        let mut output = FileOutput::<i64>::create(folder.file(name, "old"));
        output.write(Row::new(None, Some(1), T)).unwrap();
        output.flush().unwrap();
        let second = write(FileOutput::create(folder.path(name)), [1]).unwrap_err();
        assert_contains(second.message(), &["another output"]);
        drop(output);
        assert_eq!(
            (folder.names(), folder.text(name)),
            (vec![name.to_owned()], "old".to_owned())
        );
    }
}

#[test]
fn failed_output_cannot_be_committed() {
    let folder = Folder::new();
    let mut output = FileOutput::<Value>::create(folder.path("o.parquet"));
    output.write(Row::new(None, Some(json!({"a": {"b": 1}})), T)).unwrap();
    let error = output
        .write(Row::new(None, Some(json!({"a": {"b": "x"}})), T))
        .unwrap_err();
    assert_contains(error.message(), &["o.parquet, column `a.b`", "integers and text"]);
    assert!(output.flush().is_err() && output.commit().is_err() && folder.names().is_empty());
    let inexact = write(
        FileOutput::create(folder.path("o.parquet")),
        [json!(i64::MAX), json!(0.5)],
    );
    assert_contains(inexact.unwrap_err().message(), &["integers and floats"]);
    for name in NAMES {
        let twice = write(FileOutput::create(folder.path(name)).key_column("id"), [wide(0)]);
        assert_contains(twice.unwrap_err().message(), &["two columns are named `id`"]);
    }
    assert!(folder.names().is_empty());
    let nowhere = write(FileOutput::create(folder.path("missing/o.csv")), [1]);
    assert_contains(
        &nowhere.unwrap_err().to_string(),
        &["missing/o.csv", "directory exists"],
    );
    std::fs::create_dir(folder.path("d.csv")).unwrap();
    assert_contains(
        write(FileOutput::create(folder.path("d.csv")), [1])
            .unwrap_err()
            .message(),
        &["regular file"],
    );
}
