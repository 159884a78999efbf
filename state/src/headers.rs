//! The origin of a record.
use std::rc::Rc;

pub use millstream_record::{Header, Headers};

/// A record's origin, stored with cached updates and forwarded with them.
#[derive(Clone, Debug)]
pub struct RecordContext {
    /// Source topic.
    pub topic: Rc<str>,
    /// Source partition.
    pub partition: i32,
    /// Source offset.
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Headers at the time of the update.
    pub headers: Headers,
    /// The raw record, if it is needed, for example for a dead letter topic.
    pub source: Option<Rc<SourceRecord>>,
}

impl RecordContext {
    /// Creates a context without headers or the raw record.
    #[inline]
    pub(crate) fn new(topic: Rc<str>, partition: i32, offset: i64, timestamp: i64) -> Self {
        Self {
            topic,
            partition,
            offset,
            timestamp,
            headers: Headers::new(),
            source: None,
        }
    }
}

/// A record as it was read from its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRecord {
    /// Key bytes.
    pub key: Option<Vec<u8>>,
    /// Value bytes.
    pub value: Option<Vec<u8>>,
}

/// The record that caused an update. It is copied only if the update enters a record cache or a buffer.
pub trait UpdateContext {
    /// Milliseconds since the epoch.
    fn timestamp(&self) -> i64;
    /// Headers at the time of the update.
    fn headers(&self) -> &Headers;
    /// Returns an owned copy.
    fn to_record_context(&self) -> RecordContext;
    /// Returns the topic, partition and offset, but only if the context is known to have no headers and no raw record.
    fn origin(&self) -> Option<(Rc<str>, i32, i64)> {
        None
    }
    /// Returns the partition and offset of [`origin`](Self::origin), if its topic is the same `Rc` as `topic`.
    fn place_in(&self, topic: &Rc<str>) -> Option<(i32, i64)> {
        let (origin_topic, partition, offset) = self.origin()?;
        Rc::ptr_eq(&origin_topic, topic).then_some((partition, offset))
    }
}

impl UpdateContext for RecordContext {
    fn timestamp(&self) -> i64 {
        self.timestamp
    }
    fn headers(&self) -> &Headers {
        &self.headers
    }
    fn to_record_context(&self) -> RecordContext {
        self.clone()
    }
    fn origin(&self) -> Option<(Rc<str>, i32, i64)> {
        let is_bare = self.headers.is_empty() && self.source.is_none();
        is_bare.then(|| (Rc::clone(&self.topic), self.partition, self.offset))
    }
}
