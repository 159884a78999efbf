//! Routes a task's sink and changelog records to the thread's producer.
//!
//! Under at-least-once, changelog records can be *held* in memory until the output that they caused is acknowledged.
//! They are then *released* and sent by *rank*: downstream stores before upstream stores. See `held_changes.rs`.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use rustc_hash::FxHashMap;

use super::{
    Stamper, Withholding, Written,
    backfill::BackfillDetector,
    held_changes::{HeldRecords, ReleasedChanges},
    partitioner::{Sticky, partition_of},
    producer::{Output, ResolvedTopic, is_unwritable},
    retention::{RetentionGuard, tombstone_key},
};
use crate::{
    cluster::{ClusterError, ErrorClass, TaskId, TopicPartition, internal::ProducerRecord},
    dsl::{
        engine::TopicRef,
        internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, Stamp, repeats},
        topology::Topology,
    },
    state::{
        Headers, StateError,
        internal::{Admission, ChangeLogger, StoreIndex},
    },
    task::format::journal::Withheld,
};

/// A destination topic, resolved once per producer.
pub(crate) struct TargetTopic {
    name: Arc<str>,
    /// Set for a topic of the user, whose retention the application does not control.
    backfill: Option<BackfillDetector>,
    written: Option<Rc<Written>>,
    retention: Option<RetentionGuard>,
    /// The rank and the held records of a changelog. `None` if records for this topic are sent immediately.
    held: Option<(usize, RefCell<HeldRecords>)>,
    new_timers_rank: Option<usize>,
    /// The stores whose caches must be empty before held records are sent between commits. If `None`, held records
    /// always wait for a commit.
    affected_stores: Option<Vec<StoreIndex>>,
    resolved: Cell<Option<ResolvedTopic>>,
    sticky: Cell<Sticky>,
}

impl TargetTopic {
    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) fn new(name: Arc<str>, task_partition: i32) -> Self {
        Self {
            name,
            backfill: None,
            written: None,
            retention: None,
            held: None,
            new_timers_rank: None,
            affected_stores: None,
            resolved: Cell::new(None),
            sticky: Cell::new(Sticky::starting_at(task_partition)),
        }
    }
}

/// The record collector of one task.
pub struct TaskCollector {
    output: Rc<Output>,
    task: TaskId,
    sinks: Vec<TargetTopic>,
    stamper: Stamper,
    /// Indexed by store. `None` if the store has no dedicated changelog topic.
    changelogs: Vec<Option<TargetTopic>>,
    /// Topics that are chosen per record.
    dynamic_topics: RefCell<FxHashMap<Box<str>, Rc<TargetTopic>>>,
    withholding: RefCell<Option<Withholding>>,
}

impl TaskCollector {
    /// Creates a collector. `sinks` and `changelogs` are full topic names, in sub-topology order.
    pub fn new(
        output: Rc<Output>,
        task: TaskId,
        sinks: Vec<Arc<str>>,
        changelogs: Vec<Option<Arc<str>>>,
        stamper: Stamper,
    ) -> Self {
        let target = |name| TargetTopic::new(name, task.partition);
        Self {
            output,
            stamper,
            sinks: sinks.into_iter().map(target).collect(),
            changelogs: changelogs.into_iter().map(|c| c.map(target)).collect(),
            dynamic_topics: RefCell::default(),
            withholding: RefCell::default(),
            task,
        }
    }

    pub(crate) fn sink_name(&self, sink: usize) -> &Arc<str> {
        &self.sinks[sink].name
    }

    /// Writes a value to some partitions of a sink, or to all.
    pub(crate) fn broadcast(&self, sink: usize, partitions: Option<&[i32]>, value: &[u8]) -> Result<(), ClusterError> {
        let target = &self.sinks[sink];
        let topic = self.output.resolve(&target.resolved, &target.name)?;
        let send = |partition| {
            let record = ProducerRecord::new(topic.handle, partition, None, Some(value));
            self.output.send(&target.name, &record)
        };
        match partitions {
            Some(partitions) => partitions
                .iter()
                .copied()
                .filter(|n| *n < topic.partitions)
                .try_for_each(send),
            None => (0..topic.partitions).try_for_each(send),
        }
    }

