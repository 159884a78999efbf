//! Converts a store's old changelog into the records of its new changelog, which has more partitions, and checks both.
//! A row is *misplaced* if the hash of its key does not explain its old partition. Such a row cannot move.

use std::collections::BTreeSet;

use super::{
    RESTART_ADVICE,
    digest::{Digest, DigestScope},
    rejection, store_rejection,
};
use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{
        engine::RawRecord,
        internal::{
            IntoOrdered,
            moves::{DerivedRows, Destination, Obstacle, StoreMove},
        },
    },
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure, retry_if_missing},
            scan::Scan,
            writer::SourceRecord,
        },
        startup::session::Session,
    },
    state::{
        Headers, StoreKind,
        internal::{ChangelogFormat, ChangelogRecord, LiveRows, TaskDatabase, is_reload_marker, unstaged},
    },
    task::partition_of,
};

/// A changelog retains a window for one day longer than the store does. Half of that day is reserved for the move.
const EXPIRY_MARGIN_MS: i64 = 12 * 3_600_000;
/// The maximum number of misplaced rows to keep in memory, in case a later tombstone deletes them.
const MAX_MISPLACED: usize = 1_000_000;
const PROGRESS_RECORDS: u64 = 1_000_000;
const MISPLACED: Obstacle = Obstacle(
    "rows are not where Kafka's default partitioner puts their keys: the input has a custom partitioner or another key \
     encoding, or a processor stores rows under keys of its own",
    "keep the partition count of its input, or rebuild the state from the input",
);

pub(super) struct Store {
    pub(super) plan: StoreMove,
    /// The old changelog and the new one.
    pub(super) source: String,
    pub(super) target: String,
    /// The partitions of `source`. If a partition has a set of offsets, only those records are copied; see
    /// `live_offsets`. `check_rows` fills in this field and the following ones.
    pub(super) partitions: Vec<(TopicPartition, Option<BTreeSet<i64>>)>,
    pub(super) derived: Vec<SourceRecord>,
    /// The scope, row count and checksum that `verify` expects for the new changelog.
    expected: (DigestScope, (u64, u64)),
}

/// Passes the committed records of a partition to `f`, starting at offset `from`. `step` is only used for logging.
pub(super) async fn read(
    session: &mut Session<'_>,
    (partition, from): (&TopicPartition, i64),
    step: &str,
    mut f: impl AsyncFnMut(&Session<'_>, &ChangelogRecord<'_>) -> AttemptResult,
) -> AttemptResult {
    let bounds = session.admin.offsets(
        std::slice::from_ref(partition),
        Isolation::ReadUncommitted,
        REQUEST_TIMEOUT,
    );
    let (first, end) = bounds.map_err(retry_if_missing)?.pop().unwrap_or_default();
    let range = vec![(partition.clone(), first.max(from)..end)];
    let mut scan = Scan::new(session.cluster, &session.config.application_id, range)?;
    let (headers, mut count) = (Headers::new(), 0);
    while let Some(batch) = session.next_batch(&mut scan).await? {
        for record in batch.records() {
            let RawRecord {
                value,
                timestamp,
                offset,
                ..
            } = record;
            if count % PROGRESS_RECORDS == 0 {
                let (topic, partition) = (&*partition.topic, partition.partition);
                tracing::info!(topic, partition, offset, end, "moving state: {step}");
            }
            count += 1;
            // Skip clock records, because the clocks are carried over in the offset metadata.
            let Some(key) = record.key.filter(|_| !TaskDatabase::is_clock_record(record.key)) else {
                continue;
            };
            headers.clear();
            record.headers.read_into(&headers);
            let record = ChangelogRecord {
                key,
                value,
                timestamp,
                offset,
                headers: Some(&headers),
            };
            f(session, &record).await?;
        }
    }
    Ok(())
}

fn to_source_record(partition: i32, record: &ChangelogRecord<'_>) -> SourceRecord {
    let mut headers = Vec::new();
    if let Some(own) = record.headers {
        own.for_each(|name, value| headers.push((name.to_owned(), value.map(Vec::from))));
    }
    SourceRecord {
        partition,
        key: Some(record.key.to_vec()),
        value: record.value.map(Vec::from),
        timestamp: record.timestamp,
        headers,
    }
}

