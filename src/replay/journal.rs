//! Reads the journal of a version as the input of a replay.
use std::{collections::VecDeque, time::Duration};

use super::{Input, InputError, Row, RowOrder, plan::invalid};
use crate::{
    cluster::{Cluster, Isolation, StartOffset, TopicPartition},
    dsl::{engine::RawRecord, internal::request_headers::DEADLINE},
    error::{Error, ErrorKind, Result},
    runtime::io::{
        scan::{BlockingScan, Ranges},
        writer::SourceRecord,
    },
    task::order::version::{Entry, EntryKind, LateClock, TRAILER, journal_topic},
};

const CLIENT_ID: &str = "millstream-replay";
const TIMEOUT: Duration = Duration::from_secs(30);

/// The records of a source topic that an application has kept in its [`journal`](crate::StreamsConfig::journal).
///
/// Rows keep their bytes, timestamp, partition and order, so give the replay the partition counts of the live topics.
/// Requests lose their deadline, because the application has admitted them.
///
/// - Rows keep their headers, so the topology needs the reply topics of the live service.
/// - Rejected requests are absent, and `Consumed::correct` does not apply.
/// - If the application has processed records without a journal, an exact topology needs `Risk::MissingHistory`.
/// - Global tables need another input.
/// - The journal is sorted before processing begins, so the temporary directory needs room for it.
/// - The only ACL that it needs is `READ` on the journal.
///
/// ```no_run
/// use millstream::{prelude::*, replay::{JournalInput, MemoryOutput, Replay}};
///
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, i64>("payments").group_by_key().count().to_stream().to("counts");
///
/// let cluster = StreamsConfig::new("back-test").bootstrap_servers("localhost:9092").cluster()?;
/// let report = Replay::new(&builder.build()?)
///     .partitions(12)
///     .input("payments", JournalInput::open(&cluster, "fraud-1", "payments")?)
///     .output("counts", MemoryOutput::<String, i64>::new())
///     .run()?;
/// assert_eq!(report.written, report.read);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct JournalInput {
    topic: String,
    scan: BlockingScan,
    all: Ranges,
    unread: Ranges,
    fetched: VecDeque<Fetched>,
    /// The partition and the journal offset of the last row.
    last: (i32, i64),
    refuses_gaps: bool,
    wait_ms: i64,
}
millstream_dsl::internal::opaque_debug!(JournalInput { topic });

/// A row that can move between threads, which `Headers` cannot.
struct Fetched {
    record: SourceRecord,
    offset: i64,
    clock: Option<LateClock>,
}

impl JournalInput {
    /// Opens the journal that an application keeps of the source `topic`. The input ends with what is committed now.
    ///
    /// # Errors
    /// `Configuration` if there is no such journal; otherwise the cluster's error.
    pub fn open(cluster: &dyn Cluster, application_id: &str, topic: &str) -> Result<Self> {
        let (topic, mut admin) = (journal_topic(application_id, topic), cluster.admin(CLIENT_ID)?);
        let partitions = admin.partitions(std::slice::from_ref(&topic), TIMEOUT)?;
        if partitions.is_empty() {
            let advice = "check the application ID and the source topic, and run the application with journal()";
            return Err(invalid(format!("there is no journal {topic}"), advice));
        }
        let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT)?;
        let mut input = Self {
            topic,
            scan: BlockingScan::new(CLIENT_ID, Isolation::ReadCommitted, |config, waker| {
                cluster.consumer(config, waker)
            })?,
            all: partitions
                .into_iter()
                .zip(bounds.into_iter().map(|(first, end)| first..end))
                .collect(),
            unread: Vec::new(),
            fetched: VecDeque::new(),
            last: (0, 0),
            refuses_gaps: false,
            wait_ms: 0,
        };
        input.scan.throttling = cluster.throttling();
        input.restart()?;
        Ok(input)
    }

    fn restart(&mut self) -> Result<()> {
        for (partition, _) in std::mem::replace(&mut self.unread, self.all.clone()) {
            self.scan.consumer.unassign(&partition);
        }
        for (partition, range) in &self.unread {
            self.scan.consumer.assign(partition, StartOffset::At(range.start))?;
        }
        self.fetched.clear();
        Ok(())
    }

    /// Fetches at least one row, unless the input has ended.
    fn fetch(&mut self) -> Result<()> {
        let (topic, fetched) = (self.topic.as_str(), &mut self.fetched);
        let is_complete = self.scan.read(&mut self.unread, TIMEOUT, |partition, batch| {
            for stored in batch.records() {
                fetched.extend(Fetched::read(partition, stored, self.refuses_gaps)?);
            }
            Ok::<_, Error>(fetched.is_empty())
        })?;
        // A partition that stayed assigned after its end would fill the consumer's buffer with newer records.
        for (partition, _) in self.unread.extract_if(.., |(_, range)| range.start >= range.end) {
            self.scan.consumer.unassign(&partition);
        }
        if !is_complete && fetched.is_empty() {
            let message = format!("the brokers have not delivered the rest of {topic}");
            return Err(Error::new(ErrorKind::Timeout, message));
        }
        Ok(())
    }
}

