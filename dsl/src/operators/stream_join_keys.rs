//! The key format of the store that holds an outer join's unmatched records. It is used to re-encode or move its rows.
use std::sync::Arc;

use super::stream_join_outer::{parse_row_key, value_count};
use crate::{
    serde::{SerdeError, SharedSerde},
    topology::{
        KeyRoute,
        keys::{Content, KeyCodec, KeyFormat},
    },
};

pub(super) fn unmatched_keys<K: 'static>(key: &SharedSerde<K>) -> KeyFormat {
    KeyFormat {
        codec: Arc::new(UnmatchedKeys(key.clone())),
        content: Content::Lists(Arc::new(concatenate)),
        value: None,
    }
}

/// Concatenates two lists. Each starts with a tag (1 byte) and a count (4 bytes). Fails if these are missing.
fn concatenate(first: &[u8], second: &[u8]) -> Result<Vec<u8>, SerdeError> {
    let length = value_count(first)?.saturating_add(value_count(second)?);
    Ok([&first[..1], &length.to_be_bytes(), &first[5..], &second[5..]].concat())
}

struct UnmatchedKeys<K>(SharedSerde<K>);

impl<K: 'static> KeyCodec for UnmatchedKeys<K> {
    fn is_unique(&self) -> bool {
        self.0.has_unique_encoding()
    }

    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        let key = parse_row_key(stored)?.key;
        Ok([&stored[..stored.len() - key.len()], &self.0.canonical(key)?].concat())
    }

    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        self.0.partition_key(parse_row_key(stored)?.key, route)
    }
}
