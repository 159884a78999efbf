//! Stores produced records in one growing buffer, to avoid an allocation per record.
use std::ops::Range;

use millstream_state::Headers;

/// A borrowed output record, as passed to [`TopologyTestDriver::on_output`](super::TopologyTestDriver::on_output).
#[derive(Clone, Copy, Debug)]
pub struct ProducedRef<'a> {
    /// The full topic name, including the application ID prefix of internal topics.
    pub topic: &'a str,
    /// Serialized key.
    pub key: Option<&'a [u8]>,
    /// Serialized value.
    pub value: Option<&'a [u8]>,
    /// Milliseconds since the epoch; `None`: the broker would assign the time (changelogs of suppress buffers).
    pub timestamp: Option<i64>,
    /// The headers at the time of the send.
    pub headers: Option<&'a Headers>,
}

struct Entry {
    topic: usize,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    timestamp: Option<i64>,
    headers: Option<Box<Headers>>,
}

/// An append-only list of records.
#[derive(Default)]
pub(super) struct RecordLog {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

impl RecordLog {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    fn append(&mut self, part: Option<&[u8]>) -> Option<Range<usize>> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(part?);
        Some(start..self.bytes.len())
    }

    /// Appends a record and returns its position.
    pub(super) fn push(
        &mut self,
        topic: usize,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> usize {
        let key = self.append(key);
        let value = self.append(value);
        let headers = headers.filter(|h| !h.is_empty()).map(|h| Box::new(h.clone()));
        self.entries.push(Entry {
            topic,
            key,
            value,
            timestamp,
            headers,
        });
        self.entries.len() - 1
    }

    pub(super) fn topic(&self, position: usize) -> usize {
        self.entries[position].topic
    }

    pub(super) fn read<T>(&self, position: usize, topic: &str, f: impl FnOnce(ProducedRef<'_>) -> T) -> T {
        let entry = &self.entries[position];
        let part = |span: Option<Range<usize>>| span.map(|span| &self.bytes[span]);
        f(ProducedRef {
            topic,
            key: part(entry.key.clone()),
            value: part(entry.value.clone()),
            timestamp: entry.timestamp,
            headers: entry.headers.as_deref(),
        })
    }

    /// Keeps the first `len` records.
    pub(super) fn truncate(&mut self, len: usize) {
        if len < self.entries.len() {
            let mut kept = self.entries[..len].iter().rev();
            let last = kept.find_map(|entry| entry.value.as_ref().or(entry.key.as_ref()));
            self.bytes.truncate(last.map_or(0, |span| span.end));
            self.entries.truncate(len);
        }
    }
}
