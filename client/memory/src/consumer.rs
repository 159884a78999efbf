//! The consumer: tracks the position of each assigned partition and fetches on demand.
use std::sync::Arc;

use millstream_cluster::{
    ErrorClass, Isolation, Result, StartOffset, TopicId, TopicPartition,
    internal::{
        Consumer, Fetched, Fetching, RecordBatch, Waker,
        codes::{INCONSISTENT_TOPIC_ID, INVALID_REQUEST, LOG_TRUNCATED},
    },
};
use rustc_hash::FxHashMap;

use crate::{dispatch::MemoryCluster, errors::ToError, log::ReadResult, request_kind::RequestKind, topics::Topics};

pub(crate) struct MemoryConsumer {
    cluster: MemoryCluster,
    consumer_id: u64,
    isolation: Isolation,
    waker: Arc<dyn Waker>,
    assigned: FxHashMap<TopicPartition, Position>,
    fetching: Fetching,
}

struct Position {
    next: StartOffset,
    /// The end of the log, if the last read reached it.
    reached_end: Option<i64>,
    /// The last offset returned as `Fetched::End`. Like librdkafka's PARTITION_EOF, each end offset is reported once.
    reported_end: Option<i64>,
    /// Whether no read follows until the next `set_fetching`.
    is_held: bool,
    /// Where the log ended at the last read.
    log_end: Option<i64>,
    high_watermark: Option<i64>,
    first_gap: Option<i64>,
    log_identity: LogIdentity,
}

/// Identifies the log that a position refers to, to detect a recreated topic or a truncation.
#[derive(Default)]
struct LogIdentity {
    topic_id: Option<TopicId>,
    /// The number of truncations of the log at the last read.
    truncations: Option<usize>,
    truncated_at: Option<i64>,
}

impl Position {
    fn new(next: StartOffset) -> Self {
        Self {
            next,
            reached_end: None,
            reported_end: None,
            is_held: false,
            log_end: None,
            high_watermark: None,
            first_gap: None,
            log_identity: LogIdentity::default(),
        }
    }

    /// Returns the end that the last read reached, unless it has been reported.
    fn unreported_end(&self) -> Option<i64> {
        self.reached_end.filter(|end| self.reported_end != Some(*end))
    }

    /// Reads from this position without advancing it. Fails if the topic was recreated or the log was truncated.
    fn read(
        &mut self,
        topics: &Topics,
        key: &TopicPartition,
        max_records: usize,
        isolation: Isolation,
    ) -> Result<ReadResult> {
        let log = topics.log(key)?;
        let from = match self.next {
            StartOffset::At(offset) => offset,
            StartOffset::Earliest => log.start_offset(),
            StartOffset::Latest => log.end_offset(isolation),
        };
        let TopicPartition { topic, partition } = key;
        let (identity, id) = (&mut self.log_identity, topics.id(topic));
        identity.topic_id = identity.topic_id.or(id);
        if identity.topic_id != id {
            let message = format!("topic {topic} was deleted and recreated");
            return Err(INCONSISTENT_TOPIC_ID.error_at(key, message));
        }
        let new_truncations = log
            .truncations()
            .iter()
            .skip(identity.truncations.unwrap_or(usize::MAX));
        identity.truncated_at = new_truncations
            .copied()
            .chain(identity.truncations.map(|_| log.end_offset(Isolation::ReadUncommitted)))
            .min()
            .filter(|end| *end < from && self.next == StartOffset::At(from));
        if let Some(end) = identity.truncated_at {
            let message = format!("{topic}-{partition} was read up to offset {from}, and truncated at {end}");
            return Err(LOG_TRUNCATED.error_at(key, message));
        }
        let read = log.read(from, max_records, isolation).map_err(|mut error| {
            error.message = format!("{topic}-{partition}: {}", error.message);
            error.at(key.clone())
        })?;
        identity.truncations = Some(log.truncations().len());
        self.first_gap = self.first_gap.or(read.first_gap);
        self.high_watermark = Some(log.end_offset(Isolation::ReadUncommitted));
        Ok(read)
    }
}

impl MemoryConsumer {
    pub(crate) fn new(cluster: MemoryCluster, isolation: Isolation, waker: Arc<dyn Waker>) -> Self {
        MemoryConsumer {
            consumer_id: cluster.allocate_client_id(),
            cluster,
            isolation,
            waker,
            assigned: FxHashMap::default(),
            fetching: Fetching::Continuous,
        }
    }
}

