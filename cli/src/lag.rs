//! The `lag` command.
use std::{collections::BTreeMap, thread, time::Duration};

use millstream::cluster::Cluster;
use serde_json::{Value, json};

use crate::{
    admin::{ClusterAdmin, PartitionLag},
    failure::{Exit, Result},
    role::{Role, with_role},
    terminal::{Terminal, row, table},
    visibility::require_inputs,
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\u{1b}[2J\u{1b}[H";

pub(crate) fn run(cluster: &dyn Cluster, application: &str, watch: bool, terminal: &mut Terminal<'_>) -> Result {
    let mut admin = ClusterAdmin::open(cluster)?;
    loop {
        match fetch(cluster, &mut admin, application) {
            Ok((role, lags)) => {
                let clear = if watch && terminal.is_watched { CLEAR_SCREEN } else { "" };
                let heading = role.as_ref().map(Role::text).unwrap_or_default();
                terminal.print(
                    || format!("{clear}{heading}{}", text(&lags)),
                    || with_role(json_of(application, &lags), role.as_ref()),
                )?;
            }
            // In watch mode, keep running until the outage ends.
            Err(failure) if watch && failure.exit == Exit::Unreachable => terminal.line(&failure.message)?,
            Err(failure) => return Err(failure),
        }
        if !watch {
            return Ok(());
        }
        thread::sleep(REFRESH_INTERVAL);
    }
}

fn fetch(cluster: &dyn Cluster, admin: &mut ClusterAdmin, id: &str) -> Result<(Option<Role>, Vec<PartitionLag>)> {
    let application = admin.existing_application(id)?;
    require_inputs(cluster, admin, id, &application)?;
    let (mut role, lags) = (
        Role::read(cluster, id, &application)?,
        admin.partition_lags(&application)?,
    );
    role.iter_mut().try_for_each(|role| role.check_progress(admin))?;
    Ok((role, lags))
}

pub(crate) fn lag_by_topic(lags: &[PartitionLag]) -> BTreeMap<&str, i64> {
    let mut sums = BTreeMap::new();
    for position in lags {
        *sums.entry(&*position.partition.topic).or_default() += position.lag;
    }
    sums
}

fn text(lags: &[PartitionLag]) -> String {
    let mut rows = vec![row(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG"])];
    for (topic, sum) in lag_by_topic(lags) {
        let topic_lags = lags.iter().filter(|p| &*p.partition.topic == topic);
        rows.extend(topic_lags.map(|p| {
            [
                topic.to_owned(),
                p.partition.partition.to_string(),
                p.committed.map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
                p.end.to_string(),
                p.lag.to_string(),
            ]
        }));
        rows.push([topic, "total", "-", "-", &sum.to_string()].map(str::to_owned));
    }
    let all: i64 = lags.iter().map(|p| p.lag).sum();
    format!("{}lag of all topics: {all}\n", table(&rows))
}

pub(crate) fn json_of_partitions(lags: &[PartitionLag]) -> Value {
    let to_json = |p: &PartitionLag| {
        json!({
            "topic": &*p.partition.topic,
            "partition": p.partition.partition,
            "committed": p.committed,
            "end": p.end,
            "lag": p.lag,
        })
    };
    lags.iter().map(to_json).collect()
}

fn json_of(application: &str, lags: &[PartitionLag]) -> Value {
    json!({
        "application": application,
        "lag": lags.iter().map(|p| p.lag).sum::<i64>(),
        "topics": lag_by_topic(lags),
        "partitions": json_of_partitions(lags),
    })
}
