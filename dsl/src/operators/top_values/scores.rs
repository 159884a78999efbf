//! The store with the score of every item. `docs/stored-formats.md` has the layout of its rows.
//!
//! With a horizon, each record also has a *weight row*, whose expiry subtracts it. The horizon is the TTL of all rows.
//! After a crash under at-least-once, either of the two writes of a record or an expiry may be missing. A score row
//! therefore says which weight rows it includes, so that exactly what was added is subtracted.
use std::{collections::BinaryHeap, rc::Rc};

use millstream_state::{
    Result,
    internal::{KeyValueStore, UpdateContext},
};

use super::sum::{Scale, Score, Sum};
use crate::{
    operators::number::sealed::Number,
    serde::framing::{Malformed, Reader, put_varint},
    store::composite::{KEYED, end_of, malformed, prefix_of, unescape},
};

/// The first byte of the key of a weight row.
const WEIGHT: u8 = 2;

/// A score and its item. The first rank of a list is the lowest.
pub(super) type Rank<T> = (Score, T);

/// The weight rows that a score includes.
#[derive(Clone, Copy, Default)]
pub(super) struct Included {
    /// The sequence number of the last that was added.
    added: u64,
    /// The timestamp and the sequence number of the last that was subtracted. Rows expire in this order.
    pub(super) subtracted: (i64, u64),
}

pub(super) struct ScoreRow {
    pub(super) sum: Sum,
    /// The highest timestamp of the item's records.
    pub(super) time: i64,
    pub(super) included: Included,
}

/// Splits a row key into the record key, the item and, for a weight row, its sequence number.
pub(super) fn split(row: &[u8]) -> Option<(Vec<u8>, &[u8], Option<u64>)> {
    let (kind, rest) = row.split_first()?;
    let (key, item) = unescape(rest)?;
    if *kind == KEYED {
        return Some((key, item, None));
    }
    let (item, sequence) = item.split_last_chunk()?;
    Some((key, item, Some(u64::from_be_bytes(*sequence))))
}

fn row_key(key: &[u8], item: &[u8]) -> Vec<u8> {
    let mut row = prefix_of(key);
    row.extend_from_slice(item);
    row
}

pub(super) struct Scores {
    pub(super) store: Rc<KeyValueStore>,
    pub(super) scale: Scale,
}

impl Scores {
    /// Splits a score from the bytes that follow it.
    fn read_score<'a>(&self, bytes: &'a [u8]) -> Result<(Score, &'a [u8])> {
        let (parts, mut padded) = (bytes.split_at_checked(self.scale.width()), [0; 16]);
        let (score, rest) = parts.ok_or_else(|| malformed(&self.store))?;
        padded[..score.len()].copy_from_slice(score);
        Ok((Score::from_be_bytes(padded), rest))
    }

    fn decode(&self, value: &[u8], time: i64) -> Result<ScoreRow> {
        let (score, rest) = self.read_score(value.strip_prefix(&[self.scale.width() as u8]).unwrap_or_default())?;
        let mut rest = Reader(rest);
        let mut number = || rest.varint().map_err(|Malformed| malformed(&self.store));
        let included = Included {
            added: number()?,
            subtracted: (number()?.cast_signed(), number()?),
        };
        let parts = rest
            .0
            .as_chunks::<8>()
            .0
            .iter()
            .copied()
            .map(f64::from_be_bytes)
            .collect();
        Ok(ScoreRow {
            sum: Sum { score, parts },
            time,
            included,
        })
    }

    pub(super) fn get(&self, key: &[u8], item: &[u8]) -> Result<Option<ScoreRow>> {
        let mut value = Vec::new();
        let time = self.store.get(&row_key(key, item), &mut value)?;
        time.map(|time| self.decode(&value, time)).transpose()
    }

    pub(super) fn put(&self, key: &[u8], item: &[u8], row: &ScoreRow, context: &dyn UpdateContext) -> Result<()> {
        let (width, Included { added, subtracted }) = (self.scale.width(), row.included);
        let mut value = Vec::with_capacity(48);
        value.push(width as u8);
        value.extend_from_slice(&row.sum.score.to_be_bytes()[..width]);
        for number in [added, subtracted.0.cast_unsigned(), subtracted.1] {
            put_varint(number, &mut value);
        }
        value.extend(row.sum.parts.iter().flat_map(|part| part.to_be_bytes()));
        self.store
            .put_scored(&row_key(key, item), Some(&value), row.time, context)
    }

    /// Writes the weight row of the current record. The caller then writes the score row.
    pub(super) fn put_weight(
        &self,
        (key, item): (&[u8], &[u8]),
        weight: Number,
        included: &mut Included,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        included.added += 1;
        let row = [&[WEIGHT][..], &row_key(key, item)[1..], &included.added.to_be_bytes()].concat();
        let bits = match weight {
            Number::Int(n) => n.to_be_bytes(),
            Number::Float(x) => x.to_be_bytes(),
        };
        // The zero keeps the row out of the score index.
        self.store
            .put(&row, Some(&[&[0][..], &bits].concat()), context.timestamp(), context)
    }

    /// Subtracts a weight row from `row`, if that includes it.
    pub(super) fn subtract(&self, mut row: ScoreRow, weight_row: &[u8], sequence: u64) -> Result<ScoreRow> {
        let mut value = Vec::new();
        let found = self.store.get(weight_row, &mut value)?.zip(value.last_chunk::<8>());
        let (time, bits) = found.ok_or_else(|| malformed(&self.store))?;
        if sequence <= row.included.added && (time, sequence) > row.included.subtracted {
            let weight = match self.scale {
                Scale::Integer => Number::Int(i64::from_be_bytes(*bits).saturating_neg()),
                _ => Number::Float(-f64::from_be_bytes(*bits)),
            };
            row.sum = self
                .scale
                .add(Some(row.sum), weight, time)
                .ok_or_else(|| malformed(&self.store))?;
            row.included.subtracted = (time, sequence);
        }
        Ok(row)
    }

    /// Returns the best `count` ranks of a key that follow `after` and whose items are not `listed`. Without an index,
    /// it reads all scores of the key.
    pub(super) fn best(
        &self,
        key: &[u8],
        after: Option<Rank<&[u8]>>,
        listed: &[Rank<&[u8]>],
        count: usize,
    ) -> Result<Vec<Rank<Vec<u8>>>> {
        let (prefix, index, mut best) = (prefix_of(key), self.store.score_index(), BinaryHeap::new());
        let mut from = prefix.clone();
        if let Some((score, item)) = after.filter(|_| index.is_some()) {
            // Starting here avoids the tombstones of earlier ranks.
            from.extend(score.to_be_bytes()[..self.scale.width()].iter().chain(item));
        }
        let end = end_of(prefix.clone());
        for row in index
            .as_ref()
            .unwrap_or(&self.store)
            .range(Some(&from), Some(&end), false)
        {
            let row = row?;
            let suffix = row.key.get(prefix.len()..).unwrap_or_default();
            let (score, item) = match index {
                Some(_) => self.read_score(suffix)?,
                None => (self.decode(&row.value, row.timestamp)?.sum.score, suffix),
            };
            if Some((score, item)) > after && listed.iter().all(|(_, known)| *known != item) {
                best.push((score, item.to_vec()));
            }
            if best.len() > count {
                best.pop();
            } else if best.len() == count && index.is_some() {
                break;
            }
        }
        Ok(best.into_sorted_vec())
    }
}
