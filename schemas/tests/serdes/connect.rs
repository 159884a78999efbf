//! Tests on `files/connect.tsv`: events built by Debezium 3.3.1 and written by Kafka Connect's `JsonConverter` 4.1.1.
//! Each line has a name and a record. In a name, `with` and `without` say whether the record embeds its schema.
use millstream::dsl::serde::Serde;
use millstream::prelude::*;
use millstream::testing::TopologyTestDriver;
use millstream_schemas::{DebeziumTables, Operation, connect_json, debezium};
use serde::{Deserialize, Serialize};

const RECORDED: &str = include_str!("../files/connect.tsv");

fn recorded(kind: &str) -> &'static str {
    let mut lines = RECORDED.lines().filter_map(|line| line.split_once('\t'));
    lines.find(|(name, _)| *name == kind).unwrap().1
}

/// A row with decimals and times as text or as numbers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Row {
    id: i64,
    customer: String,
    price: String,
    any_price: Option<f64>,
    day: String,
    c_day: i32,
    at: String,
    at_ms: Option<i64>,
    ns: Option<String>,
    zoned: Option<String>,
    clock: String,
    c_clock: i64,
    c_at: String,
    blob: Option<String>,
    doc: Option<String>,
    note: Option<String>,
    tags: Vec<Option<String>>,
}

fn row() -> Row {
    let text = |text: &str| text.to_owned();
    Row {
        id: 7,
        customer: text("Zoë"),
        price: text("-12.05"),
        any_price: "3.14159".parse().ok(),
        day: text("1969-07-20"),
        c_day: 19_000,
        at: text("2025-12-23T14:26:40.123456Z"),
        at_ms: Some(1_766_500_000_123),
        ns: Some(text("2025-12-23T14:26:40.123456789Z")),
        zoned: Some(text("2025-12-23T14:26:40.5Z")),
        clock: text("01:02:03.000001"),
        c_clock: 3_723_001,
        c_at: text("2025-12-23T14:26:40.123Z"),
        blob: Some(text("AP8=")),
        doc: Some(text("{\"a\": 1}")),
        note: None,
        tags: vec![Some(text("x")), None],
    }
}

#[test]
fn columns_are_converted_by_their_schema() {
    let change = debezium::<Row>()
        .deserialize(recorded("create with").as_bytes())
        .unwrap();
    assert_eq!(
        (change.op, &change.before, &change.after),
        (Operation::Create, &None, &Some(row()))
    );
    assert_eq!(
        (change.source.ts_ms, &*change.source.table),
        (1_766_500_000_000, "orders")
    );
    // A value that was read survives a round trip.
    let mut bytes = Vec::new();
    debezium::<Row>().serialize(&change, &mut bytes).unwrap();
    assert_eq!(debezium::<Row>().deserialize(&bytes).unwrap(), change);
}

#[test]
fn columns_without_schema_keep_their_json_type() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Plain {
        price: f64,
        day: i32,
        at: i64,
    }
    let change = debezium::<Plain>()
        .deserialize(recorded("create numeric").as_bytes())
        .unwrap();
    let row = Plain {
        price: -12.05,
        day: -165,
        at: 1_766_500_000_123_456,
    };
    assert_eq!(change.after, Some(row));
    let error = debezium::<Plain>()
        .deserialize(recorded("create without").as_bytes())
        .unwrap_err();
    assert!(
        error.to_string().contains("`price`") && !error.to_string().contains("+0s"),
        "{error}"
    );
}

#[test]
fn single_column_key_is_read_as_that_column() {
    for kind in ["key with", "key without"] {
        assert_eq!(connect_json::<i64>().deserialize(recorded(kind).as_bytes()).unwrap(), 7);
    }
}

