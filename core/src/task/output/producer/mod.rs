//! Sends the output of all tasks of a thread through the thread's single producer.
//!
//! [`Output`] keeps the state that must outlive a producer: whether a transaction is open, the first fatal error (after
//! which no record is accepted), and the acknowledged changelog positions.

mod checks;
mod overlap;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use rustc_hash::{FxHashMap, FxHashSet};

use super::{KnownCounts, KnownRules, known_rules::Usual, rejections::Rejections};
use crate::{
    cluster::{
        ClusterError, ErrorClass, OffsetToCommit, Result, TaskId,
        internal::{
            GroupIdentity, Producer, ProducerRecord, Sent, Step, TopicHandle, codes::TOPIC_AUTHORIZATION_FAILED,
        },
    },
    state::internal::StoreIndex,
};

/// The maximum number of 1 ms waits for the response to a record that is sent alone.
const MAX_ACK_WAITS: u32 = 120_000;

/// Creates a producer for the thread, always with the same transactional ID.
pub type ProducerFactory = Box<dyn FnMut() -> Result<Box<dyn Producer>>>;

/// A topic handle that is valid for the current producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ResolvedTopic {
    pub(super) generation: u32,
    producer_generation: u32,
    /// The version of [`KnownCounts`] that `partitions` reflects.
    counts_generation: u32,
    pub(super) handle: TopicHandle,
    pub(super) partitions: i32,
    pub(super) usual: Usual,
}

/// The producer of a thread.
pub struct Output {
    producer: RefCell<Option<Box<dyn Producer>>>,
    factory: RefCell<ProducerFactory>,
    /// Waits briefly for space in the producer's buffers. Returns false if the thread is stopping.
    wait_for_room: RefCell<Box<dyn FnMut() -> bool>>,
    pub(super) exactly_once: bool,
    /// Under at-least-once, changelog records that are sent once all other output is acknowledged (`held_changes.rs`).
    pub(super) released_changes: RefCell<Vec<super::held_changes::ReleasedChanges>>,
    next_release_at: Cell<Duration>,
    /// Incremented for each new producer, which invalidates topic handles.
    producer_generation: Cell<u32>,
    /// Incremented for each new producer, and whenever the rules of a topic change.
    generation: Cell<u32>,
    in_transaction: Cell<bool>,
    error: RefCell<Option<ClusterError>>,
    changelogs: RefCell<FxHashMap<(TopicHandle, i32), (TaskId, StoreIndex)>>,
    acknowledged: RefCell<FxHashMap<TaskId, BTreeMap<StoreIndex, i64>>>,
    handles: RefCell<FxHashMap<String, TopicHandle>>,
    /// The highest acknowledged offset of each partition that is not a changelog.
    last_offsets: RefCell<FxHashMap<(TopicHandle, i32), i64>>,
    sent_count: Cell<u64>,
    dead_letter_topics: Vec<Arc<str>>,
    dead_letters: Cell<u64>,
    rejections: Rejections,
    rules: RefCell<KnownRules>,
    /// The topics that records have chosen, unless they are for dead letters.
    pub(super) chosen_topics: RefCell<FxHashSet<Arc<str>>>,
    counts: Arc<KnownCounts>,
    /// Counts the records that this thread wrote to a repartition topic and has not consumed yet. The key is the full
    /// topic name. Only topics whose reading tasks wait for such records have an entry (`input/interleave.rs`).
    pub written: FxHashMap<String, std::rc::Rc<super::Written>>,
    /// The wall clock at the start of the thread's current processing round.
    pub wall_ms: Cell<i64>,
    /// Whether the last records were rejected with `INVALID_TIMESTAMP`.
    invalid_timestamp: Cell<bool>,
    /// Whether a rule has refused a timestamp since the last commit.
    has_refused_timestamp: Cell<bool>,
    /// Whether a rejection has failed the work since the last commit, and a retry can help.
    is_abort_by_rejection: Cell<bool>,
    /// Whether a replaced producer was disrupted, since [`take_disruption`](Self::take_disruption).
    was_disrupted: Cell<bool>,
    overlap: overlap::Overlap,
}