    /// Writes a record without a key to a partition that the task reads.
    pub(crate) fn send_to_input(
        &self,
        input: &TopicPartition,
        value: &[u8],
        headers: &Headers,
    ) -> Result<(), ClusterError> {
        let target = self.named_target(&input.topic);
        let record = ProducerRecord {
            topic: self.output.resolve(&target.resolved, &target.name)?.handle,
            partition: input.partition,
            key: None,
            value: Some(value),
            timestamp: None,
            headers: Some(headers),
        };
        self.output.send(&target.name, &record)
    }

    /// Returns an internal topic for copies of the records of other topics, or of `original` alone.
    pub(crate) fn copy_target(&self, name: String, original: Option<&str>) -> TargetTopic {
        let target = TargetTopic::new(name.into(), 0);
        self.output.add_copies(target.name.clone(), original.map(Arc::from));
        target
    }

    /// Returns a record for a [`copy_target`](Self::copy_target). `partition` gets its partition count.
    #[inline]
    pub(crate) fn copy_for<'a>(
        &self,
        target: &TargetTopic,
        partition: impl FnOnce(i32) -> i32,
        (key, value): (Option<&'a [u8]>, Option<&'a [u8]>),
        timestamp: i64,
        headers: &'a Headers,
    ) -> Result<ProducerRecord<'a>, ClusterError> {
        let topic = self.output.resolve(&target.resolved, &target.name)?;
        Ok(ProducerRecord {
            timestamp: Some(timestamp),
            headers: Some(headers).filter(|headers| !headers.is_empty()),
            ..ProducerRecord::new(topic.handle, partition(topic.partitions), key, value)
        })
    }

    /// Fails with `Refused` if a record is known to be too large for its topic.
    pub(crate) fn check_size(&self, target: &TargetTopic, record: &ProducerRecord<'_>) -> Result<(), ClusterError> {
        self.output.check_size(&target.name, record)
    }

    pub(crate) fn send_to(&self, target: &TargetTopic, record: &ProducerRecord<'_>) -> Result<(), ClusterError> {
        let topic = self.output.resolve(&target.resolved, &target.name)?;
        self.output.check_and_send(&target.name, &topic.usual, record)
    }

    pub(crate) fn stamper(&self) -> &Stamper {
        &self.stamper
    }

    pub(crate) fn withhold(&self, withholding: Option<Withholding>) {
        self.withholding.replace(withholding);
    }

    pub(crate) fn wall_ms(&self) -> i64 {
        self.output.wall_ms.get()
    }

    fn named_target(&self, name: &str) -> Rc<TargetTopic> {
        let cached_target = self.dynamic_topics.borrow().get(name).cloned();
        cached_target.unwrap_or_else(|| {
            let target = Rc::new(TargetTopic {
                backfill: Some(BackfillDetector::default()),
                ..TargetTopic::new(name.into(), self.task.partition)
            });
            self.dynamic_topics.borrow_mut().insert(name.into(), target.clone());
            target
        })
    }

    fn with_target<T>(
        &self,
        topic: SinkTopic<'_>,
        f: impl FnOnce(&TargetTopic) -> Result<T, ClusterError>,
    ) -> Result<T, CollectorError> {
        match topic {
            SinkTopic::Static(index) => match self.sinks.get(index.0 as usize) {
                Some(target) => f(target).map_err(collector_error),
                None => Err(CollectorError(
                    format!("the task has no sink number {}", index.0).into(),
                )),
            },
            SinkTopic::Dynamic(name) => {
                let target = self.named_target(name);
                if target.resolved.get().is_none() && !self.output.is_for_dead_letters(name) {
                    self.output.chosen_topics.borrow_mut().insert(target.name.clone());
                }
                f(&target).map_err(|error| self.chosen_topic_failed(name, error))
            }
        }
    }

    #[cold]
    fn chosen_topic_failed(&self, name: &str, error: ClusterError) -> CollectorError {
        if !is_unwritable(&error) || self.output.error().is_some() {
            return collector_error(error);
        }
        // Records can choose any number of such names.
        self.dynamic_topics.borrow_mut().remove(name);
        self.output.chosen_topics.borrow_mut().remove(name);
        CollectorError::unwritable(error)
    }

    /// Sends a record to the topic of a sink.
    #[inline]
    fn send_result(
        &self,
        (target, topic): (&TargetTopic, &ResolvedTopic),
        record: &ProducerRecord<'_>,
        result: &OutgoingRecord<'_>,
    ) -> Result<(), ClusterError> {
        if let Some(backfill) = &target.backfill {
            let kept_since = self.wall_ms().saturating_sub(topic.usual.retention_ms);
            if let Some(time) = backfill.expired_time(result, record.partition, kept_since) {
                // A record that the topic rejects is for the handler.
                self.output.check_content(&target.name, &topic.usual, record)?;
                self.output.check_retention(&target.name, time)?;
            }
        }
        self.output.check_and_send(&target.name, &topic.usual, record)
    }
}