impl Fetched {
    /// Returns `None` for an entry that the topology has not processed.
    fn read(journal: &TopicPartition, stored: RawRecord<'_>, refuses_gaps: bool) -> Result<Option<Self>> {
        let Entry { kind, clock, record } = Entry::require(journal, stored)?;
        let (topic, partition) = (&*journal.topic, journal.partition);
        if kind == EntryKind::Gap {
            let message = format!(
                "the replay lacks records below source offset {}, which were processed without a journal",
                record.offset
            );
            if refuses_gaps {
                let advice = "replay an export of the source topic, or add `builder.accept(Risk::MissingHistory);`";
                return Err(invalid(message, advice).at(topic, partition));
            }
            tracing::warn!(topic, partition, "{message}");
        }
        Ok(matches!(kind, EntryKind::Record | EntryKind::History).then(|| Self {
            record: SourceRecord::copy_of(partition, &record),
            offset: stored.offset,
            clock,
        }))
    }
}

impl Input for JournalInput {
    type Key = Vec<u8>;
    type Value = Vec<u8>;

    fn adapt(&mut self, refuses_gaps: bool, wait: std::time::Duration) {
        (self.refuses_gaps, self.wait_ms) = (refuses_gaps, crate::clock::millis(wait));
    }

    fn next_row(&mut self) -> std::result::Result<Option<Row<Vec<u8>, Vec<u8>>>, InputError> {
        if self.fetched.is_empty() {
            self.fetch().map_err(InputError::Fatal)?;
        }
        let Some(Fetched { record, offset, clock }) = self.fetched.pop_front() else {
            return Ok(None);
        };
        let clock = clock
            .filter(|clock| clock.applies_with(self.wait_ms))
            .map(|clock| clock.ms);
        let mut row = Row::new(record.key, record.value, record.timestamp);
        (row.partition, row.clock, self.last) = (Some(record.partition), clock, (record.partition, offset));
        for (name, value) in record
            .headers
            .iter()
            .filter(|(name, _)| name != DEADLINE && name != TRAILER)
        {
            row.headers.add(name, value.as_deref());
        }
        Ok(Some(row))
    }

    fn position(&self) -> String {
        format!("{}-{}, offset {}", self.topic, self.last.0, self.last.1)
    }

    fn progress(&self) -> Option<f64> {
        let length = |ranges: &Ranges| ranges.iter().map(|(_, range)| range.end - range.start).sum::<i64>() as f64;
        Some(1.0 - length(&self.unread) / length(&self.all).max(1.0))
    }

    fn order(&self) -> RowOrder {
        RowOrder::Arrival
    }

    fn rewind(&mut self) -> bool {
        self.restart().is_ok()
    }
}
