//! A queue of records that wait until a merge or a sorter releases them in time order. Each record is stored with its *stamp*,
//! its position in that order. Records are packed into chunks. All but the first and the last chunk may be on disk.

use std::{collections::VecDeque, io, rc::Rc};

use crate::{
    dsl::{
        engine::{HeaderSource, RawHeaders, RawRecord},
        internal::Stamp,
    },
    task::format::metadata::take,
};

pub const CHUNK_BYTES: usize = 16 * 1024;
/// The fixed size of an encoded record: its stamp, offset, timestamp and three lengths.
pub(super) const FIXED_BYTES: usize = 44;
const NULL: u32 = u32::MAX;

/// Keeps the full chunks of a thread's queues within a memory budget.
pub trait ChunkStore {
    fn put(self: Rc<Self>, chunk: Vec<u8>) -> io::Result<Box<dyn StoredChunk>>;
}

/// A full chunk in a [`ChunkStore`]. Dropping it frees its space.
pub trait StoredChunk {
    fn load(self: Box<Self>) -> io::Result<Vec<u8>>;
}

#[derive(Default)]
pub(super) struct Queue {
    /// The first chunk. The head record starts at `head_offset`, unless the queue is empty.
    front: Vec<u8>,
    head_offset: usize,
    middle: VecDeque<Box<dyn StoredChunk>>,
    back: Vec<u8>,
}

/// A record in a queue.
pub(super) struct QueuedRecord<'a> {
    record: RawRecord<'a>,
    headers: &'a [u8],
    /// The encoded size.
    pub(super) bytes: usize,
}

impl QueuedRecord<'_> {
    #[inline]
    pub(super) fn record(&self) -> RawRecord<'_> {
        RawRecord {
            headers: if self.headers.is_empty() {
                RawHeaders::None
            } else {
                RawHeaders::Lazy(self)
            },
            ..self.record
        }
    }

    fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = self.headers;
        std::iter::from_fn(move || Some((read_part(&mut rest)??, read_part(&mut rest)?)))
    }
}

impl HeaderSource for QueuedRecord<'_> {
    fn len(&self) -> usize {
        self.headers().count()
    }

    fn visit(&self, f: &mut dyn FnMut(&str, Option<&[u8]>)) {
        self.headers()
            .for_each(|(name, value)| f(&String::from_utf8_lossy(name), value));
    }
}

impl Queue {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.front.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, stamp: Stamp, record: &RawRecord<'_>, store: &Rc<dyn ChunkStore>) -> io::Result<()> {
        encode(stamp, record, |bytes| self.chunk_for(bytes, store))
    }

    /// Adds the first record of `encoded`, and returns its size.
    #[inline]
    pub(super) fn push_encoded(&mut self, encoded: &[u8], store: &Rc<dyn ChunkStore>) -> io::Result<usize> {
        let bytes = decode(encoded).ok_or(io::ErrorKind::InvalidData)?.bytes;
        self.chunk_for(bytes, store)?.extend_from_slice(&encoded[..bytes]);
        Ok(bytes)
    }

    #[inline]
    fn chunk_for(&mut self, bytes: usize, store: &Rc<dyn ChunkStore>) -> io::Result<&mut Vec<u8>> {
        if !self.back.is_empty() && self.back.len() + bytes > CHUNK_BYTES {
            let full = std::mem::replace(&mut self.back, Vec::with_capacity(CHUNK_BYTES));
            self.middle.push_back(store.clone().put(full)?);
        }
        Ok(match self.front.is_empty() {
            true => &mut self.front,
            false => &mut self.back,
        })
    }

    /// Moves the chunks of large records to the store. Nothing may be pushed afterwards, and [`load`](Self::load) must precede a read.
    #[inline]
    pub(super) fn unload(&mut self, store: &Rc<dyn ChunkStore>) -> io::Result<()> {
        if self.back.len() > CHUNK_BYTES {
            self.middle
                .push_back(store.clone().put(std::mem::take(&mut self.back))?);
        }
        if self.front.len() > CHUNK_BYTES {
            self.middle
                .push_front(store.clone().put(std::mem::take(&mut self.front))?);
        }
        Ok(())
    }

    /// Makes the next chunk the first, if there is no first.
    #[inline]
    pub(super) fn load(&mut self) -> io::Result<()> {
        if self.front.is_empty() {
            match self.middle.pop_front() {
                Some(chunk) => self.front = chunk.load()?,
                None => std::mem::swap(&mut self.front, &mut self.back),
            }
        }
        Ok(())
    }

    /// Returns the encoded records from the head to the end of its chunk.
    #[inline]
    pub(super) fn encoded(&self) -> &[u8] {
        self.front.get(self.head_offset..).unwrap_or_default()
    }

    /// Returns the stamp and the offset of the head.
    #[inline]
    pub(super) fn peek(&self) -> Option<(Stamp, i64)> {
        decode_position(self.encoded())
    }

    #[inline]
    pub(super) fn head(&self) -> Option<QueuedRecord<'_>> {
        decode(self.encoded())
    }

    /// Removes the head record, whose encoded size is `bytes`.
    #[inline]
    pub(super) fn pop(&mut self, bytes: usize) -> io::Result<()> {
        self.head_offset += bytes;
        if self.head_offset >= self.front.len() {
            self.head_offset = 0;
            self.front.clear();
            self.front.shrink_to(2 * CHUNK_BYTES);
            self.load()?;
        }
        Ok(())
    }
}

