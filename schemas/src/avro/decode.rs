//! Deserializes a Rust value from an Avro payload. The payload must already be in the reader's schema (`rewrite.rs`).
use serde::de::value::{SeqDeserializer, StrDeserializer, U64Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::binary::{Input, increment_depth};
use super::logical::Logical;
use super::schema::{Field, Id, Kind, Node, Types};
use crate::value::{Mismatch, Result, decimal, is_json, non_finite};

type Names = &'static [&'static str];

pub(super) struct Decoder<'a> {
    types: &'a Types,
    input: Input<'a>,
    /// Whether `deserialize_any` yields a decimal as bytes instead of text.
    raw_decimals: bool,
    /// How often a named union branch was matched with an enum variant by position, because no variant had its name.
    pub(super) by_position: usize,
    /// Whether union branches are matched with enum variants only by position, ignoring their names.
    positional: bool,
    /// Set if matching a union branch by name may have selected a different variant than matching by position.
    pub(super) reordered: bool,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(types: &'a Types, payload: &'a [u8]) -> Self {
        Self {
            types,
            input: Input::new(payload),
            raw_decimals: false,
            by_position: 0,
            positional: false,
            reordered: false,
        }
    }

    pub(super) fn positional(self) -> Self {
        Self {
            positional: true,
            ..self
        }
    }

    pub(super) fn read<T: DeserializeOwned>(&mut self) -> Result<T> {
        self.read_as(self.types.root)
    }

    pub(super) fn read_as<T: DeserializeOwned>(&mut self, root: Id) -> Result<T> {
        let start = self.input;
        T::deserialize(self.next_item(root, 0)?).or_else(|error| {
            // Serde buffers flattened structs and tagged enums before it knows the types of their fields. The first
            // attempt therefore had to guess that decimals are wanted as text. Try again with decimals as bytes.
            (self.input, self.raw_decimals, self.by_position) = (start, true, 0);
            T::deserialize(self.next_item(root, 0)?).map_err(|_| error)
        })
    }

    /// Returns a deserializer for the next value, whose type is `id`. For a union, this reads the branch index.
    #[inline]
    fn next_item(&mut self, id: Id, depth: usize) -> Result<Item<'_, 'a>> {
        let (id, union) = match &self.types[id].kind {
            Kind::Union(branches) => (*self.input.read_indexed(branches)?, &branches[..]),
            _ => (id, &[][..]),
        };
        Ok(Item {
            node: &self.types[id],
            decoder: self,
            id,
            union,
            union_context: UnionContext::Plain,
            depth: increment_depth(depth)?,
        })
    }
}

/// The next value of the payload.
struct Item<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    id: Id,
    node: &'a Node,
    /// The branches of the enclosing union, or empty if the value is not in a union.
    union: &'a [Id],
    union_context: UnionContext,
    depth: usize,
}

/// Tells whether an enclosing Rust type has already accounted for a part of the value's union.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnionContext {
    Plain,
    /// The value is inside an `Option`, whose `None` represents the null branch.
    InOption,
    /// The value is inside the enum variant that represents its branch.
    InVariant,
}

impl<'d, 'a> Item<'d, 'a> {
    fn find_branch(&self, name: &str) -> Option<Id> {
        self.decoder.types.branch_named(self.union, name)
    }

    fn no_match_error(&self) -> Mismatch {
        Mismatch::new(format!(
            "the Rust type does not match the union branch `{}`; use an enum with a variant of that name",
            self.node.name
        ))
    }

    fn fields(self, rest: &'a [Field]) -> Fields<'d, 'a> {
        Fields {
            decoder: self.decoder,
            rest,
            depth: self.depth,
        }
    }

    fn record<'de, V: Visitor<'de>>(self, fields: &'a [Field], as_tuple: bool, visitor: V) -> Result<V::Value> {
        let mut fields = self.fields(fields);
        let value = if as_tuple {
            visitor.visit_seq(&mut fields)
        } else {
            visitor.visit_map(&mut fields)
        }?;
        if fields.rest.is_empty() {
            Ok(value)
        } else {
            Err(too_long())
        }
    }

    fn blocks<'de, V: Visitor<'de>>(self, item: Id, visitor: V) -> Result<V::Value> {
        let mut blocks = Blocks {
            unread: self.decoder.input.block()?,
            decoder: self.decoder,
            item,
            depth: self.depth,
        };
        let value = match self.node.kind {
            Kind::Map(_) => visitor.visit_map(&mut blocks),
            _ => visitor.visit_seq(&mut blocks),
        }?;
        if blocks.unread == 0 { Ok(value) } else { Err(too_long()) }
    }

    fn binary<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let input = &mut self.decoder.input;
        match self.node.logical {
            Some(Logical::U64) => visitor.visit_u64(u64::from_le_bytes(input.array()?)),
            Some(Logical::U128) => visitor.visit_u128(u128::from_le_bytes(input.array()?)),
            Some(Logical::I128) => visitor.visit_i128(i128::from_le_bytes(input.array()?)),
            Some(_) if is_json::<V::Value>() || (self.node.is_decimal() && !self.decoder.raw_decimals) => {
                self.deserialize_str(visitor)
            }
            _ if is_json::<V::Value>() => self.deserialize_seq(visitor),
            _ => self.deserialize_bytes(visitor),
        }
    }
}

