//! The mapping between Rust types and Avro types.
use std::collections::HashMap;

use apache_avro::{AvroSchema, BigDecimal, Uuid, writer::datum::GenericDatumWriter};
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    total: String,
}
const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
        {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":12,"scale":2}}]}"#;

/// `connect_json` reads a decimal into a `String` in the same way.
#[test]
fn an_avro_decimal_is_read_as_text() -> Outcome {
    let read = avro::<Order>(ORDER, ORDER, &[4, 4, 226]);
    assert_eq!(read?, Order { total: "12.50".into() });
    Ok(())
}

#[test]
fn an_avro_decimal_is_written_from_text() -> Outcome {
    let serde = SchemaRegistry::in_memory().avro_of::<Order>(ORDER)?;
    assert_eq!(write(&serde, &Order { total: "12.50".into() })?[5..], [4, 4, 226]);
    Ok(())
}

#[test]
fn a_uuid_is_written_as_text_if_its_schema_is_a_string() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        id: apache_avro::Uuid,
    }
    let own = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
        {"name":"id","type":{"type":"string","logicalType":"uuid"}}]}"#;
    let serde = SchemaRegistry::in_memory().avro_of::<Order>(own)?;
    assert_eq!(
        write(
            &serde,
            &Order {
                id: "00000000-0000-4000-8000-000000000001".parse()?
            }
        )?[5..],
        [
            72, 48, 48, 48, 48, 48, 48, 48, 48, 45, 48, 48, 48, 48, 45, 52, 48, 48, 48, 45, 56, 48, 48, 48, 45, 48, 48,
            48, 48, 48, 48, 48, 48, 48, 48, 48, 49
        ]
    );
    Ok(())
}

#[test]
fn avro_bytes_are_read_into_a_vector() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct File {
        raw: Vec<u8>,
    }
    let written = r#"{"type":"record","name":"File","namespace":"shop","fields":[{"name":"raw","type":"bytes"}]}"#;
    let read = avro::<File>(written, written, &[4, 0, 255]);
    assert_eq!(read?, File { raw: vec![0, 255] });
    Ok(())
}

#[test]
fn a_json_value_is_written_as_an_avro_record() -> Outcome {
    let own = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"},
        {"name":"note","type":["null","string"],"default":null}]}"#;
    let serde = SchemaRegistry::in_memory().avro_of::<serde_json::Value>(own)?;
    assert_eq!(
        write(&serde, &serde_json::json!({"id": 1, "note": "x"}))?[5..],
        [2, 2, 2, 120]
    );
    Ok(())
}

/// Asserts that `x`, in a record field of the Avro type `field`, serializes to `payload` and deserializes unchanged.
#[track_caller]
fn assert_round_trip(field: &str, x: impl TestValue, payload: &[u8]) {
    let (serde, value) = (
        SchemaRegistry::in_memory().avro_of(&record_of(field)).unwrap(),
        One { x },
    );
    let bytes = write(&serde, &value).unwrap();
    assert_eq!(&bytes[5..], payload);
    assert_eq!(serde.deserialize(&bytes).unwrap(), value);
}

