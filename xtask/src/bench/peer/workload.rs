//! The workloads of `bench peer`, with their data and measurements.
use clap::ValueEnum;

use super::data::Data;

/// A workload and its data set, as named on the command line.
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

/// The quantity that a workload measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    /// Throughput over the second half of the records.
    Processing,
    /// State restoration.
    Restoring,
    /// A restart.
    Restarting,
    /// Per-record latency.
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

    /// Returns the data set with the requested size.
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
