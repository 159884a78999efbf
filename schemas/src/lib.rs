//! Avro, Protobuf and JSON Schema serdes with a schema registry, for topics shared with other programs.
//!
//! [`SchemaRegistry`] is a client for Confluent's REST API, which Apicurio, Karapace and Redpanda also implement. It
//! creates serdes that work like any other:
//!
//! ```
//! use apache_avro::AvroSchema;
//! use millstream::prelude::*;
//! use millstream::testing::TopologyTestDriver;
//! use millstream_schemas::SchemaRegistry;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(AvroSchema, Serialize, Deserialize)]
//! struct Order {
//!     customer: String,
//!     cents: i64,
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let registry = SchemaRegistry::in_memory(); // or SchemaRegistry::connect("http://localhost:8081")?
//!     let builder = StreamsBuilder::exact();
//!     builder
//!         .stream(Consumed::topic("orders").with(StringSerde, registry.avro::<Order>()?))
//!         .map_values(|order| order.cents)
//!         .to("cents");
//!
//!     let driver = TopologyTestDriver::new(&builder.build()?)?;
//!     let orders = driver.input("orders", StringSerde, registry.avro::<Order>()?)?;
//!     orders.pipe("o1", Order { customer: "Ann".into(), cents: 705 })?;
//!     assert_eq!(driver.output("cents", StringSerde, I64Serde)?.read_values()?, [705]);
//!     Ok(())
//! }
//! ```
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]

#[cfg(feature = "avro")]
mod avro;
mod connect;
mod framing;
#[cfg(feature = "generic")]
mod generic;
mod json;
#[cfg(all(doctest, feature = "avro"))]
#[doc = include_str!("../../docs/schemas.md")]
#[doc = include_str!("../../docs/kafka-connect.md")]
mod manual {}
#[cfg(feature = "protobuf")]
mod protobuf;
mod registry;
mod serde;
mod subject;
mod value;

#[cfg(feature = "avro")]
pub use apache_avro;
#[cfg(feature = "protobuf")]
pub use prost;

#[cfg(feature = "avro")]
pub use avro::Avro;
pub use connect::{
    Change, ChangeSource, ConnectJson, DebeziumSerde, DebeziumTable, DebeziumTables, DebeziumUpdate, Operation,
    connect_json, debezium,
};
pub use json::Json;
#[cfg(feature = "protobuf")]
pub use protobuf::{Protobuf, ProtobufEnum};
pub use registry::{Reference, RegistryBuilder, RegistryError, Schema, SchemaKind, SchemaRegistry};
pub use serde::{Format, SchemaSerde};
pub use subject::SubjectName;
