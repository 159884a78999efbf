//! The methods with which the test client `Observer` reads records, end offsets and committed offsets.
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::{Offset, TopicPartitionList};

use super::observer::Observer;
use millstream_test_broker::{Context, HarnessError, Result};

const LIMIT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// The isolation level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// Committed and non-transactional records, up to the last stable offset.
    Committed,
    /// All records, including aborted ones.
    Everything,
}

/// A record that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedRecord {
    /// Partition.
    pub partition: i32,
    /// Offset.
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp_ms: i64,
    /// Key.
    pub key: Option<Vec<u8>>,
    /// Value.
    pub value: Option<Vec<u8>>,
    /// Headers in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl ObservedRecord {
    fn from(message: &BorrowedMessage<'_>) -> Self {
        let headers = message.headers().map(|all| {
            all.iter()
                .map(|h| (h.key.to_owned(), h.value.map(<[u8]>::to_vec)))
                .collect::<Vec<_>>()
        });
        Self {
            partition: message.partition(),
            offset: message.offset(),
            timestamp_ms: message.timestamp().to_millis().unwrap_or(-1),
            key: message.key().map(<[u8]>::to_vec),
            value: message.payload().map(<[u8]>::to_vec),
            headers: headers.unwrap_or_default(),
        }
    }

    /// Returns the key as text, or an empty string if it is null or not UTF-8.
    pub fn key_text(&self) -> &str {
        text(self.key.as_deref())
    }

    /// Returns the value as text, or an empty string if it is null or not UTF-8.
    pub fn value_text(&self) -> &str {
        text(self.value.as_deref())
    }
}

fn text(bytes: Option<&[u8]>) -> &str {
    bytes.and_then(|b| std::str::from_utf8(b).ok()).unwrap_or_default()
}

impl Observer {
    /// Returns all committed records of a topic, ordered by partition and offset.
    pub fn read_committed(&self, topic: &str) -> Result<Vec<ObservedRecord>> {
        self.read_all(topic, View::Committed)
    }

    /// Returns all records that are visible in `view`, up to the current end offsets.
    pub fn read_all(&self, topic: &str, view: View) -> Result<Vec<ObservedRecord>> {
        let mut all = Vec::new();
        self.visit(topic, view, |m| all.push(ObservedRecord::from(m)))?;
        all.sort_by_key(|r| (r.partition, r.offset));
        Ok(all)
    }

    /// Calls `each` for every record, without keeping the records in memory. Returns the consumer's final position in
    /// each partition, which is the offset after the last visible record or transaction marker.
    pub fn visit(&self, topic: &str, view: View, mut each: impl FnMut(&BorrowedMessage<'_>)) -> Result<Vec<i64>> {
        let consumer = self.assigned_consumer(topic, view)?;
        let partitions = usize::try_from(self.partitions(topic)?).unwrap_or(0);
        let mut ended = vec![false; partitions];
        let mut last_progress = Instant::now();
        while ended.contains(&false) {
            match consumer.poll(Duration::from_millis(200)) {
                Some(Ok(message)) => {
                    each(&message);
                    last_progress = Instant::now();
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    if let Some(flag) = usize::try_from(partition).ok().and_then(|p| ended.get_mut(p)) {
                        *flag = true;
                    }
                    last_progress = Instant::now();
                }
                // The client reconnects automatically, and the timeout below bounds the wait.
                Some(Err(_)) | None => {}
            }
            if last_progress.elapsed() > LIMIT {
                return Err(HarnessError::TimeOut {
                    what: format!("no end of {topic} seen"),
                    seconds: LIMIT.as_secs(),
                });
            }
        }
        positions(&consumer, topic, partitions)
    }

    /// Reads committed records until `enough` returns true for the records read so far, or until `limit` elapses. In
    /// both cases, returns the records in the order in which they arrived.
    pub fn read_until(
        &self,
        topic: &str,
        limit: Duration,
        mut enough: impl FnMut(&[ObservedRecord]) -> bool,
    ) -> Result<Vec<ObservedRecord>> {
        let consumer = self.assigned_consumer(topic, View::Committed)?;
        let start = Instant::now();
        let mut all = Vec::new();
        while start.elapsed() < limit && !enough(&all) {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
                all.push(ObservedRecord::from(&message));
            }
        }
        Ok(all)
    }

