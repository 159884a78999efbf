//! The result of a dry run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{Action, Context, Plan, partitioning, plan};
use crate::{
    dsl::{
        engine::StoreDefinition,
        topology::{HistoryPlan, manifest},
    },
    error::{Error, ErrorKind, Result},
    runtime::startup::facts::Known,
};

/// What a start would do, as found by [`dry_run`](crate::KafkaStreamsBuilder::dry_run).
///
/// Print it to see the verdict, the changes, what becomes of each store, the topics to create, and the other writes. The
/// wording is for people, and can change between releases.
#[derive(Clone, Debug)]
pub struct DeploymentPlan {
    application_id: String,
    rejections: Vec<Error>,
    wait: Option<Error>,
    /// The heading and the lines of each further section.
    sections: Vec<(&'static str, Vec<String>)>,
}

impl DeploymentPlan {
    /// Returns all reasons for which a start would be rejected. There are none if the version can be deployed.
    pub fn rejections(&self) -> &[Error] {
        &self.rejections
    }

    /// Returns whether instances are running that must all stop before this version starts.
    pub fn requires_stop(&self) -> bool {
        self.wait.is_some()
    }

    /// `state_move` describes the move of `move_state_from`, if one is due.
    pub(in crate::runtime::startup) fn new(cx: Context<'_>, state_move: &Result<Option<String>>) -> Known<Self> {
        let (mut plan, id) = (plan(cx)?, &cx.config.application_id);
        let state_move = state_move.clone().unwrap_or_else(|error| {
            plan.rejections.push(error);
            None
        });
        if state_move.is_some() {
            // An interrupted move has written rows, and commits their offsets last.
            plan.rejections.retain(|error| error.kind() != ErrorKind::OffsetsLost);
            let logged = cx.topology.all_stores().filter(|store| store.changelog.is_some());
            plan.migrations
                .extend(logged.map(|store| (store.spec.name.to_string(), "it is copied to more partitions")));
        }
        // The leader of a classic group admits only members with the same topics.
        let is_late = |action: &Action| matches!(action, Action::RecordManifest { unrecorded, awaits_tasks: true } if unrecorded.manifest.generation > 1);
        if plan.actions.iter().any(is_late) && cx.facts.has_members()? {
            let error = super::changed("the running version has other internal topics");
            plan.wait.get_or_insert((error, cx.config.startup_timeout));
        }
        if !cx.facts.has_group_admin && !cx.topology.subtopologies().is_empty() {
            let message = "the cluster cannot describe the application's group, so no change can be checked";
            plan.rejections.push(Error::new(ErrorKind::UnsupportedBroker, message));
        }
        let topics = missing_topics(cx, &plan)?;
        let stores = cx
            .topology
            .all_stores()
            .map(|store| Ok(format!("{}: {}", store.spec.name, fate(cx, &plan, store)?)));
        let stores = stores.collect::<Known<_>>()?;
        let mut sections = vec![
            ("Warnings", plan.warnings),
            ("Accepted changes", plan.changes),
            ("Stores", stores),
        ];
        if plan.rejections.is_empty() {
            let actions = state_move
                .into_iter()
                .chain(plan.actions.iter().filter_map(Action::describe));
            sections.extend([("Topics to create", topics), ("Actions", actions.collect())]);
        }
        Ok(Self {
            application_id: id.clone(),
            rejections: plan.rejections,
            wait: plan.wait.map(|(error, _)| error),
            sections,
        })
    }
}

fn fate(cx: Context<'_>, plan: &Plan, store: &StoreDefinition) -> Known<String> {
    let (name, id) = (&*store.spec.name, &cx.config.application_id);
    let migrations = plan.migrations.iter().filter(|(store, _)| store == name);
    let migrations = Vec::from_iter(BTreeSet::from_iter(migrations.map(|(_, how)| *how)));
    let changelog = store.changelog.as_ref().map(|topic| topic.full_name(id));
    let has_read = |topic: &str| {
        Ok(cx
            .facts
            .offsets()?
            .values()
            .any(|o| *o.partition.topic == *topic && o.offset > 0))
    };
    Ok(if plan.rejects(name) {
        "rejected".to_owned()
    } else if !migrations.is_empty() {
        let verdict = if plan.rejections.is_empty() {
            "migrated"
        } else {
            "would need a migration"
        };
        format!("{verdict}; {}", migrations.join("; "))
    } else if cx.facts.has_records(changelog.as_ref())? {
        "kept".to_owned()
    } else if let Some(topic) = &store.source_changelog {
        format!("restored from {topic}")
    } else if let Some(topic) = cx.topology.source_table_topic(name)
        && changelog.is_some()
        && has_read(topic)?
    {
        format!("filled from {topic}")
    } else if changelog.is_none() && store.spec.is_on_disk() {
        "has no changelog, so only rows in the state directory are kept".to_owned()
    } else {
        "starts empty".to_owned()
    })
}

fn missing_topics(cx: Context<'_>, plan: &Plan) -> Known<Vec<String>> {
    let (id, layout) = (
        &cx.config.application_id,
        partitioning::layout(cx, plan).unwrap_or_default(),
    );
    let partitions = |count: Option<i32>| match count {
        Some(1) => "1 partition".to_owned(),
        Some(count) => format!("{count} partitions"),
        None => "as many partitions as its input".to_owned(),
    };
    let internal = plan.description.subtopologies.iter().flat_map(|s| s.internal_topics());
    let mut topics = BTreeMap::from_iter(internal.map(|topic| (topic.name.clone(), partitions(None))));
    topics.extend(
        layout
            .missing
            .into_iter()
            .map(|topic| (topic.name, partitions(Some(topic.partitions)))),
    );
    let external = |topic: String| (topic, "only if the brokers create topics automatically".to_owned());
    let positions = (HistoryPlan::positions_topic(id), partitions(Some(1)));
    topics.extend(cx.connectors.topics().into_iter().map(external));
    topics.extend(cx.connectors.has_sources().then(|| positions.clone()));
    topics.extend(cx.config.move_state_from.is_some().then(|| positions.clone()));
    for action in &plan.actions {
        match action {
            Action::RecordManifest { .. } => topics.extend([(manifest::topic(id), partitions(Some(1)))]),
            Action::RequestOutputTopics(names) => topics.extend(names.iter().cloned().map(external)),
            Action::LoadHistory(source) => {
                let count = partitions(cx.facts.counts.get(source).copied());
                topics.extend([(HistoryPlan::prefix(id) + source, count), positions.clone()]);
            }
            _ => {}
        }
    }
    cx.facts.require_bounds(topics.keys())?;
    let mut lines = Vec::new();
    for (topic, detail) in &topics {
        lines.extend((!cx.facts.exists(topic)?).then(|| format!("{topic}: {detail}")));
    }
    Ok(lines)
}

impl fmt::Display for DeploymentPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match (&*self.rejections, &self.wait) {
            ([], None) => "can start",
            ([], Some(_)) => "can start once all running instances have stopped",
            _ => "is rejected",
        };
        write!(f, "This version of {} {verdict}.", self.application_id)?;
        let reasons = [
            (
                "Rejections",
                Vec::from_iter(self.rejections.iter().map(Error::to_string)),
            ),
            (
                "Alternative",
                Vec::from_iter(super::common_remedy(&self.rejections).map(str::to_owned)),
            ),
            (
                "No rolling restart",
                // Stopping the running version does not help a rejected one.
                Vec::from_iter(
                    self.wait
                        .iter()
                        .filter(|_| self.rejections.is_empty())
                        .map(|error| error.message().to_owned()),
                ),
            ),
        ];
        for (heading, lines) in reasons
            .iter()
            .chain(&self.sections)
            .filter(|(_, lines)| !lines.is_empty())
        {
            write!(f, "\n\n{heading}:")?;
            lines.iter().try_for_each(|line| write!(f, "\n- {line}"))?;
        }
        Ok(())
    }
}
