//! Writes the dead letters of the global thread. If a source has its own dead-letter topic, each dead letter is written
//! exactly [once](super::once). Otherwise every instance writes its own copy, without a transaction.
//!
//! If a dead letter still cannot be written after some retries, the instance stops. Its stores have not committed the failed
//! record then, so the next start writes the letter.

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use super::{
    GlobalThreadFactory,
    once::{BACKOFF, DeadLetter, ExactlyOnceWriter, MAX_ATTEMPTS, retriable_error},
};
use crate::{
    cluster::{
        Result, TaskId,
        internal::{ProducerConfig, Step},
    },
    dsl::internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, send_dead_letter},
    error::{self, Error, ErrorKind},
    metrics::counters::add,
    task::{Output, TaskCollector, order::Stamper},
};

pub(super) struct DeadLetters {
    factory: GlobalThreadFactory,
    once: RefCell<ExactlyOnceWriter>,
    copies: RefCell<CopyWriter>,
}

impl DeadLetters {
    pub(super) fn new(factory: GlobalThreadFactory) -> Self {
        Self {
            factory,
            once: RefCell::default(),
            copies: RefCell::default(),
        }
    }

    /// Continues writing the pending dead letters. Returns true once all are written.
    pub(super) fn poll_flush(&self, now: Duration) -> error::Result<bool> {
        let (mut once, mut copies) = (self.once.borrow_mut(), self.copies.borrow_mut());
        match once.poll(&self.factory, now) {
            Ok(Step::Done(())) => {}
            Ok(Step::Pending) => return Ok(false),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "could not write the dead letters of a global table in a transaction, so each instance may write a copy; \
                     check the ACLs of the group and the transactional ID {}-global-dead-letters",
                    self.factory.blueprint.config.application_id
                );
                // Duplicates are better than a loss.
                copies.letters.append(&mut once.letters);
            }
        }
        copies.poll(&self.factory, now)
    }
}

/// Writes this instance's own copies of dead letters.
#[derive(Default)]
struct CopyWriter {
    letters: Vec<DeadLetter>,
    /// Created for the first dead letter, and again after an error.
    producer: Option<(Rc<Output>, TaskCollector)>,
    /// How many of `letters` that producer has been given.
    sent: usize,
    failures: u32,
    retry_at: Duration,
}

impl CopyWriter {
    fn poll(&mut self, factory: &GlobalThreadFactory, now: Duration) -> error::Result<bool> {
        if self.letters.is_empty() || now < self.retry_at {
            return Ok(self.letters.is_empty());
        }
        match self.step(factory) {
            Ok(Step::Pending) => Ok(false),
            Ok(Step::Done(())) => {
                add(&factory.blueprint.metrics.dead_letters, self.letters.len() as u64);
                (self.letters, self.sent, self.failures) = (Vec::new(), 0, 0);
                Ok(true)
            }
            Err(error) if self.failures + 1 < MAX_ATTEMPTS => {
                tracing::debug!(%error, "could not write the dead letters of a global table; retrying");
                (self.producer, self.sent, self.failures) = (None, 0, self.failures + 1);
                self.retry_at = now + BACKOFF * self.failures;
                Ok(false)
            }
            Err(error) => {
                let message = format!("could not write the dead letter of a global table: {error}");
                let error = Error::new(ErrorKind::Production, message).caused_by(error);
                let error = self
                    .letters
                    .iter()
                    .take(1)
                    .fold(error, |error, letter| letter.locate(error));
                Err(error.advised("check that the dead-letter topic exists and is writable, then start again"))
            }
        }
    }

    fn step(&mut self, factory: &GlobalThreadFactory) -> Result<Step<()>> {
        let (output, collector) = match &mut self.producer {
            Some(producer) => producer,
            none => none.insert(connect(factory, None)?),
        };
        for letter in self.letters.iter().skip(self.sent) {
            send_dead_letter(collector, letter.record()).map_err(|error| retriable_error(&error.to_string()))?;
        }
        self.sent = self.letters.len();
        output.poll_flush()
    }
}

pub(super) fn connect(
    factory: &GlobalThreadFactory,
    transactional_id: Option<&str>,
) -> Result<(Rc<Output>, TaskCollector)> {
    let (b, is_transactional) = (&factory.blueprint, transactional_id.is_some());
    let client_id = format!("{}-producer", factory.client_id);
    let config = ProducerConfig::new(&client_id, transactional_id, b.config.transaction_timeout);
    let (cluster, waker, stop) = (b.cluster.clone(), factory.waker.clone(), b.stop.clone());
    let producer = Box::new(move || cluster.producer(&config, Arc::clone(&waker)));
    let wait = Box::new(move || {
        std::thread::sleep(Duration::from_millis(1));
        !stop.is_kill_requested()
    });
    let rules = b.known_rules(&factory.client_id);
    let output = Rc::new(b.with_dead_letter_topics(Output::new(producer, is_transactional, wait, rules)?));
    let task = TaskId::new(0, 0);
    let collector = TaskCollector::new(output.clone(), task, Vec::new(), Vec::new(), Stamper::default());
    Ok((output, collector))
}

impl Collector for DeadLetters {
    fn send(&self, record: OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        let SinkTopic::Dynamic(topic) = record.topic else {
            return Err(no_output());
        };
        let letter = DeadLetter::from_record(topic, &record);
        let topics = self.factory.blueprint.topology.plan().dead_letter_topics();
        match topics.iter().any(|(_, source)| **source == *letter.source_topic()) {
            true => self.once.borrow_mut().letters.push(letter),
            false => self.copies.borrow_mut().letters.push(letter),
        }
        Ok(())
    }

    fn partition_count(&self, _: SinkTopic<'_>) -> std::result::Result<i32, CollectorError> {
        Err(no_output())
    }
}

fn no_output() -> CollectorError {
    CollectorError("the processor of a global store has no output".into())
}
