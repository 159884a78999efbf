//! Serdes for the JSON records of Kafka Connect, with or without an embedded schema.
mod column;
mod debezium;
mod literal;
mod payload;
mod raw;
mod table;
mod table_source;
mod trace;
mod types;
mod unchanged;
mod written;

use std::marker::PhantomData;

use millstream::{
    dsl::serde::{Serde, SerdeContext, SerdeError, json},
    internal::dsl::sorted,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::registry::RegistryError;
use crate::value::{Datum, Mismatch};
pub use debezium::{Change, ChangeSource, DebeziumSerde, Operation, debezium};
use payload::PayloadReader;
pub use table::{DebeziumTable, DebeziumTables};
pub use table_source::DebeziumUpdate;
use written::Envelope;
#[cfg(feature = "avro")]
pub(crate) use {payload::Payload, types::Type};

/// A serde for Kafka Connect JSON, created by [`connect_json`].
pub struct ConnectJson<T> {
    payloads: PayloadReader,
    /// Present if each record is written with its schema.
    envelope: Option<Envelope>,
    marker: PhantomData<fn(T) -> T>,
}
millstream::internal::dsl::opaque_debug!(ConnectJson<T>);

/// Creates a serde for the records of Kafka Connect's `JsonConverter`, keys and values.
///
/// It reads both plain JSON (`schemas.enable=false`) and the `{"schema": ..., "payload": ...}` envelope. With a schema,
/// logical types convert to the field's type: decimals to text or numbers, and dates and times to text, days or
/// milliseconds. A single-column key can be read as that column's type. It writes plain JSON;
/// [`with_schema`](ConnectJson::with_schema) writes the envelope, which database sink connectors require.
///
/// ```
/// use millstream::dsl::serde::Serde;
/// use millstream_schemas::connect_json;
/// use serde::{Deserialize, Serialize};
/// #[derive(Debug, PartialEq, Serialize, Deserialize)]
/// struct Price {
///     amount: String,
///     day: String,
/// }
/// let record = br#"{"schema": {"type": "struct", "fields": [
///     {"field": "amount", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
///     {"field": "day", "type": "int32", "name": "io.debezium.time.Date"}]}, "payload": {"amount": "ArU=", "day": 19000}}"#;
/// let price: Price = connect_json().deserialize(record)?;
/// assert_eq!(price, Price { amount: "6.93".into(), day: "2022-01-08".into() });
/// assert_eq!(connect_json::<i64>().deserialize(br#"{"id": 7}"#)?, 7, "a key of one column");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn connect_json<T: Serialize + DeserializeOwned>() -> ConnectJson<T> {
    ConnectJson {
        payloads: PayloadReader::default(),
        envelope: None,
        marker: PhantomData,
    }
}

impl<T: Serialize + DeserializeOwned> ConnectJson<T> {
    /// Writes a schema, derived from the type, with each record.
    ///
    /// Each entry of `named` is a field name (or a path such as `lines.price`) and one of these logical types:
    ///
    /// - `org.apache.kafka.connect.data.Decimal(12,2)`, with precision and scale, for a string or a number.
    /// - A date or time type, for ISO 8601 text or an integer in the unit of that type.
    /// - `io.debezium.data.Json`, for JSON text or any other value.
    /// - `bytes`, for a `Vec<u8>`.
    /// - `postgres.literal`, for a scalar or an array, and `postgres.datetime`, for ISO 8601 text or an array of it.
    ///   Both send a string in PostgreSQL's input syntax, so the sink's JDBC URL needs `stringtype=unspecified`.
    ///
    /// Serialization fails if the logical type cannot represent a value exactly.
    ///
    /// - Excess decimal places, NaN, infinity and integers beyond `int64` are errors that name the field. State can
    ///   hold any `u64`.
    /// - The two `postgres` types can carry NaN and infinity.
    /// - A field that the type does not deserialize is not in the schema, so sinks ignore it.
    /// - Tuples, enums with values, flattened structs and field aliases are not supported.
    ///
    /// ```
    /// use millstream::dsl::serde::Serde;
    /// use millstream_schemas::connect_json;
    /// use serde::{Deserialize, Serialize};
    /// #[derive(Serialize, Deserialize)]
    /// struct Sale {
    ///     cents: i64,
    ///     at: i64,
    /// }
    /// let sales = connect_json::<Sale>().with_schema(&[("at", "org.apache.kafka.connect.data.Timestamp")])?;
    /// let mut bytes = Vec::new();
    /// sales.serialize(&Sale { cents: 5, at: 0 }, &mut bytes)?;
    /// assert!(String::from_utf8(bytes)?.ends_with(r#""payload":{"cents":5,"at":0}}"#));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if Connect schemas cannot express the type, for example an enum with data.
    pub fn with_schema(mut self, named: &[(&str, &str)]) -> Result<Self, RegistryError> {
        let (envelope, own_schema) = Envelope::new::<T>(named).map_err(|error| {
            let name = std::any::type_name::<T>();
            RegistryError::Schema(format!("`{name}` has no schema in Kafka Connect: {error}"))
        })?;
        self.envelope = Some(envelope);
        self.payloads = PayloadReader {
            own_schema,
            ..PayloadReader::default()
        };
        Ok(self)
    }

