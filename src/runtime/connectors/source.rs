//! Copies one *split*, an independently read part of a source, from the external system to a Kafka topic.
//!
//! The worker first *claims* the split: it fences the previous owner and reads the split's position and message IDs
//! from the positions topic. It then opens a reader, commits one batch while it reads the next, and acknowledges a
//! batch to the external system after its commit. After a failure it claims the split again, and the stored position
//! shows whether the commit has succeeded.
//!
//! A queue may delete a message after a number of deliveries, and closing a reader uses one up. So a failed transaction
//! is retried with the same reader. If the reader is lost, no other is opened until that transaction has committed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    adapter::{self, AdapterTask, FromReader, ToReader},
    ids::{BatchIds, StoredIds, key_prefix},
    lag::LagLimit,
    messages::SourceRules,
    position::{Position, require_decoded},
    retry::{Retry, adapter_failure, report},
    runner::{Context, StepArgs, Worker},
    transaction::{CommittedSplit, Split, Transaction, UncommittedBatch},
};
use crate::{
    clock::{Now, before},
    cluster::Isolation,
    connect::{
        Limit, Recovery,
        status::{Activity, Role, StatusEntry, StatusKey},
    },
    dsl::internal::mutants::is_injected,
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    runtime::{
        Next,
        io::{
            positions::PositionReader,
            retry::{AttemptResult, Failure},
            writer::SourceWriter,
        },
        shared::connectors::SourcePlan,
    },
};

const BATCH_MESSAGES: usize = 10_000;
const BATCH_BYTES: usize = 4 << 20;
const IDLE_WAIT: Duration = Duration::from_millis(200);
/// How long a read may wait for messages during a commit. It is short, because the commit's acknowledgement is queued
/// behind the read. It is also the minimum interval between empty reads.
const SHORT_WAIT: Duration = Duration::from_millis(2);
/// The longest delay after a read has drained the source. Without it, slow input costs one transaction per message.
const LINGER: Duration = Duration::from_millis(100);
/// The interval at which an idle source commits its position, if event time depends on it.
const EVENT_TIME_INTERVAL: Duration = Duration::from_millis(500);
/// The idle commit interval if event time does not depend on it. These commits detect fencing, and let
/// `until_caught_up` on other instances see the progress.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// The poll interval for the scan of the positions topic, which has no waker.
const SCAN_POLL: Duration = Duration::from_millis(5);
const POLL: Duration = Duration::from_millis(50);
const TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// From this many [redeliveries](crate::connect::Batch::redeliveries), a batch that cannot be written stalls the split
/// instead of stopping the instance. A supervisor would restart it until the queue deletes the messages.
const MAX_REDELIVERIES: u32 = 3;

/// The scan of the positions topic with which a new owner reads the split's stored state.
struct Claim {
    positions: PositionReader,
    /// The encoded message IDs of each batch, by its sequence number.
    ids: BTreeMap<Vec<u8>, Vec<u8>>,
}

struct Reader {
    task: AdapterTask<ToReader, FromReader>,
    /// See [`BatchIds::reader`].
    id: u64,
    /// When the read in flight was requested.
    read_requested_at: Option<Now>,
    /// The batch that has been read and waits for its transaction to begin.
    next: Option<UncommittedBatch>,
    read_at: Duration,
    pending_acks: usize,
}

pub(super) struct SourceWorker {
    split: Split,
    status: StatusEntry,
    writer: Option<SourceWriter>,
    /// Present while the split is being claimed. The writer must not be used until that has finished.
    claim: Option<Claim>,
    stored: Option<CommittedSplit>,
    /// A reader is opened only while there is no transaction, so any transaction belongs to the current reader.
    reader: Option<Reader>,
    transaction: Option<Transaction>,
    lag: Option<LagLimit>,
    retry: Retry,
    /// When the worker started to wait for Kafka's response.
    pending_since: Option<Duration>,
    /// When a failure suggested that another instance may own the split. The split is claimed again only after the
    /// group has accepted a later heartbeat. Otherwise a zombie and the new owner would keep fencing each other.
    ownership_doubted_at: Option<Duration>,
    idle_commit_at: Duration,
}

impl SourceWorker {
    pub(super) fn new(cx: &Context, plan: &Arc<SourcePlan>, index: usize, now: Now) -> Self {
        let (endpoint, name) = (&plan.endpoint, plan.splits[index].clone());
        let key = StatusKey::new(Role::Source, &endpoint.name, name.clone());
        let statuses = &cx.blueprint.metrics.registry.connectors;
        Self {
            status: statuses.register(key, &endpoint.description, now.elapsed),
            split: Split {
                plan: plan.clone(),
                application_id: cx.blueprint.service_name().to_owned(),
                key: plan.key(&name),
                name,
                partition: plan.options.partition_per_split.then_some(index as i32),
                rules: SourceRules::default(),
            },
            writer: None,
            claim: None,
            stored: None,
            reader: None,
            transaction: None,
            lag: plan.options.max_lag.map(|max| LagLimit::new(&endpoint.topic, max)),
            retry: Retry::default(),
            pending_since: None,
            ownership_doubted_at: None,
            idle_commit_at: Duration::ZERO,
        }
    }

