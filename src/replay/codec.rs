//! Matches the types of an input or output with the serdes that the topology declares for its topic.
use std::{
    any::{TypeId, type_name},
    sync::Arc,
};

use crate::{
    dsl::{
        internal::{AnyTypeSerde, IntoOrdered, TopicSerdes},
        serde::{BytesSerde, Serde, SerdeContext, SerdeError, SharedSerde},
    },
    error::{Error, ErrorKind, Result},
};

/// Converts the keys or the values of rows.
pub(super) enum Codec<T> {
    Plain(SharedSerde<T>),
    /// The topology declares `Option<T>`, but the input or output uses `T`. A `Row` already wraps it in an `Option`.
    Nullable(SharedSerde<Option<T>>),
    /// The rows have `()` as their key.
    NoKey,
}

/// Returns the serdes of a topic whose records are plain bytes.
pub(super) fn raw_serdes() -> TopicSerdes {
    let bytes: SharedSerde<Vec<u8>> = Arc::new(BytesSerde);
    TopicSerdes::new(&bytes, &bytes)
}

/// Returns the key and value codecs of the first entry of `declared` whose types match `K` and `V`. If `K` and `V` are
/// both `Vec<u8>`, they match any topic.
pub(super) fn codecs<K: 'static, V: 'static>(topic: &str, declared: &[TopicSerdes]) -> Result<(Codec<K>, Codec<V>)> {
    let no_key = || (TypeId::of::<K>() == TypeId::of::<()>()).then_some(Codec::NoKey);
    let matching_codecs = |serdes: &TopicSerdes| {
        Some((
            Codec::for_serde(&serdes.key).or_else(no_key)?,
            Codec::for_serde(&serdes.value)?,
        ))
    };
    declared
        .iter()
        .find_map(matching_codecs)
        .or_else(|| matching_codecs(&raw_serdes()))
        .ok_or_else(|| {
            let types = |serdes: &TopicSerdes| format!("({}, {})", serdes.key.type_name, serdes.value.type_name);
            let message = format!(
                "the rows of the topic `{topic}` have the key and value types ({}, {}), but the topology declares {}",
                type_name::<K>(),
                type_name::<V>(),
                declared.iter().map(types).collect::<Vec<_>>().join(" or ")
            );
            Error::new(ErrorKind::Configuration, message).advised("give the input or output the types of the topology")
        })
}

impl<T: 'static> Codec<T> {
    fn for_serde(serde: &AnyTypeSerde) -> Option<Self> {
        serde.of().map(Self::Plain).or_else(|| serde.of().map(Self::Nullable))
    }

    /// Serializes the value, replacing the content of `out`. Returns `false` for null.
    #[inline]
    pub(super) fn encode(
        &self,
        value: Option<T>,
        at: &SerdeContext<'_>,
        out: &mut Vec<u8>,
    ) -> std::result::Result<bool, SerdeError> {
        out.clear();
        match (self, &value) {
            (Self::Plain(serde), Some(value)) if !serde.is_null(value) => serde.serialize_at(value, at, out)?,
            (Self::Nullable(serde), Some(_)) if !serde.is_null(&value) => serde.serialize_at(&value, at, out)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    #[inline]
    pub(super) fn decode(
        &self,
        bytes: Option<&[u8]>,
        at: &SerdeContext<'_>,
    ) -> std::result::Result<Option<T>, SerdeError> {
        match (self, bytes) {
            (Self::Plain(serde), Some(bytes)) => {
                let mut value = None;
                serde.deserialize_at(bytes, at, &mut value).map(|()| value)
            }
            (Self::Nullable(serde), Some(bytes)) => {
                let mut value = None;
                serde.deserialize_at(bytes, at, &mut value).map(|()| value.flatten())
            }
            _ => Ok(None),
        }
    }

    /// Returns the part of a key that selects its partition.
    #[inline]
    pub(super) fn partition_bytes<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let part = match self {
            Self::Plain(serde) => serde.partition_bytes(key),
            Self::Nullable(serde) => serde.partition_bytes(key),
            Self::NoKey => None,
        };
        part.unwrap_or(key)
    }
}

/// Creates the error for a topic that the topology does not read or write. The message lists the `known` topics.
pub(super) fn unknown_topic<'a>(topic: &str, verb: &str, known: impl Iterator<Item = &'a str>) -> Error {
    let known: std::collections::BTreeSet<String> = known.map(|name| format!("`{name}`")).into_set();
    let list = match known.is_empty() {
        true => "no topic".to_owned(),
        false => Vec::from_iter(known).join(", "),
    };
    let message = format!("the topology does not {verb} the topic `{topic}`; it does {verb} {list}");
    Error::new(ErrorKind::Configuration, message).advised("correct the name of the topic")
}
