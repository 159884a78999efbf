//! The `list` command, which shows the applications of a cluster.
use clap::Args;
use millstream::{
    cluster::{Cluster, GroupKind, OffsetToCommit, codes::UNSTABLE_OFFSET_COMMIT},
    dsl::topology::manifest,
};
use serde_json::{Value, json};

use crate::{
    failure::Result,
    operator::{LIMIT, Operator},
    terminal::{Terminal, row, table},
};

#[derive(Args)]
pub(crate) struct List {
    /// Include the groups of plain consumers.
    #[arg(long)]
    all: bool,
}

struct Entry {
    name: String,
    protocol: Option<&'static str>,
    members: usize,
    /// `None` if the offsets or the topics cannot be read.
    lag: Option<i64>,
}

impl List {
    pub(crate) fn run(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result {
        let mut operator = Operator::open(cluster)?;
        let topics = operator.admin.topics(LIMIT)?;
        let mut entries = Vec::new();
        for name in operator.groups.groups(LIMIT)? {
            let protocol = operator.groups.protocol(&name, LIMIT)?;
            let is_known = protocol == Some(GroupKind::Streams) || topics.contains(&manifest::topic(&name));
            if self.all || is_known || has_task_offsets(&mut operator, &name)? {
                entries.push(Entry::of(&mut operator, name, protocol)?);
            }
        }
        if terminal.json {
            return entries
                .iter()
                .try_for_each(|entry| terminal.say(String::new, || entry.json()));
        }
        if entries.is_empty() {
            return terminal.line("there are no applications");
        }
        let mut rows = vec![row(["APPLICATION", "PROTOCOL", "MEMBERS", "LAG"])];
        rows.extend(entries.iter().map(Entry::row));
        terminal.line(table(&rows).trim_end())
    }
}

/// Returns whether a group's offsets carry the stream time of a task, as those of Kafka Streams do too.
fn has_task_offsets(operator: &mut Operator, group: &str) -> Result<bool> {
    // Base64 of a version byte and eight bytes of time.
    let is_of_task = |offset: &OffsetToCommit| offset.metadata.starts_with('A') && offset.metadata.len() >= 12;
    match operator.groups.committed(group, LIMIT) {
        // Only a group that processes in transactions has pending offsets.
        Err(error) if error.code == UNSTABLE_OFFSET_COMMIT => Ok(true),
        offsets => Ok(offsets?.iter().any(is_of_task)),
    }
}

impl Entry {
    fn of(operator: &mut Operator, name: String, protocol: Option<GroupKind>) -> Result<Self> {
        let members = operator.groups.members(&name, LIMIT)?;
        let positions = operator.application(&name).and_then(|found| operator.positions(&found));
        Ok(Self {
            protocol: protocol.map(|kind| {
                if kind == GroupKind::Streams {
                    "streams"
                } else {
                    "classic"
                }
            }),
            members: members.map_or(0, |group| group.members.len()),
            lag: positions.ok().map(|positions| positions.iter().map(|p| p.lag).sum()),
            name,
        })
    }

    fn row(&self) -> [String; 4] {
        let lag = self.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        row([
            &self.name,
            self.protocol.unwrap_or("-"),
            &self.members.to_string(),
            &lag,
        ])
    }

    fn json(&self) -> Value {
        json!({"application": self.name, "protocol": self.protocol, "members": self.members, "lag": self.lag})
    }
}
