//! The consumer and producer built on librdkafka.

mod consumer;
mod deliveries;
mod errors;
#[allow(unsafe_code, reason = "the bindings to librdkafka; every block says why it is sound")]
mod ffi;
mod log;
mod log_checks;
mod offsets;
mod outstanding;
mod producer;
mod settings;

use std::sync::Arc;

use millstream_cluster::{Consumer, ConsumerConfig, Producer, ProducerConfig, Result, Throttling, Waker};
use settings::Properties;

use crate::wire::WireClient;

/// Creates the consumers and producers of one cluster. It is cheap to clone, and its clients can outlive it.
#[derive(Clone)]
pub(crate) struct Librdkafka {
    bootstrap: Arc<str>,
    properties: Properties,
}

impl Librdkafka {
    /// Validates the properties.
    pub(crate) fn new(bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Ok(Self {
            bootstrap: bootstrap.into(),
            properties: Properties::validate(properties)?,
        })
    }

    pub(crate) fn for_samples(&self) -> Self {
        Self {
            bootstrap: self.bootstrap.clone(),
            properties: self.properties.for_samples(),
        }
    }

    pub(crate) fn consumer(
        &self,
        group: &str,
        config: &ConsumerConfig,
        wire: &WireClient,
        waker: Arc<dyn Waker>,
    ) -> Result<Box<dyn Consumer>> {
        let settings = settings::consumer(&self.bootstrap, group, config, &self.properties);
        Ok(Box::new(consumer::RdConsumer::new(&settings, config, wire, waker)?))
    }

    pub(crate) fn producer(
        &self,
        config: &ProducerConfig,
        throttling: Throttling,
        waker: Arc<dyn Waker>,
    ) -> Result<Box<dyn Producer>> {
        let settings = settings::producer(&self.bootstrap, config, &self.properties);
        Ok(Box::new(producer::RdProducer::new(
            &settings, config, throttling, waker,
        )?))
    }
}
