//! Plans the group and its offsets for this version of the application.
//!
//! A streams group admits only members with the topology that it was created with. For another topology, the group is
//! deleted and recreated with the same committed offsets, but never while it has members. The offsets are first copied
//! to a *backup group*, where an instance finds them after a crash or a concurrent start. The backup group is deleted
//! only after the new group has all the offsets.
//!
//! Start-up also fails if there is no committed offset, but state or the manifest of an exact application, because the
//! input would be processed twice.

use super::{Action, CHANGES_DISABLED, Context, Plan, changed, format_list, review::Review, risks::holds_results};
use crate::{
    config::TopologyChanges,
    dsl::{
        engine::{OffsetReset, TopicRef},
        topology::Topology,
    },
    error::{Error, ErrorKind},
    membership::changes::{Changes, changes, forget_derived},
    runtime::{
        shared::topology::describe,
        startup::facts::{Known, Unknown},
    },
};

/// The topic configs that determine how long the changelogs of window, session and versioned stores keep records.
const RETENTION: [&str; 2] = ["retention.ms", "min.compaction.lag.ms"];

/// Returns the changes for which the streams group must be recreated.
pub(super) fn compare(cx: Context<'_>, plan: &mut Plan) -> Option<Changes> {
    let (config, group, found) = (cx.config, &cx.config.application_id, cx.facts.group.as_ref()?);
    let members = found.members;
    if config.group.is_classic() {
        let message = format!(
            "{members} threads of the application are members of the streams group {group}, or were killed less than a minute ago, and this \
             instance is set to classic groups: stop them all first, or start it with GroupProtocol::Streams"
        );
        plan.wait = (members > 0).then(|| (Error::new(ErrorKind::Configuration, message), config.startup_timeout));
        return None;
    }
    let mut old = found.topology.clone()?;
    if members == 0 {
        // After the input has grown, this version declares partition counts that the coordinator used to derive.
        // The coordinator rejects a declared count even if it equals the derived count, so treat that as a change.
        forget_derived(&mut old, &describe(cx.topology, config));
    }
    let changes = changes(&old, &plan.description)?;
    let list = format_list(changes.sentences.iter());
    let difference = format!("the topology differs from the one the group {group} was created with ({list})");
    if config.topology_changes == TopologyChanges::Never {
        plan.rejections
            .push(changed(format!("{difference}: {CHANGES_DISABLED}")));
    } else if members > 0 {
        let message = format!(
            "{difference}: {members} threads of the previous version are still members of the group, or were killed less \
             than a minute ago; stop them all, then start this version"
        );
        plan.wait = Some((changed(message), config.startup_timeout));
    }
    Some(changes)
}

pub(super) fn prepare(review: &Review<'_>, changes: Option<Changes>, plan: &mut Plan) -> Known {
    let Context { config, facts, .. } = review.cx;
    let settings = config.group.of_streams_group();
    if !config.group.is_classic() && !settings.is_empty() {
        plan.actions.push(Action::ConfigureGroup(settings));
    }
    if let Some((changes, found)) = changes.zip(facts.group.clone()) {
        for (topic, settings) in changes.settings {
            // Until a task has emitted the results that it holds, it may have to restore them from the changelog.
            let store = review
                .old
                .stores
                .values()
                .find(|store| store.changelog_topic() == Some(&topic));
            let holds_results = store.map_or(Ok(false), |store| holds_results(facts, store))?;
            for setting in settings {
                let is_repaired = (plan.found.iter()).any(|found| found.topic == topic && found.setting == setting.0);
                if !is_repaired && holds_results && RETENTION.contains(&&*setting.0) {
                    plan.warnings.push(format!(
                        "{topic} keeps its longer {}, because tasks may still need its rows; lower it to {} with \
                         kafka-configs after the deployment",
                        setting.0, setting.1
                    ));
                } else if !is_repaired {
                    let topic = topic.clone();
                    plan.actions.push(Action::ConfigureTopic { topic, setting });
                }
            }
        }
        let changes = format_list(changes.sentences.iter());
        plan.actions
            .extend([Action::RecreateGroup { found, changes }, Action::RestoreOffsets]);
    } else if facts.has_backup.ok_or(Unknown::HasBackup)? {
        // A deployment was interrupted. Even if the group exists, it may lack its offsets, because a member that lost
        // its session may have recreated it by rejoining.
        plan.actions.push(Action::RestoreOffsets);
    } else if config.group.is_classic() || facts.group.is_none() {
        check_offsets(review, plan)?;
    } else {
        plan.rejections.extend(repeated_output(review)?);
    }
    Ok(())
}

