//! Keeps aggregates decoded while they are in a record cache. Each is then decoded and encoded only once per flush.
//!
//! The operator still writes to the store for each record, because the cache must know the order of the updates and
//! which record caused each update. That write repeats the row's old bytes. The flush replaces the old bytes with the
//! encoded aggregate. This *deferred* encoding is safe only if no other operator reads the store.
//!
//! An aggregator takes its aggregate by value, so the aggregate is lost if the aggregator fails. Encoding is therefore
//! deferred only if every failure stops the task. Otherwise each update is encoded, and only decoding is saved.
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use millstream_state::internal::{StoreIndex, TaskState};
use rustc_hash::FxHashMap;

use super::faults;
use crate::{
    engine::{NodeScope, ProcessError, ProcessErrorKind, TaskContext},
    serde::{SharedSerde, write},
};

/// The memory overhead of an entry, in addition to its key and its value.
const ENTRY_BYTES: usize = 64;

struct Entry<A> {
    value: A,
    /// The estimated memory use of the entry.
    bytes: usize,
    /// The size of the records that were added since `value` was last encoded. If it is above 0, the stored bytes are
    /// stale.
    unencoded_bytes: usize,
}

/// A row key in parts: the record key, and up to two suffixes that the store appends in its changelog.
pub(crate) type RowKey<'a> = [&'a [u8]; 3];

/// The decoded aggregates of one store. They may use as much memory again as the store's record cache.
pub(crate) struct DecodedAggregates<A> {
    node: Arc<str>,
    serde: SharedSerde<A>,
    state: TaskState,
    store: StoreIndex,
    entries: RefCell<FxHashMap<Vec<u8>, Entry<A>>>,
    bytes: Cell<usize>,
    /// The sum of [`Entry::unencoded_bytes`] of the aggregates that the current record has taken. If that record fails,
    /// the sum stays above 0, which is how `check` detects the lost aggregates.
    taken_unencoded_bytes: Cell<usize>,
    /// Two reusable key buffers: one for lookups, and one recovered from the last entry that was taken.
    keys: RefCell<[Vec<u8>; 2]>,
}

impl<A> DecodedAggregates<A> {
    /// Returns `None` if keeping aggregates decoded is unsafe: another operator uses the store, or `serde` is not JSON.
    pub(crate) fn open(scope: &NodeScope<'_>, store: StoreIndex, serde: &SharedSerde<A>) -> Option<Self> {
        // Other serdes may round or truncate, so skipping their round trip would change the aggregate.
        (scope.owns_stores && serde.is_json()).then(|| Self {
            node: scope.name().clone(),
            serde: serde.clone(),
            state: scope.context().state().clone(),
            store,
            entries: RefCell::default(),
            bytes: Cell::new(0),
            taken_unencoded_bytes: Cell::new(0),
            keys: RefCell::default(),
        })
    }

    /// Fails if an aggregate was lost. Must precede each record and each flush.
    pub(crate) fn check(&self) -> Result<(), Box<ProcessError>> {
        if self.taken_unencoded_bytes.get() == 0 {
            return Ok(());
        }
        let message =
            "an aggregate was lost with a failed record; restart the application to resume from the last commit";
        Err(ProcessError::new(ProcessErrorKind::Store, &self.node, message))
    }

    /// Removes the aggregate of a row. [`keep`](Self::keep) must follow unless the record fails.
    pub(crate) fn take(&self, key: RowKey<'_>) -> Option<A> {
        let [lookup_key, spare_key] = &mut *self.keys.borrow_mut();
        concatenate_key(key, lookup_key);
        let (key, entry) = self.entries.borrow_mut().remove_entry(lookup_key.as_slice())?;
        *spare_key = key;
        self.bytes.update(|bytes| bytes - entry.bytes);
        self.taken_unencoded_bytes.update(|bytes| bytes + entry.unencoded_bytes);
        Some(entry.value)
    }

    /// Returns whether encoding `new` can wait until the flush. The store then keeps the row's old bytes, `stored`.
    pub(crate) fn can_defer(&self, cx: &TaskContext, new: Option<&A>, key: &[u8], stored: &[u8]) -> bool {
        cx.errors_stop_task()
            && new.is_some_and(|new| !self.serde.is_null(new))
            && self.has_room(cx, key.len() + stored.len() + self.unencoded_bytes(cx))
    }

    fn unencoded_bytes(&self, cx: &TaskContext) -> usize {
        self.taken_unencoded_bytes.get() + cx.record_bytes().max(1)
    }

    fn has_room(&self, cx: &TaskContext, bytes: usize) -> bool {
        let needed_bytes = self.bytes.get() + ENTRY_BYTES + size_of::<A>() + bytes;
        cx.keeps_decoded() && needed_bytes <= self.state.cache_bytes(self.store)
    }

    /// Keeps the `new` aggregate of a row, if there is room. `stored` is the length of the value that was just written
    /// to the store. If `is_deferred`, that value is stale, so `new` is always kept.
    pub(crate) fn keep(&self, cx: &TaskContext, key: RowKey<'_>, new: Option<A>, stored: usize, is_deferred: bool) {
        let unencoded_bytes = if is_deferred { self.unencoded_bytes(cx) } else { 0 };
        self.taken_unencoded_bytes.set(0);
        let bytes = key[0].len() + stored + unencoded_bytes;
        let is_kept = |new: &A| is_deferred || (!self.serde.is_null(new) && self.has_room(cx, bytes));
        let Some(value) = new.filter(is_kept) else { return };
        let (mut owned_key, bytes) = (
            std::mem::take(&mut self.keys.borrow_mut()[1]),
            ENTRY_BYTES + size_of::<A>() + bytes,
        );
        concatenate_key(key, &mut owned_key);
        let entry = Entry {
            value,
            bytes,
            unencoded_bytes,
        };
        let replaced = self.entries.borrow_mut().insert(owned_key, entry);
        self.bytes
            .update(|all| all + bytes - replaced.map_or(0, |entry| entry.bytes));
    }

    /// Removes and returns the aggregate of a row that is flushed from the cache. If its encoding was deferred, it is
    /// now encoded into `stored`, and the returned flag is true.
    pub(super) fn flush(&self, key: &[u8], stored: &mut Vec<u8>) -> Result<Option<(A, bool)>, Box<ProcessError>> {
        let Some(entry) = self.entries.borrow_mut().remove(key) else {
            return Ok(None);
        };
        self.bytes.update(|bytes| bytes - entry.bytes);
        if entry.unencoded_bytes > 0 {
            self.taken_unencoded_bytes.set(entry.unencoded_bytes);
            write(&*self.serde, &entry.value, stored).map_err(|e| faults::write("value", &self.node, e))?;
            self.taken_unencoded_bytes.set(0);
        }
        Ok(Some((entry.value, entry.unencoded_bytes > 0)))
    }
}

fn concatenate_key(parts: RowKey<'_>, key: &mut Vec<u8>) {
    key.clear();
    key.reserve(parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| key.extend_from_slice(part));
}
