//! Copies records from outside Kafka to a topic exactly once, as in KIP-618.
//!
//! Each batch is committed in one transaction with the source's *position*, which says how far it has been read. A new
//! owner of the source first initializes the transactional ID, which fences the previous owner and resolves its
//! transaction. Only then does it read the position. The caller defines the position's content and chooses the owner.

use std::{collections::VecDeque, sync::Arc};

use super::{
    positions::PositionReader,
    retry::{AttemptResult, Failure, pending},
};
use crate::{
    cluster::{
        self, Admin, Cluster, ClusterError, ErrorClass, Isolation, OffsetToCommit,
        internal::{
            GroupIdentity, Producer, ProducerConfig, ProducerRecord, RefusedRecord, Sent, Step, TopicHandle, Waker,
        },
    },
    config::StreamsConfig,
    dsl::{
        engine::RawRecord,
        internal::{HistoryPlan, mutants::is_injected},
        prelude::Headers,
    },
    error::{Error, ErrorKind},
};

/// A serialized record for the topic of a source.
#[derive(Clone)]
pub(crate) struct SourceRecord {
    pub(crate) partition: i32,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) timestamp: i64,
    pub(crate) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl SourceRecord {
    /// Creates a record without headers.
    pub(in crate::runtime) fn new(partition: i32, key: Vec<u8>, value: Option<Vec<u8>>, timestamp: i64) -> Self {
        Self {
            partition,
            key: Some(key),
            value,
            timestamp,
            headers: Vec::new(),
        }
    }

    pub(crate) fn copy_of(partition: i32, record: &RawRecord<'_>) -> Self {
        let (parsed, mut headers) = (Headers::new(), Vec::new());
        record.headers.read_into(&parsed);
        parsed.for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        Self {
            partition,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            timestamp: record.timestamp,
            headers,
        }
    }

    /// Returns the size of the key and the value.
    pub(in crate::runtime) fn payload_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(Vec::len).sum()
    }

    pub(in crate::runtime) fn send(&self, producer: &mut dyn Producer, topic: TopicHandle) -> cluster::Result<Sent> {
        self.lend(topic, |record| producer.send(record))
    }

    pub(in crate::runtime) fn lend<T>(&self, topic: TopicHandle, f: impl FnOnce(&ProducerRecord<'_>) -> T) -> T {
        let headers = Headers::new();
        for (name, value) in &self.headers {
            headers.add(name, value.as_deref());
        }
        f(&ProducerRecord {
            topic,
            partition: self.partition,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            timestamp: Some(self.timestamp),
            headers: Some(&headers).filter(|headers| !headers.is_empty()),
        })
    }
}

/// The transactional producer of the instance that owns a source. If a method fails with `Pending` or `Unfinished`,
/// call it again. After any other failure, the outcome is unknown and another instance may be the owner. Drop the
/// writer then, and call `claim` on a new writer.
pub(in crate::runtime) struct SourceWriter {
    application_id: String,
    source: String,
    topic: String,
    producer: Box<dyn Producer>,
    /// The handles of `topic` and of the positions topic. `None` until the previous owners have been fenced.
    handles: Option<[TopicHandle; 2]>,
    /// The number of records sent in the open transaction, including the position record.
    sent: Option<usize>,
}

impl SourceWriter {
    /// The producer calls `waker` when it has a result.
    pub(in crate::runtime) fn new(
        cluster: &dyn Cluster,
        config: &StreamsConfig,
        source: &str,
        topic: &str,
        waker: Arc<dyn Waker>,
    ) -> AttemptResult<Self> {
        // The transactional ID is unique. It differs from other applications' IDs because no application ID contains
        // `@`, and from the stream threads' IDs because those end with a number.
        let mut id = format!("{}-@{source}-source", config.application_id);
        if is_injected("SourceNotFenced") {
            id = format!("{}-@{}", config.application_id, uuid::Uuid::new_v4());
        }
        let client_id = format!("{}-source-{source}", config.application_id);
        let settings = ProducerConfig::new(&client_id, Some(&id), config.transaction_timeout);
        Ok(Self {
            application_id: config.application_id.clone(),
            source: source.to_owned(),
            topic: topic.to_owned(),
            producer: cluster.producer(&settings, waker)?,
            handles: None,
            sent: None,
        })
    }

