//! Partial aggregates and their encoding, which is called a *cell*. A record, a tile and a summary of pages all have
//! one cell per input. `mod.rs` defines input, tile and slot.
use std::{any::Any, sync::Arc};

use super::{
    columns::Cell,
    histogram::Histogram,
    recent::{Position, Recent},
    rows::{Result, RollingError},
    statistics::{Decayed, Moments},
};
use crate::serde::{
    SerdeError, SharedSerde,
    framing::{Malformed, Reader, put_field, put_varint, value_json},
    write,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Sum,
    Min,
    Max,
    Mean,
}

/// The aggregation of an input.
#[derive(Clone)]
pub(super) enum Kind {
    Count,
    Int(Op),
    Float(Op),
    /// A distinct count, which has no partial aggregate.
    Distinct,
    Fold(Arc<dyn AnyFold>),
    Variance,
    StdDev,
    Quantile(f64),
    /// A sum or a mean, with its half-life.
    Decayed(Op, i64),
    Last(Arc<List>),
    SincePrevious,
}

/// The result type of [`Kind::Last`].
pub(super) struct List {
    pub(super) length: usize,
    /// Reads and writes the `Vec`, and never merges.
    pub(super) values: Box<dyn AnyFold>,
    pub(super) element: Element,
}

/// Returns the element at an index of a `last` list, as the value of a column.
type Element = Box<dyn Fn(&Folded, usize) -> Cell + Send + Sync>;

/// The aggregate of a custom fold: an `Option<A>` with its type erased.
pub(super) type Folded = Box<dyn Any + Send + Sync>;

/// A partial aggregate. `repr(u8)` forces an explicit tag, which is faster to match than one packed into a `Vec`.
#[derive(Default)]
#[repr(u8)]
pub(super) enum Partial {
    #[default]
    Empty,
    /// Wider than the result, so that overflow does not depend on how records are grouped.
    Int(i128),
    /// A sum, minimum or maximum, and the number of records. Only a mean uses that number.
    Float(f64, u64),
    Folded(Folded),
    Moments(Moments),
    Histogram(Histogram),
    Decayed(Decayed),
    Recent(Recent),
    /// A finished cell, which is only written.
    Encoded(Vec<u8>),
}

/// The number type of a count, a sum or a mean. Their cells have a fast path, because one record reads dozens of entries.
#[derive(Clone, Copy)]
pub(super) enum Sum {
    Int,
    Float,
}

impl Sum {
    /// Adds the first cell of each item to `total`, if all those cells have the short encoding: 2 bytes for an integer,
    /// 10 for a float. Returns that length. Otherwise returns `None` and leaves `total` unchanged.
    #[inline(always)]
    pub(super) fn add_short<'a>(self, total: &mut Partial, items: impl Iterator<Item = &'a [u8]>) -> Option<usize> {
        match self {
            Self::Int => {
                let mut sum = 0_i64;
                for cells in items {
                    // A cell's first byte is its length plus one, so 2 means a one-byte integer.
                    let [2, n, ..] = cells else { return None };
                    sum += i64::from(*n as i8);
                }
                add_int(Op::Sum, total, sum.into());
                Some(2)
            }
            Self::Float => {
                // Adding to -0.0 changes no number, not even the sign of a zero.
                let (mut sum, mut count) = match total {
                    Partial::Float(sum, count) => (*sum, *count),
                    _ => (-0.0, 0),
                };
                for cells in items {
                    let &[10, ref x @ .., n @ ..0x80] = cells.first_chunk::<10>()? else {
                        return None;
                    };
                    (sum, count) = (sum + f64::from_be_bytes(*x), count.saturating_add(u64::from(n)));
                }
                match total {
                    Partial::Float(old_sum, old_count) => (*old_sum, *old_count) = (sum, count),
                    // An assignment would drop first, and that call would keep `sum` out of a register in the loop.
                    _ => drop(std::mem::replace(total, Partial::Float(sum, count))),
                }
                Some(10)
            }
        }
    }
}

