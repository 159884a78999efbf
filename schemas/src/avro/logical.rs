//! Avro's logical types.
use apache_avro::Uuid;
use bigdecimal::BigDecimal;
use serde_json::Value;

use super::binary::{Input, put_bytes, put_long};
use super::schema::{Kind, Node};
use crate::value::{Datum, MICROS, MILLIS, Mismatch, NANOS, Result, Temporal, decimal};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: u64,
        scale: i64,
    },
    BigDecimal,
    Uuid,
    Temporal {
        kind: Temporal,
        local: bool,
    },
    /// `#[derive(AvroSchema)]` represents `u64`, `u128` and `i128` as `fixed` types, because they do not fit a `long`.
    U64,
    U128,
    I128,
}

impl Logical {
    /// Parses a logical type. Returns `None` for an unknown or invalid one, which the specification says to ignore.
    pub(super) fn parse(kind: &Kind, name: &str, json: &Value) -> Option<Self> {
        let name = json["logicalType"].as_str().unwrap_or(name);
        let local = name.starts_with("local-");
        let temporal = |kind| Self::Temporal { kind, local };
        Some(match (name, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => Self::Decimal {
                precision: json["precision"].as_u64()?,
                scale: json.get("scale").map_or(Some(0), Value::as_i64)?,
            },
            ("big-decimal", Kind::Bytes) => Self::BigDecimal,
            ("uuid", Kind::String | Kind::Bytes | Kind::Fixed(16)) => Self::Uuid,
            ("date", Kind::Int) => temporal(Temporal::Date),
            ("time-millis", Kind::Int) => temporal(Temporal::Time(MILLIS)),
            ("time-micros", Kind::Long) => temporal(Temporal::Time(MICROS)),
            ("timestamp-millis" | "local-timestamp-millis", Kind::Long) => temporal(Temporal::Timestamp(MILLIS)),
            ("timestamp-micros" | "local-timestamp-micros", Kind::Long) => temporal(Temporal::Timestamp(MICROS)),
            ("timestamp-nanos" | "local-timestamp-nanos", Kind::Long) => temporal(Temporal::Timestamp(NANOS)),
            ("org.apache.avro.rust.u64", Kind::Fixed(8)) => Self::U64,
            ("org.apache.avro.rust.u128", Kind::Fixed(16)) => Self::U128,
            ("org.apache.avro.rust.i128", Kind::Fixed(16)) => Self::I128,
            _ => return None,
        })
    }
}

fn invalid_uuid<E>(_: E) -> Mismatch {
    Mismatch::new("not a UUID")
}

impl Node {
    pub(super) fn is_decimal(&self) -> bool {
        matches!(self.logical, Some(Logical::Decimal { .. } | Logical::BigDecimal))
    }

    pub(super) fn read_decimal(&self, input: &mut Input<'_>) -> Result<BigDecimal> {
        let bytes = input.bytes(&self.kind)?;
        if let Some(Logical::Decimal { scale, .. }) = self.logical {
            return decimal::from_bytes(bytes, scale);
        }
        let mut inner = Input::new(bytes);
        decimal::from_bytes(inner.bytes(&Kind::Bytes)?, inner.long()?)
    }

    /// Reads a value as text. Returns `None`, and reads nothing, if the type has no text form.
    pub(super) fn read_text(&self, input: &mut Input<'_>) -> Result<Option<String>> {
        Ok(Some(match self.logical {
            _ if matches!(self.kind, Kind::String) => input.string()?.to_owned(),
            _ if self.is_decimal() => self.read_decimal(input)?.to_plain_string(),
            Some(Logical::Uuid) => Uuid::from_slice(input.bytes(&self.kind)?)
                .map_err(invalid_uuid)?
                .to_string(),
            Some(Logical::Temporal { kind, local: false }) => kind.format(input.long()?)?,
            Some(Logical::Temporal { kind, local: true }) => kind.format(input.long()?)?.replace('Z', ""),
            _ => return Ok(None),
        }))
    }

    /// Converts a value to the Avro type that underlies the logical type, such as a date string to a number of days.
    /// Returns `None` if no conversion applies.
    pub(super) fn to_underlying(&self, datum: &Datum) -> Result<Option<Datum>> {
        let Some(logical) = self.logical else { return Ok(None) };
        let is_string = matches!(self.kind, Kind::String);
        let range = |_| Mismatch::new("the integer is out of range");
        let bytes = match (logical, datum) {
            (Logical::Temporal { kind, .. }, Datum::Str(text)) => {
                return Ok(Some(Datum::Int(kind.parse(text)?.into(), "long")));
            }
            (Logical::Uuid, Datum::Bytes(bytes)) if is_string => {
                let uuid = Uuid::from_slice(bytes).map_err(invalid_uuid)?;
                return Ok(Some(Datum::Str(uuid.to_string())));
            }
            (Logical::Uuid, Datum::Str(text)) if !is_string => {
                Uuid::parse_str(text).map_err(invalid_uuid)?.as_bytes().to_vec()
            }
            (Logical::U64, Datum::Int(number, _)) => u64::try_from(*number).map_err(range)?.to_le_bytes().to_vec(),
            (Logical::U128, Datum::Int(number, _)) => u128::try_from(*number).map_err(range)?.to_le_bytes().to_vec(),
            (Logical::U128, Datum::U128(number)) => number.to_le_bytes().to_vec(),
            (Logical::I128, Datum::Int(number, _)) => number.to_le_bytes().to_vec(),
            (_, Datum::Bytes(_) | Datum::Seq(_)) => return Ok(None),
            (Logical::Decimal { precision, scale }, _) => {
                let value = decimal::rescale(&decimal::from_datum(datum)?, precision, scale)?;
                self.sign_extended(decimal::to_bytes(&value))
            }
            (Logical::BigDecimal, _) => {
                let (value, mut bytes) = (decimal::from_datum(datum)?, Vec::new());
                put_bytes(&decimal::to_bytes(&value), &mut bytes);
                put_long(value.fractional_digit_count(), &mut bytes);
                bytes
            }
            _ => return Ok(None),
        };
        Ok(Some(Datum::Bytes(bytes)))
    }

    fn sign_extended(&self, bytes: Vec<u8>) -> Vec<u8> {
        let Kind::Fixed(size) = self.kind else { return bytes };
        let sign = if bytes.first() >= Some(&0x80) { 0xff } else { 0 };
        [vec![sign; size.saturating_sub(bytes.len())], bytes].concat()
    }
}