impl Output {
    pub fn new(
        factory: ProducerFactory,
        exactly_once: bool,
        wait_for_room: Box<dyn FnMut() -> bool>,
        rules: KnownRules,
    ) -> Result<Self> {
        let output = Self {
            producer: RefCell::new(None),
            factory: RefCell::new(factory),
            wait_for_room: RefCell::new(wait_for_room),
            exactly_once,
            released_changes: RefCell::default(),
            next_release_at: Cell::default(),
            producer_generation: Cell::new(0),
            in_transaction: Cell::new(false),
            error: RefCell::new(None),
            changelogs: RefCell::default(),
            acknowledged: RefCell::default(),
            handles: RefCell::default(),
            last_offsets: RefCell::default(),
            sent_count: Cell::new(0),
            dead_letter_topics: Vec::new(),
            dead_letters: Cell::new(0),
            rejections: Rejections::default(),
            rules: RefCell::new(rules),
            chosen_topics: RefCell::default(),
            generation: Cell::new(0),
            has_refused_timestamp: Cell::new(false),
            counts: Arc::default(),
            written: FxHashMap::default(),
            wall_ms: Cell::new(0),
            invalid_timestamp: Cell::new(false),
            is_abort_by_rejection: Cell::new(false),
            was_disrupted: Cell::new(false),
            overlap: overlap::Overlap::default(),
        };
        output.renew()?;
        Ok(output)
    }

    /// Shares the partition counts with the thread that refreshes them.
    pub fn sharing(self, counts: Arc<KnownCounts>) -> Self {
        Self { counts, ..self }
    }

    /// Replaces the producer. Acknowledged positions are kept, because a commit with an unknown outcome may turn out to
    /// have succeeded.
    pub fn renew(&self) -> Result<()> {
        self.collect_acknowledged();
        self.overlap.discard_held_output();
        self.rejections.aborted();
        self.was_disrupted.set(self.take_disruption());
        // Drop the old producer first: two incarnations must never coexist.
        *self.producer.borrow_mut() = None;
        self.producer_generation
            .set(self.producer_generation.get().wrapping_add(1));
        self.generation.update(|generation| generation.wrapping_add(1));
        self.in_transaction.set(false);
        self.changelogs.borrow_mut().clear();
        self.handles.take();
        self.last_offsets.take();
        self.released_changes.take();
        *self.error.borrow_mut() = None;
        *self.producer.borrow_mut() = Some((self.factory.borrow_mut())()?);
        Ok(())
    }

    fn with_producer<T>(&self, f: impl FnOnce(&mut dyn Producer) -> Result<T>) -> Result<T> {
        match self.producer.borrow_mut().as_mut() {
            Some(producer) => f(producer.as_mut()),
            None => Err(no_producer()),
        }
    }

    #[inline]
    pub(super) fn resolve(&self, cache: &Cell<Option<ResolvedTopic>>, name: &Arc<str>) -> Result<ResolvedTopic> {
        let current = (self.generation.get(), self.counts.counts_generation());
        match cache.get() {
            Some(resolved) if (resolved.generation, resolved.counts_generation) == current => Ok(resolved),
            _ => self.resolve_uncached(cache, name),
        }
    }

    #[cold]
    fn resolve_uncached(&self, cache: &Cell<Option<ResolvedTopic>>, name: &Arc<str>) -> Result<ResolvedTopic> {
        let (producer_generation, counts_generation) =
            (self.producer_generation.get(), self.counts.counts_generation());
        let (handle, partitions) = match cache.get().filter(|r| r.producer_generation == producer_generation) {
            Some(known) if known.counts_generation == counts_generation => (known.handle, known.partitions),
            Some(known) => (known.handle, self.refreshed_partition_count(name, known)),
            None => self.look_up(name)?,
        };
        self.counts.set_count(name, partitions);
        let resolved = ResolvedTopic {
            usual: self.with_rules(|rules, now_ms, producer| Ok(rules.usual(name, now_ms, producer)))?,
            generation: self.generation.get(),
            producer_generation,
            counts_generation,
            handle,
            partitions,
        };
        cache.set(Some(resolved));
        Ok(resolved)
    }

