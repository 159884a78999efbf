//! Parquet files with types that the crate's own writer does not use.
use std::{collections::BTreeMap, fs::File, sync::Arc};

use arrow_array::{builder::*, types::Int8Type, *};
use millstream_files::{Parquet, Timestamp};
use parquet::{
    arrow::ArrowWriter,
    data_type::{Int96, Int96Type},
    file::writer::SerializedFileWriter,
    schema::parser::parse_message_type,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::*;

fn other_types(folder: &Folder) -> std::path::PathBuf {
    let mut map = MapBuilder::new(None, Int32Builder::new(), BooleanBuilder::new());
    map.keys().append_value(3);
    map.values().append_value(true);
    map.append(true).unwrap();
    let decimal = Decimal128Array::from(vec![-1_999]).with_precision_and_scale(20, 2);
    let columns: [(&str, ArrayRef); 10] = [
        (
            "MICROS",
            Arc::new(TimestampMicrosecondArray::from(vec![T * 1_000 + 999]).with_timezone("+01:00")),
        ),
        ("nanos", Arc::new(TimestampNanosecondArray::from(vec![-1]))),
        ("seconds", Arc::new(Int32Array::from(vec![1_741_084_200]))),
        ("date", Arc::new(Date32Array::from(vec![1]))),
        ("amount", Arc::new(decimal.unwrap())),
        ("card", Arc::new(UInt64Array::from(vec![u64::MAX]))),
        ("country", Arc::new(DictionaryArray::<Int8Type>::from_iter(["AT"]))),
        ("name", Arc::new(LargeBinaryArray::from(vec![&b"abc"[..]]))),
        ("label", Arc::new(Int8Array::from(vec![1]))),
        ("map", Arc::new(map.finish())),
    ];
    write_parquet(folder, "types", columns)
}

fn write_parquet<const N: usize>(folder: &Folder, name: &str, columns: [(&str, ArrayRef); N]) -> std::path::PathBuf {
    let (batch, path) = (RecordBatch::try_from_iter(columns).unwrap(), folder.file(name, ""));
    let mut writer = ArrowWriter::try_new(File::create(&path).unwrap(), batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    path
}

#[derive(Debug, PartialEq, Deserialize)]
struct Sale {
    amount: f64,
    shop: Option<String>,
}

#[test]
fn a_text_column_has_one_decimal_mark() {
    let folder = Folder::new();
    let file = |amounts: [&str; 2]| {
        let column: ArrayRef = Arc::new(StringArray::from(amounts.to_vec()));
        Parquet::<Sale>::open(write_parquet(&folder, "sales", [("amount", column)]))
            .optional_column("shop")
            .time(|_| 0)
    };
    let amounts = |input| Vec::from_iter(values(input).iter().map(|sale: &Sale| sale.amount));
    assert_eq!(amounts(file(["1.250", "57,55"])), [1250.0, 57.55]);
    assert_eq!(amounts(file(["1.250", "57.55"])), [1.25, 57.55]);
    assert_fails(file(["1,250", "7"]), &["row 1, column `amount`", "decimal_mark"]);
    assert_eq!(amounts(file(["1,250", "7"]).decimal_mark('.')), [1250.0, 7.0]);
}

#[test]
fn partition_directories_are_columns() {
    let folder = Folder::new();
    for name in [
        "day=1/shop=A%2FB/0.parquet",
        "day=2/shop=__HIVE_DEFAULT_PARTITION__/0.parquet",
    ] {
        write_parquet(&folder, name, [("amount", Arc::new(Float64Array::from(vec![7.5])))]);
    }
    let input = Parquet::<Sale>::open(folder.path("**/*.parquet"));
    let found = rows(input.key_column("day").time(|_| 0)).into_iter();
    let found = Vec::from_iter(found.map(|row| (row.key.unwrap(), row.value.unwrap().shop)));
    assert_eq!(found, [("1".into(), Some("A/B".into())), ("2".into(), None)]);
}

#[test]
fn columns_are_converted_to_the_types_of_the_fields() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Typed {
        map: BTreeMap<i32, bool>,
        micros: i64,
        seconds: Timestamp,
        date: String,
        amount: f64,
        card: String,
        label: bool,
    }
    let expected = Typed {
        map: [(3, true)].into(),
        micros: T,
        seconds: Timestamp(T),
        date: "1970-01-02T00:00:00.000Z".to_owned(),
        amount: -19.99,
        card: u64::MAX.to_string(),
        label: true,
    };
    let folder = Folder::new();
    let path = other_types(&folder);
    let row = rows(Parquet::<Typed>::open(&path).key_column("country").time_column("nanos")).remove(0);
    assert_eq!(
        (row.key.as_deref(), row.timestamp, row.value),
        (Some("AT"), -1, Some(expected))
    );
    let all = values(Parquet::<Value>::open(&path).time(|_| 0)).remove(0);
    assert_eq!(
        [&all["name"], &all["amount"], &all["map"]],
        [&json!("abc"), &json!(-19.99), &json!({"3": true})]
    );
    assert_fails(
        Parquet::<Value>::open(&path).time_column("at"),
        &["no column `at`", "MICROS, nanos"],
    );
    let bad = read(Parquet::<u8>::open(&path).column("value", "card").time(|_| 0)).bad;
    assert_contains(&bad[0], &["types, row 1, column `card`", "u8"]);
}

#[test]
fn int96_timestamps_beyond_the_nanosecond_range_are_read() {
    let folder = Folder::new();
    let schema = Arc::new(parse_message_type("message m { required int96 value; }").unwrap());
    let file = File::create(folder.path("t")).unwrap();
    let mut writer = SerializedFileWriter::new(file, schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    // Two milliseconds into the Julian day of 9999-12-31.
    let time = Int96::from(vec![2_000_000, 0, 5_373_484]);
    column.typed::<Int96Type>().write_batch(&[time], None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    let found = values(Parquet::<Timestamp>::open(folder.path("t")).time(|time| *time));
    assert_eq!(found, [Timestamp(253_402_214_400_002)]);
}