    fn receive(&mut self, linger: Duration, now: Now) -> AttemptResult {
        let Some(reader) = &mut self.reader else { return Ok(()) };
        while let Some(reply) = (reader.task.poll()).map_err(|error| adapter_failure(error, ErrorKind::Processing))? {
            match reply {
                FromReader::Read(batch) => {
                    let began = reader.read_requested_at.take().unwrap_or(now);
                    if batch.messages.is_empty() {
                        reader.read_at = began.elapsed + SHORT_WAIT;
                    } else {
                        fail_point("source-read");
                        reader.read_at = now.elapsed + if batch.caught_up { linger } else { Duration::ZERO };
                    }
                    reader.next = Some(UncommittedBatch {
                        batch,
                        began,
                        reader: reader.id,
                    });
                }
                FromReader::Acknowledged => {
                    fail_point("source-acknowledged");
                    (reader.pending_acks, self.retry.failures) = (reader.pending_acks - 1, 0);
                    self.stored.iter_mut().for_each(|s| s.ids.acknowledge(now.elapsed));
                }
            }
        }
        Ok(())
    }

    /// Claims the split and commits the batches that have been read. Succeeds once none is left.
    fn write(&mut self, cx: &mut Context, args: StepArgs) -> AttemptResult {
        loop {
            self.claim(cx, args)?;
            if self.transaction.is_none() && !args.is_stopping {
                self.begin(args.now)?;
                self.check_rules(cx, args.now.wall_ms)?;
            }
            let (Some(transaction), Some(writer)) = (&mut self.transaction, &mut self.writer) else {
                return Ok(());
            };
            transaction.poll(writer)?;
            self.writer.take_if(|writer| !writer.is_reusable());
            self.on_transaction_committed(args.now);
        }
    }

    fn claim(&mut self, cx: &mut Context, args: StepArgs) -> AttemptResult {
        let (b, split) = (&cx.blueprint, &mut self.split);
        if self.writer.is_none() {
            if args.now.elapsed < self.retry.next_attempt_at
                || !self.ownership_doubted_at.is_none_or(|at| is_owner_since(cx, args, at))
                || args.is_stopping
            {
                return Err(Failure::Unfinished(POLL));
            }
            let (topic, waker) = (&split.plan.endpoint.topic, cx.waker.clone());
            split.rules = SourceRules::read(cx.admin.as_mut(), topic, &b.config)?;
            self.writer = Some(SourceWriter::new(
                &*b.cluster,
                &b.service_config(),
                &split.key,
                topic,
                waker,
            )?);
            self.claim = Some(Claim {
                positions: PositionReader::new(&split.application_id, &split.key),
                ids: BTreeMap::new(),
            });
        }
        let (Some(writer), Some(Claim { positions, ids })) = (&mut self.writer, &mut self.claim) else {
            return Ok(());
        };
        writer.fence(positions)?;
        let prefix = key_prefix(&split.key);
        let visit = |key: &[u8], value: Option<&[u8]>| match (key.strip_prefix(&prefix[..]), value) {
            (Some(sequence), Some(value)) => drop(ids.insert(sequence.to_vec(), value.to_vec())),
            (Some(sequence), None) => drop(ids.remove(sequence)),
            (None, _) => {}
        };
        positions.poll_with(&*b.cluster, cx.admin.as_mut(), Isolation::ReadUncommitted, visit)?;
        if let (None, Some((partition, retained))) = (&positions.last, &positions.retained) {
            b.completeness
                .check_read(cx.admin.as_mut(), (partition, retained), 0, &[])?;
        }
        let last = positions
            .last
            .as_ref()
            .map(|(_, bytes)| require_decoded(Position::decode(bytes)));
        let position = last.transpose()?.unwrap_or_else(|| {
            tracing::info!(split = split.key, "a source starts without a stored position");
            Position::default()
        });
        self.status
            .update(|status| status.complete_to_ms = position.watermark_ms);
        if self.stored.as_ref().is_some_and(|stored| stored.position == position) {
            // The batches of the reader are still the next to commit, but have aged.
            if let Some(transaction) = &mut self.transaction {
                transaction.outbox.apply(split.rules, args.now.wall_ms);
            }
        } else if self.transaction.as_ref().is_some_and(|t| t.is_stored(&position, ids)) {
            self.on_transaction_committed(args.now);
        } else {
            let mut all = StoredIds::new(match split.plan.options.adapter.recovery() {
                Recovery::Redelivery { window } => window,
                Recovery::Position => Duration::ZERO,
            });
            for (sequence, value) in std::mem::take(ids) {
                all.insert(require_decoded(BatchIds::decode(&sequence, &value))?);
            }
            (self.stored, self.reader, self.transaction) = (Some(CommittedSplit { position, ids: all }), None, None);
        }
        (self.claim, self.ownership_doubted_at, self.pending_since) = (None, None, None);
        Ok(())
    }

