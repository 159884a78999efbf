//! The key format of the subscription store, which is needed to migrate stored keys to another encoding. Also finds the
//! partition for a response if its primary row may have moved since it subscribed.
use std::sync::Arc;

use super::wire::put_prefix;
use crate::{
    engine::{NodeScope, ProcessError, murmur2},
    serde::SerdeError,
    table::faults,
    topology::{KeyRoute, Route, keys::KeyCodec},
};

/// Computes the partition of a primary row from its key. Holds `None` unless the row came through a repartition topic.
pub(super) struct Router(Option<(KeyRoute, Arc<dyn KeyCodec>)>);

impl Router {
    pub(super) fn open(scope: &NodeScope<'_>, route: Option<&(Arc<Route>, Arc<dyn KeyCodec>)>) -> Self {
        let application_id = scope.context().application_id();
        let open = |route| KeyRoute::of(route, application_id, scope.repartition_topics, scope.by_input_key);
        Self(route.and_then(|(route, primary)| Some((open(route)?, primary.clone()))))
    }

    /// Returns the hash that selects the partition, or `None` if the partition in the subscription applies.
    #[inline]
    pub(super) fn hash(&self, node: &Arc<str>, primary_key: &[u8]) -> Result<Option<u32>, Box<ProcessError>> {
        let Some((route, primary)) = &self.0 else {
            return Ok(None);
        };
        let bytes = primary.partition_key(primary_key, Some(route));
        Ok(bytes.map_err(|e| faults::read(node, e))?.map(|bytes| murmur2(&bytes)))
    }
}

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

    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        self.foreign.partition_key(split(stored)?.0, route)
    }
}
