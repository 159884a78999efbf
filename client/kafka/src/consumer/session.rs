//! The sans-I/O state of a fetch session (KIP-227), with which a broker remembers the partitions of a lane.
//!
//! A *full* request lists all its partitions. An *incremental* one lists only the changes to the previous request, and
//! its response omits the partitions that have neither records, nor an error, nor a new high watermark or log start.
//! Either way the broker reads exactly the requested partitions, so sessions do not affect what is planned.
//!
//! An omitted partition keeps the state of its last response, so that response must have left it *settled*: it had no
//! error, followed any seek, and either had records or showed the end of the log. A session that has an unsettled
//! partition is replaced by a full request. This also keeps fetches fair: a partition that a response had no room for is
//! unsettled, and only a full request gives the broker our order of partitions.
use std::time::Instant;

use millstream_cluster::TopicPartition;
use rustc_hash::FxHashMap;

use super::{
    fetch_response::{FIRST_VERSION_WITH_SESSIONS, Response},
    requests::FetchPosition,
};

/// A broker has 1,000 sessions by default, so only requests with this many caught-up partitions take one.
const MIN_PARTITIONS: usize = 10;
/// The epoch of a full request that opens a session. A full request also closes the session that it names.
const OPEN: i32 = 0;
/// The epoch of a full request that opens no session.
pub(super) const NO_SESSION: i32 = -1;
/// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH and FETCH_SESSION_TOPIC_ID_ERROR.
const SESSION_ERRORS: [i16; 3] = [70, 71, 106];

/// The partitions of a Fetch request, and how they relate to a session.
pub(super) struct Listing<'a> {
    pub(super) session_id: i32,
    pub(super) epoch: i32,
    pub(super) partitions: Vec<&'a FetchPosition>,
    pub(super) forgotten: Vec<FetchPosition>,
}

impl<'a> Listing<'a> {
    pub(super) fn full(session_id: i32, epoch: i32, requested: &'a [FetchPosition]) -> Self {
        Self {
            session_id,
            epoch,
            partitions: requested.iter().collect(),
            forgotten: Vec::new(),
        }
    }
}

/// What it means if a response omits a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Omission {
    Unchanged,
    /// The broker has rejected the session, which is routine after an eviction. A full request follows.
    SessionLost,
    Unexpected,
}

pub(super) struct FetchSession {
    /// The broker's ID for the session, or 0.
    pub(super) id: i32,
    /// The epoch of the request in flight, or else of the next one.
    epoch: i32,
    /// The API version and the fetch size per partition of the last request.
    shape: (i16, usize),
    partitions: FxHashMap<TopicPartition, FetchPosition>,
    /// When the last response arrived, or `None` while a request is in flight.
    pub(super) idle_since: Option<Instant>,
}

impl FetchSession {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            id: 0,
            epoch: OPEN,
            shape: (0, 0),
            partitions: FxHashMap::default(),
            idle_since: Some(now),
        }
    }

    /// Returns what the next request must list. [`Self::finish`] must follow before the next call.
    pub(super) fn begin<'a>(&mut self, requested: &'a [FetchPosition], version: i16, bytes: usize) -> Listing<'a> {
        self.idle_since = None;
        let is_same_shape = std::mem::replace(&mut self.shape, (version, bytes)) == (version, bytes);
        let continues = |new: &FetchPosition| {
            let is_same = |old: &FetchPosition| (old.assignment_id, old.topic_id) == (new.assignment_id, new.topic_id);
            (self.partitions.get(&new.partition)).is_none_or(|old| new.is_settled && is_same(old))
        };
        let is_incremental = self.epoch > OPEN && is_same_shape && requested.iter().all(continues);
        if !is_incremental {
            let caught_up = requested.iter().filter(|new| new.is_at_end).count();
            let opens = version >= FIRST_VERSION_WITH_SESSIONS && caught_up >= MIN_PARTITIONS;
            self.epoch = if opens { OPEN } else { NO_SESSION };
        }
        let remembered = requested.iter().filter(|_| self.epoch != NO_SESSION);
        let remembered = remembered.map(|new| (new.partition.clone(), new.clone())).collect();
        let mut previous = std::mem::replace(&mut self.partitions, remembered);
        if !is_incremental {
            return Listing::full(self.id, self.epoch, requested);
        }
        let fields = |position: &FetchPosition| (position.offset, position.last_epoch, position.leader_epoch);
        let has_changed = |new: &&FetchPosition| {
            previous
                .remove(&new.partition)
                .is_none_or(|old| fields(&old) != fields(new))
        };
        let partitions = requested.iter().filter(has_changed).collect();
        let mut forgotten: Vec<_> = previous.into_values().collect();
        forgotten.sort_by(|a, b| a.partition.topic.cmp(&b.partition.topic));
        Listing {
            session_id: self.id,
            epoch: self.epoch,
            partitions,
            forgotten,
        }
    }

    /// Ends the request in flight. Without a response, the broker's epoch is unknown, so a full request follows.
    pub(super) fn finish(&mut self, response: Option<&Response>, now: Instant) -> Omission {
        self.idle_since = Some(now);
        let sent_epoch = std::mem::replace(&mut self.epoch, OPEN);
        let Some(response) = response else {
            return Omission::Unexpected;
        };
        match (sent_epoch > OPEN, response.error) {
            // The ID is 0 if the broker has no room for a session, or has throttled the request.
            (false, 0) => {
                self.id = response.session_id;
                self.epoch = i32::from(sent_epoch == OPEN && self.id != 0);
                Omission::Unexpected
            }
            (true, 0) if response.session_id == self.id => {
                self.epoch = sent_epoch.checked_add(1).unwrap_or(1);
                Omission::Unchanged
            }
            (true, error) if SESSION_ERRORS.contains(&error) => Omission::SessionLost,
            _ => Omission::Unexpected,
        }
    }
}
