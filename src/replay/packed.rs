//! Packs serialized rows into buffers, so that they move to other threads or to disk without an allocation per row.
use crate::dsl::{
    engine::{HeaderSource, RawHeaders, RawRecord},
    internal::Stamp,
    prelude::Headers,
};

/// The size at which a buffer counts as full, and is sent to another thread or to the spool.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// The byte offsets of the fields in a packed row, which starts with its length.
const STAMP: usize = 8;
const TIMESTAMP: usize = 24;
const PARTITION: usize = 32;
const WRITER: usize = 36;
/// The offset of the variable-length parts: the key, the value, then the name and the value of each header.
const PARTS: usize = 40;
const NULL: usize = usize::MAX;

/// A serialized row, before it is packed.
#[derive(Clone, Copy)]
pub(super) struct NewRow<'a> {
    pub(super) stamp: Stamp,
    pub(super) timestamp: i64,
    pub(super) partition: i32,
    /// Identifies the row's writer: the writer's number for this topic, and the partition of the writing task.
    pub(super) writer: [u16; 2],
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: &'a Headers,
}

impl NewRow<'_> {
    #[inline]
    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        let (start, mut fixed) = (out.len(), [0; PARTS]);
        fixed[STAMP..TIMESTAMP].copy_from_slice(&self.stamp.to_bits().to_ne_bytes());
        fixed[TIMESTAMP..PARTITION].copy_from_slice(&self.timestamp.to_ne_bytes());
        fixed[PARTITION..WRITER].copy_from_slice(&self.partition.to_ne_bytes());
        fixed[WRITER..].copy_from_slice(self.writer.map(u16::to_ne_bytes).as_flattened());
        out.extend_from_slice(&fixed);
        write_part(self.key, out);
        write_part(self.value, out);
        self.headers.for_each(|name, value| {
            write_part(Some(name.as_bytes()), out);
            write_part(value, out);
        });
        let length = (out.len() - start).to_ne_bytes();
        out[start..start + length.len()].copy_from_slice(&length);
    }
}

/// A row in a buffer.
#[derive(Clone, Copy)]
pub(crate) struct RawRow<'a>(&'a [u8]);

impl<'a> RawRow<'a> {
    /// Returns the row at the start of `bytes`, or `None` if `bytes` is empty.
    #[inline]
    pub(super) fn first(bytes: &'a [u8]) -> Option<Self> {
        bytes.get(..usize::from_ne_bytes(*bytes.first_chunk()?)).map(Self)
    }

    pub(super) fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || Self::first(bytes).inspect(|row| bytes = &bytes[row.0.len()..]))
    }

    #[inline]
    pub(super) fn bytes(self) -> &'a [u8] {
        self.0
    }

    #[inline]
    fn field<const N: usize>(self, at: usize) -> [u8; N] {
        self.0[at..].first_chunk().copied().unwrap_or([0; N])
    }

    #[inline]
    pub(crate) fn stamp(self) -> Stamp {
        Stamp::from_bits(u128::from_ne_bytes(self.field(STAMP)))
    }

    #[inline]
    pub(crate) fn partition(self) -> i32 {
        i32::from_ne_bytes(self.field(PARTITION))
    }

    #[inline]
    pub(super) fn writer(self) -> [u16; 2] {
        [WRITER, WRITER + 2].map(|at| u16::from_ne_bytes(self.field(at)))
    }

    /// Returns the row as a record without a topic or an offset. The timestamp extractor has not been applied.
    #[inline]
    pub(crate) fn record(&self) -> RawRecord<'_> {
        let mut rest = &self.0[PARTS..];
        RawRecord {
            topic: None,
            key: read_part(&mut rest).flatten(),
            value: read_part(&mut rest).flatten(),
            timestamp: i64::from_ne_bytes(self.field(TIMESTAMP)),
            offset: -1,
            headers: match rest {
                [] => RawHeaders::None,
                _ => RawHeaders::Lazy(self),
            },
        }
    }

    fn headers(self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let mut rest = &self.0[PARTS..];
        let pairs =
            std::iter::from_fn(move || Some((read_part(&mut rest)?.unwrap_or_default(), read_part(&mut rest)?)));
        pairs.skip(1)
    }
}

impl HeaderSource for RawRow<'_> {
    fn len(&self) -> usize {
        self.headers().count()
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        self.headers()
            .for_each(|(name, value)| f(&String::from_utf8_lossy(name), value));
    }
}

#[inline]
fn write_part(part: Option<&[u8]>, out: &mut Vec<u8>) {
    out.extend_from_slice(&part.map_or(NULL, <[u8]>::len).to_ne_bytes());
    out.extend_from_slice(part.unwrap_or_default());
}

/// Reads one length-prefixed part. Returns `None` at the end of the row, and `Some(None)` for a null part.
#[inline]
fn read_part<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (length, after) = rest.split_first_chunk()?;
    *rest = after;
    match usize::from_ne_bytes(*length) {
        NULL => Some(None),
        length => rest.split_off(..length).map(Some),
    }
}
