//! Lookups by a borrowed key, such as `&str` in a store with `String` keys.
//!
//! These are separate methods, because a generic `get` would break type inference in calls like `get(&"a".into())`.
use super::{KeyValueStore, StoreFailure, TimedRow, TimestampedKeyValueStore, VersionedKeyValueStore, VersionedRecord};

impl<K, V> KeyValueStore<K, V> {
    /// Like [`get`](Self::get), with a borrowed key such as `&str`, which it copies.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn lookup(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Result<Option<V>, StoreFailure> {
        self.get(&key.to_owned())
    }
}

impl<K, V, R: TimedRow<V>> TimestampedKeyValueStore<K, V, R> {
    /// Like [`get`](Self::get), with a borrowed key such as `&str`, which it copies.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn lookup(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Result<Option<R>, StoreFailure> {
        self.get(&key.to_owned())
    }
}

impl<K, V> VersionedKeyValueStore<K, V> {
    /// Like [`get`](Self::get), with a borrowed key such as `&str`, which it copies.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn lookup(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Result<Option<VersionedRecord<V>>, StoreFailure> {
        self.get(&key.to_owned())
    }
}
