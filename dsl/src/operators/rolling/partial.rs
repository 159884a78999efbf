//! Partial aggregates and their encoding. A record, a tile and a summary of pages all have one per input.
use std::{any::Any, sync::Arc};

use super::rows::{Fault, Result};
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
    /// Has no partial aggregate.
    Distinct,
    Fold(Arc<dyn AnyFold>),
}

/// The `Option<A>` of a fold.
pub(super) type Folded = Box<dyn Any + Send + Sync>;

#[derive(Default)]
pub(super) enum Partial {
    #[default]
    Empty,
    /// Wider than the result, so that overflow does not depend on how records are grouped.
    Int(i128),
    /// With the number of records, for a mean.
    Float(f64, u64),
    Folded(Folded),
}

impl Kind {
    /// Part of the stored format.
    pub(super) fn name(&self) -> &'static str {
        match self {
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
        }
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
            Self::Fold(fold) => self.merge(
                total,
                &Partial::Folded(fold.read(Some(cell)).map_err(Fault::Unreadable)?),
            ),
        }
        Ok(())
    }

    pub(super) fn merge(&self, total: &mut Partial, other: &Partial) {
        match (self, other) {
            (Self::Count, Partial::Int(n)) => add_int(Op::Sum, total, *n),
            (Self::Int(op), Partial::Int(n)) => add_int(*op, total, *n),
            (Self::Float(op), Partial::Float(x, count)) => add_float(*op, total, *x, *count),
            (Self::Fold(fold), Partial::Folded(other)) => match total {
                Partial::Folded(total) => fold.merge(total, other),
                _ => *total = Partial::Folded(fold.copy(Some(other))),
            },
            _ => {}
        }
    }

    /// Appends a partial aggregate as a field.
    pub(super) fn put(&self, partial: &Partial, out: &mut Vec<u8>) -> Result<()> {
        match (partial, self) {
            (Partial::Int(n), _) => put_int(*n, out),
            (Partial::Float(x, count), _) => put_float(*x, *count, out),
            (Partial::Folded(folded), Self::Fold(fold)) => fold.put(folded, out).map_err(Fault::Unwritable)?,
            _ => put_field(None, out),
        }
        Ok(())
    }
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

/// Two's complement, big-endian, without redundant leading bytes.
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
    // At most 18 bytes, so the length takes one.
    out[start] = (out.len() - start) as u8;
}

/// Returns the cell of one slot. Rows that are older than the slot have none.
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

fn typed<A: 'static>(folded: &Folded) -> Option<&A> {
    folded.downcast_ref::<Option<A>>()?.as_ref()
}

impl<A: Clone + Send + Sync + 'static, M: Fn(A, &A) -> A + Send + Sync> AnyFold for Fold<A, M> {
    fn read(&self, cell: Option<&[u8]>) -> std::result::Result<Folded, SerdeError> {
        let value = cell.map(|bytes| self.serde.deserialize(bytes)).transpose();
        Ok(Box::new(value.map_err(SerdeError::of_stored::<A>)?))
    }
    fn put(&self, folded: &Folded, out: &mut Vec<u8>) -> std::result::Result<(), SerdeError> {
        let mut bytes = Vec::new();
        let is_present = typed::<A>(folded).map_or(Ok(false), |value| write(&*self.serde, value, &mut bytes))?;
        put_field(is_present.then_some(&bytes), out);
        Ok(())
    }
    fn copy(&self, folded: Option<&Folded>) -> Folded {
        Box::new(folded.and_then(typed::<A>).cloned())
    }
    fn merge(&self, total: &mut Folded, other: &Folded) {
        if let (Some(total), Some(other)) = (total.downcast_mut::<Option<A>>(), typed::<A>(other)) {
            *total = total.take().map(|total| (self.merge)(total, other));
        }
    }
    fn json(&self, folded: &Folded) -> Option<String> {
        typed::<A>(folded).map_or_else(|| Some("null".to_owned()), |value| value_json(&*self.serde, value))
    }
}
