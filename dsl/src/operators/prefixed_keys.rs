//! Store keys that start with the key by which their task's input is partitioned: `length(4) ++ key ++ rest`.
use std::sync::Arc;

use crate::{
    serde::SerdeError,
    topology::{KeyRoute, keys::KeyCodec},
};

/// The first byte of the keys that belong to the task instead. No length starts with it.
pub(super) const OF_TASK: u8 = 0xff;

pub(super) struct PrefixedKeys {
    pub(super) prefix: Arc<dyn KeyCodec>,
    pub(super) rest: Arc<dyn KeyCodec>,
}

/// Replaces `out` with the prefix that the rows of a key share.
pub(super) fn put_prefix(key: &[u8], out: &mut Vec<u8>) -> Result<(), SerdeError> {
    let length = i32::try_from(key.len()).map_err(|_| SerdeError::new("a key is longer than 2 GiB"))?;
    out.clear();
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(key);
    Ok(())
}

fn split(stored: &[u8]) -> Result<(&[u8], &[u8]), SerdeError> {
    let parts = stored.split_first_chunk();
    parts
        .and_then(|(length, keys)| keys.split_at_checked(u32::from_be_bytes(*length) as usize))
        .ok_or_else(|| SerdeError::new("too short for a key with a length prefix"))
}

impl KeyCodec for PrefixedKeys {
    fn is_unique(&self) -> bool {
        self.prefix.is_unique() && self.rest.is_unique()
    }

    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        if stored.starts_with(&[OF_TASK]) {
            return Ok(stored.to_vec());
        }
        let ((prefix, rest), mut bytes) = (split(stored)?, Vec::new());
        put_prefix(&self.prefix.canonical(prefix)?, &mut bytes)?;
        bytes.extend(self.rest.canonical(rest)?);
        Ok(bytes)
    }

    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        if stored.starts_with(&[OF_TASK]) {
            return Ok(None);
        }
        self.prefix.partition_key(split(stored)?.0, route)
    }

    fn record_key<'a>(&self, stored: &'a [u8]) -> Option<&'a [u8]> {
        Some(split(stored).ok()?.0)
    }
}
