//! JSON values of any type that `serde` can read and write.
use std::marker::PhantomData;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Serde, SerdeContext, SerdeError, json_error,
    strict::{KEY_RULES, REJECT_NON_FINITE, Strict},
    text::quoted,
};

/// A JSON serde, created by [`json`].
pub struct JsonSerde<T>(PhantomData<fn(T) -> T>);
millstream_record::opaque_debug!(JsonSerde<T>);
impl<T> Clone for JsonSerde<T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for JsonSerde<T> {}

/// Creates a JSON serde for any type that implements `Serialize` and `Deserialize`. A leading byte order mark is
/// skipped.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Order {
///     customer: String,
///     amount: i64,
/// }
/// let orders = builder.stream(Consumed::<String, Order>::topic("in").value_serde(json()));
/// orders.map_values(|order| order.amount).to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// driver.pipe_bytes("in", Some(b"o1"), Some(br#"{"customer": "Ann", "amount": 7}"#), 0, &Headers::new())?;
/// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [7]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn json<T: Serialize + DeserializeOwned>() -> JsonSerde<T> {
    JsonSerde(PhantomData)
}

impl<T: Serialize + DeserializeOwned> Serde<T> for JsonSerde<T> {
    fn encoding(&self) -> Option<String> {
        Some("JSON".to_owned())
    }
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        serde_json::to_writer(out, &Strict::<_, REJECT_NON_FINITE>(value))
            .map_err(|error| json_error::serialize_error(&error))
    }
    fn is_json(&self) -> bool {
        true
    }
    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        serde_json::to_writer(out, &Strict::<_, KEY_RULES>(key)).map_err(|error| json_error::serialize_error(&error))
    }
    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        if context.is_key {
            self.serialize_key(value, out)
        } else {
            self.serialize(value, out)
        }
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        // Some editors and Windows programs write a byte order mark, which JSON does not allow.
        let text = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
        // Validating UTF-8 once for the whole text is faster than once for each string.
        let error = match std::str::from_utf8(text).map(serde_json::from_str) {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            // Invalid UTF-8 is accepted in byte strings and in fields that the type ignores.
            Err(_) => match json_error::read_tracked(text) {
                Ok(value) => return Ok(value),
                Err(failure) => failure.error,
            },
        };
        let locate = &|text: &[u8]| json_error::read_tracked::<T>(text).err();
        Err(json_error::deserialize_error(text, &error, locate))
    }
    /// Parses the text as JSON. If that fails, treats the text as a string, so that users can omit the quotes.
    fn parse_text(&self, text: &str) -> Result<T, SerdeError> {
        let parsed_as_json = self.deserialize(text.as_bytes());
        parsed_as_json.or_else(|error| self.deserialize(quoted(text).as_bytes()).map_err(|_| error))
    }
}
