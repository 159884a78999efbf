//! Serializes values in the `{"schema": ..., "payload": ...}` envelope that Connect's `JsonConverter` reads.
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::literal::literal;
use super::trace::trace;
use super::types::{DOCUMENT, Type, declared, is_int32};
use crate::value::{Datum, Mismatch, Result, Temporal, decimal};

pub(super) struct Envelope {
    /// The constant start of each record: `{"schema":<schema>,"payload":`.
    head: String,
    data_type: Type,
}

impl Envelope {
    /// Derives the envelope of `T`, and returns it together with the schema.
    pub(super) fn new<T: DeserializeOwned>(named: &[(&str, &str)]) -> Result<(Self, Value)> {
        let mut schema = trace::<T>()?;
        for (path, name) in named {
            let field = locate(&mut schema, path).ok_or_else(|| Mismatch::new(format!("it has no field `{path}`")))?;
            declared(name)
                .and_then(|declared| declare(field, &declared))
                .map_err(|error| error.within(path))?;
        }
        let head = format!(r#"{{"schema":{schema},"payload":"#);
        let head = head.replace(&format!(r#""type":"{DOCUMENT}""#), r#""type":"string""#);
        let data_type = Type::parse(&schema, &Value::Null);
        Ok((Self { head, data_type }, schema))
    }

    pub(super) fn write<T: Serialize>(&self, value: &T, is_state: bool, out: &mut Vec<u8>) -> Result<()> {
        let payload = convert(&self.data_type, Datum::capture(value, true)?, is_state)?;
        out.extend_from_slice(self.head.as_bytes());
        serde_json::to_writer(&mut *out, &payload).map_err(no_json)?;
        out.push(b'}');
        Ok(())
    }
}

fn no_json<E>(_: E) -> Mismatch {
    Mismatch::new("the value has no JSON form")
}

/// Finds a field by its name, or by a path such as `lines.price`.
fn locate<'a>(schema: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    if schema["type"] == "array" {
        return locate(&mut schema["items"], path);
    }
    schema.get_mut("fields")?.as_array_mut()?.iter_mut().find_map(|field| {
        match path.strip_prefix(field["field"].as_str()?)? {
            "" => Some(field),
            rest => locate(field, rest.strip_prefix('.')?),
        }
    })
}

/// Changes a field of the derived schema to the type that the user has declared. Fails if values cannot be converted.
fn declare(field: &mut Value, declared: &Value) -> Result<()> {
    let traced = field["type"].as_str().unwrap_or_default();
    let (is_text, is_integer) = (traced == "string", traced.starts_with("int"));
    let mut kind = declared["type"].clone();
    match Type::parse(declared, &Value::Null) {
        Type::Plain => {}
        Type::Bytes if traced == "bytes" || field["items"]["type"] == "int16" => {}
        Type::Json if !is_text => kind = DOCUMENT.into(),
        Type::Literal { is_datetime } => check_literal(field, is_datetime)?,
        _ if traced == "array" => return declare(&mut field["items"], declared),
        _ if is_text => {}
        Type::Decimal { .. } | Type::VariableDecimal if is_integer || ["float", "double"].contains(&traced) => {}
        // Keep the integer width of the Rust type, because keys in existing stores embed a schema with that width. This
        // is safe, because the `JsonConverter` looks only at the name of the logical type.
        Type::Temporal { .. } if is_integer => kind = traced.into(),
        Type::Iso(_) if is_integer => {}
        _ => {
            return Err(Mismatch::new(format!(
                "a value of type {traced} cannot be converted to the given type"
            )));
        }
    }
    if let (Some(field), Some(declared)) = (field.as_object_mut(), declared.as_object()) {
        field.retain(|key, _| kind.is_null() || ["type", "field", "optional"].contains(&key.as_str()));
        field.extend(declared.clone());
    }
    if !kind.is_null() {
        field["type"] = kind;
    }
    Ok(())
}

fn check_literal(field: &Value, is_datetime: bool) -> Result<()> {
    match field["type"].as_str().unwrap_or_default() {
        "array" => check_literal(&field["items"], is_datetime),
        "string" => Ok(()),
        _ if is_datetime => Err(Mismatch::new("`postgres.datetime` needs ISO 8601 text")),
        "struct" | "map" | "bytes" | DOCUMENT => Err(Mismatch::new("`postgres.literal` needs a scalar or an array")),
        _ => Ok(()),
    }
}

/// Converts a value to the JSON form of its column type. `is_state` is true for stores and internal topics.
fn convert(data_type: &Type, datum: Datum, is_state: bool) -> Result<Datum> {
    Ok(match (data_type, datum) {
        (Type::Document { optional }, datum) if !(*optional && matches!(datum, Datum::Null(_))) => {
            Datum::Str(serde_json::to_string(&datum).map_err(no_json)?)
        }
        (_, null @ Datum::Null(_)) => null,
        (_, Datum::Some(inner) | Datum::Newtype(_, inner)) => convert(data_type, *inner, is_state)?,
        // Connect never reads stores or internal topics, so integers there may exceed Connect's `int64` range.
        (Type::Plain, number @ Datum::Int(..)) if is_state => number,
        (Type::Literal { .. }, datum) if is_state => datum,
        (Type::Literal { is_datetime }, datum) => literal(&datum, *is_datetime)?.map_or(datum, Datum::Str),
        (Type::Struct(_), Datum::Struct(name, fields)) => {
            let fields = fields.into_iter().map(|(name, value)| {
                // The derived schema lacks fields that the type serializes but does not deserialize. Keep them as is.
                let Some(data_type) = data_type.field(name) else {
                    return Ok((name, value));
                };
                Ok((
                    name,
                    convert(data_type, value, is_state).map_err(|error| error.within(name))?,
                ))
            });
            Datum::Struct(name, fields.collect::<Result<_>>()?)
        }
        (Type::Array(data_type), Datum::Seq(items)) => Datum::Seq(
            items
                .into_iter()
                .map(|item| convert(data_type, item, is_state))
                .collect::<Result<_>>()?,
        ),
        (Type::Map(keys, values), Datum::Map(entries)) => {
            let entries = entries
                .into_iter()
                .map(|(key, value)| Ok((convert(keys, key, is_state)?, convert(values, value, is_state)?)));
            let entries: Vec<(Datum, Datum)> = entries.collect::<Result<_>>()?;
            match **keys {
                Type::Text => Datum::Map(entries),
                _ => Datum::Seq(
                    entries
                        .into_iter()
                        .map(|(key, value)| Datum::Seq(vec![key, value]))
                        .collect(),
                ),
            }
        }
        (_, datum) => scalar(data_type, datum)?,
    })
}

fn scalar(data_type: &Type, datum: Datum) -> Result<Datum> {
    let base64 = |bytes: Vec<u8>| Datum::Str(BASE64_STANDARD.encode(bytes));
    let range = |_| Mismatch::new("the integer is out of range for its type in Connect");
    let type_error = || Mismatch::new("the value does not have the type of its column");
    Ok(match (data_type, &datum) {
        (
            Type::Decimal {
                precision,
                scale: Some(scale),
            },
            _,
        ) => base64(decimal::to_bytes(&decimal::rescale(
            &decimal::from_datum(&datum)?,
            *precision,
            *scale,
        )?)),
        (Type::VariableDecimal, _) => {
            let value = decimal::from_datum(&datum)?;
            let scale = Datum::Int(value.fractional_digit_count().into(), "int");
            Datum::Struct("", vec![("scale", scale), ("value", base64(decimal::to_bytes(&value)))])
        }
        // The JDBC sink would store Debezium's number for infinity as an ordinary time.
        (Type::Temporal { .. }, Datum::Str(text)) if text.ends_with("infinity") => {
            return Err(Mismatch::new(
                "this type has no infinity; for PostgreSQL, use `postgres.datetime`",
            ));
        }
        (Type::Temporal { kind: temporal, .. }, Datum::Str(text)) => {
            scalar(data_type, Datum::Int(temporal.parse(text)?.into(), "long"))?
        }
        (Type::Temporal { kind, .. }, Datum::Int(count, _)) if is_int32(*kind) => {
            i32::try_from(*count).map_err(range).map(|_| datum)?
        }
        (Type::Temporal { .. } | Type::Plain, Datum::Int(number, _)) => {
            i64::try_from(*number).map_err(range).map(|_| datum)?
        }
        (Type::Plain, Datum::U128(number)) => i64::try_from(*number).map_err(range).map(|_| datum)?,
        (Type::Iso(kind), Datum::Int(millis, _)) => Datum::Str(match (kind, i64::try_from(*millis).map_err(range)?) {
            (Temporal::Time(_), millis) => kind.format(millis)? + "Z",
            (_, millis) => super::types::temporal_text(*kind, millis)?,
        }),
        (Type::Iso(kind), Datum::Str(text)) if !["infinity", "-infinity"].contains(&text.as_str()) => {
            kind.nanos(text).map(|_| datum)?
        }
        (Type::Bytes, Datum::Str(text)) => {
            base64(BASE64_STANDARD.decode(text).map_err(|_| Mismatch::new("not base64"))?)
        }
        (Type::Bytes, _) => base64(datum.to_bytes().ok_or_else(type_error)?),
        (Type::Plain, Datum::F32(number)) if number.is_finite() => datum,
        (Type::Plain, Datum::F64(number)) if number.is_finite() => datum,
        (Type::Plain, Datum::F32(_) | Datum::F64(_)) => {
            return Err(Mismatch::new(
                "the JsonConverter cannot read NaN or infinity; for PostgreSQL, use `postgres.literal`",
            ));
        }
        (Type::Text | Type::Json | Type::Iso(_), Datum::Str(_) | Datum::Variant(_, None))
        | (Type::Plain, Datum::Bool(_)) => datum,
        _ => return Err(type_error()),
    })
}
