//! The `list` command, which shows the applications of a cluster with their sources and sinks.
use std::collections::BTreeMap;

use clap::Args;
use millstream::{
    cluster::{Cluster, GroupKind},
    internal::{cluster::codes::UNSTABLE_OFFSET_COMMIT, dsl::manifest, versions::versions_topic},
};
use serde_json::{Value, json};

use crate::{
    admin::{ClusterAdmin, REQUEST_TIMEOUT},
    connectors::{self, SinkGroup, StoredPositions},
    failure::Result,
    moment::format_time,
    terminal::{Terminal, row, table},
    versions,
    visibility::{has_stream_time, require_inputs},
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
    /// The total lag, or `None` if the offsets or the topics cannot be read.
    lag: Option<i64>,
    /// The time of each source's last commit. `None` if the positions topic cannot be read.
    sources: Option<BTreeMap<String, i64>>,
    sinks: Vec<SinkGroup>,
}

impl List {
    pub(crate) fn run(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result {
        let mut admin = ClusterAdmin::open(cluster)?;
        let topics = admin.topics.topics(REQUEST_TIMEOUT)?;
        let mut entries = Vec::new();
        let groups = admin.groups.groups(REQUEST_TIMEOUT)?;
        for name in groups.clone() {
            let protocol = admin.groups.protocol(&name, REQUEST_TIMEOUT)?;
            let is_known = protocol == Some(GroupKind::Streams) || topics.contains(&manifest::topic(&name));
            if self.all || is_known || has_task_offsets(&mut admin, &name)? {
                let mut entry = Entry::fetch(cluster, &mut admin, name, protocol)?;
                entry.add_connectors(cluster, &mut admin, &topics, &groups);
                entries.push(entry);
            }
        }
        if terminal.json {
            return entries
                .iter()
                .try_for_each(|entry| terminal.print(String::new, || entry.json()));
        }
        if entries.is_empty() {
            return terminal.line("there are no applications");
        }
        let mut rows = vec![row(["APPLICATION", "PROTOCOL", "MEMBERS", "LAG"])];
        rows.extend(entries.iter().map(Entry::row));
        terminal.line(table(&rows).trim_end())?;
        let mut rows = vec![row(["APPLICATION", "ROLE", "NAME", "PROGRESS"])];
        rows.extend(entries.iter().flat_map(Entry::connector_rows));
        match rows.len() {
            1 => Ok(()),
            _ => terminal.line(&format!("\n{}", table(&rows).trim_end())),
        }
    }
}

/// Returns whether a group's offsets come from the tasks of a streams application.
fn has_task_offsets(admin: &mut ClusterAdmin, group: &str) -> Result<bool> {
    match admin.groups.committed(group, REQUEST_TIMEOUT) {
        // The group commits its offsets in transactions, so assume that it is a streams application.
        Err(error) if error.code == UNSTABLE_OFFSET_COMMIT => Ok(true),
        offsets => Ok(offsets?.iter().any(has_stream_time)),
    }
}

impl Entry {
    fn fetch(
        cluster: &dyn Cluster,
        admin: &mut ClusterAdmin,
        name: String,
        protocol: Option<GroupKind>,
    ) -> Result<Self> {
        let members = admin.groups.members(&name, REQUEST_TIMEOUT)?;
        let lags = admin.application(&name).and_then(|found| {
            require_inputs(cluster, admin, &name, &found)?;
            admin.partition_lags(&found)
        });
        Ok(Self {
            protocol: protocol.map(|kind| {
                if kind == GroupKind::Streams {
                    "streams"
                } else {
                    "classic"
                }
            }),
            members: members.map_or(0, |group| group.members.len()),
            lag: lags.ok().map(|lags| lags.iter().map(|p| p.lag).sum()),
            name,
            sources: None,
            sinks: Vec::new(),
        })
    }

    /// The live version of a service runs its sources and sinks, which keep their progress under the service's name.
    fn add_connectors(
        &mut self,
        cluster: &dyn Cluster,
        admin: &mut ClusterAdmin,
        topics: &[String],
        groups: &[String],
    ) {
        let is_version = topics.contains(&versions_topic(&self.name));
        let owner = match is_version.then(|| versions::service(cluster, &self.name)) {
            None => self.name.clone(),
            Some(Ok(service)) if service.live == self.name => service.name,
            Some(service) => {
                self.sources = service.is_ok().then(BTreeMap::new);
                return;
            }
        };
        self.sources = StoredPositions::read(cluster, &owner, topics).ok().map(|p| p.sources);
        self.sinks = connectors::sinks(admin, &owner, groups);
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

    fn connector_rows(&self) -> Vec<[String; 4]> {
        let unknown = || row([&self.name, "source", "-", "the positions topic cannot be read"]);
        let mut rows = Vec::from_iter(self.sources.is_none().then(unknown));
        for (name, at_ms) in self.sources.iter().flatten() {
            rows.push(row([
                &self.name,
                "source",
                name,
                &format!("last commit {}", format_time(*at_ms)),
            ]));
        }
        for sink in &self.sinks {
            let lag = sink.lag.map_or_else(|| "-".to_owned(), |lag| format!("lag {lag}"));
            rows.push(row([&self.name, "sink", &sink.name, &lag]));
        }
        rows
    }

    fn json(&self) -> Value {
        let mut json =
            json!({"application": self.name, "protocol": self.protocol, "members": self.members, "lag": self.lag});
        if !self.connector_rows().is_empty() {
            let source = |(name, at_ms)| json!({"name": name, "last_commit_ms": at_ms});
            let sink = |sink: &SinkGroup| json!({"name": sink.name, "group": sink.group, "lag": sink.lag});
            json["sources"] = self
                .sources
                .as_ref()
                .map(|all| all.iter().map(source).collect::<Value>())
                .into();
            json["sinks"] = self.sinks.iter().map(sink).collect();
        }
        json
    }
}
