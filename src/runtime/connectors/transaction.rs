//! The Kafka transaction that writes one batch of a source, together with its message IDs and the new position of its
//! *split*. A split is a part of a source that is read independently.

use std::collections::{BTreeMap, VecDeque};

use rustc_hash::FxHashSet;

use super::{
    ids::{BatchIds, ExpiredBatchCounts, StoredIds, digest},
    messages::{SourceRules, convert},
    outbox::{Original, Outbox, Route, Target},
    position::Position,
};
use crate::{
    clock::{Now, before},
    connect::{Batch, Recovery, status::Status},
    dsl::internal::HistoryPlan,
    error::{Error, ErrorKind},
    failpoint::fail_point,
    runtime::{
        io::{
            retry::{AttemptResult, Failure},
            writer::{SourceRecord, SourceWriter},
        },
        shared::connectors::SourcePlan,
    },
};

/// The committed state of a split in the positions topic.
#[derive(Default)]
pub(super) struct CommittedSplit {
    pub(super) position: Position,
    pub(super) ids: StoredIds,
}

/// A batch that has not been committed.
pub(super) struct UncommittedBatch {
    pub(super) batch: Batch,
    pub(super) began: Now,
    /// See [`BatchIds::reader`].
    pub(super) reader: u64,
}

impl UncommittedBatch {
    /// Returns the time at which the system had no message that is still unread, if the reader knows one.
    pub(super) fn caught_up_ms(&self) -> Option<i64> {
        match self.batch.caught_up {
            true => Some(self.began.wall_ms),
            false => self.batch.caught_up_to_ms.min(Some(self.began.wall_ms)),
        }
    }
}

/// The settings that all batches of a split share.
pub(super) struct Split {
    pub(super) plan: std::sync::Arc<SourcePlan>,
    pub(super) application_id: String,
    pub(super) name: String,
    pub(super) key: String,
    /// The partition of all the split's records, or `None` to partition them by key.
    pub(super) partition: Option<i32>,
    pub(super) rules: SourceRules,
}

pub(super) struct Transaction {
    pub(super) outbox: Outbox,
    position: Position,
    ids: Option<BatchIds>,
    expired: ExpiredBatchCounts,
    /// The number of messages in the batch, including duplicates and invalid ones.
    pub(super) messages: u64,
    pub(super) redeliveries: u32,
    backlog: Option<u64>,
    /// Whether the read has caught up to some time. If not, `position.caught_up_ms` is carried over from an
    /// earlier commit, and may come from another instance's clock.
    caught_up: bool,
    is_sent: bool,
}

