//! Prepares the group for this version of the application, and recreates it if necessary.
//!
//! A streams group admits only members with the topology that it was created with. For another topology, the group is
//! deleted and recreated with the same committed offsets, but never while it has members. The offsets are first copied
//! to a *backup group*, where an instance finds them after a crash or a concurrent start. The backup group is deleted
//! only after the new group has all the offsets.
//!
//! Start-up also fails if there is state but no committed offset, because the input would be processed twice.

use super::{Deployment, Stage, retention};
use crate::{
    cluster::{
        ErrorClass, OffsetToCommit,
        codes::{UNSTABLE_OFFSET_COMMIT, UNSUPPORTED_VERSION},
    },
    error::{Error, ErrorKind},
    membership::changes::Changes,
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            cluster_admin::{ClusterAdmin, backup_group},
            retry::{AUTHORIZATION_ERRORS, AttemptResult, Failure},
        },
    },
};

impl Deployment {
    pub(super) fn prepare_group(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        if self.config.group.is_classic() {
            self.handle_missing_group(admin)?;
            if let Stage::PrepareGroup(Some(record)) = &self.stage {
                retention::extend(admin.topics, &self.description, &record.changed_changelogs);
            }
            return Ok(());
        }
        self.configure(admin)?;
        let Some(found) = admin.groups.describe(&self.config.application_id, REQUEST_TIMEOUT)? else {
            return self.handle_missing_group(admin);
        };
        let is_reviewed = self.group.as_ref() == Some(&found) && found.members == 0;
        match self.changes_since(found) {
            Some(changes) if is_reviewed => self.recreate_group(admin, &changes),
            Some(_) => {
                self.stage = Stage::Inspect;
                Err(self.concurrent_change())
            }
            // A backup exists, so a deployment was interrupted. A member that lost its session may have recreated the
            // group by rejoining. In that case only the backup has the offsets.
            None if !admin.backup_offsets(&self.config.application_id)?.is_empty() => self.restore_backup(admin),
            None => Ok(()),
        }
    }

    /// Sets the group configs on the brokers. If that is not authorized or not supported, the existing configs stay.
    fn configure(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let configs = self.config.group.of_streams_group();
        if std::mem::replace(&mut self.configured, true) || configs.is_empty() {
            return Ok(());
        }
        let group = &self.config.application_id;
        match admin.groups.set_configs(group, &configs, REQUEST_TIMEOUT) {
            Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) || error.code == UNSUPPORTED_VERSION => {
                tracing::warn!(group, ?configs, %error, "could not configure the group; ask the cluster administrator");
                Ok(())
            }
            Err(error) if matches!(error.class, ErrorClass::Retry | ErrorClass::Unknown) => {
                self.configured = false;
                Err(error.into())
            }
            Err(error) => {
                let message = format!("the cluster rejected settings of the group {group}: {}", error.message);
                Err(Failure::Fatal(
                    Error::new(ErrorKind::Configuration, message).caused_by(error),
                ))
            }
            Ok(()) => Ok(()),
        }
    }

    fn recreate_group(&self, admin: &mut ClusterAdmin<'_>, changes: &Changes) -> AttemptResult {
        let group = &self.config.application_id;
        tracing::info!(
            group,
            changes = changes.sentences.join("; "),
            "recreating the group for this topology"
        );
        for (topic, settings) in &changes.settings {
            // The coordinator applies topic configs only when it creates a topic, so existing topics are altered here.
            if let Err(error) = admin.topics.set_topic_configs(topic, settings, REQUEST_TIMEOUT) {
                tracing::warn!(topic, ?settings, %error, "could not change the settings of an internal topic; change them with kafka-configs");
            }
        }
        let offsets = admin.committed(group)?;
        admin.commit(&backup_group(group), &offsets)?;
        // Another instance may have recreated the group and resumed processing in the meantime.
        let current_offsets = admin.committed(group)?;
        let current_group = admin.groups.describe(group, REQUEST_TIMEOUT)?;
        let still_differs = current_group.is_some_and(|group| self.changes_since(group).is_some());
        if current_offsets != offsets || !still_differs {
            return Err(self.concurrent_change());
        }
        admin.groups.delete(group, REQUEST_TIMEOUT)?;
        self.restore_backup(admin)
    }

    /// Commits the backed-up offsets that the group lacks, then deletes the backup.
    fn restore_backup(&self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let group = &self.config.application_id;
        let backup = admin.backup_offsets(group)?;
        let missing = |present: &[OffsetToCommit]| -> Vec<OffsetToCommit> {
            let absent = backup
                .iter()
                .filter(|o| !present.iter().any(|p| p.partition == o.partition));
            absent.cloned().collect()
        };
        let offsets = missing(&admin.committed(group)?);
        if !offsets.is_empty() {
            admin.commit(group, &offsets)?;
            if !missing(&admin.committed(group)?).is_empty() {
                return Err(self.concurrent_change());
            }
        }
        admin.groups.delete(&backup_group(group), REQUEST_TIMEOUT)?;
        tracing::info!(
            group,
            partitions = backup.len(),
            "restored the committed offsets in the recreated group"
        );
        Ok(())
    }

    /// Handles a first start, or a group that was deleted by an interrupted deployment or an administrator.
    fn handle_missing_group(&self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let group = &self.config.application_id;
        if !admin.backup_offsets(group)?.is_empty() {
            return self.restore_backup(admin);
        }
        let subtopologies = self.description.subtopologies.iter();
        let changelogs = subtopologies.flat_map(|s| s.state_changelog_topics.iter().map(|topic| topic.name.clone()));
        let changelogs: Vec<String> = changelogs.collect();
        let with_rows = admin.non_empty_topics(&changelogs)?;
        if changelogs.is_empty() {
            return Ok(());
        }
        match admin.committed(group) {
            Ok(offsets) if offsets.is_empty() => {}
            Err(error) if error.code != UNSTABLE_OFFSET_COMMIT => return Err(error.into()),
            // Offsets or an open transaction show that the group is in use. Each task checks its own offsets later.
            _ => return Ok(()),
        }
        if with_rows.is_empty() {
            return self.commit_start_offset(admin);
        }
        // Check again, because another instance may have created the group and written state in the meantime.
        if !self.config.group.is_classic() && admin.groups.describe(group, REQUEST_TIMEOUT)?.is_some() {
            return Err(self.concurrent_change());
        }
        let message = format!(
            "there is state ({}), but no group {group} and no committed offset: the group was deleted, or its offsets \
             have expired. Input that is already in the state would be processed a second time",
            with_rows.join(", ")
        );
        Err(Failure::Fatal(Error::new(ErrorKind::OffsetsLost, message)))
    }

    /// Commits the start offset of one partition, to keep the group alive. Brokers soon delete a group without members
    /// and offsets. An application that failed before its first commit would then seem to have lost its offsets.
    fn commit_start_offset(&self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let Some(source) = &self.source else { return Ok(()) };
        let Some((partition, (first, _))) = admin.bounds(source)?.into_iter().next() else {
            return Ok(());
        };
        let offset = OffsetToCommit::new(partition, first, "");
        let committed = admin
            .groups
            .commit(&self.config.application_id, &[offset], REQUEST_TIMEOUT);
        match committed {
            // The classic group has members, so another instance has already committed an offset.
            Err(error) if error.class == ErrorClass::Migrated && self.config.group.is_classic() => Ok(()),
            committed => Ok(committed?),
        }
    }
}
