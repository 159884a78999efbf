//! List stores: a list for each key, with one row and one changelog record per element.
//!
//! Each row key ends with an *element number*, and the elements of a list are numbered consecutively. Elements are
//! added at the back and deleted at the front. A TTL also deletes from the front, because the timestamps in a list
//! never decrease. So even if only the first part of the changelog is restored, the element numbers have no gaps.
use std::{cell::RefCell, ops::Range, rc::Rc, sync::Arc};

use rustc_hash::FxHashMap;

use super::{
    Handle, Store, StoreAccess, StoreFailure, StoreSerdes,
    collection::{Collection, Elements},
    composite::malformed,
};
use crate::serde::{Serde, SharedSerde, framing::SequenceSerde};

const MAX_CACHED_RANGES: usize = 16_384;
const ELEMENT_NUMBER_LIMIT: u64 = 1 << 62;

impl<K: 'static, V: 'static> Store<K, Vec<V>> {
    /// Defines a store with a list for each key. Processors open it as a [`ListStore`], and a query returns all elements
    /// of a key. A TTL applies to each element, but an element never expires before the elements that precede it.
    pub fn list(name: impl Into<Arc<str>>) -> Self {
        Self::list_of(name.into(), None, None)
    }

    /// Like [`list`](Self::list), with explicit serdes.
    pub fn list_with(name: impl Into<Arc<str>>, key: impl Serde<K> + 'static, value: impl Serde<V> + 'static) -> Self {
        Self::list_of(name.into(), Some(Arc::new(key)), Some(Arc::new(value)))
    }

    fn list_of(name: Arc<str>, key: Option<SharedSerde<K>>, value: Option<SharedSerde<V>>) -> Self {
        let mut definition = Self::timestamped_key_value(name.clone());
        definition.collection = Some(Arc::new(move |builder, store| {
            if store.spec.caching {
                builder.invalid_argument(&name, "a list store has no record cache: leave out `caching(true)`");
            }
            let key = builder.resolve_serde(&name, key.as_ref(), None);
            let value = builder.resolve_serde(&name, value.as_ref(), None);
            let collection_serdes: SharedSerde<Vec<V>> = Arc::new(SequenceSerde(value.clone()));
            Collection::define(store, StoreSerdes { key, value }, None, collection_serdes)
        }));
        definition
    }
}

/// A processor's handle to a [list store](Store::list). Adding or removing an element costs the same at any length.
pub struct ListStore<K, V> {
    elements: Elements<K, V>,
    /// A cache from a list's row key prefix to its range of element numbers. It avoids a scan for both ends of the
    /// list. A cached range may be stale, because the TTL deletes elements without updating the cache.
    cached_ranges: Rc<RefCell<FxHashMap<Vec<u8>, Range<u64>>>>,
}
millstream_record::opaque_debug!(ListStore<K, V>);

impl<K: 'static, V: 'static> Handle for ListStore<K, V> {
    fn open(access: &StoreAccess) -> Result<Self, String> {
        let (elements, _) = Elements::open(access, false)?;
        Ok(Self {
            elements,
            cached_ranges: access.context.shared(&access.name),
        })
    }
}

struct List {
    prefix: Vec<u8>,
    /// The numbers of the list's elements, which start at 1 or later.
    numbers: Range<u64>,
}

impl List {
    fn row(&self, number: u64) -> Vec<u8> {
        [&self.prefix[..], &number.to_be_bytes()].concat()
    }
}

impl<K, V> ListStore<K, V> {
    /// Returns the lowest or highest element number that is at least `from`.
    fn seek(&self, list: &List, from: u64, highest: bool) -> Result<Option<u64>, StoreFailure> {
        let Some(row) = self
            .elements
            .scan(&list.row(from), &list.row(ELEMENT_NUMBER_LIMIT), highest)
            .next()
            .transpose()?
        else {
            return Ok(None);
        };
        let number = row
            .key
            .get(list.prefix.len()..)
            .and_then(|number| <[u8; 8]>::try_from(number).ok());
        let number = number
            .map(u64::from_be_bytes)
            .ok_or_else(|| malformed(&self.elements.rows.raw));
        self.elements.wrap_state_error(number).map(Some)
    }

