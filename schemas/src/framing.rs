//! The wire format of schema IDs.
//!
//! A record normally starts with the magic byte 0 and a four-byte schema ID. Alternatively, the record header
//! `__key_schema_id` or `__value_schema_id` holds the magic byte 1 and a 16-byte GUID, which is registry-independent.
use millstream::dsl::serde::SerdeError;

const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SchemaId {
    /// An ID that is local to one registry.
    Number(u32),
    Guid([u8; 16]),
}

impl SchemaId {
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Number(number) => {
                out.push(ID_MAGIC);
                out.extend_from_slice(&number.to_be_bytes());
            }
            Self::Guid(id) => {
                out.push(GUID_MAGIC);
                out.extend_from_slice(&id);
            }
        }
    }

    /// Parses the magic byte and the schema ID at the start of `bytes`. Returns the ID and the remaining bytes.
    pub(crate) fn split(bytes: &[u8]) -> Result<(Self, &[u8]), SerdeError> {
        let split = match bytes.split_first() {
            Some((&ID_MAGIC, rest)) => rest
                .split_first_chunk()
                .map(|(number, rest)| (Self::Number(u32::from_be_bytes(*number)), rest)),
            Some((&GUID_MAGIC, rest)) => rest.split_first_chunk().map(|(id, rest)| (Self::Guid(*id), rest)),
            _ => None,
        };
        split.ok_or_else(|| {
            SerdeError::new(
                "the bytes do not begin with a magic byte and schema ID, so they were not written with a schema \
                 registry",
            )
        })
    }
}

impl std::fmt::Display for SchemaId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Guid(id) => {
                for (i, byte) in id.iter().enumerate() {
                    let dash = if matches!(i, 4 | 6 | 8 | 10) { "-" } else { "" };
                    write!(f, "{dash}{byte:02x}")?;
                }
                Ok(())
            }
        }
    }
}

/// Parses a GUID in the registry's text form.
pub(crate) fn guid(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    let number = u128::from_str_radix(&digits, 16).ok()?;
    (digits.len() == 32).then(|| number.to_be_bytes())
}

pub(crate) fn header(is_key: bool) -> &'static str {
    if is_key { "__key_schema_id" } else { "__value_schema_id" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_id_round_trips() {
        let id = guid("00112233-4455-6677-8899-aabbccddeeff").unwrap_or_default();
        for (id, text) in [
            (SchemaId::Number(70_000), "70000"),
            (SchemaId::Guid(id), "00112233-4455-6677-8899-aabbccddeeff"),
        ] {
            let mut bytes = Vec::new();
            id.put(&mut bytes);
            bytes.push(9);
            assert_eq!(SchemaId::split(&bytes).ok(), Some((id, &[9][..])));
            assert_eq!(id.to_string(), text);
        }
    }

    #[test]
    fn invalid_prefix_is_rejected() {
        for bytes in [&b""[..], b"\0\0\0\x01", b"{\"a\":1}", b"\x01short"] {
            assert!(SchemaId::split(bytes).is_err());
        }
        assert_eq!(guid("00112233-4455"), None);
    }
}
