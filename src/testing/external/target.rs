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
    pub(super) max_connections: usize,
    can_reopen: bool,
    /// The records of each partition, in the order in which they were written.
    pub(super) written: BTreeMap<i32, Vec<SinkRecord>>,
}

impl Target {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            stores_offsets: random.chance(500),
            rejects_some: random.chance(400),
            max_connections: 1 + random.next_below(4),
            can_reopen: random.chance(700),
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
        let mut writer = Writer {
            link: self.clone(),
            partition: 0,
            next: None,
            accepted: Vec::new(),
        };
        writer.reopen(partition).await?;
        Ok(Box::new(writer))
    }
}

struct Writer {
    link: Link,
    partition: i32,
    next: Option<i64>,
    accepted: Vec<i64>,
}

impl Writer {
    /// Returns how many of the records the target has taken, and the offset that it reports.
    fn apply(&self, systems: &mut Systems, records: &[SinkRecord]) -> Result<(usize, Option<i64>), ConnectError> {
        let room = match systems.fault(60, "full target") {
            true => systems.random.next_below(records.len()),
            false => records.len(),
        };
        let is_lost = self.next.is_some() && systems.fault(20, "write lost by a target");
        let target = systems.targets.get_mut(&*self.link.topic).ok_or_else(unknown_topic)?;
        if records.iter().any(|record| target.rejects(record.offset)) {
            systems.count_event("batch rejected by a target");
            return Err(ConnectError::rejected("a constraint is violated"));
        }
        if target.next_offset(self.partition) != self.next {
            systems.count_event("sink fenced by a stored offset");
            return Err(ConnectError::unavailable("another writer has changed the offset"));
        }
        if is_lost {
            return Ok((records.len(), records.last().map(|last| last.offset + 1)));
        }
        target
            .written
            .entry(self.partition)
            .or_default()
            .extend_from_slice(&records[..room]);
        Ok((room, target.next_offset(self.partition)))
    }
}

#[async_trait]
impl SinkWriter for Writer {
    fn next_offset(&self) -> Option<i64> {
        self.next
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.accepted.clear();
        let (taken, next) = self.link.request(|systems| self.apply(systems, records)).await?;
        self.next = next;
        if taken == records.len() {
            return Ok(());
        }
        self.accepted
            .extend(records[..taken].iter().map(|record| record.offset));
        Err(ConnectError::full("the target is full"))
    }

    fn partly_written(&self) -> Vec<i64> {
        self.accepted.clone()
    }

    async fn reopen(&mut self, partition: &SinkPartition) -> Result<bool, ConnectError> {
        let stored = self.link.request(|systems| {
            let target = systems.targets.get(&*self.link.topic).ok_or_else(unknown_topic)?;
            Ok((target.next_offset(partition.partition), target.can_reopen))
        });
        let (next, can_reopen) = stored.await?;
        (self.partition, self.next) = (partition.partition, next);
        Ok(can_reopen)
    }
}