/// Distinguishes a first start from a group that was deleted. If there are offsets, each task checks its own.
fn check_offsets(review: &Review<'_>, plan: &mut Plan) -> Known {
    let Context {
        topology,
        config,
        facts,
        ..
    } = review.cx;
    let changelogs = Vec::from_iter(review.new.stores.values().filter_map(|store| store.changelog_topic()));
    let needs_offsets = !changelogs.is_empty() || topology.event_time().is_exact();
    if !needs_offsets || facts.has_offsets.ok_or(Unknown::HasOffsets)? {
        return Ok(());
    }
    facts.require_bounds(changelogs.iter().copied())?;
    let mut with_rows = Vec::new();
    for topic in changelogs {
        with_rows.extend(facts.has_records(Some(topic))?.then_some(&**topic));
    }
    if with_rows.is_empty() {
        plan.rejections.extend(repeated_output(review)?);
        plan.actions
            .extend(source_read_from_earliest(topology).map(Action::CommitStartOffset));
        return Ok(());
    }
    let message = format!(
        "there is state ({}), but no group {} and no committed offset: the group was deleted, or its offsets have \
         expired. Input that is already in the state would be processed a second time",
        with_rows.join(", "),
        config.application_id
    );
    plan.rejections.push(Error::new(ErrorKind::OffsetsLost, message));
    Ok(())
}

/// Returns an error if an exact application has outlived its offsets, and would read a source from its start by default.
///
/// The manifest is the evidence, because it is written only after a start offset, or by a member of the group.
fn repeated_output(review: &Review<'_>) -> Known<Option<Error>> {
    let Context { topology, facts, .. } = review.cx;
    let has_run = topology.event_time().is_exact() && review.has_manifest();
    if !has_run || facts.has_offsets.ok_or(Unknown::HasOffsets)? || facts.has_members()? {
        return Ok(None);
    }
    // Deleting the group and the internal topics is a reset.
    let internal = review.old.internal_topics();
    facts.require_bounds(internal.iter().copied())?;
    let mut is_reset = !internal.is_empty();
    for topic in internal {
        is_reset &= !facts.exists(topic)?;
    }
    let (parts, mut repeated) = (topology.subtopologies().iter(), Vec::new());
    for (source, _) in parts
        .flat_map(|s| s.sources.iter().zip(&s.resets))
        .filter(|(_, reset)| reset.is_none())
    {
        if let TopicRef::External(name) = source
            && facts.has_records(Some(&name.to_string()))?
        {
            repeated.push(name.to_string());
        }
    }
    let message = format!(
        "the application has run before, but its group {} has no committed offset: the offsets have expired, or the group \
         or its input was deleted. It would write the output for all records of {} again",
        review.cx.config.application_id,
        format_list(repeated.iter())
    );
    Ok((!is_reset && !repeated.is_empty()).then(|| {
        Error::new(ErrorKind::OffsetsLost, message).advised(
            "choose where to continue with kafka-consumer-groups --reset-offsets, or with Consumed::offset_reset on these \
             sources; or start over with `millstream reset`",
        )
    }))
}

fn source_read_from_earliest(topology: &Topology) -> Option<String> {
    topology.subtopologies().iter().find_map(|s| {
        let mut sources = s.sources.iter().zip(&s.resets);
        sources.find_map(|(source, reset)| match (source, reset) {
            (TopicRef::External(name), None | Some(OffsetReset::Earliest)) => Some(name.to_string()),
            _ => None,
        })
    })
}
