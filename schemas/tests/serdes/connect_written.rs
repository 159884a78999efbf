//! Tests the records that `connect_json` writes for Kafka Connect's sink connectors.
use std::collections::BTreeMap;

use apache_avro::{BigDecimal, Uuid};
use millstream::prelude::*;
use millstream_schemas::connect_json;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::support::*;

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal(30,2)";
const DATE: &str = "org.apache.kafka.connect.data.Date";

#[test]
fn a_row_with_a_uuid_has_a_schema() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        id: apache_avro::Uuid,
    }
    let serde = connect_json::<Row>().with_schema(&[])?;
    let record: serde_json::Value = serde_json::from_slice(&write(
        &serde,
        &Row {
            id: apache_avro::Uuid::nil(),
        },
    )?)?;
    assert_eq!(record["schema"]["fields"][0]["type"], "string");
    Ok(())
}

/// A store or a repartition topic with this serde must not change the value.
#[test]
fn a_micro_timestamp_round_trips_unchanged() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        at: i64,
    }
    let serde = connect_json::<Row>().with_schema(&[("at", "io.debezium.time.MicroTimestamp")])?;
    let row = Row { at: 1_709_296_245_123 };
    assert_eq!(serde.deserialize(&write(&serde, &row)?)?, row);
    Ok(())
}

fn write_field<T: Serialize + DeserializeOwned>(x: T, name: Option<&str>) -> Outcome<Vec<u8>> {
    write(
        &connect_json().with_schema(name.map(|name| ("x", name)).as_slice())?,
        &One { x },
    )
}

#[test]
fn a_value_that_connect_would_misread_is_an_error() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct List {
        next: Option<Box<List>>,
    }
    let unscaled = Some("org.apache.kafka.connect.data.Decimal");
    for result in [
        write_field(12.5, unscaled),
        write_field("12.50".to_owned(), unscaled),
        write_field(0.125, Some(DECIMAL)),
        write_field(1e30, Some(DECIMAL)),
        write_field("secret".to_owned(), Some(DECIMAL)),
        write_field("secret".to_owned(), Some(DATE)),
        write_field(true, Some(DATE)),
        write_field(i64::MAX, Some(DATE)),
        write_field(u64::MAX, None),
        write_field(Some(f64::NAN), None),
        write_field(Ok::<i32, i32>(1), None),
        write_field(List { next: None }, None),
    ] {
        assert_fails(result, "field `x");
    }
}

/// Keys in existing state stores contain the schema text, so their rows would not be found if the text changed.
#[test]
fn the_text_of_a_schema_is_stable() -> Outcome {
    let expected = concat!(
        r#"{"schema":{"fields":[{"field":"x","name":"org.apache.kafka.connect.data.Date","optional":true,"#,
        r#""type":"int32","version":1}],"name":"One","optional":false,"type":"struct"},"payload":{"x":7}}"#
    );
    assert_eq!(String::from_utf8(write_field(Some(7), Some(DATE))?)?, expected);
    Ok(())
}

/// These records have a logical type, but an unconverted value. Connect could not use them, but stores may hold them.
#[test]
fn values_that_were_stored_without_conversion_are_read() -> Outcome {
    fn check<T: Serialize + DeserializeOwned>(kind: &str, name: &str, x: &Value) -> Outcome {
        let field = json!({"field": "x", "type": kind, "name": name.split('(').next(), "version": 1});
        let record = json!({"schema": {"type": "struct", "name": "One", "fields": [field]}, "payload": {"x": x}});
        let serde = connect_json::<One<T>>().with_schema(&[("x", name)])?;
        assert_eq!(&json!(serde.deserialize(record.to_string().as_bytes())?.x), x);
        Ok(())
    }
    check::<f64>("double", DECIMAL, &json!(12.5))?;
    check::<String>("string", DECIMAL, &json!("1250"))?;
    check::<String>("string", DATE, &json!("2024-03-01"))?;
    check::<i64>("int64", "io.debezium.time.ZonedTimestamp", &json!(5))?;
    check::<Key>("struct", "io.debezium.data.Json", &json!({"id": 5}))?;
    check::<BTreeMap<i32, i32>>("map", "Counts", &json!({"1": 5}))
}

