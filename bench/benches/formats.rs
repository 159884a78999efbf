//! Measures serialization and deserialization in each format, with the schema cached.
#![allow(missing_docs, clippy::unwrap_used, reason = "a benchmark")]

use apache_avro::AvroSchema;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use millstream::dsl::serde::{Serde, SerdeContext};
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;
use prost::{Message, Name};
use serde::{Deserialize, Serialize};

/// The Protobuf descriptor set of `Order`, as written by `protoc --descriptor_set_out`.
const DESCRIPTORS: &[u8] = include_bytes!("formats.bin");

#[derive(Clone, PartialEq, Message, AvroSchema, Serialize, Deserialize)]
struct Order {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(string, tag = "2")]
    customer: String,
    #[prost(int64, tag = "3")]
    cents: i64,
    #[prost(string, repeated, tag = "4")]
    items: Vec<String>,
    #[prost(double, tag = "5")]
    weight: f64,
}
impl Name for Order {
    const NAME: &'static str = "Order";
    const PACKAGE: &'static str = "shop";
}

fn measure(c: &mut Criterion, name: &str, serde: &impl Serde<Order>) {
    let order = Order {
        id: 7_000_000_000,
        customer: "customer-004711".into(),
        cents: 705,
        items: vec!["tea".into(), "a cup with a handle".into()],
        weight: 0.25,
    };
    let (headers, mut bytes) = (Headers::new(), Vec::new());
    let context = SerdeContext::value("orders", &headers);
    // Check the round trip here, because a filter may skip either benchmark.
    let mut read = None;
    serde.serialize_at(&order, &context, &mut bytes).unwrap();
    serde.deserialize_at(&bytes, &context, &mut read).unwrap();
    assert_eq!(read.as_ref(), Some(&order));
    let mut group = c.benchmark_group("formats");
    group.throughput(Throughput::Elements(1));
    group.bench_function(format!("{name}, written"), |b| {
        b.iter(|| {
            bytes.clear();
            serde.serialize_at(&order, &context, &mut bytes).unwrap();
            bytes.len()
        });
    });
    group.bench_function(format!("{name}, read"), |b| {
        b.iter(|| serde.deserialize_at(&bytes, &context, &mut read).unwrap());
    });
    group.finish();
}

fn formats(c: &mut Criterion) {
    let registry = SchemaRegistry::in_memory();
    measure(c, "JSON", &json::<Order>());
    measure(
        c,
        "JSON Schema",
        &registry
            .json::<Order>(r#"{"title": "Order", "type": "object"}"#)
            .unwrap(),
    );
    measure(c, "Avro", &registry.avro::<Order>().unwrap());
    measure(c, "Protobuf", &registry.protobuf::<Order>(DESCRIPTORS).unwrap());
}

criterion_group!(benches, formats);
criterion_main!(benches);
