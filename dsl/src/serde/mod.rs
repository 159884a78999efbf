//! Serialization and deserialization of keys and values.
//!
//! A [`Serde`] handles one type. Types with an obvious format implement [`DefaultSerde`]; others need an explicit serde
//! such as [`json`]. A key or value that may be null has the type `Option`; see [`Serde::is_null`].
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod assurance;
mod checked;
#[cfg(test)]
pub(crate) mod decoders;
mod default;
mod equality;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod erased;
pub(crate) mod framing;
mod grouped_change;
mod json;
mod json_error;
#[cfg(feature = "msgpack")]
mod msgpack;
mod optional;
mod options;
mod primitive;
pub(crate) mod registry;
mod scalar;
pub(crate) mod strict;
mod text;
mod trace;
mod windowed;

use std::sync::Arc;

use millstream_state::Headers;

pub(crate) use assurance::Assurance;
pub(crate) use checked::{CheckedSerde, Checks, ReadBack, ReadBackGuard};
pub use default::DefaultSerde;
pub(crate) use default::{find_default_serde, find_scalar_serde};
pub(crate) use equality::{normalized, with_sorted_sets};
pub(crate) use erased::KeyBytes;
pub(crate) use erased::TopicSerdes;
pub(crate) use grouped_change::{GroupedChange, GroupedChangeSerde};
pub use json::{JsonSerde, json};
#[cfg(feature = "msgpack")]
pub use msgpack::msgpack;
pub use optional::OptionSerde;
pub(crate) use options::serde_options;
pub use primitive::{BytesSerde, F32Serde, F64Serde, I16Serde, I32Serde, I64Serde, StringSerde, UnitSerde};
pub use text::RowText;
pub(crate) use text::json_of;
pub(crate) use trace::NormalizedKeys;
pub use windowed::{SessionWindowedSerde, TimeWindowedSerde};

/// A serialization or deserialization error. Never contains the payload.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct SerdeError {
    message: String,
    fault: Fault,
}

/// The cause of an error: an invalid record, a bug in the program, or an unavailable dependency. Only an invalid record
/// is passed to an error handler. The other two stop the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Record,
    Program,
    Unavailable,
}

impl SerdeError {
    /// Adds to the message that the bytes come from a stored row, and which type was expected.
    pub(crate) fn of_stored<T>(mut self) -> Self {
        let expected = std::any::type_name::<T>();
        self.message = format!("a stored row cannot be deserialized as `{expected}`: {}", self.message);
        self
    }
    /// Creates an error. The message is logged, so it must not contain the payload.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// let error = SerdeError::new("an order without a number");
    /// assert_eq!(error.to_string(), "an order without a number");
    /// ```
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            fault: Fault::Record,
        }
    }
    /// Creates an error for a dynamically typed value of the wrong type. This is a bug in the program, not a bad
    /// record, so the task stops without calling a handler. Kafka Streams: `ClassCastException`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// assert!(SerdeError::wrong_type("a number where text is expected").is_wrong_type());
    /// ```
    pub fn wrong_type(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            fault: Fault::Program,
        }
    }
    /// Returns whether it was created by [`wrong_type`](Self::wrong_type).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// assert!(!SerdeError::new("an order without a number").is_wrong_type(), "another record may be fine");
    /// ```
    pub fn is_wrong_type(&self) -> bool {
        self.fault == Fault::Program
    }
    /// Creates an error for an unavailable dependency, such as a schema registry. The task stops without calling a
    /// handler, so that a valid record is never skipped.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// assert!(SerdeError::unavailable("the registry is unreachable").is_unavailable());
    /// ```
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            fault: Fault::Unavailable,
        }
    }
    /// Returns whether it was created by [`unavailable`](Self::unavailable).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// assert!(!SerdeError::new("an order without a number").is_unavailable(), "the record is to blame");
    /// ```
    pub fn is_unavailable(&self) -> bool {
        self.fault == Fault::Unavailable
    }
}

