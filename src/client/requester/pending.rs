//! The requests that await a reply, shared by the callers and the I/O thread. Each call is one numbered *attempt*.
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

use super::{RequestError, metadata::PartitionCount};
use crate::{
    cluster::{
        Headers,
        internal::{RecordPrint, Waker},
    },
    runtime::io::wake::ThreadWaker,
};

/// A serialized request or reply that can move between threads.
pub(super) struct Message {
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Message {
    pub(super) fn new(key: Option<&[u8]>, value: Option<&[u8]>, from: &Headers) -> Self {
        let mut headers = Vec::new();
        from.for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        Self {
            key: key.map(<[u8]>::to_vec),
            value: value.map(<[u8]>::to_vec),
            headers,
        }
    }

    pub(super) fn headers(&self) -> Headers {
        let headers = Headers::new();
        (self.headers.iter()).for_each(|(name, value)| headers.add(name, value.as_deref()));
        headers
    }

    fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(name, value)| name.len() + length(value));
        length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

type ReplyResult = Result<Message, RequestError>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) requests: usize,
    pub(super) bytes: usize,
    pub(super) timeout: Duration,
}

struct Attempt {
    bytes: usize,
    caller: oneshot::Sender<ReplyResult>,
    /// The hash of the record, which matches a rejection to this attempt. Set once the producer accepts the record.
    fingerprint: Option<RecordPrint>,
}

#[derive(Default)]
pub(super) struct AttemptTable {
    next_attempt_number: u64,
    /// The attempts that await a reply, by attempt number.
    waiting: FxHashMap<u64, Attempt>,
    bytes: usize,
    /// The requests that the producer has not accepted yet, by partition and attempt number.
    pub(super) unsent: BTreeMap<(i32, u64), Message>,
    /// The last error of the producer or the consumer. It is cleared when a reply arrives.
    pub(super) last_error: Option<String>,
    /// Whether the producer has failed because a broker rejected a request.
    pub(super) has_rejected: bool,
    /// Whether the I/O thread will soon wake up to flush. It then sends new requests, so callers need not wake it.
    pub(super) is_flush_scheduled: bool,
}

impl AttemptTable {
    fn remove(&mut self, number: u64) -> Option<Attempt> {
        self.waiting
            .remove(&number)
            .inspect(|attempt| self.bytes -= attempt.bytes)
    }

    pub(super) fn mark_sent(&mut self, number: u64, fingerprint: RecordPrint) {
        self.waiting
            .entry(number)
            .and_modify(|attempt| attempt.fingerprint = Some(fingerprint));
    }

    /// Fails the attempt whose record a broker has rejected. If several attempts have this fingerprint, none of them is
    /// failed: it is unknown which one was rejected, and the others may have been written.
    pub(super) fn reject(&mut self, fingerprint: RecordPrint, why: String) {
        self.has_rejected = true;
        let matching_attempts = self
            .waiting
            .iter()
            .filter(|(_, attempt)| attempt.fingerprint == Some(fingerprint));
        if let [number] = matching_attempts.map(|(number, _)| *number).collect::<Vec<_>>()[..] {
            self.complete(number, Err(RequestError::Rejected(why)));
        }
    }

    pub(super) fn complete(&mut self, number: u64, outcome: ReplyResult) {
        if let Some(attempt) = self.remove(number) {
            // The caller may have stopped waiting.
            let _ = attempt.caller.send(outcome);
        }
    }
}

#[derive(Default)]
pub(super) struct Pending {
    /// A random client ID. A correlation ID is this ID followed by the attempt number.
    client: [u8; 16],
    table: Mutex<AttemptTable>,
    pub(super) waker: Arc<ThreadWaker>,
    pub(super) request_partitions: PartitionCount,
    pub(super) reply_partitions: PartitionCount,
    is_closed: AtomicBool,
}

impl Pending {
    pub(super) fn new() -> Self {
        Self {
            client: uuid::Uuid::new_v4().into_bytes(),
            ..Self::default()
        }
    }

    pub(super) fn table(&self) -> MutexGuard<'_, AttemptTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn correlation_id(&self, number: u64) -> Vec<u8> {
        [&self.client[..], &number.to_be_bytes()].concat()
    }

    /// Returns the attempt number in a correlation ID, or `None` if the ID belongs to another client.
    pub(super) fn attempt_number(&self, correlation_id: &[u8]) -> Option<u64> {
        let number = correlation_id.strip_prefix(&self.client)?;
        number.try_into().ok().map(u64::from_be_bytes)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Queues a request and waits for its reply. Dropping the future withdraws the request if it is still unsent.
    pub(super) async fn call(&self, partition: i32, request: Message, limits: Limits) -> ReplyResult {
        let (caller, mut reply) = oneshot::channel();
        let guard = self.queue(partition, request, limits, caller)?;
        if let Ok(Ok(outcome)) = tokio::time::timeout(limits.timeout, &mut reply).await {
            return outcome;
        }
        let error = guard.expire(limits.timeout);
        // The reply may have arrived just after the timeout.
        reply.try_recv().unwrap_or(Err(error))
    }

    fn queue(
        &self,
        partition: i32,
        request: Message,
        limits: Limits,
        caller: oneshot::Sender<ReplyResult>,
    ) -> Result<AttemptGuard<'_>, RequestError> {
        let bytes = request.bytes();
        if bytes > limits.bytes {
            let why = format!("it has {bytes} bytes, but max_pending_bytes is {}", limits.bytes);
            return Err(RequestError::Rejected(why));
        }
        let mut table = self.table();
        if table.waiting.len() >= limits.requests || table.bytes + bytes > limits.bytes {
            return Err(RequestError::Overloaded);
        }
        let number = table.next_attempt_number;
        table.next_attempt_number += 1;
        table.bytes += bytes;
        let fingerprint = None;
        table.waiting.insert(
            number,
            Attempt {
                bytes,
                caller,
                fingerprint,
            },
        );
        table.unsent.insert((partition, number), request);
        if !table.is_flush_scheduled {
            drop(table);
            self.waker.wake();
        }
        Ok(AttemptGuard {
            pending: self,
            partition,
            number,
        })
    }
}

/// A guard that removes an attempt from the table when it is dropped.
struct AttemptGuard<'a> {
    pending: &'a Pending,
    partition: i32,
    number: u64,
}

impl AttemptGuard<'_> {
    /// Withdraws a timed-out request and returns its error. The I/O thread holds the table's lock while it passes a
    /// request to the producer. So if the request is still in `unsent` here, it will never be sent.
    fn expire(&self, timeout: Duration) -> RequestError {
        let mut table = self.pending.table();
        let is_unsent = table.unsent.remove(&(self.partition, self.number)).is_some();
        let cause = table.last_error.as_deref();
        if is_unsent {
            let cause = cause.unwrap_or("check the brokers and the network");
            return RequestError::NotSent(format!("the producer has not accepted it within {timeout:?}; {cause}"));
        }
        let cause =
            cause.unwrap_or("check that the application is running, has no backlog and allows this reply topic");
        RequestError::Unknown(format!("no reply within {timeout:?}; {cause}"))
    }
}

impl Drop for AttemptGuard<'_> {
    fn drop(&mut self) {
        let mut table = self.pending.table();
        table.unsent.remove(&(self.partition, self.number));
        table.remove(self.number);
    }
}