    /// Returns the handle and the partition count of a topic.
    fn look_up(&self, name: &str) -> Result<(TopicHandle, i32)> {
        let found = self.with_rules(|rules, _, producer| {
            rules.prepare(name, producer)?;
            let handle = producer.topic(name)?;
            Ok((handle, producer.partition_count(handle)?))
        });
        let (handle, partitions) = found.map_err(|error| match error.class {
            // The producer remains usable, and the sink decides what that means for its record.
            _ if is_unwritable(&error) && self.chosen_topics.borrow().contains(name) => {
                error.of_class(ErrorClass::Fatal)
            }
            // A record cannot be suspended in the middle of the topology, so a failed lookup aborts and reprocesses
            // everything since the last commit.
            ErrorClass::Retry | ErrorClass::Unknown => self.record_error(error.of_class(ErrorClass::AbortTransaction)),
            _ => self.record_error(error),
        })?;
        self.handles.borrow_mut().insert(name.to_owned(), handle);
        Ok((handle, partitions))
    }

    /// Refreshes the partition count after some topic has grown. On failure, the old count is kept until the next
    /// refresh.
    fn refreshed_partition_count(&self, name: &str, known: ResolvedTopic) -> i32 {
        let count = self.with_producer(|p| p.partition_count_now(known.handle));
        count.unwrap_or_else(|error| {
            tracing::debug!(topic = name, %error, "could not fetch the partition count; retrying later");
            known.partitions
        })
    }

    /// Registers a topic partition as the changelog of a store.
    pub(super) fn register_changelog(&self, topic: ResolvedTopic, partition: i32, task: TaskId, store: StoreIndex) {
        self.changelogs
            .borrow_mut()
            .insert((topic.handle, partition), (task, store));
    }

