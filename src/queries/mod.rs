//! Interactive queries on the state of a running application.
//!
//! Databases hold only committed rows, so queries and processing run concurrently without blocking each other.
//! - `source`, `search`: which partitions a query needs, and whether their results are complete.
//! - `local`, `scan`: typed queries in this process; `remote` routes them to the instance that hosts the key.
mod assembled;
#[cfg(feature = "http")]
pub(crate) mod batch;
mod borrowed;
#[cfg(feature = "http")]
mod deferred;
#[cfg(feature = "http")]
pub(crate) mod exposure;
mod local;
pub(crate) mod lookup;
mod preview;
#[cfg(feature = "http")]
pub(crate) mod remote;
pub(crate) mod result;
#[cfg(feature = "http")]
mod routing;
#[cfg(feature = "http")]
pub(crate) mod rpc;
pub(crate) mod scan;
mod search;
pub(crate) mod source;

use std::sync::Arc;

pub use local::Local;
#[cfg(feature = "http")]
pub use remote::Remote;
pub use result::{Freshness, QueryResult};
pub use scan::Scan;

use self::source::Source;
use crate::{
    client::Progress,
    dsl::{store::Queryable, topology::Topology},
    error::{Error, ErrorKind, Result},
    hosting::{owners::PartitionOwners, views::Views},
    runtime::shared::{blueprint::Blueprint, state_machine::StateMachine},
    state::StoreKind,
};

/// The parts of an instance that serve interactive queries.
pub(crate) struct Queries {
    pub(crate) topology: Topology,
    pub(crate) application_id: String,
    pub(crate) views: Arc<Views>,
    pub(crate) owners: Arc<PartitionOwners>,
    state: Arc<StateMachine>,
    /// After this long without a heartbeat, other instances may have the tasks.
    session_timeout: std::time::Duration,
    #[cfg(feature = "http")]
    slow_hosts: routing::SlowHosts,
    /// The time in milliseconds since the epoch.
    wall_ms: Box<dyn Fn() -> i64 + Send + Sync>,
    /// Fetches partition counts, including those of topics that no local task has read.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only for remote queries"))]
    progress: Option<Arc<Progress>>,
    /// The bearer token that clients and other instances must send.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only for queries over HTTP"))]
    pub(crate) token: Option<Arc<str>>,
    /// The advertised address of this instance.
    #[cfg_attr(not(feature = "http"), expect(dead_code, reason = "only for queries over HTTP"))]
    pub(crate) address: Option<(String, u16)>,
}

impl Queries {
    /// `progress` is `None` in a simulation, which serves only local queries and so needs no cluster client.
    pub(crate) fn new(
        instance: &Blueprint,
        progress: Option<Arc<Progress>>,
        wall_ms: impl Fn() -> i64 + Send + Sync + 'static,
    ) -> Self {
        let config = &instance.config;
        Self {
            topology: instance.topology.clone(),
            application_id: config.application_id.clone(),
            views: instance.views.clone(),
            owners: instance.owners.clone(),
            state: instance.state.clone(),
            session_timeout: config.group.session_timeout(),
            #[cfg(feature = "http")]
            slow_hosts: routing::SlowHosts::default(),
            wall_ms: Box::new(wall_ms),
            progress,
            token: config.http_token.as_deref().map(Arc::from),
            address: config.application_server.clone(),
        }
    }

    pub(crate) fn local<K: 'static, V: 'static>(self: &Arc<Self>, store: &Queryable<K, V>) -> Result<Local<K, V>> {
        let format = store.format(&self.topology).map_err(|what| {
            Error::new(ErrorKind::Topology, what).advised("use the handle from the table's `queryable()`")
        })?;
        let source = Source::for_store(self, store.store_name())?;
        Ok(Local { source, format })
    }

    pub(crate) fn stores(&self) -> Vec<String> {
        let is_queryable = |kind: &StoreKind| match kind {
            StoreKind::Raw | StoreKind::Suppress | StoreKind::RecordBuffer => false,
            StoreKind::Window { retain_duplicates, .. } => !retain_duplicates,
            _ => true,
        };
        let mut names: Vec<String> = self
            .topology
            .all_stores()
            .filter(|store| is_queryable(&store.spec.kind))
            .map(|store| store.spec.name.to_string())
            .collect();
        names.sort();
        names
    }
}
