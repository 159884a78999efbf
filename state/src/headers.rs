//! The origin of a record.
use std::rc::Rc;

pub use millstream_record::{Header, Headers};

/// Where a record came from; kept with cached updates so that they are forwarded with it.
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
    /// Where somebody wants them (a topic of dead letters): the bytes of the record.
    pub source: Option<Rc<SourceRecord>>,
}

/// A record as it was read from its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRecord {
    /// Key bytes.
    pub key: Option<Vec<u8>>,
    /// Value bytes.
    pub value: Option<Vec<u8>>,
}

/// The record that an update comes from, as whoever processes it knows it. Only what waits in a record cache or a buffer is
/// kept with a copy of it.
pub trait UpdateContext {
    /// Milliseconds since the epoch.
    fn timestamp(&self) -> i64;
    /// Headers at the time of the update.
    fn headers(&self) -> &Headers;
    /// A copy to keep.
    fn to_record_context(&self) -> RecordContext;
    /// Topic, partition and offset, if the copy would have nothing more than these and the timestamp. `None`: it has, or it is not known.
    fn origin(&self) -> Option<(Rc<str>, i32, i64)> {
        None
    }
    /// Partition and offset, if [`origin`](Self::origin) would give them with this very topic.
    fn place_in(&self, topic: &Rc<str>) -> Option<(i32, i64)> {
        let (of, partition, offset) = self.origin()?;
        Rc::ptr_eq(&of, topic).then_some((partition, offset))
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
