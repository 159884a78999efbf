//! Schema evolution between producers and consumers.
use millstream::dsl::serde::{Serde, SerdeContext, SerdeError};
use millstream::state::Headers;
use millstream_schemas::{Schema, SchemaKind, SchemaRegistry, SubjectName};
use serde::{Deserialize, Serialize};

use crate::shop::{Customer, PROTOBUF, Place, Purchase, purchase};
use crate::support::schema;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    cents: i32,
    colour: String,
}
const OLD: &str = r#"{"type": "record", "name": "Order", "namespace": "old", "fields": [
    {"name": "cents", "type": "int"}, {"name": "colour", "type": "string"}]}"#;

/// Compared with `Old`, `colour` was removed, `cents` was widened and `tip` was added.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New {
    tip: i64,
    cents: i64,
}
const NEW: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "tip", "type": "long", "default": 7}, {"name": "cents", "type": "long"}]}"#;

fn old() -> Old {
    Old {
        cents: 5,
        colour: "red".into(),
    }
}

fn serialize_value<T>(serde: &impl Serde<T>, value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    serde.serialize(value, &mut bytes).unwrap();
    bytes
}

#[test]
fn avro_record_is_read_with_its_writer_schema() {
    let registry = SchemaRegistry::in_memory();
    let bytes = serialize_value(&registry.avro_of::<Old>(OLD).unwrap(), &old());
    let read = registry.avro_of::<New>(NEW).unwrap().deserialize(&bytes).unwrap();
    assert_eq!(read, New { tip: 7, cents: 5 });
    // `New` has no `colour`, so a reader that requires `colour` cannot read its records.
    let newer = serialize_value(&registry.avro_of::<New>(NEW).unwrap(), &read);
    let error = registry.avro_of::<Old>(OLD).unwrap().deserialize(&newer).unwrap_err();
    assert!(error.to_string().starts_with("the record does not fit"), "{error}");
    assert!(!error.is_unavailable());
}

#[test]
fn use_latest_writes_with_the_latest_schema() {
    let registry = SchemaRegistry::in_memory();
    let reordered_schema = r#"{"type": "record", "name": "Order", "fields": [
        {"name": "cents", "type": "long"}, {"name": "tip", "type": "long"}]}"#;
    registry.register("orders-value", &schema(NEW)).unwrap();
    let schema_id = registry.register("orders-value", &schema(reordered_schema)).unwrap();
    let orders = registry.avro_of::<New>(NEW).unwrap().use_latest();
    let headers = Headers::new();
    let mut bytes = Vec::new();
    let context = SerdeContext::value("orders", &headers);
    orders
        .serialize_at(&New { tip: 1, cents: 2 }, &context, &mut bytes)
        .unwrap();
    assert_eq!((bytes[4], &bytes[5..]), (u8::try_from(schema_id).unwrap(), &[4, 2][..]));
    assert_eq!(orders.deserialize(&bytes).unwrap(), New { tip: 1, cents: 2 });
}

#[test]
fn missing_required_schema_stops_the_task() {
    let registry = SchemaRegistry::in_memory();
    let orders = registry.avro_of::<Old>(OLD).unwrap().never_register();
    let error = orders.serialize(&old(), &mut Vec::new()).unwrap_err();
    assert!(error.is_unavailable(), "a missing schema must not be a record error");
    assert_eq!(
        error.to_string(),
        "the schema registry does not have this schema under the subject `old.Order`"
    );
    registry.register("state", &schema(OLD)).unwrap();
    let orders = registry
        .avro_of::<Old>(OLD)
        .unwrap()
        .never_register()
        .state_subject("state");
    assert_eq!(serialize_value(&orders, &old())[..5], [0, 0, 0, 0, 1]);
}

