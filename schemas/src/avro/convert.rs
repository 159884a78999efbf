//! Type conversions that Avro's schema resolution does not allow, such as `long` to `int`. A conversion succeeds if the
//! value fits the reader's type. They are supported because existing state stores may depend on them.
use serde_json::Value;

use super::binary::Input;
use super::decode::Decoder;
use super::encode::Encoder;
use super::schema::{Id, Kind, Node, Types};
use crate::value::{Datum, Mismatch, Result};

pub(super) fn is_convertible(written: &Node, wanted: &Node) -> bool {
    match (&written.kind, &wanted.kind) {
        _ if written.logical.is_some() => false,
        (Kind::Bytes | Kind::Fixed(_), _) if wanted.is_decimal() => true,
        (Kind::Long, Kind::Int)
        | (Kind::Double, Kind::Float)
        | (Kind::String, Kind::Enum(_) | Kind::Fixed(_) | Kind::Float | Kind::Double)
        | (Kind::Bytes, Kind::Fixed(_))
        | (Kind::Fixed(_), Kind::String)
        | (Kind::Array(_), Kind::Bytes)
        | (Kind::Map(_), Kind::Record(_)) => wanted.logical.is_none(),
        _ => false,
    }
}

pub(super) fn convert(
    (writer, from): (&Types, Id),
    (reader, to): (&Types, Id),
    input: &mut Input<'_>,
    out: &mut Vec<u8>,
) -> Result<()> {
    let (written, wanted) = (&writer[from].kind, &reader[to]);
    let datum = match (written, &wanted.kind) {
        (Kind::Long, _) => Datum::Int(input.long()?.into(), "long"),
        (Kind::Double, _) => match f64::from_le_bytes(input.array()?) {
            wide if (wide as f32).is_finite() => Datum::F32(wide as f32),
            wide => Datum::F64(wide),
        },
        (Kind::String, Kind::Enum(symbols)) => {
            let text = input.string()?;
            let default = wanted.attributes["default"].as_str();
            Datum::Str(
                default
                    .filter(|_| symbols.iter().all(|symbol| symbol != text))
                    .unwrap_or(text)
                    .to_owned(),
            )
        }
        (Kind::String, Kind::Float | Kind::Double) => Datum::Str(input.string()?.replace("INF", "Infinity")),
        (_, Kind::String) => {
            let text = str::from_utf8(input.bytes(written)?).map_err(|_| Mismatch::new("the bytes are not UTF-8"))?;
            Datum::Str(text.to_owned())
        }
        (Kind::Array(_) | Kind::Map(_), kind) => {
            let mut value: Value = Decoder::new(writer, input.rest).read_as(from)?;
            input.skip(writer, from, 0)?;
            if let (Value::Object(entries), Kind::Record(fields)) = (&mut value, kind) {
                entries.retain(|key, _| fields.iter().any(|field| field.name == *key));
            }
            Datum::capture(&value, true)?
        }
        _ => Datum::Bytes(input.bytes(written)?.to_vec()),
    };
    Encoder::new(reader).put(to, &datum, out)
}
