//! Determines the `Shape` of a row type, which says which columns it reads. No row is needed to determine it.
use std::hash::{BuildHasher, RandomState};

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, Visitor, value::StrDeserializer};

use super::deserializer::RowDeserializer;
use crate::{problem::Problem, time::TIMESTAMP_NEWTYPE};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Shape {
    /// A struct. It reads the columns that match these field names and serde aliases.
    Struct(&'static [&'static str]),
    /// A map, a `serde_json::Value` or a struct with `#[serde(flatten)]`. It reads all columns.
    Map,
    /// A value without fields, such as an `i64` or a list. It reads the single column `value`.
    #[default]
    Single,
    /// `serde_json::value::RawValue`. It reads a whole line of a JSON Lines file.
    RawJson,
}

impl Shape {
    pub(super) fn of_type<V: DeserializeOwned>() -> Self {
        let mut shape = Self::Single;
        let _ = V::deserialize(ShapeProbe(&mut shape));
        shape
    }
}

/// Returns the names of each field of a struct. Serde lists aliases as if they were fields.
pub(super) fn group_aliases<V: DeserializeOwned>(shape: Shape) -> Vec<Vec<&'static str>> {
    let Shape::Struct(names) = shape else {
        return Vec::new();
    };
    let (hasher, mut groups) = (RandomState::new(), Vec::<(Option<u64>, Vec<_>)>::new());
    for &name in names {
        let mut probe = FieldProbe {
            name,
            hasher: &hasher,
            field: None,
        };
        let _ = V::deserialize(RowDeserializer(&mut probe));
        match groups.iter_mut().find(|(field, _)| *field == probe.field) {
            Some((_, group)) => group.push(name),
            None => groups.push((probe.field, vec![name])),
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}

/// A row with one name. A derived `Deserialize` turns it into a variant of a private enum, which has one for each field.
struct FieldProbe<'a> {
    name: &'static str,
    hasher: &'a RandomState,
    /// The hash of that variant.
    field: Option<u64>,
}

impl<'de> MapAccess<'de> for FieldProbe<'_> {
    type Error = Problem;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Problem> {
        let field = seed.deserialize(StrDeserializer::<Problem>::new(self.name))?;
        self.field = Some(self.hasher.hash_one(std::mem::discriminant(&field)));
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, _: S) -> Result<S::Value, Problem> {
        Err(Problem::row(""))
    }
}

/// A deserializer without data. It records which `deserialize_*` method the type calls, and then returns a dummy error.
struct ShapeProbe<'a>(&'a mut Shape);

impl ShapeProbe<'_> {
    fn record_shape<T>(self, shape: Shape) -> Result<T, Problem> {
        *self.0 = shape;
        Err(Problem::row(""))
    }
}

macro_rules! record_shape {
    ($shape:expr => $($method:ident($($argument:ty),*))*) => {
        $(fn $method<V: Visitor<'de>>(self, $(_: $argument,)* _: V) -> Result<V::Value, Problem> {
            self.record_shape($shape)
        })*
    };
}

impl<'de> Deserializer<'de> for ShapeProbe<'_> {
    type Error = Problem;

    record_shape!(Shape::Map => deserialize_any() deserialize_map());
    record_shape!(Shape::Struct(&[]) => deserialize_ignored_any());
    record_shape!(Shape::Single =>
        deserialize_bool() deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128() deserialize_f32()
        deserialize_f64() deserialize_char() deserialize_str() deserialize_string() deserialize_bytes()
        deserialize_byte_buf() deserialize_unit() deserialize_seq() deserialize_identifier()
        deserialize_unit_struct(&'static str) deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize)
        deserialize_enum(&'static str, &'static [&'static str])
    );

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Problem> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Problem> {
        match name {
            TIMESTAMP_NEWTYPE => self.record_shape(Shape::Single),
            _ if name.ends_with("::RawValue") => self.record_shape(Shape::RawJson),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Problem> {
        self.record_shape(Shape::Struct(fields))
    }
}
