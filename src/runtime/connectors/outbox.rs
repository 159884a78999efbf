//! Sends the records of a source or sink. A record that is invalid, or that Kafka rejects, becomes a dead letter.
//!
//! A broker rejects a record asynchronously, sometimes with its whole batch, and the producer then fails. The outbox
//! marks the rejected records and sends everything again with a new producer. Each retry of a record uses the next
//! fallback: alone in a batch, as a dead letter, with a key, and if the
//! route allows it without its value, and without key and headers. Retries are thus bounded.

use std::collections::BTreeMap;

use super::messages::{SourceRules, with_id};
use crate::{
    cluster::{
        ErrorClass,
        internal::{Producer, RecordPrint, RefusedRecord, Sent, Step, TopicHandle, TopicRules},
    },
    dsl::internal::dead_letter_headers::{KEY, OMITTED},
    error::{Error, ErrorKind, Result},
    log_throttle,
    runtime::io::{
        retry::{AttemptResult, Failure, pending},
        writer::{SourceRecord, resolve},
    },
    task::partition_of,
};

const INVALID_RECORD: &str = "INVALID_RECORD";
const KEEP_THE_BODY: &str = "the message is not acknowledged; if it is too large, raise max.message.bytes of the topic and \
    max.request.size of the producer, or give up its body with SourceOptions::drop_oversized_bodies";
const ERROR_PREFIX: &str = "__streams.errors.";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Topic,
    DeadLetters,
    Positions,
}

/// The destination topics of the records, and the metadata for their dead letters.
pub(super) struct Route {
    pub(super) topic: String,
    pub(super) dead_letters: Option<String>,
    pub(super) positions: String,
    /// The provenance headers of KIP-1034, without their prefix.
    pub(super) origin: Vec<(&'static str, String)>,
    pub(super) now_ms: i64,
    /// A record without a key goes to this partition, modulo the partition count.
    pub(super) keyless_partition_seed: u64,
    /// If set, all records for `topic` go to this partition.
    pub(super) partition: Option<i32>,
    /// Whether a dead letter may lack its value. Otherwise a message would be acknowledged although no copy of it remains.
    pub(super) may_omit_payload: bool,
}

impl Route {
    fn name(&self, target: Target) -> &str {
        match target {
            Target::Topic => &self.topic,
            Target::DeadLetters => self.dead_letters.as_deref().unwrap_or_default(),
            Target::Positions => &self.positions,
        }
    }
}

/// The parts of a message that its record lacks or replaces. A dead letter has them as headers.
#[derive(Default)]
pub(super) struct Original {
    pub(super) id: Option<Vec<u8>>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) timestamp: Option<i64>,
}

impl Original {
    fn add_to(self, letter: &mut SourceRecord) {
        let key = self.key.filter(|key| letter.key.as_ref() != Some(key));
        let timestamp = self.timestamp.map(|time| time.to_string().into_bytes());
        let parts = [("id", self.id), ("key", key), ("timestamp", timestamp)];
        let present = parts.into_iter().filter(|(_, value)| value.is_some());
        (letter.headers).extend(present.map(|(name, value)| (format!("millstream.message.{name}"), value)));
    }
}

struct Item {
    original: Original,
    target: Target,
    record: SourceRecord,
    /// Why the record cannot be sent in its current form.
    problem: Option<String>,
    is_sent_alone: bool,
    /// What the dead letter omits: 0 is nothing, 1 is the value, and 2 is also the key and the original headers.
    omission_level: u8,
}

