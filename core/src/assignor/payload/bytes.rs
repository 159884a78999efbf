//! Big-endian encoding of integers, and of length-prefixed strings and lists.
use super::{PayloadError, Result};
use crate::cluster::TaskId;

/// A cursor over a payload.
pub(super) struct Reader<'a> {
    remaining: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { remaining: bytes }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (first, remaining) = self.remaining.split_first_chunk().ok_or(PayloadError::Short)?;
        self.remaining = remaining;
        Ok(*first)
    }

    pub(super) fn process_id(&mut self) -> Result<[u8; 16]> {
        self.array()
    }

    pub(super) fn i8(&mut self) -> Result<i8> {
        self.array().map(i8::from_be_bytes)
    }

    pub(super) fn i16(&mut self) -> Result<i16> {
        self.array().map(i16::from_be_bytes)
    }

    pub(super) fn i32(&mut self) -> Result<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub(super) fn i64(&mut self) -> Result<i64> {
        self.array().map(i64::from_be_bytes)
    }

    pub(super) fn slice(&mut self, length: usize) -> Result<&'a [u8]> {
        let (first, remaining) = self.remaining.split_at_checked(length).ok_or(PayloadError::Short)?;
        self.remaining = remaining;
        Ok(first)
    }

    /// Reads a string with a two-byte length prefix.
    pub(super) fn short_text(&mut self) -> Result<&'a str> {
        let length = u16::from_be_bytes(self.array()?);
        text(self.slice(length.into())?)
    }

    /// Reads a string with a four-byte length prefix.
    pub(super) fn long_text(&mut self) -> Result<&'a str> {
        let length = length(self.i32()?)?;
        text(self.slice(length)?)
    }

    /// Reads a list with a four-byte count prefix. The count is untrusted, so no memory is reserved in advance. Every
    /// entry consumes input, so a false count ends in an error when the input runs out.
    pub(super) fn list<T>(&mut self, mut entry: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = length(self.i32()?)?;
        let mut list = Vec::new();
        for _ in 0..count {
            list.push(entry(self)?);
        }
        Ok(list)
    }

    pub(super) fn task(&mut self) -> Result<TaskId> {
        Ok(TaskId::new(self.i32()?.cast_unsigned(), self.i32()?))
    }
}

fn length(number: i32) -> Result<usize> {
    usize::try_from(number).map_err(|_| PayloadError::Length)
}

fn text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| PayloadError::Text)
}

/// A buffer for an encoded payload.
#[derive(Default)]
pub(super) struct Writer {
    pub(super) bytes: Vec<u8>,
}

impl Writer {
    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn i32(&mut self, value: i32) {
        self.put(&value.to_be_bytes());
    }

    pub(super) fn length(&mut self, length: usize) -> Result<()> {
        self.i32(i32::try_from(length).map_err(|_| PayloadError::Long)?);
        Ok(())
    }

    pub(super) fn short_text(&mut self, text: &str) -> Result<()> {
        let length = u16::try_from(text.len()).map_err(|_| PayloadError::Long)?;
        self.put(&length.to_be_bytes());
        self.put(text.as_bytes());
        Ok(())
    }

    pub(super) fn long_text(&mut self, text: &str) -> Result<()> {
        self.length(text.len())?;
        self.put(text.as_bytes());
        Ok(())
    }

    pub(super) fn task(&mut self, task: TaskId) {
        self.i32(task.subtopology.cast_signed());
        self.i32(task.partition);
    }
}
