//! Writes replayed records and the replay progress in one transaction.
//!
//! After any failure, a letter is either both written and recorded, or neither.
use std::{thread, time::Duration};

use millstream::{
    cluster::{Cluster, ErrorClass, OffsetToCommit},
    internal::cluster::{GroupIdentity, Producer, ProducerConfig, ProducerRecord, Sent, Step},
    partition_of,
};

use super::letter::{Letter, Source};
use crate::{
    admin::CLIENT_ID,
    failure::{Exit, Failure, Result},
    waker::ThreadWaker,
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest sleep between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Writer<'a> {
    cluster: &'a dyn Cluster,
    /// The transactional ID and group ID.
    id: &'a str,
    producer: Box<dyn Producer>,
    in_transaction: bool,
}

impl<'a> Writer<'a> {
    /// Fences other producers with this ID, so that the committed offsets reflect all earlier replays.
    pub(super) fn open(cluster: &'a dyn Cluster, id: &'a str) -> Result<Self> {
        Ok(Self {
            cluster,
            id,
            producer: init_producer(cluster, id)?,
            in_transaction: false,
        })
    }

    /// Writes the record to its original partition, if that still exists. Returns `false` if the broker rejects it.
    pub(super) fn send(&mut self, letter: &Letter, source: &Source, partitions: i32) -> Result<bool> {
        if !self.in_transaction {
            self.producer.begin_transaction()?;
            self.in_transaction = true;
        }
        let record = ProducerRecord {
            topic: self.producer.topic(&source.topic)?,
            partition: match &letter.key {
                _ if (0..partitions).contains(&source.partition) => source.partition,
                Some(key) => partition_of(key, partitions),
                None => 0,
            },
            key: letter.key.as_deref(),
            value: letter.value.as_deref(),
            timestamp: Some(letter.timestamp),
            headers: Some(&letter.headers).filter(|headers| !headers.is_empty()),
        };
        let start = self.cluster.throttling().stopwatch();
        loop {
            match self.producer.send(&record) {
                Ok(Sent::Queued) => return Ok(true),
                Ok(Sent::Full) if start.elapsed() > TIMEOUT => return Err(timed_out()),
                Ok(Sent::Full) => {
                    self.producer.serve()?;
                    thread::park_timeout(POLL_INTERVAL);
                }
                Err(error) if error.class == ErrorClass::Refused => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Commits the records sent so far together with the progress.
    pub(super) fn commit(&mut self, progress: &[OffsetToCommit]) -> Result {
        if !self.in_transaction {
            return Ok(());
        }
        let group = GroupIdentity::non_member(self.id);
        let producer = &mut self.producer;
        poll_until_ready(self.cluster, || producer.poll_commit(progress, &group))?;
        self.in_transaction = false;
        if !self.producer.is_settled() {
            self.replace_producer()?;
        }
        Ok(())
    }

    /// Aborts after an error, so that consumers need not wait for the transaction timeout.
    pub(super) fn abort(mut self) {
        if self.in_transaction {
            // If this fails too, the broker aborts the transaction after a minute.
            let _ = self.replace_producer();
        }
    }

    /// Creates a new producer. Its `InitProducerId` request completes or aborts the old producer's transaction.
    fn replace_producer(&mut self) -> Result {
        self.producer = init_producer(self.cluster, self.id)?;
        Ok(())
    }
}

fn init_producer(cluster: &dyn Cluster, id: &str) -> Result<Box<dyn Producer>> {
    let config = ProducerConfig::new(CLIENT_ID, Some(id), Duration::from_secs(60));
    let mut producer = cluster.producer(&config, ThreadWaker::for_current_thread())?;
    poll_until_ready(cluster, || producer.poll_init_transactions())?;
    Ok(producer)
}

fn poll_until_ready(cluster: &dyn Cluster, mut step: impl FnMut() -> millstream::cluster::Result<Step<()>>) -> Result {
    let start = cluster.throttling().stopwatch();
    while let Step::Pending = step()? {
        if start.elapsed() > TIMEOUT {
            return Err(timed_out());
        }
        thread::park_timeout(POLL_INTERVAL);
    }
    Ok(())
}

fn timed_out() -> Failure {
    let message = format!("the cluster has not responded for {TIMEOUT:?}; try again");
    Failure::new(Exit::Unreachable, message)
}
