//! Records and transactions through librdkafka.
#[doc(no_inline)]
pub use super::kafka::KafkaCluster;

mod consumer;
mod deliveries;
mod errors;
#[allow(unsafe_code, reason = "the bindings to librdkafka; every block says why it is sound")]
mod ffi;
mod log;
mod log_checks;
mod offsets;
mod producer;
mod settings;
mod unanswered;

use std::sync::Arc;

use settings::Properties;

use super::{Consumer, ConsumerConfig, Producer, ProducerConfig, Result, Waker, wire::WireClient};

/// Makes consumers and producers of one cluster. Cheap to clone; clients it made live on without it.
#[derive(Clone)]
pub(super) struct Librdkafka {
    bootstrap: Arc<str>,
    properties: Properties,
}

impl Librdkafka {
    /// Checks the properties.
    pub(super) fn new(bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Ok(Self {
            bootstrap: bootstrap.into(),
            properties: Properties::checked(properties)?,
        })
    }

    pub(super) fn consumer(
        &self,
        group: &str,
        config: &ConsumerConfig,
        wire: &WireClient,
        waker: Arc<dyn Waker>,
    ) -> Result<Box<dyn Consumer>> {
        let settings = settings::consumer(&self.bootstrap, group, config, &self.properties);
        Ok(Box::new(consumer::RdConsumer::new(&settings, config, wire, waker)?))
    }

    pub(super) fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        let settings = settings::producer(&self.bootstrap, config, &self.properties);
        Ok(Box::new(producer::RdProducer::new(&settings, config, waker)?))
    }
}