    /// Runs `f` with the list of a key. If `f` adds or deletes elements, it must update `List::numbers`.
    ///
    /// Each end of the cached range is first verified with point lookups. If an end is stale, a scan finds it again.
    fn with_list<T>(&self, key: &K, f: impl FnOnce(&mut List) -> Result<T, StoreFailure>) -> Result<T, StoreFailure> {
        let prefix = self.elements.prefix(key)?;
        let Range { mut start, mut end } = self.cached_ranges.borrow().get(&prefix).cloned().unwrap_or(1..1);
        let mut list = List { prefix, numbers: 1..1 };
        let element_exists = |number: u64| self.elements.timestamp(&list.row(number)).map(|time| time.is_some());
        if start == end || !element_exists(end - 1)? || element_exists(end)? {
            end = self.seek(&list, 1, true)?.map_or(1, |last| last + 1);
        }
        if start >= end || (start > 1 && element_exists(start - 1)?) {
            start = 1;
        }
        if start < end && !element_exists(start)? {
            start = self.seek(&list, start, false)?.unwrap_or(end);
        }
        list.numbers = start..end;
        let result = f(&mut list);
        let mut cached_ranges = self.cached_ranges.borrow_mut();
        if cached_ranges.len() >= MAX_CACHED_RANGES {
            cached_ranges.clear();
        }
        cached_ranges.insert(list.prefix, list.numbers);
        result
    }

    /// Appends an element.
    pub fn push(&self, key: &K, value: &V) -> Result<(), StoreFailure> {
        self.with_list(key, |list| {
            let last = self.elements.timestamp(&list.row(list.numbers.end - 1))?;
            self.elements.put(&list.row(list.numbers.end), value, last)?;
            list.numbers.end += 1;
            Ok(())
        })
    }

    /// Removes the oldest element and returns it.
    pub fn pop_front(&self, key: &K) -> Result<Option<V>, StoreFailure> {
        self.with_list(key, |list| {
            let first = list.numbers.next();
            first.map_or(Ok(None), |first| self.elements.take(&list.row(first)))
        })
    }

    /// Deletes all but the newest `count` elements, with one tombstone each.
    pub fn keep_last(&self, key: &K, count: u64) -> Result<(), StoreFailure> {
        self.with_list(key, |list| {
            while list.numbers.end - list.numbers.start > count {
                self.elements.delete(&list.row(list.numbers.start))?;
                list.numbers.start += 1;
            }
            Ok(())
        })
    }

    /// Deletes all elements of a key.
    pub fn clear(&self, key: &K) -> Result<(), StoreFailure> {
        self.keep_last(key, 0)
    }

    /// Returns the number of elements without reading them.
    pub fn len(&self, key: &K) -> Result<u64, StoreFailure> {
        self.with_list(key, |list| Ok(list.numbers.end - list.numbers.start))
    }

    /// Iterates over the elements of a key, oldest first.
    pub fn values<'s>(
        &'s self,
        key: &K,
    ) -> Result<impl Iterator<Item = Result<V, StoreFailure>> + use<'s, K, V>, StoreFailure> {
        self.scan(key, false)
    }

    /// Iterates over the elements of a key, newest first.
    pub fn reverse_values<'s>(
        &'s self,
        key: &K,
    ) -> Result<impl Iterator<Item = Result<V, StoreFailure>> + use<'s, K, V>, StoreFailure> {
        self.scan(key, true)
    }

    fn scan<'s>(
        &'s self,
        key: &K,
        reverse: bool,
    ) -> Result<impl Iterator<Item = Result<V, StoreFailure>> + use<'s, K, V>, StoreFailure> {
        let (lo, hi) = self.with_list(key, |list| {
            Ok((list.row(list.numbers.start), list.row(list.numbers.end - 1)))
        })?;
        Ok(self
            .elements
            .scan(&lo, &hi, reverse)
            .map(|row| self.elements.decode(&row?.value)))
    }
}