impl Transaction {
    pub(super) fn new(
        split: &Split,
        stored: &CommittedSplit,
        read: UncommittedBatch,
        now_ms: i64,
    ) -> AttemptResult<Self> {
        let caught_up_ms = read.caught_up_ms();
        let (options, UncommittedBatch { batch, began, reader }) = (&split.plan.options, read);
        let (sequence, messages) = (stored.position.sequence + 1, batch.messages.len() as u64);
        let redelivers = options.adapter.recovery() != Recovery::Position;
        if !redelivers && messages > 0 && batch.position.is_none() {
            let error = Error::new(
                ErrorKind::Processing,
                "the adapter has returned messages without a position",
            );
            return Err(Failure::Fatal(
                error.advised("set Batch::position, or use Recovery::Redelivery"),
            ));
        }
        let mut outbox = Outbox::new(split.route(sequence, now_ms));
        let (mut ids, mut seen) = (Vec::new(), FxHashSet::default());
        let mut latest = batch.caught_up.then_some(began.wall_ms);
        for message in batch.messages {
            let id = message
                .id
                .as_deref()
                .filter(|id| redelivers && !id.is_empty())
                .map(digest);
            if let Some(id) = id {
                let is_first = seen.insert(id);
                ids.extend(is_first.then_some(id));
                if !is_first || stored.ids.contains(id) {
                    continue;
                }
            }
            let (record, original, problem) = convert(options, (message, redelivers && id.is_none()), now_ms);
            // A timestamp in the future must not advance the watermark, because later messages can still be older.
            latest = latest.max(Some(record.timestamp).filter(|time| problem.is_none() && *time <= now_ms));
            outbox.push(Target::Topic, record, original, problem);
        }
        let ids = (redelivers && messages > 0).then_some(BatchIds {
            sequence,
            reader,
            written_ms: now_ms,
            ids,
        });
        let expired = stored.ids.expired(began, batch.caught_up);
        let deleted = stored.ids.batches(expired).map(|batch| (batch, None));
        for (batch, value) in deleted.chain(ids.iter().map(|ids| (ids, Some(ids.encode())))) {
            let record = SourceRecord::new(0, batch.key(&split.key), value, now_ms);
            outbox.push(Target::Positions, record, Original::default(), None);
        }
        // The watermark stays 1 ms below `latest`, because the next message may have the same timestamp.
        let watermark_ms = latest.map(|time| before(time - 1, options.max_disorder));
        let position = Position {
            sequence,
            watermark_ms: watermark_ms.filter(|time| *time >= 0).max(stored.position.watermark_ms),
            caught_up_ms: caught_up_ms.or(stored.position.caught_up_ms),
            resume: batch.position.or_else(|| stored.position.resume.clone()),
        };
        Ok(Self {
            outbox,
            position,
            ids,
            expired,
            messages,
            redeliveries: batch.redeliveries,
            backlog: batch.backlog,
            caught_up: caught_up_ms.is_some(),
            is_sent: false,
        })
    }

    /// Sends the records and commits them. Succeeds once the transaction is committed.
    pub(super) fn poll(&mut self, writer: &mut SourceWriter) -> AttemptResult {
        let producer = writer.transaction()?;
        self.outbox.poll(producer)?;
        if !std::mem::replace(&mut self.is_sent, true) && self.messages > 0 {
            producer.serve()?;
            fail_point("source-sent");
        }
        writer.commit(&VecDeque::new(), &self.position.encode(), &[])
    }

    /// Returns whether this is the split's last commit, given its stored position and its encoded IDs by sequence number.
    /// Another owner of a queue can have committed an equal position with other messages.
    pub(super) fn is_stored(&self, position: &Position, ids: &BTreeMap<Vec<u8>, Vec<u8>>) -> bool {
        let own_ids = self.ids.as_ref().map(BatchIds::encode);
        self.position == *position && own_ids.as_ref() == ids.get(&position.sequence.to_be_bytes()[..])
    }

    pub(super) fn update_status(&self, status: &mut Status) {
        let (records, rejected) = (self.outbox.count(Target::Topic), self.outbox.count(Target::DeadLetters));
        status.records += records;
        status.rejected += rejected;
        status.complete_to_ms = self.position.watermark_ms;
        status.duplicates += self.messages - records - rejected;
        status.lag = self.backlog;
        if self.caught_up {
            status.caught_up_ms = self.position.caught_up_ms;
        }
    }

    pub(super) fn apply(self, stored: &mut CommittedSplit) {
        stored.position = self.position;
        stored.ids.remove(self.expired);
        self.ids.into_iter().for_each(|ids| stored.ids.insert(ids));
    }
}

impl Split {
    fn route(&self, sequence: u64, now_ms: i64) -> Route {
        Route {
            topic: self.plan.endpoint.topic.clone(),
            dead_letters: self.plan.options.dead_letter_topic.clone(),
            positions: HistoryPlan::positions_topic(&self.application_id),
            origin: vec![("exception", "Source".to_owned()), ("source", self.key.clone())],
            now_ms,
            keyless_partition_seed: sequence,
            partition: self.partition,
            may_omit_payload: self.plan.options.drops_oversized_bodies,
        }
    }
}