#[test]
fn record_name_subject_works_with_id_in_header() {
    let registry = SchemaRegistry::in_memory();
    let both = [SubjectName::TopicRecord, SubjectName::Named("mine".into())];
    for (subject, name) in both.into_iter().zip(["orders-shop.Order", "mine"]) {
        let orders = registry
            .protobuf::<Purchase>(PROTOBUF)
            .unwrap()
            .subject(subject)
            .id_in_header();
        let headers = Headers::new();
        let context = SerdeContext::key("orders", &headers);
        let mut bytes = Vec::new();
        orders.serialize_at(&purchase(), &context, &mut bytes).unwrap();
        assert_eq!(bytes[..2], [8, 7], "the payload must have no ID prefix");
        assert_eq!(
            headers
                .last("__key_schema_id")
                .and_then(|header| header.value)
                .unwrap()
                .len(),
            19
        );
        let mut read = None;
        orders.deserialize_at(&bytes, &context, &mut read).unwrap();
        assert_eq!(read, Some(purchase()));
        let lookup_only_serde = registry.protobuf::<Purchase>(PROTOBUF).unwrap().never_register();
        let found = lookup_only_serde.subject(SubjectName::Named(name.to_owned()));
        assert!(found.serialize_at(&purchase(), &context, &mut bytes).is_ok(), "{name}");
    }
}

#[test]
fn other_protobuf_message_is_rejected_even_if_it_parses() {
    let registry = SchemaRegistry::in_memory();
    let place = Place {
        city: "Kraków".into(),
        floor: 0,
    };
    let bytes = serialize_value(&registry.protobuf(PROTOBUF).unwrap(), &place);
    let customers = registry.protobuf::<Customer>(PROTOBUF).unwrap();
    let error: SerdeError = customers.deserialize(&bytes).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the record is another message of the file than `shop.Customer`"
    );
}

#[test]
fn a_protobuf_schema_may_be_the_text_of_the_file() {
    let registry = SchemaRegistry::in_memory();
    let text = include_str!("../files/shop.proto").to_owned();
    let schema = Schema {
        kind: SchemaKind::Protobuf,
        text,
        references: Vec::new(),
    };
    let schema_id = registry.register("other", &schema).unwrap();
    let purchases = registry.protobuf::<Purchase>(PROTOBUF).unwrap();
    let mut bytes = serialize_value(&purchases, &purchase());
    bytes[1..5].copy_from_slice(&schema_id.to_be_bytes());
    assert_eq!(purchases.deserialize(&bytes).unwrap(), purchase());
    let error = registry.avro_of::<Old>(OLD).unwrap().deserialize(&bytes).unwrap_err();
    assert!(
        error
            .to_string()
            .ends_with("cannot be read as `old.Order`: the schema is not an Avro schema")
    );
}

#[test]
fn arbitrary_bytes_are_rejected_without_panic() {
    let registry = SchemaRegistry::in_memory();
    let (avro, protobuf) = (
        registry.avro_of::<Old>(OLD).unwrap(),
        registry.protobuf::<Purchase>(PROTOBUF).unwrap(),
    );
    let valid_records = [serialize_value(&avro, &old()), serialize_value(&protobuf, &purchase())];
    assert!(
        avro.deserialize(&[0, 0, 0, 0, 99, 1])
            .unwrap_err()
            .to_string()
            .ends_with("with the number 99")
    );
    for (format_index, bytes) in valid_records.iter().enumerate() {
        for length in 0..bytes.len() {
            let truncated = &bytes[..length];
            let read = if format_index == 0 {
                avro.deserialize(truncated).is_ok()
            } else {
                protobuf.deserialize(truncated).is_ok()
            };
            // A truncated Protobuf record may be valid, because all its fields are optional.
            assert!(!read || format_index == 1, "{length} bytes of an Avro record");
        }
        for index in 5..bytes.len() {
            for value in [0, 1, 0x7f, 0x80, 0xff] {
                let mut changed = bytes.clone();
                changed[index] = value;
                let _ = (
                    avro.deserialize(&changed).is_ok(),
                    protobuf.deserialize(&changed).is_ok(),
                );
            }
        }
    }
}

#[test]
fn key_can_be_parsed_and_displayed() {
    let registry = SchemaRegistry::in_memory();
    let names = registry.avro_of::<String>("\"string\"").unwrap();
    assert_eq!(names.parse_text("Ann").unwrap(), "Ann");
    assert_eq!(names.to_json(&"Ann".to_owned()).as_deref(), Some("\"Ann\""));
    let orders = registry.avro_of::<Old>(OLD).unwrap();
    assert_eq!(orders.parse_text(r#"{"cents": 5, "colour": "red"}"#).unwrap(), old());
    assert!(
        registry
            .protobuf::<Customer>(PROTOBUF)
            .unwrap()
            .parse_text("Ann")
            .is_err()
    );
}