impl Consumer for MemoryConsumer {
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        // Registering a waker is local to the process, so it bypasses the network.
        self.cluster.serve(RequestKind::Fetch, |broker, _| {
            broker.watch(self.consumer_id, partition, self.isolation, &self.waker);
        });
        self.assigned.insert(partition.clone(), Position::new(start));
        // The partition may already have records, which a sleeping caller must not miss.
        self.waker.wake();
        Ok(())
    }

    fn unassign(&mut self, partition: &TopicPartition) {
        if self.assigned.remove(partition).is_some() {
            self.cluster.serve(RequestKind::Fetch, |broker, _| {
                broker.unwatch(self.consumer_id, partition)
            });
        }
    }

    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        let Some(position) = self.assigned.get_mut(partition) else {
            let message = format!(
                "{}-{} is not assigned to this consumer",
                partition.topic, partition.partition
            );
            return Err(INVALID_REQUEST.error_at(partition, message));
        };
        let topic_id = position.log_identity.topic_id;
        *position = Position::new(StartOffset::At(offset));
        position.log_identity.topic_id = topic_id;
        self.waker.wake();
        Ok(())
    }

    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        let Some(position) = self.assigned.get_mut(partition) else {
            return Ok(Fetched::Nothing);
        };
        if position.is_held {
            let end = position.unreported_end();
            position.reported_end = position.reached_end;
            return Ok(end.map_or(Fetched::Nothing, |position| Fetched::End { position }));
        }
        let max_records = self
            .cluster
            .network()
            .map_or(max_records, |network| network.fetch_limit(max_records));
        let response = self.cluster.dispatch(RequestKind::Fetch, |broker| {
            let read = position.read(&broker.topics, partition, max_records.max(1), self.isolation)?;
            if read.at_end {
                broker.wake_on_append(self.consumer_id, partition);
            }
            if !read.records.is_empty() {
                broker.topics.require_topic(&partition.topic)?.fetches += 1;
            }
            Ok(read)
        });
        let read = match response {
            // The next call retries a fetch that got no response.
            Err(e) if e.class == ErrorClass::Retry => return Ok(Fetched::Nothing),
            other => other?,
        };
        if let Some(end) = position.unreported_end().filter(|end| *end < read.position)
            && self
                .cluster
                .network()
                .is_some_and(|network| network.fetches_former_end())
        {
            position.reported_end = Some(end);
            // Simulate librdkafka, which can report an earlier end of the log although more records have been appended.
            // The position does not advance, so the next fetch returns those records.
            self.waker.wake();
            return Ok(Fetched::End { position: end });
        }
        position.next = StartOffset::At(read.position);
        position.log_end = Some(read.end);
        position.reached_end = read.at_end.then_some(read.position);
        position.is_held = read.at_end && self.fetching != Fetching::Continuous;
        if !read.records.is_empty() {
            return Ok(Fetched::Records(Box::new(read.records)));
        }
        if read.at_end && position.reported_end != Some(read.position) {
            position.reported_end = Some(read.position);
            return Ok(Fetched::End {
                position: read.position,
            });
        }
        Ok(Fetched::Nothing)
    }

    fn serve(&mut self) -> Result<()> {
        Ok(())
    }

    fn set_fetching(&mut self, mode: Fetching) -> bool {
        let holds = mode == Fetching::Held;
        if holds && self.assigned.values().any(|position| position.reached_end.is_none()) {
            return false;
        }
        if std::mem::replace(&mut self.fetching, mode) != mode {
            (self.assigned.values_mut()).for_each(|position| position.is_held = holds);
            if !holds {
                self.waker.wake();
            }
        }
        true
    }

    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.log_end
    }

    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.high_watermark
    }

    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.cluster.dispatch(RequestKind::Admin, |broker| {
            broker.offsets(partition, Isolation::ReadUncommitted).map(Some)
        })
    }

    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.assigned.get(partition)?.log_identity.topic_id
    }

    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.log_identity.truncated_at
    }

    fn first_gap(&self, partition: &TopicPartition) -> Option<i64> {
        self.assigned.get(partition)?.first_gap
    }

    /// Returns the number of truncations. In this cluster, only a truncation begins a new leader epoch.
    fn leader_epoch(&self, partition: &TopicPartition, _position: i64) -> Option<i32> {
        self.assigned.get(partition)?.log_identity.truncations?.try_into().ok()
    }

    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        if let Some(position) = self.assigned.get_mut(partition) {
            position.log_identity.truncations = leader_epoch.try_into().ok();
        }
    }
}

impl Drop for MemoryConsumer {
    fn drop(&mut self) {
        self.cluster.serve(RequestKind::Fetch, |broker, _| {
            for partition in self.assigned.keys() {
                broker.unwatch(self.consumer_id, partition);
            }
        });
    }
}
