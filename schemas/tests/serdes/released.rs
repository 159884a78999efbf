//! Checks compatibility with release cd8736c. `files/released.txt` is the output of `transcript` in that release.
use std::collections::{BTreeMap, HashMap};

use apache_avro::{AvroSchema, Uuid};
use millstream::prelude::*;
use millstream_schemas::{DebeziumTables, SchemaRegistry, connect_json, debezium};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::*;

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)] $item)* };
}

types! {
    enum Color { Red, #[serde(rename = "BLUE", alias = "Azure")] Blue }
    struct Id(u32);
    struct Unit;
    struct List { next: Option<Box<List>> }
    struct Blob { #[avro(with)] #[serde(with = "apache_avro::serde::bytes")] x: Vec<u8> }
    struct Lazy { #[serde(serialize_with = "without_length")] x: Vec<String> }
    #[serde(rename_all = "camelCase")]
    struct Attributes {
        first_name: char,
        #[serde(skip)] cache: i32,
        #[serde(skip_serializing_if = "Option::is_none")] #[avro(default = "null")] note: Option<Color>,
    }
    #[avro(repr = "union_of_records")]
    enum Event { #[serde(alias = "Old")] A(i64), B(i64), C { x: Option<Id> }, D, E(i8, bool) }
    #[avro(repr = "bare_union")]
    enum Bare { Color(String), Other(Color), Nothing }
}

fn without_length<S: serde::Serializer>(items: &[String], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(items.iter().filter(|item| !item.is_empty()))
}

/// Serializes a value as a store would. Returns a line with whether the value round-trips, followed by its bytes.
fn stored_bytes_line<T: TestValue>(serde: &impl Serde<T>, value: &T) -> Outcome<String> {
    let mut bytes = Vec::new();
    serde.serialize(value, &mut bytes)?;
    let same = serde.deserialize(&bytes)? == *value;
    Ok(format!("{same} {}", bytes.escape_ascii()).replace("\\\"", "\""))
}

/// Returns the transcript line for a value with a derived Avro schema: its bytes and the registered schema.
fn derived_schema_case<T: TestValue + AvroSchema>(x: T) -> Outcome<String> {
    let (registry, schema) = (SchemaRegistry::in_memory(), T::get_schema());
    let bytes = stored_bytes_line(&registry.avro()?, &x)?;
    let subject = schema
        .name()
        .map_or(schema.canonical_form(), |name| name.fullname(None));
    Ok(format!(
        "{bytes} {}",
        registry.latest_version(subject.trim_matches('"'))?.text
    ))
}

fn explicit_schema_case(field: &str, x: impl TestValue) -> Outcome<String> {
    stored_bytes_line(&SchemaRegistry::in_memory().avro_of(&record_of(field))?, &One { x })
}

/// Returns the transcript line for an Avro payload that is read with a different schema than it was written with.
fn resolution_case<T: TestValue>(written: &str, own: &str, payload: &[u8]) -> Outcome<String> {
    Ok(format!("{:?}", avro::<T>(written, own, payload)?))
}

fn connect(name: Option<&str>, x: impl TestValue) -> Outcome<String> {
    let (value, name) = (
        One { x },
        name.map(|name| format!("org.apache.kafka.connect.data.{name}")),
    );
    let serde = connect_json().with_schema(name.as_deref().map(|name| ("x", name)).as_slice())?;
    Ok(stored_bytes_line(&connect_json(), &value)? + " " + &stored_bytes_line(&serde, &value)?)
}

fn column<T: TestValue>(name: &str, x: &Value) -> Outcome<String> {
    let field = json!({"field": "x", "name": name, "parameters": {"scale": "2"}});
    let record = json!({"schema": {"type": "struct", "fields": [field]}, "payload": {"x": x}}).to_string();
    let row: One<T> = connect_json().deserialize(record.as_bytes())?;
    Ok(format!(
        "{row:?} {:?}",
        connect_json::<T>().deserialize(record.as_bytes())?
    ))
}

fn settings(properties: &[(&str, &str)]) -> Outcome<String> {
    SchemaRegistry::from_properties(
        properties
            .iter()
            .copied()
            .chain([("schema.registry.url", "http://registry.invalid")]),
    )?;
    Ok(format!("{properties:?}"))
}

const COLOR: &str = r#"{"type":"enum","name":"Color","symbols":["BLUE","Red"],"default":"BLUE"}"#;
const FIXED: &str = r#"{"type":"fixed","name":"F","size":2}"#;
const MILLIS: &str = r#"{"type":"long","logicalType":"timestamp-millis"}"#;

fn avro_cases() -> Vec<Outcome<String>> {
    let (text, blob) = (|| "é".to_owned(), || Blob { x: vec![0, 255] });
    vec![
        derived_schema_case(text()),
        derived_schema_case(Some(-1_i64)),
        derived_schema_case(Uuid::max()),
        derived_schema_case((u64::MAX, i128::MIN, u128::MAX, 0.1_f32, 0.1_f64)),
        derived_schema_case((Id(7), Unit, (), [1_u8, 2], [3], blob())),
        derived_schema_case(HashMap::from([(text(), vec![Some(Color::Blue), None])])),
        derived_schema_case(seconds(5)),
        derived_schema_case(Attributes {
            first_name: 'é',
            cache: 0,
            note: None,
        }),
        derived_schema_case(vec![
            Event::A(1),
            Event::B(2),
            Event::C { x: Some(Id(1)) },
            Event::D,
            Event::E(1, true),
        ]),
        derived_schema_case(vec![Bare::Color("Red".into()), Bare::Other(Color::Red), Bare::Nothing]),
        derived_schema_case(Lazy {
            x: vec!["a".repeat(31); 34],
        }),
        derived_schema_case((0..8).fold(List { next: None }, |next, _| List {
            next: Some(Box::new(next)),
        })),
        explicit_schema_case(COLOR, Color::Red),
        explicit_schema_case(MILLIS, 5_i64),
        explicit_schema_case(r#"["string","null"]"#, Some(text())),
        explicit_schema_case(r#"["null","long","int"]"#, 5),
        explicit_schema_case(r#"["long","string"]"#, Err::<i64, _>(text())),
        explicit_schema_case(r#"{"type":"string","logicalType":"uuid"}"#, Uuid::max().to_string()),
        explicit_schema_case(r#"{"type":"bytes","logicalType":"uuid"}"#, Uuid::max()),
        explicit_schema_case(r#""double","default":"INF""#, 0.5),
        explicit_schema_case(&record_of(FIXED).replace("One", "Other"), blob()),
        explicit_schema_case(KEY, BTreeMap::from([("id".to_owned(), 7_i64)])),
        resolution_case::<i32>(r#""long""#, r#""int""#, &[9]),
        resolution_case::<Option<i32>>(r#"["null","long"]"#, r#"["null","int"]"#, &[2, 9]),
        resolution_case::<f32>(r#""double""#, r#""float""#, &(1.0_f64 / 3.0).to_le_bytes()),
        resolution_case::<Color>(r#""string""#, COLOR, b"\x06Red"),
        resolution_case::<Color>(r#""string""#, COLOR, b"\x06Tan"),
        resolution_case::<String>(FIXED, r#""string""#, b"ab"),
        resolution_case::<Blob>(&record_of(r#""bytes""#), &record_of(FIXED), b"\x04ab"),
        resolution_case::<Blob>(
            &record_of(r#"{"type":"array","items":"int"}"#),
            &record_of(r#""bytes""#),
            &[2, 8, 0],
        ),
        resolution_case::<Key>(r#"{"type":"map","values":"long"}"#, KEY, b"\x04\x04id\x08\x02z\x02\0"),
        resolution_case::<i64>(MILLIS, &MILLIS.replace("time", "local-time"), &[8]),
    ]
}

fn connect_cases() -> Vec<Outcome<String>> {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Computed {
        id: i8,
        #[serde(skip_deserializing)]
        total: i32,
    }
    let (builder, decimal) = (
        StreamsBuilder::like_kafka_streams(),
        "org.apache.kafka.connect.data.Decimal",
    );
    builder.debezium_table::<i64, Key>("t", I64Serde).to_stream().to("out");
    let event = debezium::<Value>().deserialize(postgres(6).as_bytes()).unwrap();
    vec![
        connect(None, u64::MAX),
        connect(None, vec![Some(0.1_f32), None]),
        connect(None, vec![0_u8, 255]),
        connect(None, BTreeMap::from([('a', Some(Id(1))), ('b', None)])),
        connect(None, Computed { id: 1, total: 0 }),
        connect(Some("Date"), 19_000_i64),
        connect(Some("Time"), Some(5_u32)),
        connect(Some("Timestamp"), 5_i32),
        connect(Some("Custom"), Key { id: 1 }),
        stored_bytes_line(
            &connect_json(),
            &(Event::E(1, true), Event::C { x: None }, Unit, Uuid::max()),
        ),
        column::<Value>("io.debezium.data.Json", &json!("{\"a\": 1}")),
        column::<Value>(decimal, &json!(12.5)),
        column::<String>(decimal, &json!("BOI=")),
        column::<f32>(decimal, &json!("BOI=")),
        column::<String>("io.debezium.time.MicroTimestamp", &json!(-1_500)),
        column::<i64>("io.debezium.time.MicroTimestamp", &json!(-1_500)),
        column::<String>("io.debezium.time.Time", &json!(1_500)),
        column::<String>("io.debezium.time.Date", &json!(-800_000)),
        stored_bytes_line(&debezium(), &event),
        Ok(format!("{:?}", builder.build().unwrap().describe())),
        settings(&[("auto.register.schemas", "true"), ("use.latest.version", "true")]),
        settings(&[("bearer.auth.client.id", "a"), ("avro.remove.java.properties", "true")]),
    ]
}

fn transcript() -> Vec<String> {
    let cases = avro_cases().into_iter().chain(connect_cases());
    cases
        .map(|case| case.unwrap_or_else(|error| format!("error: {error}")))
        .collect()
}

#[test]
fn bytes_schemas_and_values_match_the_previous_release() -> Outcome {
    let (ours, released) = (transcript(), std::fs::read_to_string("tests/files/released.txt")?);
    assert_eq!(ours.len(), released.lines().count());
    for (line, (ours, released)) in (1..).zip(ours.iter().zip(released.lines())) {
        assert_eq!(ours, released, "line {line}");
    }
    Ok(())
}

#[test]
fn a_repartition_key_whose_bytes_differ_from_the_release_is_rejected() {
    use millstream::dsl::{prelude::Headers, serde::SerdeContext};

    #[derive(Serialize, Deserialize)]
    struct Day {
        day: String,
    }
    let write = |named: &[(&str, &str)], topic| {
        let (serde, key) = (
            connect_json::<Day>().with_schema(named).unwrap(),
            Day {
                day: "2024-03-01".into(),
            },
        );
        serde.serialize_at(&key, &SerdeContext::key(topic, &Headers::new()), &mut Vec::new())
    };
    let date = [("day", "org.apache.kafka.connect.data.Date")];
    assert!(write(&date, "shop-days-repartition").unwrap_err().is_unavailable());
    write(&date, "totals").unwrap();
    write(&[], "shop-days-repartition").unwrap();
}
