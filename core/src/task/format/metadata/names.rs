//! The stored names of offset metadata entries. None may ever change.
//!
//! Kafka Streams merges the entries of all partitions of a task, and commits the result with each partition. Names that
//! contain data would accumulate there, so names are fixed and data goes into values. There are two exceptions: the
//! clocks (event times) of operators, and the checkpoint of an ordered topic, which Kafka Streams cannot read anyway.
//! Both keep their variable names, because committed offsets have them.

use crate::dsl::internal::fnv::hash64;

/// No store or processor name starts with this character.
const SHORT_PREFIX: char = '#';
pub(super) const RESERVED_PREFIX: &str = "millstream-";

pub(super) const SIGNATURE: &str = "#c";
pub(super) const TABLE_MARKER: &str = "millstream-table";
pub(super) const KEYS_CHECKED: &str = "millstream-keys";
pub(super) const BY_INPUT: &str = "#by-input";
pub(super) const MOVE_PHASE: &str = "millstream-move";
pub(super) const MOVE_LIMIT: &str = "millstream-move-limit";
pub(super) const MAX_FETCHED_MS: &str = "millstream-seen";
pub(super) const LAST_STAMP_MS: &str = "millstream-stamped";
/// A prefix that is followed by the checkpoint in base64. The value is the checkpoint's next offset to read.
pub(super) const CHECKPOINT_PREFIX: &str = "millstream-merge/";
/// The value is `records << 16 | sub-topology`.
pub(super) const HELD_COUNT: &str = "#held";
/// The value is `open stage << 1 | is due`.
pub(super) const PENDING: &str = "#pending";
pub(super) const HISTORY_PHASE: &str = "#warm";
pub(super) const NEXT_DUE: &str = "#due";
/// Followed by the first offset of a range, in decimal digits.
pub(super) const FAILED_PREFIX: &str = "#v-f";
pub(super) const REWOUND: &str = "#went-back";
pub(super) const AHEAD: &str = "#ahead";
pub(super) const QUIET: &str = "#quiet";
pub(super) const STREAM_TIME: &str = "#time";

/// Entries that only earlier releases write.
pub(super) mod legacy {
    pub(in super::super) const SIGNATURE: &str = "millstream-commit";
    /// A prefix that is followed by a lineage in base64. The value is the leader epoch, or -1.
    pub(in super::super) const LINEAGE: &str = "millstream-logs/";
    /// A prefix that is followed by the name of a store whose changelog has records, or by `*` and the hashes of
    /// several such names in base64.
    pub(in super::super) const LOGGED: &str = "millstream-logged/";
}

/// A value of an operator's clock. Its name is `#`, this letter, and a hash in eight hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(super) enum ClockPart {
    Newest = b'r',
    /// The clock's current time, if it is later than `Newest`, the highest record timestamp.
    Ahead = b'n',
    /// The clock's current time, if it is earlier than `Newest`.
    Behind = b'b',
    /// This and `StampPosition` are the upper and lower 64 bits of `SavedClock::stamp`, where work was interrupted.
    StampTime = b't',
    StampPosition = b'p',
    Rows = b's',
}

/// Returns a name such as `#r0000002a`, for a `ClockPart` or for a number that tracks a migration (`engine/marks.rs`).
pub(super) fn hashed(letter: u8, hash: u32) -> String {
    // `format!` is slow for names that every task writes at every commit.
    let mut name = String::with_capacity("#r0000002a".len());
    name.extend([SHORT_PREFIX, char::from(letter)]);
    name.extend(
        (0..8_u32)
            .rev()
            .filter_map(|digit| char::from_digit((hash >> (4 * digit)) & 0xf, 16)),
    );
    name
}

pub(super) fn letter_and_hash(name: &str) -> Option<(u8, u32)> {
    let (letter, hash) = name.strip_prefix(SHORT_PREFIX)?.split_at_checked(1)?;
    let is_as_written = hash.len() == 8 && hash.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    is_as_written.then_some((letter.bytes().next()?, u32::from_str_radix(hash, 16).ok()?))
}

pub(super) fn clock_part(name: &str) -> Option<(ClockPart, u32)> {
    use ClockPart::{Ahead, Behind, Newest, Rows, StampPosition, StampTime};
    let (letter, hash) = letter_and_hash(name)?;
    let mut parts = [Newest, Ahead, Behind, StampTime, StampPosition, Rows].into_iter();
    Some((parts.find(|part| *part as u8 == letter)?, hash))
}

/// Returns the entry name for a word: eight bytes of the [packed](super::packed) fields.
pub(super) fn word(index: usize) -> String {
    match u8::try_from(index) {
        Ok(digit @ 0..=9) => String::from_iter([SHORT_PREFIX, char::from(b'0' + digit)]),
        _ => format!("{SHORT_PREFIX}{index}"),
    }
}

/// Returns the length of [`word`] without building it.
pub(super) fn word_length(index: usize) -> usize {
    SHORT_PREFIX.len_utf8() + index.max(1).ilog10() as usize + 1
}

pub(super) fn word_index(name: &str) -> Option<usize> {
    let index = usize::from(name.strip_prefix(SHORT_PREFIX)?.parse::<u16>().ok()?);
    (word_length(index) == name.len()).then_some(index)
}

/// Replaces the name of a processor by its hash.
pub(super) fn shortened(name: &str) -> String {
    match name.starts_with(RESERVED_PREFIX) || name.starts_with(SHORT_PREFIX) {
        true => name.to_owned(),
        false => format!("{SHORT_PREFIX}{:016x}", hash64(name)),
    }
}

/// Replaces the name of a processor, or its [`shortened`] form, by the lower half of its hash.
pub(super) fn shortest(name: &str) -> String {
    let name = shortened(name);
    let digits = name.strip_prefix(SHORT_PREFIX).filter(|digits| digits.len() == 16);
    match digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()) {
        Some(hash) => hashed(b'e', hash as u32),
        None => name,
    }
}

/// Returns the names under which the value of a processor may be stored.
pub(super) fn stored_as(name: &str) -> [String; 3] {
    [name.to_owned(), shortened(name), shortest(name)]
}

#[cfg(test)]
mod tests {
    use super::{hashed, letter_and_hash, word, word_index};

    #[test]
    fn only_the_written_spelling_of_a_name_is_recognised() {
        assert_eq!(letter_and_hash("#r0000002a"), Some((b'r', 42)));
        for name in ["#r0000002A", "#r+000002a", "#r2a", "#r00000002a", "#é0000002a"] {
            assert_eq!(letter_and_hash(name), None, "{name}");
        }
        let indices = ["#0", "#12", "#012", "#+1", "#00", "#"].map(word_index);
        assert_eq!(indices, [Some(0), Some(12), None, None, None, None]);
    }

    #[test]
    fn hashes_are_padded_hexadecimal_and_word_indices_are_decimal() {
        for hash in [0, 0x2a, 0x0123_4567, 0x89ab_cdef, u32::MAX] {
            assert_eq!(hashed(b'r', hash), format!("#r{hash:08x}"));
        }
        for index in 0..300 {
            assert_eq!(word(index), format!("#{index}"));
        }
    }
}
