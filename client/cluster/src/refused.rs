//! Records that a cluster takes from nobody, and how they are known again when their input is processed once more.
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::TopicPartition;

/// What a record is known again by: its key, value and time. Headers do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RecordPrint(u64);

impl RecordPrint {
    /// Of what is, or was, given to [`Producer::send`](crate::Producer::send).
    pub fn of(key: Option<&[u8]>, value: Option<&[u8]>, timestamp: Option<i64>) -> Self {
        // The same on each machine and in each run, other than hashers with random keys.
        let mut hasher = DefaultHasher::new();
        // librdkafka writes time 0 as 1.
        let timestamp = timestamp.map(|time| time.max(1));
        // librdkafka may give an empty key or value back as null.
        (key.unwrap_or_default(), value.unwrap_or_default(), timestamp).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// A record that a producer had taken, and that the brokers refuse for what it is.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedRecord {
    /// Where it was sent.
    pub partition: TopicPartition,
    /// What it is known again by.
    pub print: RecordPrint,
    /// Why, without payload.
    pub message: String,
    /// Whether it is known that this record is the reason. False: it was in a batch that was refused as a whole.
    pub certain: bool,
}

impl RefusedRecord {
    /// Of a record that is the reason itself.
    pub fn new(partition: TopicPartition, print: RecordPrint, message: impl Into<String>) -> Self {
        Self {
            partition,
            print,
            message: message.into(),
            certain: true,
        }
    }
    /// Of one of several records in a batch that was refused as a whole: sent alone, it shows which one it is.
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
    fn records_are_known_by_key_value_and_time() {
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
    }
}