fn too_long() -> Mismatch {
    Mismatch::new("the value has more elements than the Rust type")
}

/// Visits a float. NaN and infinity are passed to a `serde_json::Value` as text, because it would turn them into null.
fn visit_float<'de, V: Visitor<'de>>(number: f64, visitor: V) -> Result<V::Value> {
    match non_finite(number) {
        Some(text) if is_json::<V::Value>() => visitor.visit_str(text),
        _ => visitor.visit_f64(number),
    }
}

impl<'de> Deserializer<'de> for Item<'_, '_> {
    type Error = Mismatch;

    fn is_human_readable(&self) -> bool {
        matches!(self.node.kind, Kind::String) || super::is_human_readable()
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let (node, input) = (self.node, &mut self.decoder.input);
        match &node.kind {
            Kind::Null => visitor.visit_unit(),
            Kind::Boolean => visitor.visit_bool(input.boolean()?),
            Kind::Int => visitor.visit_i32(input.number()?),
            Kind::Long => visitor.visit_i64(input.long()?),
            Kind::Float if is_json::<V::Value>() => visit_float(f32::from_le_bytes(input.array()?).into(), visitor),
            Kind::Float => visitor.visit_f32(f32::from_le_bytes(input.array()?)),
            Kind::Double => visit_float(f64::from_le_bytes(input.array()?), visitor),
            Kind::String => visitor.visit_str(input.string()?),
            Kind::Enum(symbols) => visitor.visit_str(input.read_indexed(symbols)?.as_str()),
            Kind::Bytes | Kind::Fixed(_) => self.binary(visitor),
            Kind::Array(item) | Kind::Map(item) => self.blocks(*item, visitor),
            Kind::Record(fields) => self.record(fields, node.attributes["org.apache.avro.rust.tuple"] == true, visitor),
            Kind::Union(_) => Err(self.no_match_error()),
        }
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if !self.node.is_decimal() {
            return self.deserialize_any(visitor);
        }
        let value = self.node.read_decimal(&mut self.decoder.input)?;
        decimal::visit_integer(decimal::to_integer(&value)?, visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if !self.node.is_decimal() {
            return self.deserialize_any(visitor);
        }
        visitor.visit_f64(decimal::to_float(&self.node.read_decimal(&mut self.decoder.input)?)?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.node.logical.is_some()
            && let Some(text) = self.node.read_text(&mut self.decoder.input)?
        {
            return visitor.visit_string(text);
        }
        self.deserialize_any(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.node.kind {
            Kind::Bytes | Kind::Fixed(_) => visitor.visit_bytes(self.decoder.input.bytes(&self.node.kind)?),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let node = self.node;
        match &node.kind {
            Kind::Bytes | Kind::Fixed(_) => {
                SeqDeserializer::new(self.decoder.input.bytes(&node.kind)?.iter().copied()).deserialize_any(visitor)
            }
            Kind::Record(fields) => self.record(fields, true, visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        match length {
            0 if self.node.is_null() => visitor.visit_seq(SingleElement(None)),
            1 => visitor.visit_seq(SingleElement(Some(self))),
            _ => self.deserialize_seq(visitor),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value> {
        if self.node.is_null() {
            return visitor.visit_none();
        }
        if self.decoder.types.only_branch(self.union).is_some() {
            self.union = &[];
        }
        self.union_context = UnionContext::InOption;
        visitor.visit_some(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.unit_variant()?;
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        match self.node.only_field().filter(|_| self.node.has_name(name)) {
            Some(inner) => visitor.visit_newtype_struct(self.decoder.next_item(inner, self.depth)?),
            None => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, name: &'static str, _: Names, visitor: V) -> Result<V::Value> {
        let node = self.node;
        match &node.kind {
            Kind::Record(_) if self.find_branch(name).is_some_and(|id| id != self.id) => Err(self.no_match_error()),
            Kind::Record(fields) => self.record(fields, false, visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, name: &'static str, variants: Names, visitor: V) -> Result<V::Value> {
        let names_symbols = self
            .find_branch(name)
            .is_some_and(|id| matches!(self.decoder.types[id].kind, Kind::Enum(_)));
        if !self.union.is_empty() && self.union_context != UnionContext::InVariant && !names_symbols {
            return visitor.visit_enum(Branch(self, variants));
        }
        match &self.node.kind {
            Kind::Enum(symbols) => {
                visitor.visit_enum(StrDeserializer::new(self.decoder.input.read_indexed(symbols)?.as_str()))
            }
            Kind::String => visitor.visit_enum(StrDeserializer::new(self.decoder.input.string()?)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.decoder.input.skip(self.decoder.types, self.id, self.depth)?;
        visitor.visit_unit()
    }

    crate::value::forward! {
        deserialize_i64: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i128;
        deserialize_i64: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128;
        deserialize_f64: deserialize_f32;
        deserialize_str: deserialize_string;
        deserialize_bytes: deserialize_byte_buf;
        deserialize_any: deserialize_bool deserialize_char deserialize_unit deserialize_map deserialize_identifier;
    }
}

/// A value in a union, and the variant names of the Rust enum into which the value is deserialized.
struct Branch<'d, 'a>(Item<'d, 'a>, Names);

impl<'de, 'd, 'a> EnumAccess<'de> for Branch<'d, 'a> {
    type Error = Mismatch;
    type Variant = Item<'d, 'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant)> {
        let Self(mut item, variants) = self;
        let earlier = item.union.iter().take_while(|id| **id != item.id);
        let index = earlier
            .filter(|id| item.union_context != UnionContext::InOption || !item.decoder.types[**id].is_null())
            .count();
        if item.decoder.positional {
            item.union = &[];
            return Ok((seed.deserialize(U64Deserializer::<Mismatch>::new(index as u64))?, item));
        }
        if let Some(name) = variants
            .iter()
            .find(|name| item.node.has_name(name) && item.find_branch(name).is_some())
        {
            item.decoder.reordered |= variants.get(index) != Some(name) || variants.len() > item.union.len();
            item.union = &[];
            return Ok((seed.deserialize(StrDeserializer::<Mismatch>::new(name))?, item));
        }
        // No variant has the branch's name, so use the position. Fail if the variant there is missing or is named after
        // another branch. Serde lists aliases among the variants, so `variants[index]` may be the wrong name. The check
        // is therefore limited to named branches, because only those can be mistaken for each other.
        if item.node.is_named() && variants.get(index).is_none_or(|name| item.find_branch(name).is_some()) {
            return Err(item.no_match_error());
        }
        item.decoder.by_position += usize::from(item.node.is_named());
        item.union_context = UnionContext::InVariant;
        Ok((seed.deserialize(U64Deserializer::<Mismatch>::new(index as u64))?, item))
    }
}

impl<'de> VariantAccess<'de> for Item<'_, '_> {
    type Error = Mismatch;

    fn unit_variant(self) -> Result<()> {
        match &self.node.kind {
            Kind::Null => Ok(()),
            Kind::Record(fields) if fields.is_empty() => Ok(()),
            _ => Err(Mismatch::new(format!(
                "found `{}`, expected null or an empty record",
                self.node.name
            ))),
        }
    }
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        match self.node.variant_content() {
            Some(inner) => seed.deserialize(self.decoder.next_item(inner, self.depth)?),
            None => seed.deserialize(self),
        }
    }
    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }
    fn struct_variant<V: Visitor<'de>>(self, _: Names, visitor: V) -> Result<V::Value> {
        self.deserialize_any(visitor)
    }
}

/// Reads a value as a tuple of one element, which has the same schema as that element.
struct SingleElement<'d, 'a>(Option<Item<'d, 'a>>);

impl<'de> SeqAccess<'de> for SingleElement<'_, '_> {
    type Error = Mismatch;
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.0.take().map(|item| seed.deserialize(item)).transpose()
    }
}

/// Deserializes the unread fields of a record, as a sequence or as a map.
struct Fields<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    rest: &'a [Field],
    depth: usize,
}

impl<'de> SeqAccess<'de> for Fields<'_, '_> {
    type Error = Mismatch;
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(field) = self.rest.split_off_first() else {
            return Ok(None);
        };
        let value = self
            .decoder
            .next_item(field.id, self.depth)
            .and_then(|item| seed.deserialize(item));
        value.map(Some).map_err(|error| error.within(&field.name))
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_> {
    type Error = Mismatch;
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.rest
            .first()
            .map(|field| seed.deserialize(StrDeserializer::new(&field.name)))
            .transpose()
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.next_element_seed(seed)?.ok_or_else(no_key)
    }
}

fn no_key() -> Mismatch {
    Mismatch::new("the Rust type reads a value without a key")
}

/// Deserializes an array or a map, which Avro encodes as a series of blocks of items.
struct Blocks<'d, 'a> {
    decoder: &'d mut Decoder<'a>,
    item: Id,
    /// The number of unread items in the current block. It is zero only at the end of the array or map.
    unread: usize,
    depth: usize,
}

impl<'de> SeqAccess<'de> for Blocks<'_, '_> {
    type Error = Mismatch;
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.unread == 0 {
            return Ok(None);
        }
        let value = seed.deserialize(self.decoder.next_item(self.item, self.depth)?)?;
        self.unread = if self.unread == 1 {
            self.decoder.input.block()?
        } else {
            self.unread - 1
        };
        Ok(Some(value))
    }
    fn size_hint(&self) -> Option<usize> {
        Some(self.unread.min(self.decoder.input.rest.len()))
    }
}

impl<'de> MapAccess<'de> for Blocks<'_, '_> {
    type Error = Mismatch;
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        (self.unread > 0)
            .then(|| seed.deserialize(StrDeserializer::new(self.decoder.input.string()?)))
            .transpose()
    }
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.next_element_seed(seed)?.ok_or_else(no_key)
    }
}