/// `files/converter.jsonl` is the output of `java/ConnectRoundTrip.java` for this record, with Kafka 4.3.1.
#[test]
fn the_json_converter_reads_what_is_written() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        float: f64,
        text: String,
        big: BigDecimal,
        unsigned: u64,
        free: String,
        lines: Vec<One<Option<String>>>,
        day: String,
        clock: String,
        at: String,
        micros: i64,
        zoned: i64,
        id: Uuid,
        raw: Vec<u8>,
        doc: Value,
        key: Key,
        by_number: BTreeMap<i32, f32>,
        by_name: BTreeMap<String, bool>,
    }
    let row: Row = serde_json::from_str(
        r#"{"float": 12.5, "text": "-12.50", "big": "1234567890123456789012345678.91",
        "unsigned": 18446744073709551615, "free": "0.001", "lines": [{"x": "1.00"}, {"x": null}], "day": "1969-07-20",
        "clock": "01:02:03.004", "at": "9999-12-31T23:59:59Z", "micros": 1709296245123456, "zoned": 1709296245123,
        "id": "00000000-0000-4000-8000-000000000001", "raw": [0, 255], "doc": {"a": [1, "b"]}, "key": {"id": 7},
        "by_number": {"1": 0.1}, "by_name": {"a": true}}"#,
    )?;
    let serde = connect_json().with_schema(&[
        ("float", DECIMAL),
        ("text", DECIMAL),
        ("big", DECIMAL),
        ("unsigned", DECIMAL),
        ("lines.x", DECIMAL),
        ("free", "io.debezium.data.VariableScaleDecimal"),
        ("day", DATE),
        ("clock", "org.apache.kafka.connect.data.Time"),
        ("at", "org.apache.kafka.connect.data.Timestamp"),
        ("micros", "io.debezium.time.MicroTimestamp"),
        ("zoned", "io.debezium.time.ZonedTimestamp"),
        ("id", "io.debezium.data.Uuid"),
        ("raw", "bytes"),
        ("key", "io.debezium.data.Json"),
    ])?;
    let (ours, recorded) = (
        String::from_utf8(write(&serde, &row)?)?,
        std::fs::read_to_string("tests/files/converter.jsonl")?,
    );
    let recorded: Vec<&str> = recorded.lines().collect();
    assert!(ours == recorded[0], "the record has changed:\n{ours}");
    for record in &recorded {
        assert_eq!(serde.deserialize(record.as_bytes())?, row);
    }
    assert_eq!(
        serde_json::from_str::<Value>(recorded[2])?["payload"]["float"],
        json!(12.5)
    );
    Ok(())
}

#[test]
fn postgres_literals_are_written_to_topics_and_values_round_trip_in_stores() -> Outcome {
    fn check<T: Serialize + DeserializeOwned + std::fmt::Debug>(x: T, name: &str, expected: Value) -> Outcome {
        let (serde, row) = (connect_json().with_schema(&[("x", name)])?, One { x });
        let record: Value = serde_json::from_slice(&write(&serde, &row)?)?;
        assert_eq!(record["schema"]["fields"][0]["type"], "string");
        assert_eq!(record["payload"]["x"], expected);
        let mut stored = Vec::new();
        serde.serialize(&row, &mut stored)?;
        assert_eq!(format!("{:?}", serde.deserialize(&stored)?), format!("{row:?}"));
        Ok(())
    }
    let (literal, datetime) = ("postgres.literal", "postgres.datetime");
    check(None::<f64>, literal, Value::Null)?;
    check(u64::MAX, literal, json!("18446744073709551615"))?;
    check(
        vec![vec![f64::NAN, -0.0, 5e-324]],
        literal,
        json!(r#"{{"NaN","-0.0","5e-324"}}"#),
    )?;
    check(
        vec![Some(r#"a"\"#.to_owned()), None],
        literal,
        json!(r#"{"a\"\\",NULL}"#),
    )?;
    for (iso, postgres) in [
        ("0000-12-31", "0001-12-31 BC"),
        ("-004712-01-01T00:00:00Z", "4713-01-01T00:00:00Z BC"),
        ("+5874897-12-31", "5874897-12-31"),
        ("-infinity", "-infinity"),
        ("10:00:00-05:00", "10:00:00-05:00"),
    ] {
        check(iso.to_owned(), datetime, json!(postgres))?;
    }
    assert_fails(write_field(vec![1_i64], Some(datetime)), "field `x`");
    assert_fails(write_field(Key { id: 1 }, Some(literal)), "field `x`");
    assert_fails(write_field("infinity".to_owned(), Some(DATE)), datetime);
    Ok(())
}
