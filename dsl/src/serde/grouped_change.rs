//! The format of a table update in the repartition topic of a grouped table.
//!
//! The last byte is a flag that says which values are present. Flag 0 follows the old value, and flag 1 follows the new
//! value. Flag 2 follows the length of the new value (a zig-zag varint), the new value and the old value.
//!
//! Kafka Streams also has the flags 3, 4 and 5. They correspond to 0, 1 and 2, with an `is_latest` byte before the
//! flag. This serde reads these forms, but never writes them.
use super::{
    Serde, SerdeError, SharedSerde,
    framing::{Reader, put_varint},
    read_into,
};

/// A value subtracted from a group, a value added to it, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupedChange<V> {
    pub(crate) new: Option<V>,
    pub(crate) old: Option<V>,
}

impl<V> GroupedChange<V> {
    pub(crate) fn of(new: Option<V>, old: Option<V>) -> Self {
        Self { new, old }
    }
}

pub(crate) struct GroupedChangeSerde<V>(SharedSerde<V>);
impl<V> GroupedChangeSerde<V> {
    pub(crate) fn new(value: SharedSerde<V>) -> Self {
        Self(value)
    }
}

impl<V> Serde<GroupedChange<V>> for GroupedChangeSerde<V> {
    fn encoding(&self) -> Option<String> {
        Some(format!("changes of {}", self.0.encoding()?))
    }

    fn serialize(&self, change: &GroupedChange<V>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match (&change.new, &change.old) {
            (None, None) => return Err(SerdeError::new("an update with neither an old nor a new value")),
            (None, Some(old)) => {
                self.0.serialize(old, out)?;
                out.push(0);
            }
            (Some(new), None) => {
                self.0.serialize(new, out)?;
                out.push(1);
            }
            (Some(new), Some(old)) => {
                let start = out.len();
                self.0.serialize(new, out)?;
                let length = out.len() - start;
                if i32::try_from(length).is_err() {
                    return Err(SerdeError::new("a value is longer than 2 GiB"));
                }
                // Appends the length and rotates it in front of the bytes just written, which avoids a second buffer.
                put_varint((length as u64) << 1, out);
                let length_bytes = out.len() - start - length;
                out[start..].rotate_right(length_bytes);
                self.0.serialize(old, out)?;
                out.push(2);
            }
        }
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<GroupedChange<V>, SerdeError> {
        let mut change = GroupedChange::of(None, None);
        self.deserialize_into(bytes, &mut change)?;
        Ok(change)
    }

    fn deserialize_into(&self, bytes: &[u8], into: &mut GroupedChange<V>) -> Result<(), SerdeError> {
        let too_short_error = || SerdeError::new("too short for an update of a grouped table");
        let (flag, rest) = bytes.split_last().ok_or_else(too_short_error)?;
        // Skips the `is_latest` byte.
        let body = if *flag >= 3 {
            rest.split_last().ok_or_else(too_short_error)?.1
        } else {
            rest
        };
        let (new, old) = match flag {
            0 | 3 => (None, Some(body)),
            1 | 4 => (Some(body), None),
            2 | 5 => {
                let (length, body) = read_varint(body).ok_or_else(too_short_error)?;
                let (new, old) = body.split_at_checked(length).ok_or_else(too_short_error)?;
                (Some(new), Some(old))
            }
            other => {
                return Err(SerdeError::new(format!(
                    "unknown form {other} of an update of a grouped table"
                )));
            }
        };
        self.read_part(new, &mut into.new)?;
        self.read_part(old, &mut into.old)
    }
}

impl<V> GroupedChangeSerde<V> {
    /// Deserializes the old or the new value. If `bytes` is `None`, so is the result, even if `V` can represent null.
    fn read_part(&self, bytes: Option<&[u8]>, into: &mut Option<V>) -> Result<(), SerdeError> {
        if bytes.is_some() {
            return read_into(&*self.0, bytes, into);
        }
        *into = None;
        Ok(())
    }
}

/// Splits a length, which is a zig-zag varint of at most five bytes, from the bytes that follow it.
fn read_varint(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut reader = Reader(bytes);
    let value = reader.varint().ok()?;
    // In zig-zag encoding, an odd value stands for a negative number, which is not a valid length.
    if value & 1 == 1 || bytes.len() - reader.0.len() > 5 {
        return None;
    }
    Some((usize::try_from(value >> 1).ok()?, reader.0))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::serde::StringSerde;

    fn serde() -> GroupedChangeSerde<String> {
        GroupedChangeSerde::new(Arc::new(StringSerde))
    }
    fn change(new: Option<&str>, old: Option<&str>) -> GroupedChange<String> {
        GroupedChange::of(new.map(Into::into), old.map(Into::into))
    }

    #[test]
    fn encoding_matches_kafka_streams() {
        let cases = [
            (change(None, Some("o")), b"o\x00".to_vec()),
            (change(Some("n"), None), b"n\x01".to_vec()),
            (change(Some("new"), Some("o")), b"\x06newo\x02".to_vec()),
        ];
        for (value, bytes) in cases {
            let mut out = Vec::new();
            assert!(serde().serialize(&value, &mut out).is_ok());
            assert_eq!(out, bytes);
            assert_eq!(serde().deserialize(&bytes).ok().as_ref(), Some(&value));
            let mut last = change(Some("some value"), Some("before"));
            assert!(serde().deserialize_into(&bytes, &mut last).is_ok());
            assert_eq!(last, value, "the previous value must be overwritten");
        }
    }

    #[test]
    fn value_with_multi_byte_length_prefix_round_trips() {
        let value = change(Some(&"x".repeat(70_000)), Some("old"));
        let mut out = Vec::new();
        assert!(serde().serialize(&value, &mut out).is_ok());
        assert_eq!(serde().deserialize(&out).ok(), Some(value));
    }

    #[test]
    fn encodings_with_is_latest_flag_are_deserialized() {
        assert_eq!(serde().deserialize(b"o\x01\x03").ok(), Some(change(None, Some("o"))));
        assert_eq!(serde().deserialize(b"n\x00\x04").ok(), Some(change(Some("n"), None)));
        assert_eq!(
            serde().deserialize(b"\x02no\x01\x05").ok(),
            Some(change(Some("n"), Some("o")))
        );
    }

    #[test]
    fn malformed_bytes_are_rejected() {
        for bytes in [
            &b""[..],
            b"\x03",
            b"x\x09",
            b"\x08no\x02",
            b"\x01no\x02",
            b"\xff\xff\xff\xff\xff\x02",
        ] {
            assert!(serde().deserialize(bytes).is_err(), "{bytes:?}");
        }
    }
}
