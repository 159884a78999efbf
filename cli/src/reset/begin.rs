//! Chooses the offsets at which a reset application starts, and warns of rows that tables would lose.
use std::collections::BTreeMap;

use millstream::cluster::OffsetToCommit;

use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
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

/// Returns the offset to commit for every partition, and warnings. An offset is needed even for `earliest`. Without
/// one, the application would apply its own offset reset policy, which may be `latest`.
pub(super) fn offsets(
    admin: &mut ClusterAdmin,
    positions: &BTreeMap<String, Begin>,
    deletes_changelogs: bool,
) -> Result<(Vec<OffsetToCommit>, Vec<String>)> {
    let (mut offsets, mut warnings) = (Vec::new(), Vec::new());
    for (topic, &begin) in positions {
        let partitions = admin.topics.partitions(std::slice::from_ref(topic), REQUEST_TIMEOUT)?;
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
            offsets.push(OffsetToCommit::new(partition, offset, ""));
        }
        if skips || truncated && deletes_changelogs {
            warnings.extend(warning(admin, topic, skips));
        }
    }
    Ok((offsets, warnings))
}

/// Returns a warning about state that the reset may lose. The cluster does not record which topics an application reads
/// as tables, so compaction is the only hint.
fn warning(admin: &mut ClusterAdmin, topic: &str, skips: bool) -> Option<String> {
    // Ignore errors, such as a missing DescribeConfigs ACL. The warning is then less specific.
    let policies = admin
        .topics
        .topic_setting(&[topic.to_owned()], "cleanup.policy", REQUEST_TIMEOUT);
    let policy = policies.unwrap_or_default().pop().flatten().unwrap_or_default();
    let loss = format!("loses the rows before the start position; --topic-from {topic}=earliest keeps them");
    match skips {
        true if policy.contains("compact") => Some(format!(
            "{topic} is compacted, so it probably feeds a table, which {loss}"
        )),
        true => Some(format!("if {topic} feeds a table, that table {loss}")),
        false if policy == "compact" => None,
        false => Some(format!(
            "the oldest records of {topic} have been deleted; state derived from them cannot be rebuilt"
        )),
    }
}
