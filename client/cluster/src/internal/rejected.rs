//! Identifies records that a broker has rejected.
//!
//! After a rejection the producer is unusable, and the uncommitted input is processed again. That produces the rejected
//! record again. The caller recognizes the record by its fingerprint (`RecordPrint`) before sending it a second time.
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::TopicPartition;

/// A fingerprint of a record's key, value and timestamp. It ignores headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordPrint {
    hash: u64,
    timestamp: Option<i64>,
}

impl RecordPrint {
    /// Computes the fingerprint of a record for [`Producer::send`](crate::internal::Producer::send).
    pub fn of(key: Option<&[u8]>, value: Option<&[u8]>, timestamp: Option<i64>) -> Self {
        // Unlike a hasher with random keys, this gives the same result on every machine and in every run.
        let mut hasher = DefaultHasher::new();
        // With librdkafka, timestamp 0 is written as 1, so both must have the same fingerprint.
        let timestamp = timestamp.map(|time| time.max(1));
        (key, value, timestamp).hash(&mut hasher);
        let hash = hasher.finish();
        Self { hash, timestamp }
    }

    /// Returns a hash of the key, the value and the timestamp.
    pub fn digest(self) -> u64 {
        self.hash
    }

    pub fn timestamp(self) -> Option<i64> {
        self.timestamp
    }
}

/// A record that the producer accepted and a broker rejected for its content.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedRecord {
    /// Its destination.
    pub partition: TopicPartition,
    /// Its fingerprint.
    pub print: RecordPrint,
    /// The reason, without the payload.
    pub message: String,
    /// Whether this record caused the rejection; `false` if only its batch is known to be invalid.
    pub certain: bool,
}

impl RefusedRecord {
    /// Describes a record that caused a rejection.
    pub fn new(partition: TopicPartition, print: RecordPrint, message: impl Into<String>) -> Self {
        Self {
            partition,
            print,
            message: message.into(),
            certain: true,
        }
    }
    /// Marks the record as one of a rejected batch. Sending it alone shows whether it was the cause.
    #[must_use]
    pub fn in_a_batch(mut self) -> Self {
        self.certain = false;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::RecordPrint;

    #[test]
    fn fingerprint_depends_on_key_value_and_timestamp() {
        let print = RecordPrint::of(Some(b"k"), Some(b"v"), Some(5));
        assert_eq!(print, RecordPrint::of(Some(b"k"), Some(b"v"), Some(5)));
        for other in [
            RecordPrint::of(Some(b"kv"), Some(b""), Some(5)),
            RecordPrint::of(None, Some(b"v"), Some(5)),
            RecordPrint::of(Some(b"k"), None, Some(5)),
            RecordPrint::of(Some(b"k"), Some(b"v"), Some(6)),
        ] {
            assert_ne!(print, other);
        }
        // A compacted topic rejects a null key, but not an empty one.
        assert_ne!(
            RecordPrint::of(None, None, None),
            RecordPrint::of(Some(b""), None, None)
        );
    }
}
