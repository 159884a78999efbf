//! Creates a cluster client from the settings.
use super::{StreamsConfig, rules};
use crate::{
    cluster::kafka::KafkaCluster,
    error::{Error, ErrorKind, Result},
};

impl StreamsConfig {
    /// Returns a client for the cluster at [`bootstrap_servers`](Self::bootstrap_servers) with the application's
    /// connection settings, for use in tools. It connects on the first request.
    ///
    /// # Errors
    /// `Configuration` if no brokers are set, or if a property is invalid or unknown.
    pub fn cluster(&self) -> Result<KafkaCluster> {
        if !rules::is_broker_list(&self.bootstrap_servers) {
            return Err(Error::new(ErrorKind::Configuration, rules::BROKERS));
        }
        self.group.warn_of_unused();
        let properties: Vec<(String, String)> = self
            .properties
            .iter()
            .map(|property| (property.key.clone(), property.value.clone()))
            .chain(self.buffer_properties())
            .collect();
        let tokens = self.sasl_tokens.clone();
        KafkaCluster::open(self.client, &self.bootstrap_servers, &properties, tokens)
            .map_err(|e| Error::new(ErrorKind::Configuration, self.with_origins(e.message.clone())).caused_by(e))
    }
}