impl Item {
    /// If the record has a `problem`, applies the next fallback. Fails if no fallback is left.
    fn apply_fallback(&mut self, route: &Route) -> Result<()> {
        let Some(problem) = &self.problem else { return Ok(()) };
        let record = &mut self.record;
        let header = |name: String, value: &str| (name, Some(value.as_bytes().to_vec()));
        match (self.target, self.omission_level) {
            (Target::Topic, _) if route.dead_letters.is_some() => {
                if let Some(repeated) = log_throttle::left_out(&format!("dead letters of {}", route.topic)) {
                    tracing::warn!(
                        source_topic = route.topic,
                        dead_letter_topic = route.name(Target::DeadLetters),
                        problem,
                        repeated,
                        "a message goes to the dead-letter topic"
                    );
                }
                std::mem::take(&mut self.original).add_to(record);
                let origin = route.origin.iter().map(|(name, value)| (*name, value));
                let all = origin.chain([("message", problem), ("topic", &route.topic)]);
                (record.headers).extend(all.map(|(name, value)| header(format!("{ERROR_PREFIX}{name}"), value)));
                // The original timestamp may have caused the rejection.
                (self.target, record.timestamp) = (Target::DeadLetters, route.now_ms);
            }
            (Target::Topic, _) => {
                let message = format!("a message cannot be written to {}: {problem}", route.topic);
                return Err(Error::new(ErrorKind::Processing, message)
                    .advised("raise the limit that it exceeds, set SourceOptions::dead_letter_topic, or remove the message if its system has it"));
            }
            // A compacted topic needs a key, and one that no other letter has.
            (Target::DeadLetters, _) if record.key.is_none() && problem.contains(INVALID_RECORD) => {
                let print = RecordPrint::of(None, record.value.as_deref(), Some(record.timestamp));
                record.key = Some(format!("{:016x}", print.digest()).into_bytes());
                if record.headers.iter().all(|(name, _)| name != KEY) {
                    record.headers.push((KEY.to_owned(), None));
                }
            }
            (Target::DeadLetters, 0) if !route.may_omit_payload => {
                let message = format!(
                    "a dead letter cannot be written to {}: {problem}",
                    route.name(Target::DeadLetters)
                );
                return Err(Error::new(ErrorKind::Production, message).advised(KEEP_THE_BODY));
            }
            (Target::DeadLetters, 0) => {
                (record.value, self.omission_level) = (None, 1);
                record.headers.push(header(OMITTED.to_owned(), "value"));
            }
            (Target::DeadLetters, 1) => {
                // A compacted topic needs a key.
                (record.key, self.omission_level) = (Some(Vec::new()), 2);
                record.headers.retain(|(name, _)| name.starts_with(ERROR_PREFIX));
                record
                    .headers
                    .iter_mut()
                    .flat_map(|(_, value)| value)
                    .for_each(|value| value.truncate(249));
                record.headers.push(header(OMITTED.to_owned(), "key,value,headers"));
            }
            (target, _) => {
                let message = format!("a record cannot be written to {}: {problem}", route.name(target));
                return Err(Error::new(ErrorKind::Production, message));
            }
        }
        self.problem = None;
        Ok(())
    }
}

pub(super) struct Outbox {
    route: Route,
    /// The rules of the route's topic.
    rules: TopicRules,
    items: Vec<Item>,
    /// The number of items that were passed to the current producer.
    sent: usize,
    follows_lone_item: bool,
    /// Whether the current producer has rejected a record that has no fallback left.
    has_refused: bool,
    /// The handles of the current producer, with the partition counts.
    handles: BTreeMap<Target, (TopicHandle, i32)>,
}

impl Outbox {
    pub(super) fn new(route: Route) -> Self {
        Self {
            route,
            rules: TopicRules::default(),
            items: Vec::new(),
            sent: 0,
            follows_lone_item: false,
            has_refused: false,
            handles: BTreeMap::new(),
        }
    }

    pub(super) fn push(&mut self, target: Target, record: SourceRecord, original: Original, problem: Option<String>) {
        self.items.push(Item {
            original,
            target,
            record,
            problem,
            is_sent_alone: false,
            omission_level: 0,
        });
    }

    /// Whether these rules may reject a record for the topic.
    pub(super) fn may_break(&self, rules: SourceRules, now_ms: i64) -> bool {
        let mut valid = (self.items.iter()).filter(|item| item.target == Target::Topic && item.problem.is_none());
        valid.any(|Item { record, .. }| {
            rules
                .topic
                .max_bytes
                .is_some_and(|bytes| record.payload_bytes() > bytes / 2)
                || rules.problem(&self.route.topic, record, now_ms).is_some()
        })
    }