impl Kind {
    pub(super) fn sum(&self) -> Option<Sum> {
        match self {
            Self::Count | Self::Int(Op::Sum | Op::Mean) => Some(Sum::Int),
            Self::Float(Op::Sum | Op::Mean) => Some(Sum::Float),
            _ => None,
        }
    }

    /// Returns whether the cell of one record can make a sum overflow.
    pub(super) fn may_overflow(&self, cell: &[u8]) -> Result<bool> {
        Ok(match self {
            Self::Int(Op::Sum | Op::Mean) => true,
            // Terms up to 1e200 cannot overflow a sum, because rounding discards them once the sum nears `f64::MAX`.
            Self::Float(Op::Sum | Op::Mean) => f64::from_be_bytes(Reader(cell).array()?).abs() > 1e200,
            _ => false,
        })
    }

    /// Returns the name in the catalog, which is part of the stored format.
    pub(super) fn name(&self) -> String {
        String::from(match self {
            Self::Count => "count",
            Self::Int(Op::Sum) => "sum-i64",
            Self::Int(Op::Min) => "min-i64",
            Self::Int(Op::Max) => "max-i64",
            Self::Float(Op::Sum) => "sum-f64",
            Self::Float(Op::Min) => "min-f64",
            Self::Float(Op::Max) => "max-f64",
            Self::Int(Op::Mean) | Self::Float(Op::Mean) => "mean",
            Self::Distinct => "distinct",
            Self::Fold(_) => "fold",
            Self::Variance => "variance",
            Self::StdDev => "std-dev",
            Self::Quantile(_) => "quantile",
            Self::Decayed(Op::Mean, half_life) => return format!("decayed-mean-{half_life}"),
            Self::Decayed(_, half_life) => return format!("decayed-sum-{half_life}"),
            Self::Last(list) => return format!("last-{}", list.length),
            Self::SincePrevious => "since-previous",
        })
    }

    /// Returns a quantile's fraction as a name suffix. It does not affect stored values, so changing it keeps them.
    pub(super) fn name_suffix(&self) -> String {
        match self {
            Self::Quantile(fraction) => format!("-{fraction}"),
            _ => String::new(),
        }
    }

    /// Returns the serde of a result that is not a number.
    pub(super) fn folded(&self) -> Option<&dyn AnyFold> {
        match self {
            Self::Fold(fold) => Some(&**fold),
            Self::Last(list) => Some(&*list.values),
            _ => None,
        }
    }

    pub(super) fn is_float(&self) -> bool {
        matches!(
            self,
            Self::Float(_) | Self::Variance | Self::StdDev | Self::Quantile(_) | Self::Decayed(..)
        )
    }

    /// Returns how many of the newest records are needed. `SincePrevious` needs the current record and the one before
    /// it.
    fn newest_needed(&self) -> usize {
        match self {
            Self::Last(list) => list.length,
            _ => 2,
        }
    }