/// Serializer and deserializer of one type. Kafka Streams: `Serde`.
#[doc(alias = "Serializer")]
#[doc(alias = "Deserializer")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no serde of `{T}`",
    label = "does not turn `{T}` into bytes and back",
    note = "give one of the serdes of the prelude, `json::<{T}>()` for a type with the derives of the crate `serde`, or implement `Serde<{T}>`"
)]
pub trait Serde<T>: Send + Sync {
    /// Appends the bytes of `value` to `out`. Not called for values that [`is_null`](Self::is_null).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::SerdeError;
    /// /// Prices in cents, written as text.
    /// struct Cents;
    /// impl Serde<i64> for Cents {
    ///     fn serialize(&self, value: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    ///         out.extend_from_slice(format!("{}.{:02}", value / 100, value % 100).as_bytes());
    ///         Ok(())
    ///     }
    ///     fn deserialize(&self, _: &[u8]) -> Result<i64, SerdeError> {
    ///         Err(SerdeError::new("written only"))
    ///     }
    ///     // ...
    /// }
    /// let mut bytes = Vec::new();
    /// Cents.serialize(&1_205, &mut bytes)?;
    /// assert_eq!(bytes, b"12.05");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the value cannot be represented. The error goes to the production handler. In an exact topology, a key or
    /// value for a store or an internal topic also fails if it cannot be deserialized again.
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError>;

    /// Deserializes a value from all of `bytes`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// assert_eq!(I64Serde.deserialize(&[0, 0, 0, 0, 0, 0, 0, 7])?, 7);
    /// assert!(I64Serde.deserialize(b"7").is_err(), "eight bytes, as in Java");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the bytes are not a valid value. The error goes to the deserialization handler.
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError>;

    /// Like [`deserialize`](Self::deserialize), but reuses `value`. Strings and byte vectors keep their buffers, which
    /// avoids an allocation per record. After an error, the content of `value` is unspecified.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let mut text = String::with_capacity(100);
    /// StringSerde.deserialize_into(b"reused", &mut text)?;
    /// assert_eq!((text.as_str(), text.capacity()), ("reused", 100));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`deserialize`](Self::deserialize).
    fn deserialize_into(&self, bytes: &[u8], value: &mut T) -> Result<(), SerdeError> {
        *value = self.deserialize(bytes)?;
        Ok(())
    }

    /// Returns whether the value is null, i.e. has no bytes at all. False except for the serde of `Option`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// assert!(OptionSerde::new(I64Serde).is_null(&None));
    /// assert!(!I64Serde.is_null(&0));
    /// ```
    fn is_null(&self, _value: &T) -> bool {
        false
    }

    /// Returns the value that represents null, if the type has one.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// assert_eq!(OptionSerde::new(I64Serde).null(), Some(None));
    /// assert_eq!(I64Serde.null(), None, "a null value is an error of the record");
    /// ```
    fn null(&self) -> Option<T> {
        None
    }

