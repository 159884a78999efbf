//! A row key that also holds its first 16 bytes as an integer, so that most key comparisons only compare integers.
use std::cmp::Ordering;

use crate::format::keys::leading_bytes;
use crate::format::small_bytes::Key;

/// A row key. Two of these compare in the same order as their bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SortKey {
    start: u128,
    key: Key,
}

impl SortKey {
    pub(super) fn of(key: &[u8]) -> Self {
        Self {
            start: leading_bytes(key),
            key: key.into(),
        }
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Compares this key with `key`. `start` must be `leading_bytes(key)`.
    pub(super) fn compare(&self, start: u128, key: &[u8]) -> Ordering {
        self.start.cmp(&start).then_with(|| (*self.key).cmp(key))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sort_keys_compare_like_their_bytes(
            a in proptest::collection::vec(0..3_u8, 0..24),
            b in proptest::collection::vec(0..3_u8, 0..24),
        ) {
            prop_assert_eq!(SortKey::of(&a).cmp(&SortKey::of(&b)), a.cmp(&b));
        }
    }
}
