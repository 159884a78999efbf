//! Runs the writes of a sink's partitions on a bounded pool of writers. A partition keeps its writer between calls, until
//! another partition needs it.

use std::{
    borrow::Cow,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::{Semaphore, SemaphorePermit};

use super::adapter::{AdapterChannel, Outcome, call};
use crate::{
    connect::{ConnectError, ConnectErrorKind, SinkPartition, SinkRecord, SinkWriter},
    runtime::shared::connectors::SinkPlan,
};

const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) enum FromWriter {
    /// The writer is open. Contains the next offset, if the target stores one.
    Opened(Option<i64>),
    /// Contains the batch, and whether the target has stored an offset.
    Written(Vec<SinkRecord>, bool),
    /// Contains the batch, and the offsets of it that are durable nevertheless.
    Failed(Vec<SinkRecord>, Vec<i64>, ConnectError),
}

/// Writers between calls, the longest unused first, each with the ID of its last [`Session`].
type IdleWriters = Vec<(u64, Box<dyn SinkWriter>)>;

pub(super) struct WriterPool {
    pub(super) plan: Arc<SinkPlan>,
    /// Each call holds a permit. Waiting partitions get them in turn.
    permits: Semaphore,
    idle: Mutex<IdleWriters>,
    sessions: AtomicU64,
    has_logged_header: AtomicBool,
}

impl WriterPool {
    pub(super) fn new(plan: &Arc<SinkPlan>) -> Arc<Self> {
        Arc::new(Self {
            plan: plan.clone(),
            permits: Semaphore::new(plan.options.max_connections.min(Semaphore::MAX_PERMITS)),
            idle: Mutex::default(),
            sessions: AtomicU64::new(0),
            has_logged_header: AtomicBool::new(false),
        })
    }

    fn idle(&self) -> MutexGuard<'_, IdleWriters> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the session's own writer, or another's if a new one would exceed the limit. The caller holds a permit.
    fn take(&self, session: u64) -> Option<(u64, Box<dyn SinkWriter>)> {
        let mut idle = self.idle();
        let own = idle.iter().position(|(id, _)| *id == session);
        let index = own.or((idle.len() > self.permits.available_permits()).then_some(0))?;
        Some(idle.remove(index))
    }

    fn publishes_header(&self, header: &str) -> bool {
        if let Some(selected) = &self.plan.options.headers {
            return selected.iter().any(|name| name == header);
        }
        let is_control = self.plan.options.adapter.is_control_header(header);
        if is_control && !self.has_logged_header.swap(true, Relaxed) {
            tracing::warn!(
                sink = self.plan.endpoint.name,
                header,
                "a sink omits headers that would control its target; to choose the headers, use SinkOptions::headers"
            );
        }
        !is_control
    }

    /// Leaves `records` unchanged, because a dead letter needs all headers.
    fn select_headers<'a>(&self, records: &'a [SinkRecord]) -> Cow<'a, [SinkRecord]> {
        let mut selected = Cow::Borrowed(records);
        for (index, record) in records.iter().enumerate() {
            if !record.headers.iter().all(|(name, _)| self.publishes_header(name)) {
                selected.to_mut()[index]
                    .headers
                    .retain(|(name, _)| self.publishes_header(name));
            }
        }
        selected
    }
}

/// A writer in use. The fields drop in order, so a failed writer is closed before another can be opened.
struct Lease<'a> {
    writer: Box<dyn SinkWriter>,
    _permit: SemaphorePermit<'a>,
}

/// One partition's use of the pool, until its first lost connection.
struct Session<'a> {
    pool: &'a WriterPool,
    id: u64,
    partition: SinkPartition,
    /// The offset that the target should have stored. The outer `None` means that it has not been read.
    expected: Option<Option<i64>>,
}

impl<'a> Session<'a> {
    /// Returns a writer for the partition. Reads the stored offset again if the writer changes, or for an idle check.
    async fn acquire(&mut self, is_idle_check: bool) -> Outcome<Lease<'a>> {
        let (pool, partition) = (self.pool, &self.partition);
        let executor = &*pool.plan.endpoint.executor;
        let permit = pool.permits.acquire().await;
        let _permit = permit.map_err(|error| ConnectError::fatal(error.to_string()))?;
        let reused = match pool.take(self.id) {
            Some((id, writer)) if id == self.id && !is_idle_check => return Ok(Lease { writer, _permit }),
            Some((id, mut writer)) => {
                let has_nothing_to_read = id == self.id && self.expected == Some(None);
                (call(executor, writer.reopen(partition)).await? || has_nothing_to_read).then_some(writer)
            }
            None => None,
        };
        let writer = match reused {
            Some(writer) => writer,
            None => call(executor, pool.plan.options.adapter.open(partition)).await?,
        };
        // The writer now accepts whatever is stored, so this comparison must fence a former owner instead.
        let stored = writer.next_offset();
        if *self.expected.get_or_insert(stored) == stored {
            return Ok(Lease { writer, _permit });
        }
        Err(ConnectError::unavailable(match stored {
            Some(_) => "the target has lost writes, or another writer has changed the offset".to_owned(),
            None => "the target has lost its offset".to_owned(),
        }))
    }

    fn release(&self, lease: Lease<'_>) {
        self.pool.idle().push((self.id, lease.writer));
    }

    async fn check(&mut self) -> Outcome<Option<i64>> {
        let lease = self.acquire(true).await?;
        self.release(lease);
        Ok(self.expected.flatten())
    }

    async fn write(&mut self, records: Vec<SinkRecord>) -> Outcome<FromWriter> {
        let mut lease = self.acquire(false).await?;
        let (executor, selected) = (&*self.pool.plan.endpoint.executor, self.pool.select_headers(&records));
        let Err(error) = call(executor, lease.writer.write(&selected)).await else {
            let end = records.last().map(|last| last.offset + 1);
            self.expected = Some(lease.writer.next_offset().and(end));
            self.release(lease);
            return Ok(FromWriter::Written(records, self.expected.flatten().is_some()));
        };
        let durable = lease.writer.partly_written();
        if !durable.is_empty() {
            self.expected = Some(lease.writer.next_offset());
        }
        if error.is_full || error.kind() == ConnectErrorKind::Rejected {
            self.release(lease);
        }
        Ok(FromWriter::Failed(records, durable, error))
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.pool.idle().retain(|(id, _)| *id != self.id);
    }
}

pub(super) async fn write(
    mut port: AdapterChannel<Vec<SinkRecord>, FromWriter>,
    pool: Arc<WriterPool>,
    (partition, has_published): (SinkPartition, bool),
) -> Outcome {
    let mut session = Session {
        pool: &pool,
        id: pool.sessions.fetch_add(1, Relaxed),
        partition,
        expected: None,
    };
    let stored = session.check().await?;
    port.reply(FromWriter::Opened(stored));
    let mut lacks_offset = has_published && stored.is_none();
    loop {
        let reply = match port.receive(IDLE_CHECK_INTERVAL).await {
            Some(Some(records)) => session.write(records).await?,
            Some(None) => return Ok(()),
            None => {
                session.check().await?;
                continue;
            }
        };
        // Not every target system stores offsets. An offset after a write shows that this target does.
        if lacks_offset && session.expected.flatten().is_some() {
            lacks_offset = false;
            tracing::warn!(
                sink = session.partition.name,
                "the target had no offset, so it may lack earlier records; to fill it again, give the sink a new name"
            );
        }
        port.reply(reply);
    }
}
