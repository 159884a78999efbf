//! Protobuf schemas that import the files built into Confluent's registry.
use base64::{Engine as _, prelude::BASE64_STANDARD};
use millstream::{dsl::serde::IntoSerde, prelude::*};
use millstream_schemas::{Protobuf, Schema, SchemaKind, SchemaRegistry, SchemaSerde};
use prost::Message as _;
use prost_types::{FileDescriptorProto, FileDescriptorSet};

use crate::support::*;

const DECIMAL: &str = "confluent/type/decimal.proto";

#[derive(Clone, PartialEq, prost::Message)]
struct Price {
    #[prost(string, tag = "1")]
    item: String,
}

impl prost::Name for Price {
    const NAME: &'static str = "Price";
    const PACKAGE: &'static str = "";
}

fn file(name: &str, body: &str) -> FileDescriptorProto {
    protox_parse::parse(name, &format!("syntax = \"proto3\"; {body}")).unwrap()
}

/// Returns the descriptors of two files: `price.proto`, which imports the file `import`, and the imported file.
fn files(import: &str) -> Vec<FileDescriptorProto> {
    let price = format!("import \"{import}\"; message Price {{ string item = 1; }}");
    vec![file("price.proto", &price), file(import, "message Imported {}")]
}

fn descriptors(files: &[FileDescriptorProto]) -> Vec<u8> {
    FileDescriptorSet { file: files.to_vec() }.encode_to_vec()
}

/// Writes and reads a record of the topic `prices`.
fn round_trip(serde: SchemaSerde<Protobuf<Price>>) -> Outcome {
    let serde: SharedSerde<Price> = serde.into_serde();
    let builder = StreamsBuilder::like_kafka_streams();
    let prices = builder.stream(Consumed::topic("prices").with(StringSerde, serde.clone()));
    prices.map_values(|price: &Price| price.item.clone()).to("items");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let price = Price { item: "tea".into() };
    driver.input("prices", StringSerde, serde)?.pipe("k", price)?;
    assert_eq!(
        driver.output("items", StringSerde, StringSerde)?.read_values()?,
        ["tea"]
    );
    Ok(())
}

#[test]
fn a_schema_that_java_registered_without_a_reference_is_found() -> Outcome {
    for (import, is_built_in) in [
        (DECIMAL, true),
        ("confluent/meta.proto", true),
        ("confluent/own.proto", false),
    ] {
        let (registry, files) = (SchemaRegistry::in_memory(), files(import));
        let text = BASE64_STANDARD.encode(files[0].encode_to_vec());
        registry.register(
            "prices-value",
            &Schema {
                kind: SchemaKind::Protobuf,
                text,
                references: Vec::new(),
            },
        )?;
        let serde = registry.protobuf::<Price>(&descriptors(&files))?.never_register();
        assert_eq!(round_trip(serde).is_ok(), is_built_in, "{import}");
    }
    Ok(())
}

#[test]
fn descriptors_may_lack_only_built_in_imports() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    assert!(
        registry
            .protobuf::<Price>(&descriptors(&files("own.proto")[..1]))
            .is_err()
    );
    round_trip(registry.protobuf::<Price>(&descriptors(&files(DECIMAL)[..1]))?)?;
    assert_eq!(registry.latest_version("prices-value")?.references.len(), 0);
    Ok(())
}

#[test]
fn a_registered_import_is_still_referenced() -> Outcome {
    let (registry, descriptors) = (SchemaRegistry::in_memory(), descriptors(&files(DECIMAL)));
    round_trip(registry.protobuf::<Price>(&descriptors)?)?;
    assert_eq!(registry.latest_version("prices-value")?.references[0].subject, DECIMAL);
    round_trip(registry.protobuf::<Price>(&descriptors)?.never_register())
}