fn collector_error(error: ClusterError) -> CollectorError {
    match error.class {
        ErrorClass::Refused => CollectorError::refused(error),
        _ => CollectorError(Box::new(error)),
    }
}

impl Collector for TaskCollector {
    fn send(&self, record: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        self.with_target(record.topic, |target| {
            let topic = self.output.resolve(&target.resolved, &target.name)?;
            let partition = record
                .partition
                .unwrap_or_else(|| match record.partition_key.or(record.key) {
                    Some(key) => partition_of(key, topic.partitions),
                    None => {
                        let mut sticky = target.sticky.get();
                        let partition = sticky.next(record.value.map_or(0, <[u8]>::len), topic.partitions);
                        target.sticky.set(sticky);
                        partition
                    }
                });
            if !(0..topic.partitions).contains(&partition) {
                // Only the producer can reject an invalid partition. While a commit is in flight, `Output` would buffer
                // the record instead of passing it to the producer, so wait for that commit.
                self.output.await_commit()?;
            }
            let stamped = self.stamper.stamp(record.topic, record.value);
            let outgoing = ProducerRecord {
                topic: topic.handle,
                partition,
                key: record.key,
                value: stamped.as_ref().map(|(_, value)| value.as_slice()).or(record.value),
                timestamp: Some(record.timestamp),
                headers: Some(record.headers).filter(|h| !h.is_empty()),
            };
            // In a version, which is ordered, only the records of repartition topics have a stamp.
            match (&stamped, &mut *self.withholding.borrow_mut()) {
                (None, Some(withholding)) if withholding.applies_to(&target.name, self.stamper.current()) => {
                    // Its own topics take larger records than the output, where a promotion may have to write this one.
                    self.check_size(target, &outgoing)?;
                    return withholding.send(self, self.task.partition, (&target.name, partition), &record);
                }
                (None, Some(withholding)) => {
                    self.send_result((target, &topic), &outgoing, &record)?;
                    withholding.keep_row(self, (&target.name, partition), &record)?;
                }
                _ => self.send_result((target, &topic), &outgoing, &record)?,
            }
            if let Some((writer, _)) = &stamped {
                writer.count_sent(self.stamper.current(), outgoing.payload_bytes());
            }
            if let SinkTopic::Dynamic(name) = record.topic {
                self.output.count_if_dead_letter(name);
            }
            if let Some(written) = &target.written {
                written.add(partition, record.timestamp);
            }
            Ok(())
        })
    }

