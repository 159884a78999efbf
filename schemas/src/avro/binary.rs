//! The primitives of Avro's binary encoding.
use super::schema::{Id, Kind, Types};
use crate::value::{MAX_DEPTH, Mismatch, Result};

/// The number of array and map items that a payload may contain in addition to one item per byte. Nulls and empty
/// records take no bytes, so without this limit a tiny payload could claim billions of items.
const MAX_EMPTY_VALUES: usize = 1 << 20;

pub(super) fn put_long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

pub(super) fn put_size(size: usize, out: &mut Vec<u8>) {
    put_long(size as i64, out);
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_size(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Writes an array or a map as one block.
pub(super) fn put_items<I: ExactSizeIterator>(
    items: I,
    out: &mut Vec<u8>,
    mut put: impl FnMut(I::Item, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    if items.len() > 0 {
        put_size(items.len(), out);
    }
    for item in items {
        put(item, out)?;
    }
    out.push(0);
    Ok(())
}

#[inline]
pub(super) fn increment_depth(depth: usize) -> Result<usize> {
    if depth >= MAX_DEPTH {
        return Err(Mismatch::new("the value is nested too deeply"));
    }
    Ok(depth + 1)
}

/// The unread part of a payload.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    items_left: usize,
}

fn truncated() -> Mismatch {
    Mismatch::new("the payload ends too early")
}

fn corrupt() -> Mismatch {
    Mismatch::new("the payload is corrupt: a number, length or index is out of range")
}

impl<'a> Input<'a> {
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Self {
            rest,
            items_left: rest.len() + MAX_EMPTY_VALUES,
        }
    }

    #[inline]
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(truncated)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| truncated())
    }

    pub(super) fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            _ => Err(corrupt()),
        }
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64> {
        let mut zigzag = 0;
        for index in 0..10 {
            let [byte] = self.array()?;
            zigzag |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 && (index < 9 || byte < 2) {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(corrupt())
    }

    /// Reads a long that must fit a narrower type.
    pub(super) fn number<T: TryFrom<i64>>(&mut self) -> Result<T> {
        self.long()?.try_into().map_err(|_| corrupt())
    }

    /// Reads the index of a union branch or an enum symbol, and returns the element of `choices` at that index.
    pub(super) fn read_indexed<'c, T>(&mut self, choices: &'c [T]) -> Result<&'c T> {
        choices.get(self.number::<usize>()?).ok_or_else(corrupt)
    }

    /// Reads the bytes of a fixed type, or of a type with a length prefix.
    #[inline]
    pub(super) fn bytes(&mut self, kind: &Kind) -> Result<&'a [u8]> {
        let length = match kind {
            Kind::Fixed(size) => *size,
            _ => self.number()?,
        };
        self.take(length)
    }

    #[inline]
    pub(super) fn string(&mut self) -> Result<&'a str> {
        str::from_utf8(self.bytes(&Kind::String)?).map_err(|_| Mismatch::new("the string is not UTF-8"))
    }

    /// Reads the item count of the next block of an array or a map. A count of zero marks the end of the array or map.
    pub(super) fn block(&mut self) -> Result<usize> {
        let count = self.long()?;
        if count < 0 {
            // A negative count is followed by the block's size in bytes, which is not needed.
            self.long()?;
        }
        let count = usize::try_from(count.unsigned_abs()).map_err(|_| corrupt())?;
        self.items_left = self.items_left.checked_sub(count).ok_or_else(corrupt)?;
        Ok(count)
    }

    pub(super) fn skip(&mut self, types: &Types, id: Id, depth: usize) -> Result<()> {
        let kind = &types[id].kind;
        match kind {
            Kind::Null => Ok(()),
            Kind::Boolean => self.take(1).map(drop),
            Kind::Int | Kind::Long | Kind::Enum(_) => self.long().map(drop),
            Kind::Float => self.take(4).map(drop),
            Kind::Double => self.take(8).map(drop),
            Kind::Bytes | Kind::String | Kind::Fixed(_) => self.bytes(kind).map(drop),
            Kind::Union(branches) => self
                .read_indexed(branches)
                .and_then(|branch| self.skip(types, *branch, depth)),
            Kind::Record(fields) => fields
                .iter()
                .try_for_each(|field| self.skip(types, field.id, increment_depth(depth)?)),
            Kind::Array(item) | Kind::Map(item) => {
                while let count @ 1.. = self.block()? {
                    for _ in 0..count {
                        if matches!(kind, Kind::Map(_)) {
                            self.bytes(&Kind::String)?;
                        }
                        self.skip(types, *item, increment_depth(depth)?)?;
                    }
                }
                Ok(())
            }
        }
    }
}
