//! Plans a reset.
use std::{collections::BTreeMap, path::PathBuf};

use millstream::cluster::{Cluster, OffsetToCommit};
use millstream::internal::dsl::{HistoryPlan, manifest};
use serde_json::{Value, json};

use super::{begin, ownership::Topics};
use crate::{
    admin::{Application, ClusterAdmin, REQUEST_TIMEOUT},
    arguments::Reset,
    connectors::{self, SinkGroup, StoredPositions},
    escape::escape,
    failure::{Exit, Failure, Result},
    internal_topics::is_changelog,
    terminal::{row, table},
    visibility::require_inputs,
};

/// The resources that a reset changes.
pub(super) struct Plan<'a> {
    pub(super) cluster: &'a dyn Cluster,
    pub(super) application: String,
    /// The state directory and the application's subdirectory in it, if that exists on this machine.
    pub(super) state: Option<(PathBuf, PathBuf)>,
    /// The start offsets of the input.
    pub(super) begin: Vec<OffsetToCommit>,
    /// Why the state could not be rebuilt, for each input.
    losses: Vec<String>,
    /// The repartition topics to delete, including the subscription topics of foreign-key joins.
    pub(super) repartition: Vec<String>,
    /// The changelogs to delete, followed by the manifest topic. The manifest describes the topology that wrote the
    /// state, so it must not be deleted before the changelogs.
    pub(super) changelogs: Vec<String>,
    /// See [`Topics`].
    pub(super) left: BTreeMap<String, Option<String>>,
    undecided: Vec<String>,
    /// The positions of source connectors. A reset keeps input and output topics, so it also keeps the progress of
    /// connectors. Otherwise a source would write its messages again, and a sink would publish the old results again.
    pub(super) kept_positions: StoredPositions,
    kept_sinks: Vec<SinkGroup>,
    pub(super) is_version: bool,
}

/// Returns the ID of the group that records the topics of an unfinished reset.
pub(super) fn progress_group(application: &str) -> String {
    format!("{application}-millstream-reset")
}

/// Returns the ID of the group in which the library keeps the offsets during an upgrade.
pub(super) fn backup_group(application: &str) -> String {
    format!("{application}-topology-change")
}

