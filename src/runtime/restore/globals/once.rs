//! Writes exactly one dead letter per failed record of a global table, although every instance reads that record.
//!
//! All instances use the same transactional ID. A transaction writes the dead letters and commits the failed records'
//! offsets to a dedicated group. A writer first fences the others, then reads the offsets and skips what is written.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use super::{GlobalThreadFactory, dead_letters::connect};
use crate::{
    cluster::{
        ClusterError, ErrorClass, OffsetToCommit, Result, TopicPartition,
        internal::{GroupClient, GroupIdentity, GroupRequest, GroupResponse, RequestId, Step},
    },
    dsl::internal::{IntoOrdered, OutgoingRecord, SinkTopic, send_dead_letter},
    error::Error,
    metrics::counters::add,
    state::Headers,
    task::{Output, TaskCollector},
};

pub(super) const MAX_ATTEMPTS: u32 = 6;
/// The backoff per failure so far. Waiting lets the instance that fenced this writer finish its transaction.
pub(super) const BACKOFF: Duration = Duration::from_millis(100);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// A dead letter that has not been written yet.
pub(super) struct DeadLetter {
    source: TopicPartition,
    offset: i64,
    topic: String,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp: i64,
    headers: Headers,
}

impl DeadLetter {
    /// Copies a dead letter. Its source topic is empty if the headers do not identify the source record.
    pub(super) fn from_record(topic: &str, record: &OutgoingRecord<'_>) -> Self {
        let header = |name: &str| {
            let value = record.headers.last(&format!("__streams.errors.{name}"))?.value?;
            String::from_utf8(value.to_vec()).ok()
        };
        let place = || {
            let source = TopicPartition::new(header("topic")?, header("partition")?.parse().ok()?);
            Some((source, header("offset")?.parse().ok()?))
        };
        let (source, offset) = place().unwrap_or_else(|| (TopicPartition::new("", -1), -1));
        Self {
            source,
            offset,
            topic: topic.to_owned(),
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            timestamp: record.timestamp,
            headers: record.headers.clone(),
        }
    }

    /// Adds the place of the failed record to an error.
    pub(super) fn locate(&self, error: Error) -> Error {
        (error.at(self.source.topic.clone(), self.source.partition)).offset(self.offset)
    }

    pub(super) fn source_topic(&self) -> &str {
        &self.source.topic
    }

    pub(super) fn record(&self) -> OutgoingRecord<'_> {
        OutgoingRecord {
            topic: SinkTopic::Dynamic(&self.topic),
            partition: None,
            partition_key: None,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            timestamp: self.timestamp,
            progress: Default::default(),
            headers: &self.headers,
        }
    }
}

enum Stage {
    Fencing,
    Reading(RequestId),
    Committing(Vec<OffsetToCommit>),
}

struct Attempt {
    output: Rc<Output>,
    collector: TaskCollector,
    group: Box<dyn GroupClient>,
    stage: Stage,
    ends_at: Duration,
}

#[derive(Default)]
pub(super) struct ExactlyOnceWriter {
    /// The pending dead letters. Do not add any while [`poll`](Self::poll) is returning `Step::Pending`.
    pub(super) letters: Vec<DeadLetter>,
    attempt: Option<Attempt>,
    failures: u32,
    retry_at: Duration,
}

impl ExactlyOnceWriter {
    /// Writes the dead letters. After an error, `letters` still holds every dead letter that may not have been written.
    pub(super) fn poll(&mut self, factory: &GlobalThreadFactory, now: Duration) -> Result<Step<()>> {
        if self.letters.is_empty() {
            return Ok(Step::Done(()));
        }
        if now < self.retry_at {
            return Ok(Step::Pending);
        }
        match self.step(factory, now) {
            Ok(Step::Pending) => Ok(Step::Pending),
            Ok(Step::Done(())) => {
                add(&factory.blueprint.metrics.dead_letters, self.letters.len() as u64);
                *self = Self::default();
                Ok(Step::Done(()))
            }
            Err(error) if self.failures + 1 < MAX_ATTEMPTS => {
                tracing::debug!(%error, "could not commit the dead letters of a global table; retrying");
                (self.attempt, self.failures) = (None, self.failures + 1);
                self.retry_at = now + BACKOFF * self.failures;
                Ok(Step::Pending)
            }
            Err(error) => {
                (self.attempt, self.failures) = (None, 0);
                Err(error)
            }
        }
    }

    fn step(&mut self, factory: &GlobalThreadFactory, now: Duration) -> Result<Step<()>> {
        let id = format!("{}-global-dead-letters", factory.blueprint.config.application_id);
        let attempt = match &mut self.attempt {
            Some(attempt) => attempt,
            none => {
                let (output, collector) = connect(factory, Some(&id))?;
                none.insert(Attempt {
                    output,
                    collector,
                    group: factory
                        .blueprint
                        .cluster
                        .group(&factory.client_id, &id, factory.waker.clone())?,
                    stage: Stage::Fencing,
                    ends_at: now + ATTEMPT_TIMEOUT,
                })
            }
        };
        if now > attempt.ends_at {
            return Err(retriable_error("the brokers did not respond in time"));
        }
        loop {
            attempt.stage = match &attempt.stage {
                Stage::Fencing => match attempt.output.poll_init_transactions()? {
                    Step::Pending => return Ok(Step::Pending),
                    Step::Done(()) => Stage::Reading(attempt.group.send(GroupRequest::FetchOffsets {
                        identity: None,
                        partitions: next_offsets(&self.letters).into_keys().collect(),
                        require_stable: true,
                    })),
                },
                Stage::Reading(request) => {
                    let Some((_, response)) = attempt.group.poll().filter(|(id, _)| id == request) else {
                        return Ok(Step::Pending);
                    };
                    let GroupResponse::FetchOffsets(written) = response? else {
                        return Err(retriable_error("the group coordinator returned no offsets"));
                    };
                    let is_written =
                        |l: &DeadLetter| written.iter().any(|o| o.partition == l.source && l.offset < o.offset);
                    self.letters.retain(|letter| !is_written(letter));
                    if self.letters.is_empty() {
                        return Ok(Step::Done(()));
                    }
                    Stage::Committing(send(&self.letters, &attempt.collector)?)
                }
                Stage::Committing(offsets) => {
                    return attempt.output.poll_commit(offsets, &GroupIdentity::non_member(&id));
                }
            };
        }
    }
}

/// Sends the letters, and returns the offsets to commit with them.
fn send(letters: &[DeadLetter], collector: &TaskCollector) -> Result<Vec<OffsetToCommit>> {
    for letter in letters {
        send_dead_letter(collector, letter.record()).map_err(|error| retriable_error(&error.to_string()))?;
    }
    let offset = |(partition, offset)| OffsetToCommit::new(partition, offset, "");
    Ok(next_offsets(letters).into_iter().map(offset).collect())
}

/// Returns the offset after the last failed record of each partition.
fn next_offsets(letters: &[DeadLetter]) -> BTreeMap<TopicPartition, i64> {
    letters
        .iter()
        .map(|letter| (letter.source.clone(), letter.offset + 1))
        .into_map()
}

pub(super) fn retriable_error(message: &str) -> ClusterError {
    ClusterError::new(ErrorClass::Retry, 0, message)
}
