//! The values that requests keep in headers, stores and repartition topics, and their stored formats.
use std::rc::Rc;

use millstream_state::Headers;

use super::headers::{CORRELATION_ID, ERROR, NO_RESULT, REPLY_PARTITION, REPLY_TOPIC, REQUEST_ID, TRACE};
pub(super) use crate::engine::requests::request_id;
use crate::engine::requests::ticket_of;
use crate::serde::{
    Serde, SerdeError,
    framing::{Malformed, Reader, put_field, put_varint},
};

/// How many retries of one request can wait for its result. A further retry replaces the oldest.
pub(super) const MAX_WAITING_RETRIES: usize = 16;
/// The longest request ID or correlation ID, in bytes.
const MAX_ID_BYTES: usize = 256;
/// The limit of W3C Baggage. A longer trace header is not copied, so that it cannot make a reply too large.
const MAX_TRACE_BYTES: usize = 8_192;

fn header(headers: &Headers, name: &str) -> Option<Rc<[u8]>> {
    headers.last(name)?.value
}

/// Returns the token in the ticket of a record.
pub(crate) fn token_of(headers: &Headers) -> Option<Vec<u8>> {
    Some(Ticket::decode(&ticket_of(headers)?).ok()?.token)
}

/// Returns the last value of each trace header.
pub(super) fn trace_of(headers: &Headers) -> Headers {
    let trace = Headers::new();
    headers.for_each(|name, value| {
        let known = TRACE.iter().find(|known| known.eq_ignore_ascii_case(name));
        if let Some(name) = known.filter(|_| value.is_some_and(|value| value.len() <= MAX_TRACE_BYTES)) {
            trace.remove(name);
            trace.add(name, value);
        }
    });
    trace
}

/// The reply address of one attempt of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) correlation: Rc<[u8]>,
    pub(super) topic: Option<Rc<[u8]>>,
    pub(super) partition: Option<Rc<[u8]>>,
}

impl Address {
    pub(super) fn from_headers(headers: &Headers, id: &[u8]) -> Self {
        Self {
            correlation: header(headers, CORRELATION_ID).unwrap_or_else(|| id.into()),
            topic: header(headers, REPLY_TOPIC),
            partition: header(headers, REPLY_PARTITION),
        }
    }

    /// Rejects an empty ID, which different requests would share, and an overlong ID, which could fill the store. An
    /// overlong correlation ID is truncated, so that the error reply can carry it.
    pub(super) fn check_ids(&mut self, id: &[u8]) -> Result<(), String> {
        let is_valid = |id: &[u8]| (1..=MAX_ID_BYTES).contains(&id.len());
        if is_valid(id) && is_valid(&self.correlation) {
            return Ok(());
        }
        self.correlation = self.correlation.iter().copied().take(4 * MAX_ID_BYTES).collect();
        Err(format!(
            "{REQUEST_ID} and {CORRELATION_ID} must have 1 to {MAX_ID_BYTES} bytes"
        ))
    }

    /// Returns the requested partition if it is in `0..count`.
    pub(super) fn partition_among(&self, count: i32) -> Option<i32> {
        let bytes = self.partition.as_deref()?.try_into().ok()?;
        Some(i32::from_be_bytes(bytes)).filter(|partition| (0..count).contains(partition))
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_field(Some(&self.correlation), out);
        put_field(self.topic.as_deref(), out);
        put_field(self.partition.as_deref(), out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            correlation: reader.bytes()?.into(),
            topic: reader.field()?.map(Rc::from),
            partition: reader.field()?.map(Rc::from),
        })
    }
}

/// The header value that the first attempt of a request carries through the topology.
pub(super) struct Ticket {
    /// The key of the request in the reply store. A request ID that is reused after it has expired gets a new token.
    pub(super) token: Vec<u8>,
    pub(super) address: Address,
}

impl Ticket {
    const VERSION: u8 = 0;

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.push(Self::VERSION);
        put_field(Some(&self.token), &mut out);
        self.address.put(&mut out);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes.strip_prefix(&[Self::VERSION]).ok_or(Malformed)?);
        Ok(Self {
            token: reader.bytes()?.to_vec(),
            address: Address::read(&mut reader)?,
        })
    }
}

/// A serialized reply, with the headers that its serde has added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Headers,
}

impl Reply {
    pub(super) fn error(reason: &str) -> Self {
        let (value, headers) = (None, Headers::new());
        headers.add(ERROR, Some(reason.as_bytes()));
        Self { value, headers }
    }

    /// Creates the error reply to a request that may have changed state.
    pub(super) fn no_result(reason: &str) -> Self {
        let reply = Self::error(reason);
        reply.headers.add(NO_RESULT, Some(&[]));
        reply
    }

