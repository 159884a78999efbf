//! Tests Avro schema resolution, where the writer's schema (`written`) differs from the reader's schema (`own`).
use millstream::dsl::serde::SerdeContext;
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Deposit {
    cents: i64,
}
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Withdrawal {
    cents: i64,
}
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Kind {
    Deposit(Deposit),
    Withdrawal(Withdrawal),
}
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Booking {
    kind: Kind,
}

/// The branch of a union is chosen by the name of the record, not by its fields.
#[test]
fn union_branch_is_preserved_when_producer_adds_a_field() -> Outcome {
    let written = r#"{"type":"record","name":"Booking","namespace":"shop","fields":[{"name":"kind","type":[
        {"type":"record","name":"Deposit","namespace":"shop","fields":[{"name":"cents","type":"long"}]},
        {"type":"record","name":"Withdrawal","namespace":"shop","fields":[{"name":"cents","type":"long"}]}]},
        {"name":"note","type":["null","string"],"default":null}]}"#;
    let own = r#"{"type":"record","name":"Booking","namespace":"shop","fields":[{"name":"kind","type":[
        {"type":"record","name":"Deposit","namespace":"shop","fields":[{"name":"cents","type":"long"}]},
        {"type":"record","name":"Withdrawal","namespace":"shop","fields":[{"name":"cents","type":"long"}]}]}]}"#;
    let read = avro::<Booking>(written, own, &[2, 10, 0]);
    assert_eq!(
        read?,
        Booking {
            kind: Kind::Withdrawal(Withdrawal { cents: 5 })
        }
    );
    Ok(())
}

/// Each event type has its own schema (RecordNameStrategy). The reader's schema is the union of these schemas.
#[test]
fn event_types_in_one_topic_are_distinguished() -> Outcome {
    let written =
        r#"{"type":"record","name":"Withdrawal","namespace":"shop","fields":[{"name":"cents","type":"long"}]}"#;
    let own = r#"[{"type":"record","name":"Deposit","namespace":"shop","fields":[{"name":"cents","type":"long"}]},
        {"type":"record","name":"Withdrawal","namespace":"shop","fields":[{"name":"cents","type":"long"}]}]"#;
    let read = avro::<Kind>(written, own, &[10]);
    assert_eq!(read?, Kind::Withdrawal(Withdrawal { cents: 5 }));
    Ok(())
}

/// The Rust enum lists its variants in a different order than the Avro union lists its branches.
#[test]
fn branches_are_written_by_name() -> Outcome {
    let own = r#"{"type":"record","name":"Booking","namespace":"shop","fields":[{"name":"kind","type":[
        {"type":"record","name":"Withdrawal","namespace":"shop","fields":[{"name":"cents","type":"long"}]},
        {"type":"record","name":"Deposit","namespace":"shop","fields":[{"name":"cents","type":"long"}]}]}]}"#;
    let serde = SchemaRegistry::in_memory().avro_of::<Booking>(own)?;
    assert_eq!(
        write(
            &serde,
            &Booking {
                kind: Kind::Withdrawal(Withdrawal { cents: 5 })
            }
        )?[5..],
        [0, 10]
    );
    Ok(())
}

#[test]
fn a_renamed_field_is_found_by_its_alias() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        cents: i64,
    }
    let written = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"amount","type":"long"}]}"#;
    let own = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
        {"name":"cents","type":"long","aliases":["amount"],"default":0}]}"#;
    let read = avro::<Order>(written, own, &[130, 11]);
    assert_eq!(read?, Order { cents: 705 });
    Ok(())
}

/// The reader's schema has a plain `long`, which `#[derive(AvroSchema)]` generates for an `i64`.
#[test]
fn a_timestamp_is_read_by_a_derived_schema() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        at: i64,
    }
    let written = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
        {"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
    let own = r#"{"type":"record","name":"Order","fields":[{"name":"at","type":"long"}]}"#;
    let read = avro::<Order>(written, own, &[134, 230, 246, 159, 191, 99]);
    assert_eq!(read?, Order { at: 1_709_296_245_123 });
    Ok(())
}

#[test]
fn a_producers_namespace_may_have_a_hyphen() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        id: i64,
    }
    let written = r#"{"type":"record","name":"Order","namespace":"pg-main.public.orders","fields":[
        {"name":"id","type":"long"}]}"#;
    let own = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"}]}"#;
    let read = avro::<Order>(written, own, &[2]);
    assert_eq!(read?, Order { id: 1 });
    Ok(())
}

#[test]
fn an_avro_error_names_the_field() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        id: i64,
        currency: String,
    }
    let written = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"}]}"#;
    let own = r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"id","type":"long"},
        {"name":"currency","type":"string"}]}"#;
    let read = avro::<Order>(written, own, &[2]);
    let error = read.err().ok_or("no error")?.to_string();
    assert!(error.contains("currency"), "{error}");
    Ok(())
}

fn union_of(names: &[&str]) -> String {
    let record = |name| json!({"type": "record", "name": name, "fields": [{"name": "cents", "type": "long"}]});
    names.iter().map(record).collect::<Value>().to_string()
}

