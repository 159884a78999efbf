//! The transaction coordinator: transactional IDs, their current producers and their open transactions.
use std::collections::{BTreeMap, BTreeSet};

use millstream_cluster::{
    ErrorClass, OffsetToCommit, Result, TopicPartition,
    internal::{GroupIdentity, codes::*},
};

use crate::{broker::Broker, errors::ToError, groups::check_sizes};

/// A producer ID and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerIdentity {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

struct Transaction {
    producer: ProducerIdentity,
    timeout_ms: i64,
    open: Option<OpenTransaction>,
    /// `Some(true)` after a commit and `Some(false)` after an abort, until the next transaction begins. A retried
    /// EndTxn succeeds if it requests the same outcome.
    last_committed: Option<bool>,
}

struct OpenTransaction {
    deadline_ms: i64,
    partitions: BTreeSet<TopicPartition>,
    groups: BTreeSet<String>,
}

#[derive(Default)]
pub(crate) struct Transactions {
    by_id: BTreeMap<String, Transaction>,
    next_producer_id: i64,
    /// The number of transactions that were aborted after a timeout.
    pub(crate) timed_out: u64,
}

impl Transactions {
    fn new_producer(&mut self) -> ProducerIdentity {
        self.next_producer_id += 1;
        ProducerIdentity {
            id: self.next_producer_id,
            epoch: 0,
        }
    }

    pub(crate) fn open_ids(&self) -> Vec<String> {
        let open = self.by_id.iter().filter(|(_, t)| t.open.is_some());
        open.map(|(id, _)| id.clone()).collect()
    }

    pub(crate) fn ids(&self) -> Vec<String> {
        self.by_id.keys().cloned().collect()
    }

    pub(crate) fn next_timeout_ms(&self) -> i64 {
        let deadlines = self.by_id.values().filter_map(|t| Some(t.open.as_ref()?.deadline_ms));
        deadlines.min().unwrap_or(i64::MAX)
    }

    /// Returns the state of a transactional ID, if the caller is its current producer.
    fn check_owner(&mut self, id: &str, producer: ProducerIdentity) -> Result<&mut Transaction> {
        let Some(transaction) = self.by_id.get_mut(id) else {
            return Err(INVALID_PRODUCER_ID_MAPPING.error(format!("transactional id {id} is unknown")));
        };
        if transaction.producer != producer {
            return Err(PRODUCER_FENCED.error(format!(
                "transactional id {id} has a newer owner: epoch {} instead of {}",
                transaction.producer.epoch, producer.epoch
            )));
        }
        Ok(transaction)
    }

    /// Returns the producer's open transaction, beginning one if necessary.
    fn open_or_begin(&mut self, id: &str, producer: ProducerIdentity, now_ms: i64) -> Result<&mut OpenTransaction> {
        let transaction = self.check_owner(id, producer)?;
        let deadline_ms = now_ms.saturating_add(transaction.timeout_ms);
        transaction.last_committed = None;
        Ok(transaction.open.get_or_insert_with(|| OpenTransaction {
            deadline_ms,
            partitions: BTreeSet::new(),
            groups: BTreeSet::new(),
        }))
    }
}

impl Broker {
    /// Implements InitProducerId. An idempotent producer receives a new producer ID. A known transactional ID receives
    /// the next epoch. Its open transaction, if any, is aborted under that epoch, which fences the previous producer in
    /// each partition of the transaction.
    pub(crate) fn init_producer(
        &mut self,
        transactional_id: Option<&str>,
        timeout_ms: i64,
    ) -> Result<ProducerIdentity> {
        let Some(id) = transactional_id else {
            return Ok(self.transactions.new_producer());
        };
        if timeout_ms <= 0 || timeout_ms > self.config.max_transaction_timeout_ms {
            return Err(INVALID_TRANSACTION_TIMEOUT.error(format!(
                "transaction timeout of {timeout_ms} ms: the cluster allows 1..={} ms",
                self.config.max_transaction_timeout_ms
            )));
        }
        if self.transactions.by_id.contains_key(id) {
            self.bump_epoch(id);
        } else {
            let producer = self.transactions.new_producer();
            let fresh = Transaction {
                producer,
                timeout_ms,
                open: None,
                last_committed: None,
            };
            self.transactions.by_id.insert(id.to_owned(), fresh);
        }
        let Some(transaction) = self.transactions.by_id.get_mut(id) else {
            return Err(UNKNOWN_SERVER_ERROR.error("transactional id vanished"));
        };
        transaction.timeout_ms = timeout_ms;
        Ok(transaction.producer)
    }

