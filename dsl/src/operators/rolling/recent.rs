//! Keeps the newest records of a period, for the features `last` and `since_previous`.
use super::rows::Result;
use crate::serde::framing::{Reader, put_field, put_varint};

/// Orders the records of one key. It is stored with each record, because aggregates are merged in no fixed order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) time: i64,
    /// Higher for a later arrival with the same time.
    pub(super) arrival: u64,
}

impl Position {
    pub(super) fn write_with(self, value: &[u8], out: &mut Vec<u8>) {
        put_varint(self.time as u64, out);
        put_varint(self.arrival, out);
        put_field(Some(value), out);
    }
}

/// Serialized values, newest first.
#[derive(Clone, Default)]
pub(super) struct Recent(Vec<(Position, Vec<u8>)>);

impl Recent {
    fn insert(&mut self, position: Position, value: &[u8], limit: usize) {
        let index = self.0.partition_point(|(newer, _)| *newer > position);
        if index < limit {
            let oldest = if self.0.len() < limit { None } else { self.0.pop() };
            let mut buffer = oldest.map(|(_, buffer)| buffer).unwrap_or_default();
            value.clone_into(&mut buffer);
            self.0.insert(index, (position, buffer));
        }
    }

    pub(super) fn add(&mut self, mut cell: Reader<'_>, limit: usize) -> Result<()> {
        while !cell.is_empty() {
            let (time, arrival) = (cell.varint()? as i64, cell.varint()?);
            self.insert(Position { time, arrival }, cell.bytes()?, limit);
        }
        Ok(())
    }

    pub(super) fn merge(&mut self, other: &Self, limit: usize) {
        for (position, value) in &other.0 {
            self.insert(*position, value, limit);
        }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for (position, value) in &self.0 {
            position.write_with(value, out);
        }
    }

    pub(super) fn time(&self, index: usize) -> Option<i64> {
        Some(self.0.get(index)?.0.time)
    }

    /// Returns the values as a serialized sequence.
    pub(super) fn values(&self) -> Vec<u8> {
        let mut fields = Vec::new();
        self.0.iter().for_each(|(_, value)| put_field(Some(value), &mut fields));
        fields
    }
}
