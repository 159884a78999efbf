//! A *load* is a buffer of restored rows that are sorted and then written to the database in bulk. This is far cheaper
//! than writing each row. Most changelogs also repeat their keys, and only the newest row of a key must be written.
use std::mem::size_of;

use crate::database::{Checkpoint, RowSink};
use crate::format::keys::left_aligned;
use crate::task::runs::Runs;

/// The size of a row's header, which holds the lengths of its key and value.
const HEAD_BYTES: usize = 2 * size_of::<u32>();
pub(super) const DELETED: u32 = u32::MAX;
const SORT_ENTRY_BYTES: usize = size_of::<SortEntry>();

/// A row's sort entry: eight bytes of its key, from after the common prefix, and the row's offset in `BulkLoad::bytes`.
type SortEntry = (u64, usize);

/// The rows of one store in changelog order.
#[derive(Default)]
pub(crate) struct BulkLoad {
    /// The checkpoint that includes these rows.
    pub(crate) checkpoint: Checkpoint,
    /// Earlier rows that were moved to a scratch file (`runs.rs`) and are not in the database yet.
    pub(super) spilled_runs: Option<Runs>,
    /// The encoded rows. Each is the key length, the value length, the key and the value.
    bytes: Vec<u8>,
    rows: usize,
    /// The length of the prefix common to all keys.
    common_prefix_bytes: usize,
}

impl BulkLoad {
    /// `checkpoint` is the checkpoint of the rows already written.
    pub(crate) fn new(checkpoint: Checkpoint) -> Self {
        Self {
            checkpoint,
            ..Self::default()
        }
    }

    /// Returns the memory used until the rows are written.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len() + self.rows * SORT_ENTRY_BYTES
    }

    /// Adds a row whose value is the concatenation of `prefix` and `value`, or a deletion if `value` is `None`.
    pub(crate) fn push(&mut self, key: &[u8], prefix: &[u8], value: Option<&[u8]>) {
        self.common_prefix_bytes = match self.rows {
            0 => key.len(),
            _ => common_prefix_len(self.key(0), key).min(self.common_prefix_bytes),
        };
        let length = |bytes: usize| u32::try_from(bytes).unwrap_or(DELETED - 1);
        let value_length = value.map_or(DELETED, |value| length(prefix.len() + value.len()));
        self.bytes.extend_from_slice(&length(key.len()).to_ne_bytes());
        self.bytes.extend_from_slice(&value_length.to_ne_bytes());
        self.bytes.extend_from_slice(key);
        if let Some(value) = value {
            self.bytes.extend_from_slice(prefix);
            self.bytes.extend_from_slice(value);
        }
        self.rows += 1;
    }

    /// Returns the key length and the value length (`None` for a deletion) of the row at offset `at`, if any.
    fn lengths(&self, at: usize) -> Option<(usize, Option<usize>)> {
        let (key, rest) = self.bytes.get(at..)?.split_first_chunk()?;
        let value = u32::from_ne_bytes(*rest.first_chunk()?);
        Some((
            u32::from_ne_bytes(*key) as usize,
            (value != DELETED).then_some(value as usize),
        ))
    }

    fn key(&self, at: usize) -> &[u8] {
        let length = self.lengths(at).map_or(0, |(key, _)| key);
        self.bytes
            .get(at + HEAD_BYTES..at + HEAD_BYTES + length)
            .unwrap_or_default()
    }

    fn row(&self, at: usize) -> (&[u8], Option<&[u8]>) {
        let key = self.key(at);
        let value = self.lengths(at).and_then(|(_, value)| value).and_then(|length| {
            let from = at + HEAD_BYTES + key.len();
            self.bytes.get(from..from + length)
        });
        (key, value)
    }

    /// Finds the last row of each key, in key order.
    pub(crate) fn newest(&self) -> NewestRows<'_> {
        let mut entries: Vec<SortEntry> = Vec::with_capacity(self.rows);
        let mut at = 0;
        while let Some((key, value)) = self.lengths(at) {
            let rest = self.key(at).get(self.common_prefix_bytes..).unwrap_or_default();
            entries.push((left_aligned(rest), at));
            at += HEAD_BYTES + key + value.unwrap_or(0);
        }
        entries.sort_unstable_by(|(a, first), (b, second)| {
            let by_key = a.cmp(b).then_with(|| self.key(*first).cmp(self.key(*second)));
            by_key.then(first.cmp(second))
        });
        entries.dedup_by(|later, earlier| {
            let replaces = later.0 == earlier.0 && self.key(later.1) == self.key(earlier.1);
            if replaces {
                earlier.1 = later.1;
            }
            replaces
        });
        NewestRows { load: self, entries }
    }
}

/// The newest row of each key.
pub(crate) struct NewestRows<'a> {
    load: &'a BulkLoad,
    entries: Vec<SortEntry>,
}

impl NewestRows<'_> {
    /// Iterates over the distinct keys in order, each with its value or `None` for a deletion.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.entries.iter().map(|(_, at)| self.load.row(*at))
    }

    pub(super) fn write_to(&self, sink: RowSink<'_>) -> crate::Result<()> {
        self.iter().try_for_each(|(key, value)| sink(key, value))
    }

    /// Like `iter`, but yields each row in encoded form: lengths, key and value.
    pub(super) fn encoded(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().filter_map(|(_, at)| {
            let (key, value) = self.load.lengths(*at)?;
            self.load.bytes.get(*at..at + HEAD_BYTES + key + value.unwrap_or(0))
        })
    }

    /// Returns whether later rows have replaced more than 3/4 of the rows. If so, `compact` frees enough memory.
    pub(crate) fn is_mostly_replaced(&self) -> bool {
        self.entries.len() < self.load.rows / 4
    }

    /// Returns a copy without the replaced rows.
    pub(crate) fn compact(&self) -> BulkLoad {
        let mut load = BulkLoad::new(self.load.checkpoint);
        self.iter().for_each(|(key, value)| load.push(key, &[], value));
        load
    }
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::test_random::Rng;

    fn numbers(seed: u64) -> impl FnMut(u64) -> u64 {
        let mut rng = Rng(seed);
        move |end| rng.below(end)
    }

    #[test]
    fn newest_row_per_key_is_returned_in_order() {
        for seed in 0..200 {
            let mut number = numbers(seed);
            let mut load = BulkLoad::default();
            let mut expected: BTreeMap<Vec<u8>, Option<Vec<u8>>> = BTreeMap::new();
            let start = vec![b'k'; number(12) as usize];
            for _ in 0..number(60) {
                let own: Vec<u8> = (0..number(11)).map(|_| [0, 1, b'a', 255][number(4) as usize]).collect();
                let key = [&start[..], &own].concat();
                let value = (number(4) > 0).then(|| vec![number(256) as u8; number(5) as usize]);
                load.push(&key, b"", value.as_deref());
                expected.insert(key, value);
            }
            let rows = |load: &BulkLoad| -> Vec<_> {
                let newest = load.newest();
                newest
                    .iter()
                    .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)))
                    .collect()
            };
            let expected: Vec<_> = expected.into_iter().collect();
            assert_eq!(rows(&load), expected, "seed {seed}");
            assert_eq!(rows(&load.newest().compact()), expected, "seed {seed}");
        }
    }

    #[test]
    fn prefix_precedes_value() {
        let mut load = BulkLoad::default();
        load.push(b"k", b"time", Some(b"value"));
        load.push(b"gone", b"time", None);
        let newest = load.newest();
        let rows: Vec<_> = newest.iter().collect();
        assert_eq!(rows, [(&b"gone"[..], None), (b"k", Some(&b"timevalue"[..]))]);
    }
}
