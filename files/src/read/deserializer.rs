//! Serde deserializers for a single `Cell` and for a whole row.
use serde::de::{
    self, DeserializeSeed, Deserializer, IntoDeserializer, Visitor,
    value::{MapAccessDeserializer, SeqDeserializer},
};

use super::{binding::same_name, cell::Cell, json};
use crate::{
    problem::Problem,
    time::{TIMESTAMP_NEWTYPE, TimeParser},
};

pub(super) struct CellDeserializer<'a>(pub(super) Cell<'a>, pub(super) &'a TimeParser);

impl CellDeserializer<'_> {
    /// Deserializes a list, map or struct. If the cell is text that starts with `[` or `{`, it is parsed as JSON first.
    fn deserialize_nested<'de, V: Visitor<'de>>(
        self,
        fields: &[&'static str],
        visitor: V,
    ) -> Result<V::Value, Problem> {
        let is_json = |text: &&str| text.trim_start().starts_with(['[', '{']);
        if let Some(text) = self.0.as_str().filter(is_json) {
            return CellDeserializer(json::parse(text)?, self.1).deserialize_nested(fields, visitor);
        }
        let Self(Cell::Map(mut entries), times) = self else {
            return self.deserialize_any(visitor);
        };
        for field in fields {
            if !entries.iter().any(|(name, _)| name.as_str() == Some(field)) {
                let is_similar = |name: &str| !fields.contains(&name) && same_name(name, field);
                let similar = entries
                    .iter_mut()
                    .filter(|(name, _)| name.as_str().is_some_and(is_similar));
                similar.for_each(|(name, _)| *name = Cell::Text((*field).into()));
            }
        }
        let entries = entries.into_iter().map(|(name, value)| (name, Ok(value)));
        visitor.visit_map(Entries::new(entries, Some(fields), times))
    }
}

fn visit_integer<'de, V: Visitor<'de>>(number: i128, visitor: V) -> Result<V::Value, Problem> {
    match (i64::try_from(number), u64::try_from(number)) {
        (Ok(number), _) => visitor.visit_i64(number),
        (_, Ok(number)) => visitor.visit_u64(number),
        _ => visitor.visit_i128(number),
    }
}

macro_rules! deserialize {
    ($($method:ident)* => |$this:ident, $visitor:ident| $body:expr) => {
        $(fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value, Problem> {
            let $this = self;
            $body
        })*
    };
}

