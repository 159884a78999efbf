//! Reads JSON records from a topic with one partition, without blocking.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use crate::{
    cluster::{
        ErrorClass, Isolation, Result, StartOffset, TopicPartition,
        internal::{Consumer, ConsumerConfig, Fetched, Waker},
    },
    dsl::internal::repeats,
    runtime::shared::blueprint::Blueprint,
};

const BATCH_RECORDS: usize = 1_000;

pub(super) struct Reader {
    pub(super) partition: TopicPartition,
    consumer: Box<dyn Consumer>,
    /// Whether the consumer has found its start offset, so that it can miss no later record.
    pub(super) has_position: bool,
}

impl Reader {
    pub(super) fn open(
        b: &Blueprint,
        (client_id, waker): (&str, &Arc<dyn Waker>),
        topic: &str,
        start: StartOffset,
    ) -> Result<Self> {
        let (partition, config) = (
            TopicPartition::new(topic, 0),
            ConsumerConfig::new(client_id, Isolation::ReadUncommitted),
        );
        let mut consumer = (b.cluster).listener_of(&b.config.application_id, &config, waker.clone())?;
        consumer.assign(&partition, start)?;
        Ok(Self {
            partition,
            consumer,
            has_position: false,
        })
    }

    /// Returns the records that have arrived. After an error, open another reader.
    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> Result<Vec<T>> {
        unless_retriable(self.consumer.serve())?;
        let mut values = Vec::new();
        while let Some(fetched) = unless_retriable(self.consumer.fetch(&self.partition, BATCH_RECORDS))? {
            self.has_position |= !matches!(fetched, Fetched::Nothing);
            let Fetched::Records(batch) = fetched else { break };
            for record in (0..batch.len()).map(|n| batch.get(n)) {
                match serde_json::from_slice(record.value.unwrap_or_default()) {
                    Ok(value) => values.push(value),
                    Err(_) => repeats::warn(
                        "another producer wrote to an internal topic; its records are ignored",
                        format!("{}, offset {}", self.partition.topic, record.offset),
                    ),
                }
            }
        }
        Ok(values)
    }
}

pub(super) fn unless_retriable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.class == ErrorClass::Retry && !error.is_unknown_topic() => Ok(None),
        result => result.map(Some),
    }
}
