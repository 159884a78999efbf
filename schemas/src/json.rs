//! JSON Schema serdes.
use std::fmt;

use millstream::dsl::serde::{JsonSerde, Serde, SerdeError, json};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::registry::{RegistryError, Schema, SchemaKind, SchemaRegistry};
use crate::serde::{Format, SchemaSerde};

/// The JSON Schema format. Values are not validated against the schema; they only have to deserialize.
pub struct Json<T> {
    schema: Schema,
    name: String,
    has_title: bool,
    serde: JsonSerde<T>,
}

impl SchemaRegistry {
    /// Creates a serde for JSON records that registers this JSON Schema, which may be written by hand or by a crate
    /// such as `schemars`.
    ///
    /// ```
    /// use millstream::dsl::serde::Serde;
    /// use millstream_schemas::SchemaRegistry;
    /// let registry = SchemaRegistry::in_memory();
    /// let prices = registry.json::<i64>(r#"{"title": "Price", "type": "integer"}"#)?;
    /// let mut bytes = Vec::new();
    /// prices.serialize(&705, &mut bytes)?;
    /// assert_eq!(bytes, b"\0\0\0\0\x01705", "a zero, the number of the schema, JSON");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the schema is not JSON.
    pub fn json<T>(&self, schema: &str) -> Result<SchemaSerde<Json<T>>, RegistryError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let read: Value = serde_json::from_str(schema)
            .map_err(|error| RegistryError::Schema(format!("the JSON Schema is not JSON: {error}")))?;
        let name = read["title"].as_str().unwrap_or(std::any::type_name::<T>()).to_owned();
        let schema = Schema {
            kind: SchemaKind::Json,
            text: schema.to_owned(),
            references: Vec::new(),
        };
        let (has_title, serde) = (read["title"].is_string(), json());
        Ok(SchemaSerde::new(
            self,
            Json {
                schema,
                name,
                has_title,
                serde,
            },
        ))
    }
}

impl<T: Serialize + DeserializeOwned + 'static> Format for Json<T> {
    type Value = T;
    type Writer = ();
    /// The title of the written schema, if it differs from the own title.
    type Reader = Option<String>;

    fn schema(&self) -> &Schema {
        &self.schema
    }
    fn name(&self) -> &str {
        &self.name
    }
    fn writer(&self, _: Option<(&Schema, &[(String, Schema)])>) -> Result<(), SerdeError> {
        Ok(())
    }
    fn reader(&self, written: &Schema, _: &[(String, Schema)]) -> Result<Option<String>, SerdeError> {
        if written.kind != SchemaKind::Json {
            return Err(SerdeError::new("the schema is not a JSON Schema"));
        }
        let written: Value = serde_json::from_str(&written.text).unwrap_or_default();
        let is_other = |title: &&str| self.has_title && title.rsplit('.').next() != self.name.rsplit('.').next();
        Ok(written["title"].as_str().filter(is_other).map(str::to_owned))
    }
    fn other_name<'a>(&self, title: &'a Option<String>) -> Option<&'a str> {
        title.as_deref()
    }
    fn write(&self, (): &(), value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.serde.serialize(value, out)
    }
    fn write_key(&self, key: &T, out: &mut Vec<u8>) -> Option<Result<(), SerdeError>> {
        Some(self.serde.serialize_key(key, out))
    }
    fn read(&self, _: &Option<String>, _: &[u8], payload: &[u8]) -> Result<T, SerdeError> {
        self.serde.deserialize(payload)
    }
    fn json(&self, value: &T) -> Option<String> {
        serde_json::to_string(&millstream::internal::dsl::sorted(value)).ok()
    }
    fn typed(&self, text: &str) -> Result<T, SerdeError> {
        self.serde.parse_text(text)
    }
}

impl<T> fmt::Debug for Json<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Json").field(&self.name).finish()
    }
}
