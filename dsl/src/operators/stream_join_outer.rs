//! Stores the unmatched records of a left or outer join, which are called *waiting* until their window closes.
//!
//! The format is that of Kafka Streams. The row key is `time(8) ++ side(1: 1 = left, 0 = right) ++ key`. The row value
//! is a list, `0x01 ++ count(4) ++ { length(4) ++ element }`, in which each element is `side(1) ++ value`.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::{
    StateError,
    internal::{KeyValueStore, RowList, UpdateContext},
};

use crate::{
    engine::{ProcessError, grace::Grace, repeats, time::Clock},
    serde::{Serde, SerdeError},
    table::faults,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinSide {
    Left,
    Right,
}
impl JoinSide {
    fn byte(self) -> u8 {
        u8::from(self == Self::Left)
    }
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Left => Self::Right,
            Self::Right => Self::Left,
        }
    }
}

/// The time state that both sides of a join share.
pub(crate) struct JoinTime {
    pub(crate) clock: Clock,
    pub(crate) grace: Grace,
    /// No waiting record is due until the clock has passed this time.
    pub(crate) open_until: Cell<i64>,
    /// Like `scan_from`, for the side with the shorter window.
    pub(crate) short_side_scan_from: Cell<u64>,
    /// A lower bound for the earliest waiting record, or `i64::MAX` if none is known.
    pub(crate) earliest_unmatched: Cell<i64>,
    /// Whether the store is known to be empty. Initially `false`, because rows may have survived a restart.
    pub(crate) is_empty: Cell<bool>,
    /// The wall-clock time at which the emit interval next allows a scan for closed windows.
    pub(crate) next_emission_ms: Cell<i64>,
    /// A lower bound, in key order, for the times of waiting rows. Scans start here to avoid the tombstones of emitted
    /// rows.
    pub(crate) scan_from: Cell<u64>,
}
impl Default for JoinTime {
    fn default() -> Self {
        Self {
            clock: Clock::default(),
            grace: Grace::of(0),
            open_until: Cell::new(-1),
            short_side_scan_from: Cell::new(0),
            earliest_unmatched: Cell::new(i64::MAX),
            is_empty: Cell::new(false),
            next_emission_ms: Cell::new(i64::MIN),
            scan_from: Cell::new(0),
        }
    }
}

impl JoinTime {
    fn register_unmatched(&self, timestamp: i64) {
        self.earliest_unmatched
            .set(self.earliest_unmatched.get().min(timestamp));
        self.is_empty.set(false);
        self.short_side_scan_from
            .set(self.short_side_scan_from.get().min(in_key_order(timestamp)));
        self.scan_from.set(self.scan_from.get().min(in_key_order(timestamp)));
    }
}

/// Converts a time to a number that sorts like the row keys. Negative times sort last.
pub(crate) fn in_key_order(time: i64) -> u64 {
    u64::from_be_bytes(time.to_be_bytes())
}

pub(crate) struct UnmatchedStore {
    pub(crate) node: Arc<str>,
    pub(crate) store: Rc<KeyValueStore>,
}

pub(crate) struct UnmatchedRowKey<'a> {
    pub(crate) time: i64,
    pub(crate) side: JoinSide,
    pub(crate) key: &'a [u8],
}

const LIST_OF_VARIABLE_SIZE: u8 = 1;

fn row_key(time: i64, side: JoinSide, key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&time.to_be_bytes());
    out.push(side.byte());
    out.extend_from_slice(key);
}
fn too_short_error() -> SerdeError {
    SerdeError::new("a row of an outer join is too short")
}
pub(crate) fn parse_row_key(row: &[u8]) -> Result<UnmatchedRowKey<'_>, SerdeError> {
    let (time, rest) = row.split_first_chunk::<8>().ok_or_else(too_short_error)?;
    let (side, key) = rest.split_first().ok_or_else(too_short_error)?;
    let side = if *side == 1 { JoinSide::Left } else { JoinSide::Right };
    Ok(UnmatchedRowKey {
        time: i64::from_be_bytes(*time),
        side,
        key,
    })
}
/// Returns the number of values in a list, and the bytes of its elements.
fn split_count(list: &[u8]) -> Result<(u32, &[u8]), SerdeError> {
    let (_, rest) = list.split_first().ok_or_else(too_short_error)?;
    let (count, rest) = rest.split_first_chunk::<4>().ok_or_else(too_short_error)?;
    Ok((u32::from_be_bytes(*count), rest))
}
pub(crate) fn value_count(list: &[u8]) -> Result<u32, SerdeError> {
    Ok(split_count(list)?.0)
}
pub(crate) fn values(list: &[u8]) -> Result<impl Iterator<Item = Result<&[u8], SerdeError>>, SerdeError> {
    let (count, mut rest) = split_count(list)?;
    Ok((0..count).map(move |_| {
        let (value, after) = split_value(rest).ok_or_else(too_short_error)?;
        rest = after;
        Ok(value)
    }))
}
/// Splits a list into its first value and the rest.
fn split_value(list: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = list.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let (element, after) = rest.split_at_checked(length)?;
    Some((element.get(1..)?, after))
}
fn append<V>(list: &mut Vec<u8>, side: JoinSide, value: &V, serde: &dyn Serde<V>) -> Result<(), SerdeError> {
    if list.is_empty() {
        list.push(LIST_OF_VARIABLE_SIZE);
        list.extend_from_slice(&0u32.to_be_bytes());
    }
    let count = list
        .get_mut(1..)
        .and_then(|rest| rest.first_chunk_mut::<4>())
        .ok_or_else(too_short_error)?;
    *count = u32::from_be_bytes(*count).wrapping_add(1).to_be_bytes();
    let at = list.len();
    list.extend_from_slice(&[0; 4]);
    list.push(side.byte());
    serde.serialize(value, list)?;
    let length = u32::try_from(list.len() - at - 4).map_err(|_| SerdeError::new("a value is longer than 4 GiB"))?;
    if let Some(slot) = list.get_mut(at..).and_then(|rest| rest.first_chunk_mut::<4>()) {
        *slot = length.to_be_bytes();
    }
    Ok(())
}