    fn assigned_consumer(&self, topic: &str, view: View) -> Result<BaseConsumer> {
        let partitions = self.partitions(topic)?;
        if partitions == 0 {
            return Err(HarnessError::Unsupported(format!("there is no topic {topic}")));
        }
        let consumer = self.consumer(view == View::Committed, "observer")?;
        let mut list = TopicPartitionList::new();
        for partition in 0..partitions {
            list.add_partition_offset(topic, partition, Offset::Beginning)
                .context(|| format!("reading {topic}"))?;
        }
        consumer.assign(&list).context(|| format!("reading {topic}"))?;
        Ok(consumer)
    }

    /// Returns the log start offset and the high watermark of each partition.
    pub fn watermarks(&self, topic: &str) -> Result<Vec<(i64, i64)>> {
        let consumer = self.consumer(false, "observer")?;
        let each = 0..self.partitions(topic)?;
        each.map(|p| {
            consumer
                .fetch_watermarks(topic, p, LIMIT)
                .context(|| format!("asking for the ends of {topic}"))
        })
        .collect()
    }

    /// Returns the high watermark of each partition.
    pub fn end_offsets(&self, topic: &str) -> Result<Vec<i64>> {
        Ok(self.watermarks(topic)?.into_iter().map(|(_, end)| end).collect())
    }

    /// Returns the partitions in which an open transaction blocks `read_committed` consumers.
    pub fn open_transactions(&self, topic: &str) -> Result<Vec<i32>> {
        self.open_transactions_within(topic, &self.watermarks(topic)?)
    }

    /// Like [`Self::open_transactions`], but ignores transactions that began after `watermarks` were read.
    pub fn open_transactions_within(&self, topic: &str, watermarks: &[(i64, i64)]) -> Result<Vec<i32>> {
        let visible = self.visit(topic, View::Committed, |_| {})?;
        // A partition whose records have been purged meanwhile has none that is visible.
        let reached = (visible.into_iter().zip(self.watermarks(topic)?)).map(|(seen, (first, _))| seen.max(first));
        let held = (reached.zip(watermarks).zip(0..)).filter(|((reached, (_, end)), _)| reached < end);
        Ok(held.map(|(_, partition)| partition).collect())
    }

    /// Returns a group's committed offset and metadata for each partition, or `None` where it has none.
    pub fn committed(&self, group: &str, topic: &str) -> Result<Vec<Option<(i64, String)>>> {
        let consumer = self.consumer(false, group)?;
        let mut list = TopicPartitionList::new();
        for partition in 0..self.partitions(topic)? {
            list.add_partition(topic, partition);
        }
        let what = || format!("asking for the offsets of {group}");
        let start = Instant::now();
        let response = loop {
            match consumer.committed_offsets(list.clone(), LIMIT) {
                // The group coordinator can be briefly unavailable, even with a single broker on a slow machine.
                Err(error) if is_coordinator_unavailable(&error) && start.elapsed() < LIMIT => {
                    thread::sleep(RETRY_BACKOFF)
                }
                response => break response.context(what)?,
            }
        };
        let one = |e: &rdkafka::topic_partition_list::TopicPartitionListElem<'_>| match e.offset() {
            Offset::Offset(offset) => Some((offset, e.metadata().to_owned())),
            _ => None,
        };
        Ok(response.elements().iter().map(one).collect())
    }
}

/// Returns whether the error means that the group coordinator is moving.
fn is_coordinator_unavailable(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::NotCoordinator
                | RDKafkaErrorCode::CoordinatorNotAvailable
                | RDKafkaErrorCode::CoordinatorLoadInProgress
        )
    )
}

fn positions(consumer: &BaseConsumer, topic: &str, partitions: usize) -> Result<Vec<i64>> {
    let list = consumer
        .position()
        .context(|| format!("asking where we are in {topic}"))?;
    let mut all = vec![0; partitions];
    for element in list.elements() {
        let slot = usize::try_from(element.partition()).ok().and_then(|p| all.get_mut(p));
        if let (Some(slot), Offset::Offset(offset)) = (slot, element.offset()) {
            *slot = offset;
        }
    }
    Ok(all)
}
