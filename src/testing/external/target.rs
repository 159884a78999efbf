//! The target of a sink, with or without stored offsets.

use std::collections::BTreeMap;

use super::{Link, Systems, unknown_topic};
use crate::{
    connect::{ConnectError, Sink, SinkPartition, SinkRecord, SinkWriter},
    dsl::prelude::async_trait,
    testing::random::Random,
};

pub(super) struct Target {
    pub(super) stores_offsets: bool,
    rejects_some: bool,
    /// The records of each partition, in the order in which they were written.
    pub(super) written: BTreeMap<i32, Vec<SinkRecord>>,
}

impl Target {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            stores_offsets: random.chance(500),
            rejects_some: random.chance(400),
            written: BTreeMap::new(),
        }
    }

    pub(super) fn rejects(&self, offset: i64) -> bool {
        self.rejects_some && offset % 11 == 5
    }

    fn next_offset(&self, partition: i32) -> Option<i64> {
        let last = self.written.get(&partition)?.last()?;
        self.stores_offsets.then_some(last.offset + 1)
    }
}

#[async_trait]
impl Sink for Link {
    fn describe(&self) -> String {
        "a simulated target".into()
    }

    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }

    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        let partition = partition.partition;
        let stored = self.request(|systems| {
            let target = systems.targets.get(&*self.topic).ok_or_else(unknown_topic)?;
            Ok(target.next_offset(partition))
        });
        Ok(Box::new(Writer {
            link: self.clone(),
            partition,
            next: stored.await?,
        }))
    }
}

struct Writer {
    link: Link,
    partition: i32,
    next: Option<i64>,
}

impl Writer {
    fn apply(&self, systems: &mut Systems, records: &[SinkRecord]) -> Result<Option<i64>, ConnectError> {
        let target = systems.targets.get_mut(&*self.link.topic).ok_or_else(unknown_topic)?;
        if records.iter().any(|record| target.rejects(record.offset)) {
            systems.count_event("batch rejected by a target");
            return Err(ConnectError::rejected("a constraint is violated"));
        }
        if target.next_offset(self.partition) != self.next {
            systems.count_event("sink fenced by a stored offset");
            return Err(ConnectError::unavailable("another writer has changed the offset"));
        }
        target
            .written
            .entry(self.partition)
            .or_default()
            .extend_from_slice(records);
        Ok(target.next_offset(self.partition))
    }
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        self.next
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.next = self.link.request(|systems| self.apply(systems, records)).await?;
        Ok(())
    }
}