    /// Appends the cell of one record, given what its extractor has written.
    #[inline]
    pub(super) fn put_record(&self, input: &[u8], position: Position, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Self::Decayed(..) => self.put(&Partial::Decayed(Decayed::of(input, position.time)?), out)?,
            Self::Last(_) | Self::SincePrevious => put_with(out, |out| position.write_with(input, out)),
            _ => out.extend_from_slice(input),
        }
        Ok(())
    }

    pub(super) fn is_distinct(&self) -> bool {
        matches!(self, Self::Distinct)
    }

    /// Merges an encoded partial aggregate into `total`.
    #[inline]
    pub(super) fn add(&self, total: &mut Partial, cell: &[u8]) -> Result<()> {
        match self {
            Self::Count => add_int(Op::Sum, total, read_int(cell)),
            Self::Int(op) => add_int(*op, total, read_int(cell)),
            Self::Float(op) => {
                let mut cell = Reader(cell);
                add_float(*op, total, f64::from_be_bytes(cell.array()?), cell.varint()?);
            }
            Self::Distinct => {}
            _ => return self.add_compound(total, Reader(cell)),
        }
        Ok(())
    }

    /// Handles the kinds other than plain numbers. It is separate to keep the loop over plain numbers small.
    #[inline(never)]
    fn add_compound(&self, total: &mut Partial, cell: Reader<'_>) -> Result<()> {
        let other = match (self, &mut *total) {
            (_, Partial::Histogram(total)) => return total.add(cell),
            (_, Partial::Recent(total)) => return total.add(cell, self.newest_needed()),
            (Self::Fold(fold), _) => Partial::Folded(fold.read(Some(cell.0)).map_err(RollingError::Unreadable)?),
            (Self::Variance | Self::StdDev, _) => Partial::Moments(Moments::read(cell)?),
            (Self::Decayed(..), _) => Partial::Decayed(Decayed::read(cell)?),
            (Self::Quantile(_), _) => {
                *total = Partial::Histogram(Histogram::default());
                return self.add_compound(total, cell);
            }
            _ => {
                *total = Partial::Recent(Recent::default());
                return self.add_compound(total, cell);
            }
        };
        self.merge(total, &other);
        Ok(())
    }

    #[inline]
    pub(super) fn merge(&self, total: &mut Partial, other: &Partial) {
        match (self, other) {
            (_, Partial::Empty) => {}
            (Self::Count, Partial::Int(n)) => add_int(Op::Sum, total, *n),
            (Self::Int(op), Partial::Int(n)) => add_int(*op, total, *n),
            (Self::Float(op), Partial::Float(x, count)) => add_float(*op, total, *x, *count),
            _ => self.merge_compound(total, other),
        }
    }

    #[inline(never)]
    fn merge_compound(&self, total: &mut Partial, other: &Partial) {
        match (self, other) {
            (Self::Fold(fold), Partial::Folded(other)) => match total {
                Partial::Folded(total) => fold.merge(total, other),
                _ => *total = Partial::Folded(fold.copy(Some(other))),
            },
            (_, Partial::Moments(other)) => match total {
                Partial::Moments(total) => total.merge(other),
                _ => *total = Partial::Moments(*other),
            },
            (_, Partial::Histogram(other)) => match total {
                Partial::Histogram(total) => total.merge(other),
                _ => *total = Partial::Histogram(other.clone()),
            },
            (Self::Decayed(_, half_life), Partial::Decayed(other)) => match total {
                Partial::Decayed(total) => total.merge(other, *half_life),
                _ => *total = Partial::Decayed(*other),
            },
            (_, Partial::Recent(other)) => match total {
                Partial::Recent(total) => total.merge(other, self.newest_needed()),
                _ => *total = Partial::Recent(other.clone()),
            },
            _ => {}
        }
    }

    /// Appends a partial aggregate as a field.
    pub(super) fn put(&self, partial: &Partial, out: &mut Vec<u8>) -> Result<()> {
        match (partial, self) {
            (Partial::Int(n), _) => put_int(*n, out),
            (Partial::Float(x, count), _) => put_float(*x, *count, out),
            (Partial::Folded(folded), Self::Fold(fold)) => fold.put(folded, out).map_err(RollingError::Unwritable)?,
            (Partial::Moments(moments), _) => put_with(out, |out| moments.write(out)),
            (Partial::Histogram(histogram), _) => put_with(out, |out| histogram.write(out)),
            (Partial::Decayed(decayed), _) => put_with(out, |out| decayed.write(out)),
            (Partial::Recent(recent), _) => put_with(out, |out| recent.write(out)),
            (Partial::Encoded(cell), _) => put_field(Some(cell), out),
            _ => put_field(None, out),
        }
        Ok(())
    }
}

/// Calls `write`, and puts a length prefix before the bytes that it appends, in the format of `put_field`.
pub(super) fn put_with(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let end = out.len();
    put_varint((end - start) as u64 + 1, out);
    out[start..].rotate_left(end - start);
}

#[inline]
fn add_int(op: Op, total: &mut Partial, n: i128) {
    match (total, op) {
        (Partial::Int(total), Op::Min) => *total = n.min(*total),
        (Partial::Int(total), Op::Max) => *total = n.max(*total),
        (Partial::Int(total), _) => *total = total.saturating_add(n),
        (total, _) => *total = Partial::Int(n),
    }
}

