//! Columns of PostgreSQL 15, as Debezium 3.7.1 writes them.
use millstream::prelude::*;
use millstream_schemas::{connect_json, debezium};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::support::*;

/// Builds a change event with an embedded schema of these `fields`, and deserializes its `after` row.
fn row<R: Serialize + DeserializeOwned>(fields: &str, after: &str) -> Outcome<R> {
    let event = format!(
        r#"{{"schema":{{"type":"struct","fields":[{{"type":"struct","fields":{fields},"optional":true,"field":"after"}}]}},
        "payload":{{"before":null,"after":{after},"source":{{"connector":"postgresql","ts_ms":5,"table":"t"}},"op":"c"}}}}"#
    );
    Ok(debezium::<R>().deserialize(event.as_bytes())?.after.ok_or("no row")?)
}

/// `price` is valid; `tier` is not a number.
#[test]
fn error_names_the_invalid_column() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        price: f64,
        tier: i32,
    }
    let fields = r#"[
        {"type":"bytes","optional":true,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2","connect.decimal.precision":"12"},"field":"price"},
        {"type":"string","optional":true,"name":"io.debezium.data.Enum","version":1,"parameters":{"allowed":"free,gold"},"field":"tier"}]"#;
    let after = r#"{"price":"BOI=","tier":"gold"}"#;
    let error = row::<Row>(fields, after).err().ok_or("no error")?.to_string();
    assert!(error.contains("tier") && !error.contains("price"), "{error}");
    Ok(())
}

/// Databases commonly use `timestamp '9999-12-31 23:59:59'` to mean "no end".
#[test]
fn the_last_day_of_9999_is_a_timestamp() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        ts: String,
    }
    let fields =
        r#"[{"type":"int64","optional":true,"name":"io.debezium.time.MicroTimestamp","version":1,"field":"ts"}]"#;
    let after = r#"{"ts":253402300799000000}"#;
    assert_eq!(row::<Row>(fields, after)?.ts, "9999-12-31T23:59:59Z");
    Ok(())
}

/// A `timestamp` column is read into an `i64` in the same way.
#[test]
fn a_timestamptz_is_read_as_milliseconds() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        tz: i64,
    }
    let fields =
        r#"[{"type":"string","optional":true,"name":"io.debezium.time.ZonedTimestamp","version":1,"field":"tz"}]"#;
    let after = r#"{"tz":"2024-03-01T11:30:45.123456Z"}"#;
    assert_eq!(row::<Row>(fields, after)?.tz, 1_709_292_645_123);
    Ok(())
}

#[test]
fn bytea_is_read_as_bytes() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        raw: Vec<u8>,
    }
    let fields = r#"[{"type":"bytes","optional":true,"field":"raw"}]"#;
    let after = r#"{"raw":"AP8Q"}"#;
    assert_eq!(row::<Row>(fields, after)?.raw, [0, 255, 16]);
    Ok(())
}

#[test]
fn jsonb_is_read_into_a_struct() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Doc {
        a: Vec<i32>,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        doc: Doc,
    }
    let fields = r#"[{"type":"string","optional":true,"name":"io.debezium.data.Json","version":1,"field":"doc"}]"#;
    let after = r#"{"doc":"{\"a\": [1, 2]}"}"#;
    assert_eq!(row::<Row>(fields, after)?.doc, Doc { a: vec![1, 2] });
    Ok(())
}

#[test]
fn an_infinite_float_is_read() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        f: f64,
    }
    let fields = r#"[{"type":"double","optional":true,"field":"f"}]"#;
    let after = r#"{"f":"Infinity"}"#;
    assert_eq!(row::<Row>(fields, after)?.f, f64::INFINITY);
    Ok(())
}

/// Covers the converter setting `decimal.format=NUMERIC`.
#[test]
fn a_decimal_in_numeric_format_is_read_as_text() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        price: String,
    }
    let fields = r#"[
        {"type":"bytes","optional":true,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"2","connect.decimal.precision":"12"},"field":"price"}]"#;
    let after = r#"{"price":12.50}"#;
    assert_eq!(row::<Row>(fields, after)?.price, "12.50");
    Ok(())
}

