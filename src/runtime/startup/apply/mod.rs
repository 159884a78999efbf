//! Performs the actions of a plan.
//!
//! Other instances may be starting too, so an action that could do harm first checks what it was planned on. After a
//! retriable failure, as after a crash, the next inspection finds what is left to do.

mod manifest;

use std::{collections::BTreeMap, slice::from_ref, sync::Arc, time::Duration};

use super::{
    history::WarmStart,
    plan::{Action, Plan},
    required_topics,
    session::{Offsets, Session, commit},
};
use crate::{
    cluster::{
        Admin, Cluster, ClusterError, GroupDescription, Isolation, OffsetToCommit,
        internal::codes::{THROTTLING_QUOTA_EXCEEDED, UNSUPPORTED_VERSION},
    },
    dsl::internal::manifest::Exposure,
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        connectors::ConnectorSetup,
        io::{
            manifests::UnrecordedManifest,
            retry::{AUTHORIZATION_ERRORS, AttemptResult, Failure, is_transient},
            start_metadata,
        },
        shared::topology::backup_group,
        topics::{self, Kind, Topic, rejects_settings},
    },
    task::MovePhase,
};

/// The state of the manifest topic after the actions.
pub(super) struct Recorded {
    /// The manifest that the instance must record once it has a task.
    pub(super) pending: Option<UnrecordedManifest>,
    /// The generation of the stored manifest, or zero.
    pub(super) generation: u64,
    pub(super) whole_since: BTreeMap<String, i64>,
    /// The harmful settings that the internal topics still have.
    pub(super) unrepaired: Vec<Exposure>,
}

pub(super) async fn apply(
    session: &mut Session<'_>,
    plan: &Plan,
    cluster: &Arc<dyn Cluster>,
    process_id: &str,
    connectors: &mut ConnectorSetup,
    warm_start: &mut WarmStart,
) -> AttemptResult<Recorded> {
    let (timer, group) = (session.timer, &session.config.application_id);
    let mut recorded = Recorded {
        pending: None,
        generation: plan.generation,
        whole_since: plan.whole_since.clone(),
        unrepaired: Vec::new(),
    };
    for action in &plan.actions {
        if let Some(sentence) = action.describe() {
            tracing::info!(group, "start-up will {sentence}");
        }
        match action {
            Action::CreateTopics(topics) => recorded.unrepaired.extend(create_topics(session, topics)?),
            Action::RepairTopics { found, .. } => recorded.unrepaired.extend(topics::repair(session.admin, found)?),
            Action::CreateConnectorTopics => {
                let created = timer.repeat(|now| connectors.create_topics(session.admin, now));
                created.await.map_err(Failure::Fatal)?;
            }
            Action::ConfigureGroup(settings) => configure_group(session, settings)?,
            Action::ConfigureTopic { topic, setting } => {
                match session
                    .admin
                    .set_topic_configs(topic, from_ref(setting), REQUEST_TIMEOUT)
                {
                    Err(error) if error.is_unknown_topic() || !is_transient(error.class) => {
                        tracing::warn!(topic, ?setting, %error, "could not change the settings of an internal topic; change them with kafka-configs");
                    }
                    outcome => outcome?,
                }
            }
            Action::RecreateGroup { found, .. } => delete_group(session, found)?,
            Action::RestoreOffsets => restore_offsets(session)?,
            Action::CommitStartOffset(topic) => commit_start_offset(session, topic)?,
            Action::CorrectOffsets { found, corrected } => {
                require(session.committed(group)? == *found, group)?;
                commit(session, group, corrected.values())?;
            }
            Action::RecordManifest {
                unrecorded,
                awaits_tasks: true,
            } => recorded.pending = Some((**unrecorded).clone()),
            Action::RecordManifest { unrecorded, .. } => {
                manifest::record(session, cluster, (plan, unrecorded), process_id, &mut recorded).await?
            }
            Action::RequestMove { topics, found } => request_move(session, topics, found)?,
            Action::RequestOutputTopics(topics) => request_output_topics(session.admin, topics),
            Action::RequireDeadLetterTopics(topics) => {
                required_topics::await_dead_letter_topics(session, topics).await?
            }
            Action::RequireSettings(topics) => required_topics::await_settings(session, topics).await?,
            Action::LoadHistory(topic) => warm_start.load(session, topic).await.map_err(Failure::Fatal)?,
        }
        // The simulator can crash the instance only at a pause.
        timer.pause(Duration::ZERO).await;
    }
    for exposure in &mut recorded.unrepaired {
        exposure.begins_ms = plan
            .found
            .iter()
            .find(|found| found.continues_as(exposure))
            .and_then(|found| found.begins_ms);
    }
    Ok(recorded)
}

/// Fails, so that start-up inspects again, unless what was read `is_unchanged`.
fn require(is_unchanged: bool, group: &str) -> AttemptResult {
    let message = format!("the group {group} changed while it was being inspected");
    match is_unchanged {
        true => Ok(()),
        false => Err(Error::new(ErrorKind::Retry, message).into()),
    }
}