#[inline]
fn add_float(op: Op, total: &mut Partial, x: f64, count: u64) {
    match (total, op) {
        (Partial::Float(total, _), Op::Min) => *total = x.min(*total),
        (Partial::Float(total, _), Op::Max) => *total = x.max(*total),
        (Partial::Float(total, records), _) => (*total, *records) = (*total + x, records.saturating_add(count)),
        (total, _) => *total = Partial::Float(x, count),
    }
}

/// Appends `n` as a field in big-endian two's complement, without redundant leading bytes.
pub(super) fn put_int(n: i128, out: &mut Vec<u8>) {
    let redundant = (n.leading_zeros().max(n.leading_ones()) - 1) / 8;
    put_field(n.to_be_bytes().get(redundant as usize..), out);
}

#[inline]
fn read_int(cell: &[u8]) -> i128 {
    let [first, rest @ ..] = cell else { return 0 };
    let append = |n: i128, byte: &u8| (n << 8) | i128::from(*byte);
    rest.iter().fold(i128::from(*first as i8), append)
}

pub(super) fn put_float(x: f64, count: u64, out: &mut Vec<u8>) {
    let start = out.len();
    out.push(0);
    out.extend(x.to_be_bytes());
    put_varint(count, out);
    // The field has at most 18 bytes, so its length fits in one byte.
    out[start] = (out.len() - start) as u8;
}

/// Returns the cell of one slot. Returns `None` for a row that was written before the slot was added.
pub(super) fn cell(cells: &[u8], slot: usize) -> std::result::Result<Option<&[u8]>, Malformed> {
    let (mut cells, mut cell) = (Reader(cells), None);
    for _ in 0..=slot {
        cell = if cells.is_empty() { None } else { cells.field()? };
    }
    Ok(cell)
}

/// A custom fold of any type.
pub(super) trait AnyFold: Send + Sync {
    fn read(&self, cell: Option<&[u8]>) -> std::result::Result<Folded, SerdeError>;
    fn put(&self, folded: &Folded, out: &mut Vec<u8>) -> std::result::Result<(), SerdeError>;
    fn copy(&self, folded: Option<&Folded>) -> Folded;
    fn merge(&self, total: &mut Folded, other: &Folded);
    fn json(&self, folded: &Folded) -> Option<String>;
}

pub(super) struct Fold<A, M> {
    pub(super) serde: SharedSerde<A>,
    pub(super) merge: M,
}

pub(super) fn downcast_folded<A: 'static>(folded: &Folded) -> Option<&A> {
    folded.downcast_ref::<Option<A>>()?.as_ref()
}

impl<A: Clone + Send + Sync + 'static, M: Fn(A, &A) -> A + Send + Sync> AnyFold for Fold<A, M> {
    fn read(&self, cell: Option<&[u8]>) -> std::result::Result<Folded, SerdeError> {
        let value = cell.map(|bytes| self.serde.deserialize(bytes)).transpose();
        Ok(Box::new(value.map_err(SerdeError::of_stored::<A>)?))
    }
    fn put(&self, folded: &Folded, out: &mut Vec<u8>) -> std::result::Result<(), SerdeError> {
        let mut bytes = Vec::new();
        let is_present =
            downcast_folded::<A>(folded).map_or(Ok(false), |value| write(&*self.serde, value, &mut bytes))?;
        put_field(is_present.then_some(&bytes), out);
        Ok(())
    }
    fn copy(&self, folded: Option<&Folded>) -> Folded {
        Box::new(folded.and_then(downcast_folded::<A>).cloned())
    }
    fn merge(&self, total: &mut Folded, other: &Folded) {
        if let (Some(total), Some(other)) = (total.downcast_mut::<Option<A>>(), downcast_folded::<A>(other)) {
            *total = total.take().map(|total| (self.merge)(total, other));
        }
    }
    fn json(&self, folded: &Folded) -> Option<String> {
        downcast_folded::<A>(folded).map_or_else(|| Some("null".to_owned()), |value| value_json(&*self.serde, value))
    }
}
