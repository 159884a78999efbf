//! Publishes one partition of a topic to an external system, the *target*.
//!
//! The worker fetches the committed offset of the sink's consumer group and opens a writer. It resumes from that
//! offset, or from the offset stored in the target. It collects the next batch while one is written, and commits only
//! written records. After a failure it repeats all these steps, and buffers no records until the target is available.
//!
//! A target lacks what the sink has published if it has lost its stored offset, or if it has another description.

use std::{sync::Arc, time::Duration};

use super::{
    adapter::AdapterTask,
    rejection::Rejection,
    retry::{Retry, adapter_error, adapter_failure, report},
    runner::{Context, PendingRequest, StepArgs, Worker, take_response},
    sink_flow::{BATCH_RECORDS, FlowControl},
    sink_offset::{SinkOffset, first_group, is_of_another_target, topic_id, with_first_group},
    writers::{self, FromWriter, WriterPool},
};
use crate::{
    clock::Now,
    cluster::{
        ErrorClass, Isolation, OffsetToCommit, StartOffset, TopicPartition,
        internal::{Fetched, GroupIdentity, GroupRequest, GroupResponse},
    },
    connect::{
        ConnectErrorKind, SinkPartition, SinkRecord,
        status::{Role, StatusEntry, StatusKey},
    },
    dsl::{engine::RawRecord, internal::mutants::is_injected},
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    log_throttle,
    runtime::{
        Next, REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure, retry_if_missing},
            writer::SourceRecord,
        },
        shared::connectors::SinkPlan,
    },
};

/// A full target is ordinary backpressure. It is reported only after this many attempts without progress.
const UNREPORTED_FULL_ATTEMPTS: u32 = 4;
/// An attempt that takes this long, such as one that waits for a lock, is reported at once.
const SLOW_ATTEMPT: Duration = Duration::from_secs(2);
const BATCH_BYTES: usize = 4 << 20;
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// An unchanged offset is committed again this often, because it can expire or be overwritten by a previous owner.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(5);

type Writer = AdapterTask<Vec<SinkRecord>, FromWriter>;

enum Stage {
    Backoff,
    /// Fetches the group's offset.
    Fetching(Option<PendingRequest>),
    /// Waits for the writer to open. The string is the topic ID.
    Opening(Writer, String),
    Publishing(Box<Pipeline>),
}

struct Pipeline {
    writer: Writer,
    is_writing: bool,
    write_began_at: Duration,
    /// The unwritten parts of a batch, as a stack. A rejected batch is halved repeatedly to find the rejected record.
    unwritten: Vec<Vec<SinkRecord>>,
    rejection: Option<Rejection>,
    /// The next batch, with its size in bytes.
    next: (Vec<SinkRecord>, usize),
    position: i64,
}

pub(super) struct SinkWorker {
    plan: Arc<SinkPlan>,
    pool: Arc<WriterPool>,
    flow: FlowControl,
    partition: TopicPartition,
    status: StatusEntry,
    stage: Stage,
    retry: Retry,
    /// The offset of the last record that the production handler failed, and when it did.
    last_failed: Option<(i64, Duration)>,
    offset: Option<SinkOffset>,
    /// Whether the group's offset was committed for another target. Nothing is committed until the first write has replaced
    /// any offset in this one, because a commit erases the evidence.
    has_new_target: bool,
    first_group: Option<String>,
    /// The offset that was last sent in a commit request. `None` if that request failed.
    committed: Option<i64>,
    commit: Option<PendingRequest>,
    commit_sent_at: Duration,
}

impl SinkWorker {
    pub(super) fn new(cx: &Context, pool: &Arc<WriterPool>, partition: i32, now: Now) -> Self {
        let endpoint = &pool.plan.endpoint;
        let key = StatusKey::new(Role::Sink, &endpoint.name, partition);
        let statuses = &cx.blueprint.metrics.registry.connectors;
        Self {
            plan: pool.plan.clone(),
            pool: pool.clone(),
            flow: FlowControl::new(),
            partition: TopicPartition::new(endpoint.topic.as_str(), partition),
            status: statuses.register(key, &endpoint.description, now.elapsed),
            stage: Stage::Backoff,
            retry: Retry::default(),
            last_failed: None,
            offset: None,
            has_new_target: false,
            first_group: None,
            committed: None,
            commit: None,
            commit_sent_at: Duration::ZERO,
        }
    }

