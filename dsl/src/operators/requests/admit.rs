//! Decides whether a valid request is a first attempt or a retry, and whether it is still wanted.
//!
//! A first attempt gets a *token*, which is its key in the reply store. It carries the token and the caller's reply
//! address through the user's operators in a header, the *ticket*.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use super::{
    arrival::{Arrival, digest},
    format::{Address, Reply, ReplyState, Ticket, request_id, trace_of},
    hop::error_reply,
    nodes::{Failure, own_store, store_error},
    outbox::take_child,
    source::count_rejection,
    token::{FirstAttempt, time_of},
};
use crate::{
    engine::{
        Children, NodeFactory, ProcessResult, Receiver, Record, StreamPort, TaskContext, Upcoming,
        deadlines::Expiry,
        mutants::is_injected,
        port,
        receiver::deliver,
        requests::{Progress, ticket_of, with_ticket},
        warnings::Throttle,
    },
    serde::{SharedSerde, framing::put_field, with_sorted_sets, write_key},
    store::KeyValueStore,
    stream::factory,
};

const CHANGED_VALUE: &str = "its ID belongs to an earlier request with another value; give a new request a new ID";
const PAST_DEADLINE: &str = "its deadline has passed; check the application's lag and the caller's clock";
const IN_HISTORY: &str =
    "its first attempt was before the cut-over of a warm start, so only the history has counted it";

enum Admission {
    First,
    Retry,
    /// The dead letter of a first attempt has been sent again. Its caller already has a reply.
    DeadLetter,
    /// A first attempt that the history has counted.
    InHistory,
    /// Any other attempt from before the cut-over.
    Ignored,
    Rejected(&'static str),
}

/// Forwards the first attempt of a request with a ticket. Sends retries to `RepeatReply` instead.
struct AdmitRequest<K, V> {
    name: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    /// Maps a request ID and a record key to the request's token.
    tokens: KeyValueStore<Vec<u8>, Vec<u8>>,
    /// Set if IDs expire by arrival time.
    expiry: Option<Rc<Expiry>>,
    warning: RefCell<Throttle>,
    retries: StreamPort<Vec<u8>, ReplyState>,
    children: Children<K, V>,
}

pub(super) fn admit<K: 'static, V: 'static>(
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    retries: Arc<str>,
    by_arrival: bool,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let (tokens, expiry) = own_store(scope, by_arrival)?;
        Ok(port(AdmitRequest::<K, V> {
            name: scope.name().clone(),
            key: key.clone(),
            value: value.clone(),
            tokens,
            expiry,
            warning: RefCell::default(),
            retries: take_child(scope, &retries)?,
            children: scope.children()?,
        }))
    })
}

impl<K, V> AdmitRequest<K, V> {
    /// Returns the token of an earlier attempt within the retention.
    fn known_token(&self, cx: &TaskContext, row: &Vec<u8>, arrival: i64) -> Result<Option<Vec<u8>>, Failure> {
        let token = self.tokens.get(row).map_err(|e| store_error(&self.name, e))?;
        let Some(expiry) = &self.expiry else { return Ok(token) };
        expiry.observe_arrival(arrival);
        let Some(token) = token else { return Ok(None) };
        let first = match FirstAttempt::of(&token).arrival {
            None => expiry.rows.time_of(row).map_err(|e| cx.store_failed(&self.name, e))?,
            known => known,
        };
        Ok(first
            .is_none_or(|first| arrival.saturating_sub(first) < expiry.due_after_ms)
            .then_some(token))
    }