    /// Marks the records for the topic that break its rules as invalid. Their sizes are checked when they are sent.
    pub(super) fn apply(&mut self, rules: SourceRules, now_ms: i64) {
        self.rules = rules.topic;
        for item in self.items.iter_mut().filter(|item| item.target == Target::Topic) {
            let problem = || rules.problem(&self.route.topic, &item.record, now_ms);
            let id = item.original.id.as_deref();
            item.problem = item.problem.take().or_else(|| Some(with_id(problem()?, id)));
        }
    }

    pub(super) fn count(&self, target: Target) -> u64 {
        self.items.iter().filter(|item| item.target == target).count() as u64
    }

    /// Sends the remaining records. Succeeds once the producer has accepted all of them.
    pub(super) fn poll(&mut self, producer: &mut dyn Producer) -> AttemptResult {
        let route = &self.route;
        if self.sent == 0 {
            // Divert invalid records before anything is sent, so that a failure leaves no transaction open.
            let diverted = self.items.iter_mut().try_for_each(|item| item.apply_fallback(route));
            diverted.map_err(Failure::Fatal)?;
        }
        while let Some(item) = self.items.get_mut(self.sent) {
            if (item.is_sent_alone || self.follows_lone_item) && matches!(producer.poll_flush()?, Step::Pending) {
                return Err(pending("the brokers do not acknowledge records"));
            }
            let (topic, partitions) = match self.handles.get(&item.target) {
                Some(known) => *known,
                None => {
                    let topic = resolve(producer, route.name(item.target))?;
                    let partitions = producer.partition_count(topic)?.max(1);
                    *self.handles.entry(item.target).or_insert((topic, partitions))
                }
            };
            item.record.partition = match (item.target, route.partition, &item.record.key) {
                (Target::Positions, ..) => 0,
                (Target::Topic, Some(partition), _) => partition,
                (.., Some(key)) => partition_of(key, partitions),
                (.., None) => (route.keyless_partition_seed % partitions as u64) as i32,
            };
            let rules = if item.target == Target::Topic {
                self.rules
            } else {
                TopicRules::default()
            };
            let sent = item.record.lend(topic, |record| {
                rules.check_size(&route.topic, record, usize::MAX, producer)?;
                producer.send(record)
            });
            match sent {
                Ok(Sent::Queued) => (self.sent, self.follows_lone_item) = (self.sent + 1, item.is_sent_alone),
                Ok(Sent::Full) => {
                    producer.serve()?;
                    return Err(pending("the brokers accept no more records"));
                }
                Err(error) if error.class == ErrorClass::Refused => {
                    item.problem = Some(error.message);
                    // The error is only retriable here, so that a new producer aborts the open transaction first. The
                    // retry then fails in the check at the start of this function.
                    let diverted = item.apply_fallback(route).inspect_err(|_| self.has_refused = true);
                    diverted.map_err(Failure::Retriable)?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Prepares to resend all records with a new producer. Returns whether a rejected record caused the failure.
    pub(super) fn rewind(&mut self, refused: &[RefusedRecord]) -> bool {
        let mut is_cause = std::mem::take(&mut self.has_refused);
        let refused_by_fingerprint: rustc_hash::FxHashMap<_, _> = (refused.iter())
            .map(|refused| ((&*refused.partition.topic, refused.print), refused))
            .collect();
        for item in self.items.iter_mut().filter(|_| !refused.is_empty()) {
            let record = &item.record;
            let print = RecordPrint::of(record.key.as_deref(), record.value.as_deref(), Some(record.timestamp));
            if let Some(refused) = refused_by_fingerprint.get(&(self.route.name(item.target), print)) {
                item.problem = (refused.certain || item.is_sent_alone).then(|| refused.message.clone());
                (item.is_sent_alone, is_cause) = (true, true);
            }
        }
        (self.sent, self.follows_lone_item) = (0, false);
        self.handles.clear();
        is_cause
    }
}
