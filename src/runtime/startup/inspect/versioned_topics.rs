//! Checks that the topics of versioned global tables keep every version, with the broker's time.

use crate::{
    cluster::{self, Admin, Isolation},
    dsl::engine::Topology,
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
            .versioned_global_topics()
            .iter()
            .map(|(topic, _)| topic.to_string()),
    );
    let mut found = Vec::new();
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
    if topology.refuses_missing_history() || !is_exact {
        found.extend(deleted_versions(admin, &topics).or_else(|error| if is_exact { Err(error) } else { Ok(None) })?);
    }
    Ok(found)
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
