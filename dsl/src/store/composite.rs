//! The row keys of stores that keep several rows per record key, such as list stores and map stores.
//!
//! A row key consists of the byte `KEYED`, the escaped record key, and a suffix that the store's operator chooses.
use std::{ops::Bound, rc::Rc, sync::Arc};

use millstream_state::{StateError, StoreKind, internal::KeyValueStore};

use crate::topology::{Assemble, StoreBuilder, manifest::Settings};

/// The first byte of each row key that belongs to a record key. An operator's index rows start with another byte.
pub(crate) const KEYED: u8 = 1;

/// Appends an escaped key: each zero byte becomes `00 FF`, and the terminator `00 00` follows. As a result, no escaped
/// key is a prefix of another escaped key, and escaped keys sort in the same order as the original keys.
pub(crate) fn escape(key: &[u8], out: &mut Vec<u8>) {
    for byte in key {
        out.push(*byte);
        if *byte == 0 {
            out.push(u8::MAX);
        }
    }
    out.extend([0, 0]);
}

/// Splits an [escaped](escape) key from the bytes that follow it.
pub(crate) fn unescape(mut bytes: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut key = Vec::new();
    loop {
        match bytes {
            [0, 0, rest @ ..] => return Some((key, rest)),
            [byte @ 0, u8::MAX, rest @ ..] | [byte @ 1..=u8::MAX, rest @ ..] => {
                key.push(*byte);
                bytes = rest;
            }
            _ => return None,
        }
    }
}

/// Replaces `out` with the prefix of all rows of a key.
pub(crate) fn write_prefix(key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(KEYED);
    escape(key, out);
}

pub(crate) fn prefix_of(key: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(key.len() + 24);
    write_prefix(key, &mut prefix);
    prefix
}

/// Returns the key that a row belongs to, unless the row is part of an index.
pub(crate) fn key_of(row_key: &[u8]) -> Option<Vec<u8>> {
    Some(unescape(row_key.strip_prefix(&[KEYED])?)?.0)
}

/// Returns the upper bound for a scan of one record key, by changing the terminator from `00 00` to `00 01`. The bound
/// sorts after all rows of this key and before all rows of the next key. It is never a row key itself.
pub(crate) fn end_of(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.pop();
    prefix.push(1);
    prefix
}

pub(crate) fn malformed(store: &KeyValueStore) -> StateError {
    let store = store.name().to_owned();
    StateError::MalformedRow { store }
}

/// Defines a store for the rows of an operator. It has no record cache, so the changelog keeps the order of the writes.
pub(crate) fn operator_store(name: Arc<str>, settings: Settings) -> StoreBuilder {
    let mut store = StoreBuilder::persistent(name, StoreKind::KeyValue { timestamped: false }, settings);
    store.default_backend = true;
    store
}

impl dyn Assemble {
    /// Returns the first key in a range, or the last if `reverse` is set.
    pub fn next_key(
        &self,
        store: &Rc<KeyValueStore>,
        (lo, hi): &(Bound<Vec<u8>>, Bound<Vec<u8>>),
        reverse: bool,
    ) -> Result<Option<Vec<u8>>, StateError> {
        let lo = match lo {
            Bound::Included(key) => prefix_of(key),
            Bound::Excluded(key) => end_of(prefix_of(key)),
            Bound::Unbounded => vec![KEYED],
        };
        let hi = match hi {
            Bound::Included(key) => end_of(prefix_of(key)),
            Bound::Excluded(key) => {
                let mut before = prefix_of(key);
                before.pop();
                before
            }
            Bound::Unbounded => vec![KEYED + 1],
        };
        let Some(row) = store.range(Some(&lo), Some(&hi), reverse).next().transpose()? else {
            return Ok(None);
        };
        key_of(&row.key).map(Some).ok_or_else(|| malformed(store))
    }
}
