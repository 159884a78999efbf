//! Row key components shared by several kinds of store.
use std::cmp::Ordering;
use std::hash::BuildHasher;

use rustc_hash::FxBuildHasher;

/// Flips the sign bit so that times before the epoch sort first.
pub(crate) fn sortable(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

/// The inverse of [`sortable`].
pub(crate) fn sorted_time(bytes: [u8; 8]) -> i64 {
    i64::from_be_bytes(bytes) ^ i64::MIN
}

/// The window or session times at the end of a row key. The part before them (segment and record key) is the *group*. A
/// suffix has up to 16 bytes, padded with zeros to a `u128`. All suffixes in a store have the same length, so these
/// numbers sort like the bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Suffix(u128);

impl Suffix {
    pub(crate) const FIRST: Self = Self(0);
    pub(crate) const LAST: Self = Self(u128::MAX);

    /// Converts a suffix. A range bound may be longer and is truncated.
    pub(crate) fn of(end: &[u8]) -> Self {
        let (time, rest) = end.split_at_checked(8).unwrap_or((end, &[]));
        Self(u128::from(left_aligned(time)) << 64 | u128::from(left_aligned(rest)))
    }

    /// The lowest suffix with this time.
    pub(crate) fn from_time(time: i64) -> Self {
        Self(u128::from(time.cast_unsigned()) << 64)
    }

    /// The highest suffix with this time.
    pub(crate) fn to_time(time: i64) -> Self {
        Self(Self::from_time(time).0 | u128::from(u64::MAX))
    }

    /// The next higher suffix.
    pub(crate) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The zero-padded bytes.
    pub(crate) fn bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The first eight bytes as a number.
    pub(crate) fn time(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// The field that follows the time, of up to eight bytes, as a number.
    pub(crate) fn after_time(self, bytes: usize) -> u64 {
        (self.0 as u64) >> (64 - 8 * bytes.clamp(1, 8))
    }

    /// The time and the field that follows it, for a suffix of this length.
    pub(crate) fn times(self, suffix_bytes: usize) -> [i64; 2] {
        let second_field = self.after_time(suffix_bytes.saturating_sub(8));
        [self.time().cast_signed(), second_field.cast_signed()]
    }
}

/// Reads up to eight bytes as a left-aligned big-endian number.
pub(crate) fn left_aligned(bytes: &[u8]) -> u64 {
    if let Some(all) = bytes.first_chunk::<8>() {
        return u64::from_be_bytes(*all);
    }
    if let Some((half, [])) = bytes.split_first_chunk::<4>() {
        return u64::from(u32::from_be_bytes(*half)) << 32;
    }
    let mut padded = [0; 8];
    padded.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    u64::from_be_bytes(padded)
}

/// Like `left_aligned`, for up to 16 bytes.
pub(crate) fn leading_bytes(key: &[u8]) -> u128 {
    if let Some(start) = key.first_chunk::<16>() {
        return u128::from_be_bytes(*start);
    }
    let mut start = [0; 16];
    start.iter_mut().zip(key).for_each(|(to, from)| *to = *from);
    u128::from_be_bytes(start)
}

/// Splits a row key into group and suffix. Returns `None` if the key is too short or the suffix too long.
pub(crate) fn split(key: &[u8], suffix_bytes: usize) -> Option<(&[u8], Suffix)> {
    let (group, end) = key.split_at_checked(key.len().checked_sub(suffix_bytes)?)?;
    (end.len() <= size_of::<Suffix>()).then(|| (group, Suffix::of(end)))
}

/// The number of trailing rows that are searched linearly.
const LAST_ROWS: usize = 4;

/// Like `binary_search`, where `end` returns the suffix of a row. It checks the last rows first, because rows mostly
/// arrive in time order.
pub(crate) fn search_suffix<R>(rows: &[R], suffix: &Suffix, end: impl Fn(&R) -> &Suffix) -> Result<usize, usize> {
    let older = rows.len().saturating_sub(LAST_ROWS);
    for (at, row) in rows.iter().enumerate().skip(older).rev() {
        match end(row).cmp(suffix) {
            Ordering::Less => return Err(at + 1),
            Ordering::Equal => return Ok(at),
            Ordering::Greater => {}
        }
    }
    let older = rows.get(..older).unwrap_or_default();
    older.binary_search_by(|row| end(row).cmp(suffix))
}

/// Compares two keys. Most are short, and comparing those as integers avoids a call to `memcmp`.
#[inline]
pub(crate) fn keys_equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    match a.len() {
        8..=16 => a.first_chunk::<8>() == b.first_chunk() && a.last_chunk::<8>() == b.last_chunk(),
        17..=32 => a.first_chunk::<16>() == b.first_chunk() && a.last_chunk::<16>() == b.last_chunk(),
        _ => a == b,
    }
}

pub(crate) fn hash_of(key: &[u8]) -> u64 {
    FxBuildHasher.hash_one(key)
}

/// Sorts positions by their keys. To make comparisons cheap, it skips the prefix that all keys share and compares the
/// next 16 bytes as an integer. For window keys, these bytes hold the end of the record key and the time.
pub(crate) fn sort_by_keys<'k, P: Copy>(positions: &mut [P], key: impl Fn(P) -> &'k [u8]) {
    let Some(first) = positions.first().map(|position| key(*position)) else {
        return;
    };
    let common = |shared: usize, position: &P| {
        let pairs = first.iter().zip(key(*position)).take(shared);
        pairs.take_while(|(a, b)| a == b).count()
    };
    let shared = positions.iter().fold(first.len(), common);
    let start = |position: &P| {
        let rest = key(*position).get(shared..).unwrap_or_default();
        (leading_bytes(rest), *position)
    };
    let mut order: Vec<(u128, P)> = positions.iter().map(start).collect();
    order.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| key(a.1).cmp(key(b.1))));
    positions.iter_mut().zip(order).for_each(|(to, (_, from))| *to = from);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_is_found_at_any_distance_from_the_end() {
        for length in 0..12 {
            // The rows have odd times.
            let rows: Vec<Suffix> = (0..length).map(|n| Suffix::from_time(2 * n + 1)).collect();
            for time in 0..=2 * length {
                let wanted = rows.binary_search(&Suffix::from_time(time));
                assert_eq!(
                    search_suffix(&rows, &Suffix::from_time(time), |row| row),
                    wanted,
                    "{time} of {length} rows"
                );
            }
        }
    }

    #[test]
    fn keys_of_any_length_are_compared_as_a_whole() {
        for length in 0..36 {
            let key: Vec<u8> = (0..length).collect();
            assert!(keys_equal(&key, &key.clone()) && !keys_equal(&key, &[&key[..], b"x"].concat()));
            for at in 0..key.len() {
                let mut other = key.clone();
                other[at] ^= 0x80;
                assert!(!keys_equal(&key, &other), "{length} bytes, {at}");
            }
        }
    }

    #[test]
    fn suffixes_sort_like_their_bytes_and_hold_both_times() {
        let ends: [&[u8]; 6] = [
            b"",
            b"\0\0\0\0\0\0\0\x01",
            b"\0\0\0\0\0\0\0\x01\0\0\0\x02",
            b"\x01",
            b"12345678abcd",
            b"12345678abcdefgh",
        ];
        for pair in ends.windows(2) {
            assert!(Suffix::of(pair[0]) < Suffix::of(pair[1]), "{pair:?}");
        }
        for end in ends {
            assert_eq!(Suffix::of(end).bytes().get(..end.len()), Some(end));
        }
        assert_eq!(Suffix::of(ends[2]).times(12), [1, 2]);
        let session = [7_i64.to_be_bytes(), (-3_i64).to_be_bytes()].concat();
        assert_eq!(Suffix::of(&session).times(16), [7, -3]);
        assert_eq!(
            Suffix::of(&[b"12345678abcdefgh", &b"more"[..]].concat()),
            Suffix::of(ends[5])
        );
        assert!(Suffix::from_time(5) <= Suffix::to_time(5) && Suffix::to_time(5).next() == Suffix::from_time(6));
        assert_eq!(Suffix::LAST.next(), Suffix::LAST);
    }
}