    /// Fences the current producer and aborts its open transaction. Assigns the next epoch, or a new producer ID if the
    /// epochs are exhausted.
    fn bump_epoch(&mut self, id: &str) {
        let fresh = self.transactions.new_producer();
        let Some(transaction) = self.transactions.by_id.get_mut(id) else {
            return;
        };
        let old = transaction.producer;
        transaction.last_committed = None;
        // As in Kafka, the highest epoch is reserved for the fencing marker.
        let fencing_epoch = old.epoch.saturating_add(1);
        transaction.producer = if fencing_epoch == i16::MAX {
            fresh
        } else {
            ProducerIdentity {
                id: old.id,
                epoch: fencing_epoch,
            }
        };
        if let Some(open) = transaction.open.take() {
            self.complete_transaction(open, old.id, fencing_epoch, false);
        }
    }

    pub(crate) fn add_partition(
        &mut self,
        id: &str,
        producer: ProducerIdentity,
        partition: &TopicPartition,
        now_ms: i64,
    ) -> Result<()> {
        self.topics.log(partition)?;
        let open = self.transactions.open_or_begin(id, producer, now_ms)?;
        open.partitions.insert(partition.clone());
        Ok(())
    }

    /// Implements AddOffsetsToTxn and TxnOffsetCommit. The offsets become visible if the transaction commits.
    pub(crate) fn add_offsets(
        &mut self,
        id: &str,
        producer: ProducerIdentity,
        group: &GroupIdentity,
        offsets: &[OffsetToCommit],
        now_ms: i64,
    ) -> Result<()> {
        let open = self.transactions.open_or_begin(id, producer, now_ms)?;
        open.groups.insert(group.group_id.clone());
        self.groups.check_transactional_commit(group, offsets)?;
        check_sizes(&group.group_id, offsets).map_err(|error| match error.code {
            OFFSET_METADATA_TOO_LARGE => error.of_class(ErrorClass::AbortTransaction),
            _ => error,
        })?;
        for offset in offsets {
            // An unknown partition fails immediately. A real client would retry until the transaction nearly times out.
            let log = self.topics.log(&offset.partition);
            log.map_err(|e| e.of_class(ErrorClass::AbortTransaction))?;
        }
        self.groups.add_pending_offsets(&group.group_id, producer.id, offsets);
        Ok(())
    }

    pub(crate) fn end_transaction(&mut self, id: &str, producer: ProducerIdentity, commit: bool) -> Result<()> {
        let transaction = self.transactions.check_owner(id, producer)?;
        let Some(open) = transaction.open.take() else {
            if transaction.last_committed == Some(commit) {
                return Ok(());
            }
            return Err(INVALID_TXN_STATE.error(format!("transactional id {id} has no open transaction to end")));
        };
        transaction.last_committed = Some(commit);
        self.complete_transaction(open, producer.id, producer.epoch, commit);
        Ok(())
    }

    pub(crate) fn abort_timed_out_transactions(&mut self, now_ms: i64) {
        if self.transactions.next_timeout_ms() > now_ms {
            return;
        }
        let has_timed_out = |t: &Transaction| t.open.as_ref().is_some_and(|open| open.deadline_ms <= now_ms);
        let ids: Vec<String> = self
            .transactions
            .by_id
            .iter()
            .filter(|(_, t)| has_timed_out(t))
            .map(|(id, _)| id.clone())
            .collect();
        for id in ids {
            self.transactions.timed_out += 1;
            self.bump_epoch(&id);
        }
    }

    /// Completes a transaction: writes its markers, and commits or drops its offsets.
    fn complete_transaction(&mut self, open: OpenTransaction, producer_id: i64, epoch: i16, commit: bool) {
        for partition in &open.partitions {
            // The topic may have been deleted meanwhile.
            if let Ok((log, _)) = self.topics.log_mut(partition) {
                log.write_marker(producer_id, epoch, commit);
                self.wake_consumers(partition, true);
            }
        }
        for group in &open.groups {
            self.groups.complete_pending_offsets(group, producer_id, commit);
        }
    }
}
