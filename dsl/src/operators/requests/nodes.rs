//! The reply operators: `SendReply` sends results, and `RepeatReply` stores them and sends them to retries.
use std::{borrow::Cow, cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    format::{Address, MAX_WAITING_RETRIES, Reply, ReplyState, Ticket, trace_of},
    headers::TOKEN,
    outbox::Outbox,
    token::FirstAttempt,
};
use crate::{
    engine::{
        Children, DropReason, NodeFactory, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        TaskContext, deadlines::Expiry, mutants::is_injected, port, requests::TICKET, warnings::Throttle,
    },
    serde::{SerdeContext, SharedSerde, write_at},
    store::{Handle, KeyValueStore, StoreFailure},
    stream::factory,
};

pub(super) type Failure = Box<ProcessError>;
type OwnStore<V> = (KeyValueStore<Vec<u8>, V>, Option<Rc<Expiry>>);

/// Opens the store of a node. If rows expire `by_arrival`, the node must report arrival times to the returned expiry.
pub(super) fn own_store<V: 'static>(scope: &NodeScope<'_>, by_arrival: bool) -> Result<OwnStore<V>, Failure> {
    let failure = |reason: String| ProcessError::new(ProcessErrorKind::StoreNotConnected, scope.name(), reason);
    let mut all = scope.store_access().into_iter();
    let own = all.find(|store| scope.stores().contains(&store.name));
    let own = own.ok_or_else(|| failure("it has no store".to_owned()))?;
    let expiry = scope.context().expiry(&own.name).filter(|_| by_arrival);
    expiry.iter().for_each(|expiry| expiry.observe_arrival(-1));
    Ok((KeyValueStore::open(&own).map_err(failure)?, expiry))
}

pub(super) fn store_error(node: &Arc<str>, failure: StoreFailure) -> Failure {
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

/// A follower names the request of each reply. If a promotion must repeat that reply, it can then write the first one instead.
fn with_token<'a>(cx: &TaskContext, trace: &'a Headers, token: &[u8]) -> Cow<'a, Headers> {
    let mut headers = Cow::Borrowed(trace);
    if cx.following.is_silent.get() {
        headers.to_mut().add(TOKEN, Some(token));
    }
    headers
}

const SECOND_RESULT: &str =
    "their request already has a result; give reply() one record per request, and use exactly-once processing";

const NO_REQUEST: &str = "they belong to no waiting request; a processor before reply() must forward the headers of its \
                          input, and declare Processing::hold if it forwards them later";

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
            drop_result(cx, &self.warning, &self.name, NO_REQUEST);
            return Ok(());
        };
        if *self.last_token.borrow() == token {
            drop_result(cx, &self.warning, &self.name, SECOND_RESULT);
            return Ok(());
        }
        let reply = match self.serialize(cx, record.value, &address) {
            Ok(reply) => reply,
            Err(error) => return cx.production_failed(error.in_sink(), record.timestamp, record.headers),
        };
        self.last_token.borrow_mut().clone_from(&token);
        let trace = trace_of(record.headers);
        let store = |reply| {
            let replied = ReplyState::Replied(reply);
            self.store
                .forward(cx, Record::new(&token, &replied, record.timestamp, &trace))
        };
        let headers = with_token(cx, &trace, &token);
        let is_sent = self.outbox.send(cx, &address, &reply, &headers, record.timestamp)?;
        if !is_sent || cx.drops_records(|| store(reply))? {
            store(Reply::unwritable())?;
        }
        Ok(())
    }
}

/// Keeps each reply, and sends it to the retries that wait for it.
struct RepeatReply {
    name: Arc<str>,
    rows: KeyValueStore<Vec<u8>, ReplyState>,
    expiry: Option<Rc<Expiry>>,
    /// Whether a retry can arrive before the result.
    may_wait: bool,
    outbox: Outbox,
    warning: RefCell<Throttle>,
}

pub(super) fn repeat(topics: Vec<Arc<str>>, by_arrival: bool, may_wait: bool) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let (rows, expiry) = own_store(scope, by_arrival)?;
        Ok(port(RepeatReply {
            name: scope.name().clone(),
            rows,
            expiry,
            may_wait,
            outbox: Outbox::take(scope, &topics)?,
            warning: RefCell::default(),
        }))
    })
}

/// A reply, and the attempts that can now get it.
type Served = Option<(Reply, Vec<Address>)>;

impl RepeatReply {
    fn update(&self, cx: &TaskContext, token: &Vec<u8>, update: &ReplyState) -> Result<Served, StoreFailure> {
        let (mut retries, mut extra_copies) = match self.rows.get(token)? {
            Some(ReplyState::Replied(reply)) => return Ok(self.update_replied(cx, reply, update)),
            Some(ReplyState::Pending { retries, extra_copies }) => (retries, extra_copies),
            _ => (Vec::new(), 0),
        };
        match update {
            ReplyState::Replied(reply) => {
                self.rows.put(token, update)?;
                return Ok((!retries.is_empty()).then(|| (reply.clone(), retries)));
            }
            ReplyState::Dropped(first, reply) if extra_copies == 0 => {
                self.rows.put(token, &ReplyState::Replied(reply.clone()))?;
                retries.insert(0, first.clone());
                return Ok(Some((reply.clone(), retries)));
            }
            ReplyState::Dropped(..) => extra_copies -= 1,
            ReplyState::Pending { retries, .. } if !self.may_wait => {
                let reply = Reply::no_result("it has been processed, but its reply is no longer stored");
                return Ok(Some((reply, retries.clone())));
            }
            ReplyState::Pending { .. } if is_injected("WaitingRetryDropped") => {}
            ReplyState::Pending {
                retries: more,
                extra_copies: added,
            } => {
                extra_copies = extra_copies.saturating_add(*added);
                retries.extend_from_slice(more);
                let replaced = retries.drain(..retries.len().saturating_sub(MAX_WAITING_RETRIES));
                replaced.for_each(|_| cx.count_dropped_as(DropReason::Superseded));
            }
        }
        self.rows.put(token, &ReplyState::Pending { retries, extra_copies })?;
        Ok(None)
    }

    fn update_replied(&self, cx: &TaskContext, reply: Reply, update: &ReplyState) -> Served {
        match update {
            ReplyState::Pending { retries, .. } => return Some((reply, retries.clone())),
            ReplyState::Replied(second) if reply != *second && *second != Reply::unwritable() => {
                drop_result(cx, &self.warning, &self.name, SECOND_RESULT);
            }
            _ => {}
        }
        None
    }
}

impl Receiver<Vec<u8>, ReplyState> for RepeatReply {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Vec<u8>, ReplyState>) -> ProcessResult {
        let (token, timestamp, trace) = (record.key, record.timestamp, record.headers);
        if let Some(expiry) = &self.expiry {
            expiry.observe_arrival(FirstAttempt::of(token).arrival.unwrap_or(-1));
        }
        let apply = |update: &ReplyState| {
            let applied = cx.with_record_time(timestamp, None, || self.update(cx, token, update));
            applied.map(Some).or_else(|e| {
                cx.operator_failed(store_error(&self.name, e), timestamp, trace)
                    .map(|()| None)
            })
        };
        let served = match apply(record.value)? {
            None if matches!(record.value, ReplyState::Replied(_)) => apply(&ReplyState::Replied(Reply::unwritable()))?,
            applied => applied,
        };
        let Some((reply, attempts)) = served.flatten() else {
            return Ok(());
        };
        let headers = with_token(cx, trace, token);
        attempts
            .iter()
            .try_for_each(|address| self.outbox.send(cx, address, &reply, &headers, timestamp).map(drop))
    }
}
