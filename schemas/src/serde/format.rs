//! What a serde needs to know about Avro, Protobuf or JSON Schema.
use millstream::dsl::serde::SerdeError;

use crate::registry::Schema;

/// A branch of a union as a schema of its own.
#[derive(Debug)]
pub struct Variant {
    pub(crate) name: String,
    pub(crate) schema: Schema,
    /// The referenced schemas by name, dependencies first.
    pub(crate) needed: Vec<(String, Schema)>,
}

/// A schema-based encoding of one type. Implemented by `Avro`, `Protobuf` and `Json`.
pub trait Format: Send + Sync + 'static {
    /// The type of the values.
    type Value;
    /// Prepared state for serializing with one schema.
    type Writer: Send + Sync + 'static;
    /// Prepared state for deserializing data written with one schema.
    type Reader: Send + Sync + 'static;

    /// Returns the schema of the type. Its references are identified by name, and have no version yet.
    fn schema(&self) -> &Schema;
    /// The full name of the type in its schema.
    fn name(&self) -> &str;
    /// Returns the referenced schemas by name, dependencies first.
    fn needed(&self) -> &[(String, Schema)] {
        &[]
    }
    /// Prepares to serialize with `other`, if given, or with the type's own schema.
    ///
    /// # Errors
    /// Fails if the type cannot be serialized with that schema.
    fn writer(&self, other: Option<(&Schema, &[(String, Schema)])>) -> Result<Self::Writer, SerdeError>;
    /// Prepares to deserialize records that were written with the schema `written` and its `references`.
    ///
    /// # Errors
    /// Fails if the type cannot be read from records with this schema.
    fn reader(&self, written: &Schema, references: &[(String, Schema)]) -> Result<Self::Reader, SerdeError>;
    /// Returns the bytes between the schema ID and the payload, such as Protobuf message indexes.
    fn choice(&self) -> &[u8] {
        &[]
    }
    /// Splits the `choice` prefix from the payload.
    ///
    /// # Errors
    /// Fails if the prefix is missing.
    fn split_choice<'a>(&self, bytes: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), SerdeError> {
        Ok((&[], bytes))
    }
    /// Returns the `choice` prefix from the bytes that follow the schema ID in a header.
    #[doc(hidden)]
    fn split_header<'a>(&self, rest: &'a [u8]) -> Result<&'a [u8], SerdeError> {
        Ok(self.split_choice(rest)?.0)
    }
    /// Appends the payload.
    ///
    /// # Errors
    /// Fails if the value does not fit the schema.
    fn write(&self, writer: &Self::Writer, value: &Self::Value, out: &mut Vec<u8>) -> Result<(), SerdeError>;
    /// Reads a payload.
    ///
    /// # Errors
    /// Fails if the payload does not match the type.
    fn read(&self, reader: &Self::Reader, choice: &[u8], payload: &[u8]) -> Result<Self::Value, SerdeError>;
    /// Appends a payload for a store or an internal topic. Default: [`write`](Self::write).
    ///
    /// # Errors
    /// Fails if the value does not fit the schema.
    fn write_state(&self, writer: &Self::Writer, value: &Self::Value, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.write(writer, value, out)
    }
    /// Appends the payload of a key. Returns `None` if keys are written like values.
    #[doc(hidden)]
    fn write_key(&self, _key: &Self::Value, _out: &mut Vec<u8>) -> Option<Result<(), SerdeError>> {
        None
    }
    /// Reads a payload from a store or an internal topic. Default: [`read`](Self::read).
    ///
    /// # Errors
    /// Fails if the payload does not match the type.
    fn read_state(&self, reader: &Self::Reader, choice: &[u8], payload: &[u8]) -> Result<Self::Value, SerdeError> {
        self.read(reader, choice, payload)
    }
    /// Returns the name of the written type, if it is neither the name nor an alias of the own type.
    #[doc(hidden)]
    fn other_name<'a>(&self, _reader: &'a Self::Reader) -> Option<&'a str> {
        None
    }
    /// Returns whether a record is known to have another type. `payload` is empty if a rule may have encrypted it.
    #[doc(hidden)]
    fn is_other_type(&self, reader: &Self::Reader, _choice: &[u8], _payload: &[u8]) -> bool {
        self.other_name(reader).is_some()
    }
    /// Returns an entry for each branch, if the schema is a union. A branch without a name has `None`.
    #[doc(hidden)]
    fn variants(&self) -> &[Option<Variant>] {
        &[]
    }
    /// Returns the index of a value's branch in `variants`.
    #[doc(hidden)]
    fn variant_of(&self, _value: &Self::Value) -> Result<usize, SerdeError> {
        Ok(0)
    }
    /// Like `writer`, for the values of one branch. They are written without the union around them.
    #[doc(hidden)]
    fn variant_writer(
        &self,
        _index: usize,
        other: Option<(&Schema, &[(String, Schema)])>,
    ) -> Result<Self::Writer, SerdeError> {
        self.writer(other)
    }
    /// Renders a value as JSON for display.
    fn json(&self, _value: &Self::Value) -> Option<String> {
        None
    }
    /// Parses user input, such as the key in a query URL.
    ///
    /// # Errors
    /// Fails if the text is not a valid value.
    fn typed(&self, _text: &str) -> Result<Self::Value, SerdeError> {
        Err(SerdeError::new("values of this format cannot be parsed from text"))
    }
}
