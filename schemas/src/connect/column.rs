//! Deserializes a JSON value of a Kafka Connect record, converting it according to its column type.
//!
//! A value stays JSON text until its Rust type is known, because `serde_json::Value` would round decimals and floats.
use std::borrow::Cow;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bigdecimal::BigDecimal;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::raw::{entries, parse, unquote};
use super::types::{Type, temporal_text};
use super::unchanged;
use crate::value::{MAX_DEPTH, MILLIS, Mismatch, Result, Temporal, decimal, is_json, parse_non_finite};

type Names = &'static [&'static str];

#[derive(Clone, Copy)]
pub(super) struct Column<'a> {
    pub(super) data_type: &'a Type,
    /// Valid JSON without surrounding whitespace. It is empty if Debezium omitted the value (see `unchanged.rs`).
    pub(super) json: &'a str,
    depth: usize,
    /// Whether this is a row that must be complete. Reading a column that Debezium has omitted is then an error.
    complete: bool,
}

impl<'a> Column<'a> {
    pub(super) fn new(data_type: &'a Type, json: &'a str) -> Self {
        Self {
            data_type,
            json,
            depth: 0,
            complete: false,
        }
    }

    pub(super) fn complete(self) -> Self {
        Self { complete: true, ..self }
    }

    pub(super) fn is_null(self) -> bool {
        self.json == "null"
    }

    /// Deserializes the value. If that fails for a record with one column, such as a key, deserializes that column.
    pub(super) fn read<T: DeserializeOwned>(self) -> Result<T> {
        T::deserialize(self).or_else(|error| {
            let read_only_column = || match entries(self.json).ok()?[..] {
                [(name, json)] => T::deserialize(self.field(&unquote(name).ok()?, json)).ok(),
                _ => None,
            };
            read_only_column().ok_or(error)
        })
    }

    pub(super) fn field(self, name: &str, json: &'a str) -> Self {
        match self.data_type {
            _ if self.complete && unchanged::is_placeholder(json) => self.child(&Type::Plain, ""),
            Type::Map(_, values) => self.child(values, json),
            data_type => self.child(data_type.field(name).unwrap_or(&Type::Plain), json),
        }
    }

    fn child<'b>(self, data_type: &'b Type, json: &'b str) -> Column<'b> {
        Column {
            depth: self.depth + 1,
            ..Column::new(data_type, json)
        }
    }

    fn is_string(self) -> bool {
        self.json.starts_with('"')
    }

    fn is_number(self) -> bool {
        self.json.starts_with(|c: char| c == '-' || c.is_ascii_digit())
    }

    fn is_document(self) -> bool {
        matches!(self.data_type, Type::Json | Type::Document { .. }) && self.is_string()
    }

    /// Parses the JSON text inside this string, and passes the result to `read`.
    fn document<T>(self, read: impl FnOnce(Column<'_>) -> Result<T>) -> Result<T> {
        read(self.child(&Type::Plain, parse::<&RawValue>(&unquote(self.json)?)?.get()))
    }

    fn decimal(self) -> Result<Option<BigDecimal>> {
        #[derive(Deserialize)]
        struct Variable<'a> {
            scale: i64,
            #[serde(borrow)]
            value: &'a RawValue,
        }
        match self.data_type {
            Type::Decimal { .. } if self.is_number() => decimal::parse(self.json).map(Some),
            Type::Decimal { scale: Some(scale), .. } if self.is_string() => {
                decimal::from_bytes(&base64(self.json)?, *scale).map(Some)
            }
            Type::VariableDecimal if self.json.starts_with('{') => {
                let Variable { scale, value } = parse(self.json)?;
                decimal::from_bytes(&base64(value.get())?, scale).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Returns the value as an integer: a decimal without a fraction, a date in days, or a time in milliseconds.
    fn integer(self) -> Result<Option<i128>> {
        let millis = |nanos: i128| nanos.div_euclid(MILLIS.into());
        Ok(match self.data_type {
            Type::Temporal {
                kind: Temporal::Time(unit) | Temporal::Timestamp(unit),
                raw: false,
            } if self.is_number() => Some(millis(i128::from(parse::<i64>(self.json)?) * i128::from(*unit))),
            Type::Iso(kind) if self.is_string() => Some(match &*unquote(self.json)? {
                "infinity" => i64::MAX.into(),
                "-infinity" => i64::MIN.into(),
                text => millis(kind.nanos(text)?),
            }),
            Type::Key => unquote(self.json)?.parse().ok(),
            _ => match self.decimal()? {
                Some(value) => Some(decimal::to_integer(&value)?),
                None => self.json.parse().ok(),
            },
        })
    }

    /// Visits the JSON value without converting a logical type.
    fn visit_plain<'de, V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value> {
        match self.json.as_bytes().first() {
            None => Err(unchanged::unavailable()),
            Some(b'{') => visitor.visit_map(self.object(names)?),
            Some(b'[') => {
                // If the user has declared a scalar type for an array column, it applies to the elements.
                let data_type = if let Type::Array(items) = self.data_type {
                    items
                } else {
                    self.data_type
                };
                let items = self.nested().and_then(parse::<Vec<&RawValue>>)?;
                SeqDeserializer::new(items.iter().map(|item| self.child(data_type, item.get())))
                    .deserialize_any(visitor)
            }
            Some(b'"') => visitor.visit_str(&unquote(self.json)?),
            Some(b'n') => visitor.visit_unit(),
            Some(first @ (b't' | b'f')) => visitor.visit_bool(*first == b't'),
            Some(_) => match self.json.parse::<i128>() {
                Ok(number) if (i64::MIN.into()..=u64::MAX.into()).contains(&number) => {
                    decimal::visit_integer(number, visitor)
                }
                _ => visitor.visit_f64(self.float::<f64>()?),
            },
        }
    }

    fn float<F: std::str::FromStr + Into<f64> + Copy>(self) -> Result<F> {
        let float = self.json.parse().ok().filter(|float: &F| (*float).into().is_finite());
        float.ok_or_else(|| Mismatch::new("the number is out of range"))
    }

    fn nested(self) -> Result<&'a str> {
        (self.depth < MAX_DEPTH)
            .then_some(self.json)
            .ok_or_else(|| Mismatch::new("the value is nested too deeply"))
    }

    fn object(self, names: Names) -> Result<Object<'a>> {
        Ok(Object {
            entries: entries(self.nested()?)?.into_iter(),
            parent: self,
            names,
            current: ("".into(), "null"),
        })
    }
}

