//! MessagePack values of any type that `serde` can read and write.
use std::marker::PhantomData;

use rmp_serde::{Deserializer, Serializer, decode::Error};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use super::{
    Serde, SerdeContext, SerdeError, json,
    json_error::describe_mismatch,
    strict::{KEY_RULES, Strict, sorted},
};

/// The nesting limit, which is the same as for JSON. Deeper input could overflow the stack.
const MAX_DEPTH: usize = 128;

/// Creates a MessagePack serde, which needs the feature `msgpack`. It is faster than [`json`] for values with many numbers.
///
/// Structs are maps with the names of their fields, so fields can be added and reordered. Queries show the values as JSON.
///
/// Choose it before the first start, because stored JSON is not converted. Values must have fewer than 128 levels. If
/// it is set with `default_serde`, name a source topic with `Consumed::topic`, and in tests with `driver.input`.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// builder.default_serde::<[f64; 2]>(msgpack());
/// builder.stream::<String, f64>("in").map_values(|x| [*x, x / 3.0]).to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// driver.pipe("in", "ann".to_owned(), 1.0)?;
/// assert_eq!(driver.output("out", StringSerde, msgpack::<[f64; 2]>())?.read_values()?, [[1.0, 1.0 / 3.0]]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn msgpack<T: Serialize + DeserializeOwned>() -> impl Serde<T> + Clone {
    std::sync::Arc::new(MessagePack(PhantomData))
}

struct MessagePack<T>(PhantomData<fn(T) -> T>);

/// Serializes a value, or fails with the message `problem`. Types such as `Uuid` are written in their human-readable
/// form, because serde always expects that form when it deserializes a flattened or untagged field.
fn write(value: &impl Serialize, out: &mut Vec<u8>, problem: &str) -> Result<(), SerdeError> {
    let mut serializer = Serializer::new(out).with_struct_map().with_human_readable();
    value.serialize(&mut serializer).map_err(|_| SerdeError::new(problem))
}

/// Converts a deserialization error without copying its text, which may quote the payload.
#[cold]
fn deserialize_error(error: &Error) -> SerdeError {
    SerdeError::new(match error {
        Error::InvalidMarkerRead(_) | Error::InvalidDataRead(_) => "MessagePack that ends too early".to_owned(),
        Error::DepthLimitExceeded => format!("MessagePack with {MAX_DEPTH} or more levels"),
        Error::Syntax(text) if let Some(what) = describe_mismatch(text) => {
            format!("MessagePack does not match the type: {what}")
        }
        _ => "MessagePack does not match the type".to_owned(),
    })
}

impl<T: Serialize + DeserializeOwned> Serde<T> for MessagePack<T> {
    fn encoding(&self) -> Option<String> {
        Some("MessagePack".to_owned())
    }
    fn serialize(&self, value: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        write(&Strict::<_, 0>(value), out, "MessagePack cannot represent the value")
    }

    fn serialize_key(&self, key: &T, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let problem = "MessagePack cannot represent the key; check for NaN, infinity or a flattened `HashMap`";
        write(&Strict::<_, KEY_RULES>(key), out, problem)
    }

    fn serialize_at(&self, value: &T, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match context.is_key {
            true => self.serialize_key(value, out),
            false => self.serialize(value, out),
        }
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        let open = || {
            let mut input = Deserializer::from_read_ref(bytes).with_human_readable();
            input.set_max_depth(MAX_DEPTH);
            input
        };
        // `rmp_serde` does not enforce the depth limit when it deserializes a recursive enum. So first read the input
        // as `IgnoredAny`, which treats enums as maps and does enforce the limit. Short input skips this check, because
        // it cannot be nested deeply enough to overflow the stack.
        if bytes.len() > 4 * MAX_DEPTH {
            IgnoredAny::deserialize(&mut open()).map_err(|error| deserialize_error(&error))?;
        }
        let mut input = open();
        let value = T::deserialize(&mut input).map_err(|error| deserialize_error(&error))?;
        // Reject trailing bytes: reading one more value must hit the end of the input. Every ASCII character is a valid
        // MessagePack integer, so without this check the text "42" would be read as the integer 52, its first byte.
        match bool::deserialize(&mut input) {
            Err(Error::InvalidMarkerRead(_)) => Ok(value),
            _ => Err(SerdeError::new("no MessagePack: more bytes follow the value")),
        }
    }

    fn parse_text(&self, text: &str) -> Result<T, SerdeError> {
        json().parse_text(text)
    }

    fn to_json(&self, value: &T) -> Option<String> {
        serde_json::to_string(&sorted(value)).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Payment {
        id: i64,
        score: f64,
    }

    #[derive(Serialize, Deserialize)]
    enum Rule {
        Always,
        Not(Box<Self>),
    }

    /// Assembled from the format table of the specification: fixmap, fixstr, uint 16 and float 64.
    const BYTES: &[u8] = b"\x82\xa2id\xcd\x01\x00\xa5score\xcb\x3f\xe0\0\0\0\0\0\0";

    #[test]
    fn struct_is_encoded_as_map_keyed_by_field_name() {
        let (serde, payment, mut bytes) = (msgpack(), Payment { id: 256, score: 0.5 }, Vec::new());
        serde.serialize(&payment, &mut bytes).unwrap();
        assert_eq!(bytes, BYTES);
        assert_eq!(serde.deserialize(BYTES).unwrap(), payment);
        assert_eq!(serde.parse_text(&serde.to_json(&payment).unwrap()).unwrap(), payment);
    }

    #[test]
    fn malformed_input_is_rejected_without_quoting_the_payload() {
        assert!((0..BYTES.len()).all(|end| msgpack::<Payment>().deserialize(&BYTES[..end]).is_err()));
        assert!((0..=255).all(|next| msgpack::<i64>().deserialize(&[b'4', next]).is_err()));
        assert!(msgpack::<Rule>().deserialize(&b"\x81\xa3Not".repeat(100_000)).is_err());
        let error = msgpack::<Payment>().deserialize(b"\xa6secret").unwrap_err().to_string();
        assert!(error.contains("Payment") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn equal_keys_have_equal_bytes() {
        let bytes = || {
            let mut bytes = Vec::new();
            msgpack()
                .serialize_key(&(0..50).collect::<HashSet<i32>>(), &mut bytes)
                .unwrap();
            bytes
        };
        assert_eq!(bytes(), bytes());
    }
}
