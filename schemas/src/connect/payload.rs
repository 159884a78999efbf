//! Separates the payload of a Connect record from its schema.
use std::sync::{Arc, Mutex, PoisonError};

use millstream::dsl::serde::{Serde, SerdeContext, SerdeError, SharedSerde, json};
use serde_json::Value;

use super::column::Column;
use super::raw::{entries, find};
use super::types::Type;
use crate::framing::{SchemaId, header};

/// A key or value, as the `JsonConverter` writes it.
pub(crate) struct Payload {
    pub(crate) schema: Option<Arc<Type>>,
    pub(crate) json: String,
}

impl Payload {
    pub(super) fn column(&self) -> Column<'_> {
        Column::new(self.schema.as_deref().unwrap_or(&Type::Plain), &self.json)
    }
}

#[derive(Default)]
pub(super) struct PayloadReader {
    /// The Connect schema that this serde embeds when it serializes, or null if it embeds none.
    pub(super) own_schema: Value,
    /// The Avro deserializer for records that have a schema ID, if Avro input is enabled.
    pub(super) avro: Option<SharedSerde<Payload>>,
    /// Caches the text and the parsed form of the last schema, because Connect repeats the schema in every record.
    pub(super) last: Mutex<Option<(String, Arc<Type>)>>,
}

impl PayloadReader {
    pub(super) fn read(&self, bytes: &[u8], context: Option<&SerdeContext<'_>>) -> Result<Payload, SerdeError> {
        match (&self.avro, context) {
            (Some(avro), Some(context)) if context.headers.last(header(context.is_key)).is_some() => {
                let mut payload = None;
                match avro.deserialize_at(bytes, context, &mut payload).map(|()| payload)? {
                    Some(payload) => Ok(payload),
                    None => self.read_json(b"null"),
                }
            }
            (Some(avro), _) if SchemaId::split(bytes).is_ok() => avro.deserialize(bytes),
            _ => self.read_json(bytes),
        }
    }

    fn read_json(&self, bytes: &[u8]) -> Result<Payload, SerdeError> {
        let text = str::from_utf8(bytes).map_err(|_| SerdeError::new("no JSON: the bytes are not UTF-8"))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let parts = entries(text).or_else(|_| json::<Value>().deserialize(bytes).map(|_| Vec::new()))?;
        let envelope = find(&parts, "schema")
            .zip(find(&parts, "payload"))
            .filter(|_| parts.len() == 2);
        let (schema, json) = match envelope {
            Some(("null", payload)) => (None, payload),
            Some((schema, payload)) if schema.starts_with('{') => (Some(self.parse_cached(schema)?), payload),
            _ => (None, text.trim()),
        };
        Ok(Payload {
            schema,
            json: json.to_owned(),
        })
    }

    fn parse_cached(&self, schema: &str) -> Result<Arc<Type>, SerdeError> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, parsed)) = last.as_ref().filter(|(text, _)| text == schema) {
            return Ok(parsed.clone());
        }
        let parsed = Arc::new(Type::parse(
            &json::<Value>().deserialize(schema.as_bytes())?,
            &self.own_schema,
        ));
        *last = Some((schema.to_owned(), parsed.clone()));
        Ok(parsed)
    }
}