#[test]
fn logical_types_round_trip() -> Outcome {
    let fixed = r#"{"type":"fixed","name":"D","size":3,"logicalType":"decimal","precision":4,"scale":2}"#;
    assert_round_trip(fixed, "-0.01".parse::<BigDecimal>()?, &[255; 3]);
    assert_round_trip(fixed, 12.5, &[0, 4, 226]);
    assert_round_trip(fixed, 1, &[0, 0, 100]);
    assert_round_trip(fixed, json!("12.50"), &[0, 4, 226]);
    assert_round_trip(fixed, apache_avro::Decimal::new([0, 4, 226])?, &[0, 4, 226]);
    for invalid in ["0.001", "100", "secret"] {
        let serde = SchemaRegistry::in_memory().avro_of(&record_of(fixed))?;
        assert_fails(write(&serde, &One { x: invalid.to_owned() }), "field `x`");
    }
    for (base, logical, text, payload) in [
        ("bytes", "big-decimal", "0.5", &[6, 2, 5, 2][..]),
        ("int", "date", "1969-12-31", &[1]),
        ("int", "time-millis", "00:00:00.001", &[2]),
        ("long", "time-micros", "00:00:00.000001", &[2]),
        ("long", "timestamp-nanos", "1970-01-01T00:00:00.000000001Z", &[2]),
        ("long", "local-timestamp-millis", "1969-12-31T23:59:59.999", &[1]),
    ] {
        assert_round_trip(
            &json!({"type": base, "logicalType": logical}).to_string(),
            text.to_owned(),
            payload,
        );
    }
    assert_round_trip(
        r#"{"type":"string","logicalType":"uuid"}"#,
        Uuid::nil(),
        format!("H{}", Uuid::nil()).as_bytes(),
    );
    assert_round_trip(
        r#"{"type":"fixed","name":"T","size":12,"logicalType":"duration"}"#,
        apache_avro::Duration::from([1; 12]),
        &[1; 12],
    );
    assert_round_trip(r#"["null","bytes"]"#, json!([0, 255]), &[2, 4, 0, 255]);
    assert_round_trip(r#"["double","long"]"#, json!(1), &[2, 2]);
    assert_round_trip(
        r#"["null",{"type":"enum","name":"Color","symbols":["Blue","Red"]}]"#,
        Color::Red,
        &[2, 2],
    );
    Ok(())
}

#[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
enum Color {
    Red,
    Blue,
}

/// Asserts that our bytes equal those of `apache-avro`. Earlier releases wrote their state with that crate, so their
/// keys would not be found if the bytes differed.
#[track_caller]
fn assert_same_bytes<T: AvroSchema + TestValue>(value: T) {
    let (schema, mut expected) = (T::get_schema(), Vec::new());
    GenericDatumWriter::builder(&schema)
        .build()
        .unwrap()
        .write_ser(&mut expected, &value)
        .unwrap();
    assert_round_trip(&serde_json::to_string(&schema).unwrap(), value, &expected);
}

#[test]
fn derived_structs_keep_their_bytes() {
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Unit;
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Id(Option<u32>);
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Pair(i8, char);
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Inner {
        uuid: Uuid,
        weight: f32,
    }
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Outer {
        #[serde(flatten)]
        inner: Inner,
        #[serde(skip_serializing_if = "Option::is_none")]
        #[avro(default = "null")]
        note: Option<String>,
    }
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    struct Tree {
        children: Vec<Tree>,
        tags: HashMap<String, Option<Color>>,
    }
    assert_same_bytes((Unit, Id(Some(7)), Some(Id(None)), Pair(-1, 'é'), (), true));
    assert_same_bytes((u64::MAX, i128::MIN, u128::MAX, Some(1_u64), i64::MIN, 0.1_f32));
    assert_same_bytes(([1_u8, 2], [3], vec![0_u8, 255], seconds(5)));
    assert_same_bytes(Outer {
        inner: Inner {
            uuid: Uuid::max(),
            weight: 0.1,
        },
        note: None,
    });
    // Each map has only one entry, because `apache-avro` writes a `HashMap` in its random iteration order.
    let leaf = |color| Tree {
        children: Vec::new(),
        tags: [("a".into(), color)].into(),
    };
    assert_same_bytes(Tree {
        children: vec![leaf(Some(Color::Red)), leaf(None)],
        tags: HashMap::new(),
    });
}

#[test]
fn derived_enums_keep_their_bytes() {
    macro_rules! representation {
        ($(#[$attribute:meta])*) => {{
            #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
            $(#[$attribute])*
            enum E { A, B(i64), C(i32, bool), D { x: f64 }, F(Color) }
            assert_same_bytes(vec![E::A, E::B(1), E::C(2, true), E::D { x: 0.5 }, E::F(Color::Blue)]);
        }};
    }
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    #[serde(tag = "type")]
    #[avro(repr = "record_internally_tagged")]
    enum Internal {
        A,
        B {
            #[avro(default = "0")]
            x: i64,
        },
    }
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    #[serde(untagged)]
    #[avro(repr = "bare_union")]
    enum Untagged {
        A,
        B(i64),
        C(String),
        D(i32, bool),
    }
    representation!(#[avro(repr = "union_of_records")]);
    representation!(#[avro(repr = "bare_union")]);
    representation!(#[avro(repr = "record_tag_content")] #[serde(tag = "t", content = "c")]);
    assert_same_bytes(vec![Internal::A, Internal::B { x: 1 }]);
    assert_same_bytes(vec![
        Untagged::A,
        Untagged::B(1),
        Untagged::C("c".into()),
        Untagged::D(1, true),
    ]);
}

#[test]
fn a_skipped_variant_does_not_shift_the_others() -> Outcome {
    #[derive(Debug, PartialEq, AvroSchema, Serialize, Deserialize)]
    #[avro(repr = "union_of_records")]
    enum E {
        #[serde(skip)]
        Skipped,
        A(i64),
        B(i64),
        C,
        D {
            x: i64,
        },
    }
    let (serde, mut bytes) = (SchemaRegistry::in_memory().avro()?, Vec::new());
    let values = vec![E::A(1), E::B(2), E::C, E::D { x: 3 }];
    serde.serialize(&values, &mut bytes)?;
    assert_eq!(serde.deserialize(&bytes)?, values);
    assert!(serde.serialize(&vec![E::Skipped], &mut bytes).is_err());
    Ok(())
}
