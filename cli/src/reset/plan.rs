//! Plans a reset.
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use millstream::cluster::{Cluster, OffsetToCommit};
use millstream::internal::cluster::codes::GROUP_AUTHORIZATION_FAILED;
use millstream::internal::dsl::{HistoryPlan, manifest};
use serde_json::{Value, json};

use super::begin;
use crate::{
    admin::{Application, ClusterAdmin, REQUEST_TIMEOUT},
    arguments::Reset,
    connectors::{self, SinkGroup, StoredPositions},
    escape::escape,
    failure::{Exit, Failure, Result},
    internal_topics::{is_changelog, is_internal},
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
    warnings: Vec<String>,
    /// The repartition topics to delete, including the subscription topics of foreign-key joins.
    pub(super) repartition: Vec<String>,
    /// The changelogs to delete, followed by the manifest topic. The manifest describes the topology that wrote the
    /// state, so it must not be deleted before the changelogs.
    pub(super) changelogs: Vec<String>,
    /// Topics that may belong to another application, with that application's ID.
    pub(super) foreign_topics: BTreeMap<String, String>,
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
        if let Some(topic) = reset_args.internal_topic.iter().find(|topic| !is_internal(name, topic)) {
            let message = format!(
                "{} is not a changelog, repartition or subscription topic of {name}",
                escape(topic)
            );
            return Err(Failure::new(Exit::Usage, message));
        }
        let found = admin.application(name)?;
        require_no_members(name, &found)?;
        require_inputs(cluster, admin, name, &found)?;
        let known = known_topics(admin, &found, reset_args)?;
        let existing = admin.topics.topics(REQUEST_TIMEOUT)?;
        let is_version = existing.contains(&millstream::internal::versions::versions_topic(name));
        let mut kept_positions = StoredPositions::read(cluster, name, &existing)?;
        let (mut own, mut inputs, mut foreign_topics) = (Vec::new(), Vec::new(), BTreeMap::new());
        let mut owners = OtherApplications::default();
        for topic in existing {
            match (is_internal(name, &topic), known.contains(&topic)) {
                (true, true) => own.push(topic),
                (true, false) => match owners.owner_of(admin, name, &topic)? {
                    Some(other) => _ = foreign_topics.insert(topic, other),
                    None => own.push(topic),
                },
                (false, true) => inputs.push(topic),
                (false, false) => {}
            }
        }
        let state = reset_args.state_dir.clone().map(|dir| (dir.join(name), dir));
        let state = state.filter(|(own, _)| own.exists()).map(|(own, dir)| (dir, own));
        let has_nothing_to_reset = own.is_empty() && inputs.is_empty() && state.is_none();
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
        let (begin, warnings) = begin::offsets(admin, &positions, !changelogs.is_empty())?;
        changelogs.extend(repartition.extract_if(.., |topic| *topic == manifest::topic(name)));
        Ok(Self {
            cluster,
            kept_positions,
            is_version,
            kept_sinks: connectors::sinks(admin, name, &groups),
            application: name.clone(),
            state,
            begin,
            warnings,
            repartition,
            changelogs,
            foreign_topics,
        })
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
        for (topic, other) in &self.foreign_topics {
            rows.push(["leave".into(), format!("may belong to {other}"), topic.clone()]);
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
        if !self.foreign_topics.is_empty() {
            text += "topics that are left can be added with --internal-topic\n";
        }
        if !self.kept_positions.sources.is_empty() || !self.kept_sinks.is_empty() {
            text += "sources and sinks continue where they stopped; under a new name, one starts from the beginning\n";
        }
        if self.state.is_none() {
            text += "no local state is deleted: delete it on every machine, with --state-dir or manually\n";
        }
        for warning in &self.warnings {
            text += &format!("warning: {}\n", escape(warning));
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
            "leave_topics": self.foreign_topics,
            "keep_sources": self.kept_positions.sources.keys().collect::<Vec<_>>(),
            "keep_sinks": self.kept_sinks.iter().map(|sink| &sink.name).collect::<Vec<_>>(),
            "warnings": self.warnings,
        })
    }
}

/// Returns the topics that certainly belong to the application, as its input or as internal ones.
fn known_topics(admin: &mut ClusterAdmin, found: &Application, reset_args: &Reset) -> Result<BTreeSet<String>> {
    let name = &reset_args.application;
    let mut known = found.inputs();
    let described = found.topology.iter().flat_map(|topology| &topology.subtopologies);
    known.extend(described.flat_map(|s| s.internal_topics().map(|topic| topic.name.clone())));
    for other in [progress_group(name), backup_group(name)] {
        let offsets = admin.committed(&other)?.into_iter();
        known.extend(offsets.map(|o| o.partition.topic.to_string()));
    }
    known.extend(reset_args.internal_topic.iter().cloned());
    known.extend([manifest::topic(name), manifest::progress_topic(name)]);
    if found.topology.is_none() {
        // Only committed offsets show the input topics of a classic group, and offsets expire. So trust `--topic-from`.
        let named = reset_args.topic_from.iter().map(|(topic, _)| topic.clone());
        known.extend(named.filter(|topic| !is_internal(name, topic)));
    }
    Ok(known)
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

/// Finds other applications whose ID starts with this application's ID. The map caches whether each group exists.
#[derive(Default)]
struct OtherApplications(BTreeMap<String, bool>);

impl OtherApplications {
    /// Returns the other application that may own a topic. `shop-eu-counts-changelog` looks like a topic of `shop`, but
    /// belongs to `shop-eu` if that group exists. A group that the principal may not describe is assumed to exist.
    fn owner_of(&mut self, admin: &mut ClusterAdmin, name: &str, topic: &str) -> Result<Option<String>> {
        for (at, _) in topic.match_indices('-').filter(|(at, _)| *at > name.len()) {
            let candidate = topic.get(..at).unwrap_or_default();
            let group_exists = match self.0.get(candidate) {
                Some(known) => *known,
                None => match admin.groups.members(candidate, REQUEST_TIMEOUT) {
                    Err(error) if error.code == GROUP_AUTHORIZATION_FAILED => true,
                    group => group?.is_some(),
                },
            };
            self.0.insert(candidate.to_owned(), group_exists);
            if group_exists {
                return Ok(Some(candidate.to_owned()));
            }
        }
        Ok(None)
    }
}
