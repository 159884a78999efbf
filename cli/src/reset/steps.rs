//! Applies a reset in an order that is safe to interrupt.
//!
//! Local state is deleted first, because it can be restored from the changelogs. The application's group lists the
//! affected topics, so before it is deleted, the topic names are saved as dummy offsets of a temporary *progress
//! group*. If the reset is interrupted, running the command again finds the topics there.
//!
//! Between the deletion of the application's group and the deletion of the changelogs, the application fails to start,
//! because state without committed offsets would count records twice. Finally, the new start offsets are committed and
//! the progress group is deleted.
use std::{thread, time::Duration};

use millstream::{
    cluster::{ClusterError, ErrorClass, OffsetToCommit, TopicPartition},
    internal::cluster::codes::THROTTLING_QUOTA_EXCEEDED,
    state::{self, StateError},
};

use super::{
    ownership::INPUT,
    plan::{Plan, backup_group, progress_group, require_no_members},
};
use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    failure::{Exit, Failure, Result},
};

/// How long to wait for deleted topics, which can stay in the metadata for a while.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

type Step = fn(&mut ClusterAdmin, &Plan<'_>) -> Result;

const STEPS: [(&str, Step); 8] = [
    ("delete the local state", delete_state),
    ("record the affected topics", record_topics),
    (
        "delete the offset backup of an interrupted deployment",
        |admin, plan| delete_group(admin, &backup_group(&plan.application)),
    ),
    ("delete the group with its committed offsets", |admin, plan| {
        delete_group(admin, &plan.application)
    }),
    ("delete the repartition topics", |admin, plan| {
        plan.kept_positions
            .delete_history_positions(plan.cluster, &plan.application)?;
        delete_topics(admin, &plan.repartition)
    }),
    ("delete the changelogs", |admin, plan| {
        delete_topics(admin, &plan.changelogs)
    }),
    ("commit the start offsets", commit),
    ("delete the record of the affected topics", |admin, plan| {
        delete_group(admin, &progress_group(&plan.application))
    }),
];

/// Runs all steps and reports each completed one. An error names the step that failed.
pub(super) fn apply(
    admin: &mut ClusterAdmin,
    plan: &Plan<'_>,
    done: &mut dyn FnMut(&'static str),
) -> std::result::Result<(), (&'static str, Failure)> {
    for (name, step) in STEPS {
        step(admin, plan).map_err(|failure| (name, failure))?;
        done(name);
    }
    Ok(())
}

fn delete_state(admin: &mut ClusterAdmin, plan: &Plan<'_>) -> Result {
    // Check again, because members may have joined while the prompt was waiting.
    require_no_members(&plan.application, &admin.application(&plan.application)?)?;
    let Some((dir, _)) = &plan.state else { return Ok(()) };
    state::clean_up(dir, &plan.application).map_err(|error| match error {
        StateError::Locked { .. } => Failure::new(Exit::Refused, format!("{error}; stop the instance that uses it")),
        _ => Failure::new(Exit::Failed, error.to_string()),
    })
}

fn record_topics(admin: &mut ClusterAdmin, plan: &Plan<'_>) -> Result {
    let inputs = plan.begin.iter().map(|o| (&*o.partition.topic, INPUT));
    let own = (plan.repartition.iter().chain(&plan.changelogs)).map(|topic| (topic.as_str(), ""));
    let mut topics: Vec<(&str, &str)> = inputs.chain(own).collect();
    topics.dedup();
    let offset = |(topic, role): (&str, &str)| OffsetToCommit::new(TopicPartition::new(topic, 0), 0, role);
    let offsets: Vec<OffsetToCommit> = topics.into_iter().map(offset).collect();
    commit_to(admin, &progress_group(&plan.application), &offsets)
}

fn commit(admin: &mut ClusterAdmin, plan: &Plan<'_>) -> Result {
    commit_to(admin, &plan.application, &plan.begin)
}

fn commit_to(admin: &mut ClusterAdmin, group: &str, offsets: &[OffsetToCommit]) -> Result {
    if offsets.is_empty() {
        return Ok(());
    }
    admin
        .groups
        .commit(group, offsets, REQUEST_TIMEOUT)
        .map_err(group_failure)
}

fn delete_group(admin: &mut ClusterAdmin, group: &str) -> Result {
    admin.groups.delete(group, REQUEST_TIMEOUT).map_err(group_failure)
}

fn group_failure(error: ClusterError) -> Failure {
    match error.class {
        ErrorClass::Migrated => {
            let message = format!("an instance was started meanwhile: stop it ({})", error.message);
            Failure::new(Exit::Refused, message)
        }
        _ => error.into(),
    }
}

fn delete_topics(admin: &mut ClusterAdmin, topics: &[String]) -> Result {
    if topics.is_empty() {
        return Ok(());
    }
    let start = admin.throttling.stopwatch();
    loop {
        let remaining = admin.topics.partition_counts(topics, REQUEST_TIMEOUT)?;
        // Delete only the requested topics, whatever the response contains.
        let remaining = remaining
            .into_iter()
            .map(|(topic, _)| topic)
            .filter(|topic| topics.contains(topic));
        let remaining: Vec<String> = remaining.collect();
        if remaining.is_empty() {
            return Ok(());
        }
        if start.elapsed() > DELETION_TIMEOUT {
            let message = format!(
                "deleted topics are still listed after {DELETION_TIMEOUT:?}: {}",
                remaining.join(", ")
            );
            return Err(Failure::new(Exit::Unreachable, message));
        }
        match admin.topics.delete_topics(&remaining, DELETION_TIMEOUT) {
            // Already deleted, but not every broker has the new metadata.
            Err(error) if error.is_unknown_topic() => {}
            Err(error) if error.code == THROTTLING_QUOTA_EXCEEDED => {}
            deleted => deleted?,
        }
        thread::sleep(RETRY_BACKOFF);
    }
}