    /// Starts a transaction for the next batch, unless there is nothing to store.
    fn begin(&mut self, now: Now) -> AttemptResult {
        let (Some(reader), Some(stored)) = (&mut self.reader, &self.stored) else {
            return Ok(());
        };
        let Some(read) = reader.next.take() else { return Ok(()) };
        let batch = &read.batch;
        if batch.messages.is_empty() {
            self.retry.failures = 0;
            let has_moved = batch.position.is_some() && batch.position != stored.position.resume;
            if !has_moved && now.elapsed < self.idle_commit_at {
                self.status.advance(now.elapsed, |status| {
                    status.lag = batch.backlog;
                    status.caught_up_ms = read.caught_up_ms().or(status.caught_up_ms);
                });
                return Ok(());
            }
        } else if is_injected("AcknowledgedBeforeCommit") {
            reader.acknowledge();
        }
        let limits_event_time = self.split.plan.limits_event_time;
        self.idle_commit_at = now.elapsed
            + if limits_event_time {
                EVENT_TIME_INTERVAL
            } else {
                IDLE_INTERVAL
            };
        self.transaction = Some(Transaction::new(&self.split, stored, read, now.wall_ms)?);
        Ok(())
    }

    /// Applies the topic's rules to a new transaction. They may have changed, so they are read again before they reject a message.
    fn check_rules(&mut self, cx: &mut Context, now_ms: i64) -> AttemptResult {
        let (split, Some(transaction)) = (&mut self.split, &mut self.transaction) else {
            return Ok(());
        };
        if transaction.outbox.may_break(split.rules, now_ms) {
            split.rules = SourceRules::read(cx.admin.as_mut(), &split.plan.endpoint.topic, &cx.blueprint.config)?;
        }
        transaction.outbox.apply(split.rules, now_ms);
        Ok(())
    }

    fn on_transaction_committed(&mut self, now: Now) {
        let (Some(transaction), Some(stored)) = (self.transaction.take(), &mut self.stored) else {
            return;
        };
        self.pending_since = None;
        self.status
            .advance(now.elapsed, |status| transaction.update_status(status));
        if transaction.messages > 0 && !is_injected("AcknowledgedBeforeCommit") {
            fail_point("source-committed");
            self.reader.iter_mut().for_each(Reader::acknowledge);
        }
        transaction.apply(stored);
    }

    /// Handles a failure of [`write`](Self::write). Returns how long to wait.
    fn recover(&mut self, cx: &Context, failure: Failure, args: StepArgs) -> Result<Duration> {
        let (now, transaction_timeout) = (args.now, cx.blueprint.config.transaction_timeout);
        // After this timeout the coordinator has aborted the transaction.
        let timeout = transaction_timeout + TIMEOUT_MARGIN;
        if self.retry.failures > 0 && !is_owner_since(cx, args, now.elapsed.saturating_sub(timeout)) {
            // A new owner may need the messages.
            self.reader = None;
        }
        let (error, is_fatal) = match failure {
            Failure::Unfinished(wait) => {
                self.pending_since = None;
                return Ok(wait);
            }
            Failure::Pending(_) if now.elapsed < *self.pending_since.get_or_insert(now.elapsed) + timeout => {
                return Ok(if self.claim.is_some() { SCAN_POLL } else { POLL });
            }
            Failure::Pending(error) | Failure::Retriable(error) => (error, false),
            Failure::Fatal(error) => (error, true),
        };
        let has_timed_out = self
            .pending_since
            .is_some_and(|at| now.elapsed >= at + transaction_timeout);
        let refused = self.writer.take().map(SourceWriter::into_refused).unwrap_or_default();
        (self.claim, self.pending_since) = (None, None);
        if self.transaction.as_mut().is_some_and(|t| t.outbox.rewind(&refused)) {
            report(&self.status, &error);
            return Ok(Duration::ZERO);
        }
        let error = match &self.transaction {
            _ if !is_fatal => error,
            Some(transaction) if transaction.redeliveries >= MAX_REDELIVERIES => {
                let stall = "the source stalls, because further restarts would reach the queue's delivery limit";
                Error::new(error.kind(), format!("{stall}: {error}"))
            }
            _ => return Err(error),
        };
        let is_fenced = error.kind() == ErrorKind::Migrated;
        if is_fenced || self.retry.failures > 0 {
            self.ownership_doubted_at = Some(now.elapsed);
        }
        // The coordinator also fences a transaction that times out. Otherwise a new owner waits for the messages.
        if is_fenced && !has_timed_out && self.retry.failures == 0 {
            (self.reader, self.transaction) = (None, None);
        }
        self.retry.record_failure(&self.status, &error, now.elapsed);
        Ok(POLL)
    }

