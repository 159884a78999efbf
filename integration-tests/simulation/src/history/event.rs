//! The types of the lines in a *history*: a JSON Lines file that records the events of a simulation or chaos test.

use serde::{Deserialize, Serialize};

use crate::applications::Application;

/// The first line of a history, which describes the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHeader {
    /// The application under test. It determines how the expected output is computed from the input.
    pub application: Application,
    /// Where the history comes from, such as a simulation seed or a chaos scenario.
    pub source: String,
    /// Whether the guarantee is exactly-once rather than at-least-once.
    pub exactly_once: bool,
    /// Whether partitions were added during the run. A key may then be in several partitions, in no defined order.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partitions_added: bool,
    /// The milliseconds allowed from clearing all faults until all input is processed. `None` disables the check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_bound_ms: Option<u64>,
}

impl RunHeader {
    /// Creates a description without a recovery bound.
    pub fn new(application: Application, source: impl Into<String>, exactly_once: bool) -> Self {
        Self {
            application,
            source: source.into(),
            exactly_once,
            partitions_added: false,
            recovery_bound_ms: None,
        }
    }
}

/// An event, and the time at which it was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedEvent {
    /// Milliseconds since the beginning of the run.
    pub at_ms: u64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// An observation during or after a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The cluster has acknowledged an input record. The offset is -1 if it is unknown.
    Produced(Record),
    /// A `read_committed` consumer saw the record during the faults.
    Seen(Record),
    /// A `read_committed` consumer read the record at the end of the run, when it read the topics in full.
    Found(Record),
    /// The group has committed an offset.
    Committed {
        /// Topic.
        topic: String,
        /// Partition.
        partition: i32,
        /// Offset of the next record.
        offset: i64,
    },
    /// A fault was injected.
    Fault {
        /// The affected process, broker or connection.
        who: String,
        /// The kind of fault.
        what: String,
    },
    /// The last fault is over.
    Cleared,
    /// Nothing is left to process, and the group is stable.
    Recovered,
    /// The state of a partition at the end of the run.
    AtRest {
        /// Topic.
        topic: String,
        /// Partition.
        partition: i32,
        /// The log end offset.
        end: i64,
        /// The last stable offset.
        stable: i64,
        /// The group's committed offset, if the application reads the topic.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        committed: Option<i64>,
        /// The number of committed records after the offset `committed`. If `None`, `committed` must equal `end`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        left: Option<u64>,
    },
    /// A row that was found in a state store after its process had stopped.
    Row {
        /// The process.
        who: String,
        /// Store.
        store: String,
        /// Task's partition.
        partition: i32,
        /// Key as bytes.
        key: Bytes,
        /// The serialized value, without the timestamp of a timestamped store.
        value: Bytes,
    },
    /// The checkpoint of a state store after its process had stopped.
    Mark {
        /// The process.
        who: String,
        /// Store.
        store: String,
        /// Task's partition.
        partition: i32,
        /// The next changelog offset that the store would restore.
        offset: i64,
        /// The changelog's last stable offset under exactly-once, and its high watermark under at-least-once.
        end: i64,
    },
    /// A changelog record. Under exactly-once, only committed records are included.
    Change {
        /// Store.
        store: String,
        /// Partition.
        partition: i32,
        /// Offset.
        offset: i64,
        /// Key.
        key: Bytes,
        /// The value, or `None` for a tombstone.
        value: Option<Bytes>,
        /// The writer's producer ID, if known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        writer: Option<i64>,
    },
    /// The number of occurrences of an event in the whole run.
    Count {
        /// The event name.
        what: String,
        /// The number of occurrences.
        times: u64,
    },
}

/// A record of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Topic.
    pub topic: String,
    /// Partition.
    pub partition: i32,
    /// Offset; -1 if unknown.
    pub offset: i64,
    /// Milliseconds since the epoch; -1 if unknown.
    pub timestamp: i64,
    /// Key.
    pub key: Option<Bytes>,
    /// Value.
    pub value: Option<Bytes>,
    /// The producer, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<Writer>,
}

impl Record {
    /// Creates a record without timestamp and writer.
    pub fn new(topic: &str, partition: i32, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        Self {
            topic: topic.to_owned(),
            partition,
            offset,
            timestamp: -1,
            key: key.map(Bytes::from),
            value: value.map(Bytes::from),
            writer: None,
        }
    }

    /// Sets the timestamp, in milliseconds since the epoch.
    #[must_use]
    pub fn at_ms(mut self, timestamp: i64) -> Self {
        self.timestamp = timestamp;
        self
    }
}

/// A producer ID and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// Producer id.
    pub id: i64,
    /// Epoch.
    pub epoch: i16,
}

/// Bytes that are serialized as a string if they are text, and as hex otherwise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Written", into = "Written")]
pub struct Bytes(pub Vec<u8>);

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }
}

impl Bytes {
    /// Returns the bytes as text, for messages about test data.
    pub fn text(&self) -> String {
        match Written::from(self.clone()) {
            Written::Text(text) => text,
            Written::Hex { hex } => format!("0x{hex}"),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Written {
    Text(String),
    Hex {
        /// Two hex digits per byte.
        hex: String,
    },
}

impl From<Bytes> for Written {
    fn from(bytes: Bytes) -> Self {
        match String::from_utf8(bytes.0) {
            Ok(text) if !text.contains(char::is_control) => Self::Text(text),
            Ok(text) => Self::hex(text.as_bytes()),
            Err(error) => Self::hex(error.as_bytes()),
        }
    }
}

impl Written {
    fn hex(bytes: &[u8]) -> Self {
        let hex = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        Self::Hex { hex }
    }
}

impl From<Written> for Bytes {
    fn from(written: Written) -> Self {
        match written {
            Written::Text(text) => Self(text.into_bytes()),
            Written::Hex { hex } => {
                let digits: Vec<u8> = hex
                    .chars()
                    .filter_map(|c| c.to_digit(16).and_then(|d| u8::try_from(d).ok()))
                    .collect();
                let pairs = digits.chunks(2);
                Self(
                    pairs
                        .map(|pair| pair.iter().fold(0, |byte, digit| byte << 4 | digit))
                        .collect(),
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_binary_bytes_round_trip() {
        for bytes in [
            &b"k1"[..],
            b"",
            &[0, 0, 0, 7],
            &[0xff, 0x10],
            "sch\u{f6}n".as_bytes(),
            b"\n",
        ] {
            let line = serde_json::to_string(&Bytes::from(bytes)).unwrap();
            assert_eq!(serde_json::from_str::<Bytes>(&line).unwrap().0, bytes, "{line}");
        }
        assert_eq!(serde_json::to_string(&Bytes::from(&b"k1"[..])).unwrap(), "\"k1\"");
        assert_eq!(
            serde_json::to_string(&Bytes::from(&[0, 255][..])).unwrap(),
            "{\"hex\":\"00ff\"}"
        );
    }
}
