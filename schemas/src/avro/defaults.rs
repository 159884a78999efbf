//! Encodes the default values of record fields.
use serde_json::Value;

use super::binary::{increment_depth, put_bytes, put_items, put_size};
use super::encode::Encoder;
use super::schema::{Field, Id, Kind, Types};
use crate::value::{Datum, Mismatch, Result};

pub(super) fn put_default(types: &Types, field: &Field, out: &mut Vec<u8>) -> Result<()> {
    let default = field
        .default
        .as_ref()
        .ok_or_else(|| Mismatch::new("missing, and the schema has no default for it"))?;
    put(types, field.id, default, 0, out).map_err(|_| invalid())
}

/// Checks all defaults of a schema, so that an invalid one is reported before a record needs it.
pub(super) fn check_defaults(types: &Types) -> Result<()> {
    for node in &types.nodes {
        let Kind::Record(fields) = &node.kind else { continue };
        for field in fields.iter().filter(|field| field.default.is_some()) {
            put_default(types, field, &mut Vec::new()).map_err(|error| error.within(&field.name))?;
        }
    }
    Ok(())
}

fn invalid() -> Mismatch {
    Mismatch::new("the default in the schema does not have the type of the field")
}

fn put(types: &Types, id: Id, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let depth = increment_depth(depth)?;
    match (&types[id].kind, value) {
        (Kind::Union(branches), _) => {
            let start = out.len();
            let fitting = branches.iter().enumerate().find_map(|(index, branch)| {
                out.truncate(start);
                put_size(index, out);
                put(types, *branch, value, depth, out).ok()
            });
            fitting.ok_or_else(invalid)
        }
        (Kind::Record(fields), Value::Object(values)) => fields.iter().try_for_each(|field| {
            let value = values.get(&field.name).or(field.default.as_ref()).ok_or_else(invalid)?;
            put(types, field.id, value, depth, out)
        }),
        (Kind::Array(item), Value::Array(items)) => {
            put_items(items.iter(), out, |value, out| put(types, *item, value, depth, out))
        }
        (Kind::Map(item), Value::Object(entries)) => put_items(entries.iter(), out, |(key, value), out| {
            put_bytes(key.as_bytes(), out);
            put(types, *item, value, depth, out)
        }),
        (Kind::Bytes | Kind::Fixed(_), Value::String(text)) => {
            // A default for bytes is a string with one code point per byte. A UUID may also be given as text.
            let bytes: Option<Vec<u8>> = text.chars().map(|c| u8::try_from(c).ok()).collect();
            let mut encoder = Encoder::new(types);
            let written = encoder.put(id, &Datum::Bytes(bytes.ok_or_else(invalid)?), out);
            written.or_else(|_| encoder.put(id, &Datum::Str(text.clone()), out))
        }
        (Kind::Float, Value::Number(number)) => {
            out.extend((number.as_f64().ok_or_else(invalid)? as f32).to_le_bytes());
            Ok(())
        }
        (Kind::Record(_), _) => Err(invalid()),
        _ => Encoder::new(types).put(id, &Datum::capture(value, true)?, out),
    }
}