    /// Returns the part of a serialized key that determines its partition, or `None` if the whole key is used. For a
    /// windowed key, this is the inner key without the window.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::TimeWindowedSerde;
    /// let key = b"a\0\0\0\0\0\0\0\x01";
    /// assert_eq!(TimeWindowedSerde::new(StringSerde, 10).partition_bytes(key), Some(&b"a"[..]));
    /// assert_eq!(StringSerde.partition_bytes(key), None);
    /// ```
    fn partition_bytes<'a>(&self, _bytes: &'a [u8]) -> Option<&'a [u8]> {
        None
    }

    /// Serializes a key or value for a topic. Implement this if the format depends on the topic, the headers or whether
    /// it is a key, as with a schema registry. Added headers are sent with the record. Defaults to
    /// [`serialize`](Self::serialize), which stores also use.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::{SerdeContext, SerdeError};
    /// struct Named;
    /// impl Serde<i64> for Named {
    ///     fn serialize(&self, n: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    ///         I64Serde.serialize(n, out)
    ///     }
    ///     fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
    ///         I64Serde.deserialize(bytes)
    ///     }
    ///     fn serialize_at(&self, n: &i64, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    ///         let part = if context.is_key { "key" } else { "value" };
    ///         context.headers.add("subject", Some(format!("{}-{part}", context.topic).as_bytes()));
    ///         self.serialize(n, out)
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to(Produced::topic("out").value_serde(Named));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("in", StringSerde, I64Serde)?.pipe("a", 7)?;
    /// let record = driver.output("out", StringSerde, I64Serde)?.read_record()?.ok_or("none")?;
    /// assert_eq!(record.headers[0].value.as_deref(), Some(&b"out-value"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let _ = context;
        self.serialize(value, out)
    }

    /// Deserializes a key or value from a topic into `value`, which may hold a previous one. The counterpart of
    /// [`serialize_at`](Self::serialize_at). Defaults to [`deserialize`](Self::deserialize).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::{SerdeContext, SerdeError};
    /// struct Versioned; // one byte in the first version, eight in the second
    /// impl Serde<i64> for Versioned {
    ///     fn serialize(&self, n: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    ///         I64Serde.serialize(n, out)
    ///     }
    ///     fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
    ///         I64Serde.deserialize(bytes)
    ///     }
    ///     fn deserialize_at(&self, bytes: &[u8], cx: &SerdeContext<'_>, n: &mut Option<i64>) -> Result<(), SerdeError> {
    ///         *n = Some(match (cx.headers.last("version"), bytes) {
    ///             (None, [byte]) => i64::from(*byte),
    ///             _ => self.deserialize(bytes)?,
    ///         });
    ///         Ok(())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::<String, i64>::topic("in").value_serde(Versioned)).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("in", StringSerde, BytesSerde)?.pipe("a", [7])?;
    /// driver.input("in", StringSerde, I64Serde)?.header("version", "2").pipe("a", 8)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [7, 8]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<T>,
    ) -> Result<(), SerdeError> {
        let _ = context;
        read_into_option(self, bytes, value)
    }

    /// Parses user input, such as the key in a query URL. By default, deserializes the bytes of the text.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// assert_eq!(I64Serde.parse_text("7")?, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the text is not a valid value.
    fn parse_text(&self, text: &str) -> Result<T, SerdeError> {
        self.deserialize(text.as_bytes())
    }

    /// Renders a value as JSON for display. The default is `None`, which leaves the caller to render the raw bytes.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// assert_eq!(StringSerde.to_json(&"tea".to_owned()).as_deref(), Some("\"tea\""));
    /// ```
    fn to_json(&self, _value: &T) -> Option<String> {
        None
    }
    /// Declares that each value has exactly one encoding, in topics and in stores. Default: false.
    ///
    /// If this is true, operators reuse the bytes of an input key instead of serializing the key again. Stored keys are
    /// also never migrated to another encoding. If a topology has several serdes for one type that return true, they
    /// must all produce the same bytes.
    fn has_unique_encoding(&self) -> bool {
        false
    }
    /// Appends the bytes that identify a key in a store. Equal keys must get equal bytes, which must deserialize to an equal
    /// key. Default: [`serialize`](Self::serialize).
    ///
    /// # Errors
    /// As [`serialize`](Self::serialize).
    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.serialize(key, out)
    }
    /// Notifies the serde that it will deserialize the keys of this topic. A schema registry serde derives its subject
    /// from the topic, and may have to serialize stored keys before it has read the topic's first record.
    #[doc(hidden)]
    fn reads_keys_of(&self, _topic: &str) {}
    /// Whether the format is meant only for stores and internal topics.
    #[doc(hidden)]
    fn is_internal(&self) -> bool {
        false
    }
    /// Whether this is [`json`], whose bytes depend only on the value.
    #[doc(hidden)]
    fn is_json(&self) -> bool {
        false
    }
    /// The name of a built-in encoding. Manifests store it, and a store cannot change from one to another.
    #[doc(hidden)]
    fn encoding(&self) -> Option<String> {
        None
    }
    /// Which of the checks of an exact topology the serde does not need.
    #[doc(hidden)]
    fn assurance(&self) -> Assurance {
        Assurance::None
    }
}

/// A shared serde, as stored in a topology.
pub type SharedSerde<T> = Arc<dyn Serde<T>>;

/// Forwards to the inner serde, so that a `SharedSerde` can be passed wherever a serde is expected.
impl<T, S: Serde<T> + ?Sized> Serde<T> for Arc<S> {
    fn has_unique_encoding(&self) -> bool {
        (**self).has_unique_encoding()
    }
    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        (**self).serialize_key(key, out)
    }
    fn is_json(&self) -> bool {
        (**self).is_json()
    }
    fn encoding(&self) -> Option<String> {
        (**self).encoding()
    }
    fn assurance(&self) -> Assurance {
        (**self).assurance()
    }
    fn is_internal(&self) -> bool {
        (**self).is_internal()
    }
    fn reads_keys_of(&self, topic: &str) {
        (**self).reads_keys_of(topic);
    }
    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        (**self).serialize_at(value, context, out)
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<T>,
    ) -> Result<(), SerdeError> {
        (**self).deserialize_at(bytes, context, value)
    }
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        (**self).serialize(value, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        (**self).deserialize(bytes)
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut T) -> Result<(), SerdeError> {
        (**self).deserialize_into(bytes, value)
    }
    fn is_null(&self, value: &T) -> bool {
        (**self).is_null(value)
    }
    fn null(&self) -> Option<T> {
        (**self).null()
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        (**self).partition_bytes(bytes)
    }
    fn parse_text(&self, text: &str) -> Result<T, SerdeError> {
        (**self).parse_text(text)
    }
    fn to_json(&self, value: &T) -> Option<String> {
        (**self).to_json(value)
    }
}

