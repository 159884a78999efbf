//! Checks the cluster before any thread starts, so that a wrong setup makes `start` fail instead of hang.

use std::time::Duration;

use crate::{
    cluster::Admin,
    config::{StreamsConfig, replicas},
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{AttemptResult, is_transient},
        shared::topology::external_names,
        startup::steps::Timer,
    },
};

/// Checks that the brokers respond, the source topics exist, and joined topics are co-partitioned. Returns the
/// partition counts of the source topics.
pub(crate) async fn check(
    timer: &Timer,
    admin: &mut dyn Admin,
    topology: &Topology,
    config: &StreamsConfig,
) -> Result<Vec<(String, i32)>> {
    let sources = topology.subtopologies().iter().flat_map(|s| &s.sources);
    let mut topics: Vec<String> = external_names(sources).collect();
    let globals = topology.global_stores().iter();
    topics.extend(globals.filter_map(|store| store.source_changelog.as_deref().map(str::to_owned)));
    topics.sort();
    topics.dedup();
    let (began, mut backoff) = (timer.now().elapsed, Duration::from_millis(50));
    loop {
        let waited = timer.now().elapsed.saturating_sub(began);
        let left = config.startup_timeout.saturating_sub(waited);
        match admin.partition_counts(&topics, left.clamp(Duration::from_millis(100), REQUEST_TIMEOUT)) {
            Ok(counts) => {
                let absent = |topic: &&String| !counts.iter().any(|(n, _)| n == *topic);
                let missing: Vec<&str> = topics.iter().filter(absent).map(String::as_str).collect();
                if missing.is_empty() {
                    return check_copartitioned(topology, &counts).map(|()| counts);
                }
                if waited >= config.missing_topic_timeout {
                    let message = format!("source topics are missing: {}", missing.join(", "));
                    return Err(Error::new(ErrorKind::MissingSourceTopic, message));
                }
            }
            Err(error) if !is_transient(error.class) => return Err(error.into()),
            Err(error) if left.is_zero() => {
                let message = format!("the brokers cannot be reached: {}", error.message);
                return Err(Error::new(ErrorKind::BrokerUnavailable, message).caused_by(error));
            }
            Err(_) => {}
        }
        timer.pause(backoff).await;
        backoff = (backoff * 2).min(Duration::from_millis(500));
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

/// Returns the replicas of new internal topics if `replication_factor` is not set, or `None` for the brokers' default.
pub(crate) fn default_replicas(admin: &mut dyn Admin, sources: &[String]) -> AttemptResult<Option<i16>> {
    Ok(replicas::default_replicas(
        &admin.replication(sources, REQUEST_TIMEOUT)?,
    ))
}
