//! Finds the range in which both versions must have each result.
use std::{
    thread,
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use millstream::{
    cluster::{Cluster, Isolation, OffsetToCommit},
    internal::{
        dsl::manifest::{self, Manifest},
        versions::{Program, Service, VersionMarks, next_due_time, processed_below, stamp_time},
    },
};

use super::refused;
use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    dead_letters::scan::OffsetRanges,
    failure::Result,
    moment::now_ms,
};

/// Returns the ranges of those topics that exist. They include open transactions, whose offsets may be visible already.
pub(super) fn written(admin: &mut ClusterAdmin, topics: &[String]) -> Result<OffsetRanges> {
    let partitions = admin.topics.partitions(topics, REQUEST_TIMEOUT)?;
    if partitions.is_empty() {
        return Ok(OffsetRanges(Vec::new()));
    }
    let bounds = admin
        .topics
        .offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
    Ok(OffsetRanges(partitions.into_iter().zip(bounds).collect()))
}

/// Returns the time before which a version has no results, because it lacked the input or had it as a history.
pub(super) fn computed_since(
    cluster: &dyn Cluster,
    admin: &mut ClusterAdmin,
    service: &Service,
    id: &str,
) -> Result<i64> {
    let losses = service.versions[id]
        .origins
        .values()
        .filter_map(|origin| origin.lost_before);
    let mut since = losses.fold(0, i64::max);
    written(admin, &[manifest::topic(id)])?.read_raw(cluster, &ProgressBar::hidden(), &mut |_, record| {
        let manifest = Manifest::decode(record.value.unwrap_or_default());
        let manifest = manifest.map_err(|why| refused(&format!("the manifest of {id} cannot be read: {why}")))?;
        since = manifest.history.into_values().fold(since, i64::max);
        Ok(())
    })?;
    Ok(since)
}

/// Returns a time from which the output is that of the live version.
pub(super) fn live_since(service: &Service) -> i64 {
    let live = &service.versions[&service.live];
    // The first generation registers the first version.
    if live.role_since <= 1 {
        return 0;
    }
    let switch = service.outcome.as_ref().filter(|outcome| outcome.rejection.is_none());
    live.role_since_ms.max(switch.map_or(0, |outcome| outcome.clock + 1))
}

/// Waits until both versions have committed all results of the input and the time that either has reached now.
pub(super) fn await_both(cluster: &dyn Cluster, service: &Service, ids: [&str; 2], timeout: Duration) -> Result {
    let (mut admin, began) = (ClusterAdmin::open(cluster)?, Instant::now());
    let mut reached = admin.committed(ids[0])?;
    reached.extend(admin.committed(ids[1])?);
    let clocks = reached.iter().map(|o| VersionMarks::of_offset(&o.metadata).clock_ms);
    let clock = clocks.fold(0, i64::max).min(now_ms());
    reached.retain(|o| VersionMarks::of_offset(&o.metadata).has_position());
    for id in ids {
        let program = &service.versions[id].program;
        while let Some(topic) = unfinished_input(cluster, &mut admin, (id, program), &reached, clock)? {
            if began.elapsed() >= timeout {
                return Err(refused(&format!(
                    "{id} lags in {topic}; let it run and catch up, or raise --timeout"
                )));
            }
            thread::sleep(Duration::from_millis(200));
        }
    }
    Ok(())
}

/// Returns an input topic whose tasks have work left below the source offsets in `reached`, or up to `clock`.
fn unfinished_input(
    cluster: &dyn Cluster,
    admin: &mut ClusterAdmin,
    (id, program): (&str, &Program),
    reached: &[OffsetToCommit],
    clock: i64,
) -> Result<Option<String>> {
    let committed = admin.application(id)?.committed;
    let mut targets = reached
        .iter()
        .filter(|target| program.sources.contains(&*target.partition.topic));
    let unread = targets.find(|target| {
        let own = committed.get(&target.partition);
        own.is_none_or(|own| own.offset < target.offset || !VersionMarks::of_offset(&own.metadata).has_position())
    });
    let due = committed.values().find(|own| {
        let topic = own.partition.topic.to_string();
        let is_held = (1..=clock).contains(&VersionMarks::of_offset(&own.metadata).unwritten_ms);
        let is_read = program.sources.contains(&topic) || program.repartition_topics.contains(&topic);
        is_read && (is_held || next_due_time(&own.metadata).is_some_and(|due| due <= clock))
    });
    let mut unfinished = unread.or(due).map(|o| o.partition.topic.to_string());
    if unfinished.is_some() || program.repartition_topics.is_empty() {
        return Ok(unfinished);
    }
    let mut ranges = written(admin, &program.repartition_topics)?;
    for (partition, (first, _)) in &mut ranges.0 {
        *first = (*first).max(
            committed
                .get(&*partition)
                .map_or(0, |o| processed_below(o.offset, &o.metadata)),
        );
    }
    ranges.read_raw(cluster, &ProgressBar::hidden(), &mut |partition, record| {
        if unfinished.is_none() && stamp_time(record.value).is_some_and(|time| time <= clock) {
            unfinished = Some(partition.topic.to_string());
        }
        Ok(())
    })?;
    Ok(unfinished)
}