impl<'de> Deserializer<'de> for CellDeserializer<'_> {
    type Error = Problem;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        let times = self.1;
        match self.0.infer_type()? {
            Cell::Null => visitor.visit_unit(),
            Cell::Bool(value) => visitor.visit_bool(value),
            Cell::Int(value) => visit_integer(value, visitor),
            Cell::Float(value) => visitor.visit_f64(value),
            Cell::Time(ms) | Cell::TimeOfDay(ms) => visitor.visit_i64(ms),
            Cell::Number(text) | Cell::Text(text) => visitor.visit_str(&text),
            Cell::Untyped(text, _) | Cell::TextWithMark(text, _) | Cell::QuotedNull(text) => visitor.visit_str(text),
            uuid @ Cell::Uuid(_) => CellDeserializer(uuid, times).deserialize_str(visitor),
            // Older Parquet writers store strings as plain binary columns, so treat valid UTF-8 as a string.
            Cell::Bytes(bytes) => match str::from_utf8(bytes) {
                Ok(text) => visitor.visit_str(text),
                // `serde_json::Value` and a flattened `Vec<u8>` reject `visit_bytes`, so visit a sequence instead.
                Err(_) => SeqDeserializer::<_, Problem>::new(bytes.iter().copied()).deserialize_any(visitor),
            },
            Cell::List(cells) => {
                let cells = cells.into_iter().map(|cell| CellDeserializer(cell, times));
                SeqDeserializer::<_, Problem>::new(cells).deserialize_any(visitor)
            }
            map @ Cell::Map(_) => CellDeserializer(map, times).deserialize_nested(&[], visitor),
        }
    }

    deserialize!(deserialize_bool => |this, visitor| visitor.visit_bool(this.0.to_bool()?));
    deserialize!(deserialize_f32 deserialize_f64 => |this, visitor| visitor.visit_f64(this.0.to_float()?));
    deserialize!(
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u128
        => |this, visitor| visit_integer(this.0.to_integer()?, visitor)
    );
    deserialize!(
        deserialize_i64 deserialize_u64 => |this, visitor| visit_integer(this.0.to_integer_or_time(this.1)?, visitor)
    );
    deserialize!(
        deserialize_char deserialize_str deserialize_string deserialize_identifier
        => |this, visitor| match (this.0.to_text(), &this.0) {
            (Some(text), _) => visitor.visit_str(&text),
            (None, Cell::Bytes(bytes)) => visitor.visit_bytes(bytes),
            (None, cell) => Err(cell.unexpected("text")),
        }
    );
    deserialize!(deserialize_bytes deserialize_byte_buf => |this, visitor| match this.0 {
        Cell::Bytes(bytes) | Cell::Uuid(bytes) => visitor.visit_bytes(bytes),
        _ => this.deserialize_any(visitor),
    });
    deserialize!(deserialize_option => |this, visitor| match this.0.is_null() {
        true => visitor.visit_none(),
        false => visitor.visit_some(this),
    });
    deserialize!(deserialize_seq => |this, visitor| match this.0 {
        Cell::Bytes(bytes) | Cell::Uuid(bytes) => {
            SeqDeserializer::<_, Problem>::new(bytes.iter().copied()).deserialize_any(visitor)
        }
        _ => this.deserialize_nested(&[], visitor),
    });
    deserialize!(deserialize_map => |this, visitor| this.deserialize_nested(&[], visitor));
    deserialize!(deserialize_ignored_any => |_this, visitor| visitor.visit_unit());
    serde::forward_to_deserialize_any!(unit unit_struct);

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Problem> {
        match name {
            TIMESTAMP_NEWTYPE => visitor.visit_i64(self.0.to_time(self.1)?),
            #[cfg(feature = "_flags")]
            super::untyped::FIELD_NEWTYPE => visitor.visit_newtype_struct(super::untyped::describe(self)?),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Problem> {
        match self.0 {
            // This crate's CSV and Parquet writers store a tuple as a struct with the fields `0`, `1` and so on.
            Cell::Map(entries) => {
                let cells = entries.into_iter().map(|(_, cell)| cell).collect();
                CellDeserializer(Cell::List(cells), self.1).deserialize_any(visitor)
            }
            _ => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Problem> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Problem> {
        self.deserialize_nested(fields, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Problem> {
        if let Cell::Map(entries) = self.0 {
            // This crate's writers store each variant in its own column. Only the actual variant is not null.
            let present = entries.into_iter().filter(|(_, value)| !value.is_null());
            let entries = Entries::new(present.map(|(name, value)| (name, Ok(value))), Some(variants), self.1);
            return visitor.visit_enum(MapAccessDeserializer::new(entries));
        }
        let text = self.0.to_text().ok_or_else(|| self.0.unexpected("text"))?;
        visitor.visit_enum(de::value::StrDeserializer::<Problem>::new(&text))
    }
}

impl<'de> IntoDeserializer<'de, Problem> for CellDeserializer<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements serde's `MapAccess` over `(name, value)` cells: the fields of a row or a struct, or the entries of a map.
pub(super) struct Entries<'a, I> {
    entries: I,
    /// The names that errors may contain; `None` allows all. The list is empty for a nested map, whose keys are data.
    loggable_names: Option<&'a [&'static str]>,
    times: &'a TimeParser,
    current: Option<(Cell<'a>, Result<Cell<'a>, Problem>)>,
}

impl<'a, I> Entries<'a, I> {
    pub(super) fn new(entries: I, loggable_names: Option<&'a [&'static str]>, times: &'a TimeParser) -> Self {
        Self {
            entries,
            loggable_names,
            times,
            current: None,
        }
    }
}

impl<'de, 'a, I: Iterator<Item = (Cell<'a>, Result<Cell<'a>, Problem>)>> de::MapAccess<'de> for Entries<'a, I> {
    type Error = Problem;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Problem> {
        self.current = self.entries.next();
        let Some((name, _)) = &self.current else {
            return Ok(None);
        };
        let name = name
            .to_text()
            .ok_or_else(|| name.unexpected("a number or text as a key"))?;
        seed.deserialize(CellDeserializer(Cell::Text(name), self.times))
            .map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Problem> {
        let (name, cell) = self.current.take().ok_or_else(|| Problem::row("expected a field"))?;
        let value = cell.and_then(|cell| {
            // An enum or a date reads text, but may reject this one.
            let is_quoted_null = cell.is_quoted_null();
            let value = seed.deserialize(CellDeserializer(cell, self.times));
            value.map_err(|problem| {
                if is_quoted_null {
                    problem.caused_by_na(true)
                } else {
                    problem
                }
            })
        });
        let is_loggable = |name: &&str| self.loggable_names.is_none_or(|names| names.contains(name));
        value.map_err(|problem| match name.as_str().filter(is_loggable) {
            Some(name) => problem.in_column(name),
            None => problem,
        })
    }
}

/// Deserializes a row as a map of its fields. The row type may be wrapped in a newtype or an `Option`.
pub(super) struct RowDeserializer<A>(pub(super) A);

impl<'de, A: de::MapAccess<'de, Error = Problem>> Deserializer<'de> for RowDeserializer<A> {
    type Error = Problem;

    deserialize!(deserialize_any => |this, visitor| visitor.visit_map(this.0));
    deserialize!(deserialize_option => |this, visitor| visitor.visit_some(this));

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Problem> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
