//! The externally visible events of a simulation.

use std::sync::Arc;

use super::report::SeenRecord;

/// An observation and its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Milliseconds of simulated time since the beginning.
    pub at_ms: u64,
    /// The observation.
    pub what: Observation,
}

/// An event or final state observed in a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// An input record was acknowledged. Its offset is not tracked and is -1.
    Produced(SeenRecord),
    /// A `read_committed` consumer saw a record, possibly during faults. Covers only topics created with
    /// [`Simulator::topic`](super::Simulator::topic).
    Seen(SeenRecord),
    /// The application has committed an offset.
    Committed {
        /// Topic.
        topic: Arc<str>,
        /// Partition.
        partition: i32,
        /// Offset of the next record.
        offset: i64,
    },
    /// A fault affected one instance or all of them.
    Fault {
        /// Number of the instance, from 0.
        instance: Option<usize>,
        /// The kind of fault.
        what: &'static str,
    },
    /// All faults are over.
    Cleared,
    /// Nothing is left to process, and all instances are running.
    Recovered,
    /// A `read_committed` consumer found this record at the end of the run.
    Found {
        /// The record.
        record: SeenRecord,
        /// Producer ID and epoch it was written with.
        writer: (i64, i16),
    },
    /// The state of a partition at the end of the run.
    AtRest {
        /// Topic.
        topic: Arc<str>,
        /// Partition.
        partition: i32,
        /// The log end offset.
        end: i64,
        /// The last stable offset.
        stable: i64,
        /// The application's committed offset, if it reads the topic.
        committed: Option<i64>,
        /// The number of visible records after `committed`. It can be 0 although `committed` is below `end`, because a
        /// transaction that times out after the last instance has stopped still advances the log end.
        left: u64,
    },
    /// A row of a key-value store on the disk of an instance.
    Row {
        /// Number of the instance, from 0.
        instance: usize,
        /// Store.
        store: Arc<str>,
        /// Partition of its task.
        partition: i32,
        /// Key.
        key: Vec<u8>,
        /// Value, without the time of a timestamped store.
        value: Vec<u8>,
    },
    /// The checkpointed changelog offset (next to read) of a store on an instance's disk.
    Mark {
        /// Number of the instance, from 0.
        instance: usize,
        /// Store.
        store: Arc<str>,
        /// Partition of its task.
        partition: i32,
        /// The offset.
        offset: i64,
        /// The end of the changelog.
        end: i64,
    },
    /// A record of the changelog of a key-value store.
    Change {
        /// Store.
        store: Arc<str>,
        /// The record.
        record: SeenRecord,
        /// The writer's producer ID.
        writer: i64,
    },
}