/// Appends a record to the buffer that `buffer_for` chooses for its size.
#[inline]
pub(super) fn encode<'a>(
    stamp: Stamp,
    record: &RawRecord<'_>,
    buffer_for: impl FnOnce(usize) -> io::Result<&'a mut Vec<u8>>,
) -> io::Result<()> {
    let mut header_bytes = 0;
    (record.headers)
        .for_each(|name, value| header_bytes += 2 * size_of::<u32>() + name.len() + value.map_or(0, <[u8]>::len));
    let parts = [record.key, record.value];
    let bytes = FIXED_BYTES + header_bytes + parts.iter().flatten().map(|part| part.len()).sum::<usize>();
    let out = buffer_for(bytes)?;
    out.reserve(bytes);
    out.extend_from_slice(&stamp.to_bits().to_ne_bytes());
    out.extend_from_slice(&record.offset.to_ne_bytes());
    out.extend_from_slice(&record.timestamp.to_ne_bytes());
    for part in parts {
        write_part(part, out);
    }
    out.extend_from_slice(&(header_bytes as u32).to_ne_bytes());
    record.headers.for_each(|name, value| {
        write_part(Some(name.as_bytes()), out);
        write_part(value, out);
    });
    Ok(())
}

/// Returns the stamp and the offset of the first record.
#[inline]
pub(super) fn decode_position(mut encoded: &[u8]) -> Option<(Stamp, i64)> {
    let stamp = Stamp::from_bits(u128::from_ne_bytes(take(&mut encoded)?));
    Some((stamp, i64::from_ne_bytes(take(&mut encoded)?)))
}

/// Returns the first record.
#[inline]
pub(super) fn decode(encoded: &[u8]) -> Option<QueuedRecord<'_>> {
    let rest = &mut encoded.get(size_of::<Stamp>()..)?;
    Some(QueuedRecord {
        record: RawRecord {
            offset: i64::from_ne_bytes(take(rest)?),
            timestamp: i64::from_ne_bytes(take(rest)?),
            key: read_part(rest)?,
            value: read_part(rest)?,
            topic: None,
            headers: RawHeaders::None,
        },
        headers: read_part(rest)??,
        bytes: encoded.len() - rest.len(),
    })
}

#[inline]
fn write_part(part: Option<&[u8]>, out: &mut Vec<u8>) {
    out.extend_from_slice(&part.map_or(NULL, |part| part.len() as u32).to_ne_bytes());
    out.extend_from_slice(part.unwrap_or_default());
}

#[inline]
fn read_part<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match u32::from_ne_bytes(take(rest)?) {
        NULL => Some(None),
        length => rest.split_off(..length as usize).map(Some),
    }
}

/// Keeps all chunks in memory.
#[cfg(test)]
pub(crate) struct InMemory;

#[cfg(test)]
impl ChunkStore for InMemory {
    fn put(self: Rc<Self>, chunk: Vec<u8>) -> io::Result<Box<dyn StoredChunk>> {
        Ok(Box::new(chunk))
    }
}

#[cfg(test)]
impl StoredChunk for Vec<u8> {
    fn load(self: Box<Self>) -> io::Result<Vec<u8>> {
        Ok(*self)
    }
}