impl Store {
    pub(super) fn new(plan: StoreMove, source: String, target: String) -> Self {
        let (partitions, derived, expected) = Default::default();
        Self {
            plan,
            source,
            target,
            partitions,
            derived,
            expected,
        }
    }

    fn reject(&self, obstacle: Obstacle) -> Failure {
        store_rejection(&self.plan.spec.name, obstacle)
    }

    fn destination(&self, from: i32, record: &ChangelogRecord<'_>) -> AttemptResult<Destination> {
        let (format, growth) = (ChangelogFormat(&self.plan.spec.kind), self.plan.growth);
        let (key, live) = (format.key_in(record.key), &self.partitions[from as usize].1);
        if is_reload_marker(record.key) {
            let cause = "its changelog still has the records of a move after a changed key encoding";
            return Err(self.reject(Obstacle(cause, "wait until the broker's retention has deleted them")));
        }
        if ChangelogFormat::is_rewind_marker(record) {
            let cause = "its changelog has a rewound timestamp from the future, which would expire the rows of other partitions";
            return match growth.merges() {
                true => Err(self.reject(Obstacle(cause, Obstacle::NEEDS_MULTIPLE))),
                false => Ok(Destination::Successors),
            };
        }
        let deletes_nothing = record.value.is_none() && format.without_sequence(record.key).is_some();
        if deletes_nothing || live.as_ref().is_some_and(|live| !live.contains(&record.offset)) {
            return Ok(Destination::Omitted);
        }
        match self.plan.rows.route(from, key, record.value) {
            _ if unstaged(key).is_some() => Ok(Destination::Misplaced),
            // To choose a window's emit position, the operator derives the old partition from the stored key.
            Ok(Destination::Partition(_))
                if self.plan.has_emit_position
                    && growth.merges()
                    && record.value.is_some()
                    && partition_of(key, growth.old) != from =>
            {
                let cause =
                    "it emits final results, and its keys are stored in another form than they are partitioned by";
                Err(self.reject(Obstacle(cause, Obstacle::NEEDS_MULTIPLE)))
            }
            Err(error) if error.is_unavailable() => {
                let message = format!("the key serde of store {} is unavailable", self.plan.spec.name);
                Err(Failure::Retriable(
                    Error::new(ErrorKind::Retry, message).caused_by(error),
                ))
            }
            destination => Ok(destination.unwrap_or(Destination::Misplaced)),
        }
    }

    /// Passes the record's copies for the new changelog to `f`. Returns false if the record is misplaced.
    pub(super) fn convert(
        &self,
        from: i32,
        record: &ChangelogRecord<'_>,
        mut f: impl FnMut(SourceRecord),
    ) -> AttemptResult<bool> {
        ChangelogFormat(&self.plan.spec.kind).mark_as_moved(record);
        match self.destination(from, record)? {
            Destination::Partition(to) => f(to_source_record(to, record)),
            Destination::Rewritten(to, value) => f(SourceRecord {
                value: Some(value),
                ..to_source_record(to, record)
            }),
            Destination::Successors => self
                .plan
                .growth
                .successors(from)
                .for_each(|to| f(to_source_record(to, record))),
            Destination::Omitted => {}
            Destination::Misplaced => return Ok(false),
        }
        Ok(true)
    }

    /// For an LRU store or a record buffer, returns the offsets of the current rows, because only these may be copied.
    /// Otherwise an LRU store would regain evicted rows, and a buffer's tombstones would not match its renumbered rows.
    async fn live_offsets(
        &self,
        session: &mut Session<'_>,
        partition: &TopicPartition,
    ) -> AttemptResult<Option<BTreeSet<i64>>> {
        if !matches!(self.plan.spec.kind, StoreKind::Lru { .. } | StoreKind::RecordBuffer) {
            return Ok(None);
        }
        let mut rows = LiveRows::unbounded(self.plan.spec.kind.clone());
        read(session, (partition, 0), "checking", async |_, record| {
            rows.apply(record, record.key, Some(record.offset));
            Ok(())
        })
        .await?;
        Ok(Some(rows.notes().copied().into_set()))
    }