fn base64(json: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD
        .decode(&*unquote(json)?)
        .map_err(|_| Mismatch::new("not base64"))
}

impl<'de> Deserializer<'de> for Column<'_> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        // A decimal that is a JSON number stays a number for `serde_json::Value` and for serde's buffer of a flattened
        // struct. Other Rust types receive the decimal as text, so that a decimal type loses no digits.
        let is_untyped = || std::any::type_name::<V::Value>().starts_with("serde");
        match self.data_type {
            Type::Decimal { .. } if self.is_number() && is_untyped() => self.visit_plain(&[], visitor),
            // Only a `Document` is parsed. A `Type::Json` column stays text, as it is in the rows of existing stores.
            Type::Document { .. } if is_json::<V::Value>() => self.deserialize_map(visitor),
            _ => self.deserialize_str(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match (self.data_type, self.decimal()?) {
            (_, Some(value)) => visitor.visit_string(value.to_plain_string()),
            (Type::Temporal { kind, .. }, _) if self.is_number() => {
                visitor.visit_string(temporal_text(*kind, parse(self.json)?)?)
            }
            _ => self.visit_plain(&[], visitor),
        }
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.integer()? {
            Some(number) => decimal::visit_integer(number, visitor),
            None => self.deserialize_map(visitor),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_number() {
            visitor.visit_f32(self.float()?)
        } else {
            self.deserialize_f64(visitor)
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if let Some(value) = self.decimal()? {
            return visitor.visit_f64(decimal::to_float(&value)?);
        }
        if self.is_string()
            && let Some(number) = parse_non_finite(&unquote(self.json)?)
        {
            return visitor.visit_f64(number);
        }
        self.deserialize_map(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.data_type {
            Type::Bytes if self.is_string() => visitor.visit_byte_buf(base64(self.json)?),
            _ => self.deserialize_str(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.data_type {
            Type::Bytes if self.is_string() => {
                SeqDeserializer::new(base64(self.json)?.into_iter()).deserialize_any(visitor)
            }
            Type::Json | Type::Document { .. } => self.deserialize_map(visitor),
            _ => self.visit_plain(&[], visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.data_type {
            // Connect writes a map as an array of pairs unless its keys are strings.
            Type::Map(keys, values) if self.json.starts_with('[') => {
                let pairs: Vec<[&RawValue; 2]> = parse(self.json)?;
                let pairs = pairs
                    .iter()
                    .map(|[key, value]| (self.child(keys, key.get()), self.child(values, value.get())));
                MapDeserializer::new(pairs).deserialize_any(visitor)
            }
            _ => self.deserialize_struct("", &[], visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Result<V::Value> {
        if self.is_document() {
            return self.document(|document| document.visit_plain(names, visitor));
        }
        self.visit_plain(names, visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.visit_plain(&[], visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &'static str, variants: Names, visitor: V) -> Result<V::Value> {
        if self.is_document() {
            return self.document(|document| document.deserialize_enum("", variants, visitor));
        }
        if self.is_string() {
            return visitor.visit_enum(StrDeserializer::new(&unquote(self.json)?));
        }
        match self.object(variants) {
            Ok(object) if object.entries.len() == 1 => visitor.visit_enum(MapAccessDeserializer::new(object)),
            _ => self.visit_plain(&[], visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    crate::value::forward! {
        deserialize_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i128;
        deserialize_i64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128;
        deserialize_str: deserialize_string deserialize_char deserialize_identifier;
        deserialize_bytes: deserialize_byte_buf;
        deserialize_map: deserialize_bool deserialize_unit;
    }
}

impl IntoDeserializer<'_, Mismatch> for Column<'_> {
    type Deserializer = Self;
    fn into_deserializer(self) -> Self {
        self
    }
}

struct Object<'a> {
    parent: Column<'a>,
    entries: std::vec::IntoIter<(&'a str, &'a str)>,
    /// The fields of the Rust struct.
    names: Names,
    current: (Cow<'a, str>, &'a str),
}

impl<'de> MapAccess<'de> for Object<'_> {
    type Error = Mismatch;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some((key, value)) = self.entries.next() else {
            return Ok(None);
        };
        self.current = (unquote(key)?, value);
        seed.deserialize(Column::new(&Type::Key, key)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let (name, parent) = (&*self.current.0, self.parent);
        seed.deserialize(parent.field(name, self.current.1)).map_err(|error| {
            // An error message may name a column. Any other key, such as a map key, may be user data and is hidden.
            let is_column = parent.complete || self.names.contains(&name) || parent.data_type.field(name).is_some();
            error.within(if is_column { name } else { "*" })
        })
    }
}
