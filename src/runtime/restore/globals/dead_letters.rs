//! Writes the dead letters of the global thread. If a source has its own dead-letter topic, each dead letter is written
//! exactly [once](super::once). Otherwise every instance writes its own copy, without a transaction.
//!
//! If a dead letter cannot be written, the error is logged and the instance keeps running. No data is lost, because the
//! failed record is still in the global topic.

use std::{
    cell::{Cell, RefCell},
    fmt::Display,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use super::{
    GlobalThreadFactory,
    once::{DeadLetter, ExactlyOnceWriter},
};
use crate::{
    cluster::{
        Result, TaskId,
        internal::{ProducerConfig, Step},
    },
    dsl::internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, send_dead_letter},
    metrics::counters::add,
    task::{Output, TaskCollector, order::Stamper},
};

pub(super) struct DeadLetters {
    factory: GlobalThreadFactory,
    /// Created for the first dead letter, and again after an error.
    producer: RefCell<Option<(Rc<Output>, TaskCollector)>>,
    once: RefCell<ExactlyOnceWriter>,
    /// True while `fall_back` runs, so that `send` does not queue the dead letters for a transaction again.
    falls_back: Cell<bool>,
}

impl DeadLetters {
    pub(super) fn new(factory: GlobalThreadFactory) -> Self {
        Self {
            factory,
            producer: RefCell::default(),
            once: RefCell::default(),
            falls_back: Cell::new(false),
        }
    }

    /// Sends the pending dead letters without a transaction, because duplicates are better than a loss.
    fn fall_back(&self, error: &dyn Display) {
        tracing::warn!(
            %error,
            "could not write the dead letters of a global table in a transaction, so each instance may write a copy; check \
             the ACLs of the group and the transactional ID {}-global-dead-letters",
            self.factory.blueprint.config.application_id
        );
        self.falls_back.set(true);
        let letters = std::mem::take(&mut self.once.borrow_mut().letters);
        for letter in letters {
            send_dead_letter(self, letter.record()).unwrap_or_else(|error| warn(&error));
        }
        self.falls_back.set(false);
    }

    /// Returns whether the dead letter is written exactly once. This requires its source's own dead-letter topic.
    fn is_written_once(&self, letter: &DeadLetter) -> bool {
        let topics = self.factory.blueprint.topology.plan().dead_letter_topics();
        !self.falls_back.get() && topics.iter().any(|(_, source)| **source == *letter.source_topic())
    }

    /// Continues writing the pending dead letters. Returns true once no dead letter is in flight.
    pub(super) fn poll_flush(&self, now: Duration) -> bool {
        let polled = self.once.borrow_mut().poll(&self.factory, now);
        match polled {
            Ok(Step::Done(())) => {}
            Ok(Step::Pending) => return false,
            Err(error) => self.fall_back(&error),
        }
        let mut producer = self.producer.borrow_mut();
        match producer.as_ref().map(|(output, _)| output.poll_flush()) {
            Some(Ok(Step::Pending)) => return false,
            Some(Err(error)) => {
                warn(&error);
                *producer = None;
            }
            _ => {}
        }
        true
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

fn warn(error: &dyn Display) {
    tracing::warn!(%error, "could not write the dead letter of a global table; check that the topic exists and is writable");
}

impl Collector for DeadLetters {
    fn send(&self, record: OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        let SinkTopic::Dynamic(topic) = record.topic else {
            return Err(no_output());
        };
        if let Some(letter) = DeadLetter::from_record(topic, &record).filter(|letter| self.is_written_once(letter)) {
            self.once.borrow_mut().letters.push(letter);
            return Ok(());
        }
        let connected = self.producer.take().map_or_else(|| connect(&self.factory, None), Ok);
        let Ok((output, collector)) = connected.inspect_err(|error| warn(error)) else {
            return Ok(());
        };
        if collector
            .partition_count(record.topic)
            .inspect_err(|error| warn(error))
            .is_err()
        {
            return Ok(());
        }
        let sent = collector.send(record);
        if let Some(error) = output.error() {
            warn(&error);
            return Ok(());
        }
        self.producer.replace(Some((output, collector)));
        // If the dead letter is rejected, the caller truncates it and sends it again.
        sent.inspect(|()| add(&self.factory.blueprint.metrics.dead_letters, 1))
    }

    fn partition_count(&self, _: SinkTopic<'_>) -> std::result::Result<i32, CollectorError> {
        Err(no_output())
    }
}

fn no_output() -> CollectorError {
    CollectorError("the processor of a global store has no output".into())
}