/// For its own topics, the group tries again and reports most failures. But a broker that creates a topic makes no
/// concession to a policy, and does not know the replicas that start-up has chosen.
fn create_topics(session: &mut Session<'_>, topics: &[Topic]) -> AttemptResult<Vec<Exposure>> {
    let are_the_groups = (topics.iter()).all(|topic| matches!(topic.kind, Kind::Changelog | Kind::Repartition));
    let group_knows_replicas = session.config.group.is_classic() || session.config.default_replicas.is_none();
    let is_left_to_group = |error: &ClusterError| match error.code {
        THROTTLING_QUOTA_EXCEEDED => false,
        code => AUTHORIZATION_ERRORS.contains(&code) || (group_knows_replicas && !rejects_settings(error)),
    };
    match topics::create(session.admin, topics) {
        Err(error) if are_the_groups && is_left_to_group(&error) => {
            tracing::debug!(%error, "could not create the internal topics before joining the group");
            Ok(Vec::new())
        }
        created => Ok(created?),
    }
}

fn configure_group(session: &mut Session<'_>, configs: &[(String, String)]) -> AttemptResult {
    let group = &session.config.application_id;
    match session.groups.set_configs(group, configs, REQUEST_TIMEOUT) {
        Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) || error.code == UNSUPPORTED_VERSION => {
            tracing::warn!(group, ?configs, %error, "could not configure the group; ask the cluster administrator");
            Ok(())
        }
        Err(error) if !is_transient(error.class) => {
            let message = format!("the cluster rejected settings of the group {group}: {}", error.message);
            Err(Error::new(ErrorKind::Configuration, message).caused_by(error).into())
        }
        outcome => Ok(outcome?),
    }
}

fn delete_group(session: &mut Session<'_>, found: &GroupDescription) -> AttemptResult {
    let group = &session.config.application_id;
    require(
        session.groups.describe(group, REQUEST_TIMEOUT)?.as_ref() == Some(found),
        group,
    )?;
    let offsets = session.committed(group)?;
    commit(session, &backup_group(session.config), offsets.values())?;
    // Another instance may have recreated the group and resumed processing in the meantime.
    require(session.committed(group)? == offsets, group)?;
    require(
        session.groups.describe(group, REQUEST_TIMEOUT)?.as_ref() == Some(found),
        group,
    )?;
    Ok(session.groups.delete(group, REQUEST_TIMEOUT)?)
}

/// Commits the backed-up offsets that the group lacks, then deletes the backup.
fn restore_offsets(session: &mut Session<'_>) -> AttemptResult {
    let (group, backup) = (&session.config.application_id, backup_group(session.config));
    let (mut missing, present) = (session.backup_offsets()?, session.committed(group)?);
    missing.retain(|partition, _| !present.contains_key(partition));
    commit(session, group, missing.values())?;
    let present = session.committed(group)?;
    require(missing.keys().all(|partition| present.contains_key(partition)), group)?;
    Ok(session.groups.delete(&backup, REQUEST_TIMEOUT)?)
}

fn commit_start_offset(session: &mut Session<'_>, topic: &str) -> AttemptResult {
    let group = &session.config.application_id;
    let Some((partition, range)) = session
        .bounds(&[topic.to_owned()], Isolation::ReadUncommitted)?
        .pop_first()
    else {
        return Ok(());
    };
    if session.has_offsets()? {
        return Ok(());
    }
    let start = OffsetToCommit::new(partition, range.start, start_metadata());
    match commit(session, group, &[start]) {
        // The group has members, so another instance has already committed an offset.
        Err(Failure::Retriable(error)) if error.kind() == ErrorKind::Migrated && session.config.group.is_classic() => {
            Ok(())
        }
        committed => committed,
    }
}

fn request_move(session: &mut Session<'_>, topics: &[String], found: &Offsets) -> AttemptResult {
    let (group, bounds) = (
        &session.config.application_id,
        session.bounds(topics, Isolation::ReadUncommitted)?,
    );
    let current = session.committed(group)?;
    require(bounds.keys().all(|p| current.get(p) == found.get(p)), group)?;
    let requests = bounds.into_iter().map(|(partition, range)| {
        let (offset, metadata) = found
            .get(&partition)
            .map_or((range.start, ""), |o| (o.offset, &o.metadata));
        OffsetToCommit::new(partition, offset, MovePhase::request(metadata, range.end))
    });
    commit(session, group, &Vec::from_iter(requests))
}

/// Asks the brokers to create missing output topics. A failure is only logged, because the topic may never be written.
fn request_output_topics(admin: &mut dyn Admin, topics: &[String]) {
    if topics.is_empty() {
        return;
    }
    match admin.auto_create_topics(topics, REQUEST_TIMEOUT) {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => tracing::warn!(
            topics = missing.join(", "),
            "output topics are missing or not authorized; create them, or their first record stops the application"
        ),
        Err(error) => tracing::warn!(%error, "could not check that the output topics exist"),
    }
}
