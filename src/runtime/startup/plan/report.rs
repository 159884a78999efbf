//! The result of a dry run.

use std::fmt;

use serde_json::{Value, json};

use super::{
    Action, Context, Plan,
    access::{Acl, acls},
    plan,
};
use crate::{
    dsl::{internal::IntoOrdered, topology::StoreDefinition},
    error::{Error, ErrorKind, Result},
    runtime::{
        startup::facts::Known,
        topics::{Kind, Topic, format_settings},
    },
};

/// What a start would do, as found by [`dry_run`](crate::KafkaStreamsBuilder::dry_run).
///
/// Print it to see the verdict, the changes, what becomes of each store, the writes, every internal topic with its settings,
/// and the ACLs. The wording is for people, and can change between releases. [`to_json`](Self::to_json) is for programs.
#[derive(Clone, Debug)]
pub struct DeploymentPlan {
    application_id: String,
    rejections: Vec<Error>,
    wait: Option<Error>,
    /// The heading and the lines of each further section.
    sections: Vec<(&'static str, Vec<String>)>,
    /// The internal topics, each with whether it exists.
    topics: Vec<(Topic, bool)>,
    acls: Vec<Acl>,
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

    /// Returns the verdict, the internal topics and the ACLs as a JSON object, to create them in advance.
    ///
    /// | Field | Content |
    /// |---|---|
    /// | `application_id`, `requires_stop` | |
    /// | `rejections` | A message for each |
    /// | `topics` | Objects with `name`, `kind`, `exists`, `partitions`, `replication_factor`, and the settings as `required` and `preferred`. A number is null if it depends on a topic pattern or is the brokers' default. |
    /// | `acls` | Objects with `resource_type`, `name`, `pattern_type` and `operations` in Kafka's spelling, `required` and `purpose` |
    ///
    /// Later releases can add fields.
    pub fn to_json(&self) -> String {
        let topic = |(topic, exists): &(Topic, bool)| {
            let (required, preferred) = topic.settings();
            let known = |number: i32| Some(number).filter(|number| *number > 0);
            json!({
                "name": topic.name(),
                "kind": format!("{:?}", topic.kind).to_lowercase(),
                "exists": exists,
                "partitions": known(topic.info.partitions),
                "replication_factor": known(topic.info.replication_factor.into()),
                "required": required.into_map(),
                "preferred": preferred.into_map(),
            })
        };
        let plan = json!({
            "application_id": self.application_id,
            "requires_stop": self.requires_stop(),
            "rejections": Value::from_iter(self.rejections.iter().map(Error::to_string)),
            "topics": Value::from_iter(self.topics.iter().map(topic)),
            "acls": self.acls,
        });
        format!("{plan:#}")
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
        if !cx.facts.can_describe_group && !cx.topology.subtopologies().is_empty() {
            let message = "the cluster cannot describe the application's group, so no change can be checked";
            plan.rejections.push(Error::new(ErrorKind::UnsupportedBroker, message));
        }
        let access = super::Access {
            topology: cx.topology,
            config: cx.config,
            connectors: cx.connectors,
            version: cx.version,
            has_internal_topics: !plan.topics.is_empty(),
        };
        let (topics, acls) = (internal_topics(cx, &plan), acls(access));
        let missing = missing_topics(cx, &plan, &topics)?;
        let stores = cx
            .topology
            .all_stores()
            .map(|store| Ok(format!("{}: {}", store.spec.name, fate(cx, &plan, store)?)));
        let stores = stores.collect::<Known<_>>()?;
        let mut sections = vec![
            ("Names", Vec::from_iter(plan.shift_advice())),
            ("Warnings", plan.warnings),
            ("Accepted changes", plan.changes),
            ("Stores", stores),
        ];
        if plan.rejections.is_empty() {
            let actions = state_move
                .into_iter()
                .chain(plan.actions.iter().filter_map(Action::describe));
            sections.extend([("Topics to create", missing), ("Actions", actions.collect())]);
        }
        sections.extend([
            (
                "Internal topics",
                topics.iter().map(|(topic, _)| describe(topic)).collect(),
            ),
            ("ACLs", acls.iter().map(Acl::to_string).collect()),
        ]);
        Ok(Self {
            application_id: id.clone(),
            rejections: plan.rejections,
            wait: plan.wait.map(|(error, _)| error),
            sections,
            topics,
            acls,
        })
    }
}

fn fate(cx: Context<'_>, plan: &Plan, store: &StoreDefinition) -> Known<String> {
    let (name, id) = (&*store.spec.name, &cx.config.application_id);
    let migrations = plan.migrations.iter().filter(|(store, _)| store == name);
    let migrations = Vec::from_iter(migrations.map(|(_, how)| *how).into_set());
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
    } else if let Some(topic) = cx.topology.plan().source_table_topic(name)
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

fn internal_topics(cx: Context<'_>, plan: &Plan) -> Vec<(Topic, bool)> {
    let records_manifest = (plan.actions.iter()).any(|action| matches!(action, Action::RecordManifest { .. }));
    let mut topics = Vec::new();
    for topic in &plan.topics {
        let exists = cx
            .facts
            .settings
            .iter()
            .any(|(found, _)| found.contains_key(topic.name()));
        topics.extend((exists || records_manifest || topic.kind != Kind::Manifest).then(|| (topic.clone(), exists)));
    }
    topics
}

fn partitions(topic: &Topic) -> String {
    match topic.info.partitions {
        0 => "as many partitions as its input".to_owned(),
        1 => "1 partition".to_owned(),
        count => format!("{count} partitions"),
    }
}

fn describe(topic: &Topic) -> String {
    let (required, preferred) = topic.settings();
    let replicas = match topic.info.replication_factor {
        ..=1 => String::new(),
        count => format!(" and {count} replicas"),
    };
    let mut line = format!("{} has {}{replicas}", topic.name(), partitions(topic));
    if !required.is_empty() {
        line += &format!(", requires {}", format_settings(&required));
    }
    if !preferred.is_empty() {
        line += &format!(", and prefers {}", format_settings(&preferred));
    }
    line
}

fn missing_topics(cx: Context<'_>, plan: &Plan, internal: &[(Topic, bool)]) -> Known<Vec<String>> {
    let loads = |topic: &Topic| {
        let is_loaded =
            |action: &Action| matches!(action, Action::LoadHistory(source) if topic.name().ends_with(source));
        topic.kind != Kind::History || plan.actions.iter().any(is_loaded)
    };
    let missing = internal.iter().filter(|(topic, exists)| !exists && loads(topic));
    let mut topics = missing
        .map(|(topic, _)| (topic.name().clone(), partitions(topic)))
        .into_map();
    let external = [
        cx.connectors.topics(),
        super::output_topics(cx.topology),
        super::dead_letter_topics(cx),
    ]
    .concat();
    cx.facts.require_bounds(&external)?;
    for topic in external {
        if !cx.facts.exists(&topic)? {
            topics.insert(topic, "only if the brokers create topics automatically".to_owned());
        }
    }
    Ok(topics
        .iter()
        .map(|(topic, detail)| format!("{topic}: {detail}"))
        .collect())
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
