//! Compares our bytes with recorded output of Apicurio's Java serializer (2.3.1, in Confluent's wire format) and
//! Confluent's Python serializer (2.16.2). The two outputs differ only in their schema IDs, which are not compared.
//! If our bytes are equal, then Java and Python consumers can read our records.
use std::fmt::{Debug, Write as _};

use millstream::dsl::serde::{Serde, SerdeContext};
use millstream::state::Headers;
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};

use crate::shop::{AVRO, Customer, PROTOBUF, Place, order, purchase};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Serializes a value, compares the bytes after the schema ID, and deserializes it again.
fn check<T: PartialEq + Debug>(serde: &impl Serde<T>, value: &T, recorded: &str) {
    let headers = Headers::new();
    let context = SerdeContext::value("orders", &headers);
    let mut bytes = Vec::new();
    serde.serialize_at(value, &context, &mut bytes).unwrap();
    assert_eq!(bytes[0], 0);
    assert_eq!(hex(&bytes[5..]), recorded);
    let mut read = None;
    serde.deserialize_at(&bytes, &context, &mut read).unwrap();
    assert_eq!(read.as_ref(), Some(value));
}

#[test]
fn avro_bytes_match_the_java_serializer() {
    let recorded = "ff97dc9334085a6fc3ab020402610262000216666972737420666c6f6f720e4b72616bc3b37701000000000000d03f";
    check(&SchemaRegistry::in_memory().avro_of(AVRO).unwrap(), &order(), recorded);
}

#[test]
fn avro_bytes_are_written_without_their_length() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Blob(#[serde(with = "millstream_schemas::apache_avro::serde::bytes")] Vec<u8>);
    let blobs = SchemaRegistry::in_memory().avro_of::<Blob>("\"bytes\"").unwrap();
    check(&blobs, &Blob(vec![1, 2]), "0102");
    check(&blobs, &Blob(vec![7; 200]), &"07".repeat(200));
}

#[test]
fn protobuf_records_have_message_indexes() {
    let registry = SchemaRegistry::in_memory();
    let recorded = "0202080712060a045a6fc3ab1a0308810b2201612a00";
    check(&registry.protobuf(PROTOBUF).unwrap(), &purchase(), recorded);
    let customer = purchase().customer.unwrap_or_default();
    check(
        &registry.protobuf::<Customer>(PROTOBUF).unwrap(),
        &customer,
        "000a045a6fc3ab",
    );
    let place = Place {
        city: "Kraków".into(),
        floor: -1,
    };
    check(
        &registry.protobuf(PROTOBUF).unwrap(),
        &place,
        "0400000a074b72616bc3b37710ffffffffffffffffff01",
    );
}

#[test]
fn json_records_are_prefixed_only_by_the_schema_id() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Price {
        cents: i64,
    }
    let prices = SchemaRegistry::in_memory()
        .json(r#"{"title": "Price", "type": "object"}"#)
        .unwrap();
    check(&prices, &Price { cents: 705 }, "7b2263656e7473223a3730357d");
}