#[test]
fn a_row_whose_only_column_is_called_payload_is_read() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        payload: String,
    }
    assert_eq!(
        connect_json::<Row>().deserialize(br#"{"payload":"hi"}"#)?,
        Row { payload: "hi".into() }
    );
    Ok(())
}

/// Reads the column `name` from the recorded event in this line of `files/postgres.jsonl`.
fn column<T: Serialize + DeserializeOwned>(line: usize, name: &str) -> T {
    let event = postgres(line).replace(&format!("\"{name}\""), "\"x\"");
    debezium::<One<T>>()
        .deserialize(event.as_bytes())
        .unwrap()
        .after
        .unwrap()
        .x
}

#[test]
fn columns_are_read_over_their_whole_range() {
    for (name, first, second) in [
        ("price", "1234567890123456789012345678.90", "-0.01"),
        ("free", "0.00000000000000000001", "100"),
        ("day", "+5874897-12-31", "-004712-01-01"),
        ("clock", "24:00:00", "00:00:00.000001"),
        ("ts", "9999-12-31T23:59:59.999999Z", "-004712-01-01T00:00:00Z"),
        ("ts3", "+294276-12-31T23:59:59.999Z", "1969-12-31T23:59:59.999Z"),
    ] {
        assert_eq!([0, 1].map(|line| column::<String>(line, name)), [first, second]);
    }
    for name in ["day", "ts", "ts3", "tz"] {
        assert_eq!(
            [2, 3].map(|line| column::<String>(line, name)),
            ["infinity", "-infinity"]
        );
    }
    assert_eq!([0, 1].map(|line| column::<i64>(line, "big")), [i64::MAX, i64::MIN]);
    assert_eq!([0, 1].map(|line| column::<f32>(line, "f4")), [0.1, -3.4e38]);
    assert_eq!(
        [0, 1, 3].map(|line| column::<f64>(line, "f8")),
        [0.1 + 0.2, 5e-324, f64::NEG_INFINITY]
    );
    assert_eq!(
        [0, 2].map(|line| column::<i64>(line, "tz")),
        [568_971_813_600_000, i64::MAX]
    );
    assert_eq!(
        [0, 1].map(|line| column::<Value>(line, "doc")),
        [0, 1].map(|line| json!(column::<String>(line, "doc")))
    );
    assert_eq!(column::<Vec<Option<f64>>>(0, "prices"), [Some(1.5), None]);
}

#[test]
fn corrupt_events_never_panic_and_errors_quote_no_payload() {
    let (serde, event) = (debezium::<Value>(), postgres(0).as_bytes());
    let after = postgres(0).find(r#""after":{"#).unwrap();
    for index in after..after + 400 {
        let _ = serde.deserialize(&[&event[..index], &[b"9-e\"["[index % 5]], &event[index + 1..]].concat());
    }
    let deep = format!(r#"{{"x":{}{},"y":1}}"#, "[".repeat(500), "]".repeat(500));
    assert_fails(
        connect_json::<Value>().deserialize(deep.as_bytes()),
        "nested too deeply",
    );
    let maps = connect_json::<One<std::collections::BTreeMap<String, i32>>>();
    assert_fails(maps.deserialize(br#"{"x":{"secret":"secret"}}"#), "field `x.*`");
}

/// Rows are stored as JSON, and the default parser of `serde_json` can change the last bit of a float.
#[test]
fn floats_round_trip_through_the_json_serde_unchanged() -> Outcome {
    let serde = millstream::dsl::serde::json::<f64>();
    let numbers = (0..2_000_u64).map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    for number in numbers.filter(|number| number.is_finite()) {
        assert_eq!(serde.deserialize(&write(&serde, &number)?)?.to_bits(), number.to_bits());
    }
    Ok(())
}
