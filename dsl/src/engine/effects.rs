//! Adds a header to each dead letter that says whether its source record can be replayed without repeating an effect.
//!
//! A record has an *effect* when it reaches a store, a sink or a `for_each`. A record that fails in one branch may
//! still have an effect in a later branch. Its dead letters are therefore sent only after the sub-topology has run.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, internal::SourceRecord};

use super::{Collector, OutgoingRecord, ProcessError, ProcessErrorKind, ProcessResult, SinkTopic, dead_letter};

pub(super) struct DeadLetter {
    pub(super) topic: Arc<str>,
    pub(super) node: Arc<str>,
    pub(super) source: Option<Rc<SourceRecord>>,
    /// False if the input record is unknown. For example, `source` has only the key of a timer or a final window.
    pub(super) is_source_record: bool,
    pub(super) timestamp: i64,
    pub(super) headers: Headers,
}

impl DeadLetter {
    fn send_as(self, verdict: &str, collector: &dyn Collector) -> ProcessResult {
        self.headers.add(dead_letter::headers::REPLAY, Some(verdict.as_bytes()));
        self.send(collector)
    }

    fn send(self, collector: &dyn Collector) -> ProcessResult {
        let source = self.source.unwrap_or_default();
        let letter = OutgoingRecord {
            topic: SinkTopic::Dynamic(&self.topic),
            partition: None,
            partition_key: None,
            key: source.key.as_deref(),
            value: source.value.as_deref(),
            timestamp: self.timestamp,
            progress: Default::default(),
            headers: &self.headers,
        };
        dead_letter::send(collector, letter)
            .map_err(|e| ProcessError::caused(ProcessErrorKind::Production, &self.node, e))
    }
}

/// Tracks whether the current source record has reached a store, a sink or a `for_each`.
#[derive(Default)]
pub(crate) struct Effects {
    pub(super) enabled: Cell<bool>,
    /// False in a punctuation, and for updates that leave a cache or a buffer.
    pub(super) in_source_record: Cell<bool>,
    has_effects: Cell<bool>,
    /// Set when an operator drops a record as late. Some only count it as late, and forward it.
    pub(super) has_dropped_late: Cell<bool>,
    pending_dead_letters: RefCell<Vec<DeadLetter>>,
}

impl Effects {
    #[inline]
    pub(crate) fn record_effect(&self) {
        self.has_effects.set(true);
    }

    /// Adds a header to the dead letters that `work` causes for the current source record.
    pub(crate) fn marking_dead_letters<T>(&self, name: &str, value: &[u8], work: impl FnOnce() -> T) -> T {
        let earlier = self.pending_dead_letters.borrow().len();
        let result = work();
        for letter in self.pending_dead_letters.borrow().iter().skip(earlier) {
            letter.headers.add(name, Some(value));
        }
        result
    }

    /// Runs `work` without attributing its effects to the current source record.
    pub(crate) fn without_tracking<T>(&self, work: impl FnOnce() -> T) -> T {
        let has_effects = self.has_effects.get();
        let result = work();
        self.has_effects.set(has_effects);
        result
    }

    /// Processes one source record, then writes its dead letters.
    #[inline]
    pub(super) fn track(&self, collector: &dyn Collector, process: impl FnOnce() -> ProcessResult) -> ProcessResult {
        if !self.enabled.get() {
            return process();
        }
        self.has_effects.set(false);
        self.in_source_record.set(true);
        let result = process();
        self.in_source_record.set(false);
        if self.pending_dead_letters.borrow().is_empty() {
            return result;
        }
        self.write_dead_letters(collector, result)
    }

    #[cold]
    fn write_dead_letters(&self, collector: &dyn Collector, result: ProcessResult) -> ProcessResult {
        let verdict = match result {
            Err(_) => "task-failed",
            Ok(()) if self.has_effects.get() => "had-effects",
            Ok(()) => "safe",
        };
        let sent = self
            .pending_dead_letters
            .take()
            .into_iter()
            .try_for_each(|letter| letter.send_as(verdict, collector));
        result.and(sent)
    }

    /// Writes the dead letter as soon as the effects of its record are known.
    pub(super) fn submit(&self, collector: &dyn Collector, letter: DeadLetter) -> ProcessResult {
        if !self.enabled.get() {
            letter.send(collector)
        } else if self.in_source_record.get() {
            self.pending_dead_letters.borrow_mut().push(letter);
            Ok(())
        } else if letter.is_source_record {
            // The record comes from a cache or a buffer, so it has already had an effect: it was written to a store.
            letter.send_as("had-effects", collector)
        } else {
            letter.send_as("no-source-record", collector)
        }
    }
}
