//! The values that requests keep in headers, stores and repartition topics, and their stored formats.
use std::rc::Rc;

use millstream_state::Headers;

use super::headers::{CORRELATION_ID, ERROR, REPLY_PARTITION, REPLY_TOPIC, REQUEST_ID};
use crate::serde::{
    Serde, SerdeError,
    framing::{Malformed, Reader, put_field},
};

/// The longest request ID or correlation ID, in bytes.
const MAX_ID_BYTES: usize = 256;

fn header(headers: &Headers, name: &str) -> Option<Rc<[u8]>> {
    headers.last(name)?.value
}

/// Returns the ID of a request, or `None` for an ordinary record, which expects no reply.
pub(super) fn request_id(headers: &Headers) -> Option<Rc<[u8]>> {
    header(headers, REQUEST_ID).or_else(|| header(headers, CORRELATION_ID))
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
}

/// A row of the reply store, or an update to one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyState {
    /// Retries that arrived before the result, oldest first.
    Pending(Vec<Address>),
    Replied(Reply),
}

pub(super) struct ReplyStateSerde;

impl Serde<ReplyState> for ReplyStateSerde {
    fn serialize(&self, outcome: &ReplyState, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match outcome {
            ReplyState::Pending(addresses) => {
                out.push(0);
                addresses.iter().for_each(|address| address.put(out));
            }
            ReplyState::Replied(reply) => {
                out.push(1);
                put_field(reply.value.as_deref(), out);
                reply.headers.for_each(|name, value| {
                    put_field(Some(name.as_bytes()), out);
                    put_field(value, out);
                });
            }
        }
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<ReplyState, SerdeError> {
        let mut reader = Reader(bytes);
        match reader.array()? {
            [0] => {
                let mut addresses = Vec::new();
                while !reader.is_empty() {
                    addresses.push(Address::read(&mut reader)?);
                }
                Ok(ReplyState::Pending(addresses))
            }
            [1] => {
                let (value, headers) = (reader.field()?.map(<[u8]>::to_vec), Headers::new());
                while !reader.is_empty() {
                    let name = std::str::from_utf8(reader.bytes()?).map_err(|_| Malformed)?;
                    headers.add(name, reader.field()?);
                }
                Ok(ReplyState::Replied(Reply { value, headers }))
            }
            _ => Err(Malformed.into()),
        }
    }
}
