//! Holds back changelog records under at-least-once until their effects are acknowledged.
//!
//! They are sent after all output is acknowledged, rank by rank. `Topology::changelog_rank` explains the order.
use std::{cell::RefCell, sync::Arc};

use rustc_hash::FxHashSet;

use crate::{
    cluster::{ProducerRecord, Result, TopicHandle},
    state::Headers,
};

struct Held {
    topic: TopicHandle,
    partition: i32,
    key_bytes: Option<usize>,
    value_bytes: Option<usize>,
    timestamp: Option<i64>,
    headers: Option<Box<Headers>>,
}

/// Copies of records that are sent later, in order.
#[derive(Default)]
pub(super) struct HeldRecords {
    bytes: Vec<u8>,
    records: Vec<Held>,
    pub(super) memory: usize,
}

impl HeldRecords {
    pub(super) fn push(&mut self, record: &ProducerRecord<'_>) {
        self.bytes.extend_from_slice(record.key.unwrap_or_default());
        self.bytes.extend_from_slice(record.value.unwrap_or_default());
        self.memory += record.payload_bytes() + size_of::<Held>();
        self.records.push(Held {
            topic: record.topic,
            partition: record.partition,
            key_bytes: record.key.map(<[u8]>::len),
            value_bytes: record.value.map(<[u8]>::len),
            timestamp: record.timestamp,
            headers: record.headers.cloned().map(Box::new),
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = ProducerRecord<'_>> {
        let mut rest = self.bytes.as_slice();
        self.records.iter().map(move |held| ProducerRecord {
            topic: held.topic,
            partition: held.partition,
            key: held.key_bytes.and_then(|bytes| rest.split_off(..bytes)),
            value: held.value_bytes.and_then(|bytes| rest.split_off(..bytes)),
            timestamp: held.timestamp,
            headers: held.headers.as_deref(),
        })
    }

    /// Removes and returns the records of each key that precede its first tombstone.
    pub(super) fn take_until_deleted(&mut self) -> Self {
        let (mut taken, mut rest, mut deleted) = (Self::default(), Self::default(), FxHashSet::default());
        for record in self.iter() {
            if record.value.is_none() {
                deleted.insert(record.key);
            }
            let part = if deleted.contains(&record.key) {
                &mut rest
            } else {
                &mut taken
            };
            part.push(&record);
        }
        *self = rest;
        taken
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.records.clear();
        self.memory = 0;
    }
}

/// Held records that only wait for the acknowledgement of higher ranks.
pub(super) struct Released {
    pub(super) rank: usize,
    pub(super) name: Arc<str>,
    pub(super) topic: TopicHandle,
    pub(super) held: HeldRecords,
}

/// Sends the records of the highest rank. Returns false if there were none.
pub(super) fn send_next(
    released: &RefCell<Vec<Released>>,
    send: impl Fn(&Arc<str>, &ProducerRecord<'_>) -> Result<()>,
) -> Result<bool> {
    let mut released = released.borrow_mut();
    let Some(rank) = released.iter().map(|part| part.rank).max() else {
        return Ok(false);
    };
    for part in released.iter().filter(|part| part.rank == rank) {
        for record in part.held.iter() {
            send(
                &part.name,
                &ProducerRecord {
                    topic: part.topic,
                    ..record
                },
            )?;
        }
    }
    released.retain(|part| part.rank != rank);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_timers_are_separated_from_fired_and_renewed_ones() {
        let mut held = HeldRecords::default();
        for (key, value) in [("new", Some("1")), ("old", None), ("old", Some("2")), ("new", None)] {
            held.push(&ProducerRecord {
                topic: TopicHandle(0),
                partition: 0,
                key: Some(key.as_bytes()),
                value: value.map(str::as_bytes),
                timestamp: None,
                headers: None,
            });
        }
        assert_eq!(held.take_until_deleted().bytes, b"new1");
        assert_eq!(held.bytes, b"oldold2new");
    }
}
