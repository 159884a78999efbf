//! Measures how much slower Avro deserialization is when the writer schema differs from the reader schema.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark")]

use std::hint::black_box;
use std::time::Instant;

use millstream::dsl::serde::{Serde, SerdeContext};
use millstream::prelude::Headers;
use millstream_bench::median;
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

const RECORDS: u32 = 2_000;
/// Each round times every case once, so that other load affects all cases alike.
const ROUNDS: usize = if cfg!(debug_assertions) { 5 } else { 300 };

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i64,
    customer: String,
    cents: i64,
    note: Option<String>,
    items: Vec<String>,
    weight: f64,
}

/// The schema of a field, and its value.
type Field = (Value, Value);

fn field(name: &str, avro_type: Value, value: Value) -> Field {
    (json!({"name": name, "type": avro_type}), value)
}

fn schema(fields: &[Field]) -> String {
    let fields: Vec<&Value> = fields.iter().map(|(schema, _)| schema).collect();
    json!({"type": "record", "name": "Order", "fields": fields}).to_string()
}

fn main() {
    let reader_fields = vec![
        field("id", json!("long"), json!(7_000_000_000_i64)),
        field("customer", json!("string"), json!("customer-004711")),
        (
            json!({"name": "cents", "type": "long", "aliases": ["amount"]}),
            json!(705),
        ),
        (
            json!({"name": "note", "type": ["null", "string"], "default": null}),
            Value::Null,
        ),
        field(
            "items",
            json!({"type": "array", "items": "string"}),
            json!(["tea", "a cup with a handle"]),
        ),
        field("weight", json!("double"), json!(0.25)),
    ];
    let (registry, headers) = (SchemaRegistry::in_memory(), Headers::new());
    let context = SerdeContext::value("orders", &headers);
    let encode_with = |evolve: fn(&mut Vec<Field>)| {
        let (mut fields, mut bytes) = (reader_fields.clone(), Vec::new());
        evolve(&mut fields);
        let writer = registry.avro_of::<Value>(&schema(&fields)).unwrap();
        let entry = |(schema, value): Field| (schema["name"].as_str().unwrap().to_owned(), value);
        let record: Map<_, _> = fields.into_iter().map(entry).collect();
        writer.serialize_at(&record.into(), &context, &mut bytes).unwrap();
        bytes
    };
    let cases = [
        ("identical", encode_with(|_| ())),
        (
            "field added",
            encode_with(|fields| fields.push(field("channel", json!("string"), json!("web")))),
        ),
        ("field defaulted", encode_with(|fields| drop(fields.remove(3)))),
        (
            "field renamed",
            encode_with(|fields| fields[2] = field("amount", json!("int"), json!(705))),
        ),
        (
            "type promoted",
            encode_with(|fields| fields[5].0["type"] = json!("float")),
        ),
        ("fields reversed", encode_with(|fields| fields.reverse())),
    ];

    let reader = registry.avro_of::<Order>(&schema(&reader_fields)).unwrap();
    let expected = Some(reader.deserialize(&cases[0].1).unwrap());
    let mut rounds = vec![Vec::new(); cases.len()];
    for _ in 0..ROUNDS {
        for ((_, bytes), nanos) in cases.iter().zip(&mut rounds) {
            let (start, mut read) = (Instant::now(), None);
            for _ in 0..RECORDS {
                reader
                    .deserialize_at(black_box(bytes), &context, black_box(&mut read))
                    .unwrap();
            }
            nanos.push(start.elapsed().as_secs_f64() * 1e9 / f64::from(RECORDS));
            assert_eq!(read, expected);
        }
    }
    let medians = Vec::from_iter(rounds.into_iter().map(|nanos| median(nanos.into_iter())));
    println!("| Writer's schema | ns per record | Ratio (goal: at most 1.5) |\n|---|---|---|");
    for ((name, _), nanos) in cases.iter().zip(&medians) {
        println!("| {name} | {nanos:.0} | {:.2} |", nanos / medians[0]);
    }
}
