//! The serde of `Option`, which represents null.
use super::{Assurance, IntoSerde, Serde, SerdeContext, SerdeError, SharedSerde};

/// `None` is null (no bytes); `Some` has the format of the inner serde.
#[derive(Clone)]
pub struct OptionSerde<T>(SharedSerde<T>);
millstream_record::opaque_debug!(OptionSerde<T>);
impl<T> OptionSerde<T> {
    /// Makes a serde nullable. `None` is serialized as null, which is a tombstone in a table's topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, OptionSerde::new(I64Serde))?;
    /// input.pipe("a", 1)?;
    /// input.pipe("a", None)?;
    /// let out = driver.output("out", StringSerde, OptionSerde::new(I64Serde))?;
    /// assert_eq!(out.read_values()?, [Some(1), None]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new(inner: impl IntoSerde<T>) -> Self {
        Self(inner.into_serde())
    }
}
impl<T> Serde<Option<T>> for OptionSerde<T> {
    fn encoding(&self) -> Option<String> {
        self.0.encoding()
    }
    fn assurance(&self) -> Assurance {
        self.0.assurance()
    }
    fn has_unique_encoding(&self) -> bool {
        self.0.has_unique_encoding()
    }
    fn serialize_key(&self, key: &Option<T>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        key.as_ref().map_or(Ok(()), |key| self.0.serialize_key(key, out))
    }
    fn is_internal(&self) -> bool {
        self.0.is_internal()
    }
    fn is_json(&self) -> bool {
        self.0.is_json()
    }
    fn reads_keys_of(&self, topic: &str) {
        self.0.reads_keys_of(topic);
    }
    fn serialize(&self, value: &Option<T>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        value.as_ref().map_or(Ok(()), |value| self.0.serialize(value, out))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Option<T>, SerdeError> {
        self.0.deserialize(bytes).map(Some)
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut Option<T>) -> Result<(), SerdeError> {
        match value {
            Some(inner) => self.0.deserialize_into(bytes, inner),
            None => self.deserialize(bytes).map(|read| *value = read),
        }
    }
    fn serialize_at(&self, value: &Option<T>, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        value
            .as_ref()
            .map_or(Ok(()), |value| self.0.serialize_at(value, context, out))
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<Option<T>>,
    ) -> Result<(), SerdeError> {
        self.0.deserialize_at(bytes, context, value.get_or_insert(None))
    }
    fn is_null(&self, value: &Option<T>) -> bool {
        value.as_ref().is_none_or(|value| self.0.is_null(value))
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.0.partition_bytes(bytes)
    }
    fn parse_text(&self, text: &str) -> Result<Option<T>, SerdeError> {
        self.0.parse_text(text).map(Some)
    }
    fn to_json(&self, value: &Option<T>) -> Option<String> {
        value
            .as_ref()
            .map_or(Some("null".to_owned()), |value| self.0.to_json(value))
    }
    fn null(&self) -> Option<Option<T>> {
        Some(None)
    }
}
