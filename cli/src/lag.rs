//! The `lag` command.
use std::{collections::BTreeMap, thread, time::Duration};

use millstream::cluster::Cluster;
use serde_json::{Value, json};

use crate::{
    failure::{Exit, Result},
    operator::{Operator, Position},
    terminal::{Terminal, row, table},
};

const REFRESH: Duration = Duration::from_secs(2);
const CLEAR: &str = "\u{1b}[2J\u{1b}[H";

pub(crate) fn run(cluster: &dyn Cluster, application: &str, watch: bool, terminal: &mut Terminal<'_>) -> Result {
    let mut operator = Operator::open(cluster)?;
    loop {
        match fetch(&mut operator, application) {
            Ok(positions) => {
                let clear = if watch && terminal.is_watched { CLEAR } else { "" };
                terminal.print(
                    || clear.to_owned() + &text(&positions),
                    || json_of(application, &positions),
                )?;
            }
            // In watch mode, keep running until the outage ends.
            Err(failure) if watch && failure.exit == Exit::Unreachable => terminal.line(&failure.message)?,
            Err(failure) => return Err(failure),
        }
        if !watch {
            return Ok(());
        }
        thread::sleep(REFRESH);
    }
}

fn fetch(operator: &mut Operator, application: &str) -> Result<Vec<Position>> {
    let application = operator.existing(application)?;
    operator.positions(&application)
}

/// Sums the lag by topic.
pub(crate) fn sums(positions: &[Position]) -> BTreeMap<&str, i64> {
    let mut sums = BTreeMap::new();
    for position in positions {
        *sums.entry(&*position.partition.topic).or_default() += position.lag;
    }
    sums
}

fn text(positions: &[Position]) -> String {
    let mut rows = vec![row(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG"])];
    for (topic, sum) in sums(positions) {
        let of_topic = positions.iter().filter(|p| &*p.partition.topic == topic);
        rows.extend(of_topic.map(|p| {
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
    let all: i64 = positions.iter().map(|p| p.lag).sum();
    format!("{}lag of all topics: {all}\n", table(&rows))
}

pub(crate) fn json_of_partitions(positions: &[Position]) -> Value {
    let of = |p: &Position| {
        json!({
            "topic": &*p.partition.topic,
            "partition": p.partition.partition,
            "committed": p.committed,
            "end": p.end,
            "lag": p.lag,
        })
    };
    positions.iter().map(of).collect()
}

fn json_of(application: &str, positions: &[Position]) -> Value {
    json!({
        "application": application,
        "lag": positions.iter().map(|p| p.lag).sum::<i64>(),
        "topics": sums(positions),
        "partitions": json_of_partitions(positions),
    })
}
