//! Writes the rows that a key migration sends to other tasks.

use std::{cell::Cell, rc::Rc, sync::Arc};

use super::producer::{Output, ResolvedTopic};
use crate::{
    cluster::{TopicPartition, internal::ProducerRecord},
    state::{
        Headers, StateError,
        internal::{ChangeLogger, StoreIndex},
    },
};

/// Writes records directly to any partition of a changelog. It bypasses the store and `held_changes.rs`.
pub struct ChangelogWriter {
    output: Rc<Output>,
    topic: Arc<str>,
    partition: Cell<i32>,
    resolved: Cell<Option<ResolvedTopic>>,
}

impl ChangelogWriter {
    pub fn new(output: Rc<Output>, changelog: TopicPartition) -> Self {
        Self {
            output,
            topic: changelog.topic,
            partition: Cell::new(changelog.partition),
            resolved: Cell::new(None),
        }
    }

    /// Selects the partition of the next records.
    pub fn to(&self, partition: i32) -> &Self {
        self.partition.set(partition);
        self
    }
}

impl ChangeLogger for ChangelogWriter {
    fn log(
        &self,
        _: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<(), StateError> {
        let sent = self.output.resolve(&self.resolved, &self.topic).and_then(|topic| {
            let record = ProducerRecord {
                topic: topic.handle,
                partition: self.partition.get(),
                key: Some(key),
                value,
                timestamp,
                headers: headers.filter(|headers| !headers.is_empty()),
            };
            self.output.send(&self.topic, &record)
        });
        sent.map_err(|error| super::collector::log_error(&self.topic, error))
    }
}
