//! The key format of the subscription store, for key migration.
use std::sync::Arc;

use super::wire::put_prefix;
use crate::{
    serde::SerdeError,
    topology::keys::{AnySerde, KeyCodec},
};

pub(super) struct SubscriptionKeys {
    pub(super) foreign: Arc<dyn KeyCodec>,
    pub(super) primary: Arc<dyn KeyCodec>,
}

/// Splits a stored key into the foreign and the primary key.
fn split(stored: &[u8]) -> Result<(&[u8], &[u8]), SerdeError> {
    let parts = stored.split_first_chunk();
    parts
        .and_then(|(length, keys)| keys.split_at_checked(u32::from_be_bytes(*length) as usize))
        .ok_or_else(|| SerdeError::new("too short for the key of a subscription"))
}

impl KeyCodec for SubscriptionKeys {
    fn is_unique(&self) -> bool {
        self.foreign.is_unique() && self.primary.is_unique()
    }

    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        let ((foreign, primary), mut bytes) = (split(stored)?, Vec::new());
        put_prefix(&self.foreign.canonical(foreign)?, &mut bytes)?;
        bytes.extend(self.primary.canonical(primary)?);
        Ok(bytes)
    }

    fn partition_key(&self, stored: &[u8], serde: &AnySerde, topic: &str) -> Result<Option<Vec<u8>>, SerdeError> {
        self.foreign.partition_key(split(stored)?.0, serde, topic)
    }
}