    fn withhold_call(
        &self,
        operator: &str,
        store: Option<StoreIndex>,
        input: Option<&[u8]>,
    ) -> Result<(), CollectorError> {
        let Some(withholding) = &mut *self.withholding.borrow_mut() else {
            return Ok(());
        };
        let clock = self.stamper.current().time();
        let call = Withheld {
            topic: operator,
            partition: self.task.partition,
            timestamp: clock,
            clock,
            value: input,
        };
        let changelog = store.and_then(|store| self.changelogs.get(store.0 as usize)?.as_ref());
        withholding.send_call(self, call, changelog).map_err(collector_error)
    }

    fn replace_distance(&self, distance: Option<i64>) -> Option<i64> {
        std::mem::replace(&mut self.withholding.borrow_mut().as_mut()?.distance, distance)
    }

    fn stamp(&self, is_new: bool) -> (Stamp, usize) {
        self.stamper.save(is_new)
    }

    fn set_stamp(&self, stamp: (Stamp, usize)) {
        self.stamper.restore(stamp);
    }

    fn partition_count(&self, topic: SinkTopic<'_>) -> Result<i32, CollectorError> {
        self.with_target(topic, |target| {
            Ok(self.output.resolve(&target.resolved, &target.name)?.partitions)
        })
    }
}

impl TaskCollector {
    /// Enables three features: counting writes to repartition topics (`input/interleave.rs`), protecting results and changelog records
    /// from retention (`retention.rs`) and, under at-least-once, holding the records of changelogs that have a rank.
    pub fn for_backlogs(mut self, topology: &Topology) -> Self {
        for sink in &mut self.sinks {
            sink.written = self.output.written.get(&*sink.name).cloned();
        }
        let may_write = topology.event_time() != crate::dsl::topology::EventTime::default();
        let subtopologies = topology
            .subtopologies()
            .iter()
            .filter(|subtopology| subtopology.id == self.task.subtopology);
        let sinks = subtopologies.clone().flat_map(|subtopology| &subtopology.sinks);
        for (target, topic) in self.sinks.iter_mut().zip(sinks) {
            target.backfill = (!matches!(topic, TopicRef::Internal(_))).then(BackfillDetector::default);
        }
        let stores: Vec<_> = subtopologies.flat_map(|subtopology| &subtopology.stores).collect();
        for (target, store) in self.changelogs.iter_mut().zip(&stores) {
            if let Some(target) = target {
                target.retention = RetentionGuard::of(store, may_write);
                let order = topology.plan().changelog_order(&store.spec.name);
                target.new_timers_rank = order.and_then(|order| order.new_timers_rank());
                let order = order.filter(|_| !self.output.exactly_once);
                target.held = order.map(|order| (order.rank(), RefCell::default()));
                target.affected_stores = order.and_then(|order| order.affected_stores()).map(|names| {
                    let affected = (0..).zip(&stores).filter(|(_, store)| names.contains(&store.spec.name));
                    affected.map(|(index, _)| StoreIndex(index)).collect()
                });
            }
        }
        self
    }

    pub(super) fn holds_changes(&self) -> bool {
        self.changelogs.iter().flatten().any(|target| target.held.is_some())
    }

    pub(super) fn held_bytes(&self) -> usize {
        let held = self
            .changelogs
            .iter()
            .flatten()
            .filter_map(|target| target.held.as_ref());
        held.map(|(_, held)| held.borrow().memory_bytes).sum()
    }

    /// Releases the held records of each changelog if `is_ready` returns true for its affected stores.
    pub(super) fn release_changes(&self, is_ready: impl Fn(Option<&[StoreIndex]>) -> bool) -> Result<(), ClusterError> {
        for target in self.changelogs.iter().flatten() {
            if let Some((rank, held)) = &target.held
                && is_ready(target.affected_stores.as_deref())
                && held.borrow().memory_bytes > 0
            {
                let topic = self.output.resolve(&target.resolved, &target.name)?.handle;
                let mut held = held.take();
                let new_timers = target.new_timers_rank.map(|rank| (rank, held.take_until_deleted()));
                for (rank, held) in new_timers.into_iter().chain([(*rank, held)]) {
                    let name = target.name.clone();
                    self.output.released_changes.borrow_mut().push(ReleasedChanges {
                        rank,
                        name,
                        topic,
                        held,
                    });
                }
            }
        }
        Ok(())
    }