/// Conversion into a shared serde.
pub trait IntoSerde<T> {
    /// Wraps the serde in an `Arc`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::serde::{IntoSerde, SharedSerde};
    /// let shared: SharedSerde<i64> = I64Serde.into_serde();
    /// assert_eq!(shared.deserialize(&[0, 0, 0, 0, 0, 0, 0, 7])?, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn into_serde(self) -> SharedSerde<T>;
}
impl<T, S: Serde<T> + 'static> IntoSerde<T> for S {
    fn into_serde(self) -> SharedSerde<T> {
        Arc::new(self)
    }
}

/// The topic and headers of the record being serialized or deserialized.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct SerdeContext<'a> {
    /// The full topic name.
    pub topic: &'a str,
    /// Whether it is the key, not the value.
    pub is_key: bool,
    /// Headers of the record.
    pub headers: &'a Headers,
    /// Whether the topology will deserialize the record.
    pub(crate) is_read_again: bool,
}
millstream_record::opaque_debug!(SerdeContext<'a> { topic, is_key });
impl<'a> SerdeContext<'a> {
    /// Creates the context for a key.
    pub fn key(topic: &'a str, headers: &'a Headers) -> Self {
        Self {
            topic,
            is_key: true,
            headers,
            is_read_again: false,
        }
    }
    /// Creates the context for a value.
    pub fn value(topic: &'a str, headers: &'a Headers) -> Self {
        Self {
            topic,
            is_key: false,
            headers,
            is_read_again: false,
        }
    }
    pub(crate) fn read_again(self, is_read_again: bool) -> Self {
        Self { is_read_again, ..self }
    }
}

fn read_into_option<T>(
    serde: &(impl Serde<T> + ?Sized),
    bytes: &[u8],
    value: &mut Option<T>,
) -> Result<(), SerdeError> {
    match value {
        Some(value) => serde.deserialize_into(bytes, value),
        None => {
            *value = Some(serde.deserialize(bytes)?);
            Ok(())
        }
    }
}

/// Reads bytes that may be null.
pub(crate) fn read<T>(serde: &dyn Serde<T>, bytes: Option<&[u8]>) -> Result<T, SerdeError> {
    match bytes {
        Some(bytes) => serde.deserialize(bytes),
        None => serde
            .null()
            .ok_or_else(|| SerdeError::new("null, but the type has no null: use Option")),
    }
}

/// Reads bytes that may be null, reusing the value if there is one.
pub(crate) fn read_into<T>(
    serde: &dyn Serde<T>,
    bytes: Option<&[u8]>,
    value: &mut Option<T>,
) -> Result<(), SerdeError> {
    match (bytes, value) {
        (Some(bytes), value) => read_into_option(serde, bytes, value),
        (None, value) => {
            *value = Some(read(serde, None)?);
            Ok(())
        }
    }
}

/// Clears `out` and serializes a value into it. Returns `false` if the value is null and has no bytes.
pub(crate) fn write<T>(serde: &dyn Serde<T>, value: &T, out: &mut Vec<u8>) -> Result<bool, SerdeError> {
    out.clear();
    if serde.is_null(value) {
        return Ok(false);
    }
    serde.serialize(value, out)?;
    Ok(true)
}

/// Like [`write`], for the key of a store.
pub(crate) fn write_key<T>(serde: &dyn Serde<T>, key: &T, out: &mut Vec<u8>) -> Result<bool, SerdeError> {
    out.clear();
    if serde.is_null(key) {
        return Ok(false);
    }
    serde.serialize_key(key, out)?;
    Ok(true)
}

/// Like [`read_into`], for a record of a topic.
pub(crate) fn read_at<T>(
    serde: &dyn Serde<T>,
    bytes: Option<&[u8]>,
    context: &SerdeContext<'_>,
    value: &mut Option<T>,
) -> Result<(), SerdeError> {
    match bytes {
        Some(bytes) => serde.deserialize_at(bytes, context, value),
        None => read_into(serde, None, value),
    }
}

/// Like [`write`], for a record of a topic.
pub(crate) fn write_at<T>(
    serde: &dyn Serde<T>,
    value: &T,
    context: &SerdeContext<'_>,
    out: &mut Vec<u8>,
) -> Result<bool, SerdeError> {
    out.clear();
    if serde.is_null(value) {
        return Ok(false);
    }
    serde.serialize_at(value, context, out)?;
    Ok(true)
}
