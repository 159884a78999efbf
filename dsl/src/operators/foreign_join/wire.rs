//! The wire formats of a foreign-key join: subscriptions, responses and the keys of the subscription store.
//!
//! The formats are those of Kafka Streams, big-endian. Subscription:
//! `version(1, top bit: no hash) ++ instruction(1) ++ hash(16) ++ primary key ++ partition(4, since version 1)`.
//! Response: `version(1, top bit: no hash) ++ hash(16) ++ foreign value`. The subscription store maps
//! `length(4) ++ foreign key ++ primary key` to the subscription.
//!
//! The primary key and the foreign value stay serialized, because the side that relays them never reads them.
use std::sync::Arc;

use millstream_state::Headers;

use crate::serde::{Serde, SerdeContext, SerdeError, SharedSerde};

use super::hash::Hash;

/// The response header that holds the foreign key, or null. It is added where equal rows can have different hashes.
pub(crate) const FOREIGN_KEY_HEADER: &str = "millstream-foreign-key";
/// The response header that says that the foreign row exists, although it has no bytes.
const EMPTY_ROW_HEADER: &str = "__millstream.fk.empty";
/// The header of an [`UpdateNumber`]: `number(8)`, followed by one more byte if there is no result.
const UPDATE_HEADER: &str = "__millstream.fk.update";
const NO_HASH: u8 = 0x80;
const SUBSCRIPTION_VERSION: u8 = 1;
const RESPONSE_VERSION: u8 = 0;

/// How the foreign side handles a subscription. The values are part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Instruction {
    /// Delete the subscription without responding. The row subscribes to a new foreign key, which causes a response.
    #[default]
    Unsubscribe = 0,
    /// Delete the subscription, and respond that there is no foreign row.
    UnsubscribeAndRespond = 1,
    /// Store the subscription and respond, even if there is no foreign row.
    SubscribeAndRespond = 2,
    /// Store the subscription, and respond only if there is a foreign row.
    SubscribeAndRespondIfFound = 3,
}
impl Instruction {
    fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            0 => Self::Unsubscribe,
            1 => Self::UnsubscribeAndRespond,
            2 => Self::SubscribeAndRespond,
            3 => Self::SubscribeAndRespondIfFound,
            _ => return None,
        })
    }
}

/// Identifies an update of the primary table in its last subscription, and in the one response that it must get.
#[derive(Clone, Copy)]
pub(super) struct UpdateNumber {
    pub(super) number: u64,
    /// False in a response that is sent only for its number.
    pub(super) has_result: bool,
}

impl UpdateNumber {
    #[inline]
    pub(super) fn of(headers: &Headers) -> Option<Self> {
        if headers.is_empty() {
            return None;
        }
        let value = headers.last(UPDATE_HEADER)?.value?;
        let (number, rest) = value.split_first_chunk()?;
        Some(Self {
            number: u64::from_be_bytes(*number),
            has_result: rest.is_empty(),
        })
    }

    #[inline]
    pub(super) fn take(headers: &Headers) -> Option<Self> {
        Self::of(headers).inspect(|_| headers.remove(UPDATE_HEADER))
    }

    pub(super) fn added_to(self, headers: &Headers) -> Headers {
        let (headers, mut value) = (headers.clone(), self.number.to_be_bytes().to_vec());
        value.extend((!self.has_result).then_some(0));
        headers.add(UPDATE_HEADER, Some(&value));
        headers
    }
}

/// A primary row's request for the updates of a foreign key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) hash: Option<Hash>,
    pub(super) instruction: Instruction,
    pub(super) primary_key: Vec<u8>,
    /// The partition of the primary row. `None` in version 0, before Kafka 3.4.
    pub(super) partition: Option<i32>,
}

