//! The *log* of an append-only store: recent rows, kept in the local database in arrival order. It is unrelated to the
//! changelog topic. The rows are grouped into *runs* (`run.rs`). Each commit writes the new rows of a run as a single
//! database row, called a *piece*.
//!
//! Most join rows expire without being read from the database. Writing a piece costs about as much as writing a single
//! row, and a piece is deleted as a whole. A run's rows are stored under their own keys (`chunk.rs`) only if too many
//! runs have been evicted from memory, or if the run is read after its eviction.
//!
//! The key of a piece is [`LOG_PREFIX`], the run number (8 bytes) and the piece number (4). Its value holds, for each
//! row, the key length (4), value length (4), time (8), sequence number (4), key and value. Numbers are big-endian.
use super::time_and_sequence::{SUFFIX_BYTES, TimeAndSequence};

/// The key prefix of log pieces. It cannot collide with a row key, which starts with a non-negative segment number.
pub(super) const LOG_PREFIX: [u8; 8] = [u8::MAX; 8];

const LENGTHS_BYTES: usize = 8;

/// The key of a piece.
pub(super) fn key(run: u64, piece: u32) -> [u8; 20] {
    let mut key = [0; 20];
    let (log, rest) = key.split_at_mut(LOG_PREFIX.len());
    let (of_run, of_piece) = rest.split_at_mut(8);
    log.copy_from_slice(&LOG_PREFIX);
    of_run.copy_from_slice(&run.to_be_bytes());
    of_piece.copy_from_slice(&piece.to_be_bytes());
    key
}

/// Returns the run and piece numbers, or `None` if this is not the key of a piece.
pub(super) fn parse_key(key: &[u8]) -> Option<(u64, u32)> {
    let (run, piece) = key.strip_prefix(&LOG_PREFIX)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*run), u32::from_be_bytes(piece.try_into().ok()?)))
}

/// A row in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row<'r> {
    pub(super) key: &'r [u8],
    pub(super) suffix: TimeAndSequence,
    pub(super) value: &'r [u8],
}

impl<'r> Row<'r> {
    pub(super) fn write(&self, piece: &mut Vec<u8>) {
        // Both lengths fit into a `u32`, because changelog records are smaller than 4 GiB.
        let length = |part: &[u8]| u32::try_from(part.len()).unwrap_or(u32::MAX).to_be_bytes();
        let mut head = [0; LENGTHS_BYTES + SUFFIX_BYTES];
        let (lengths, end) = head.split_at_mut(LENGTHS_BYTES);
        let (of_key, of_value) = lengths.split_at_mut(LENGTHS_BYTES / 2);
        of_key.copy_from_slice(&length(self.key));
        of_value.copy_from_slice(&length(self.value));
        end.copy_from_slice(&self.suffix.to_bytes());
        piece.reserve(self.bytes());
        piece.extend_from_slice(&head);
        piece.extend_from_slice(self.key);
        piece.extend_from_slice(self.value);
    }

    /// Parses the first row of `piece`. Returns `None` if it is malformed.
    pub(super) fn read(piece: &'r [u8]) -> Option<Self> {
        let (of_key, rest) = piece.split_first_chunk()?;
        let (of_value, rest) = rest.split_first_chunk()?;
        let (end, rest) = rest.split_first_chunk::<SUFFIX_BYTES>()?;
        let (key, rest) = rest.split_at_checked(u32::from_be_bytes(*of_key) as usize)?;
        let value = rest.get(..u32::from_be_bytes(*of_value) as usize)?;
        let suffix = TimeAndSequence::from_bytes(end);
        Some(Self { key, suffix, value })
    }

    /// Parses only the key of the first row.
    pub(super) fn key(piece: &'r [u8]) -> Option<&'r [u8]> {
        let (length, rest) = piece.split_first_chunk()?;
        let rest = rest.get(LENGTHS_BYTES / 2 + SUFFIX_BYTES..)?;
        rest.get(..u32::from_be_bytes(*length) as usize)
    }

    pub(super) fn bytes(&self) -> usize {
        LENGTHS_BYTES + SUFFIX_BYTES + self.key.len() + self.value.len()
    }
}

/// Passes each row of a piece to `f`. Returns `None` if the piece is malformed.
pub(super) fn for_each_row<'p>(mut piece: &'p [u8], f: &mut dyn FnMut(Row<'p>)) -> Option<()> {
    while !piece.is_empty() {
        let row = Row::read(piece)?;
        piece = piece.get(row.bytes()..)?;
        f(row);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn piece_round_trips_and_truncated_piece_is_rejected() {
        let rows = [
            Row {
                key: b"k",
                suffix: TimeAndSequence::new(7, 1),
                value: b"value",
            },
            Row {
                key: b"",
                suffix: TimeAndSequence::new(u64::MAX, 2),
                value: b"",
            },
        ];
        let mut piece = Vec::new();
        rows.iter().for_each(|row| row.write(&mut piece));
        let mut found = Vec::new();
        assert_eq!(for_each_row(&piece, &mut |row| found.push(row)), Some(()));
        assert_eq!(found, rows);
        assert_eq!(Row::key(&piece), Some(&b"k"[..]));
        let first = rows[0].bytes();
        let truncated_lengths = (1..piece.len()).filter(|length| *length != first);
        assert!(
            truncated_lengths
                .map(|length| for_each_row(&piece[..length], &mut |_| ()))
                .all(|read| read.is_none())
        );
    }

    #[test]
    fn piece_key_round_trips_and_differs_from_row_keys() {
        assert_eq!(parse_key(&key(3, 9)), Some((3, 9)));
        assert_eq!(parse_key(&[0; 20]), None);
        assert_eq!(parse_key(&LOG_PREFIX), None);
        assert!(key(0, 1) < key(1, 0) && i64::MAX.to_be_bytes() < LOG_PREFIX);
    }
}
