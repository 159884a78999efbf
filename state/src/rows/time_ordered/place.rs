//! A row key that is usually compared as a single integer.
use std::cmp::Ordering;

use crate::format::small_bytes::Key;

/// A row key that sorts like its bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    start: u128,
    key: Key,
}

/// The first bytes of a key, zero-padded.
pub(super) fn leading_bytes(key: &[u8]) -> u128 {
    if let Some(start) = key.first_chunk::<16>() {
        return u128::from_be_bytes(*start);
    }
    let mut start = [0; 16];
    start.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
    u128::from_be_bytes(start)
}

impl Place {
    pub(super) fn of(key: &[u8]) -> Self {
        Self {
            start: leading_bytes(key),
            key: key.into(),
        }
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Compares with a key and its precomputed start.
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
        fn places_sort_like_their_keys(
            a in proptest::collection::vec(0..3_u8, 0..24),
            b in proptest::collection::vec(0..3_u8, 0..24),
        ) {
            prop_assert_eq!(Place::of(&a).cmp(&Place::of(&b)), a.cmp(&b));
        }
    }
}
