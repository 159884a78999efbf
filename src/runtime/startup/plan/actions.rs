//! The writes of start-up.

use crate::{
    cluster::GroupDescription,
    runtime::{
        io::manifests::UnrecordedManifest,
        startup::session::Offsets,
        topics::{Settings, Topic, format_settings},
    },
};

pub(in crate::runtime::startup) enum Action {
    /// Creates missing topics before anything else is written, so that a refused setting changes nothing. Only the
    /// changelog of a returning operator follows `CorrectOffsets`.
    CreateTopics(Vec<Topic>),
    /// Repairs harmful settings. This follows the manifest, if that must remember what they may have removed.
    RepairTopics {
        found: Vec<(Topic, Settings)>,
        changes: Vec<String>,
    },
    CreateConnectorTopics,
    ConfigureGroup(Vec<(String, String)>),
    /// Brokers and group leaders apply the settings of an internal topic only when they create it.
    ConfigureTopic {
        topic: String,
        setting: (String, String),
    },
    /// Backs up the offsets of a streams group, and deletes it, if it is still as it was `found`.
    RecreateGroup {
        found: GroupDescription,
        changes: String,
    },
    /// Moves the offsets from the backup group to the application's.
    RestoreOffsets,
    /// Commits the start offset of one partition of this topic. Brokers soon delete a group without members and
    /// offsets, so an application that failed before its first commit would seem to have lost its offsets.
    CommitStartOffset(String),
    /// Replaces offset metadata. This precedes the manifest, so that the next start repeats it after a crash.
    CorrectOffsets {
        found: Offsets,
        corrected: Offsets,
    },
    RecordManifest {
        unrecorded: Box<UnrecordedManifest>,
        /// Whether to wait until the instance has a task. Until then, the leader of a classic group may reject this
        /// instance, and the running version must still be able to restart.
        awaits_tasks: bool,
    },
    /// Asks the tasks of these repartition topics to [move their rows](crate::restore::Mover).
    RequestMove {
        topics: Vec<String>,
        found: Offsets,
    },
    /// Producers request no automatic topic creation, because it would recreate a deleted changelog without compaction.
    RequestOutputTopics(Vec<String>),
    /// Like `RequestOutputTopics`, but fails if one stays missing. Otherwise the first bad record would stop the instance.
    RequireDeadLetterTopics(Vec<String>),
    /// Fails unless the settings of these topics can be read, as far as they exist by now.
    RequireSettings(Vec<String>),
    LoadHistory(String),
}

impl Action {
    /// Returns a sentence for the log and the dry run, unless the action is routine.
    pub(in crate::runtime::startup) fn describe(&self) -> Option<String> {
        Some(match self {
            Self::CreateTopics(_)
            | Self::CreateConnectorTopics
            | Self::RequestOutputTopics(_)
            | Self::RequireDeadLetterTopics(_)
            | Self::RequireSettings(_)
            | Self::CommitStartOffset(_) => return None,
            Self::RepairTopics { changes, .. } => format!("try to set {}", changes.join("; ")),
            Self::ConfigureGroup(settings) => format!("configure the group with {}", format_settings(settings)),
            Self::ConfigureTopic {
                topic,
                setting: (name, value),
            } => format!("set {name} of {topic} to {value}"),
            Self::RecreateGroup { changes, .. } => format!("back up the offsets and recreate the group: {changes}"),
            Self::RestoreOffsets => "restore the offsets from their backup".to_owned(),
            Self::CorrectOffsets { .. } => "remove the offset metadata of discarded operators".to_owned(),
            Self::RecordManifest { unrecorded, .. } => format!("record manifest {}", unrecorded.manifest.generation),
            Self::RequestMove { topics, .. } => format!(
                "request that rows move between partitions, because the key encoding of {} has changed",
                topics.join(", ")
            ),
            Self::LoadHistory(topic) => format!("load the history of {topic}"),
        })
    }
}