pub(super) struct SubscriptionSerde;
impl Serde<Subscription> for SubscriptionSerde {
    fn serialize(&self, subscription: &Subscription, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let version = u8::from(subscription.partition.is_some());
        put_version(version, subscription.hash.is_some(), out);
        out.push(subscription.instruction as u8);
        put_hash(subscription.hash.as_ref(), out);
        out.extend_from_slice(&subscription.primary_key);
        if let Some(partition) = subscription.partition {
            out.extend_from_slice(&partition.to_be_bytes());
        }
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<Subscription, SerdeError> {
        let mut subscription = Subscription::default();
        self.deserialize_into(bytes, &mut subscription)?;
        Ok(subscription)
    }

    fn deserialize_into(&self, bytes: &[u8], into: &mut Subscription) -> Result<(), SerdeError> {
        let too_short_error = || SerdeError::new("too short for a subscription of a foreign-key join");
        let (first, rest) = bytes.split_first().ok_or_else(too_short_error)?;
        let version = first & !NO_HASH;
        if version > SUBSCRIPTION_VERSION {
            return Err(SerdeError::new(format!(
                "version {version} of a subscription is not known"
            )));
        }
        let (instruction, rest) = rest.split_first().ok_or_else(too_short_error)?;
        into.instruction = Instruction::from_byte(*instruction)
            .ok_or_else(|| SerdeError::new(format!("instruction {instruction} of a subscription is not known")))?;
        let (hash, rest) = take_hash(*first, rest).ok_or_else(too_short_error)?;
        into.hash = hash;
        let (key, partition) = if version == 0 {
            (rest, None)
        } else {
            let (key, partition) = rest.split_last_chunk::<4>().ok_or_else(too_short_error)?;
            (key, Some(i32::from_be_bytes(*partition)))
        };
        into.partition = partition;
        into.primary_key.clear();
        into.primary_key.extend_from_slice(key);
        Ok(())
    }
}

/// The response to a subscription, valid while the subscribing row is unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SubscriptionResponse {
    pub(super) hash: Option<Hash>,
    /// The serialized foreign value. Empty means that there is no foreign row, as in Kafka Streams' wire format.
    pub(super) foreign: Vec<u8>,
    /// Whether there is a foreign row although `foreign` is empty. It is sent as a header, only in an exact topology.
    pub(super) is_empty_row: bool,
    /// The destination partition, which is not serialized.
    pub(super) partition: Option<i32>,
    /// A key hash that selects the destination instead of `partition`. It is not serialized either.
    pub(super) key_hash: Option<u32>,
}

impl SubscriptionResponse {
    /// Returns the foreign row of a received response, and removes the header that belongs to it.
    pub(super) fn take_row(&self, headers: &Headers) -> Option<&[u8]> {
        let is_marked = self.foreign.is_empty() && headers.last(EMPTY_ROW_HEADER).is_some();
        if is_marked {
            headers.remove(EMPTY_ROW_HEADER);
        }
        (is_marked || !self.foreign.is_empty()).then_some(&self.foreign)
    }
}

pub(super) struct SubscriptionResponseSerde;
impl Serde<SubscriptionResponse> for SubscriptionResponseSerde {
    fn serialize(&self, response: &SubscriptionResponse, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        put_version(RESPONSE_VERSION, response.hash.is_some(), out);
        put_hash(response.hash.as_ref(), out);
        out.extend_from_slice(&response.foreign);
        Ok(())
    }

