//! Bad rows, truncated files and size limits.
use millstream_files::FileInput;
use serde::Deserialize;
use serde_json::Value;

use crate::support::*;

#[test]
fn bad_csv_rows_name_file_line_and_column_but_no_value() {
    let text = b"Title\r\ncard_id,at,Amount,note\r\n1,0,1,\"a\r\nb\"\r\n\r\n2,0,secret,\r\n3,secret\r\n\
        4,0,,\r\n5,0,1,secr\xe9t\r\n6,0,1,,secret\r\n7,0,1,\r\n";
    let outcome = read(Folder::new().payments("p.csv", text));
    assert_eq!((outcome.rows.len(), outcome.bad.len(), outcome.fatal), (2, 5, None));
    assert_contains(&outcome.bad[0], &["p.csv, line 6, column `Amount`: expected a number"]);
    assert_contains(
        &outcome.bad[1],
        &["p.csv, line 7: the row has 2 fields, but the header has 4"],
    );
    assert_contains(&outcome.bad[2], &["line 8, column `Amount`", "empty"]);
    assert_contains(&outcome.bad[3], &["line 9, column `note`", "UTF-8"]);
    assert_contains(&outcome.bad[4], &["line 10: the row has 5 fields"]);
    assert!(!outcome.bad.concat().contains("secr"));
}

