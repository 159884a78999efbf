//! State that release 8dcc7d3c has written with its defaults continues after the changelog's upgrade steps.
//!
//! Those defaults were at-least-once without `exact()`, and a grace period of an hour for rolling features.
mod program;

use std::{collections::BTreeMap, process::Command, time::UNIX_EPOCH};

use millstream::prelude::*;
use millstream_integration_tests::kafka::KafkaServer;

use super::release;
use crate::support::unique;

const CARDS: i64 = 5;
const BATCH: i64 = 100;
/// Just over ten minutes, so that the remainders by three alternate.
const STEP_MS: i64 = 600_001;

fn released_source() -> String {
    let lines = include_str!("program.rs").lines();
    let source = Vec::from_iter(lines.filter(|line| !line.ends_with("// step"))).join("\n");
    let main = "fn main() -> Result<(), BoxError> { run(&Vec::from_iter(std::env::args().skip(1))) }";
    format!("{}\n{main}\n", source.replace("like_kafka_streams", "new"))
}

#[test]
fn unnamed_stores_and_rolling_features_continue_from_local_state_and_from_changelogs() {
    let released = release::build_source("8dcc7d3c", "defaults-app", &released_source());
    let server = KafkaServer::shared().unwrap();
    let cluster = server.access().connect().unwrap();
    let origin = (UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 3 * BATCH * STEP_MS) / 3 * 3;
    for builder in ["exact", "other"] {
        let (name, dir) = (unique("defaults"), tempfile::tempdir().unwrap());
        let [cards, payments, totals, counts] =
            ["cards", "payments", "totals", "counts"].map(|topic| format!("{name}-{topic}"));
        cluster
            .create_topics(&[&cards, &payments, &totals, &counts], 3)
            .unwrap();
        let write = |topic: &str, numbers: std::ops::Range<i64>| {
            let mut writer = cluster.writer::<String, i64>(topic, StringSerde, I64Serde).unwrap();
            for (card, time) in numbers.map(|n| (n.rem_euclid(CARDS), origin + n * STEP_MS)) {
                writer.send_at(card.to_string(), time, time).unwrap();
            }
            writer.flush().unwrap();
        };
        write(&cards, -CARDS..0);
        for (round, state) in (0..).zip(["a", "a", "b"]) {
            // Each round repeats the last payment of the one before.
            let end = (round + 1) * BATCH;
            write(&payments, (round * BATCH - 1).max(0)..end);
            let state = dir.path().join(state).display().to_string();
            let arguments = [server.bootstrap(), &name, &state, builder].map(str::to_owned);
            match round {
                0 => assert!(Command::new(&released).args(arguments).status().unwrap().success()),
                _ => program::run(&arguments).unwrap(),
            }
            let read = |topic: &str| cluster.read::<String, i64>(topic, StringSerde, I64Serde).unwrap();
            let mut all = read(&totals);
            all.sort_by_key(|(card, _)| card.clone());
            let expected = (0..CARDS).flat_map(|card| (1..=end / CARDS).map(move |total| (card.to_string(), total)));
            assert_eq!(all, Vec::from_iter(expected), "{builder}, round {round}");
            let expected = [1, 2].map(|rest| (rest.to_string(), (end + 2 - rest) / 3));
            assert_eq!(
                BTreeMap::from_iter(read(&counts)),
                expected.into(),
                "{builder}, round {round}"
            );
        }
    }
}
