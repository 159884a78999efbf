//! The only output of the global thread: dead letters, written without a transaction.
//!
//! A dead letter that cannot be written is logged and does not stop the instance, because its record stays in the
//! global topic.

use std::{cell::RefCell, fmt::Display, rc::Rc, sync::Arc, time::Duration};

use super::GlobalMaker;
use crate::{
    cluster::{ProducerConfig, Result, Step, TaskId},
    dsl::engine::{Collector, CollectorError, OutgoingRecord, SinkTopic},
    metrics::counters::add,
    task::{Output, SizeLimits, TaskCollector, order::Stamper},
};

pub(super) struct DeadLetters {
    maker: GlobalMaker,
    /// Created for the first dead letter, and again after an error.
    producer: RefCell<Option<(Rc<Output>, TaskCollector)>>,
}

impl DeadLetters {
    pub(super) fn new(maker: GlobalMaker) -> Self {
        Self {
            maker,
            producer: RefCell::default(),
        }
    }

    fn connect(&self) -> Result<(Rc<Output>, TaskCollector)> {
        let b = &self.maker.b;
        let config = ProducerConfig {
            client_id: format!("{}-producer", self.maker.client_id),
            transactional_id: None,
            transaction_timeout: b.config.transaction_timeout,
        };
        let (cluster, waker, stop) = (b.cluster.clone(), self.maker.waker.clone(), b.stop.clone());
        let producer = Box::new(move || cluster.producer(&config, Arc::clone(&waker)));
        let wait = Box::new(move || {
            std::thread::sleep(Duration::from_millis(1));
            !stop.kill()
        });
        let limits = SizeLimits::new(Box::new(|_| None), b.config.handlers.dead_letter_topic.clone());
        let output = Rc::new(Output::new(producer, false, wait, limits)?);
        let task = TaskId {
            subtopology: 0,
            partition: 0,
        };
        let collector = TaskCollector::new(output.clone(), task, Vec::new(), Vec::new(), Stamper::default());
        Ok((output, collector))
    }

    /// Returns whether no dead letter is in flight.
    pub(super) fn poll_flush(&self) -> bool {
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

fn warn(error: &dyn Display) {
    tracing::warn!(%error, "could not write the dead letter of a global table; check that the topic exists and is writable");
}

impl Collector for DeadLetters {
    fn send(&self, record: OutgoingRecord<'_>) -> std::result::Result<(), CollectorError> {
        let SinkTopic::Dynamic(_) = record.topic else {
            return Err(no_output());
        };
        let connected = self.producer.take().map_or_else(|| self.connect(), Ok);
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
        // The caller truncates a dead letter that is rejected.
        sent.inspect(|()| add(&self.maker.b.metrics.dead_letters, 1))
    }

    fn partition_count(&self, _: SinkTopic<'_>) -> std::result::Result<i32, CollectorError> {
        Err(no_output())
    }
}

fn no_output() -> CollectorError {
    CollectorError("the processor of a global store has no output".into())
}
