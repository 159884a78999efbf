//! The operator graph of one task, and the methods that drive it.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, internal::TaskState};

use super::{
    Clocks, Deadlines, DroppedRecords, Marks, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, SourcePort,
    TaskContext, TopicRef, Upcoming, calls::AsyncOperators, disorder::Disorder, factory::Hooks,
};

/// Index into the sources of the graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SourceIndex(pub u32);

/// A source topic's entry point into the graph, and its full name.
pub(crate) struct SourceEntry {
    pub(crate) port: Rc<dyn SourcePort>,
    pub(crate) topic: Rc<str>,
    pub(crate) global: bool,
    /// Set if an operator depends on the order of the topic's records.
    pub(crate) disorder: Option<Disorder>,
}
impl SourceEntry {
    #[inline]
    fn extract_timestamp(
        &self,
        cx: &TaskContext,
        record: &RawRecord<'_>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>> {
        if let Some(disorder) = &self.disorder {
            disorder.resume(partition_time);
        }
        self.port.extract_timestamp(cx, record, partition_time)
    }
    /// Returns the record with its topic set. The caller supplies the topic only if the source reads several topics.
    fn with_topic<'a>(&'a self, record: &RawRecord<'a>) -> RawRecord<'a> {
        RawRecord {
            topic: record.topic.or(Some(&self.topic)),
            ..*record
        }
    }
}

/// The operators of one task. Not `Send`: it stays on its stream thread.
pub struct TaskGraph {
    pub(crate) context: Rc<TaskContext>,
    pub(crate) source_topics: Vec<TopicRef>,
    pub(crate) sink_topics: Vec<TopicRef>,
    pub(crate) entries: Vec<SourceEntry>,
    pub(crate) _deadlines: super::deadlines::DeadlinesGuard,
    pub(crate) hooks: Hooks,
    pub(crate) backfill: super::backfill::Backfill,
    pub(crate) calls: AsyncOperators,
    pub(crate) last_source: Cell<Option<SourceIndex>>,
    pub(crate) announcements: Rc<super::Announcements>,
    pub(crate) clocks: Rc<Clocks>,
    pub(crate) headers: RefCell<Headers>,
}
millstream_record::opaque_debug!(TaskGraph);

