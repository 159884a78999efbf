//! The column types of Kafka Connect and Debezium, and how they are parsed from a Connect schema.
use serde_json::{Value, json};

use crate::value::{MICROS, MILLIS, Mismatch, NANOS, Result, Temporal};

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
pub(super) const JSON: &str = "io.debezium.data.Json";
/// A placeholder `type` in schemas that `trace.rs` derives. It marks a field that is sent as JSON text, but is not a
/// string in Rust. It is replaced with `string` before the schema is written.
pub(super) const DOCUMENT: &str = "document";

/// The part of a schema that affects how values are converted.
pub(crate) enum Type {
    /// The JSON value needs no conversion.
    Plain,
    Text,
    /// The key of a JSON object. It is always a JSON string, but may be deserialized as an integer.
    Key,
    Bytes,
    Decimal {
        precision: u64,
        scale: Option<i64>,
    },
    VariableDecimal,
    /// A date or time as an integer. A Rust integer normally receives a time in milliseconds. `raw` is set if this
    /// serde wrote the column itself. The integer then keeps its original unit.
    Temporal {
        kind: Temporal,
        raw: bool,
    },
    /// A date or time in ISO 8601.
    Iso(Temporal),
    Json,
    /// A string in PostgreSQL's input syntax. Stores and internal topics hold the value without this conversion.
    Literal {
        is_datetime: bool,
    },
    /// A field that is sent as JSON text, but is not a string in Rust. See `DOCUMENT`.
    Document {
        optional: bool,
    },
    Array(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Struct(Vec<(String, Type)>),
}

fn fields(schema: &Value) -> impl Iterator<Item = &Value> {
    schema["fields"].as_array().into_iter().flatten()
}

impl Type {
    /// Parses a Connect schema. `own` is the corresponding part of the schema that the serde writes, or null.
    pub(super) fn parse(schema: &Value, own: &Value) -> Self {
        let own = if own["name"] == schema["name"] {
            own
        } else {
            &Value::Null
        };
        let part = |name: &str| Box::new(Self::parse(&schema[name], &own[name]));
        let parameter = |name: &str| schema["parameters"][name].as_str().unwrap_or_default();
        match (
            schema["name"].as_str().and_then(Self::named),
            schema["type"].as_str().unwrap_or_default(),
        ) {
            (_, kind) if kind == DOCUMENT || own["type"] == DOCUMENT => Self::Document {
                optional: schema["optional"] == true,
            },
            (Some(Self::Decimal { .. }), _) => Self::Decimal {
                precision: parameter("connect.decimal.precision").parse().unwrap_or(u64::MAX),
                scale: parameter("scale").parse().ok(),
            },
            (Some(Self::Temporal { kind, .. }), _) => Self::Temporal {
                kind,
                raw: !own.is_null(),
            },
            (Some(named), _) => named,
            (_, "string") => Self::Text,
            (_, "bytes") => Self::Bytes,
            (_, "array") => Self::Array(part("items")),
            (_, "map") => Self::Map(part("keys"), part("values")),
            (_, "struct") => {
                let field = |field: &Value| {
                    let own = fields(own)
                        .find(|own| own["field"] == field["field"])
                        .unwrap_or(&Value::Null);
                    Some((field["field"].as_str()?.to_owned(), Self::parse(field, own)))
                };
                Self::Struct(fields(schema).filter_map(field).collect())
            }
            _ => Self::Plain,
        }
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let temporal = |kind| Self::Temporal { kind, raw: false };
        Some(match name {
            DECIMAL => Self::Decimal {
                precision: u64::MAX,
                scale: None,
            },
            JSON => Self::Json,
            "postgres.literal" => Self::Literal { is_datetime: false },
            "postgres.datetime" => Self::Literal { is_datetime: true },
            "io.debezium.data.VariableScaleDecimal" => Self::VariableDecimal,
            "org.apache.kafka.connect.data.Date" | "io.debezium.time.Date" => temporal(Temporal::Date),
            "org.apache.kafka.connect.data.Time" | "io.debezium.time.Time" => temporal(Temporal::Time(MILLIS)),
            "io.debezium.time.MicroTime" => temporal(Temporal::Time(MICROS)),
            "io.debezium.time.NanoTime" => temporal(Temporal::Time(NANOS)),
            "org.apache.kafka.connect.data.Timestamp" | "io.debezium.time.Timestamp" => {
                temporal(Temporal::Timestamp(MILLIS))
            }
            "io.debezium.time.MicroTimestamp" => temporal(Temporal::Timestamp(MICROS)),
            "io.debezium.time.NanoTimestamp" => temporal(Temporal::Timestamp(NANOS)),
            "io.debezium.time.ZonedTimestamp" | "io.debezium.time.IsoTimestamp" => {
                Self::Iso(Temporal::Timestamp(MILLIS))
            }
            "io.debezium.time.ZonedTime" | "io.debezium.time.IsoTime" => Self::Iso(Temporal::Time(MILLIS)),
            "io.debezium.data.Uuid" | "io.debezium.data.Enum" | "io.debezium.data.Xml" => Self::Text,
            "io.debezium.data.Bits" => Self::Bytes,
            _ => return None,
        })
    }

    pub(super) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Struct(fields) = self else { return None };
        fields.iter().find(|(known, _)| known == name).map(|(_, field)| field)
    }
}

/// Returns the Connect schema for a type name that the user has declared. It has no `type` if the name is unknown.
pub(super) fn declared(name: &str) -> Result<Value> {
    if name == "bytes" {
        return Ok(json!({"type": "bytes"}));
    }
    if let Some(arguments) = name.strip_prefix(DECIMAL) {
        let parse = || {
            let (precision, scale) = arguments.strip_prefix('(')?.strip_suffix(')')?.split_once(',')?;
            let (precision, scale): (u32, i16) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
            Some(json!({"scale": scale.to_string(), "connect.decimal.precision": precision.to_string()}))
        };
        let parameters = parse().ok_or_else(|| {
            Mismatch::new(format!(
                "a decimal needs a precision and a scale, as in `{DECIMAL}(12,2)`"
            ))
        })?;
        return Ok(json!({"type": "bytes", "name": DECIMAL, "version": 1, "parameters": parameters}));
    }
    let mut schema = json!({"name": name, "version": 1});
    let kind = match Type::named(name) {
        None => return Ok(schema),
        Some(Type::Temporal { kind, .. }) if is_int32(kind) => "int32",
        Some(Type::Temporal { .. }) => "int64",
        Some(Type::Bytes) => "bytes",
        Some(Type::VariableDecimal) => {
            let field = |name, kind| json!({"field": name, "type": kind, "optional": false});
            schema["fields"] = json!([field("scale", "int32"), field("value", "bytes")]);
            "struct"
        }
        Some(_) => "string",
    };
    schema["type"] = kind.into();
    Ok(schema)
}

pub(super) fn is_int32(temporal: Temporal) -> bool {
    matches!(temporal, Temporal::Date | Temporal::Time(MILLIS))
}

/// Formats a date or time. Debezium's special numbers for PostgreSQL's infinities become `infinity` and `-infinity`.
pub(super) fn temporal_text(kind: Temporal, count: i64) -> Result<String> {
    match (kind, count) {
        (Temporal::Date, 2_146_033_979) | (Temporal::Timestamp(_), i64::MAX | 9_223_372_036_825_200_000) => {
            Ok("infinity".to_owned())
        }
        (Temporal::Date, -2_147_472_691) | (Temporal::Timestamp(_), i64::MIN | -9_223_372_036_832_400_000) => {
            Ok("-infinity".to_owned())
        }
        _ => kind.format(count),
    }
}