    pub(super) fn unwritable() -> Self {
        Self::no_result("its reply cannot be written, probably because it is too large; see the application's log")
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_field(self.value.as_deref(), out);
        self.headers.for_each(|name, value| {
            put_field(Some(name.as_bytes()), out);
            put_field(value, out);
        });
    }

    fn read(mut reader: Reader<'_>) -> Result<Self, Malformed> {
        let (value, headers) = (reader.field()?.map(<[u8]>::to_vec), Headers::new());
        while !reader.is_empty() {
            let name = std::str::from_utf8(reader.bytes()?).map_err(|_| Malformed)?;
            headers.add(name, reader.field()?);
        }
        Ok(Self { value, headers })
    }
}

/// A row of the reply store, or an update to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyState {
    Pending {
        /// Retries that arrived before the result, oldest first.
        retries: Vec<Address>,
        /// How many copies of the request are in flight, beyond the first.
        extra_copies: u64,
    },
    Replied(Reply),
    /// Only an update: a copy was dropped. If it was the last, the first attempt and the retries get this error.
    Dropped(Address, Reply),
}

impl ReplyState {
    pub(super) fn retry(address: Address) -> Self {
        Self::Pending {
            retries: vec![address],
            extra_copies: 0,
        }
    }

    /// Creates the update for one copy that has become several.
    pub(super) fn split(copies: u64) -> Self {
        Self::Pending {
            retries: Vec::new(),
            extra_copies: copies - 1,
        }
    }
}

/// Returns whether a row of the reply store has a reply, instead of waiting for one.
pub fn is_reply(row: &[u8]) -> bool {
    matches!(ReplyStateSerde.deserialize(row), Ok(ReplyState::Replied(_)))
}

/// Returns the value and the headers that a row of the reply store gives to the attempt whose reply had the headers `other`.
pub fn stored_reply(row: &[u8], other: &Headers) -> Option<(Option<Vec<u8>>, Headers)> {
    let Ok(ReplyState::Replied(Reply { value, headers })) = ReplyStateSerde.deserialize(row) else {
        return None;
    };
    trace_of(other).for_each(|name, value| headers.add(name, value));
    headers.add(CORRELATION_ID, header(other, CORRELATION_ID).as_deref());
    Some((value, headers))
}

/// Returns whether a row of the reply store has a reply other than the error for a dropped request.
pub fn has_result(row: &[u8]) -> bool {
    matches!(ReplyStateSerde.deserialize(row), Ok(ReplyState::Replied(reply)) if reply.headers.last(NO_RESULT).is_none())
}

/// Returns the row of a request that waits for this many calls. Each attempt is the topic, the partition and the headers of
/// a withheld reply. The first is left out, because the calls carry its address.
pub fn pending_row(calls: u64, attempts: &[(String, i32, Headers)]) -> Option<Vec<u8>> {
    let address = |(topic, partition, reply): &(String, i32, Headers)| {
        Some(Address {
            correlation: header(reply, CORRELATION_ID)?,
            topic: Some(topic.as_bytes().into()),
            partition: Some(partition.to_be_bytes().into()),
        })
    };
    let (first, mut row) = (attempts.len().saturating_sub(MAX_WAITING_RETRIES).max(1), Vec::new());
    let pending = ReplyState::Pending {
        retries: attempts.iter().skip(first).filter_map(address).collect(),
        extra_copies: calls.saturating_sub(1),
    };
    ReplyStateSerde.serialize(&pending, &mut row).ok().map(|()| row)
}

pub(super) struct ReplyStateSerde;

impl Serde<ReplyState> for ReplyStateSerde {
    fn serialize(&self, outcome: &ReplyState, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match outcome {
            ReplyState::Pending { retries, extra_copies } => {
                if *extra_copies == 0 {
                    out.push(0);
                } else {
                    out.push(2);
                    put_varint(*extra_copies, out);
                }
                retries.iter().for_each(|address| address.put(out));
            }
            ReplyState::Replied(reply) => {
                out.push(1);
                reply.put(out);
            }
            ReplyState::Dropped(address, reply) => {
                out.push(3);
                address.put(out);
                reply.put(out);
            }
        }
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<ReplyState, SerdeError> {
        let mut reader = Reader(bytes);
        match reader.array::<1>()? {
            [tag @ (0 | 2)] => {
                let (extra_copies, mut retries) = (if tag == 2 { reader.varint()? } else { 0 }, Vec::new());
                while !reader.is_empty() {
                    retries.push(Address::read(&mut reader)?);
                }
                Ok(ReplyState::Pending { retries, extra_copies })
            }
            [1] => Ok(ReplyState::Replied(Reply::read(reader)?)),
            [3] => Ok(ReplyState::Dropped(Address::read(&mut reader)?, Reply::read(reader)?)),
            _ => Err(Malformed.into()),
        }
    }
}