impl TaskGraph {
    /// Returns source topics; a `SourceIndex` points into this list.
    pub fn sources(&self) -> &[TopicRef] {
        &self.source_topics
    }
    /// Returns sink topics; a `SinkIndex` points into this list.
    pub fn sinks(&self) -> &[TopicRef] {
        &self.sink_topics
    }
    /// Returns whether the source feeds a global table.
    pub fn is_global(&self, source: SourceIndex) -> bool {
        self.entries.get(source.0 as usize).is_some_and(|e| e.global)
    }
    #[inline]
    fn entry(&self, source: SourceIndex) -> Result<&SourceEntry, Box<ProcessError>> {
        self.entries
            .get(source.0 as usize)
            .ok_or_else(|| unknown_source_error(source))
    }
    /// Returns the timestamp from the source's extractor. If it is negative, `process` skips the record and counts it
    /// as dropped. `partition_time` is the highest timestamp seen on the partition, or -1.
    pub fn extract_timestamp(
        &self,
        source: SourceIndex,
        record: &RawRecord<'_>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>> {
        let entry = self.entry(source)?;
        let record = entry.with_topic(record);
        let extract = || entry.extract_timestamp(&self.context, &record, partition_time);
        self.context.timer.place.at_record(source, record.offset, extract)
    }
    /// Announces upcoming records to a source's operators, so that stores can prefetch rows. Returns `false` if no
    /// operator uses this hint.
    pub fn expect(&self, source: SourceIndex, next: &[Upcoming<'_>]) -> bool {
        self.announcements.0.update(|count| count + 1);
        self.entry(source).is_ok_and(|entry| entry.port.expect(next))
    }
    /// Returns the key as the source's serde would serialize it, if those bytes can differ from the record's key bytes.
    pub fn reencoded_key(&self, source: SourceIndex, record: &RawRecord<'_>) -> Option<Vec<u8>> {
        let entry = self.entry(source).ok()?;
        entry.port.reencoded_key(&self.context, &entry.with_topic(record))
    }
    /// Returns whether a record can be deserialized, for callers that need to know before it is processed.
    pub(crate) fn can_read(&self, source: SourceIndex, record: &RawRecord<'_>) -> Result<bool, Box<ProcessError>> {
        let entry = self.entry(source)?;
        Ok(entry.port.can_read(&self.context, &entry.with_topic(record)))
    }
    /// Sends one record through the graph, depth first. An error has passed the handlers and stops the task.
    /// `timestamp` is the result of `extract_timestamp`.
    pub fn process(&self, source: SourceIndex, record: RawRecord<'_>, timestamp: i64) -> ProcessResult {
        let entry = self.entry(source)?;
        self.flush_on_source_change(source)?;
        let matched_topic = record.topic.map(Rc::from);
        let enter = || self.enter(entry, matched_topic, &entry.with_topic(&record), timestamp);
        self.context.timer.place.at_record(source, record.offset, enter)
    }
    /// Combines [`extract_timestamp`](Self::extract_timestamp) and [`process`](Self::process), and returns the
    /// timestamp.
    #[inline]
    pub fn process_next<'a>(
        &'a self,
        source: SourceIndex,
        record: &mut RawRecord<'a>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>> {
        let entry = self.entry(source)?;
        self.flush_on_source_change(source)?;
        let matched_topic = record.topic.map(Rc::from);
        record.topic = record.topic.or(Some(&entry.topic));
        self.context.timer.place.at_record(source, record.offset, || {
            let timestamp = entry.extract_timestamp(&self.context, record, partition_time)?;
            self.enter(entry, matched_topic, record, timestamp)?;
            Ok(timestamp)
        })
    }
    #[inline]
    fn enter(
        &self,
        entry: &SourceEntry,
        matched_topic: Option<Rc<str>>,
        record: &RawRecord<'_>,
        timestamp: i64,
    ) -> ProcessResult {
        let topic = matched_topic.as_ref().unwrap_or(&entry.topic);
        self.context.enter_record(topic, record, entry.global);
        // All records reuse one `Headers`. This is safe because processing is never re-entrant: if output loops back to
        // a source, the caller queues it until the current record is done.
        let headers = self.headers.borrow();
        record.headers.read_into(&headers);
        let process = || match self.context.is_replayed(&headers) {
            true => self.process_replayed(entry, record, timestamp, &headers),
            false => entry.port.process(&self.context, record, timestamp, &headers),
        };
        let disorder = entry.disorder.as_ref();
        let behind_ms = disorder.and_then(|disorder| disorder.observe(&self.context, topic, timestamp));
        self.context.effects.track(self.context.collector(), process)?;
        // A deferred record enters again, so it counts only once it has been processed.
        if let Some((disorder, behind_ms)) = disorder.zip(behind_ms) {
            disorder.count(&self.context, record, timestamp, behind_ms);
        }
        Ok(())
    }
    /// Processes a replayed dead letter. Its window may have closed since, and then it must not vanish.
    #[cold]
    fn process_replayed(
        &self,
        entry: &SourceEntry,
        record: &RawRecord<'_>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        let (cx, original) = (&self.context, headers.clone());
        cx.effects.has_dropped_late.set(false);
        entry.port.process(cx, record, timestamp, headers)?;
        if !cx.effects.has_dropped_late.get() {
            return Ok(());
        }
        let message = "the replayed record was dropped as late; before another replay, raise the grace period, the retention or \
                       the TTL that it has missed";
        let error = ProcessError::new(ProcessErrorKind::InvalidTimestamp, &(&*entry.topic).into(), message);
        cx.write_dead_letter(&error, record.timestamp, &original)
    }
    /// Sets the partition of subsequent records. Global stores need this, because one graph reads several partitions.
    pub fn set_partition(&self, partition: i32) {
        self.context.set_task_partition(partition);
    }
    /// Returns the stream time of the task (-1 before the first record); `process` advances it.
    pub fn stream_time(&self) -> i64 {
        self.context.stream_time()
    }
    /// Sets the stream time after a restart, from the partition times in the committed metadata.
    pub fn set_stream_time(&self, timestamp: i64) {
        self.context.advance_stream_time(timestamp);
    }
    /// Runs due stream-time punctuations, and returns whether any ran.
    pub fn punctuate_stream_time(&self) -> Result<bool, Box<ProcessError>> {
        self.context.punctuate_stream_time()
    }
    /// Sets the clock operators see and runs due wall-clock punctuations.
    pub fn advance_wall_clock(&self, now_ms: i64) -> Result<bool, Box<ProcessError>> {
        self.advance_wall_clock_while(now_ms, &mut || true)
    }
    /// Like [`advance_wall_clock`](Self::advance_wall_clock), but stops if `has_time` returns false after a
    /// punctuation. The remaining ones stay due.
    pub fn advance_wall_clock_while(
        &self,
        now_ms: i64,
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        self.context.set_wall_clock(now_ms);
        self.context.punctuate_wall_clock(has_time)
    }
    /// Sets the minimum wall-clock interval, in milliseconds, between emissions of closed windows and unmatched join
    /// results. Default: 1000. Test drivers use 0, which emits each result as soon as it is due.
    pub fn set_emit_interval_ms(&self, interval_ms: i64) {
        self.context.shared.emit_interval_ms.set(interval_ms);
    }
    /// Returns when the next wall-clock punctuation is due.
    pub fn next_wall_clock_punctuation(&self) -> Option<i64> {
        self.context.next_wall_clock_punctuation()
    }
    /// Forwards and logs everything the record caches hold, in topology order. Part of every commit.
    pub fn flush_caches(&self) -> ProcessResult {
        self.hooks.flush.iter().try_for_each(|f| f(&self.context))
    }
    /// Returns whether a processor called `commit()`, and clears the request.
    pub fn take_commit_request(&self) -> bool {
        self.context.take_commit_request()
    }
    /// Returns the named numbers that operators save in the offset metadata. An example is the last emit time of an
    /// aggregation that emits on window close.
    pub fn processor_metadata(&self) -> Vec<(String, i64)> {
        self.hooks
            .metadata
            .iter()
            .map(|m| (m.name.clone(), (m.get)()))
            .collect()
    }
    /// Restores the values that `processor_metadata` returned before a restart.
    pub fn restore_processor_metadata(&self, metadata: &[(String, i64)]) {
        for hook in &self.hooks.metadata {
            if let Some((_, value)) = metadata.iter().find(|(name, _)| *name == hook.name) {
                (hook.set)(*value);
            }
        }
    }
    /// Returns records dropped so far.
    pub fn dropped_records(&self) -> u64 {
        self.context.dropped().total()
    }
    /// Returns records dropped so far, by reason.
    pub fn dropped_by_reason(&self) -> DroppedRecords {
        self.context.dropped()
    }
    /// Calls `f` with the names of each parent and child between which records have passed since the last call, and their number.
    pub fn take_edge_counts(&self, mut f: impl FnMut(&[Arc<str>; 2], u64)) {
        let edges = self.hooks.edges.borrow();
        for (ends, records) in edges.iter().filter(|(_, records)| records.get() > 0) {
            f(ends, records.take());
        }
    }
    /// Returns the stores of the task.
    pub fn state(&self) -> &TaskState {
        self.context.state()
    }
    /// Calls `close` on every user processor, even after a failure, and returns the first error.
    pub fn close(&self) -> ProcessResult {
        self.context.report_drops(i64::MAX);
        let mut result = Ok(());
        for f in &self.hooks.close {
            result = result.and(f(&self.context));
        }
        result
    }
}

impl TaskGraph {
    #[inline]
    pub fn context(&self) -> &TaskContext {
        &self.context
    }
    #[inline]
    pub fn clocks(&self) -> &Clocks {
        &self.clocks
    }
    #[inline]
    pub fn calls(&self) -> &AsyncOperators {
        &self.calls
    }
    #[inline]
    pub fn marks(&self) -> &Marks {
        &self.context.marks
    }
    #[inline]
    pub fn deadlines(&self) -> &Deadlines {
        &self.context.deadlines
    }
    /// Sends what operators have kept for a repartition topic, which a promise must not overtake.
    pub fn before_promise(&self) -> ProcessResult {
        self.hooks.before_promise.iter().try_for_each(|f| f(&self.context))
    }
    /// Whether an emission was interrupted, so that `Clocks::advance_time` has to come before the next record.
    #[inline]
    pub fn is_emitting(&self) -> bool {
        self.context.time.interrupted.get()
    }
}

#[cold]
fn unknown_source_error(source: SourceIndex) -> Box<ProcessError> {
    let message = format!("there is no source {}", source.0);
    ProcessError::new(ProcessErrorKind::Other, &"task".into(), message)
}
