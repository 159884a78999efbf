//! Detects recreated topics, truncated logs and stalled fetches, which librdkafka does not reliably report. The checks
//! send their own requests through the native `WireClient`.
//!
//! - If a topic is recreated, librdkafka continues at the old offset. It can fetch from the new topic only after a
//!   Metadata response has given it the new topic ID. Records that arrive after any Metadata response are therefore
//!   held until a later lookup has confirmed that the topic ID is unchanged.
//! - librdkafka does not validate the leader epoch of an assigned position, and can miss a truncation when the leader
//!   changes. Records of a new epoch are therefore held until the previous epoch is validated.
//! - librdkafka retries most fetch errors without reporting them. A partition that delivers nothing is therefore
//!   *probed*: its end offset is looked up and compared with the position. It can also stop fetching a partition for good
//!   after that has had no leader, so a partition that stays behind its end gets a new client.
//!
//! A *generation* is a counter that increases with each assignment and with each Metadata response that librdkafka
//! receives. Comparing generations shows whether a lookup began after some records arrived.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream_cluster::{
    ClusterError, ErrorClass, Isolation, Result, TopicId, TopicPartition,
    internal::{ConsumerConfig, REPORT_INTERVAL, ReadFailures, Waker, codes::UNSUPPORTED_VERSION},
};
use rustc_hash::FxHashMap;

use crate::{
    admin::lookup::{EndLookup, EndOffsetQuery, IdLookup},
    consumer::errors::{recreated, truncated},
    wire::WireClient,
};

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// A stall can have a cause that no client cures.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// How long a new topic may take to propagate to all brokers.
const TOPIC_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the checks of one partition.
#[derive(Default)]
pub(super) struct PartitionChecks {
    pub(super) topic_id: Option<TopicId>,
    pub(super) truncated_at: Option<i64>,
    /// The last error since the last delivery.
    pub(super) last_error: Option<String>,
    /// The offset after the delivered records; negative until the start is resolved.
    pub(super) position: i64,
    /// The generation in which the partition was assigned.
    assigned_generation: u64,
    /// The generation up to which the topic ID is confirmed.
    confirmed_generation: u64,
    is_recreated: bool,
    /// A lookup error that a retry is unlikely to fix, and when it first occurred.
    lookup_error: Option<(ClusterError, Instant)>,
    epoch_to_validate: Option<i32>,
    /// The offset up to which `epoch_to_validate` was read.
    epoch_end: i64,
    /// Whether the caller has polled the partition since the last probe. Each probe also resets `has_delivered`.
    was_polled: bool,
    has_delivered: bool,
    /// Why the partition delivers nothing, and when a probe first found it stalled.
    stalled: Option<(String, Instant)>,
    /// How many probes in a row have found records that it does not deliver.
    missed_probes: u32,
}

impl PartitionChecks {
    /// Returns whether records that arrived by this generation may be delivered.
    pub(super) fn may_deliver(&mut self, key: &TopicPartition, generation: u64) -> Result<bool> {
        self.was_polled = true;
        if self.is_recreated {
            return Err(recreated(key, self.position));
        }
        if let Some((error, _)) = self
            .lookup_error
            .as_ref()
            .filter(|(_, since)| since.elapsed() >= TOPIC_PROPAGATION_TIMEOUT)
        {
            return Err(error.clone().of_class(ErrorClass::Fatal).at(key.clone()));
        }
        if self.confirmed_generation < generation.max(self.assigned_generation) || self.epoch_to_validate.is_some() {
            return Ok(false);
        }
        self.truncated_at
            .map_or(Ok(true), |end| Err(truncated(key, self.position, end)))
    }

    pub(super) fn record_delivery(&mut self, position: i64) {
        self.position = position;
        self.has_delivered = true;
        self.last_error = None;
        (self.stalled, self.missed_probes) = (None, 0);
    }

    fn apply_topic_id(&mut self, id: Result<Option<TopicId>>, generation: u64) {
        match id {
            Ok(id) => {
                self.is_recreated |= self.topic_id.zip(id).is_some_and(|(known, id)| known != id);
                self.topic_id = self.topic_id.or(id);
                self.confirmed_generation = generation;
                self.lookup_error = None;
            }
            Err(error) if error.class == ErrorClass::Fatal || error.is_unknown_topic() => {
                self.lookup_error.get_or_insert_with(|| (error, Instant::now()));
            }
            Err(error) => self.last_error = Some(error.message),
        }
    }

    fn apply_epoch_end(&mut self, end: Result<i64>) {
        match end {
            Err(error) if error.code != UNSUPPORTED_VERSION => self.last_error = Some(error.message),
            end => {
                self.epoch_to_validate = None;
                self.truncated_at = end.ok().filter(|end| (0..self.epoch_end).contains(end));
            }
        }
    }

    fn apply_probe(&mut self, end: Result<i64>, now: Instant) {
        let since = self.stalled.take().map_or(now, |(_, since)| since);
        let is_missed = !self.has_delivered && end.as_ref().is_ok_and(|end| *end > self.position);
        self.missed_probes = if is_missed { self.missed_probes + 1 } else { 0 };
        let reason = match end {
            _ if self.has_delivered => return,
            Ok(end) if end <= self.position => return,
            Ok(end) => self.last_error.clone().unwrap_or_else(|| {
                format!("the partition ends at offset {end}, but librdkafka delivers nothing; `debug=fetch` logs why")
            }),
            Err(error) => error.message,
        };
        self.stalled = Some((reason, since));
    }
}

