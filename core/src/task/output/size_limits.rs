//! Decides whether a topic accepts a record of some size, before the record is sent.
//!
//! A broker rejects a record asynchronously, when a store has already changed, and the transaction fails with it. So the
//! size is compared with the topic's `max.message.bytes` first. That is not always conclusive: the application may lack the
//! ACL to read the setting, or the size after compression may be unknown. So after a broker has rejected a record of a
//! topic, a large record is sent alone, as a *probe*, unless a probe of at least that size was accepted since.
//! If the broker rejects a probe, the transaction aborts. Records of that size are then rejected without being sent.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::cluster::{
    ClusterError, Result,
    internal::{Producer, ProducerRecord, RecordSize},
};

/// Reads `max.message.bytes` of a topic, or returns `None` if it is unknown.
pub type LimitLookup = Box<dyn FnMut(&str) -> Option<usize>>;

/// A record's size before and after compression. Both count, because a broker may recompress the record with another
/// codec.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    payload: usize,
    compressed: usize,
}

impl Size {
    fn is_within(self, other: Self) -> bool {
        self.payload <= other.payload && self.compressed <= other.compressed
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum LimitAge {
    #[default]
    Unread,
    /// Read since the last commit.
    Current,
    /// Read before the last commit. The limit is still used to accept a record, but is read again before rejecting one.
    Old,
}

#[derive(Default)]
struct TopicLimit {
    limit: Option<usize>,
    age: LimitAge,
    /// The largest sizes of accepted probes. `None` until a broker has rejected a record.
    accepted: Option<Size>,
    rejected: Vec<Size>,
    copies: Option<Copies>,
}

/// Marks a topic whose records are copies of those in other topics. See [`Producer::accept_copies`].
struct Copies {
    /// Its limit is at least that of this topic, which the application may be able to read instead.
    original: Option<Arc<str>>,
    compress_above: usize,
}

impl TopicLimit {
    fn read_limit(&mut self, name: &str, lookup: &mut LimitLookup, producer: &mut dyn Producer) {
        self.age = LimitAge::Current;
        let limit = lookup(name).or(self.limit);
        if limit != self.limit {
            self.limit = limit;
            self.rejected.clear();
        }
        if let Some(copies) = &mut self.copies
            && let Some(bytes) = limit.or_else(|| lookup(copies.original.as_deref()?))
        {
            copies.compress_above = bytes;
            producer.accept_copies(name, bytes);
        }
    }

    fn check(&self, name: &str, record: &ProducerRecord<'_>, producer: &mut dyn Producer) -> Result<Option<Size>> {
        let limit = self.limit.unwrap_or(usize::MAX);
        let acceptable_bytes = self.accepted.map_or(limit, |size| size.compressed.min(limit));
        let compressed = match producer.measure(record, acceptable_bytes)? {
            None => return Ok(None),
            Some(RecordSize::Exact(bytes)) if bytes > limit => {
                return Err(ClusterError::too_large(
                    bytes,
                    &format!("max.message.bytes of topic {name}, {limit} bytes"),
                ));
            }
            Some(RecordSize::Exact(bytes) | RecordSize::Estimated(bytes)) => bytes,
        };
        let payload = record.payload_bytes();
        let size = Size { payload, compressed };
        if let Some(rejected) = self.rejected.iter().find(|rejected| rejected.is_within(size)) {
            let limit = format!(
                "max.message.bytes of topic {name}, which has rejected {} bytes",
                rejected.payload
            );
            return Err(ClusterError::too_large(payload, &limit));
        }
        Ok(self
            .accepted
            .filter(|accepted| !size.is_within(*accepted))
            .map(|_| size))
    }
}

/// The size limits of the topics that one thread writes to.
pub struct SizeLimits {
    topics: FxHashMap<Arc<str>, TopicLimit>,
    lookup: LimitLookup,
    /// The size of the probe in flight.
    probe: Option<Size>,
    /// Whether any record was large enough to be checked.
    has_large_records: bool,
}

impl SizeLimits {
    pub fn new(lookup: LimitLookup, dead_letter_topic: Option<Arc<str>>) -> Self {
        Self {
            topics: dead_letter_topic
                .into_iter()
                .map(|name| (name, TopicLimit::default()))
                .collect(),
            lookup,
            probe: None,
            has_large_records: false,
        }
    }

    pub(super) fn always_check(&mut self, topic: Arc<str>) {
        self.topics.entry(topic).or_default();
    }

    /// Declares a topic of copies, before it is first resolved.
    pub(super) fn add_copies(&mut self, topic: Arc<str>, original: Option<Arc<str>>) {
        self.topics.entry(topic).or_default().copies.get_or_insert(Copies {
            original,
            compress_above: usize::MAX,
        });
    }

    /// Tells a producer what it must know before it resolves a topic.
    pub(super) fn prepare(&self, topic: &str, producer: &mut dyn Producer) {
        if let Some(copies) = self.topics.get(topic).and_then(|topic| topic.copies.as_ref()) {
            producer.accept_copies(topic, copies.compress_above);
        }
    }

    /// Returns whether a large sink record needs a check. Dead letters and copies are always checked. Records
    /// for any other topic are checked only after a broker has rejected a record of that topic as too large.
    pub(super) fn applies_to_sink(&mut self, topic: &str) -> bool {
        self.has_large_records = true;
        self.topics.contains_key(topic)
    }

    /// Fails with `Refused` if the record is too large. Returns its size if it has to be sent as a probe.
    pub(super) fn check(
        &mut self,
        name: &Arc<str>,
        record: &ProducerRecord<'_>,
        producer: &mut dyn Producer,
    ) -> Result<Option<Size>> {
        self.has_large_records = true;
        let topic = self.topics.entry(name.clone()).or_default();
        if topic.age != LimitAge::Unread {
            let checked = topic.check(name, record, producer);
            if checked.is_ok() || topic.age == LimitAge::Current {
                return checked;
            }
        }
        topic.read_limit(name, &mut self.lookup, producer);
        topic.check(name, record, producer)
    }

    pub(super) fn begin_probe(&mut self, size: Size) {
        self.probe = Some(size);
    }

    pub(super) fn end_probe(&mut self, topic: &str, acknowledged: bool) {
        if let Some(size) = self.probe.take().filter(|_| acknowledged)
            && let Some(accepted) = self.topics.get_mut(topic).and_then(|topic| topic.accepted.as_mut())
        {
            accepted.payload = accepted.payload.max(size.payload);
            accepted.compressed = accepted.compressed.max(size.compressed);
        }
    }

    /// Records a `MESSAGE_TOO_LARGE` response. Returns whether that changes the result of a check.
    pub(super) fn record_too_large(&mut self, name: &Arc<str>) -> bool {
        if !self.has_large_records {
            return false;
        }
        let topic = self.topics.entry(name.clone()).or_default();
        topic.age = LimitAge::Unread;
        match self.probe.take() {
            Some(size) => {
                topic.rejected.retain(|rejected| !size.is_within(*rejected));
                topic.rejected.push(size);
                true
            }
            None => topic.accepted.replace(Size::default()).is_none(),
        }
    }

    pub(super) fn committed(&mut self) {
        for topic in self.topics.values_mut().filter(|topic| topic.age == LimitAge::Current) {
            topic.age = LimitAge::Old;
        }
    }
}
