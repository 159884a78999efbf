//! Collects the records that a task writes, by topic and partition. Each record inherits the *stamp* of the input
//! record or time-driven work that caused it. A stamp is a position in the order of all input. A *lane* is a set of
//! inputs of one sub-topology that are processed together.
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use rustc_hash::FxHashMap;

use super::{
    packed::NewRow,
    plan::Plan,
    spool::{Run, Spool},
};
use crate::{
    cluster::TaskId,
    dsl::{
        engine::TopicRef,
        internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, Stamp},
    },
    error::Result,
    task::{Sticky, partition_of},
};

/// The rows that one task or input has written to one topic.
pub(super) struct Batch {
    pub(super) topic: usize,
    /// The partition whose task receives the rows. `None` if the rows go to the topic's `Output`, for all partitions.
    pub(super) partition: Option<i32>,
    pub(super) rows: Run,
}

/// The batches that are still being filled.
#[derive(Default)]
pub(super) struct Outbox {
    batches: Vec<Batch>,
    /// Indexes into `batches`, by topic and then by slot. Slot 0 has the batch for the topic's `Output`, and slot n + 1
    /// has the batch for partition n.
    positions: Vec<Vec<Option<usize>>>,
}

fn slot(partition: Option<i32>) -> usize {
    partition.map_or(0, |partition| partition as usize + 1)
}

impl Outbox {
    /// Returns the buffer to which the next row must be appended.
    #[inline]
    pub(super) fn buffer(&mut self, topic: usize, partition: Option<i32>, spool: &Spool) -> Result<&mut Vec<u8>> {
        let known = self.positions.get(topic).and_then(|slots| *slots.get(slot(partition))?);
        let position = known.unwrap_or_else(|| self.open(topic, partition));
        self.batches[position].rows.buffer(spool)
    }

    fn open(&mut self, topic: usize, partition: Option<i32>) -> usize {
        self.positions.resize(self.positions.len().max(topic + 1), Vec::new());
        let slots = &mut self.positions[topic];
        slots.resize(slots.len().max(slot(partition) + 1), None);
        slots[slot(partition)] = Some(self.batches.len());
        let rows = Run::default();
        self.batches.push(Batch { topic, partition, rows });
        self.batches.len() - 1
    }

    pub(super) fn take(&mut self) -> Vec<Batch> {
        for batch in &self.batches {
            self.positions[batch.topic][slot(batch.partition)] = None;
        }
        std::mem::take(&mut self.batches)
    }
}

/// A topic that a sink writes to.
struct Target {
    /// The index in `Plan::topics`. `None` for a dynamically chosen topic that is not in the plan.
    topic: Option<usize>,
    partitions: i32,
    /// For each lane, the number that identifies the lane as a writer of this topic. Empty for a dynamic topic.
    writers: Vec<u16>,
    sticky: Cell<Sticky>,
}

pub(super) struct ReplayCollector {
    plan: Arc<Plan>,
    spool: Spool,
    partition: i32,
    sinks: Vec<Target>,
    dynamic: RefCell<FxHashMap<Box<str>, Target>>,
    /// The stamp and the lane index of the record or time-driven work that the task is processing.
    current: Cell<(Stamp, usize)>,
    pub(super) outbox: RefCell<Outbox>,
    /// The number of records for topics that have neither a reader nor an output.
    pub(super) left_out: Cell<u64>,
}

impl ReplayCollector {
    pub(super) fn new(plan: Arc<Plan>, spool: Spool, task: TaskId, sinks: &[TopicRef]) -> Self {
        let target = |sink: &TopicRef| {
            let writer_number = |lane: usize| {
                let mut writers = plan.topology.plan().order_plan().writers_of(sink);
                let planned = writers.find(|(_, writer)| writer.lanes.contains(&lane));
                planned.map_or(lane as u16, |(writer_number, _)| writer_number)
            };
            Target {
                writers: (0..plan.lanes.len()).map(writer_number).collect(),
                ..Target::new(&plan, &sink.full_name(&plan.application_id), task.partition)
            }
        };
        Self {
            sinks: sinks.iter().map(target).collect(),
            plan,
            spool,
            partition: task.partition,
            dynamic: RefCell::default(),
            current: Cell::default(),
            outbox: RefCell::default(),
            left_out: Cell::new(0),
        }
    }

