//! Chooses the offsets at which a reset application starts, and finds the state that it could not rebuild from there.
use std::collections::BTreeMap;

use millstream::{
    cluster::OffsetToCommit,
    internal::{LogId, dsl::manifest::Manifest},
};

use crate::{
    admin::{Application, ClusterAdmin, REQUEST_TIMEOUT},
    escape::escape,
    failure::{Exit, Failure, Result},
    moment::Begin,
};

/// Returns the start position of each input topic. Fails if a `--from` or `--topic-from` would have no effect.
pub(super) fn positions(
    inputs: &[String],
    default: Begin,
    by_topic: &[(String, Begin)],
) -> Result<BTreeMap<String, Begin>> {
    let usage = |message: &str| Err(Failure::new(Exit::Usage, escape(message)));
    let mut positions = BTreeMap::new();
    for (topic, begin) in by_topic {
        if !inputs.contains(topic) {
            let known = inputs.join(", ");
            return usage(&format!(
                "--topic-from: {topic} is not an existing input topic; known inputs: [{known}]"
            ));
        }
        if positions.insert(topic.clone(), *begin).is_some() {
            return usage(&format!("--topic-from names {topic} more than once"));
        }
    }
    if inputs.is_empty() && default != Begin::Earliest {
        return usage(
            "--from cannot be applied: the group has no committed offsets, so its input topics are unknown. Name \
             each of them with --topic-from TOPIC=WHERE",
        );
    }
    for topic in inputs {
        positions.entry(topic.clone()).or_insert(default);
    }
    Ok(positions)
}

/// Returns the offset to commit for every partition, and the losses. An offset is needed even for `earliest`. Without
/// one, the application would apply its own offset reset policy, which may be `latest`.
pub(super) fn offsets(
    admin: &mut ClusterAdmin,
    application: &Application,
    positions: &BTreeMap<String, Begin>,
    manifest: Option<&Manifest>,
    deletes_changelogs: bool,
) -> Result<(Vec<OffsetToCommit>, Vec<String>)> {
    let (mut offsets, mut losses) = (Vec::new(), Vec::new());
    let stores = || manifest.iter().flat_map(|manifest| manifest.stores.values());
    // If the group has expired, only the manifest knows what the state was built from.
    let recorded = stores()
        .flat_map(|store| &store.sources)
        .map(|topic| (topic, &Begin::Earliest));
    for (topic, &begin) in BTreeMap::from_iter(recorded.chain(positions)) {
        let partitions = admin.topics.partitions(std::slice::from_ref(topic), REQUEST_TIMEOUT)?;
        if partitions.is_empty() {
            losses.extend(
                deletes_changelogs
                    .then(|| format!("{topic} has been deleted, so state derived from it cannot be rebuilt")),
            );
            continue;
        }
        let bounds = admin.offset_bounds(&partitions)?;
        let starts = match begin {
            Begin::Earliest => bounds.iter().map(|(first, _)| Some(*first)).collect(),
            Begin::Since(since_ms) => admin.topics.offsets_since(&partitions, since_ms, REQUEST_TIMEOUT)?,
            Begin::Latest => vec![None; partitions.len()],
        };
        let (mut skips, mut truncated) = (false, false);
        for ((partition, (first, end)), start) in partitions.into_iter().zip(bounds).zip(starts) {
            let offset = start.unwrap_or(end);
            skips |= offset > first;
            truncated |= first > 0;
            offsets.extend((positions.contains_key(topic)).then(|| OffsetToCommit::new(partition, offset, "")));
        }
        let feeds_state = match manifest {
            Some(_) => stores().any(|store| store.sources.is_empty() || store.sources.contains(topic)),
            // A table that is restored from its source topic has no changelog.
            None => deletes_changelogs || (skips && cleanup_policy(admin, topic).contains("compact")),
        };
        if feeds_state && skips {
            losses.push(format!(
                "state derived from {topic} would lack the records before the start position; --topic-from {topic}=earliest keeps them"
            ));
        } else if feeds_state && deletes_changelogs {
            let is_table = manifest.is_some_and(|manifest| manifest.table_sources.contains(topic));
            let policy = cleanup_policy(admin, topic);
            losses.extend(if is_recreated(admin, application, topic)? {
                Some(format!(
                    "{topic} has been created again, so state derived from its earlier records cannot be rebuilt"
                ))
            } else if truncated && policy != "compact" {
                Some(format!(
                    "the oldest records of {topic} have been deleted, so state derived from them cannot be rebuilt"
                ))
            } else if policy.contains("compact") && !is_table {
                Some(format!(
                    "{topic} is compacted, so state derived from it cannot be rebuilt, unless it is read as a table"
                ))
            } else {
                None
            });
        }
    }
    Ok((offsets, losses))
}

fn is_recreated(admin: &mut ClusterAdmin, application: &Application, topic: &str) -> Result<bool> {
    let current = admin.topics.topic_ids(&[topic.to_owned()], REQUEST_TIMEOUT)?.pop();
    let current = current.flatten().map(LogId::of);
    let mut committed = application
        .committed
        .values()
        .filter(|offset| *offset.partition.topic == *topic);
    Ok(committed.any(|offset| LogId::differ(LogId::of_committed(offset), current)))
}

/// Returns an empty text if the policy cannot be read, as without the ACL `DESCRIBE_CONFIGS`.
fn cleanup_policy(admin: &mut ClusterAdmin, topic: &str) -> String {
    let policies = admin
        .topics
        .topic_setting(&[topic.to_owned()], "cleanup.policy", REQUEST_TIMEOUT);
    policies.unwrap_or_default().pop().flatten().unwrap_or_default()
}