    #[cold]
    fn extend_retention(&self, store: StoreIndex, topic: &str, guard: &RetentionGuard) -> Result<(), StateError> {
        let now_ms = self.output.wall_ms.get();
        if guard.may_write {
            return self.log(store, &tombstone_key(now_ms), None, Some(now_ms), None);
        }
        let message = "changelog records are so old that the broker may delete them before a restore needs them; use \
             EventTime::ordered(), or raise retention.ms of the topic for the back-fill";
        repeats::warn(
            &format!("{topic}: {message}"),
            format!("partition {}", self.task.partition),
        );
        Ok(())
    }

    #[inline(always)]
    fn changelog_record<'a>(
        &self,
        (store, target): (StoreIndex, &TargetTopic),
        key: &'a [u8],
        value: Option<&'a [u8]>,
        timestamp: Option<i64>,
        headers: Option<&'a Headers>,
    ) -> Result<ProducerRecord<'a>, StateError> {
        let previously_resolved = target.resolved.get().map(|topic| topic.generation);
        let topic = self.output.resolve(&target.resolved, &target.name);
        let topic = topic.map_err(|e| log_error(&target.name, e))?;
        if previously_resolved != Some(topic.generation) {
            self.output
                .register_changelog(topic, self.task.partition, self.task, store);
        }
        let record = ProducerRecord {
            topic: topic.handle,
            // A changelog has one partition per task, regardless of the key.
            partition: self.task.partition,
            key: Some(key),
            value,
            timestamp,
            headers: headers.filter(|h| !h.is_empty()),
        };
        let checked = self.output.check_content(&target.name, &topic.usual, &record);
        checked.map(|()| record).map_err(|e| log_error(&target.name, e))
    }
}

impl ChangeLogger for TaskCollector {
    fn log(
        &self,
        store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<(), StateError> {
        let Some(Some(target)) = self.changelogs.get(store.0 as usize) else {
            return Ok(());
        };
        if let (Some(guard), Some(timestamp)) = (&target.retention, timestamp)
            && guard.is_due(timestamp, self.output.wall_ms.get())
        {
            self.extend_retention(store, &target.name, guard)?;
        }
        let record = self.changelog_record((store, target), key, value, timestamp, headers)?;
        if let Some((_, held)) = &target.held {
            held.borrow_mut().push(&record);
            return Ok(());
        }
        self.output
            .send(&target.name, &record)
            .map_err(|e| log_error(&target.name, e))
    }

    fn admit(
        &self,
        store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<Admission, StateError> {
        let Some(Some(target)) = self.changelogs.get(store.0 as usize) else {
            return Ok(Admission::Accepted);
        };
        let record = self.changelog_record((store, target), key, value, timestamp, headers)?;
        if record.payload_bytes() <= Admission::UNCHECKED_BYTES {
            return Ok(Admission::Accepted);
        }
        match self.output.check_size_or_probe(&target.name, &record) {
            Ok(false) => Ok(Admission::Accepted),
            Ok(true) => {
                // The record was already sent, to test whether the broker accepts its size. Older held records with
                // the same key would overwrite it, so hold a copy that is sent after them.
                if let Some((_, held)) = &target.held {
                    held.borrow_mut().push(&record);
                }
                Ok(Admission::Logged)
            }
            // A missing partition is not the fault of this update.
            Err(e) if e.class == ErrorClass::Refused && !e.is_unknown_topic() => Ok(Admission::Rejected(e.message)),
            Err(e) => Err(log_error(&target.name, e)),
        }
    }
}

/// Wraps the error for the store. [`Output`] keeps the original, which the thread acts on.
pub(super) fn log_error(topic: &str, error: ClusterError) -> StateError {
    StateError::Changelog(format!("{topic}: {error}"))
}