/// The checks of one consumer.
pub(super) struct LogChecks {
    pub(super) logs: FxHashMap<TopicPartition, PartitionChecks>,
    pub(super) failures: ReadFailures,
    isolation: Isolation,
    assignments: u64,
    id_lookup: IdLookup,
    /// The generation in which `id_lookup` was last started.
    id_lookup_generation: u64,
    epoch_lookup: EndLookup,
    epoch_lookup_generation: u64,
    has_unvalidated: bool,
    probes: EndLookup,
    probe_at: Instant,
    report_at: Instant,
    renew_at: Instant,
}

impl LogChecks {
    pub(super) fn new(wire: &WireClient, config: &ConsumerConfig, waker: &Arc<dyn Waker>) -> Self {
        Self {
            logs: FxHashMap::default(),
            failures: ReadFailures::default(),
            isolation: config.isolation,
            assignments: 0,
            id_lookup: IdLookup::new(wire, &config.client_id, waker.clone()),
            id_lookup_generation: 0,
            epoch_lookup: EndLookup::new(wire, &config.client_id, waker.clone()),
            epoch_lookup_generation: 0,
            has_unvalidated: false,
            probes: EndLookup::new(wire, &config.client_id, waker.clone()),
            probe_at: Instant::now() + PROBE_INTERVAL,
            report_at: Instant::now(),
            renew_at: Instant::now(),
        }
    }

    pub(super) fn generation(&self, metadata_responses: u64) -> u64 {
        self.assignments + metadata_responses
    }

    pub(super) fn assign(&mut self, partition: &TopicPartition, position: i64, metadata_responses: u64) {
        self.assignments += 1;
        let log = PartitionChecks {
            position,
            assigned_generation: self.generation(metadata_responses),
            ..PartitionChecks::default()
        };
        self.logs.insert(partition.clone(), log);
    }

    pub(super) fn unassign(&mut self, partition: &TopicPartition) {
        if self.logs.remove(partition).is_some_and(|log| log.has_delivered) {
            self.failures.recovered(partition);
        }
    }

    pub(super) fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32, end: i64) {
        if let Some(log) = self.logs.get_mut(partition) {
            log.epoch_to_validate = Some(leader_epoch);
            log.epoch_end = end;
            self.has_unvalidated = true;
        }
    }

    /// Applies the results of finished topic ID and leader epoch lookups, and starts new lookups if they are needed. A
    /// result is ignored for a partition that was assigned after the lookup began.
    pub(super) fn poll(&mut self, metadata_responses: u64) {
        let generation = self.generation(metadata_responses);
        let mut has_failed = false;
        for (partition, id) in self.id_lookup.take() {
            if let Some(log) = self
                .logs
                .get_mut(&partition)
                .filter(|log| log.assigned_generation <= self.id_lookup_generation)
            {
                has_failed |= id.is_err();
                log.apply_topic_id(id, self.id_lookup_generation);
            }
        }
        if (has_failed || self.id_lookup_generation < generation) && self.id_lookup.is_idle() && !self.logs.is_empty() {
            self.id_lookup_generation = generation;
            self.id_lookup.start(self.logs.keys().cloned().collect());
        }
        for ((partition, _), end) in self.epoch_lookup.take() {
            if let Some(log) = self
                .logs
                .get_mut(&partition)
                .filter(|log| log.assigned_generation <= self.epoch_lookup_generation)
            {
                log.apply_epoch_end(end);
            }
        }
        if self.has_unvalidated && self.epoch_lookup.is_idle() {
            let logs = self.logs.iter();
            let epoch_ends =
                logs.filter_map(|(key, log)| Some((key.clone(), EndOffsetQuery::Epoch(log.epoch_to_validate?))));
            self.epoch_lookup_generation = generation;
            self.epoch_lookup.start(epoch_ends.collect());
            self.has_unvalidated = !self.epoch_lookup.is_idle();
        }
    }

    /// Returns whether to replace the client, which has had this many Metadata responses.
    pub(super) fn take_renewal(&mut self, metadata_responses: u64, now: Instant) -> bool {
        let is_due = now >= self.renew_at && self.logs.values().any(|log| log.missed_probes >= 2);
        if is_due {
            // The count of the next client starts at zero.
            (self.renew_at, self.assignments) = (now + RENEWAL_INTERVAL, self.generation(metadata_responses) + 1);
        }
        is_due
    }

    /// Probes quiet partitions and reports those that have stalled.
    pub(super) fn monitor(&mut self, now: Instant) {
        if now < self.report_at {
            return;
        }
        self.report_at = now + REPORT_INTERVAL;
        for ((partition, _), end) in self.probes.take() {
            if let Some(log) = self.logs.get_mut(&partition) {
                // Report a recovery only if the position is exactly the end offset. A position beyond the end is not
                // a stall either, but fetches at that position may keep failing.
                let is_at_end = end.as_ref().is_ok_and(|end| *end == log.position);
                log.apply_probe(end, now);
                if is_at_end {
                    self.failures.recovered(&partition);
                }
            }
        }
        for (partition, log) in &self.logs {
            match &log.stalled {
                Some((reason, since)) => self.failures.failed(partition, reason, *since, now),
                None if log.has_delivered => self.failures.recovered(partition),
                None => {}
            }
        }
        if now >= self.probe_at && self.probes.is_idle() {
            self.probe_at = now + PROBE_INTERVAL;
            let mut partitions_to_probe = Vec::new();
            for (partition, log) in &mut self.logs {
                match (
                    std::mem::take(&mut log.was_polled),
                    std::mem::take(&mut log.has_delivered),
                ) {
                    (true, false) => partitions_to_probe.push((partition.clone(), EndOffsetQuery::Log(self.isolation))),
                    _ => (log.stalled, log.missed_probes) = (None, 0),
                }
            }
            self.probes.start(partitions_to_probe);
        }
    }
}
