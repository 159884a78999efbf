//! The native client for group, offset and topic requests. It carries no records.
//!
//! One tokio worker thread serves all connections of a cluster, so callers need no runtime.
#[cfg(test)]
mod tests;

use std::sync::Arc;

use millstream_cluster::{
    Admin, GroupAdmin, Result,
    internal::{ClassicMember, GroupClient, Waker},
};

pub use crate::connection::Settings as WireConfig;
use crate::{
    admin,
    connection::Shared,
    group::{self, classic},
};

/// Creates the group and admin clients of one cluster. Cheap to clone.
#[derive(Clone)]
pub struct WireClient {
    pub(crate) shared: Arc<Shared>,
}
millstream_record::opaque_debug!(WireClient);

impl WireClient {
    /// Starts the worker thread. Connections open on first use.
    ///
    /// # Errors
    /// `Fatal` if the thread cannot be spawned.
    pub fn new(config: WireConfig) -> Result<Self> {
        Ok(Self::from_shared(Shared::start(config)?))
    }

    pub(crate) fn from_shared(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Creates a client for one group's coordinator.
    pub fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> impl GroupClient + use<> {
        group::WireGroup::start(self.shared.clone(), client_id, group_id, waker)
    }

    /// Creates a member of a classic group, with a separate connection.
    pub fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> impl ClassicMember + use<> {
        classic::WireMember::start(self.shared.clone(), client_id, group_id, waker)
    }

    /// Creates a client for group administration.
    pub fn group_admin(&self, client_id: &str) -> impl GroupAdmin + use<> {
        admin::WireAdmin::new(self.shared.clone(), client_id)
    }

    /// Creates a client for topic administration.
    pub fn admin(&self, client_id: &str) -> impl Admin + use<> {
        admin::WireAdmin::new(self.shared.clone(), client_id)
    }
}
