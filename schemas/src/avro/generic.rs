//! Reads Avro records using only the writer's schema, without a reader's schema.
use std::marker::PhantomData;

use millstream::dsl::serde::{Serde, SerdeError};
use serde::de::DeserializeOwned;

use super::decode::Decoder;
use super::schema::Types;
use super::{parse, schema_mismatch_error, with_length};
use crate::registry::{Schema, SchemaRegistry};
use crate::serde::{Format, SchemaSerde};

impl SchemaRegistry {
    /// Creates a deserializer for Avro records of any schema, like Java's `GenericRecord`. `T` is
    /// `serde_json::Value`, or a struct with some of the fields.
    ///
    /// This serde has no schema, so it cannot serialize. Use another serde, such as `json`, for stores and sinks.
    #[must_use]
    pub fn avro_generic<T: DeserializeOwned + 'static>(&self) -> impl Serde<T> + use<T> {
        SchemaSerde::new(self, Generic::<T>::new())
    }
}

pub(crate) struct Generic<T>(Schema, PhantomData<fn() -> T>);

impl<T> Generic<T> {
    pub(crate) fn new() -> Self {
        Self(Schema::default(), PhantomData)
    }
}

pub(super) fn read_only_error() -> SerdeError {
    SerdeError::wrong_type(
        "a generic Avro serde has no schema to serialize with; use `avro_of` or `json` for stores and output topics",
    )
}

impl<T: DeserializeOwned + 'static> Format for Generic<T> {
    type Value = T;
    type Writer = ();
    type Reader = Types;

    fn schema(&self) -> &Schema {
        &self.0
    }
    fn name(&self) -> &str {
        std::any::type_name::<T>()
    }
    fn writer(&self, _: Option<(&Schema, &[(String, Schema)])>) -> Result<(), SerdeError> {
        Err(read_only_error())
    }
    fn write(&self, (): &(), _: &T, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(read_only_error())
    }
    fn reader(&self, written: &Schema, references: &[(String, Schema)]) -> Result<Types, SerdeError> {
        parse(written, references)
    }
    fn read(&self, types: &Types, _: &[u8], payload: &[u8]) -> Result<T, SerdeError> {
        Decoder::new(types, &with_length(types, payload))
            .read()
            .map_err(|error| schema_mismatch_error(&types[types.root].name, &error))
    }
}
