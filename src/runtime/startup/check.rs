//! Checks the cluster before any thread starts, so that a wrong setup makes `start` fail instead of hang.

use std::time::Duration;

use crate::{
    clock::Now,
    cluster::{Admin, ClusterError, ErrorClass},
    dsl::engine::Topology,
    error::{Error, ErrorKind, Result},
    runtime::shared::topology::external_names,
};

/// Checks that the brokers respond, the source topics exist, and joined topics are co-partitioned.
pub(crate) struct StartupCheck {
    topology: Topology,
    topics: Vec<String>,
    connect_timeout: Duration,
    missing_topic_timeout: Duration,
    began: Option<Duration>,
    pause: Duration,
    counts: Vec<(String, i32)>,
}

impl StartupCheck {
    pub(crate) fn new(topology: &Topology, connect_timeout: Duration, missing_topic_timeout: Duration) -> Result<Self> {
        let sources = topology.subtopologies().iter().flat_map(|s| &s.sources);
        let mut topics: Vec<String> = external_names(sources).collect();
        let globals = topology.global_stores().iter();
        topics.extend(globals.filter_map(|store| store.source_changelog.as_deref().map(str::to_owned)));
        topics.sort();
        topics.dedup();
        Ok(Self {
            topology: topology.clone(),
            topics,
            connect_timeout,
            missing_topic_timeout,
            began: None,
            pause: Duration::from_millis(50),
            counts: Vec::new(),
        })
    }

    /// Returns the partition counts of the source topics after a successful check.
    pub(crate) fn into_counts(self) -> Vec<(String, i32)> {
        self.counts
    }

    /// Returns `None` once the check has passed, or else the backoff before the next step.
    pub(crate) fn step(&mut self, admin: &mut dyn Admin, now: Now) -> Result<Option<Duration>> {
        let waited = now.elapsed.saturating_sub(*self.began.get_or_insert(now.elapsed));
        let left = self.connect_timeout.saturating_sub(waited);
        let limit = left.min(Duration::from_secs(5)).max(Duration::from_millis(100));
        match admin.partition_counts(&self.topics, limit) {
            Ok(counts) => {
                let absent = |topic: &&String| !counts.iter().any(|(n, _)| n == *topic);
                let missing: Vec<&str> = self.topics.iter().filter(absent).map(String::as_str).collect();
                if missing.is_empty() {
                    check_copartitioned(&self.topology, &counts)?;
                    self.counts = counts;
                    return Ok(None);
                }
                if waited >= self.missing_topic_timeout {
                    return Err(Error::new(
                        ErrorKind::MissingSourceTopic,
                        format!("source topics are missing: {}", missing.join(", ")),
                    ));
                }
            }
            Err(e) if matches!(e.class, ErrorClass::Retry | ErrorClass::Unknown) => {
                if waited >= self.connect_timeout {
                    return Err(brokers_unreachable_error(e));
                }
            }
            Err(e) => return Err(e.into()),
        }
        let pause = self.pause;
        self.pause = (pause * 2).min(Duration::from_millis(500));
        Ok(Some(pause))
    }
}

fn check_copartitioned(topology: &Topology, counts: &[(String, i32)]) -> Result<()> {
    for subtopology in topology.subtopologies() {
        for group in &subtopology.copartition_groups {
            let sources = group.iter().filter_map(|i| subtopology.sources.get(*i));
            let with_count = |name: String| counts.iter().find(|(n, _)| *n == name);
            let known: Vec<&(String, i32)> = external_names(sources).filter_map(with_count).collect();
            if known.windows(2).any(|w| matches!(w, [a, b] if a.1 != b.1)) {
                let list: Vec<String> = known.iter().map(|(n, c)| format!("{n} has {c}")).collect();
                return Err(Error::new(
                    ErrorKind::IncorrectlyPartitioned,
                    format!(
                        "topics that are joined differ in their number of partitions: {}",
                        list.join(", ")
                    ),
                ));
            }
        }
    }
    Ok(())
}

/// Returns the error for a pattern source, which streams groups do not support as of Kafka 4.4.
pub(crate) fn patterns_unsupported() -> Error {
    Error::new(
        ErrorKind::Topology,
        "a source reads topics by a pattern, which streams groups do not support: choose \
         group_protocol(GroupProtocol::Classic), or name the topics",
    )
}

fn brokers_unreachable_error(error: ClusterError) -> Error {
    Error::new(
        ErrorKind::BrokerUnavailable,
        format!("the brokers cannot be reached: {}", error.message),
    )
    .caused_by(error)
}
