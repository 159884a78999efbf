//! A Rust value captured as a tree, so that an encoder can match it against a schema before it writes.
use serde::ser::{self, Serialize, SerializeStruct as _, Serializer};

use super::{Mismatch, Result, non_finite};

type Name = &'static str;

/// The name of a `Datum::Newtype` that wraps a sequence or map whose `Serialize` implementation passed no length.
pub(crate) const UNSIZED: Name = "(unsized)";

/// Serde's data model. Unlike `serde_json::Value`, it keeps type names, field order, bytes and non-finite numbers.
#[cfg_attr(
    not(feature = "avro"),
    expect(dead_code, reason = "only Avro unions need widths and type names")
)]
pub(crate) enum Datum {
    /// `None`, `()`, or a unit struct with its name.
    Null(Name),
    Some(Box<Datum>),
    Bool(bool),
    /// An integer, with the name of the Avro type that its Rust type maps to.
    Int(i128, Name),
    U128(u128),
    F32(f32),
    F64(f64),
    Str(String),
    Bytes(Vec<u8>),
    Seq(Vec<Datum>),
    Tuple(Name, Vec<Datum>),
    Map(Vec<(Datum, Datum)>),
    Struct(Name, Vec<(Name, Datum)>),
    Newtype(Name, Box<Datum>),
    Variant(Variant, Option<Box<Datum>>),
}

#[derive(Clone, Copy)]
pub(crate) struct Variant {
    pub(crate) enum_name: Name,
    pub(crate) index: u32,
    pub(crate) name: Name,
}

impl Datum {
    pub(crate) fn capture<T: Serialize>(value: &T, human_readable: bool) -> Result<Self> {
        // Sort map entries, because equal keys must have equal bytes.
        millstream::internal::dsl::sorted(value).serialize(Capture { human_readable })
    }

    /// Returns the content of `Bytes`, or of a sequence of integers from 0 to 255, which is how `Vec<u8>` serializes.
    pub(crate) fn to_bytes(&self) -> Option<Vec<u8>> {
        let byte = |item: &Self| match item {
            Self::Int(number, _) => u8::try_from(*number).ok(),
            _ => None,
        };
        match self {
            Self::Bytes(bytes) => Some(bytes.clone()),
            Self::Seq(items) | Self::Tuple(_, items) => items.iter().map(byte).collect(),
            _ => None,
        }
    }
}

/// Serializes to the same JSON as the captured value, except that non-finite numbers become strings instead of null.
impl Serialize for Datum {
    fn serialize<S: Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
        match self {
            Self::Null(_) => to.serialize_unit(),
            Self::Some(inner) | Self::Newtype(_, inner) => inner.serialize(to),
            Self::Bool(value) => to.serialize_bool(*value),
            Self::Int(number, _) => to.serialize_i128(*number),
            Self::U128(number) => to.serialize_u128(*number),
            Self::F32(number) if number.is_finite() => to.serialize_f32(*number),
            Self::F64(number) if number.is_finite() => to.serialize_f64(*number),
            Self::F32(number) => non_finite((*number).into()).serialize(to),
            Self::F64(number) => non_finite(*number).serialize(to),
            Self::Str(text) => to.serialize_str(text),
            Self::Bytes(bytes) => to.serialize_bytes(bytes),
            Self::Seq(items) | Self::Tuple(_, items) => to.collect_seq(items),
            Self::Map(entries) => to.collect_map(entries.iter().map(|entry| (&entry.0, &entry.1))),
            Self::Struct(name, fields) => {
                let mut record = to.serialize_struct(name, fields.len())?;
                fields
                    .iter()
                    .try_for_each(|(name, value)| record.serialize_field(name, value))?;
                record.end()
            }
            Self::Variant(Variant { enum_name, index, name }, None) => {
                to.serialize_unit_variant(enum_name, *index, name)
            }
            Self::Variant(Variant { enum_name, index, name }, Some(inner)) => {
                to.serialize_newtype_variant(enum_name, *index, name, inner)
            }
        }
    }
}

/// The `Serializer` that builds a `Datum`.
#[derive(Clone, Copy)]
struct Capture {
    human_readable: bool,
}

/// Collects the elements, fields or entries of a compound value.
struct Parts<T> {
    capture: Capture,
    name: Name,
    variant: Option<Variant>,
    parts: Vec<T>,
}

impl Capture {
    fn parts<T>(self, name: Name, variant: Option<Variant>, length: usize) -> Parts<T> {
        Parts {
            capture: self,
            name,
            variant,
            parts: Vec::with_capacity(length),
        }
    }
}

impl<T> Parts<T> {
    fn finish(self, make: impl FnOnce(Name, Vec<T>) -> Datum) -> Datum {
        let datum = make(self.name, self.parts);
        match self.variant {
            Some(variant) => Datum::Variant(variant, Some(Box::new(datum))),
            None if self.name == UNSIZED => Datum::Newtype(UNSIZED, Box::new(datum)),
            None => datum,
        }
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) => $datum:ident $($avro:literal)?;)*) => {
        $(fn $method(self, value: $type) -> Result<Datum> {
            Ok(Datum::$datum(value.into() $(, $avro)?))
        })*
    };
}

