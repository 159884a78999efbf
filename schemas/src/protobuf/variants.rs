//! Several Protobuf messages in one topic, as the variants of an enum.
use std::collections::HashMap;
use std::sync::{Arc, RwLock};

use millstream::dsl::serde::{OptionSerde, Serde, SerdeContext, SerdeError};
use prost::{Message, Name};

use super::{Protobuf, split_indexes};
use crate::framing::{SchemaId, header};
use crate::registry::{get, put};
use crate::serde::SchemaSerde;

type Result<T> = std::result::Result<T, SerdeError>;
/// The topic context of a record, or `None` for a state store.
type TopicContext<'a> = Option<&'a SerdeContext<'a>>;
/// Deserializes one variant. Returns `None` if the record is another message.
type Read<E> = Box<dyn Fn(&[u8], TopicContext<'_>) -> Result<Option<E>> + Send + Sync>;
/// Serializes one variant. Returns `None` if the value is another variant.
type Write<E> = Box<dyn Fn(&E, TopicContext<'_>, &mut Vec<u8>) -> Option<Result<()>> + Send + Sync>;

/// A serde for an enum with one Protobuf message per variant. The message's full name selects the variant, and a
/// record of any other message is a deserialization error.
///
/// To write messages of different `.proto` files to one topic, set the subject name strategy of their serdes to
/// [`SubjectName::TopicRecord`](crate::SubjectName::TopicRecord).
pub struct ProtobufEnum<E> {
    variants: Vec<(Read<E>, Write<E>)>,
    /// Caches the variant index for a record's schema ID and message indexes. Entry 0 is for stores, and 1 for topics.
    variant_cache: [RwLock<HashMap<Vec<u8>, usize>>; 2],
    ignores_other_types: bool,
}
millstream::internal::dsl::opaque_debug!(ProtobufEnum<E>);

impl<E> Default for ProtobufEnum<E> {
    fn default() -> Self {
        Self {
            variants: Vec::new(),
            variant_cache: Default::default(),
            ignores_other_types: false,
        }
    }
}

impl<E: 'static> ProtobufEnum<E> {
    /// Adds a message type. `wrap` constructs its enum variant. `unwrap` returns the message of such a variant.
    ///
    /// Start from `ProtobufEnum::default()`, and add each type as in
    /// `.variant(orders, Event::Order, |event| match event { Event::Order(order) => Some(order), _ => None })`.
    #[must_use]
    pub fn variant<T: Message + Name + Default + 'static>(
        mut self,
        serde: SchemaSerde<Protobuf<T>>,
        wrap: fn(T) -> E,
        unwrap: fn(&E) -> Option<&T>,
    ) -> Self {
        let reader = Arc::new(serde);
        let writer = reader.clone();
        let read: Read<E> = Box::new(move |bytes, context| Ok(reader.read_own_type(bytes, context)?.map(wrap)));
        let write: Write<E> = Box::new(move |value, context, out| {
            unwrap(value).map(|message| match context {
                Some(context) => writer.serialize_at(message, context, out),
                None => writer.serialize(message, out),
            })
        });
        self.variants.push((read, write));
        self
    }

    /// Reads a message without a variant as `None`, like [`SchemaSerde::ignore_other_types`].
    #[must_use]
    pub fn ignore_other_types(mut self) -> OptionSerde<E> {
        self.ignores_other_types = true;
        OptionSerde::new(self)
    }

    fn write(&self, value: &E, context: TopicContext<'_>, out: &mut Vec<u8>) -> Result<()> {
        let written = self.variants.iter().find_map(|(_, write)| write(value, context, out));
        written.ok_or_else(|| {
            let name = std::any::type_name::<E>();
            SerdeError::wrong_type(format!(
                "a variant of `{name}` has no message; add it with `ProtobufEnum::variant`"
            ))
        })?
    }

    fn read(&self, bytes: &[u8], context: TopicContext<'_>) -> Result<Option<E>> {
        let in_header = context.and_then(|context| context.headers.last(header(context.is_key))?.value);
        let framed = in_header.as_deref().unwrap_or(bytes);
        let (_, payload) = split_indexes(SchemaId::split(framed)?.1)?;
        let (prefix, variant_cache) = (
            &framed[..framed.len() - payload.len()],
            &self.variant_cache[usize::from(context.is_some())],
        );
        if let Some(index) = get(variant_cache, prefix) {
            return self.variants[index].0(bytes, context);
        }
        for (index, (read, _)) in self.variants.iter().enumerate() {
            if let Some(value) = read(bytes, context)? {
                put(variant_cache, prefix.to_vec(), index);
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
}

fn no_variant_error<E>() -> SerdeError {
    let name = std::any::type_name::<E>();
    SerdeError::new(format!(
        "the record fits no variant of `{name}`; add its message with `variant`, or skip such records with \
         `ignore_other_types()`"
    ))
}

impl<E: 'static> Serde<E> for ProtobufEnum<E> {
    fn serialize(&self, value: &E, out: &mut Vec<u8>) -> Result<()> {
        self.write(value, None, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<E> {
        self.read(bytes, None)?.ok_or_else(no_variant_error::<E>)
    }
    fn serialize_at(&self, value: &E, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<()> {
        self.write(value, Some(context), out)
    }
    fn deserialize_at(&self, bytes: &[u8], context: &SerdeContext<'_>, value: &mut Option<E>) -> Result<()> {
        *value = self.read(bytes, Some(context))?;
        match value.is_some() || self.ignores_other_types {
            true => Ok(()),
            false => Err(no_variant_error::<E>()),
        }
    }
}
