//! Combines the results of one key lookup in several partitions.
//!
//! Any partition may hold a key, because a producer can use any partitioner, and a processor can store any key. The
//! partition that murmur2 selects is queried first, and a row there ends the search. Otherwise all other partitions are
//! queried. A key is absent only if it is absent from every partition.
use super::{
    result::{Found, Freshness},
    source::not_caught_up_error,
};
use crate::error::{Error, ErrorKind, Result};

/// The results for one key so far.
pub(super) struct Search<'a> {
    store: &'a str,
    /// The first partition that had the key, and its rows.
    found: Option<(i32, Found)>,
    /// The worst freshness among the partitions that did not have the key.
    freshness: Freshness,
    /// The partitions that could not be read, each with its error.
    unavailable: Vec<(i32, Error)>,
}

impl<'a> Search<'a> {
    pub(super) fn new(store: &'a str) -> Self {
        Self {
            store,
            found: None,
            freshness: Freshness::Current,
            unavailable: Vec::new(),
        }
    }

    /// Adds the result of a partition. Fails on a permanent error, or if two partitions have different rows.
    pub(super) fn add(&mut self, partition: i32, result: Result<Found>) -> Result<()> {
        match require_conclusive(self.store, partition, result) {
            Err(error) if is_unavailable(&error) => self.unavailable.push((partition, error)),
            Err(error) => return Err(error),
            Ok((rows, freshness)) if rows.is_empty() => self.freshness = staler(self.freshness, freshness),
            Ok(found) => match &self.found {
                Some((other, (rows, _))) if *rows != found.0 => return Err(self.conflict_error(*other, partition)),
                Some(_) => {}
                None => self.found = Some((partition, found)),
            },
        }
        Ok(())
    }

    pub(super) fn has_found(&self) -> bool {
        self.found.is_some()
    }

    /// Returns whether [`Self::finish`] would succeed.
    #[cfg(feature = "http")]
    pub(super) fn is_decided(&self) -> bool {
        self.has_found() || self.unavailable.is_empty()
    }

    /// Removes and returns the partitions that could not be read. The caller must query each again and call `add`.
    #[cfg(feature = "http")]
    pub(super) fn take_unavailable(&mut self) -> Vec<i32> {
        self.unavailable.drain(..).map(|(partition, _)| partition).collect()
    }

    pub(super) fn finish(self) -> Result<Found> {
        match (self.found, self.unavailable.into_iter().next()) {
            (Some((_, found)), _) => Ok(found),
            (None, Some((_, error))) => Err(error.after("a partition that may hold the key cannot be read")),
            (None, None) => Ok((Vec::new(), self.freshness)),
        }
    }

    fn conflict_error(&self, a: i32, b: i32) -> Error {
        let (store, a, b) = (self.store, a.min(b), a.max(b));
        let what = format!("partitions {a} and {b} of store `{store}` have different rows for the key");
        Error::new(ErrorKind::Processing, what).advised(
            "select one with in_partition (HTTP: ?partition=N); to keep one row per key, give all producers the same \
             partitioner or call repartition() upstream of the store",
        )
    }
}

/// Turns an empty result into a `Retry` error if it comes from a standby replica that has never caught up.
pub(super) fn require_conclusive(store: &str, partition: i32, result: Result<Found>) -> Result<Found> {
    match result {
        Ok((rows, Freshness::Copy(None))) if rows.is_empty() => Err(not_caught_up_error(store, partition)),
        result => result,
    }
}

/// Returns whether another instance, or a retry, may have a result.
pub(super) fn is_unavailable(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::NotHere | ErrorKind::Retry)
}

/// An unknown staleness is the worst.
pub(super) fn staler(a: Freshness, b: Freshness) -> Freshness {
    match (a, b) {
        (Freshness::Copy(a), Freshness::Copy(b)) => Freshness::Copy(a.zip(b).map(|(a, b)| a.max(b))),
        (Freshness::Current, other) | (other, Freshness::Current) => other,
    }
}
