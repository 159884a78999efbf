//! The `describe` command, which shows an application's group, members and topics.
use std::collections::BTreeMap;

use millstream::internal::versions::Instructions;
use millstream::{
    cluster::{Cluster, GroupKind, GroupMember, TaskId},
    internal::cluster::SubtopologyDescription,
};
use serde_json::{Value, json};

use crate::{
    admin::{Application, ClusterAdmin, PartitionLag},
    failure::Result,
    internal_topics::{is_changelog, is_history, is_internal},
    lag::{json_of_partitions, lag_by_topic},
    role::{Role, with_role},
    terminal::{Terminal, row, table},
    visibility::require_inputs,
};

struct Description {
    name: String,
    application: Application,
    lags: Vec<PartitionLag>,
    /// The role and partition count of each topic. The count is `None` if the topic does not exist.
    topics: BTreeMap<String, (&'static str, Option<i32>)>,
}

pub(crate) fn run(cluster: &dyn Cluster, application: &str, terminal: &mut Terminal<'_>) -> Result {
    let mut admin = ClusterAdmin::open(cluster)?;
    let description = fetch(cluster, &mut admin, application)?;
    let role = Role::read(cluster, application, &description.application)?;
    let heading = role.as_ref().map(Role::text).unwrap_or_default();
    terminal.print(
        || heading + &description.text(),
        || with_role(description.json(), role.as_ref()),
    )
}

fn fetch(cluster: &dyn Cluster, admin: &mut ClusterAdmin, name: &str) -> Result<Description> {
    let mut application = admin.existing_application(name)?;
    for member in application.members.iter_mut().flat_map(|group| &mut group.members) {
        // In a classic group, only the assignment names the tasks.
        if let Ok(Instructions { active, standby, .. }) = Instructions::decode(&member.assignment) {
            let ids = |tasks: Vec<_>| tasks.into_iter().map(|(id, _)| id).collect();
            (member.tasks.active, member.tasks.standby) = (ids(active), ids(standby));
        }
    }
    require_inputs(cluster, admin, name, &application)?;
    let mut roles: BTreeMap<String, &'static str> = BTreeMap::new();
    for topic in application.inputs() {
        let role = match is_internal(name, &topic) && !is_changelog(&topic) {
            true if is_history(name, &topic) => "history",
            true => "repartition",
            false => "input",
        };
        roles.insert(topic, role);
    }
    for subtopology in subtopologies(&application) {
        let changelogs = subtopology.state_changelog_topics.iter();
        roles.extend(changelogs.map(|topic| (topic.name.clone(), "changelog")));
    }
    let names: Vec<String> = roles.keys().cloned().collect();
    let counts = admin.partition_counts(&names)?;
    let topics = roles.into_iter().map(|(topic, role)| {
        let count = counts.get(&topic).copied();
        (topic, (role, count))
    });
    Ok(Description {
        name: name.to_owned(),
        // Members that wait for their input topics have none yet, and are still worth showing.
        lags: match names.is_empty() && application.members.iter().any(|group| !group.members.is_empty()) {
            true => Vec::new(),
            false => admin.partition_lags(&application)?,
        },
        topics: topics.collect(),
        application,
    })
}

fn subtopologies(application: &Application) -> &[SubtopologyDescription] {
    let topology = application.topology.as_ref();
    topology.map_or(&[], |topology| &topology.subtopologies)
}

fn task_names(tasks: &[TaskId]) -> Vec<String> {
    let name = |task: &TaskId| format!("{}_{}", task.subtopology, task.partition);
    tasks.iter().map(name).collect()
}

impl Description {
    fn kind(&self) -> &'static str {
        match self.application.members.as_ref().map(|group| group.kind) {
            Some(GroupKind::Streams) => "streams group",
            Some(GroupKind::Classic) => "classic group",
            _ => "group of another kind",
        }
    }

    fn members(&self) -> &[GroupMember] {
        let group = self.application.members.as_ref();
        group.map_or(&[], |group| &group.members)
    }

    fn text(&self) -> String {
        let members = self.members();
        let mut text = format!("{}: {}, members: {}\n", self.name, self.kind(), members.len());
        if !members.is_empty() {
            let mut rows = vec![row(["MEMBER", "HOST", "TASKS", "STANDBY"])];
            rows.extend(members.iter().map(|m| {
                let host = if m.host.is_empty() { "-" } else { &m.host };
                [
                    m.id.clone(),
                    host.to_owned(),
                    list(&task_names(&m.tasks.active)),
                    list(&task_names(&m.tasks.standby)),
                ]
            }));
            text += &table(&rows);
        }
        if self.application.topology.is_some() {
            text += "\ntopology\n";
            let mut rows = vec![row(["SUB-TOPOLOGY", "USE", "TOPIC"])];
            for s in subtopologies(&self.application) {
                let reads = s
                    .source_topics
                    .iter()
                    .chain(s.repartition_source_topics.iter().map(|t| &t.name));
                let topics = reads
                    .map(|topic| ("source", topic))
                    .chain(s.state_changelog_topics.iter().map(|t| ("changelog", &t.name)))
                    .chain(s.repartition_sink_topics.iter().map(|topic| ("sink", topic)));
                rows.extend(topics.map(|(role, topic)| [s.id.clone(), role.to_owned(), topic.clone()]));
            }
            text += &table(&rows);
        }
        text += "\ntopics\n";
        let sums = lag_by_topic(&self.lags);
        let mut rows = vec![row(["TOPIC", "WHAT", "PARTITIONS", "COMMITTED", "LAG"])];
        rows.extend(self.topics.iter().map(|(topic, (role, count))| {
            [
                topic.clone(),
                (*role).to_owned(),
                count.map_or_else(|| "does not exist".to_owned(), |count| count.to_string()),
                self.committed(topic),
                sums.get(&**topic).map_or_else(|| "-".to_owned(), i64::to_string),
            ]
        }));
        text + &table(&rows)
    }

    /// Formats the committed offsets of a topic in partition order. A partition without an offset is shown as `-`.
    fn committed(&self, topic: &str) -> String {
        let lags = self.lags.iter().filter(|p| &*p.partition.topic == topic);
        let offset = |p: &PartitionLag| p.committed.map_or_else(|| "-".to_owned(), |offset| offset.to_string());
        let offsets: Vec<String> = lags.map(offset).collect();
        list(&offsets)
    }

    fn json(&self) -> Value {
        let member = |m: &GroupMember| {
            let (active, standby) = (task_names(&m.tasks.active), task_names(&m.tasks.standby));
            json!({"id": m.id, "host": m.host, "tasks": active, "standby": standby})
        };
        let topic = |(name, (role, count)): (&String, &(&str, Option<i32>))| json!({"name": name, "role": role, "partitions": count});
        json!({
            "application": self.name,
            "group": self.kind(),
            "members": self.members().iter().map(member).collect::<Value>(),
            "topics": self.topics.iter().map(topic).collect::<Value>(),
            "partitions": json_of_partitions(&self.lags),
        })
    }
}

fn list(names: &[String]) -> String {
    if names.is_empty() {
        "-".to_owned()
    } else {
        names.join(" ")
    }
}
