//! Writes the changelogs and offsets of a state move. Each transaction stores the progress, so any instance can resume.

use std::{collections::VecDeque, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    RESTART_ADVICE, StateMove,
    plan::Plan,
    poll_to_completion, rejection,
    rows::{Store, read},
};
use crate::{
    cluster::{Isolation, OffsetToCommit, internal::NoopWaker},
    runtime::{
        io::{
            positions::PositionReader,
            retry::{AttemptResult, pending},
            writer::{SourceRecord, SourceWriter},
        },
        startup::session::{BATCH_OFFSETS, Session},
    },
    state::{StoreKind, internal::ChangelogFormat},
    task::retention_tombstone_key,
};

/// The key of the progress record in the positions topic. It cannot collide with a topic or source name.
const SOURCE: &str = "@state-move";
const VERSION: u32 = 1;
const BATCH_RECORDS: usize = 10_000;
const BATCH_BYTES: usize = 4 << 20;

/// The progress of a move, stored as JSON.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    version: u32,
    pub(super) from: String,
    fingerprint: u64,
    /// What to copy next: (store index, old partition, offset). `Store::derived` is treated as one more partition.
    next: (usize, usize, i64),
    /// The number of records written to each new partition of the current store.
    written: Vec<u64>,
    /// Whether the copy has been verified. From then on, the new group may have offsets.
    pub(super) is_verified: bool,
    pub(super) is_done: bool,
}

impl Progress {
    /// Reads the stored progress without waiting for open transactions, so it can miss the last commit.
    pub(super) async fn read(session: &mut Session<'_>) -> AttemptResult<Option<Self>> {
        Self::read_to(session, Isolation::ReadCommitted).await
    }

    /// Reads the stored progress after open transactions have completed.
    pub(super) async fn read_latest(session: &mut Session<'_>) -> AttemptResult<Option<Self>> {
        let topic = crate::dsl::internal::HistoryPlan::positions_topic(&session.config.application_id);
        match session.bounds(&[topic], Isolation::ReadUncommitted)?.is_empty() {
            true => Ok(None),
            false => Self::read_to(session, Isolation::ReadUncommitted).await,
        }
    }

    async fn read_to(session: &mut Session<'_>, end: Isolation) -> AttemptResult<Option<Self>> {
        let mut positions = PositionReader::new(&session.config.application_id, SOURCE);
        poll_to_completion(session.timer, session.config.startup_timeout, || {
            positions.poll(session.cluster, session.admin, end)
        })
        .await?;
        Self::last_of(&positions)
    }

    fn last_of(positions: &PositionReader) -> AttemptResult<Option<Self>> {
        let Some((_, bytes)) = &positions.last else {
            return Ok(None);
        };
        match serde_json::from_slice::<Self>(bytes) {
            Ok(progress) if progress.version == VERSION => Ok(Some(progress)),
            _ => Err(rejection(
                "the record of its progress is corrupt, or from a newer release",
                RESTART_ADVICE,
            )),
        }
    }

    pub(super) fn check(&self, plan: &Plan) -> AttemptResult {
        if self.fingerprint == plan.fingerprint {
            return Ok(());
        }
        let cause = format!(
            "{} has run, or a partition count has changed, since the move began",
            self.from
        );
        Err(rejection(cause, RESTART_ADVICE))
    }
}

pub(super) struct Writer {
    writer: SourceWriter,
    pub(super) progress: Progress,
    batch: VecDeque<SourceRecord>,
    bytes: usize,
}

impl Writer {
    /// Fences other instances, and continues from their last commit.
    pub(super) async fn claim(mover: &mut StateMove<'_>, plan: &Plan, topic: &str) -> AttemptResult<Self> {
        let session = &mut mover.session;
        let mut positions = PositionReader::new(&session.config.application_id, SOURCE);
        let mut writer = SourceWriter::new(session.cluster, session.config, SOURCE, topic, Arc::new(NoopWaker))?;
        poll_to_completion(session.timer, session.config.startup_timeout, || {
            writer.claim(session.cluster, session.admin, &mut positions)
        })
        .await?;
        let progress = Progress::last_of(&positions)?.unwrap_or_else(|| Progress {
            version: VERSION,
            from: mover.from.to_owned(),
            fingerprint: plan.fingerprint,
            ..Progress::default()
        });
        if progress.is_done {
            return Err(pending("another instance has moved the state"));
        }
        progress.check(plan)?;
        let mut writer = Self {
            writer,
            progress,
            batch: VecDeque::new(),
            bytes: 0,
        };
        // Commit the progress before any batch. Otherwise an aborted first batch would leave records without a progress
        // record, which looks as if this application had already run.
        if positions.last.is_none() {
            writer.commit(session, &[]).await?;
        }
        Ok(writer)
    }