impl<'a> Plan<'a> {
    pub(super) fn build(cluster: &'a dyn Cluster, admin: &mut ClusterAdmin, reset_args: &Reset) -> Result<Self> {
        let name = &reset_args.application;
        let found = admin.application(name)?;
        require_no_members(name, &found)?;
        require_inputs(cluster, admin, name, &found)?;
        let existing = admin.topics.topics(REQUEST_TIMEOUT)?;
        let is_version = existing.contains(&millstream::internal::versions::versions_topic(name));
        let mut kept_positions = StoredPositions::read(cluster, name, &existing)?;
        let Topics {
            internal: mut own,
            inputs,
            left,
            undecided,
            manifest,
        } = Topics::find(cluster, admin, (reset_args, &found), &existing)?;
        let state = reset_args.state_dir.clone().map(|dir| (dir.join(name), dir));
        let state = state.filter(|(own, _)| own.exists()).map(|(own, dir)| (dir, own));
        let has_nothing_to_reset = own.is_empty() && inputs.is_empty() && undecided.is_empty() && state.is_none();
        if has_nothing_to_reset && found.members.is_none() {
            let message = format!("found no group, topic or state of application {name}: check its ID and --bootstrap");
            return Err(Failure::new(Exit::Missing, message));
        }
        match kept_positions.sources.is_empty() {
            true => kept_positions.histories.clear(),
            false => own.retain(|topic| *topic != HistoryPlan::positions_topic(name)),
        }
        // The groups are only displayed, so the ACL to list them is not required.
        let groups = admin.groups.groups(REQUEST_TIMEOUT).unwrap_or_default();
        let (mut repartition, mut changelogs): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|topic| !is_changelog(topic));
        let positions = begin::positions(&inputs, reset_args.from, &reset_args.topic_from)?;
        let (begin, losses) = begin::offsets(admin, &found, &positions, manifest.as_ref(), !changelogs.is_empty())?;
        changelogs.extend(repartition.extract_if(.., |topic| *topic == manifest::topic(name)));
        Ok(Self {
            cluster,
            kept_positions,
            is_version,
            kept_sinks: connectors::sinks(admin, name, &groups),
            application: name.clone(),
            state,
            begin,
            losses,
            repartition,
            changelogs,
            left,
            undecided,
        })
    }

    /// Returns why the reset needs a further decision of the user.
    pub(super) fn rejection(&self, accepts_loss: bool) -> Option<String> {
        // With new offsets and an old changelog, the application would count its input twice.
        if !self.undecided.is_empty() {
            return Some(format!(
                "neither a manifest nor the group lists the internal topics of {}. Name each of these that is one with \
                 --internal-topic, or pass --internal-topic none: {}",
                self.application,
                self.undecided.join(", ")
            ));
        }
        (!accepts_loss && !self.losses.is_empty())
            .then(|| format!("{}. To reset anyway, pass --accept-loss", self.losses.join(". ")))
    }

    pub(super) fn text(&self) -> String {
        let mut rows = vec![row(["", "WHAT", "WHERE"])];
        if let Some((_, own)) = &self.state {
            rows.push(["delete".into(), "local state".into(), own.display().to_string()]);
        }
        for topic in self.repartition.iter().chain(&self.changelogs) {
            rows.push(["delete".into(), "internal topic".into(), topic.clone()]);
        }
        for o in &self.begin {
            let partition = format!("{}-{}", o.partition.topic, o.partition.partition);
            rows.push(["begin".into(), format!("at offset {}", o.offset), partition]);
        }
        for (topic, owner) in &self.left {
            let why = (owner.as_ref()).map_or("not listed as internal".into(), |other| {
                format!("may belong to {other}")
            });
            rows.push(["leave".into(), why, topic.clone()]);
        }
        let positions = HistoryPlan::positions_topic(&self.application);
        if !self.kept_positions.histories.is_empty() {
            rows.push(row(["delete", "positions of the history", &positions]));
        }
        for source in self.kept_positions.sources.keys() {
            rows.push(row(["keep", &format!("position of the source {source}"), &positions]));
        }
        for SinkGroup { name, group, .. } in &self.kept_sinks {
            rows.push(row(["keep", &format!("offsets of the sink {name}"), group]));
        }
        let mut text = format!("reset of {}\n{}", escape(&self.application), table(&rows));
        if !self.left.is_empty() {
            text += "topics that are left can be added with --internal-topic\n";
        }
        if !self.kept_positions.sources.is_empty() || !self.kept_sinks.is_empty() {
            text += "sources and sinks continue where they stopped; under a new name, one starts from the beginning\n";
        }
        if self.state.is_none() {
            text += "no local state is deleted: delete it on every machine, with --state-dir or manually\n";
        }
        for loss in &self.losses {
            text += &format!("loss: {}\n", escape(loss));
        }
        text
    }

    pub(super) fn json(&self) -> Value {
        let begin = |o: &OffsetToCommit| json!({"topic": &*o.partition.topic, "partition": o.partition.partition, "offset": o.offset});
        json!({
            "application": self.application,
            "delete_state": self.state.as_ref().map(|(_, own)| own.display().to_string()),
            "delete_topics": self.repartition.iter().chain(&self.changelogs).collect::<Vec<_>>(),
            "begin": self.begin.iter().map(begin).collect::<Value>(),
            "leave_topics": self.left,
            "keep_sources": self.kept_positions.sources.keys().collect::<Vec<_>>(),
            "keep_sinks": self.kept_sinks.iter().map(|sink| &sink.name).collect::<Vec<_>>(),
            "warnings": self.losses,
        })
    }
}

pub(super) fn require_no_members(name: &str, application: &Application) -> Result {
    let members = application.members.iter().flat_map(|group| &group.members);
    let member_names: Vec<String> = members.map(|m| escape(&format!("{} {}", m.id, m.host))).collect();
    if member_names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "nothing was changed: {name} is running, with {} members ({}). Stop all of its instances first; a killed \
         instance leaves the group after its session timeout",
        member_names.len(),
        member_names.join(", ")
    );
    Err(Failure::new(Exit::Refused, message))
}
