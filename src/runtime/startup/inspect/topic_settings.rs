//! Checks that requests and the versions of global tables have the broker's time, and that retention deletes
//! no version and no record that waits to be sorted.

use std::{sync::Arc, time::Duration};

use crate::{
    clock::millis,
    cluster::{self, Admin, Isolation},
    dsl::{internal::repeats, topology::Topology},
    runtime::REQUEST_TIMEOUT,
};

/// Topic configs: the name, the required value, and the effect of any other value.
const REQUIRED_TOPIC_CONFIGS: [(&str, &str, &str); 4] = [
    ("cleanup.policy", "delete", "compaction removes earlier versions"),
    ("retention.ms", "-1", "versions are deleted, including the one in force"),
    (
        "retention.bytes",
        "-1",
        "versions are deleted, including the one in force",
    ),
    (
        "message.timestamp.type",
        "LogAppendTime",
        "a delayed version can take effect in the past",
    ),
];

/// Describes the unsuitable topic configs, and the versions that are already lost. Only an exact topology fails if the request does.
pub(super) fn unsuitable_settings(admin: &mut dyn Admin, topology: &Topology) -> cluster::Result<Vec<String>> {
    let topics = Vec::from_iter(
        topology
            .plan()
            .versioned_global_topics()
            .iter()
            .map(|(topic, _)| topic.to_string()),
    );
    let mut found = without_arrival_times(admin, topology)?;
    found.extend(with_short_retention(admin, topology));
    if topics.is_empty() {
        return Ok(found);
    }
    for (setting, wanted, effect) in REQUIRED_TOPIC_CONFIGS {
        let values = match admin.topic_setting(&topics, setting, REQUEST_TIMEOUT) {
            Err(_) if !topology.event_time().is_exact() => break,
            values => values?,
        };
        for (topic, value) in topics.iter().zip(values) {
            if let Some(value) = value.filter(|value| value != wanted) {
                found.push(format!(
                    "{topic}: the topic of a versioned global table has {setting}={value}, so {effect}; set {setting}={wanted}"
                ));
            }
        }
    }
    let is_exact = topology.event_time().is_exact();
    if topology.plan().refuses_missing_history() || !is_exact {
        found.extend(deleted_versions(admin, &topics).or_else(|error| if is_exact { Err(error) } else { Ok(None) })?);
    }
    Ok(found)
}

/// Returns the brokers' limit for the metadata of an offset, or `usize::MAX`. The application needs no ACL for this
/// check, because its first commit reports the same.
pub(super) fn metadata_limit(admin: &mut dyn Admin) -> usize {
    let limit = admin.broker_setting("offset.metadata.max.bytes", REQUEST_TIMEOUT);
    (limit.ok().flatten().and_then(|limit| limit.parse().ok())).unwrap_or(usize::MAX)
}

/// A record can wait for the bound in event time, and then as long again for its partition to be idle. The other sources
/// wait with it. They only get a warning, because they may never meet the sorted one.
fn with_short_retention(admin: &mut dyn Admin, topology: &Topology) -> Vec<String> {
    let mut check = |topic: &Arc<str>, bound: &Duration| {
        // A missing topic has its own error, and the application needs no ACL for this check.
        let mut setting = |name| {
            admin
                .topic_setting(&[topic.to_string()], name, REQUEST_TIMEOUT)
                .ok()?
                .pop()?
        };
        let (needed_ms, policy) = (millis(*bound).saturating_mul(2), setting("cleanup.policy"));
        let mut below_needed = |name| setting(name)?.parse().ok().filter(|ms| (0..needed_ms).contains(ms));
        // This is no error, because compaction never touches the newest segment, where waiting records usually are.
        if policy.as_ref().is_some_and(|policy| policy.contains("compact"))
            && below_needed("min.compaction.lag.ms").is_some()
        {
            let message = format!(
                "{topic}: compaction can remove a row that waits for sort_within({bound:?}), which a restart then misses; set \
                 min.compaction.lag.ms to at least {needed_ms}"
            );
            repeats::warn(&message, "at start-up".to_owned());
        }
        let retention_ms: i64 = below_needed("retention.ms")?;
        let expires = policy.is_none_or(|policy| policy.contains("delete"));
        expires.then(|| {
            format!(
                "{topic}: with retention.ms={retention_ms}, records can be deleted while they wait for sort_within({bound:?}); \
                 set retention.ms to at least {needed_ms}, or shorten the bound"
            )
        })
    };
    let plan = topology.plan().order_plan();
    let problems = Vec::from_iter(plan.sort_bounds.iter().filter_map(|(topic, bound)| check(topic, bound)));
    if let Some(longest) = plan.sort_bounds.values().max() {
        let others = (plan.sources.iter())
            .filter(|topic| plan.lane_of(topic).is_some() && plan.sort_bound(topic) < Some(*longest));
        for problem in others.filter_map(|topic| check(topic.name(), longest)) {
            repeats::warn(&problem, "at start-up".to_owned());
        }
    }
    problems
}

fn deleted_versions(admin: &mut dyn Admin, topics: &[String]) -> cluster::Result<Option<String>> {
    let partitions = admin.partitions(topics, REQUEST_TIMEOUT)?;
    let bounds = admin.offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
    let shortened = partitions.iter().zip(bounds).find(|(_, (first, _))| *first > 0);
    Ok(shortened.map(|(at, (first, _))| {
        format!(
            "{}: the versions before offset {first} of partition {} have been deleted, and one may still be in force; write \
             those in force again, and confirm that with builder.accept(Risk::MissingHistory) in an exact topology",
            at.topic, at.partition
        )
    }))
}

fn without_arrival_times(admin: &mut dyn Admin, topology: &Topology) -> cluster::Result<Vec<String>> {
    let topics = Vec::from_iter(
        topology
            .plan()
            .broker_time_topics()
            .iter()
            .map(|topic| topic.to_string()),
    );
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    // A missing topic has its own error.
    let topics = Vec::from_iter(
        admin
            .partition_counts(&topics, REQUEST_TIMEOUT)?
            .into_iter()
            .map(|(topic, _)| topic),
    );
    let types = admin.topic_setting(&topics, "message.timestamp.type", REQUEST_TIMEOUT)?;
    let unsuitable = topics
        .iter()
        .zip(types)
        .filter(|(_, kind)| kind.as_deref() != Some("LogAppendTime"));
    let describe = |(topic, kind): (&String, Option<String>)| {
        let acl = kind.map_or(
            ", and grant DESCRIBE_CONFIGS on it, unless the cluster lacks that request",
            |_| "",
        );
        format!(
            "{topic}: a topic of requests needs the broker's timestamps, or one caller's clock affects the others; create it \
             with `create_request_topics`, or run `kafka-configs.sh --bootstrap-server HOST:PORT --alter --topic {topic} \
             --add-config message.timestamp.type=LogAppendTime`{acl}; to run it as it is, add \
             `builder.accept(Risk::CallerClock);`"
        )
    };
    Ok(unsuitable.map(describe).collect())
}
