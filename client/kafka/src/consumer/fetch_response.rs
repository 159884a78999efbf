//! Decodes Fetch responses, versions 4 to 17.
//!
//! The decoder is hand-written so that it can borrow records and check every length against the remaining bytes.
use bytes::{Buf, Bytes};
use uuid::Uuid;

use crate::{
    batch::fetched::AbortedTransaction,
    protocol::primitives::{
        Decoded, Malformed, get_i16, get_i32, get_i64, get_nullable_array, get_slice, get_string, get_varint, skip_tags,
    },
};

const FIRST_VERSION_WITH_LOG_START: i16 = 5;
pub(super) const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
const FIRST_VERSION_WITH_READ_REPLICA: i16 = 11;
/// The first version with compact lengths and tagged fields.
const FIRST_FLEXIBLE_VERSION: i16 = 12;
/// The first version that identifies topics by ID.
pub(super) const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
/// The tagged field that reports where the leader's log diverges from the fetched records.
const DIVERGING_EPOCH: u32 = 0;

/// A Fetch response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) throttle_ms: i32,
    pub(super) error: i16,
    pub(super) session_id: i32,
    pub(super) topics: Vec<Topic>,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) name: Option<String>,
    pub(super) id: Uuid,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) index: i32,
    pub(super) error: i16,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    pub(super) log_start: i64,
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The preferred read replica (KIP-392).
    pub(super) replica: Option<i32>,
    pub(super) records: Bytes,
    /// The end offset of the diverging epoch (KIP-595). The broker's log lacks the records read from this offset on.
    pub(super) diverges_at: Option<i64>,
}

impl Response {
    pub(super) fn read(from: &mut Bytes, version: i16) -> Decoded<Self> {
        let throttle_ms = get_i32(from)?;
        let (error, session_id) = if version < FIRST_VERSION_WITH_SESSIONS {
            (0, 0)
        } else {
            (get_i16(from)?, get_i32(from)?)
        };
        let topics = array(from, version, |from| topic(from, version))?.ok_or(Malformed)?;
        skip_tagged_fields(from, version)?;
        Ok(Self {
            throttle_ms,
            error,
            session_id,
            topics,
        })
    }
}

fn topic(from: &mut Bytes, version: i16) -> Decoded<Topic> {
    let (name, id) = if version < FIRST_VERSION_WITH_TOPIC_IDS {
        (Some(name(from, version)?), Uuid::nil())
    } else {
        (None, Uuid::from_u128(from.try_get_u128().map_err(|_| Malformed)?))
    };
    let partitions = array(from, version, |from| partition(from, version))?.ok_or(Malformed)?;
    skip_tagged_fields(from, version)?;
    Ok(Topic { name, id, partitions })
}

fn partition(from: &mut Bytes, version: i16) -> Decoded<Partition> {
    Ok(Partition {
        index: get_i32(from)?,
        error: get_i16(from)?,
        high_watermark: get_i64(from)?,
        last_stable_offset: get_i64(from)?,
        log_start: if version < FIRST_VERSION_WITH_LOG_START {
            -1
        } else {
            get_i64(from)?
        },
        aborted: array(from, version, |from| aborted(from, version))?.unwrap_or_default(),
        replica: if version < FIRST_VERSION_WITH_READ_REPLICA {
            None
        } else {
            Some(get_i32(from)?).filter(|node| *node >= 0)
        },
        records: bytes(from, version)?,
        diverges_at: if version < FIRST_FLEXIBLE_VERSION {
            None
        } else {
            diverges_at(from)?
        },
    })
}

fn aborted(from: &mut Bytes, version: i16) -> Decoded<AbortedTransaction> {
    let (producer_id, first_offset) = (get_i64(from)?, get_i64(from)?);
    skip_tagged_fields(from, version)?;
    Ok(AbortedTransaction {
        producer_id,
        first_offset,
    })
}

fn array<T>(from: &mut Bytes, version: i16, mut get: impl FnMut(&mut Bytes) -> Decoded<T>) -> Decoded<Option<Vec<T>>> {
    if version >= FIRST_FLEXIBLE_VERSION {
        return get_nullable_array(from, get);
    }
    match usize::try_from(get_i32(from)?) {
        Err(_) => Ok(None),
        Ok(length) if length > from.len() => Err(Malformed),
        Ok(length) => (0..length).map(|_| get(from)).collect::<Decoded<_>>().map(Some),
    }
}

fn name(from: &mut Bytes, version: i16) -> Decoded<String> {
    if version >= FIRST_FLEXIBLE_VERSION {
        return get_string(from);
    }
    let length = usize::try_from(get_i16(from)?).map_err(|_| Malformed)?;
    String::from_utf8(get_slice(from, length)?.into()).map_err(|_| Malformed)
}

fn bytes(from: &mut Bytes, version: i16) -> Decoded<Bytes> {
    let length = match version >= FIRST_FLEXIBLE_VERSION {
        true => get_varint(from)?.saturating_sub(1) as usize,
        // A length of -1 means null.
        false => usize::try_from(get_i32(from)?).unwrap_or_default(),
    };
    get_slice(from, length)
}

/// Skips the tagged fields at the end of a struct.
fn skip_tagged_fields(from: &mut Bytes, version: i16) -> Decoded<()> {
    if version < FIRST_FLEXIBLE_VERSION {
        Ok(())
    } else {
        skip_tags(from)
    }
}

/// Reads the tagged fields of a partition, and returns the end offset of the diverging epoch.
fn diverges_at(from: &mut Bytes) -> Decoded<Option<i64>> {
    let mut end_offset = None;
    for _ in 0..get_varint(from)? {
        let tag = get_varint(from)?;
        let size = get_varint(from)? as usize;
        let mut field = get_slice(from, size)?;
        if tag == DIVERGING_EPOCH {
            let (epoch, end) = (get_i32(&mut field)?, get_i64(&mut field)?);
            end_offset = (epoch >= 0 || end >= 0).then_some(end);
        }
    }
    Ok(end_offset)
}
