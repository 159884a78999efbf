//! Parses keys from user input, and renders rows for display.
use std::fmt::Write as _;

use super::{Serde, SerdeError};

/// Converts a store's rows to and from text, for callers that do not know their types.
pub trait RowText: Send + Sync {
    /// Parses user input into a serialized key.
    ///
    /// # Errors
    /// Fails if the text is not a valid key for this store.
    fn key_bytes(&self, text: &str) -> Result<Vec<u8>, SerdeError>;
    /// Renders a serialized key as JSON.
    fn key_json(&self, bytes: &[u8]) -> String;
    /// Renders a serialized value as JSON.
    fn value_json(&self, bytes: &[u8]) -> String;
    /// Returns the key bytes used for partitioning.
    fn partition_bytes<'a>(&self, key: &'a [u8]) -> &'a [u8];
}

/// Renders a value as JSON with its serde, falling back to the raw bytes.
pub(crate) fn json_of<T>(serde: &dyn Serde<T>, bytes: &[u8]) -> String {
    let value = serde.deserialize(bytes).ok();
    value
        .and_then(|value| serde.to_json(&value))
        .unwrap_or_else(|| json_of_bytes(bytes))
}

/// Renders bytes as JSON. Valid JSON is unchanged, other UTF-8 text is quoted, and binary data becomes a hex string.
fn json_of_bytes(bytes: &[u8]) -> String {
    let text = std::str::from_utf8(bytes).ok();
    match text {
        Some(text) if serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() => text.to_owned(),
        Some(text) => quoted(text),
        None => {
            let mut hex = String::with_capacity(2 * bytes.len() + 4);
            hex.push_str("\"0x");
            for byte in bytes {
                // Writing to a string does not fail.
                let _ = write!(hex, "{byte:02x}");
            }
            hex.push('"');
            hex
        }
    }
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serde::{BytesSerde, F64Serde, I64Serde, OptionSerde, StringSerde, json};

    fn render_as_json<T>(serde: &dyn Serde<T>, value: &T) -> String {
        let mut bytes = Vec::new();
        serde.serialize(value, &mut bytes).unwrap();
        json_of(serde, &bytes)
    }

    #[test]
    fn values_render_by_their_type() {
        // These eight bytes are also valid text.
        assert_eq!(render_as_json(&I64Serde, &0x4142_4344_4546_4748), "4702394921427289928");
        assert_eq!(render_as_json(&StringSerde, &"7".to_owned()), "\"7\"");
        assert_eq!(render_as_json(&StringSerde, &"<b> \"\n".to_owned()), "\"<b> \\\"\\n\"");
        assert_eq!(render_as_json(&json::<Vec<i32>>(), &vec![1, 2]), "[1,2]");
        assert_eq!(render_as_json(&OptionSerde::new(I64Serde), &Some(7)), "7");
        assert_eq!(render_as_json(&BytesSerde, &vec![0xff, 0x01]), "\"0xff01\"");
        assert_eq!(render_as_json(&BytesSerde, &b"{\"a\":1}".to_vec()), "{\"a\":1}");
        assert_eq!(render_as_json(&F64Serde, &f64::NAN), "\"NaN\"");
        assert_eq!(json_of(&I64Serde, b"abc"), "\"abc\"", "invalid bytes render as text");
    }

    #[test]
    fn parse_text_accepts_valid_input_and_rejects_invalid_input() {
        assert_eq!(I64Serde.parse_text(" 7 ").unwrap(), 7);
        assert!(I64Serde.parse_text("seven").unwrap_err().to_string().contains("number"));
        assert_eq!(StringSerde.parse_text("7").unwrap(), "7");
        assert_eq!(json::<Vec<i32>>().parse_text("[1,2]").unwrap(), [1, 2]);
        assert_eq!(json::<String>().parse_text("card-1").unwrap(), "card-1");
        assert_eq!(OptionSerde::new(I64Serde).parse_text("7").unwrap(), Some(7));
        assert!(json::<i32>().parse_text("card-1").is_err());
    }
}
