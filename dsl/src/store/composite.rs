//! Stores that keep several rows per key: their row keys, and how a query assembles one value from the rows.
use std::{ops::Bound, rc::Rc, sync::Arc};

use millstream_state::{KeyValueStore, StateError, StoreKind};

use crate::topology::{Assemble, StoreBuilder, manifest::Settings};

/// The first byte of the rows that belong to a key. Operators use other values for their indexes.
pub(crate) const KEYED: u8 = 1;

/// Appends a key so that no key is a prefix of another, and byte order is preserved.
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

/// Returns a bound above all rows of an escaped key and below those of the next key. The bound is never a row key.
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
