//! What `bench peer` runs: the data of each workload, and what is measured on it.
use clap::ValueEnum;

use super::data::Data;

/// A workload and its data, as the command line calls them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Filter and map, no state.
    Relay,
    /// A count per key, 10,000 keys.
    Count,
    /// The same with 100,000 keys.
    #[value(name = "count-100k")]
    Count100k,
    /// The same with five million keys.
    #[value(name = "count-5m")]
    Count5m,
    /// A count per key and ten seconds.
    WindowedCount,
    /// A stream-table join.
    StreamTableJoin,
    /// A stream-stream join with a five-second window.
    StreamStreamJoin,
    /// Restoration of a count from its changelog.
    Restore,
    /// A count is killed in the middle and started again.
    Restart,
    /// End-to-end latency, from a record's scheduled send time until its result is read.
    Latency,
}

/// What is read off a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    /// The second half of the records.
    Processing,
    /// State that is read back.
    Restoring,
    /// A second start.
    Restarting,
    /// Times of single records.
    Latency,
}

impl Workload {
    pub(crate) fn measure(self) -> Measure {
        match self {
            Self::Restore => Measure::Restoring,
            Self::Restart => Measure::Restarting,
            Self::Latency => Measure::Latency,
            _ => Measure::Processing,
        }
    }

    /// Its data, as large as asked for.
    pub(crate) fn data(self, records: Option<u64>, keys: Option<u64>, partitions: u32) -> Data {
        const MILLION: u64 = 1_000_000;
        let (topology, usual_records, usual_keys) = match self {
            Self::Relay => ("relay", 4 * MILLION, 10_000),
            Self::Count => ("count", 4 * MILLION, 10_000),
            Self::Count100k => ("count", 4 * MILLION, 100_000),
            Self::Count5m => ("count", 8 * MILLION, 5 * MILLION),
            Self::WindowedCount => ("windowed-count", 4 * MILLION, 10_000),
            Self::StreamTableJoin => ("stream-table-join", 4 * MILLION, 100_000),
            Self::StreamStreamJoin => ("stream-stream-join", 3 * MILLION, 50_000),
            Self::Restore => ("count", 4 * MILLION, 2 * MILLION),
            Self::Restart => ("count", 4 * MILLION, 100_000),
            Self::Latency => ("latency", 0, 10_000),
        };
        Data {
            name: super::name(self),
            topology,
            records: if self == Self::Latency {
                0
            } else {
                records.unwrap_or(usual_records)
            },
            keys: keys.unwrap_or(usual_keys),
            partitions,
        }
    }
}