    /// Advances the current stage. Returns whether there is more to do immediately.
    fn advance(&mut self, cx: &mut Context, args: StepArgs) -> AttemptResult<bool> {
        match &mut self.stage {
            Stage::Publishing(_) => return self.publish(cx, args),
            _ if args.is_stopping => self.stage = Stage::Backoff,
            Stage::Backoff if args.now.elapsed < self.retry.next_attempt_at => {}
            Stage::Backoff => {
                self.stage = Stage::Fetching(Some(cx.send(GroupRequest::fetch_offsets(vec![self.partition.clone()]))));
                return Ok(true);
            }
            Stage::Fetching(request) => {
                if let Some(GroupResponse::FetchOffsets(offsets)) = take_response(request).transpose()? {
                    self.open(cx, offsets.first())?;
                }
            }
            Stage::Opening(writer, _) => {
                let reply = writer.poll().map_err(|e| adapter_failure(e, ErrorKind::Production))?;
                if let Some(FromWriter::Opened(stored)) = reply {
                    self.resume(cx, stored)?;
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn fetch_bounds(&self, cx: &mut Context) -> AttemptResult<(i64, i64)> {
        let partitions = std::slice::from_ref(&self.partition);
        let bounds = cx
            .admin
            .offsets(partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT);
        Ok(bounds.map_err(retry_if_missing)?.pop().unwrap_or_default())
    }

    fn open(&mut self, cx: &mut Context, committed: Option<&OffsetToCommit>) -> AttemptResult {
        let (endpoint, (first, end)) = (&self.plan.endpoint, self.fetch_bounds(cx)?);
        let mut ids = cx
            .admin
            .topic_ids(std::slice::from_ref(&endpoint.topic), REQUEST_TIMEOUT)?;
        let topic_id = topic_id(ids.pop().flatten(), &endpoint.topic);
        if !self.offset.as_ref().is_some_and(|offset| offset.belongs_to(&topic_id)) {
            self.flow.durable.clear();
        }
        let from_group = committed.map(SinkOffset::from_committed);
        let has_written = |offset: &SinkOffset| offset.written > 0 && offset.belongs_to(&topic_id);
        self.has_new_target = from_group.as_ref().is_some_and(has_written)
            && committed.is_some_and(|offset| is_of_another_target(offset, &endpoint.description));
        let known = self.offset.take().into_iter().chain(from_group);
        self.offset = known.filter(|o| o.belongs_to(&topic_id)).max_by_key(|o| o.next);
        let lag = end - self.offset.as_ref().map_or(first, |offset| offset.next);
        self.status.update(|status| status.lag = u64::try_from(lag).ok());
        self.first_group = committed
            .and_then(first_group)
            .map(str::to_owned)
            .or(self.first_group.take());
        let partition = SinkPartition {
            name: format!(
                "{}-{}",
                self.first_group.as_ref().unwrap_or(&self.plan.group),
                self.partition.partition
            ),
            topic: endpoint.topic.clone(),
            topic_id: topic_id.clone(),
            partition: self.partition.partition,
        };
        // Commit a start offset even while the target is down. If retention then deletes unpublished records, the
        // worker detects the loss.
        if self.offset.is_none() {
            self.offset = SinkOffset::resume(None, None, &topic_id, (first, end)).ok();
        }
        // `resume` handles the loss of an offset that is known to have been stored.
        let has_published = self
            .offset
            .as_ref()
            .is_some_and(|offset| offset.written > first && !offset.is_stored && !self.has_new_target);
        let body = |port| writers::write(port, self.pool.clone(), (partition, has_published));
        self.stage = Stage::Opening(AdapterTask::spawn(&endpoint.executor, &cx.waker, body), topic_id);
        Ok(())
    }

    fn resume(&mut self, cx: &mut Context, stored: Option<i64>) -> AttemptResult {
        let Stage::Opening(writer, topic_id) = std::mem::replace(&mut self.stage, Stage::Backoff) else {
            return Ok(());
        };
        if stored.is_some() {
            // The target may have lost what follows its offset.
            self.flow.durable.clear();
        }
        let log = self.fetch_bounds(cx)?;
        // An offset is stored under the sink's name, so another table on the same server finds that of the previous one.
        let stored = stored.filter(|_| !self.has_new_target);
        if self.has_new_target || (stored.is_none() && self.offset.as_ref().is_some_and(|offset| offset.is_stored)) {
            self.start_over(log.0).map_err(Failure::Fatal)?;
        }
        let offset = SinkOffset::resume(self.offset.as_ref(), stored, &topic_id, log).map_err(Failure::Fatal)?;
        let consumer = cx.consumer().map_err(Failure::Fatal)?;
        (consumer.assign(&self.partition, StartOffset::At(offset.next))).map_err(retry_if_missing)?;
        self.stage = Stage::Publishing(Box::new(Pipeline {
            writer,
            is_writing: false,
            write_began_at: Duration::ZERO,
            unwritten: Vec::new(),
            rejection: None,
            next: Default::default(),
            position: offset.next,
        }));
        self.offset = Some(offset);
        Ok(())
    }

    /// Fills a target that lacks the published records. That is safe only if it keeps the last value of each key, because
    /// it, or a consumer of it, may still have them. `first` is the start of the partition's log.
    fn start_over(&mut self, first: i64) -> Result<()> {
        // After an error, the next attempt takes the group's offset, which the user may have reset.
        self.offset = None;
        self.flow.durable.clear();
        let (sink, partition, group) = (&self.plan.endpoint.name, self.partition.partition, &self.plan.group);
        let cause = match self.has_new_target {
            true => "the target has changed",
            false => "the target has lost its offset",
        };
        if !self.plan.options.adapter.keeps_last_value() {
            let message = format!("{cause}, so it probably lacks the records that the group {group} has published");
            return Err(Error::new(ErrorKind::OffsetsLost, message).advised(
                "to publish the topic again, give the sink a new name; to continue without those records, reset that group \
                 with kafka-consumer-groups --reset-offsets --all-topics --to-current --execute",
            ));
        }
        if first > 0 {
            let message =
                format!("{cause}, and cannot be filled again: the records before offset {first} were deleted");
            return Err(Error::new(ErrorKind::OffsetsLost, message).advised(
                "to continue without them, reset the sink's group with kafka-consumer-groups --reset-offsets \
                 --all-topics --to-earliest --execute; a compacted topic keeps the last value of each key",
            ));
        }
        self.status.update(|status| status.errors += 1);
        if log_throttle::left_out(&format!("{group} {partition} {cause}")).is_some() {
            let description = &self.plan.endpoint.description;
            tracing::warn!(
                sink,
                partition,
                description,
                "{cause}, so the sink writes again all records that the partition retains"
            );
        }
        Ok(())
    }

    /// Handles the outcome of the write in flight, if it has one.
    fn receive(&mut self, cx: &Context, args: StepArgs) -> AttemptResult {
        let (Stage::Publishing(pipeline), Some(offset)) = (&mut self.stage, &mut self.offset) else {
            return Ok(());
        };
        let now = args.now.elapsed;
        let reply = (pipeline.writer.poll()).map_err(|error| adapter_failure(error, ErrorKind::Production))?;
        let (written, failure) = match reply {
            Some(FromWriter::Written(records, is_stored)) => {
                (offset.is_stored, self.has_new_target) = (is_stored, false);
                fail_point("sink-written");
                self.flow.on_written(&records, offset);
                (records.len(), None)
            }
            Some(FromWriter::Failed(mut records, durable, error)) => {
                let sent = records.len();
                self.flow.on_failed(&mut records, durable, offset);
                (sent - records.len(), Some((records, error)))
            }
            Some(FromWriter::Opened(_)) | None => return Ok(()),
        };
        pipeline.is_writing = false;
        if written > 0 {
            self.retry.failures = 0;
            self.status.advance(now, |status| status.records += written as u64);
        }
        let Some((mut records, error)) = failure else {
            return Ok(());
        };
        if error.kind() != ConnectErrorKind::Rejected {
            self.flow.batch_limit = 1;
            if !error.is_full {
                return Err(adapter_failure(error, ErrorKind::Production));
            }
            pipeline.unwritten.extend((!records.is_empty()).then_some(records));
            let is_stuck = written == 0 && now >= pipeline.write_began_at + SLOW_ATTEMPT;
            match self.retry.failures {
                ..UNREPORTED_FULL_ATTEMPTS if !is_stuck => self.retry.back_off(now),
                _ => (self.retry).record_failure(&self.status, &adapter_error(error, ErrorKind::Production), now),
            }
        } else if records.len() > 1 {
            let second = records.split_off(records.len() / 2);
            pipeline.unwritten.extend([second, records]);
        } else {
            let failed = &mut self.last_failed;
            let handle = |record| Rejection::handle(cx, args, &self.plan, &self.partition, record, error, failed);
            pipeline.rejection = records.pop().map(handle);
        }
        Ok(())
    }

    fn publish(&mut self, cx: &mut Context, args: StepArgs) -> AttemptResult<bool> {
        self.receive(cx, args)?;
        let (Stage::Publishing(pipeline), Some(offset)) = (&mut self.stage, &mut self.offset) else {
            return Ok(false);
        };
        let now = args.now.elapsed;
        if let Some(rejection) = &mut pipeline.rejection {
            offset.next = rejection.poll(cx)? + 1;
            pipeline.rejection = None;
            self.status.advance(now, |status| status.rejected += 1);
        }
        if args.is_stopping {
            return Ok(false);
        }
        let end = pipeline.fetch(cx, &self.partition)?;
        if !pipeline.is_writing && now >= self.retry.next_attempt_at {
            let records = pipeline.take_batch(&self.flow);
            pipeline.is_writing = !records.is_empty();
            if !pipeline.is_writing || is_injected("SinkOffsetBeforeWrite") {
                offset.next = pipeline.position;
            }
            if pipeline.is_writing {
                pipeline.write_began_at = now;
                pipeline.writer.send(records);
                // Start collecting the next batch now, because the worker may not be woken before the write ends.
                pipeline.fetch(cx, &self.partition)?;
            } else if end.is_some_and(|end| end <= offset.next) {
                (self.retry.failures, self.has_new_target) = (0, false);
                self.status.advance(now, |_| {});
            }
        }
        if let Some(end) = end {
            self.status
                .update(|status| status.lag = Some(u64::try_from(end - offset.next).unwrap_or(0)));
        }
        Ok(false)
    }

    /// Commits the offset if that is due. Returns when to call again, or `None` if the offset is committed.
    fn commit(&mut self, cx: &mut Context, args: StepArgs) -> Result<Option<Duration>> {
        let now = args.now.elapsed;
        let has_failed = match take_response(&mut self.commit) {
            Some(Err(error)) => {
                self.committed = None;
                if error.class == ErrorClass::Fatal {
                    return Err(error.into());
                }
                report(&self.status, &error.into());
                true
            }
            Some(Ok(_)) => {
                fail_point("sink-committed");
                false
            }
            None => false,
        };
        let Some(offset) = self.offset.as_ref().filter(|_| !self.has_new_target) else {
            return Ok(None);
        };
        let is_new = self.committed != Some(offset.next);
        let due = match is_new {
            true if args.is_stopping && !has_failed => now,
            true => self.commit_sent_at + COMMIT_INTERVAL,
            // Recommit only while publishing. A worker that keeps failing may be a zombie with an outdated offset.
            false if matches!(self.stage, Stage::Publishing(_)) && !args.is_stopping => {
                self.commit_sent_at + RECOMMIT_INTERVAL
            }
            false => Duration::MAX,
        };
        if self.commit.is_none() && now >= due {
            (self.committed, self.commit_sent_at) = (Some(offset.next), now);
            let offset = offset.to_commit(&self.partition, &self.plan.endpoint.description);
            self.commit = Some(cx.send(GroupRequest::CommitOffsets {
                identity: GroupIdentity::non_member(&self.plan.group),
                offsets: vec![self.first_group.as_deref().into_iter().fold(offset, with_first_group)],
            }));
        }
        Ok(match self.commit {
            Some(_) => Some(now + COMMIT_INTERVAL),
            None => is_new.then_some(due),
        })
    }
}

impl Pipeline {
    /// Returns the records of the next write. It is empty only if everything before `position` is published.
    fn take_batch(&mut self, flow: &FlowControl) -> Vec<SinkRecord> {
        let mut records = self.unwritten.pop().unwrap_or_else(|| {
            let mut fetched = std::mem::take(&mut self.next).0;
            fetched.retain(|record| !flow.durable.contains(&record.offset));
            fetched
        });
        if records.len() > flow.batch_limit {
            self.unwritten.push(records.split_off(flow.batch_limit));
        }
        records
    }

    /// Fills the next batch. Returns the end of the partition, if it is known.
    fn fetch(&mut self, cx: &mut Context, partition: &TopicPartition) -> AttemptResult<Option<i64>> {
        let consumer = cx.consumer().map_err(Failure::Fatal)?;
        let (records, bytes) = &mut self.next;
        while records.len() < BATCH_RECORDS && *bytes < BATCH_BYTES {
            // If the offset is out of range, the worker restarts, and `SinkOffset::resume` reports any lost records.
            match (consumer.fetch(partition, BATCH_RECORDS - records.len())).map_err(retry_if_missing)? {
                Fetched::Records(batch) if !batch.is_empty() => {
                    for record in (0..batch.len()).map(|n| batch.get(n)) {
                        let record = to_sink_record(&record);
                        let headers = record.headers.iter().map(|(_, value)| value);
                        let parts = [&record.key, &record.value].into_iter().chain(headers);
                        *bytes += parts.flatten().map(Vec::len).sum::<usize>();
                        self.position = record.offset + 1;
                        records.push(record);
                    }
                }
                Fetched::End { position } => {
                    self.position = self.position.max(position);
                    return Ok(Some(self.position));
                }
                Fetched::Records(_) | Fetched::Nothing => break,
            }
        }
        Ok(consumer.end(partition))
    }
}

fn to_sink_record(record: &RawRecord<'_>) -> SinkRecord {
    let SourceRecord {
        key,
        value,
        timestamp,
        headers,
        ..
    } = SourceRecord::copy_of(0, record);
    SinkRecord {
        offset: record.offset,
        timestamp,
        key,
        value,
        headers,
    }
}

impl Worker for SinkWorker {
    fn step(&mut self, cx: &mut Context, args: StepArgs) -> Result<Next> {
        let has_more_work = match self.advance(cx, args) {
            Ok(has_more_work) => has_more_work,
            Err(Failure::Pending(_)) => false,
            Err(Failure::Unfinished(_)) => true,
            Err(Failure::Retriable(error)) => {
                self.release(cx);
                self.retry.record_failure(&self.status, &error, args.now.elapsed);
                false
            }
            Err(Failure::Fatal(error)) => return Err(error.at(self.partition.topic.clone(), self.partition.partition)),
        };
        let commit_at = self.commit(cx, args)?;
        let retry_at = Some(self.retry.next_attempt_at).filter(|at| *at > args.now.elapsed);
        let is_busy = matches!(&self.stage, Stage::Publishing(p) if p.is_writing || p.rejection.is_some());
        Ok(match commit_at {
            _ if has_more_work => Next::Again,
            None if args.is_stopping && !is_busy => Next::Stopped,
            _ => Next::WaitUntil(commit_at.into_iter().chain(retry_at).min().unwrap_or(Duration::MAX)),
        })
    }

    fn pause(&mut self, cx: &mut Context, error: &Error, now: Duration) {
        self.release(cx);
        // Retry only the failed record, so that the attempts repeat no other.
        self.flow.batch_limit = 1;
        let error = Error::new(error.kind(), format!("paused until this is corrected: {error}"));
        self.retry.record_failure(&self.status, &error, now);
    }

    fn release(&mut self, cx: &mut Context) {
        if let Stage::Publishing(_) = std::mem::replace(&mut self.stage, Stage::Backoff)
            && let Ok(consumer) = cx.consumer()
        {
            consumer.unassign(&self.partition);
        }
    }
}