#[test]
fn branches_with_equal_fields_are_not_confused() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Mixed {
        Other { cents: i64 },
        Deposit(Deposit),
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Swapped {
        Out(Withdrawal),
        In(Deposit),
    }
    let own = union_of(&["Deposit", "Withdrawal"]);
    assert_fails(
        avro::<Kind>(&union_of(&["Deposit", "Refund"]), &own, &[2, 10]),
        "`Refund`",
    );
    assert_fails(avro::<Deposit>(&own, &union_of(&["Deposit"]), &[2, 10]), "`Withdrawal`");
    assert_fails(avro::<Deposit>(&own, &own, &[2, 10]), "`Withdrawal`");
    assert_fails(avro::<Mixed>(&own, &own, &[2, 10]), "`Withdrawal`");
    assert_fails(avro::<Swapped>(&own, &own, &[2, 10]), "`Withdrawal`");
    assert_fails(
        avro::<Value>(&union_of(&["a.X", "b.X"]), &union_of(&["a.X"]), &[2, 10]),
        "`b.X`",
    );
    let registry = SchemaRegistry::in_memory();
    assert_fails(write(&registry.avro_of(&own)?, &Mixed::Other { cents: 5 }), "variant");
    assert_fails(
        write(&registry.avro_of(&own)?, &Swapped::In(Deposit { cents: 5 })),
        "variant `In`",
    );
    assert_fails(write(&registry.avro_of(&own)?, &json!({"cents": 5})), "several records");
    let optional = union_of(&["shop.Withdrawal", "shop.Deposit"]).replacen('[', r#"["null","#, 1);
    let deposit = Some(Kind::Deposit(Deposit { cents: 5 }));
    let bytes = framed(registry.register("in-value", &schema(&own))?, &[0, 10]);
    assert_eq!(
        registry
            .avro_of::<Option<Kind>>(&optional)?
            .variants_by_name()
            .deserialize(&bytes)?,
        deposit
    );
    assert_eq!(write(&registry.avro_of(&optional)?, &deposit)?[5..], [4, 10]);
    Ok(())
}

impl apache_avro::AvroSchema for Kind {
    fn get_schema() -> apache_avro::Schema {
        apache_avro::Schema::parse_str(&union_of(&["Withdrawal", "Deposit"])).unwrap()
    }
}

#[test]
fn state_that_was_written_by_position_is_never_swapped() -> Outcome {
    let (registry, own) = (SchemaRegistry::in_memory(), union_of(&["Withdrawal", "Deposit"]));
    let (deposit, withdrawal) = (
        Kind::Deposit(Deposit { cents: 5 }),
        Kind::Withdrawal(Withdrawal { cents: 5 }),
    );
    let released = framed(registry.register("state", &schema(&own))?, &[0, 10]);
    let (serde, headers, mut read) = (registry.avro_of::<Kind>(&own)?, Headers::new(), None);
    let (internal, advice) = (
        SerdeContext::value("app-x-repartition", &headers),
        "variants_by_position",
    );
    assert_fails(serde.deserialize(&released), advice);
    assert_fails(registry.avro::<Kind>()?.deserialize(&released), advice);
    assert_fails(registry.avro()?.serialize(&deposit, &mut Vec::new()), advice);
    assert_fails(serde.serialize(&deposit, &mut Vec::new()), advice);
    assert_fails(serde.deserialize_at(&released, &internal, &mut read), advice);
    assert_fails(serde.serialize_at(&deposit, &internal, &mut Vec::new()), advice);
    serde.deserialize_at(&released, &SerdeContext::value("in", &headers), &mut read)?;
    assert_eq!(read.as_ref(), Some(&withdrawal));
    for (serde, value) in [
        (serde.variants_by_position(), deposit),
        (registry.avro_of(&own)?.variants_by_name(), withdrawal),
    ] {
        let mut bytes = Vec::new();
        serde.serialize(&value, &mut bytes)?;
        assert_eq!((&bytes, serde.deserialize(&released)?), (&released, value));
    }
    Ok(())
}

#[test]
fn a_value_that_does_not_fit_a_narrower_type_is_an_error() {
    assert_fails(avro::<i32>(r#""long""#, r#""int""#, &[128, 128, 128, 128, 16]), "`int`");
    assert_fails(
        avro::<f32>(r#""double""#, r#""float""#, &1e300_f64.to_le_bytes()),
        "`float`",
    );
    let symbols = r#"{"type":"enum","name":"E","symbols":["A"]}"#;
    assert_fails(avro::<String>(r#""string""#, symbols, b"\x0csecret"), "written as `E`");
}

#[test]
fn scale_and_unit_conversions_are_exact_or_fail() -> Outcome {
    let decimal = |scale| {
        record_of(&format!(
            r#"{{"type":"bytes","logicalType":"decimal","precision":9,"scale":{scale}}}"#
        ))
    };
    let read = |own: &str| avro::<One<String>>(&decimal(2), own, &[4, 4, 226]);
    assert_eq!(read(&decimal(3))?.x, "12.500");
    assert_eq!(read(&record_of(r#"["null","string"]"#))?.x, "12.50");
    assert_fails(read(&decimal(0)), "field `x`");
    let time = |unit| format!(r#"{{"type":"long","logicalType":"timestamp-{unit}"}}"#);
    assert_eq!(avro::<i64>(&time("millis"), &time("micros"), &[10])?, 5_000);
    assert_fails(avro::<i64>(&time("micros"), &time("millis"), &[10]), "more precise");
    Ok(())
}

#[test]
fn references_are_registered_and_a_generic_reader_follows_them() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let (inner, outer) = (record_of(r#""shop.Key""#), r#"{"type":"array","items":"One"}"#);
    let serde = registry.avro_with_references(outer, &[KEY, &inner])?;
    let value = vec![One { x: Key { id: 7 } }];
    let bytes = write(&serde, &value)?;
    assert_eq!(serde.deserialize(&bytes)?, value);
    assert_eq!(registry.latest_version("One")?.references[0].subject, "shop.Key");
    let generic = registry.avro_generic::<Value>();
    assert_eq!(generic.deserialize(&bytes)?, json!([{"x": {"id": 7}}]));
    assert_fails(write(&generic, &Value::Null), "no schema to serialize");
    Ok(())
}