#[test]
fn bad_json_rows_name_the_field_but_no_value() {
    #[derive(Deserialize)]
    enum Kind {
        Debit,
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only errors are checked")]
    struct Inner {
        kind: Kind,
        small: Option<u8>,
        address: Option<std::net::Ipv4Addr>,
        counts: Option<std::collections::BTreeMap<String, u8>>,
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only errors are checked")]
    struct Outer {
        inner: Inner,
    }
    let text = r#"{"inner":{"kind":"secret"}}
{"inner":{"kind":"Debit","small":4242}}
{"inner":{"kind":"Debit","address":"secret"}}
{"inner":{"kind":"Debit","counts":{"secret":"secret"}}}
{"inner":"secret"}
{"inner":secret}
{}
{"inner":{"KIND":"Debit"}}
"#;
    let folder = Folder::new();
    let outcome = read(FileInput::<Outer>::open(folder.file("p.jsonl", text)).time(|_| 0));
    assert_eq!((outcome.rows.len(), outcome.bad.len(), outcome.fatal), (1, 7, None));
    assert_contains(
        &outcome.bad[0],
        &["p.jsonl, line 1, column `inner.kind`: expected one of Debit"],
    );
    assert_contains(&outcome.bad[1], &["line 2, column `inner.small`", "u8"]);
    assert_contains(&outcome.bad[5], &["line 6: invalid JSON at character 10"]);
    assert_contains(&outcome.bad[6], &["line 7", "`inner` is missing"]);
    let all = outcome.bad.concat();
    assert!(!all.contains("secret") && !all.contains("4242"), "{all}");
}

#[test]
fn missing_columns_and_wrong_formats_are_fatal() {
    let folder = Folder::new();
    let missing = folder.payments("p.csv", "card_id,at,sum\n1,0,2\n");
    assert_fails(missing, &["no column `amount`", "card_id, at, sum", "`column`"]);
    let no_time = folder.payments("p.csv", "card_id,at,amount\n1,0,2\n");
    assert_fails(no_time.time_column("booked"), &["no column `booked`", "`time_column`"]);
    let twice = folder.payments("p.csv", "card_id,at,Amount,AMOUNT\n1,0,2,3\n");
    assert_fails(twice, &["several columns", "`amount`"]);
    let headless = read(folder.payments("p.csv", "4242,0,2\n4242,0,3\n")).fatal.unwrap();
    assert!(headless.contains("header") && !headless.contains("4242"), "{headless}");
    assert_fails(folder.payments("p.csv", b"PK\x03\x04"), &["Excel"]);
    assert_fails(folder.payments("p.json", "{\n\"rows\": []\n}\n"), &["not JSON Lines"]);
    assert_fails(folder.payments("p.jsonl", "{}\r{}\r"), &["carriage returns"]);
}

#[test]
fn first_row_of_a_file_without_a_header_is_not_in_the_error() {
    let folder = Folder::new();
    for row in [
        "ann;7,50",
        "ann;7 EUR",
        "ann,1e3",
        "ann\t$7",
        "ann|4 March|7.5",
        "ann lee,ann@example.com",
        "ann,note,7",
    ] {
        let error = read(folder.payments("p.csv", format!("{row}\n{row}\n"))).fatal.unwrap();
        assert!(error.contains("header") && !error.contains("ann"), "{error}");
    }
    let partly_known = folder.payments("p.csv", "card_id,at,30 day sum\n1,0,2\n");
    assert_fails(partly_known, &["the columns are card_id, at, 30 day sum"]);
}

#[test]
fn data_rows_are_not_mistaken_for_a_header_or_title() {
    let folder = Folder::new();
    for only_row in [
        "c1,2025-03-10 10:00:00,12.5\n",
        "c1;0;1.234",
        "value,0,2\n",
        "c1,0,2,Amount\n",
    ] {
        assert_fails(folder.payments("p.csv", only_row), &["add a header"]);
    }
    let single = FileInput::<i64>::open(folder.file("v.csv", "value,0,2\n"));
    assert_fails(single.time(|_| 0), &["add a header"]);
    for header in ["card_id,at,amount\n", "card_id,at,amount,2024\n", "value\n"] {
        assert_eq!(values(folder.payments("p.csv", header)), []);
    }
    for below in ["", "c2,0,3\n"] {
        let late_header = folder.payments("p.csv", format!("c1,0,2\ncard_id,at,amount\n{below}"));
        assert_fails(late_header, &["line 1", "header in line 2", "`header_line`"]);
    }
    let chosen = folder.payments("p.csv", "c1,0,2\ncard_id,at,amount\nc2,0,3\n");
    assert_eq!(values(chosen.header_line(2)).len(), 1);
    let titled = folder.payments("p.csv", "From,2025-03-04,\ncard_id,at,amount\nc2,0,3\n");
    assert_eq!(values(titled).len(), 1);
}

#[test]
fn numeric_first_row_is_not_mistaken_for_a_single_column_header() {
    let folder = Folder::new();
    let open = |text: &str| FileInput::<Value>::open(folder.file("p.csv", text)).time(|_| 0);
    for text in ["name,2024,2025\nann,1,2\n", "ann;7\nbob;8\n", "ann\t7\nbob\t8\n"] {
        assert_fails(open(text), &["add a header", "`header_line`"]);
    }
    let years = values(open("name,2024\nann,x\n").header_line(1));
    assert_eq!(years, [serde_json::json!({"name": "ann", "2024": "x"})]);
    assert_eq!(values(open("name (last; first)\nann\nbob\n")).len(), 2);
}

#[test]
fn truncated_files_are_errors() {
    let folder = Folder::new();
    let csv = "card_id,at,amount,note\n1,0,2,\"a\"\n";
    let zipped = gzip(csv);
    assert_fails(folder.payments("p.csv", ""), &["empty"]);
    assert_fails(
        folder.payments("p.csv", &csv[..csv.len() - 2]),
        &["line 2", "inside quotes"],
    );
    assert_fails(
        folder.payments("p.csv", &csv[..csv.len() - 6]),
        &["line 2", "truncated"],
    );
    assert_fails(
        folder.payments(
            "p.csv",
            &utf16(&format!("\u{feff}{csv}"), u16::to_le_bytes)[..csv.len() * 2 + 1],
        ),
        &["truncated"],
    );
    assert_fails(
        folder.payments("p.jsonl", "{\"card_id\":\"1\",\"at"),
        &["line 1", "truncated"],
    );
    for length in 2..zipped.len() {
        assert_fails(folder.payments("p.csv.gz", &zipped[..length]), &["p.csv.gz", "export"]);
    }
}

#[cfg(feature = "parquet")]
#[test]
fn truncated_parquet_file_is_an_error() {
    let folder = Folder::new();
    write(millstream_files::FileOutput::create(folder.path("p.parquet")), [1, 2]).unwrap();
    let parquet = std::fs::read(folder.path("p.parquet")).unwrap();
    assert_fails(
        folder.payments("p.parquet", &parquet[..parquet.len() - 1]),
        &["truncated"],
    );
}

#[test]
fn stray_quote_cannot_hide_rows() {
    let text = "card_id,at,amount,note\n1,\"0,2,\n2,0,2,\n3,0,2,\"\n4,0,2,\n";
    assert_fails(Folder::new().payments("p.csv", text), &["line 2", "quote"]);
}

#[test]
fn oversized_rows_are_rejected_before_the_end_of_the_file() {
    let folder = Folder::new();
    let endless = "x".repeat(9 << 20);
    assert_fails(
        folder.payments("p.csv", format!("card_id,at,amount\n1,0,\"{endless}")),
        &["line 2", "8 MiB"],
    );
    assert_fails(folder.payments("p.jsonl", endless), &["line 1", "8 MiB"]);
    assert_fails(
        folder.payments("p.csv", format!("at,amount\n1{}", ",".repeat(20_000))),
        &["10000 columns"],
    );
    let deep = format!("{{\"a\":{}{}}}\n", "[".repeat(5_000), "]".repeat(5_000));
    let outcome = read(FileInput::<Value>::open(folder.file("p.jsonl", deep)).time(|_| 0));
    assert_contains(&outcome.bad[0], &["32 levels"]);
}
