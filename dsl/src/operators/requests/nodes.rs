//! The request operators: `AdmitRequest` separates first attempts from retries, `SendReply` sends results, and
//! `RepeatReply` resends them.
//!
//! The first attempt of a request gets a *token*, which is its key in the reply store. It carries the token and the
//! caller's reply address through the user's operators in a header, the *ticket*.
use std::{cell::RefCell, sync::Arc};

use millstream_state::Headers;

use super::{
    format::{Address, Reply, ReplyState, Ticket, request_id},
    headers::{NO_RESULT, TICKET},
    outbox::{Outbox, take_child},
};
use crate::{
    engine::{
        Children, DropReason, NodeFactory, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        StreamPort, TaskContext, Upcoming, mutants::is_injected, port, receiver::deliver, warnings::Throttle,
    },
    serde::{SerdeContext, SharedSerde, framing::put_field, write_at, write_key},
    store::{Handle, KeyValueStore, StoreFailure},
    stream::factory,
};

/// How many retries of one request can wait for its result. A further retry replaces the oldest.
const MAX_WAITING_RETRIES: usize = 16;

type Failure = Box<ProcessError>;

fn own_store<V: 'static>(scope: &NodeScope<'_>) -> Result<KeyValueStore<Vec<u8>, V>, Failure> {
    let mut all = scope.store_access().into_iter();
    let own = all.find(|store| scope.stores().contains(&store.name));
    own.ok_or_else(|| "it has no store".to_owned())
        .and_then(|access| KeyValueStore::open(&access))
        .map_err(|reason| ProcessError::new(ProcessErrorKind::StoreNotConnected, scope.name(), reason))
}

fn store_error(node: &Arc<str>, failure: StoreFailure) -> Failure {
    ProcessError::caused(failure.kind(), node, failure)
}

/// Counts a dropped result and logs a throttled warning.
#[cold]
fn drop_result(cx: &TaskContext, warning: &RefCell<Throttle>, operator: &str, reason: &str) {
    cx.count_dropped();
    if let Some(count) = warning.borrow_mut().add(cx.wall_clock_ms()) {
        tracing::warn!(task = cx.task_id(), operator, count, "results were dropped: {reason}");
    }
}

const SECOND_RESULT: &str =
    "their request already has a result; give reply() one record per request, and use exactly-once processing";

const REQUEST_DROPPED: &str = "an operator has dropped the request: a filter, a join without a match, a late record, or an error \
                       that a handler has skipped";

/// Forwards the first attempt of a request with a ticket. Sends retries to `RepeatReply` instead.
struct AdmitRequest<K, V> {
    name: Arc<str>,
    key: SharedSerde<K>,
    /// Maps a request ID and a record key to the request's token.
    tokens: KeyValueStore<Vec<u8>, Vec<u8>>,
    retries: StreamPort<Vec<u8>, ReplyState>,
    children: Children<K, V>,
}

pub(super) fn admit<K: 'static, V: 'static>(key: SharedSerde<K>, retries: Arc<str>) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port(AdmitRequest::<K, V> {
            name: scope.name().clone(),
            key: key.clone(),
            tokens: own_store(scope)?,
            retries: take_child(scope, &retries)?,
            children: scope.children()?,
        }))
    })
}

impl<K, V> AdmitRequest<K, V> {
    /// Returns the token of a request, and whether this is its first attempt.
    fn token(&self, cx: &TaskContext, record: &Record<'_, K, V>, id: &[u8]) -> Result<(Vec<u8>, bool), Failure> {
        // IDs are scoped by key, because the same ID with another key may be in another partition anyway.
        let (mut key, mut row) = (Vec::new(), Vec::with_capacity(128));
        cx.try_call(&self.name, || write_key(&*self.key, record.key, &mut key))?;
        put_field(Some(id), &mut row);
        row.extend(key);
        if let Some(token) = self.tokens.get(&row).map_err(|e| store_error(&self.name, e))? {
            return Ok((token, is_injected("RetryProcessedAgain")));
        }
        let origin = [cx.partition().into(), cx.offset(), record.timestamp].map(i64::to_be_bytes);
        let token = [id, origin.as_flattened()].concat();
        cx.with_record_time(record.timestamp, None, || self.tokens.put(&row, &token))
            .map_err(|e| store_error(&self.name, e))?;
        Ok((token, true))
    }

    fn forward(&self, cx: &TaskContext, record: Record<'_, K, V>, ticket: Option<&Ticket>) -> ProcessResult {
        // Replace any ticket that the caller has sent. Work on a copy, so that dead letters keep the original headers.
        let headers = record.headers.clone();
        headers.remove(TICKET);
        headers.add(TICKET, ticket.map(Ticket::encode).as_deref());
        self.children.forward(cx, record.with_own_headers(&headers))
    }

    fn send_to_store(&self, cx: &TaskContext, token: &Vec<u8>, update: &ReplyState, timestamp: i64) -> ProcessResult {
        deliver(
            cx,
            &self.retries,
            Record::new(token, update, timestamp, cx.no_headers()),
        )
    }
}

impl<K, V> Receiver<K, V> for AdmitRequest<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let Some(id) = request_id(record.headers) else {
            return self.forward(cx, record, None);
        };
        let (token, is_first) = match self.token(cx, &record, &id) {
            Ok(found) => found,
            Err(error) => return cx.operator_failed(error, record.timestamp, record.headers),
        };
        let address = Address::from_headers(record.headers, &id);
        let ticket = Ticket { token, address };
        if is_first {
            let outer = cx.request_continues.replace(false);
            self.forward(cx, record, Some(&ticket))?;
            if cx.request_continues.replace(outer) {
                return Ok(());
            }
            // The user's operators have dropped the request, so no result can follow and contradict an error reply.
            // Store that reply, and let this attempt wait for it like a retry, so that `RepeatReply` sends it.
            let reply = Reply::error(REQUEST_DROPPED);
            reply.headers.add(NO_RESULT, Some(&[]));
            self.send_to_store(cx, &ticket.token, &ReplyState::Replied(reply), record.timestamp)?;
        }
        self.send_to_store(
            cx,
            &ticket.token,
            &ReplyState::Pending(vec![ticket.address]),
            record.timestamp,
        )
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}