    #[inline]
    fn with_target<T>(&self, topic: SinkTopic<'_>, f: impl FnOnce(&Target) -> T) -> T {
        match topic {
            SinkTopic::Static(index) => f(&self.sinks[index.0 as usize]),
            SinkTopic::Dynamic(name) => {
                let mut known = self.dynamic.borrow_mut();
                match known.get(name) {
                    Some(target) => f(target),
                    None => f(known
                        .entry(name.into())
                        .or_insert(Target::new(&self.plan, name, self.partition))),
                }
            }
        }
    }

    #[inline]
    fn write(&self, target: &Target, record: &OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        let partition = target.partition(record)?;
        let topic = target.topic.map(|index| (index, &self.plan.topics[index]));
        let Some((index, topic)) = topic.filter(|(_, topic)| topic.reader.is_some() || topic.output.is_some()) else {
            self.left_out.update(|count| count + 1);
            return Ok(());
        };
        let (stamp, lane) = self.current.get();
        let writer_number = match target.writers.get(lane) {
            Some(writer_number) => *writer_number,
            None if topic.reader.is_none() => 0,
            None => return Err(CollectorError(UNPLANNED_WRITER.into())),
        };
        let row = NewRow {
            stamp,
            timestamp: record.timestamp,
            partition,
            writer: [writer_number, self.partition as u16],
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        let mut outbox = self.outbox.borrow_mut();
        let destinations = [
            topic.reader.as_ref().map(|_| Some(partition)),
            topic.output.map(|_| None),
        ];
        for destination in destinations.into_iter().flatten() {
            let buffer = outbox.buffer(index, destination, &self.spool);
            row.pack(buffer.map_err(|e| CollectorError(e.into()))?);
        }
        Ok(())
    }
}

const UNPLANNED_WRITER: &str =
    "the topology also reads this topic, which a replay can order only if the sink names it: write it with `to`";

impl Target {
    fn new(plan: &Plan, name: &str, task_partition: i32) -> Self {
        let topic = plan.topic(name);
        Self {
            topic,
            partitions: topic.map_or_else(
                || plan.partitions.count_for(name),
                |index| plan.topics[index].partitions,
            ),
            writers: Vec::new(),
            sticky: Cell::new(Sticky::starting_at(task_partition)),
        }
    }

    #[inline]
    fn partition(&self, record: &OutgoingRecord<'_>) -> std::result::Result<i32, CollectorError> {
        let count = self.partitions;
        match (record.partition, record.partition_key.or(record.key)) {
            (Some(partition), _) if (0..count).contains(&partition) => Ok(partition),
            (Some(partition), _) => Err(CollectorError::refused(format!(
                "the partitioner chose partition {partition}, but the topic has {count}"
            ))),
            (None, Some(key)) => Ok(partition_of(key, count)),
            (None, None) => {
                let mut sticky = self.sticky.get();
                let partition = sticky.next(record.value.map_or(0, <[u8]>::len), count);
                self.sticky.set(sticky);
                Ok(partition)
            }
        }
    }
}

impl Collector for ReplayCollector {
    fn send(&self, record: OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        self.with_target(record.topic, |target| self.write(target, &record))
    }

    fn partition_count(&self, topic: SinkTopic<'_>) -> std::result::Result<i32, CollectorError> {
        Ok(self.with_target(topic, |target| target.partitions))
    }

    fn stamp(&self, _is_new: bool) -> (Stamp, usize) {
        self.current.get()
    }

    fn set_stamp(&self, stamp: (Stamp, usize)) {
        self.current.set(stamp);
    }
}
