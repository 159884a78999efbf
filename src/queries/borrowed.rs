//! Lookups by a borrowed key. They are separate from `get`, because `get(&"a".into())` needs a concrete key type.
use super::{Local, QueryResult};
use crate::error::Result;

impl<K, V> Local<K, V> {
    /// Like [`get`](Self::get), with a borrowed key such as `&str`, which it copies.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub fn lookup(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Result<QueryResult<Option<V>>> {
        self.get(&key.to_owned())
    }
}

#[cfg(feature = "http")]
impl<K, V> super::Remote<K, V> {
    /// Like [`get`](Self::get), with a borrowed key such as `&str`, which it copies.
    ///
    /// # Errors
    /// Same as [`get`](Self::get).
    pub async fn lookup(&self, key: &(impl ToOwned<Owned = K> + ?Sized)) -> Result<QueryResult<Option<V>>> {
        self.get(&key.to_owned()).await
    }
}
