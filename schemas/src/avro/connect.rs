//! Converts records of Kafka Connect's `AvroConverter` into the JSON that its `JsonConverter` would have written.
use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use millstream::dsl::serde::{SerdeError, SharedSerde};
use serde_json::{Map, Value};

use super::binary::{Input, increment_depth};
use super::generic::read_only_error;
use super::logical::Logical;
use super::schema::{Field, Id, Kind, Types};
use super::{parse, schema_mismatch_error, with_length};
use crate::connect::{Payload, Type};
use crate::registry::{Schema, SchemaRegistry};
use crate::serde::{Format, SchemaSerde};
use crate::value::{Mismatch, non_finite};

pub(crate) fn connect_payloads(registry: &SchemaRegistry) -> SharedSerde<Payload> {
    Arc::new(SchemaSerde::new(registry, ConnectAvro(Schema::default())))
}

struct ConnectAvro(Schema);

impl Format for ConnectAvro {
    type Value = Payload;
    type Writer = ();
    type Reader = (Types, Arc<Type>);

    fn schema(&self) -> &Schema {
        &self.0
    }
    fn name(&self) -> &str {
        "a Connect record"
    }
    fn writer(&self, _: Option<(&Schema, &[(String, Schema)])>) -> Result<(), SerdeError> {
        Err(read_only_error())
    }
    fn write(&self, (): &(), _: &Payload, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(read_only_error())
    }
    fn reader(&self, written: &Schema, references: &[(String, Schema)]) -> Result<Self::Reader, SerdeError> {
        let types = parse(written, references)?;
        let data_type = column_type(&types, types.root, 0).map_err(|error| SerdeError::new(error.to_string()))?;
        Ok((types, Arc::new(data_type)))
    }
    fn read(&self, (types, data_type): &Self::Reader, _: &[u8], payload: &[u8]) -> Result<Payload, SerdeError> {
        let value = to_json(types, types.root, &mut Input::new(&with_length(types, payload)));
        let value = value.map_err(|error| schema_mismatch_error(&types[types.root].name, &error))?;
        Ok(Payload {
            schema: Some(data_type.clone()),
            json: value.to_string(),
        })
    }
}

fn column_type(types: &Types, id: Id, depth: usize) -> Result<Type, Mismatch> {
    let node = &types[id];
    let child_type = |id| column_type(types, id, increment_depth(depth)?);
    let plain = match &node.kind {
        Kind::Union(branches) => child_type(
            types
                .only_branch(branches)
                .ok_or_else(|| Mismatch::new("a column cannot have several types"))?,
        )?,
        Kind::Bytes | Kind::Fixed(_) => Type::Bytes,
        Kind::Array(item) => Type::Array(child_type(*item)?.into()),
        Kind::Map(item) => Type::Map(Type::Text.into(), child_type(*item)?.into()),
        Kind::Record(fields) => {
            let field = |field: &Field| {
                child_type(field.id)
                    .map(|data_type| (field.name.clone(), data_type))
                    .map_err(|error| error.within(&field.name))
            };
            Type::Struct(fields.iter().map(field).collect::<Result<_, _>>()?)
        }
        _ => Type::Plain,
    };
    Ok(
        match (
            node.logical,
            Type::named(node.attributes["connect.name"].as_str().unwrap_or(&node.name)),
        ) {
            (Some(Logical::Decimal { precision, scale }), _) => Type::Decimal {
                precision,
                scale: Some(scale),
            },
            (Some(Logical::Temporal { kind, .. }), _) => Type::Temporal { kind, raw: false },
            (_, Some(Type::Decimal { .. })) => return Err(Mismatch::new("the decimal lacks its Avro logical type")),
            (_, named) => named.unwrap_or(plain),
        },
    )
}

/// Decodes a value as JSON. The recursion is bounded, because [`column_type`] rejects recursive schemas.
fn to_json(types: &Types, id: Id, input: &mut Input<'_>) -> Result<Value, Mismatch> {
    let float = |number: f64| non_finite(number).map_or(number.into(), Value::from);
    Ok(match &types[id].kind {
        Kind::Null => Value::Null,
        Kind::Boolean => input.boolean()?.into(),
        Kind::Int | Kind::Long => input.long()?.into(),
        Kind::Float => float(f32::from_le_bytes(input.array()?).into()),
        Kind::Double => float(f64::from_le_bytes(input.array()?)),
        Kind::String => input.string()?.into(),
        kind @ (Kind::Bytes | Kind::Fixed(_)) => BASE64_STANDARD.encode(input.bytes(kind)?).into(),
        Kind::Enum(symbols) => input.read_indexed(symbols)?.as_str().into(),
        Kind::Union(branches) => to_json(types, *input.read_indexed(branches)?, input)?,
        Kind::Record(fields) => {
            let field = |field: &Field| {
                to_json(types, field.id, input)
                    .map(|value| (field.name.clone(), value))
                    .map_err(|error| error.within(&field.name))
            };
            Value::Object(fields.iter().map(field).collect::<Result<_, _>>()?)
        }
        Kind::Array(item) => {
            let mut items = Vec::new();
            while let count @ 1.. = input.block()? {
                for _ in 0..count {
                    items.push(to_json(types, *item, input)?);
                }
            }
            items.into()
        }
        Kind::Map(item) => {
            let mut entries = Map::new();
            while let count @ 1.. = input.block()? {
                for _ in 0..count {
                    entries.insert(input.string()?.to_owned(), to_json(types, *item, input)?);
                }
            }
            entries.into()
        }
    })
}