#[test]
fn unexpected_events_are_reported() {
    let read = |text: &str| debezium::<Row>().of_table("orders").deserialize(text.as_bytes());
    assert_eq!(read(recorded("delete with")).unwrap().before, Some(row()));
    assert_eq!(read(recorded("truncate with")).unwrap().op, Operation::Truncate);
    for (text, expected_text) in [
        (r#"{"id": 7, "customer": "Ann"}"#, "`connect_json`"),
        (r#"{"op": "x", "source": {"ts_ms": 1}, "after": {}}"#, "not known here"),
        (r#"{"op": "c", "source": {}, "after": {}}"#, "when the change was made"),
        (
            r#"{"op": "c", "source": {"ts_ms": 1, "table": "people"}, "after": {}}"#,
            "of the table `people`, not of `orders`",
        ),
        (
            r#"{"op": "c", "source": {"ts_ms": 1, "table": "orders"}, "after": {"id": 7}}"#,
            "missing field `customer`",
        ),
        (
            r#"{"op": "c", "source": {"ts_ms": 1, "table": "orders"}}"#,
            "no row after the change",
        ),
        ("Ann's secret", "no JSON"),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains(expected_text) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn table_has_database_rows_and_timestamps() {
    let builder = StreamsBuilder::like_kafka_streams();
    let orders = builder.debezium_table::<i64, Row>("pg.shop.orders", I64Serde);
    orders.map_values(|row| row.price.clone()).to_stream().to("prices");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let input = driver
        .input(
            "pg.shop.orders",
            OptionSerde::new(StringSerde),
            OptionSerde::new(StringSerde),
        )
        .unwrap();
    let key = || Some(recorded("key with").to_owned());
    input.pipe(key(), Some(recorded("create with").to_owned())).unwrap();
    input.pipe(key(), Some(recorded("delete with").to_owned())).unwrap();
    input.pipe(key(), None).unwrap();
    input.pipe(None, Some(recorded("truncate with").to_owned())).unwrap();
    let prices = driver
        .output("prices", I64Serde, OptionSerde::new(StringSerde))
        .unwrap()
        .read_all()
        .unwrap();
    let actual: Vec<_> = prices
        .iter()
        .map(|record| (record.key, record.value.as_deref(), record.timestamp_ms))
        .collect();
    let time = 1_766_500_000_000;
    assert_eq!(actual[..2], [(7, Some("-12.05"), time), (7, None, time)]);
}

#[test]
fn a_schema_is_written_for_connectors_that_need_one() {
    #[derive(Serialize, Deserialize)]
    struct Sale {
        cents: i64,
        at: i64,
        note: Option<String>,
        parts: Vec<Part>,
    }
    #[derive(Serialize, Deserialize)]
    struct Part {
        weight: f64,
        kind: Kind,
    }
    #[derive(Serialize, Deserialize)]
    enum Kind {
        Large,
        Small,
    }
    let sales = connect_json::<Sale>()
        .with_schema(&[("at", "org.apache.kafka.connect.data.Timestamp")])
        .unwrap();
    let sale = Sale {
        cents: 705,
        at: 5,
        note: None,
        parts: vec![
            Part {
                weight: 0.5,
                kind: Kind::Small,
            },
            Part {
                weight: 1.5,
                kind: Kind::Large,
            },
        ],
    };
    let mut bytes = Vec::new();
    sales.serialize(&sale, &mut bytes).unwrap();
    let written: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    let string = |optional: bool| serde_json::json!({"type": "string", "optional": optional});
    let with = |mut schema: serde_json::Value, field: &str| {
        schema["field"] = field.into();
        schema
    };
    let fields = &written["schema"]["fields"];
    assert_eq!(
        fields[0],
        serde_json::json!({"type": "int64", "optional": false, "field": "cents"})
    );
    assert_eq!(fields[1]["name"], "org.apache.kafka.connect.data.Timestamp");
    assert_eq!(fields[2], with(string(true), "note"));
    assert_eq!(fields[3]["items"]["fields"][1], with(string(false), "kind"));
    assert_eq!(written["payload"]["parts"][0]["kind"], "Small");
    assert_eq!(sales.deserialize(&bytes).unwrap().parts.len(), 2);
    let none = connect_json::<Sale>()
        .with_schema(&[("time", "x")])
        .err()
        .unwrap()
        .to_string();
    assert!(none.ends_with("it has no field `time`"), "{none}");
}