/// A row with this many values has cost 250 times their size in changelog writes.
const SLOW_ROW_VALUES: u32 = 500;

#[cold]
fn shared_row_message(count: u32) -> String {
    format!(
        "{count} unmatched records with one key and timestamp share one row of a left or outer join, which is written again \
         for each; give the records their own timestamps, or use join_stream, or left_join with a table (docs/joins.md)"
    )
}

impl UnmatchedStore {
    pub(crate) fn add<V>(
        &self,
        time: &JoinTime,
        side_and_key: (JoinSide, &[u8]),
        (value, serde): (&V, &dyn Serde<V>),
        context: &dyn UpdateContext,
        (row, list): &mut (Vec<u8>, Vec<u8>),
    ) -> Result<(), Box<ProcessError>> {
        let (side, key) = side_and_key;
        time.register_unmatched(context.timestamp());
        row_key(context.timestamp(), side, key, row);
        let fault = |e| faults::store(&self.node, e);
        if self.store.get(row, list).map_err(fault)?.is_none() {
            list.clear();
        }
        append(list, side, value, serde).map_err(|e| faults::write("value", &self.node, e))?;
        let count = value_count(list).unwrap_or(1);
        if count == SLOW_ROW_VALUES {
            repeats::warn(&shared_row_message(count), format!("operator {}", self.node));
        }
        let written = self.store.put(row, Some(list), context.timestamp(), context);
        written.map_err(|mut error| {
            if let StateError::UpdateRejected { reason, .. } = &mut error
                && count > 1
            {
                *reason = format!("{reason}; {}", shared_row_message(count));
            }
            fault(error)
        })
    }
    /// Deletes the records of a key and time after they have been matched.
    pub(crate) fn remove_matched(
        &self,
        row_key_parts: (i64, JoinSide, &[u8]),
        context: &dyn UpdateContext,
        buffers: &mut (Vec<u8>, Vec<u8>),
    ) -> Result<(), Box<ProcessError>> {
        let (time, side, key) = row_key_parts;
        let (row, list) = buffers;
        row_key(time, side, key, row);
        let fault = |e| faults::store(&self.node, e);
        if self.store.get(row, list).map_err(fault)?.is_some() {
            self.remove(row, context)?;
        }
        Ok(())
    }
    /// Reads up to `max_rows` rows in time order, starting at `from`. The list is empty only at the end of the store.
    pub(crate) fn list(&self, from: &[u8], max_rows: usize, list: &mut RowList) -> Result<(), Box<ProcessError>> {
        self.store
            .list(from, max_rows, list)
            .map_err(|e| faults::store(&self.node, e))
    }
    pub(crate) fn remove(&self, row: &[u8], context: &dyn UpdateContext) -> Result<(), Box<ProcessError>> {
        self.store
            .put(row, None, context.timestamp(), context)
            .map_err(|e| faults::store(&self.node, e))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serde::StringSerde;

    #[test]
    fn encoding_matches_kafka_streams() {
        let mut row = Vec::new();
        row_key(5, JoinSide::Left, b"k", &mut row);
        assert_eq!(row, b"\0\0\0\0\0\0\0\x05\x01k");
        let mut list = Vec::new();
        for value in ["a", "bc"] {
            assert!(append(&mut list, JoinSide::Left, &value.to_owned(), &StringSerde).is_ok());
        }
        assert_eq!(list, b"\x01\0\0\0\x02\0\0\0\x02\x01a\0\0\0\x03\x01bc");
        let read: Result<Vec<_>, _> = values(&list).and_then(Iterator::collect);
        assert_eq!(read.ok(), Some(vec![&b"a"[..], b"bc"]));
        let row = parse_row_key(&row).ok();
        assert_eq!(
            row.map(|r| (r.time, r.side, r.key.to_vec())),
            Some((5, JoinSide::Left, b"k".to_vec()))
        );
    }

    #[test]
    fn corrupt_rows_are_errors() {
        assert!(parse_row_key(b"\0\0\0").is_err());
        for list in [&b"\x01\0\0\0\x01\0\0\0\x09\x01a"[..], b"\x01\0\0\0\x01\0\0\0\0", b""] {
            assert!(values(list).and_then(Iterator::collect::<Result<Vec<_>, _>>).is_err());
        }
    }
}
