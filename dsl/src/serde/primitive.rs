//! Serdes of the simple types, in the formats of Kafka's own serializers: numbers big-endian, text UTF-8.
use ascii::AsAsciiStr;

use super::{Assurance, Serde, SerdeContext, SerdeError, text::quoted, trace};

macro_rules! number_serde {
    ($(#[$doc:meta])* $name:ident, $type:ty, $assurance:ident $(, $in_key:path)?) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default)]
        pub struct $name;
        impl Serde<$type> for $name {
            fn encoding(&self) -> Option<String> {
                Some(stringify!($type).to_owned())
            }
            fn assurance(&self) -> Assurance {
                Assurance::$assurance
            }
            fn has_unique_encoding(&self) -> bool {
                true
            }
            fn serialize(&self, value: &$type, out: &mut Vec<u8>) -> Result<(), SerdeError> {
                out.extend_from_slice(&value.to_be_bytes());
                Ok(())
            }
            $(fn serialize_key(&self, key: &$type, out: &mut Vec<u8>) -> Result<(), SerdeError> {
                self.serialize(&$in_key(*key), out)
            }
            fn serialize_at(&self, value: &$type, at: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
                self.serialize(&if at.is_key { $in_key(*value) } else { *value }, out)
            })?
            fn deserialize(&self, bytes: &[u8]) -> Result<$type, SerdeError> {
                bytes.try_into().map(<$type>::from_be_bytes).map_err(|_| {
                    SerdeError::new(format!("{} bytes instead of {}", bytes.len(), size_of::<$type>()))
                })
            }
            fn parse_text(&self, text: &str) -> Result<$type, SerdeError> {
                let parse_error = |_| SerdeError::new(concat!("the text is not a number of type ", stringify!($type)));
                text.trim().parse().map_err(parse_error)
            }
            fn to_json(&self, value: &$type) -> Option<String> {
                let json = serde_json::to_value(value).ok().filter(|json| !json.is_null());
                // JSON cannot represent NaN or infinity, so these values are rendered as strings.
                Some(json.map_or_else(|| quoted(&value.to_string()), |json| json.to_string()))
            }
        }
    };
}
number_serde!(
    /// `i16`, 2 bytes. Kafka: `ShortSerializer`.
    I16Serde,
    i16,
    Plain
);
number_serde!(
    /// `i32`, 4 bytes. Kafka: `IntegerSerializer`.
    I32Serde,
    i32,
    Plain
);
number_serde!(
    /// `i64`, 8 bytes. Kafka: `LongSerializer`.
    I64Serde,
    i64,
    Plain
);
number_serde!(
    /// `f32`, IEEE 754, 4 bytes. Kafka: `FloatSerializer`.
    F32Serde,
    f32,
    Float,
    trace::f32_in_key
);
number_serde!(
    /// `f64`, IEEE 754, 8 bytes. Kafka: `DoubleSerializer`.
    F64Serde,
    f64,
    Float,
    trace::f64_in_key
);

/// Text as UTF-8. Kafka: `StringSerializer`; unlike Java, invalid UTF-8 is an error and not replaced.
#[derive(Clone, Copy, Debug, Default)]
pub struct StringSerde;
impl Serde<String> for StringSerde {
    fn encoding(&self) -> Option<String> {
        Some("text".to_owned())
    }
    fn assurance(&self) -> Assurance {
        Assurance::Plain
    }
    fn has_unique_encoding(&self) -> bool {
        true
    }
    fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(value.as_bytes());
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        decode_utf8(bytes).map(str::to_owned)
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut String) -> Result<(), SerdeError> {
        value.clear();
        // On long input, `as_ascii_str` checks blocks of 64 bytes, and then checks the remaining bytes one at a time.
        // It is faster to check the whole blocks and the remaining bytes in two separate calls.
        let (blocks, rest) = bytes.split_at(bytes.len() & !63);
        if !blocks.is_empty()
            && let (Ok(blocks), Ok(rest)) = (blocks.as_ascii_str(), rest.as_ascii_str())
        {
            value.push_str(blocks.as_str());
            value.push_str(rest.as_str());
            return Ok(());
        }
        value.push_str(decode_utf8(bytes)?);
        Ok(())
    }
    fn to_json(&self, value: &String) -> Option<String> {
        Some(quoted(value))
    }
}

/// Checks for ASCII first: most text is ASCII, and that check takes a fifth of the time of UTF-8 validation.
#[inline]
fn decode_utf8(bytes: &[u8]) -> Result<&str, SerdeError> {
    if let Ok(text) = bytes.as_ascii_str() {
        return Ok(text.as_str());
    }
    std::str::from_utf8(bytes).map_err(|e| SerdeError::new(format!("not UTF-8 at byte {}", e.valid_up_to())))
}

/// Raw bytes, unchanged. Kafka: `ByteArraySerializer`.
#[derive(Clone, Copy, Debug, Default)]
pub struct BytesSerde;
impl Serde<Vec<u8>> for BytesSerde {
    fn assurance(&self) -> Assurance {
        Assurance::Plain
    }
    fn has_unique_encoding(&self) -> bool {
        true
    }
    fn serialize(&self, value: &Vec<u8>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(value);
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Vec<u8>, SerdeError> {
        Ok(bytes.to_vec())
    }
    fn deserialize_into(&self, bytes: &[u8], value: &mut Vec<u8>) -> Result<(), SerdeError> {
        value.clear();
        value.extend_from_slice(bytes);
        Ok(())
    }
}

/// `()`: always null. Kafka: `VoidSerializer`.
#[derive(Clone, Copy, Debug, Default)]
pub struct UnitSerde;
impl Serde<()> for UnitSerde {
    fn assurance(&self) -> Assurance {
        Assurance::Plain
    }
    fn has_unique_encoding(&self) -> bool {
        true
    }
    fn serialize(&self, (): &(), _out: &mut Vec<u8>) -> Result<(), SerdeError> {
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<(), SerdeError> {
        if bytes.is_empty() {
            Ok(())
        } else {
            Err(SerdeError::new(format!("expected null, found {} bytes", bytes.len())))
        }
    }
    fn is_null(&self, (): &()) -> bool {
        true
    }
    fn null(&self) -> Option<()> {
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_any_length_is_decoded_or_rejected() {
        let mut text = String::from("what was there");
        for length in 0..200 {
            let mut bytes: Vec<u8> = (b'a'..=b'z').cycle().take(length).collect();
            assert!(StringSerde.deserialize_into(&bytes, &mut text).is_ok());
            assert_eq!(text.as_bytes(), bytes);
            for offset in (0..length.saturating_sub(1)).step_by(7) {
                let plain = bytes.clone();
                bytes.splice(offset..offset + 2, "é".bytes());
                assert!(StringSerde.deserialize_into(&bytes, &mut text).is_ok());
                assert_eq!(text.as_bytes(), bytes);
                bytes[offset] = 0xff;
                let error = StringSerde.deserialize_into(&bytes, &mut text).unwrap_err();
                assert_eq!(error.to_string(), format!("not UTF-8 at byte {offset}"));
                bytes = plain;
            }
        }
    }
}
