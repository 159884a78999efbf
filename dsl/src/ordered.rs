//! Collects into ordered sets and maps by insertion.
//!
//! `collect` sorts first, and so compiles a sort for each set type and for each call that makes a map. Those copies would
//! be a tenth of the engine's machine code.
use std::collections::{BTreeMap, BTreeSet};

/// Use these methods instead of `collect` and `from_iter`.
pub trait IntoOrdered: IntoIterator + Sized {
    /// Collects the items into a set.
    fn into_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        set.extend(self);
        set
    }

    /// Collects the pairs into a map. If a key repeats, its last value stays.
    fn into_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: IntoIterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<I: IntoIterator> IntoOrdered for I {}