    /// Returns the token of an attempt and what to do with it. Stores the ID of a first attempt.
    fn judge(&self, cx: &TaskContext, record: &Record<'_, K, V>, id: &[u8]) -> Result<(Vec<u8>, Admission), Failure> {
        // IDs are scoped by key, because the same ID with another key may be in another partition anyway.
        let (mut key, mut row) = (Vec::new(), Vec::with_capacity(128));
        cx.try_call(&self.name, || write_key(&*self.key, record.key, &mut key))?;
        put_field(Some(id), &mut row);
        row.extend(key);
        let plain = Arrival {
            time: record.timestamp,
            is_in_history: false,
            is_overdue: false,
            digest: None,
        };
        let arrival = Arrival::take_from(record.headers).unwrap_or(plain);
        // Unlike the digest of the bytes, this one depends on the version of the type, so it cannot replace the other.
        let sorted_digest = || Some(digest(Some(&with_sorted_sets(&*self.value, record.value)?), true));
        let sorted_digest = cx.call(&self.name, || arrival.digest.and_then(|_| sorted_digest()))?;
        let is_changed = |token: &[u8]| {
            let first = FirstAttempt::of(token);
            first.digest.zip(arrival.digest).is_some_and(|(a, b)| a != b)
                && (sorted_digest.is_none() || sorted_digest != first.sorted_digest)
        };
        let is_dead_letter = |token: &[u8]| {
            ticket_of(record.headers).is_some_and(|bytes| Ticket::decode(&bytes).is_ok_and(|own| own.token == token))
        };
        let known = self.known_token(cx, &row, arrival.time)?;
        // Without arrival times, a token has the event time, which need not be the Kafka timestamp.
        if let Some(token) = known
            .as_ref()
            .filter(|_| self.expiry.is_some() || arrival.time == record.timestamp)
        {
            cx.following.first_attempt_ms.set(time_of(token));
        }
        let admission = match known {
            known if arrival.is_in_history && (known.is_some() || arrival.is_overdue) => Admission::Ignored,
            Some(token) if is_dead_letter(&token) => Admission::DeadLetter,
            Some(token) if is_changed(&token) => Admission::Rejected(CHANGED_VALUE),
            Some(token) if is_injected("RetryProcessedAgain") => return Ok((token, Admission::First)),
            Some(token) => return Ok((token, Admission::Retry)),
            None if arrival.is_in_history => Admission::InHistory,
            None if arrival.is_overdue => Admission::Rejected(PAST_DEADLINE),
            None => Admission::First,
        };
        let attempt = FirstAttempt {
            digest: arrival.digest,
            sorted_digest,
            arrival: self.expiry.is_some().then_some(arrival.time),
        };
        let token = attempt.token(id, cx.partition(), cx.offset(), record.timestamp);
        if matches!(admission, Admission::First | Admission::InHistory) {
            cx.with_record_time(record.timestamp, None, || self.tokens.put(&row, &token))
                .map_err(|e| store_error(&self.name, e))?;
        }
        Ok((token, admission))
    }

    /// Passes a record to the user's operators. It replaces any ticket that the caller has sent.
    fn forward(
        &self,
        cx: &TaskContext,
        record: Record<'_, K, V>,
        ticket: Option<&Ticket>,
    ) -> Result<Progress, Failure> {
        let headers = with_ticket(record.headers, ticket.map(Ticket::encode).as_deref());
        cx.requests.track(ticket_of(&headers), || {
            self.children.forward(cx, record.with_own_headers(&headers))
        })
    }

    /// Handles the failure to store an ID. The error reply needs a token of its own.
    #[cold]
    fn reject_failed(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        id: &[u8],
        error: Failure,
    ) -> Result<(Vec<u8>, Admission), Failure> {
        cx.operator_failed(error, record.timestamp, record.headers)?;
        let token = FirstAttempt::default().token(id, cx.partition(), cx.offset(), record.timestamp);
        Ok((
            token,
            Admission::Rejected("its key cannot be stored; see the application's log"),
        ))
    }
}

impl<K, V> Receiver<K, V> for AdmitRequest<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let Some(id) = request_id(record.headers) else {
            return self.forward(cx, record, None).map(drop);
        };
        let judged = self.judge(cx, &record, &id);
        let (token, admission) = judged.or_else(|error| self.reject_failed(cx, &record, &id, error))?;
        let address = Address::from_headers(record.headers, &id);
        let ticket = Ticket { token, address };
        let update_store = |update: ReplyState| {
            let trace = trace_of(record.headers);
            deliver(
                cx,
                &self.retries,
                Record::new(&ticket.token, &update, record.timestamp, &trace),
            )
        };
        // An error reply is stored first. The attempt then gets it from `RepeatReply`, like a retry.
        match admission {
            Admission::Ignored => return Ok(()),
            Admission::DeadLetter => return self.forward(cx, record, None).map(drop),
            Admission::InHistory => return update_store(ReplyState::Replied(Reply::no_result(IN_HISTORY))),
            Admission::Retry => {}
            Admission::Rejected(reason) => {
                count_rejection(cx, &self.warning, reason);
                update_store(ReplyState::Replied(Reply::error(reason)))?;
            }
            Admission::First => {
                let progress = self.forward(cx, record, Some(&ticket))?;
                match progress.copies {
                    0 => update_store(ReplyState::Replied(error_reply(&progress)))?,
                    copies @ 2.. if cx.exact_rules.is_exact => return update_store(ReplyState::split(copies)),
                    _ => return Ok(()),
                }
            }
        }
        update_store(ReplyState::retry(ticket.address.clone()))
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}
