//! Connections to the brokers of a cluster: any broker, or a certain one.
pub(crate) mod coordinator;
pub(crate) mod errors;

use std::collections::HashMap;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use millstream_cluster::{Result, codes::NOT_SENT};

pub(crate) use crate::connection::Address;
use crate::connection::{
    Connection, Directory, Settings,
    errors::retry,
    metadata::{self, Metadata},
};

/// Metadata without auto-creation (4) up to 13, which can demand a rebootstrap.
const METADATA: (i16, i16) = (4, 13);

/// Open connections by address. A connection that failed is forgotten.
pub(crate) struct Pool {
    config: Settings,
    client_id: String,
    open: HashMap<Address, Connection>,
    /// Where brokers were last seen, by node id.
    brokers: Metadata,
}

impl Pool {
    pub(crate) fn new(config: Settings, client_id: &str) -> Self {
        Self {
            config,
            client_id: client_id.into(),
            open: HashMap::new(),
            brokers: Metadata::default(),
        }
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.config.directory
    }

    /// The connection to an address, opened if need be.
    pub(crate) async fn at(&mut self, address: &Address) -> Result<&mut Connection> {
        if !self.open.get_mut(address).is_some_and(Connection::is_fresh) {
            self.open.remove(address);
            let connection = Connection::open(&self.config, &self.client_id, &address.0, address.1).await?;
            self.open.insert(address.clone(), connection);
        }
        self.open
            .get_mut(address)
            .ok_or_else(|| retry(NOT_SENT, "no connection".into()))
    }

    /// A connection to any broker: one that is open, a known broker, or a bootstrap server.
    pub(crate) async fn any(&mut self) -> Result<Address> {
        self.open.retain(|_, connection| connection.is_fresh());
        let mut candidates = self.directory().candidates();
        candidates.sort_by_key(|address| !self.open.contains_key(address));
        let mut last = None;
        for address in &candidates {
            match self.at(address).await {
                Ok(_) => return Ok(address.clone()),
                // Wrong credentials, a broker that refuses: no other address makes it better.
                Err(error) if error.class == millstream_cluster::ErrorClass::Fatal => return Err(error),
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| retry(NOT_SENT, "no broker is known".into())))
    }

    pub(crate) fn forget(&mut self, address: &Address) {
        self.open.remove(address);
    }

    /// For when a request was given up on before its answer came: nothing more can be asked over that connection.
    pub(crate) fn hang_up(&mut self) {
        self.open.clear();
    }

    /// The address of a broker that metadata has named.
    pub(crate) fn broker(&self, node: i32) -> Result<Address> {
        let unknown = || retry(NOT_SENT, format!("broker {node} is not known (yet)"));
        self.brokers.node(node).cloned().ok_or_else(unknown)
    }

    /// The current controller. Brokers with ZooKeeper do not forward requests to it; with KRaft they name one that does.
    pub(crate) async fn controller(&mut self) -> Result<Address> {
        let controller = self.metadata([]).await?.controller_id.0;
        match self.brokers.node(controller) {
            Some(address) => Ok(address.clone()),
            // During an election the response is NOT_CONTROLLER, which is retried.
            None => self.any().await,
        }
    }

    /// Metadata of these topics (never creating them); remembers where the brokers are.
    pub(crate) async fn metadata<'a>(&mut self, topics: impl IntoIterator<Item = &'a str>) -> Result<MetadataResponse> {
        self.ask_metadata(metadata::request(topics)).await
    }

    /// The same of every topic that may be seen.
    pub(crate) async fn all_metadata(&mut self) -> Result<MetadataResponse> {
        self.ask_metadata(metadata::request([]).with_topics(None)).await
    }

    pub(crate) async fn ask_metadata(&mut self, request: MetadataRequest) -> Result<MetadataResponse> {
        let address = self.any().await?;
        let answer = self.at(&address).await?.request(&request, METADATA).await;
        let answer = answer.inspect_err(|_| self.forget(&address))?;
        if let Err(error) = self.directory().learn(&answer) {
            self.forget(&address);
            self.directory().failed(address);
            return Err(error);
        }
        self.brokers.learn_nodes(&answer);
        Ok(answer)
    }
}