    fn serialize_at(
        &self,
        response: &SubscriptionResponse,
        context: &SerdeContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        if response.is_empty_row {
            context.headers.add(EMPTY_ROW_HEADER, None);
        }
        self.serialize(response, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<SubscriptionResponse, SerdeError> {
        let mut response = SubscriptionResponse::default();
        self.deserialize_into(bytes, &mut response)?;
        Ok(response)
    }

    fn deserialize_into(&self, bytes: &[u8], into: &mut SubscriptionResponse) -> Result<(), SerdeError> {
        let too_short_error = || SerdeError::new("too short for a foreign-key join response");
        let (first, rest) = bytes.split_first().ok_or_else(too_short_error)?;
        let version = first & !NO_HASH;
        if version != RESPONSE_VERSION {
            return Err(SerdeError::new(format!("version {version} of a response is not known")));
        }
        let (hash, foreign) = take_hash(*first, rest).ok_or_else(too_short_error)?;
        into.hash = hash;
        into.foreign.clear();
        into.foreign.extend_from_slice(foreign);
        into.partition = None;
        Ok(())
    }
}

fn put_version(version: u8, has_hash: bool, out: &mut Vec<u8>) {
    out.push(if has_hash { version } else { version | NO_HASH });
}

fn put_hash(hash: Option<&Hash>, out: &mut Vec<u8>) {
    for word in hash.into_iter().flatten() {
        out.extend_from_slice(&word.to_be_bytes());
    }
}

fn take_hash(first: u8, rest: &[u8]) -> Option<(Option<Hash>, &[u8])> {
    if first & NO_HASH != 0 {
        return Some((None, rest));
    }
    let (high, rest) = rest.split_first_chunk::<8>()?;
    let (low, rest) = rest.split_first_chunk::<8>()?;
    Some((Some([u64::from_be_bytes(*high), u64::from_be_bytes(*low)]), rest))
}

/// Passes through a primary key that is already serialized. The inner serde selects the bytes that are partitioned on.
pub(super) struct PrimaryKeySerde<K>(pub(super) SharedSerde<K>);
impl<K> Serde<Vec<u8>> for PrimaryKeySerde<K> {
    fn has_unique_encoding(&self) -> bool {
        true
    }
    fn serialize(&self, key: &Vec<u8>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(key);
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Vec<u8>, SerdeError> {
        Ok(bytes.to_vec())
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.0.partition_bytes(bytes)
    }
}

pub(super) fn shared<T>(serde: impl Serde<T> + 'static) -> SharedSerde<T> {
    Arc::new(serde)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_bytes<T>(serde: &impl Serde<T>, value: &T) -> Vec<u8> {
        let mut out = Vec::new();
        assert!(serde.serialize(value, &mut out).is_ok());
        out
    }

    #[test]
    fn subscription_encoding_matches_kafka_streams() {
        let subscription = Subscription {
            hash: Some([1, 2]),
            instruction: Instruction::SubscribeAndRespondIfFound,
            primary_key: b"a".to_vec(),
            partition: Some(3),
        };
        let bytes = b"\x01\x03\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02a\0\0\0\x03";
        assert_eq!(to_bytes(&SubscriptionSerde, &subscription), bytes);
        assert_eq!(SubscriptionSerde.deserialize(bytes).ok(), Some(subscription));
    }

    #[test]
    fn a_subscription_of_a_deleted_row_has_no_hash() {
        let subscription = Subscription {
            hash: None,
            instruction: Instruction::UnsubscribeAndRespond,
            primary_key: b"b".to_vec(),
            partition: Some(0),
        };
        assert_eq!(to_bytes(&SubscriptionSerde, &subscription), b"\x81\x01b\0\0\0\0");
    }

    #[test]
    fn version_0_has_no_partition() {
        let subscription = Subscription {
            primary_key: b"a".to_vec(),
            ..Subscription::default()
        };
        let bytes = b"\x80\x00a";
        assert_eq!(to_bytes(&SubscriptionSerde, &subscription), bytes);
        assert_eq!(SubscriptionSerde.deserialize(bytes).ok(), Some(subscription));
    }

    #[test]
    fn response_round_trips() {
        for (hash, foreign) in [(Some([7, 8]), &b"P1"[..]), (None, b""), (Some([0, 0]), b"")] {
            let response = SubscriptionResponse {
                hash,
                foreign: foreign.to_vec(),
                ..SubscriptionResponse::default()
            };
            let bytes = to_bytes(&SubscriptionResponseSerde, &response);
            assert_eq!(SubscriptionResponseSerde.deserialize(&bytes).ok(), Some(response));
        }
    }

    #[test]
    fn malformed_bytes_fail_to_deserialize() {
        for bytes in [
            &b""[..],
            b"\x01",
            b"\x02\x00",
            b"\x01\x04",
            b"\x01\x00short",
            b"\x81\x00abc",
        ] {
            assert!(SubscriptionSerde.deserialize(bytes).is_err(), "{bytes:?}");
        }
        for bytes in [&b""[..], b"\x01", b"\x00short"] {
            assert!(SubscriptionResponseSerde.deserialize(bytes).is_err(), "{bytes:?}");
        }
    }
}
