//! An instance replaces an earlier instance with the same `instance_name`, without waiting for a session timeout.

use std::{path::Path, time::Duration};

use millstream::{ErrorKind, prelude::*};

use crate::support::{self, Lines, close, error_of, running_app, until, word_count};

const PROTOCOLS: [GroupProtocol; 2] = [GroupProtocol::Streams, GroupProtocol::Classic];

fn named_instance(name: &str, dir: &Path) -> KafkaStreamsBuilder {
    support::app(dir)
        .instance_name(name)
        .transaction_timeout(minutes(5))
        .on_uncaught_error(|_| UncaughtAction::ReplaceThread)
}

#[tokio::test]
async fn a_replacement_without_a_disk_takes_over_and_aborts_the_open_transaction() {
    for protocol in PROTOCOLS {
        let (cluster, root) = (support::cluster(), tempfile::tempdir().unwrap());
        let start = |name, dir, interval| {
            let app = named_instance(name, &root.path().join::<&str>(dir))
                .group_protocol(protocol)
                .stream_threads(2);
            app.commit_interval(interval).start_on(cluster.clone(), word_count())
        };
        let mut lines = Lines::new(&cluster);
        lines.send_many(60);
        let other = start("pod-10", "a", millis(30)).await.unwrap();
        let first = start("pod-1", "b", minutes(4)).await.unwrap();
        until("pod-1 has an open transaction", || {
            lines.send_many(1);
            cluster.open_transactions().iter().any(|id| id.contains("@pod-1-"))
        })
        .await;
        first
            .close(CloseOptions::default().timeout(Duration::ZERO))
            .await
            .unwrap_err();
        let second = start("pod-1", "c", millis(30)).await.unwrap();
        lines.send_many(60);
        lines.assert_counted_once(&cluster).await;
        for app in [second, other] {
            close(app).await;
        }
    }
}

#[tokio::test]
async fn older_of_two_instances_with_the_same_name_stops_and_results_stay_exact() {
    for protocol in PROTOCOLS {
        let (cluster, root) = (support::cluster(), tempfile::tempdir().unwrap());
        let start = |dir: &str| {
            let app = named_instance("pod", &root.path().join(dir)).group_protocol(protocol);
            app.start_on(cluster.clone(), word_count())
        };
        let mut lines = Lines::new(&cluster);
        let mut older = start("a").await.unwrap();
        // The second round simulates a process supervisor that restarts the stopped instance.
        for dir in ["b", "a"] {
            let newer = start(dir).await.unwrap();
            until("the older instance stops", || {
                lines.send_many(1);
                older.error().is_some()
            })
            .await;
            let error = error_of(&older).await;
            assert_eq!(error.kind(), ErrorKind::Configuration);
            assert!(error.message().contains("instance_name `pod`"), "{error}");
            lines.assert_counted_once(&cluster).await;
            older = newer;
        }
        close(older).await;
    }
}

#[tokio::test]
async fn two_instances_that_start_together_under_one_name_do_not_both_run() {
    let (cluster, root) = (support::cluster(), tempfile::tempdir().unwrap());
    let start = |dir: &str| named_instance("pod", &root.path().join(dir)).start_on(cluster.clone(), word_count());
    let apps: [_; 2] = tokio::join!(start("a"), start("b")).into();
    until("one instance is rejected", || {
        let mut errors = apps
            .iter()
            .filter_map(|app| app.as_ref().map_or_else(|e| Some(e.clone()), KafkaStreams::error));
        errors.any(|error| error.message().contains("instance_name `pod`"))
    })
    .await;
}

#[tokio::test]
async fn a_new_topology_does_not_wait_for_a_predecessor_that_remained_in_the_group() {
    let (cluster, dir) = (support::cluster(), tempfile::tempdir().unwrap());
    for stores in [&["a"][..], &["a", "b"]] {
        let builder = StreamsBuilder::like_kafka_streams();
        let lines = builder.stream::<String, String>("lines").group_by_key();
        for store in stores {
            lines.count_with(*store).to_stream().to("counts");
        }
        let app = running_app(named_instance("pod", dir.path()), &cluster, builder.build().unwrap()).await;
        app.close(CloseOptions::default().remain_in_group()).await.unwrap();
    }
}