    fn write(&self, value: &T, is_state: bool, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match &self.envelope {
            Some(envelope) => envelope
                .write(value, is_state, out)
                .map_err(|error| write_error(&error)),
            None => write_plain(value, out),
        }
    }
}

fn read_error(error: &Mismatch) -> SerdeError {
    SerdeError::new(format!("the record does not fit the Rust type: {error}"))
}

fn write_error(error: &Mismatch) -> SerdeError {
    SerdeError::new(format!("cannot write the value for Kafka Connect: {error}"))
}

/// Writes JSON without a schema. NaN and infinity become strings, as in Connect.
fn write_plain<T: Serialize + DeserializeOwned>(value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    let start = out.len();
    serde_json::to_writer(&mut *out, &sorted(value)).map_err(|_| SerdeError::new("the value has no JSON form"))?;
    // `serde_json` writes NaN and infinity as null. So only output that contains a null must be serialized again.
    if !out[start..].windows(4).any(|word| word == b"null") {
        return Ok(());
    }
    out.truncate(start);
    let datum = Datum::capture(value, true).map_err(|error| write_error(&error))?;
    serde_json::to_writer(out, &datum).map_err(|_| SerdeError::new("the value has no JSON form"))
}

impl<T: Serialize + DeserializeOwned> Serde<T> for ConnectJson<T> {
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.write(value, true, out)
    }

    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let is_internal = crate::serde::is_internal(context);
        self.write(value, is_internal, out)?;
        if !(is_internal && context.is_key && self.envelope.is_some()) {
            return Ok(());
        }
        // Stores find rows by their key bytes, and earlier releases wrote keys without converting fields to logical
        // types. A key with a converted field would not find its existing rows, so such a key is rejected.
        let mut unconverted = br#""payload":"#.to_vec();
        json().serialize_key(value, &mut unconverted)?;
        unconverted.push(b'}');
        if out.ends_with(&unconverted) {
            return Ok(());
        }
        Err(SerdeError::unavailable(
            "`with_schema` converts a field of this key, so it cannot be the key of an internal topic: group with plain \
             `connect_json()`, use `with_schema` in the sink, and reset state that has such keys",
        ))
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        self.payloads
            .read(bytes, None)?
            .column()
            .read()
            .map_err(|error| read_error(&error))
    }

    /// If `T` cannot represent a null payload, sets `value` to `None`. A table or an `OptionSerde` then treats the
    /// record as a tombstone.
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<T>,
    ) -> Result<(), SerdeError> {
        let payload = self.payloads.read(bytes, Some(context))?;
        *value = match payload.column().read() {
            Err(_) if payload.column().is_null() => None,
            read => Some(read.map_err(|error| read_error(&error))?),
        };
        Ok(())
    }

    fn to_json(&self, value: &T) -> Option<String> {
        serde_json::to_string(value).ok()
    }
}
