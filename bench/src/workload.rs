//! The workloads' topologies, on the same topics as the Java peer.
use std::time::Duration;

use millstream::prelude::*;

use crate::transform::{passes, triple};

/// A benchmark workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Filter and map, no state.
    Relay,
    /// Count per key.
    Count,
    /// Count per key and ten seconds.
    WindowedCount,
    /// Joins each record with the table row of its key.
    StreamTableJoin,
    /// Pairs of two streams within five seconds.
    StreamStreamJoin,
    /// Forwards each record unchanged.
    Latency,
}

/// A workload and the prefix of its topics.
#[derive(Clone, Debug)]
pub struct DataSet {
    workload: Workload,
    name: String,
}

impl Workload {
    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::Count => "count",
            Self::WindowedCount => "windowed-count",
            Self::StreamTableJoin => "stream-table-join",
            Self::StreamStreamJoin => "stream-stream-join",
            Self::Latency => "latency",
        }
    }
}

impl DataSet {
    /// Uses `name` as the topic prefix, or by default the workload's name.
    pub fn new(workload: Workload, name: Option<&str>) -> Self {
        Self {
            workload,
            name: name.unwrap_or(workload.name()).to_owned(),
        }
    }

    /// Returns the topic prefix.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn topic(&self, role: &str) -> String {
        format!("{}-{role}", self.name)
    }

    /// Returns the input topics, which the peer has filled.
    pub fn inputs(&self) -> Vec<String> {
        let roles: &[&str] = match self.workload {
            Workload::StreamTableJoin => &["in", "table"],
            Workload::StreamStreamJoin => &["left", "right"],
            _ => &["in"],
        };
        roles.iter().map(|role| self.topic(role)).collect()
    }

    /// The same as the peer's `Topologies.java`, with defaults everywhere.
    pub fn topology(&self) -> Result<Topology, BuildError> {
        let builder = StreamsBuilder::new();
        let stream = |role| builder.stream::<String, String>(self.topic(role).as_str());
        let output = self.topic("out");
        match self.workload {
            Workload::Relay => stream("in")
                .filter(|_, v| passes(v))
                .map_values(|v| triple(v))
                .to(output.as_str()),
            Workload::Count => {
                let counts = stream("in").group_by_key().count_with(Materialized::named("counts"));
                counts.to_stream().to(output.as_str());
            }
            Workload::WindowedCount => {
                let windows = TimeWindows::of(Duration::from_secs(10)).grace(Duration::from_secs(1));
                let counts = stream("in")
                    .group_by_key()
                    .windowed_by(windows)
                    .count_with(Materialized::named("counts"));
                counts.to_stream().to(output.as_str());
            }
            Workload::StreamTableJoin => {
                let rows =
                    builder.table_with::<String, String>(self.topic("table").as_str(), Materialized::named("rows"));
                stream("in").join(&rows, |l, r| pair(l, r)).to(output.as_str());
            }
            Workload::StreamStreamJoin => {
                let within = JoinWindows::of(Duration::from_secs(5)).grace(Duration::from_secs(1));
                let joined = stream("left").join_stream(&stream("right"), |l, r| pair(l, r), within);
                joined.to(output.as_str());
            }
            Workload::Latency => stream("in").map_values(Clone::clone).to(output.as_str()),
        }
        builder.build()
    }
}

/// Joins two values.
fn pair(left: &str, right: &str) -> String {
    [left, "|", right].concat()
}
