//! Traffic statistics of the proxy: request counts by API, and producers with an open transaction.

use std::collections::{BTreeMap, BTreeSet};

use super::frame::{RequestHead, api};

#[derive(Debug, Default)]
pub(super) struct TrafficStats {
    seen: BTreeMap<i16, u64>,
    bytes_by_client: BTreeMap<String, u64>,
    clients_in_transaction: BTreeSet<String>,
    blocked_frames: BTreeMap<u64, u64>,
}

impl TrafficStats {
    pub(super) fn record_request(&mut self, head: &RequestHead, bytes: usize) {
        *self.bytes_by_client.entry(head.client_id.clone()).or_default() += bytes as u64;
        *self.seen.entry(head.api_key).or_default() += 1;
    }

    /// Tracks open transactions from the responses that reach a client. `AddPartitionsToTxn` opens a transaction. With
    /// KIP-890 (`Produce` v12, `TxnOffsetCommit` v5), those requests open it implicitly. `EndTxn` and `InitProducerId`
    /// close it.
    pub(super) fn record_response(&mut self, head: &RequestHead) {
        let opens = match head.api_key {
            api::ADD_PARTITIONS_TO_TXN => true,
            api::PRODUCE => head.version >= 12,
            api::TXN_OFFSET_COMMIT => head.version >= 5,
            _ => false,
        };
        match head.api_key {
            api::END_TXN | api::INIT_PRODUCER_ID => {
                self.clients_in_transaction.remove(&head.client_id);
            }
            _ if opens => {
                self.clients_in_transaction.insert(head.client_id.clone());
            }
            _ => {}
        }
    }

    pub(super) fn seen(&self, api_key: i16) -> u64 {
        self.seen.get(&api_key).copied().unwrap_or_default()
    }

    pub(super) fn request_bytes(&self, client: &str) -> u64 {
        self.bytes_by_client.get(client).copied().unwrap_or_default()
    }

    pub(super) fn totals(&self) -> (u64, u64) {
        (self.seen.values().sum(), self.bytes_by_client.values().sum())
    }

    pub(super) fn forget_requests(&mut self) {
        self.bytes_by_client.clear();
        self.seen.clear();
    }

    pub(super) fn in_transaction(&self, client: &str) -> bool {
        self.clients_in_transaction.iter().any(|c| c.starts_with(client))
    }

    /// Returns an unused ID for a new network partition, and starts counting the frames that it blocks.
    pub(super) fn add_partition(&mut self) -> u64 {
        let id = self.blocked_frames.len() as u64;
        self.blocked_frames.insert(id, 0);
        id
    }

    pub(super) fn count_blocked_frame(&mut self, partitions: impl Iterator<Item = u64>) {
        for partition in partitions {
            *self.blocked_frames.entry(partition).or_default() += 1;
        }
    }

    pub(super) fn blocked_frames(&self, partition: u64) -> u64 {
        self.blocked_frames.get(&partition).copied().unwrap_or_default()
    }
}
