//! Applies the rules of a topic to a record, and handles the rejections that they have not foreseen.

use std::{sync::Arc, time::Duration};

use super::Output;
use crate::{
    cluster::{
        ClusterError, ErrorClass, Result,
        internal::{
            Producer, ProducerRecord,
            codes::{INVALID_TIMESTAMP, TOPIC_AUTHORIZATION_FAILED},
        },
    },
    state::internal::Admission,
    task::output::{
        known_rules::{KnownRules, Usual},
        rejections::Verdict,
    },
};

impl Output {
    /// Runs `f`, and invalidates the resolved topics if it has changed a rule.
    pub(super) fn with_rules<T>(
        &self,
        f: impl FnOnce(&mut KnownRules, i64, &mut dyn Producer) -> Result<T>,
    ) -> Result<T> {
        let rules = &mut *self.rules.borrow_mut();
        rules.expire(self.wall_ms.get());
        let result = self.with_producer(|producer| f(rules, self.wall_ms.get(), producer));
        if rules.take_change() {
            self.generation.update(|generation| generation.wrapping_add(1));
        }
        result
    }

    /// Like [`send`](Self::send), for a record that has not been checked yet.
    #[inline]
    pub(in crate::task::output) fn check_and_send(
        &self,
        topic: &Arc<str>,
        usual: &Usual,
        record: &ProducerRecord<'_>,
    ) -> Result<()> {
        self.check_content(topic, usual, record)?;
        if record.payload_bytes() > usual.max_bytes && self.check_size_or_probe(topic, record)? {
            return Ok(());
        }
        self.send(topic, record)
    }

    /// Fails with `Refused` if the topic rejects the record's key or timestamp. Sends nothing.
    #[inline]
    pub(in crate::task::output) fn check_content(
        &self,
        topic: &Arc<str>,
        usual: &Usual,
        record: &ProducerRecord<'_>,
    ) -> Result<()> {
        match usual.has_content_of(record, self.wall_ms.get()) {
            true => Ok(()),
            false => self.check_unusual_content(topic, record),
        }
    }

