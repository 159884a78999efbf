//! Finds the partition for a response if its primary row may have moved since it subscribed.
use std::sync::Arc;

use crate::{
    engine::{NodeScope, ProcessError, murmur2},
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