    /// Fences the previous owner, then reads `positions` up to that owner's last commit.
    pub(in crate::runtime) fn claim(
        &mut self,
        cluster: &dyn Cluster,
        admin: &mut dyn Admin,
        positions: &mut PositionReader,
    ) -> AttemptResult {
        self.fence(positions)?;
        positions.poll(cluster, admin, Isolation::ReadUncommitted)
    }

    /// Fences the previous owner. This is the first half of `claim`.
    pub(in crate::runtime) fn fence(&mut self, positions: &mut PositionReader) -> AttemptResult {
        if self.handles.is_none() {
            let positions_topic = HistoryPlan::positions_topic(&self.application_id);
            let handles = [
                resolve(self.producer.as_mut(), &self.topic)?,
                resolve(self.producer.as_mut(), &positions_topic)?,
            ];
            if let Step::Pending = self.producer.poll_init_transactions()? {
                return Err(pending("the transaction coordinator does not respond"));
            }
            self.handles = Some(handles);
            positions.cancel();
        }
        Ok(())
    }

    /// Begins a transaction unless one is open, and returns the producer. The next `commit` includes what it sends.
    pub(in crate::runtime) fn transaction(&mut self) -> AttemptResult<&mut dyn Producer> {
        if self.sent.is_none() {
            self.producer.begin_transaction()?;
            self.sent = Some(0);
        }
        Ok(self.producer.as_mut())
    }

    /// After a failure, returns the records that brokers have rejected.
    pub(in crate::runtime) fn into_refused(mut self) -> Vec<RefusedRecord> {
        self.producer.take_refused()
    }

    /// Commits `batch` together with `position`, the source's position after the batch. Repeat a pending call with the
    /// same arguments. `offsets` are committed for the application's group, which must then have no members.
    pub(in crate::runtime) fn commit(
        &mut self,
        batch: &VecDeque<SourceRecord>,
        position: &[u8],
        offsets: &[OffsetToCommit],
    ) -> AttemptResult {
        let Some([topic, positions]) = self.handles else {
            let error = Error::new(ErrorKind::IllegalState, "the source has not been claimed");
            return Err(Failure::Fatal(error));
        };
        self.transaction()?;
        let sent = self.sent.get_or_insert(0);
        while *sent <= batch.len() {
            let outcome = match batch.get(*sent) {
                Some(record) => record.send(self.producer.as_mut(), topic),
                None => {
                    let record = ProducerRecord::new(positions, 0, Some(self.source.as_bytes()), Some(position));
                    self.producer.send(&record)
                }
            };
            if let Sent::Full = outcome.map_err(|error| send_failure(error, &self.topic))? {
                self.producer.serve()?;
                return Err(pending("the brokers accept no more records"));
            }
            *sent += 1;
        }
        let group = GroupIdentity::non_member(&self.application_id);
        match self.producer.poll_commit(offsets, &group)? {
            Step::Pending => Err(pending("a transaction is not acknowledged")),
            Step::Done(()) => {
                self.sent = None;
                Ok(())
            }
        }
    }

    /// Returns whether the writer may begin another transaction after a successful commit.
    pub(in crate::runtime) fn is_reusable(&self) -> bool {
        self.producer.is_settled()
    }
}

/// Returns the handle of a topic. An unknown topic is `Pending`, because metadata takes time to reach all brokers.
pub(in crate::runtime) fn resolve(producer: &mut dyn Producer, name: &str) -> AttemptResult<TopicHandle> {
    let handle = producer.topic(name)?;
    match producer.partition_count(handle) {
        Err(error) if error.is_unknown_topic() => Err(Failure::Pending(error.into())),
        count => count.map(|_| handle).map_err(Failure::from),
    }
}

fn send_failure(error: ClusterError, topic: &str) -> Failure {
    if error.class != ErrorClass::Refused {
        return error.into();
    }
    let message = format!("a record cannot be written to {topic}: {error}");
    Failure::Fatal(Error::new(ErrorKind::Production, message).caused_by(error))
}