    #[cold]
    fn check_unusual_content(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Result<()> {
        // A remembered record must recur to be forgotten, even if a rule covers it too.
        self.check_remembered(topic, record)?;
        let checked = self.with_rules(|rules, now_ms, producer| rules.check_content(topic, now_ms, record, producer));
        checked.inspect_err(|error| {
            self.rejections.clear_suspect(topic, record);
            self.has_refused_timestamp.set(error.code == INVALID_TIMESTAMP);
        })
    }

    fn check_remembered(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Result<()> {
        match (!self.rejections.is_empty()).then(|| self.rejections.look_up(topic, record)) {
            Some(Verdict::Refused(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Fails if retention can delete the results of a task at once. The error is not of class `Refused`, so no handler skips it.
    #[cold]
    pub(in crate::task::output) fn check_retention(&self, topic: &Arc<str>, time: i64) -> Result<()> {
        match self.with_rules(|rules, now_ms, producer| rules.check_retention(topic, now_ms, time, producer)) {
            Err(error) if error.class != ErrorClass::Fatal => self.track_error(Err(error)),
            checked => checked,
        }
    }

    /// See [`KnownRules::add_copies`].
    pub(in crate::task::output) fn add_copies(&self, topic: Arc<str>, original: Option<Arc<str>>) {
        self.rules.borrow_mut().add_copies(topic, original);
    }

    /// Fails with `Refused` if the record is known to be too large. Sends nothing.
    pub(in crate::task::output) fn check_size(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Result<()> {
        if record.payload_bytes() > Admission::UNCHECKED_BYTES {
            self.with_rules(|rules, now_ms, producer| rules.check_size(topic, now_ms, record, producer))?;
        }
        Ok(())
    }

    /// Fails with `Refused` if the record is too large. Returns true if the record was sent as a *probe*: alone, to
    /// test whether the broker accepts its size. The caller must then not send it again.
    pub(in crate::task::output) fn check_size_or_probe(
        &self,
        topic: &Arc<str>,
        record: &ProducerRecord<'_>,
    ) -> Result<bool> {
        self.check_remembered(topic, record)?;
        let size = self.with_rules(|rules, now_ms, producer| rules.check_size(topic, now_ms, record, producer))?;
        let Some(size) = size else { return Ok(false) };
        self.await_commit()?;
        self.ensure_begun()?;
        self.await_acknowledgements()?;
        self.rules.borrow_mut().begin_probe(size);
        let sent = self.enqueue(record).and_then(|()| self.await_acknowledgements());
        self.rules.borrow_mut().end_probe(topic, sent.is_ok());
        sent.map(|()| true)
    }

    /// Fails if the record was rejected before. Returns whether it was in a rejected batch, and has now been sent alone.
    #[cold]
    pub(super) fn send_if_suspect(&self, topic: &Arc<str>, record: &ProducerRecord<'_>) -> Result<bool> {
        if let Some(error) = self.error() {
            return Err(error);
        }
        match self.rejections.look_up(topic, record) {
            Verdict::NotRejected => Ok(false),
            Verdict::Refused(error) => Err(error),
            Verdict::Suspect => {
                self.await_commit()?;
                self.ensure_begun()?;
                self.await_acknowledgements()?;
                self.enqueue(record)?;
                self.await_acknowledgements()?;
                self.rejections.clear_suspect(topic, record);
                Ok(true)
            }
        }
    }

    /// Gives an error the class `AbortTransaction` if records have caused it, and a retry will pass them to their handler.
    pub(super) fn classify_rejection(&self, error: &mut ClusterError) {
        let rejected = self.with_producer(|p| Ok(p.take_refused())).unwrap_or_default();
        let can_retry = if rejected.is_empty() {
            let topic = error.partition.as_ref().map(|partition| &partition.topic);
            let denied = topic.filter(|topic| {
                error.code == TOPIC_AUTHORIZATION_FAILED && self.chosen_topics.borrow().contains(*topic)
            });
            if !denied.is_some_and(|topic| self.rules.borrow_mut().deny(topic, error)) {
                return;
            }
            true
        } else {
            self.invalid_timestamp.set(error.code == INVALID_TIMESTAMP);
            let is_explained = self.with_rules(|rules, now_ms, p| Ok(rules.learn((error, &rejected), now_ms, p)));
            is_explained.unwrap_or(false) || self.rejections.remember(rejected)
        };
        if can_retry {
            tracing::warn!(%error, "records were rejected; reprocessing their input to call the production handler");
            self.is_abort_by_rejection.set(true);
            error.class = ErrorClass::AbortTransaction;
        } else {
            error.message += "; no setting of the topic explains this, and the rejected output differs each time that its \
                              input is processed, so the production handler cannot skip it: correct or filter out such records";
            error.class = ErrorClass::Fatal;
        }
    }

    /// Returns whether a record was refused for its timestamp since the last commit.
    pub fn has_rejected_timestamp(&self) -> bool {
        self.has_refused_timestamp.get() || (self.invalid_timestamp.get() && self.rejections.has_refused())
    }

    /// Returns whether a rejection has caused the last abort. `rejections.rs` limits the number of such aborts.
    pub fn take_rejection_abort(&self) -> bool {
        self.is_abort_by_rejection.take()
    }

    /// Call this after each successful commit.
    pub fn committed(&self, now: Duration, are_all_tasks_running: bool) {
        self.has_refused_timestamp.set(false);
        self.rejections.committed(now, are_all_tasks_running);
        let rules = &mut *self.rules.borrow_mut();
        rules.committed((now, self.wall_ms.get()), are_all_tasks_running);
        if rules.take_change() {
            self.generation.update(|generation| generation.wrapping_add(1));
        }
    }
}