    /// Checks that every row can move, and describes the move.
    pub(super) async fn check_rows(&mut self, session: &mut Session<'_>) -> AttemptResult<String> {
        let (kind, growth, wall_ms) = (
            self.plan.spec.kind.clone(),
            self.plan.growth,
            session.timer.now().wall_ms,
        );
        let mut digest = Digest::new(&kind, DigestScope::default());
        let (mut records, mut bytes) = (vec![0; growth.new as usize], 0);
        let mut add = |copy: &SourceRecord| {
            records[copy.partition as usize] += 1;
            bytes += copy.payload_bytes();
            digest.add(copy);
            digest.limit();
        };
        let partitions = session
            .admin
            .partitions(std::slice::from_ref(&self.source), REQUEST_TIMEOUT)?;
        if partitions.is_empty() {
            return Err(Failure::Retriable(Error::new(
                ErrorKind::Retry,
                format!("{} is missing", self.source),
            )));
        }
        for partition in partitions {
            self.partitions
                .push((partition.clone(), self.live_offsets(session, &partition).await?));
            // An earlier change of the key encoding leaves misplaced records. Those that a tombstone deleted are fine.
            let mut misplaced = LiveRows::unbounded(kind.clone());
            read(session, (&partition, 0), "checking", async |_, record| {
                let is_placed = self.convert(partition.partition, record, |copy| add(&copy))?;
                self.plan.rows.observe(partition.partition, record.key, record.value);
                misplaced.apply(record, misplaced.key_in(record.key), (!is_placed).then_some(()));
                match !is_placed && misplaced.held() > MAX_MISPLACED {
                    true => Err(self.reject(MISPLACED)),
                    false => Ok(()),
                }
            })
            .await?;
            if misplaced.notes().next().is_some() {
                return Err(self.reject(MISPLACED));
            }
        }
        let derived: DerivedRows = self.plan.rows.derived().map_err(|obstacle| self.reject(obstacle))?;
        let derived = derived
            .into_iter()
            .map(|((to, key), value)| SourceRecord::new(to, key, Some(value), wall_ms));
        self.derived = derived.inspect(add).collect();
        match kind {
            StoreKind::Lru { max_entries, .. } if records.iter().any(|rows| *rows > max_entries) => {
                let cause = "a new partition would get more rows than the LRU store holds";
                return Err(self.reject(Obstacle(cause, Obstacle::NEEDS_MULTIPLE)));
            }
            StoreKind::Window { retention_ms, .. } | StoreKind::Session { retention_ms, .. } => {
                let time = digest.newest_window().unwrap_or(0).min(wall_ms - EXPIRY_MARGIN_MS);
                digest.scope.from_time = time.saturating_sub(retention_ms);
            }
            _ => {}
        }
        self.expected = (digest.scope, digest.sum());
        let (name, rows, records) = (&self.plan.spec.name, self.expected.1.0, records.iter().sum::<usize>());
        let about = if digest.scope.level > 0 { "about " } else { "" };
        let report = format!(
            "store {name}, {} to {} partitions: {about}{rows} rows in {records} records of {bytes} bytes",
            growth.old, growth.new
        );
        tracing::info!("moving state: {report}");
        Ok(report)
    }

    /// Reads the new changelog, and compares its rows with those that `check_rows` found.
    pub(super) async fn verify(&self, session: &mut Session<'_>) -> AttemptResult {
        let (scope, expected) = self.expected;
        let mut digest = Digest::new(&self.plan.spec.kind, scope);
        for n in 0..self.plan.growth.new {
            read(
                session,
                (&TopicPartition::new(&*self.target, n), 0),
                "verifying",
                async |_, record| {
                    digest.add(&to_source_record(n, record));
                    Ok(())
                },
            )
            .await?;
        }
        let (topic, found) = (&self.target, digest.sum());
        if found != expected {
            let cause = format!(
                "verification failed: the {} rows of {topic} differ from the {} old rows",
                found.0, expected.0
            );
            return Err(rejection(cause, RESTART_ADVICE));
        }
        Ok(())
    }
}