/// Sends a result to its caller first, and then to the reply store, which may be behind a repartition topic.
struct SendReply<V> {
    name: Arc<str>,
    value: SharedSerde<V>,
    outbox: Outbox,
    last_token: RefCell<Vec<u8>>,
    warning: RefCell<Throttle>,
    store: Children<Vec<u8>, ReplyState>,
}

pub(super) fn respond<K: 'static, V: 'static>(value: SharedSerde<V>, topics: Vec<Arc<str>>) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port::<K, V>(SendReply {
            name: scope.name().clone(),
            value: value.clone(),
            outbox: Outbox::take(scope, &topics)?,
            last_token: RefCell::default(),
            warning: RefCell::default(),
            store: scope.children()?,
        }))
    })
}

impl<V> SendReply<V> {
    fn serialize(&self, cx: &TaskContext, result: &V, address: &Address) -> Result<Reply, Failure> {
        let (headers, mut bytes) = (Headers::new(), Vec::new());
        let serde_context = SerdeContext::value(self.outbox.topic(address), &headers);
        let is_present = cx
            .call(&self.name, || {
                write_at(&*self.value, result, &serde_context, &mut bytes)
            })?
            .map_err(|error| ProcessError::caused(ProcessErrorKind::Serialization, &self.name, error))?;
        let value = is_present.then_some(bytes);
        Ok(Reply { value, headers })
    }
}

impl<K, V> Receiver<K, V> for SendReply<V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let ticket = match record.headers.last(TICKET).map(|header| header.value) {
            Some(None) => return Ok(()),
            ticket => ticket.flatten().and_then(|bytes| Ticket::decode(&bytes).ok()),
        };
        let Some(Ticket { token, address }) = ticket else {
            let reason = "they belong to no request; a processor before reply() must forward the headers of its input";
            drop_result(cx, &self.warning, &self.name, reason);
            return Ok(());
        };
        if *self.last_token.borrow() == token {
            drop_result(cx, &self.warning, &self.name, SECOND_RESULT);
            return Ok(());
        }
        self.last_token.borrow_mut().clone_from(&token);
        let reply = match self.serialize(cx, record.value, &address) {
            Ok(reply) => reply,
            Err(error) => return cx.production_failed(error.in_sink(), record.timestamp, record.headers),
        };
        cx.request_continues.set(true);
        self.outbox.send(cx, &address, &reply, record.timestamp)?;
        let replied = ReplyState::Replied(reply);
        let replied = Record::new(&token, &replied, record.timestamp, cx.no_headers());
        self.store.forward(cx, replied)
    }
}

/// Keeps each reply, and sends it to the retries that wait for it.
struct RepeatReply {
    name: Arc<str>,
    rows: KeyValueStore<Vec<u8>, ReplyState>,
    outbox: Outbox,
    warning: RefCell<Throttle>,
}

pub(super) fn repeat(topics: Vec<Arc<str>>) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port(RepeatReply {
            name: scope.name().clone(),
            rows: own_store(scope)?,
            outbox: Outbox::take(scope, &topics)?,
            warning: RefCell::default(),
        }))
    })
}

impl RepeatReply {
    /// Applies an update to the reply store. If retries can now be served, returns the reply and their addresses.
    fn update(
        &self,
        cx: &TaskContext,
        token: &Vec<u8>,
        update: &ReplyState,
    ) -> Result<Option<(Reply, Vec<Address>)>, StoreFailure> {
        match (self.rows.get(token)?, update) {
            (None, ReplyState::Pending(_)) if is_injected("WaitingRetryDropped") => {}
            (None, _) => self.rows.put(token, update)?,
            (Some(ReplyState::Replied(reply)), ReplyState::Pending(retries)) => {
                return Ok(Some((reply, retries.clone())));
            }
            (Some(ReplyState::Pending(retries)), ReplyState::Replied(reply)) => {
                self.rows.put(token, update)?;
                return Ok(Some((reply.clone(), retries)));
            }
            (Some(ReplyState::Pending(mut retries)), ReplyState::Pending(more)) => {
                retries.extend_from_slice(more);
                let replaced = retries.drain(..retries.len().saturating_sub(MAX_WAITING_RETRIES));
                replaced.for_each(|_| cx.count_dropped_as(DropReason::Superseded));
                self.rows.put(token, &ReplyState::Pending(retries))?;
            }
            (Some(ReplyState::Replied(first)), ReplyState::Replied(second)) if first != *second => {
                drop_result(cx, &self.warning, &self.name, SECOND_RESULT);
            }
            (Some(ReplyState::Replied(_)), ReplyState::Replied(_)) => {}
        }
        Ok(None)
    }
}

impl Receiver<Vec<u8>, ReplyState> for RepeatReply {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Vec<u8>, ReplyState>) -> ProcessResult {
        match cx.with_record_time(record.timestamp, None, || self.update(cx, record.key, record.value)) {
            Ok(None) => Ok(()),
            Ok(Some((reply, retries))) => retries
                .iter()
                .try_for_each(|address| self.outbox.send(cx, address, &reply, record.timestamp)),
            Err(failure) => cx.operator_failed(store_error(&self.name, failure), record.timestamp, record.headers),
        }
    }
}
