//! The request IDs, replies and rolling features that release 6b86b4da has stored must continue exactly.
use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Stdio},
    time::UNIX_EPOCH,
};

use millstream::prelude::*;
use millstream_integration_tests::kafka::KafkaServer;

use super::release;
use crate::support::{Process, TIMEOUT, unique};

const CARDS: usize = 3;

/// Computes the reply of `service-app` to the last of these requests, which go to the cards in turn.
fn expected(times: &[i64]) -> String {
    let now = times[times.len() - 1];
    let features = [now - 2_000, (now - 20_000) / 1_000 * 1_000].map(|start| {
        let recent = times
            .iter()
            .rev()
            .step_by(CARDS)
            .take_while(move |time| **time >= start);
        let distinct = BTreeSet::from_iter(recent.clone().map(|time| time % 31)).len();
        let amounts = recent.map(|time| time % 97);
        (
            amounts.clone().sum::<i64>(),
            amounts.clone().max(),
            distinct,
            Vec::from_iter(amounts.take(3)),
        )
    });
    format!("{features:?}")
}

#[test]
fn retries_and_features_continue_from_local_state_and_from_changelogs() {
    let released = release::build("6b86b4da", "service-app.rs");
    let (server, runtime) = (KafkaServer::shared().unwrap(), tokio::runtime::Runtime::new().unwrap());
    for option in [None, Some("--repartition")] {
        let (name, dir, cluster) = (
            unique("upgrade"),
            tempfile::tempdir().unwrap(),
            server.access().connect().unwrap(),
        );
        let [input, output] = ["in", "out"].map(|topic| format!("{name}-{topic}"));
        cluster.create_topics(&[&input, &output], 6).unwrap();
        let client = cluster
            .requester::<i64, i64, String>(&input, &output)
            .unwrap()
            .timeout(TIMEOUT);
        let origin = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 60_000;
        let times = Vec::from_iter((0..600).map(|n| origin + n * 90 + n * n % 83));
        let current = Path::new(env!("CARGO_BIN_EXE_service-app"));
        // Each run repeats all earlier requests. The last one restores rows of both versions.
        for (program, state, count) in [(&*released, "a", 300), (current, "a", 400), (current, "b", 600)] {
            let mut command = Command::new(program);
            command
                .args([server.bootstrap(), &name])
                .arg(dir.path().join(state))
                .args(option);
            let mut app = Process(command.stdin(Stdio::piped()).spawn().unwrap());
            let call = |n: usize| {
                client
                    .request((n % CARDS) as i64, times[n])
                    .id(n.to_string())
                    .into_future()
            };
            let replies = runtime.block_on(async { futures::future::join_all((0..count).map(call)).await });
            assert!(app.0.wait().unwrap().success());
            for (n, reply) in replies.into_iter().enumerate() {
                assert_eq!(reply, Ok(expected(&times[..=n])), "request {n} of {count}, {option:?}");
            }
        }
    }
}
