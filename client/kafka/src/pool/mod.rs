//! A connection pool for group and admin requests.
pub(crate) mod coordinator;
pub(crate) mod errors;
pub(crate) mod leaders;

use std::{collections::HashMap, sync::Arc, time::Instant};

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use millstream_cluster::{Result, internal::codes::NOT_SENT};

pub(crate) use crate::connection::Address;
use crate::connection::{
    Connection, Directory, Request, Settings,
    errors::retry,
    metadata::{self, Metadata},
};

/// Open connections by address. A connection is removed after a failure.
pub(crate) struct Pool {
    config: Settings,
    client_id: String,
    open: HashMap<Address, Connection>,
    /// The latest broker addresses, by node ID.
    brokers: Metadata,
    pub(crate) leaders: Arc<leaders::Leaders>,
}

impl Pool {
    pub(crate) fn new(config: Settings, client_id: &str) -> Self {
        Self {
            config,
            client_id: client_id.into(),
            open: HashMap::new(),
            brokers: Metadata::default(),
            leaders: Arc::default(),
        }
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.config.directory
    }

    /// Returns the connection to an address, opening it if necessary.
    pub(crate) async fn connection_to(&mut self, address: &Address) -> Result<&mut Connection> {
        if !self.open.get_mut(address).is_some_and(Connection::is_reusable) {
            self.open.remove(address);
            let connection = Connection::open(&self.config, &self.client_id, &address.0, address.1).await?;
            self.open.insert(address.clone(), connection);
        }
        self.open
            .get_mut(address)
            .ok_or_else(|| retry(NOT_SENT, "no connection".into()))
    }

    /// Sends a request to an address. Closes the connection if there is no valid response.
    pub(crate) async fn request<R: Request>(
        &mut self,
        to: &Address,
        request: &R,
        ours: (i16, i16),
    ) -> Result<R::Response> {
        let response = self.connection_to(to).await?.request(request, ours).await;
        response.inspect_err(|_| self.close_connection(to))
    }

    /// Connects to any broker and returns its address. Prefers an open connection, then a known broker, then a
    /// bootstrap server.
    pub(crate) async fn any_broker(&mut self) -> Result<Address> {
        self.open.retain(|_, connection| connection.is_reusable());
        let mut candidates = self.directory().candidates();
        candidates.sort_by_key(|address| !self.open.contains_key(address));
        let mut last_error = None;
        for address in &candidates {
            match self.connection_to(address).await {
                Ok(_) => return Ok(address.clone()),
                // Another address will not help with wrong credentials or a rejected handshake.
                Err(error) if error.class == millstream_cluster::ErrorClass::Fatal => return Err(error),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or_else(|| retry(NOT_SENT, "no broker is known".into())))
    }

    /// Makes this broker the one that [`any_broker`](Self::any_broker) returns, if it can be reached.
    pub(crate) async fn prefer(&mut self, address: &Address) {
        if self.connection_to(address).await.is_ok() {
            self.open.retain(|open, _| open == address);
        }
    }

    pub(crate) fn close_connection(&mut self, address: &Address) {
        self.open.remove(address);
    }

    /// Closes all connections. A connection whose request was cancelled cannot be reused.
    pub(crate) fn disconnect(&mut self) {
        self.open.clear();
    }

    /// Returns the address of a broker from the latest metadata.
    pub(crate) fn broker(&self, node: i32) -> Result<Address> {
        let unknown = || retry(NOT_SENT, format!("broker {node} is not known (yet)"));
        let address = self
            .brokers
            .node(node)
            .filter(|address| !self.directory().has_departed(address));
        address.cloned().ok_or_else(unknown)
    }

    /// Returns the address of the controller. With ZooKeeper, other brokers do not forward requests to the controller.
    /// With KRaft, the metadata names an ordinary broker as the controller, and that broker forwards the requests.
    pub(crate) async fn controller(&mut self) -> Result<Address> {
        let controller = self.metadata([]).await?.controller_id.0;
        match self.brokers.node(controller) {
            Some(address) => Ok(address.clone()),
            // During an election there is no controller. The broker then returns NOT_CONTROLLER, which is retried.
            None => self.any_broker().await,
        }
    }

    /// Fetches the metadata of these topics without creating them, and stores the broker addresses.
    pub(crate) async fn metadata<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) -> Result<MetadataResponse> {
        self.request_metadata(metadata::request(topics)).await
    }

    /// Fetches the metadata of every topic that the principal may describe.
    pub(crate) async fn all_metadata(&mut self) -> Result<MetadataResponse> {
        self.request_metadata(metadata::request([]).with_topics(None)).await
    }

    pub(crate) async fn request_metadata(&mut self, request: MetadataRequest) -> Result<MetadataResponse> {
        let address = self.any_broker().await?;
        let response = self.request(&address, &request, metadata::VERSIONS).await?;
        if let Err(error) = self.directory().update(&response) {
            self.close_connection(&address);
            self.directory().mark_unreachable(address);
            return Err(error);
        }
        self.brokers.update_nodes(&response);
        if request.topics.is_some() {
            self.leaders.update(&response, Instant::now());
        }
        Ok(response)
    }
}
