//! A directory is read whole, or rejected by name.
use super::*;

#[test]
fn a_compacted_delta_table_has_each_row_once() {
    let folder = Folder::new();
    folder
        .parquet("t/part-a.parquet", &[("a", 1.0)])
        .commit(0, &[], "part-a.parquet");
    folder
        .parquet("t/part-b.parquet", &[("b", 2.0)])
        .commit(1, &[], "part-b.parquet");
    folder.parquet("t/part-c.parquet", &[("a", 1.0), ("b", 2.0)]);
    folder.commit(2, &["part-a.parquet", "part-b.parquet"], "part-c.parquet");
    right_or_refused(read(folder.open("t"), line), &["a 1 x", "b 2 x"], &["delta"]);
}

/// Hive gives its files no extension.
#[test]
fn a_part_without_an_extension_is_not_left_out() {
    let folder = Folder::new();
    folder
        .parquet("t/000000_0", &[("a", 1.0)])
        .parquet("t/part-00000.parquet", &[("b", 2.0)]);
    right_or_refused(read(folder.open("t"), line), &["a 1 x", "b 2 x"], &["000000_0"]);
}

#[test]
fn a_named_format_reads_a_directory_of_parts_without_extensions() {
    let folder = Folder::new();
    folder
        .parquet("t/000000_0", &[("a", 1.0)])
        .parquet("t/000001_0", &[("b", 2.0)])
        .put("t/_SUCCESS", "");
    let input = Parquet::open(folder.path("t")).key_column("card").time_column("at");
    assert_eq!(read(input, line).unwrap(), ["a 1 x", "b 2 x"]);
}

#[test]
fn partition_directories_of_csv_are_columns() {
    let folder = Folder::new();
    folder.put("t/note=shop/data_0.csv", "card,at,amount\na,2025-03-04,1\n");
    folder.put("t/note=web/data_0.csv", "card,at,amount\nb,2025-03-05,2\n");
    assert_eq!(read(folder.open("t"), line).unwrap(), ["a 1 shop", "b 2 web"]);
}

#[test]
fn a_spark_directory() {
    let folder = Folder::new();
    folder
        .parquet("t/part-00000.snappy.parquet", &[("a", 1.0)])
        .parquet("t/_temporary/0/part-00001.parquet", &[("b", 2.0)]);
    folder
        .put("t/_SUCCESS", "")
        .put("t/_committed_1", "{}")
        .put("t/.part-00000.snappy.parquet.crc", "crc");
    assert_eq!(read(folder.open("t"), line).unwrap(), ["a 1 x"]);
}

const CSV: &str = "card,at,amount\na,2025-03-04,1\n";

#[test]
fn a_table_log_is_found_from_above_and_from_a_partition() {
    for (log, kind) in [
        ("_delta_log/0.json", "Delta"),
        (".hoodie/x", "Hudi"),
        ("metadata/v1.metadata.json", "Iceberg"),
        ("_spark_metadata/0", "Spark"),
    ] {
        let folder = Folder::new();
        folder.put("t/data/day=1/p.csv", CSV).put(&format!("t/{log}"), "{}");
        for directory in ["", "t", "t/data/day=1"] {
            assert_fails(folder.open::<Payment>(directory), &[kind, "export"]);
        }
        assert_eq!(read(folder.open("t/**/*.csv"), line).unwrap(), ["a 1 -"]);
    }
}

#[test]
fn possible_copies_and_unknown_files_are_named() {
    for other in ["p.parquet", "q/0.parquet", "json/p.jsonl", "p.csv.gz", "feb.zip"] {
        let folder = Folder::new();
        folder.put("p.csv", CSV).put(other, "x");
        assert_fails(folder.open::<Payment>(""), &[other, "pattern"]);
    }
}

#[test]
fn a_named_format_ignores_other_formats_and_documents() {
    let folder = Folder::new();
    folder
        .put("p.csv", CSV)
        .put("p.parquet", "x")
        .put("LICENSE", "x")
        .put("done", "");
    assert_eq!(
        read(
            Csv::open(folder.path("")).optional_column("note").time_column("at"),
            line
        )
        .unwrap(),
        ["- 1 -"]
    );
}

#[test]
fn a_json_field_wins_over_a_partition_directory() {
    let folder = Folder::new();
    folder.put(
        "_card=a/note=x%2Fy/0.json",
        "{\"at\":0,\"amount\":1}\n{\"at\":0,\"amount\":2,\"Note\":\"own\"}\n",
    );
    assert_eq!(read(folder.open(""), line).unwrap(), ["a 1 x/y", "a 2 own"]);
    assert_eq!(
        folder.open::<Payment>("").columns().unwrap(),
        ["at", "amount", "note", "_card"]
    );
}

#[test]
fn a_partition_column_does_not_make_a_row_pass_for_a_header() {
    let folder = Folder::new();
    folder.put("card=a/0.csv", "secret,x\nsecret,y\n");
    assert!(!read(folder.open(""), line).unwrap_err().contains("secret"));
}

#[test]
fn a_parquet_column_does_not_hide_a_partition_with_a_similar_name() {
    let folder = Folder::new();
    folder.parquet("Card=b/0.parquet", &[("a", 1.0)]);
    assert_eq!(read(folder.open(""), line).unwrap(), ["a 1 x"]);
    assert_eq!(read(folder.open("").key_column("Card"), line).unwrap(), ["b 1 x"]);
}

#[test]
fn a_text_part_of_zero_bytes_has_no_rows() {
    let folder = Folder::new();
    folder.put("t/part-0.csv", "").put("t/part-1.csv", CSV);
    for path in ["t", "t/*.csv"] {
        assert_eq!(read(folder.open(path), line).unwrap(), ["a 1 -"]);
    }
}
