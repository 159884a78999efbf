//! Stores the IDs of committed messages, so that a source can drop messages that the external system redelivers.
//!
//! The IDs of a batch are one record in the positions topic, which a later transaction deletes. The cost of a commit
//! depends only on the new batch and the expired ones. A *reader* is one connection to the external system. A new
//! reader *inherits* the IDs of previous readers, whose unacknowledged messages may still be redelivered.

use std::{collections::VecDeque, time::Duration};

use rustc_hash::FxHashMap;
use sha2::{Digest, Sha256};

use crate::{clock::Now, dsl::internal::mutants::is_injected};

const VERSION: u8 = 1;
/// How long inherited IDs are kept. A previous reader may still hold unacknowledged messages for this long, because its
/// process is paused or its connection is half open.
const INHERITED_RETENTION_MS: i64 = 24 * 3_600_000;
/// How many of a reader's last messages may have a lost acknowledgement. The value exceeds any prefetch limit.
const MESSAGES_IN_DOUBT: usize = 1 << 16;
/// This many of a reader's last batches are kept even after the deduplication window. An idle connection can be half
/// open unnoticed, and only further messages prove that the earlier acknowledgements have arrived.
const UNCONFIRMED_BATCHES: usize = 4;
/// One transaction deletes at most this many acknowledged batches, and at most this many inherited batches.
const MAX_EXPIRED: usize = 500;

/// Hashes a message ID to a fixed size. Publishers choose the IDs, so a collision must be infeasible.
pub(super) fn digest(id: &[u8]) -> u128 {
    let hash = Sha256::digest(id);
    hash.first_chunk().map_or(0, |half| u128::from_be_bytes(*half))
}

/// Returns the key prefix of a split's batches. The rest of a key is the batch's sequence number.
pub(super) fn key_prefix(split_key: &str) -> Vec<u8> {
    [split_key.as_bytes(), &[0]].concat()
}

/// The message IDs of one batch. Redelivered messages are included, because their new acknowledgement can be lost too.
pub(super) struct BatchIds {
    /// The sequence number of the position that was committed with this batch.
    pub(super) sequence: u64,
    /// Identifies the reader of the batch. It is the split's committed sequence number when that reader was opened.
    pub(super) reader: u64,
    pub(super) written_ms: i64,
    pub(super) ids: Vec<u128>,
}

impl BatchIds {
    pub(super) fn key(&self, split_key: &str) -> Vec<u8> {
        [key_prefix(split_key), self.sequence.to_be_bytes().to_vec()].concat()
    }

    /// Encodes the version, the reader, the time and the digests, in big-endian order.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        bytes.extend(self.reader.to_be_bytes());
        bytes.extend(self.written_ms.to_be_bytes());
        bytes.extend(self.ids.iter().flat_map(|id| id.to_be_bytes()));
        bytes
    }

    pub(super) fn decode(sequence: &[u8], value: &[u8]) -> Option<Self> {
        let (reader, rest) = value.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (written_ms, rest) = rest.split_first_chunk()?;
        let (ids, rest) = rest.as_chunks::<16>();
        rest.is_empty().then_some(Self {
            sequence: u64::from_be_bytes(sequence.try_into().ok()?),
            reader: u64::from_be_bytes(*reader),
            written_ms: i64::from_be_bytes(*written_ms),
            ids: ids.iter().map(|id| u128::from_be_bytes(*id)).collect(),
        })
    }
}

/// How many batches have expired at the front of `StoredIds::acknowledged` (first) and `StoredIds::inherited` (second).
#[derive(Clone, Copy, Default)]
pub(super) struct ExpiredBatchCounts(usize, usize);

/// The stored message IDs of one split of a source. They change only on a commit, so they match the positions topic.
#[derive(Default)]
pub(super) struct StoredIds {
    window: Duration,
    /// For each ID, the number of batches that contain it.
    counts: FxHashMap<u128, u32>,
    unacknowledged: VecDeque<BatchIds>,
    /// The acknowledged batches, each with its expiry time.
    acknowledged: VecDeque<(Duration, BatchIds)>,
    /// The last batches of previous readers.
    inherited: VecDeque<BatchIds>,
    opened_at: Duration,
}

impl StoredIds {
    pub(super) fn new(window: Duration) -> Self {
        Self {
            window,
            ..Self::default()
        }
    }

    pub(super) fn contains(&self, id: u128) -> bool {
        self.counts.contains_key(&id)
    }

    pub(super) fn insert(&mut self, batch: BatchIds) {
        batch
            .ids
            .iter()
            .for_each(|id| *self.counts.entry(*id).or_default() += 1);
        self.unacknowledged.push_back(batch);
    }

    /// Marks the oldest unacknowledged batch as acknowledged, which starts its deduplication window.
    pub(super) fn acknowledge(&mut self, now: Duration) {
        let batch = self.unacknowledged.pop_front();
        self.acknowledged
            .extend(batch.map(|batch| (now.saturating_add(self.window), batch)));
    }

    /// Takes over the batches of previous readers. Call it for each new reader, while no transaction is open.
    pub(super) fn inherit(&mut self, now: Duration) {
        let mut all: Vec<BatchIds> = self.inherited.drain(..).chain(self.unacknowledged.drain(..)).collect();
        all.extend(self.acknowledged.drain(..).map(|(_, batch)| batch));
        all.sort_by_key(|batch| batch.sequence);
        let (mut reader, mut newer_message_count) = (None, 0);
        for batch in all.into_iter().rev() {
            if reader.replace(batch.reader) != Some(batch.reader) {
                newer_message_count = 0;
            }
            let is_in_doubt = newer_message_count < MESSAGES_IN_DOUBT && !is_injected("InheritedIdsExpire");
            newer_message_count += batch.ids.len();
            match is_in_doubt {
                true => self.inherited.push_front(batch),
                false => self.acknowledged.push_front((now.saturating_add(self.window), batch)),
            }
        }
        self.opened_at = now;
    }

    /// Counts the batches that can be deleted together with the commit of the read that started at `began`. An
    /// inherited batch expires only once the reader has caught up, because after a long downtime its messages may be in
    /// the backlog.
    pub(super) fn expired(&self, began: Now, caught_up: bool) -> ExpiredBatchCounts {
        let is_drained = caught_up && began.elapsed >= self.opened_at.saturating_add(self.window);
        let is_old =
            |batch: &&BatchIds| is_drained && began.wall_ms.saturating_sub(batch.written_ms) > INHERITED_RETENTION_MS;
        let acknowledged = self.acknowledged.iter().take_while(|(at, _)| *at < began.elapsed);
        ExpiredBatchCounts(
            acknowledged
                .take(MAX_EXPIRED.min(self.acknowledged.len().saturating_sub(UNCONFIRMED_BATCHES)))
                .count(),
            self.inherited.iter().take_while(is_old).take(MAX_EXPIRED).count(),
        )
    }

    pub(super) fn batches(&self, expired: ExpiredBatchCounts) -> impl Iterator<Item = &BatchIds> {
        let acknowledged = self.acknowledged.iter().take(expired.0).map(|(_, batch)| batch);
        acknowledged.chain(self.inherited.iter().take(expired.1))
    }

    pub(super) fn remove(&mut self, expired: ExpiredBatchCounts) {
        let acknowledged = self.acknowledged.drain(..expired.0).map(|(_, batch)| batch);
        for batch in acknowledged.chain(self.inherited.drain(..expired.1)) {
            for id in batch.ids {
                if let Some(count) = self.counts.remove(&id).filter(|count| *count > 1) {
                    self.counts.insert(id, count - 1);
                }
            }
        }
    }
}