    /// Sends a record. An error of class `Refused` affects only this record.
    #[inline(always)]
    pub(super) fn send(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Result<()> {
        if !self.rejections.is_empty() && self.send_if_suspect(topic, record)? {
            return Ok(());
        }
        if self.overlap.is_holding() && self.hold(record)? {
            return Ok(());
        }
        self.ensure_begun()?;
        self.enqueue(record)
    }

    fn poll_producer_flush(&self) -> Result<Step<()>> {
        self.track_error(self.with_producer(|p| p.poll_flush()))
    }

    fn await_acknowledgements(&self) -> Result<()> {
        for _ in 0..MAX_ACK_WAITS {
            if let Step::Done(()) = self.poll_producer_flush()? {
                return Ok(());
            }
            self.wait_briefly()?;
        }
        self.track_error(Err(abort_error(
            "no acknowledgement for a record that was sent individually",
        )))
    }

    fn wait_briefly(&self) -> Result<()> {
        if (self.wait_for_room.borrow_mut())() {
            return Ok(());
        }
        self.track_error(Err(abort_error("the thread stops while it waits for the producer")))
    }

    #[inline(always)]
    fn enqueue(&self, record: &ProducerRecord<'_>) -> Result<()> {
        loop {
            match self.with_producer(|p| p.send(record)) {
                Ok(Sent::Queued) => {
                    self.sent_count.set(self.sent_count.get() + 1);
                    return Ok(());
                }
                Ok(Sent::Full) => self.wait_for_space()?,
                Err(error) => return self.track_error(Err(error)),
            }
        }
    }

    /// Waits for buffer space. It polls delivery reports first, because only that frees space.
    #[cold]
    fn wait_for_space(&self) -> Result<()> {
        self.track_error(self.with_producer(|p| p.serve()))?;
        self.wait_briefly()
    }

    /// Records the first fatal producer error, which is the cause of any later failure.
    fn track_error<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| self.record_error(error))
    }

    #[cold]
    fn record_error(&self, mut error: ClusterError) -> ClusterError {
        if matches!(error.class, ErrorClass::Retry | ErrorClass::Refused) {
            return error;
        }
        self.classify_rejection(&mut error);
        self.error.borrow_mut().get_or_insert_with(|| error.clone());
        error
    }

    /// Returns the error that made the producer unusable, if any.
    pub fn error(&self) -> Option<ClusterError> {
        self.error.borrow().clone()
    }

    #[cold]
    fn begin_transaction(&self) -> Result<()> {
        self.track_error(self.with_producer(|p| p.begin_transaction()))?;
        self.in_transaction.set(true);
        Ok(())
    }

    #[inline]
    pub fn ensure_begun(&self) -> Result<()> {
        if let Some(error) = &*self.error.borrow() {
            return Err(error.clone());
        }
        if self.exactly_once && !self.in_transaction.get() {
            self.begin_transaction()?;
        }
        Ok(())
    }

    pub fn in_transaction(&self) -> bool {
        self.in_transaction.get()
    }

    /// Returns whether there is output that is not yet committed or acknowledged.
    pub fn is_writing(&self) -> bool {
        if self.exactly_once {
            return self.in_transaction();
        }
        !self.released_changes.borrow().is_empty()
            || !matches!(self.with_producer(|p| p.poll_flush()), Ok(Step::Done(())))
    }

    /// Returns whether tasks may add to `released_changes` between commits. It returns true at most every 250 ms,
    /// because sending those records requires a producer flush, and frequent flushes make batches small.
    pub fn accepts_changes(&self, now: Duration) -> bool {
        let is_due = now >= self.next_release_at.get() && self.released_changes.borrow().is_empty();
        if is_due {
            self.next_release_at.set(now + Duration::from_millis(250));
        }
        is_due
    }

    /// Sends the `released_changes` of the most downstream stores, if all earlier records are acknowledged.
    pub fn send_released(&self) -> Result<()> {
        if !self.released_changes.borrow().is_empty() && matches!(self.poll_producer_flush()?, Step::Done(())) {
            super::held_changes::send_next(&self.released_changes, |topic, record| self.send(topic, record))?;
        }
        Ok(())
    }

    /// Polls delivery reports, and fails if a record could not be delivered.
    pub fn serve(&self) -> Result<()> {
        match self.track_error(self.with_producer(|p| p.serve())) {
            Err(e) if e.class == ErrorClass::Retry => Ok(()),
            other => other,
        }
    }

    pub fn poll_init_transactions(&self) -> Result<Step<()>> {
        self.with_producer(|p| p.poll_init_transactions())
    }

    pub fn poll_flush(&self) -> Result<Step<()>> {
        if let Some(error) = self.error() {
            return Err(error);
        }
        let step = self.poll_producer_flush()?;
        if matches!(step, Step::Done(()))
            && !self.exactly_once
            && super::held_changes::send_next(&self.released_changes, |topic, record| self.send(topic, record))?
        {
            return self.poll_flush();
        }
        Ok(step)
    }

    pub fn poll_commit(&self, offsets: &[OffsetToCommit], identity: &GroupIdentity) -> Result<Step<()>> {
        if let Some(commit_result) = self.overlap.take_outcome() {
            return commit_result.map(Step::Done);
        }
        let step = self.track_error(self.with_producer(|p| p.poll_commit(offsets, identity)))?;
        if matches!(step, Step::Done(())) {
            self.in_transaction.set(false);
        }
        Ok(step)
    }

    /// Returns whether the producer may begin another transaction.
    pub fn is_settled(&self) -> bool {
        self.producer.borrow().as_ref().is_none_or(|p| p.is_settled())
    }

    /// Returns whether a transaction stays open when its offsets are rejected for an outdated generation.
    pub fn survives_new_generation(&self) -> bool {
        self.with_producer(|p| Ok(p.survives_new_generation())).unwrap_or(true)
    }

    /// Returns whether a connection has failed, or a leader or coordinator has moved, since the last call.
    pub fn take_disruption(&self) -> bool {
        self.was_disrupted.take() | self.with_producer(|p| Ok(p.take_disruption())).unwrap_or(false)
    }

    pub fn poll_abort(&self) -> Result<Step<()>> {
        let step = self.with_producer(|p| p.poll_abort())?;
        if matches!(step, Step::Done(())) {
            self.in_transaction.set(false);
        }
        Ok(step)
    }

    fn collect_acknowledged(&self) {
        // If the next transaction has already begun (`overlap.rs`), the producer's acknowledgements belong to it.
        // Leave them in the producer until that transaction commits.
        if let Some(producer) = self
            .producer
            .borrow_mut()
            .as_mut()
            .filter(|_| !self.overlap.is_released())
        {
            let changelogs = self.changelogs.borrow();
            let mut positions = self.acknowledged.borrow_mut();
            producer.take_acknowledged(&mut |topic, partition, offset| {
                if let Some((task, store)) = changelogs.get(&(topic, partition)) {
                    let position = positions.entry(*task).or_default().entry(*store).or_insert(0);
                    *position = (*position).max(offset + 1);
                } else {
                    self.last_offsets.borrow_mut().insert((topic, partition), offset);
                }
            });
        }
    }

    /// Takes a task's changelog positions (the next offsets to write) that were acknowledged since the last call.
    pub fn take_positions(&self, task: TaskId) -> Vec<(StoreIndex, i64)> {
        self.collect_acknowledged();
        let positions = self.acknowledged.borrow_mut().remove(&task);
        positions.into_iter().flatten().collect()
    }

    /// Returns the last acknowledged offset in a partition that is not a changelog. `forget_positions` clears it.
    pub fn last_offset(&self, topic: &str, partition: i32) -> Option<i64> {
        let handle = *self.handles.borrow().get(topic)?;
        self.last_offsets.borrow().get(&(handle, partition)).copied()
    }

    /// Discards the positions of aborted writes and closed tasks.
    pub fn forget_positions(&self) {
        self.collect_acknowledged();
        self.acknowledged.borrow_mut().clear();
        self.last_offsets.borrow_mut().clear();
        self.released_changes.take();
    }

    /// Adds a topic whose records are dead letters: they are counted.
    pub fn with_dead_letter_topic(mut self, topic: Option<Arc<str>>) -> Self {
        self.dead_letter_topics.extend(topic);
        self
    }

    pub(super) fn is_for_dead_letters(&self, topic: &str) -> bool {
        self.dead_letter_topics.iter().any(|known| **known == *topic)
    }

    pub(super) fn count_if_dead_letter(&self, topic: &str) {
        if self.is_for_dead_letters(topic) {
            self.dead_letters.set(self.dead_letters.get() + 1);
        }
    }

    /// Returns the number of dead letters since the last call.
    pub fn take_dead_letters(&self) -> u64 {
        self.dead_letters.take()
    }

    /// Returns the number of records passed to the producer.
    pub fn records_sent(&self) -> u64 {
        self.sent_count.get()
    }
}

/// Whether the topic is missing or forbidden.
pub(super) fn is_unwritable(error: &ClusterError) -> bool {
    error.class != ErrorClass::Refused && (error.is_unknown_topic() || error.code == TOPIC_AUTHORIZATION_FAILED)
}

fn abort_error(why: &str) -> ClusterError {
    ClusterError::new(ErrorClass::AbortTransaction, 0, why.to_owned())
}

fn no_producer() -> ClusterError {
    abort_error("the producer could not be created")
}