    async fn commit(&mut self, session: &Session<'_>, offsets: &[OffsetToCommit]) -> AttemptResult {
        if !self.writer.is_reusable() {
            return Err(pending("a request of the last transaction may still be in flight"));
        }
        let position = serde_json::to_vec(&self.progress).unwrap_or_default();
        poll_to_completion(session.timer, session.config.startup_timeout, || {
            self.writer.commit(&self.batch, &position, offsets)
        })
        .await?;
        self.batch.clear();
        self.bytes = 0;
        Ok(())
    }

    fn push(&mut self, store: &Store, mut record: SourceRecord) {
        let written = &mut self.progress.written[record.partition as usize];
        *written += 1;
        if let (Some(key), Some(_)) = (&mut record.key, &record.value) {
            ChangelogFormat(&store.plan.spec.kind).renumber(key, *written);
        }
        self.bytes += record.payload_bytes();
        self.batch.push_back(record);
    }

    async fn advance(&mut self, session: &Session<'_>, next: (usize, usize, i64)) -> AttemptResult {
        self.progress.next = next;
        match self.batch.len() >= BATCH_RECORDS || self.bytes >= BATCH_BYTES {
            true => self.commit(session, &[]).await,
            false => Ok(()),
        }
    }

    /// Copies the remaining records of `store`, whose position in the plan is `index`.
    pub(super) async fn copy(mut self, session: &mut Session<'_>, index: usize, store: &Store) -> AttemptResult {
        let (current, first, offset) = self.progress.next;
        if current > index {
            return Ok(());
        }
        self.progress.written.resize(store.plan.growth.new as usize, 0);
        if matches!(
            store.plan.spec.kind,
            StoreKind::Window { .. } | StoreKind::Session { .. }
        ) {
            // The copies keep their old timestamps, so retention could delete their segment immediately. A tombstone
            // with the current time prevents that.
            let now = session.timer.now().wall_ms;
            let guards =
                (0..store.plan.growth.new).map(|n| SourceRecord::new(n, retention_tombstone_key(now), None, now));
            self.batch.extend(guards);
        }
        let start = |n: usize| if n == first { offset } else { 0 };
        for (n, (partition, _)) in store.partitions.iter().enumerate().skip(first) {
            read(session, (partition, start(n)), "copying", async |session, record| {
                store.convert(partition.partition, record, |copy| self.push(store, copy))?;
                self.advance(session, (index, n, record.offset + 1)).await
            })
            .await?;
        }
        let n = store.partitions.len();
        for (next, row) in (1..).zip(&store.derived).skip(start(n) as usize) {
            self.push(store, row.clone());
            self.advance(session, (index, n, next)).await?;
        }
        (self.progress.next, self.progress.written) = ((index + 1, 0, 0), Vec::new());
        self.commit(session, &[]).await
    }

    pub(super) async fn append(mut self, session: &Session<'_>, records: Vec<SourceRecord>) -> AttemptResult {
        for record in records {
            self.bytes += record.payload_bytes();
            self.batch.push_back(record);
            self.advance(session, self.progress.next).await?;
        }
        self.commit(session, &[]).await
    }

    pub(super) async fn finish(&mut self, session: &Session<'_>, offsets: &[OffsetToCommit]) -> AttemptResult {
        // Commit `is_verified` before any offsets. After a crash, the next instance then skips its check of the group's
        // offsets, which an open transaction would block.
        self.progress.is_verified = true;
        self.commit(session, &[]).await?;
        let mut batches = offsets.chunks(BATCH_OFFSETS).peekable();
        while let Some(offsets) = batches.next() {
            self.progress.is_done = batches.peek().is_none();
            self.commit(session, offsets).await?;
        }
        Ok(())
    }
}