    /// Opens a reader or requests a read, if one is due. Returns when to call again.
    fn read(&mut self, cx: &mut Context, now: Now) -> Result<Duration> {
        let later = now.elapsed + IDLE_INTERVAL;
        let Some(stored) = self
            .stored
            .as_mut()
            .filter(|_| self.writer.is_some() && self.claim.is_none())
        else {
            return Ok(later);
        };
        if self.reader.is_none() && self.transaction.is_none() && now.elapsed >= self.retry.next_attempt_at {
            stored.ids.inherit(now.elapsed);
            self.reader = Some(Reader::open(cx, &self.split, &stored.position));
        }
        let is_paused = match &mut self.lag {
            Some(lag) => lag.is_exceeded(cx, now.elapsed)?,
            None => false,
        };
        let Some(reader) = self
            .reader
            .as_mut()
            .filter(|r| r.read_requested_at.is_none() && r.next.is_none())
        else {
            return Ok(later);
        };
        if is_paused {
            (self.status).advance(now.elapsed, |status| status.activity = Activity::Paused);
            return Ok(later);
        }
        if now.elapsed < reader.read_at {
            return Ok(reader.read_at);
        }
        let is_committing = self.transaction.as_ref().is_some_and(|t| t.messages > 0);
        let wait = if is_committing { SHORT_WAIT } else { IDLE_WAIT };
        reader
            .task
            .send(ToReader::Read(Limit::new(BATCH_MESSAGES, BATCH_BYTES, wait)));
        reader.read_requested_at = Some(now);
        self.lag.iter_mut().for_each(LagLimit::record_read);
        Ok(later)
    }
}

/// Returns whether a heartbeat that was sent at `at` or later has confirmed that this instance owns the split.
fn is_owner_since(cx: &Context, args: StepArgs, at: Duration) -> bool {
    // `at` is monotonic, but heartbeats have wall-clock times. Convert it now, in case the clock was set back.
    let since_ms = before(args.now.wall_ms, args.now.elapsed.saturating_sub(at));
    cx.blueprint.owners.assignment().is_active_since(args.task, since_ms)
}

impl Reader {
    fn open(cx: &Context, split: &Split, position: &Position) -> Self {
        let (source, name, resume) = (
            split.plan.options.adapter.clone(),
            split.name.clone(),
            position.resume.clone(),
        );
        let body = |port| adapter::read(port, source, name, resume);
        Self {
            task: AdapterTask::spawn(&split.plan.endpoint.executor, &cx.waker, body),
            id: position.sequence,
            read_requested_at: None,
            next: None,
            read_at: Duration::ZERO,
            pending_acks: 0,
        }
    }

    fn acknowledge(&mut self) {
        self.task.send(ToReader::Acknowledge);
        self.pending_acks += 1;
    }
}

impl Worker for SourceWorker {
    fn step(&mut self, cx: &mut Context, args: StepArgs) -> Result<Next> {
        let now = args.now;
        let in_split = |error: Error, split: &Split| error.after(&format!("split {}", split.name));
        match self.receive(cx.blueprint.config.effective_commit_interval().min(LINGER), now) {
            Ok(()) | Err(Failure::Unfinished(_)) => {}
            Err(Failure::Fatal(error)) => return Err(in_split(error, &self.split)),
            // Only the reader has failed, so a commit in flight continues. Redelivered messages are deduplicated.
            Err(Failure::Pending(error) | Failure::Retriable(error)) => {
                self.reader = None;
                self.retry.record_failure(&self.status, &error, now.elapsed);
            }
        }
        let wait = match self.write(cx, args) {
            Ok(()) => IDLE_INTERVAL,
            Err(failure) => (self.recover(cx, failure, args)).map_err(|error| in_split(error, &self.split))?,
        };
        if !args.is_stopping {
            return Ok(Next::WaitUntil(self.read(cx, now)?.min(now.elapsed + wait)));
        }
        let is_committing = self.transaction.is_some() && self.writer.is_some();
        Ok(
            match is_committing || self.reader.as_ref().is_some_and(|r| r.pending_acks > 0) {
                true => Next::WaitUntil(now.elapsed + wait),
                false => Next::Stopped,
            },
        )
    }
}
