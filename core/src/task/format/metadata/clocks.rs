//! The clocks of a task's operators in offset metadata. Each clock is identified by a hash of its ID.
//!
//! A *clock* is the event time that an operator has reached. Its *emit position* says which final results were emitted:
//! all rows before the time `next`, plus the first `rows` rows at that time.

use std::collections::{BTreeMap, BTreeSet};

use super::names::ClockPart;
use crate::dsl::internal::{IntoOrdered, SavedClock, Stamp, fnv::hash32};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Clocks {
    /// The stream time, if it has advanced without a record.
    pub(crate) stream_time: Option<i64>,
    pub(super) parts: BTreeMap<(ClockPart, u32), i64>,
}

/// Returns the key under which `rows` is saved. The key includes `next`. Otherwise the `rows` of one commit could be
/// combined with the `next` of another commit, and results would be skipped.
fn rows_key(id: &str, next: i64) -> (ClockPart, u32) {
    (ClockPart::Rows, hash32(format!("{id}/{next}").as_bytes()))
}

impl Clocks {
    pub(crate) fn at(stream_time: Option<i64>) -> Self {
        Self {
            stream_time,
            parts: BTreeMap::new(),
        }
    }

    /// Adds a clock. `clock.next` is saved elsewhere, because Kafka Streams expects it under the name of the store.
    pub(crate) fn insert(&mut self, id: &str, clock: SavedClock) {
        let hash = hash32(id.as_bytes());
        let parts = [
            (ClockPart::Newest, Some(clock.newest)),
            (ClockPart::Ahead, Some(clock.now).filter(|now| *now > clock.newest)),
            (ClockPart::Behind, Some(clock.now).filter(|now| *now < clock.newest)),
            (ClockPart::StampTime, clock.stamp.map(|stamp| stamp.to_parts().0)),
            (
                ClockPart::StampPosition,
                clock.stamp.map(|stamp| stamp.to_parts().1 as i64),
            ),
        ];
        let parts = parts
            .into_iter()
            .filter_map(|(part, value)| Some(((part, hash), value?)));
        self.parts.extend(parts);
        if clock.rows > 0 {
            self.parts.insert(rows_key(id, clock.next), clock.rows);
        }
    }

    /// Returns a clock. The emit position, and any time that was not committed, are taken from `fallback`.
    pub(crate) fn get(&self, id: &str, fallback: SavedClock) -> SavedClock {
        let hash = hash32(id.as_bytes());
        let value = |part| self.parts.get(&(part, hash)).copied();
        let newest = value(ClockPart::Newest);
        let now = value(ClockPart::Behind).or(newest).unwrap_or(fallback.now);
        let stamp = value(ClockPart::StampTime).zip(value(ClockPart::StampPosition));
        SavedClock {
            newest: newest.unwrap_or(fallback.newest),
            now: value(ClockPart::Ahead).map_or(now, |ahead| ahead.max(now)),
            stamp: stamp.map(|(time, position)| Stamp::from_parts(time, position as u64)),
            next: fallback.next,
            rows: self.parts.get(&rows_key(id, fallback.next)).copied().unwrap_or(0),
        }
    }

    /// Returns the newest timestamp and the time of a clock.
    fn times(&self, hash: u32) -> Option<(i64, i64)> {
        let value = |part| self.parts.get(&(part, hash)).copied();
        let newest = value(ClockPart::Newest)?;
        let now = value(ClockPart::Behind).unwrap_or(newest);
        Some((newest, value(ClockPart::Ahead).map_or(now, |ahead| ahead.max(now))))
    }

    /// Returns the time of a clock, unless it has never advanced.
    pub(crate) fn time_of(&self, id: &str) -> Option<i64> {
        self.times(hash32(id.as_bytes()))
            .map(|(_, now)| now)
            .filter(|now| *now >= 0)
    }

    /// Returns whether an operator was interrupted while it was emitting due results.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.parts
            .keys()
            .any(|(part, _)| matches!(part, ClockPart::Rows | ClockPart::StampTime))
    }

    /// Combines the clocks of several tasks, taking the highest times of each clock.
    pub(crate) fn latest<'a>(tasks: impl Iterator<Item = &'a Self> + Clone) -> Self {
        let mut latest = Self::at(tasks.clone().filter_map(|task| task.stream_time).max());
        let hashes: BTreeSet<u32> = tasks
            .clone()
            .flat_map(|task| task.parts.keys())
            .map(|(_, hash)| *hash)
            .into_set();
        for hash in hashes {
            let times = tasks.clone().filter_map(|task| task.times(hash));
            if let Some((newest, now)) = times.reduce(|a, b| (a.0.max(b.0), a.1.max(b.1))) {
                let part = if now > newest {
                    ClockPart::Ahead
                } else {
                    ClockPart::Behind
                };
                latest.parts.insert((ClockPart::Newest, hash), newest);
                latest.parts.extend((now != newest).then_some(((part, hash), now)));
            }
        }
        latest
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.parts.retain(|(_, hash), _| *hash != hash32(id.as_bytes()));
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.stream_time = self.stream_time.max(other.stream_time);
        for (key, value) in &other.parts {
            let known = self.parts.entry(*key).or_insert(*value);
            *known = (*known).max(*value);
        }
    }
}