impl Serializer for Capture {
    type Ok = Datum;
    type Error = Mismatch;
    type SerializeSeq = Parts<Datum>;
    type SerializeTuple = Parts<Datum>;
    type SerializeTupleStruct = Parts<Datum>;
    type SerializeTupleVariant = Parts<Datum>;
    type SerializeMap = Parts<(Datum, Datum)>;
    type SerializeStruct = Parts<(Name, Datum)>;
    type SerializeStructVariant = Parts<(Name, Datum)>;

    scalars! {
        serialize_bool(bool) => Bool;
        serialize_i8(i8) => Int "int";
        serialize_i16(i16) => Int "int";
        serialize_i32(i32) => Int "int";
        serialize_i64(i64) => Int "long";
        serialize_i128(i128) => Int "i128";
        serialize_u8(u8) => Int "int";
        serialize_u16(u16) => Int "int";
        serialize_u32(u32) => Int "long";
        serialize_u64(u64) => Int "u64";
        serialize_u128(u128) => U128;
        serialize_f32(f32) => F32;
        serialize_f64(f64) => F64;
        serialize_char(char) => Str;
        serialize_str(&str) => Str;
        serialize_bytes(&[u8]) => Bytes;
        serialize_unit_struct(Name) => Null;
    }

    fn is_human_readable(&self) -> bool {
        self.human_readable
    }
    fn serialize_none(self) -> Result<Datum> {
        Ok(Datum::Null("null"))
    }
    fn serialize_unit(self) -> Result<Datum> {
        self.serialize_none()
    }
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Datum> {
        Ok(Datum::Some(Box::new(value.serialize(self)?)))
    }
    fn serialize_unit_variant(self, enum_name: Name, index: u32, name: Name) -> Result<Datum> {
        Ok(Datum::Variant(Variant { enum_name, index, name }, None))
    }
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<Datum> {
        Ok(Datum::Newtype(name, Box::new(value.serialize(self)?)))
    }
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        enum_name: Name,
        index: u32,
        name: Name,
        value: &T,
    ) -> Result<Datum> {
        let inner = Box::new(value.serialize(self)?);
        Ok(Datum::Variant(Variant { enum_name, index, name }, Some(inner)))
    }
    fn serialize_seq(self, length: Option<usize>) -> Result<Parts<Datum>> {
        Ok(self.parts(length.map_or(UNSIZED, |_| ""), None, length.unwrap_or(0)))
    }
    fn serialize_tuple(self, length: usize) -> Result<Parts<Datum>> {
        Ok(self.parts("", None, length))
    }
    fn serialize_tuple_struct(self, name: Name, length: usize) -> Result<Parts<Datum>> {
        Ok(self.parts(name, None, length))
    }
    fn serialize_tuple_variant(self, enum_name: Name, index: u32, name: Name, length: usize) -> Result<Parts<Datum>> {
        Ok(self.parts(name, Some(Variant { enum_name, index, name }), length))
    }
    fn serialize_map(self, length: Option<usize>) -> Result<Self::SerializeMap> {
        Ok(self.parts(length.map_or(UNSIZED, |_| ""), None, length.unwrap_or(0)))
    }
    fn serialize_struct(self, name: Name, length: usize) -> Result<Self::SerializeStruct> {
        Ok(self.parts(name, None, length))
    }
    fn serialize_struct_variant(
        self,
        enum_name: Name,
        index: u32,
        name: Name,
        length: usize,
    ) -> Result<Self::SerializeStruct> {
        Ok(self.parts(name, Some(Variant { enum_name, index, name }), length))
    }
}

macro_rules! compounds {
    ($($trait:ident::$method:ident($($field:ident)?) of $part:ty => $make:expr;)*) => {
        $(impl ser::$trait for Parts<$part> {
            type Ok = Datum;
            type Error = Mismatch;
            fn $method<T: Serialize + ?Sized>(&mut self, $($field: Name,)? value: &T) -> Result<()> {
                let part = value.serialize(self.capture);
                $(let part = part.map(|value| ($field, value)).map_err(|error| error.within($field));)?
                self.parts.push(part?);
                Ok(())
            }
            fn end(self) -> Result<Datum> {
                Ok(self.finish($make))
            }
        })*
    };
}

compounds! {
    SerializeSeq::serialize_element() of Datum => |_, items| Datum::Seq(items);
    SerializeTuple::serialize_element() of Datum => Datum::Tuple;
    SerializeTupleStruct::serialize_field() of Datum => Datum::Tuple;
    SerializeTupleVariant::serialize_field() of Datum => Datum::Tuple;
    SerializeStruct::serialize_field(field) of (Name, Datum) => Datum::Struct;
    SerializeStructVariant::serialize_field(field) of (Name, Datum) => Datum::Struct;
}

impl ser::SerializeMap for Parts<(Datum, Datum)> {
    type Ok = Datum;
    type Error = Mismatch;
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.parts.push((key.serialize(self.capture)?, Datum::Null("null")));
        Ok(())
    }
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let entry = self
            .parts
            .last_mut()
            .ok_or_else(|| Mismatch::new("a map value has no key"))?;
        entry.1 = value.serialize(self.capture)?;
        Ok(())
    }
    fn end(self) -> Result<Datum> {
        Ok(self.finish(|_, entries| Datum::Map(entries)))
    }
}
