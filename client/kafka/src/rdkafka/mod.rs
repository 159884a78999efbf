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

use std::sync::{Arc, atomic::AtomicUsize};

use millstream_cluster::{
    Result,
    internal::{Consumer, ConsumerConfig, Producer, ProducerConfig, Throttling, Waker},
};
use settings::Properties;

use crate::wire::WireClient;

/// Creates the consumers and producers of one cluster. It is cheap to clone, and its clients can outlive it.
#[derive(Clone)]
pub(crate) struct Librdkafka {
    bootstrap: Arc<str>,
    properties: Properties,
    /// The largest `batch.size` of a new producer. librdkafka cannot split a batch that a broker rejects as too large,
    /// and has one size for all topics. So the producer lowers this, and its replacement sends smaller batches.
    batch_limit: Arc<AtomicUsize>,
}

impl Librdkafka {
    /// Validates the properties.
    pub(crate) fn new(bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Ok(Self {
            bootstrap: bootstrap.into(),
            properties: Properties::validate(properties)?,
            batch_limit: Arc::new(AtomicUsize::new(usize::MAX)),
        })
    }

    pub(crate) fn for_samples(&self) -> Self {
        Self {
            properties: self.properties.for_samples(),
            ..self.clone()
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
        let producer = producer::RdProducer::new(&settings, config, self.batch_limit.clone(), throttling, waker)?;
        Ok(Box::new(producer))
    }
}
