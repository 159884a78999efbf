//! Tests of `millstream reset`, including interrupted resets.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicI64},
};

use crate::support::{
    self, APP, cluster, command, count, counts, fail, faulty::Faulty, run_word_count, start, succeed, write,
};
use millstream::cluster::{Cluster, OffsetToCommit, TopicPartition};
use millstream::prelude::*;
use millstream_cli::Exit;

fn expected(words: &[(&str, i64)]) -> BTreeMap<String, i64> {
    words.iter().map(|(word, count)| ((*word).to_owned(), *count)).collect()
}

fn internal_topics(cluster: &MemoryCluster) -> Vec<String> {
    let topics = cluster.topics().into_iter();
    topics.filter(|topic| topic.starts_with("count-")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_reset_everything_is_counted_again_exactly_once() {
    let (cluster, dir) = run_word_count(&["a b", "b c"]).await;
    let state = dir.path().to_str().unwrap();
    let all = expected(&[("a", 1), ("b", 2), ("c", 1)]);
    assert_eq!(counts(&cluster), all);
    let written = cluster.read("counts", StringSerde, I64Serde).unwrap().len();

    let (before, offsets) = (cluster.topics(), cluster.committed_offsets(APP));
    let text = succeed(&cluster, &["reset", APP, "--dry-run"]);
    assert!(
        text.contains("-changelog") && text.contains("-repartition") && text.contains("at offset 0"),
        "{text}"
    );
    assert_eq!((cluster.topics(), cluster.committed_offsets(APP)), (before, offsets));
    assert_eq!(fail(&cluster, &["reset", APP]).exit, Exit::Refused, "not confirmed");

    for _ in 0..2 {
        succeed(&cluster, &["reset", APP, "--yes", "--state-dir", state]);
        assert_eq!(internal_topics(&cluster), Vec::<String>::new());
    }
    count(&cluster, dir.path()).await;
    assert_eq!(counts(&cluster), all);
    assert!(
        cluster.read("counts", StringSerde, I64Serde).unwrap().len() > written,
        "nothing was counted again"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_rebuilds_the_state_for_a_rejected_change() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let run = async |size| {
        let builder = StreamsBuilder::like_kafka_streams();
        let clicks = builder.stream::<String, i64>("clicks").group_by_key();
        let counts = clicks.windowed_by(TimeWindows::of(days(size))).count_with("per-day");
        counts
            .to_stream()
            .map(|w, n| (w.key.clone(), n.unwrap_or(0)))
            .to("counts");
        let app = KafkaStreams::builder(APP)
            .commit_interval(millis(50))
            .state_dir(dir.path());
        let app = app.start_on(cluster.clone(), builder.build().unwrap()).await?;
        app.until_caught_up(support::TIMEOUT).await?;
        app.close(CloseOptions::default()).await
    };
    cluster.create_topics(&["clicks"], 1).unwrap();
    cluster.write("clicks", StringSerde, I64Serde, [("ann", 1)]).unwrap();
    run(1).await.unwrap();
    cluster.write("clicks", StringSerde, I64Serde, [("ann", 1)]).unwrap();
    let error = run(10_000).await.unwrap_err();
    assert!(error.message().contains("millstream reset"), "{error}");
    succeed(&cluster, &["reset", APP, "--yes"]);
    run(10_000).await.unwrap();
    assert_eq!(counts(&cluster), expected(&[("ann", 2)]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rerun_completes_a_reset_interrupted_at_any_step() {
    for takes_effect in [false, true] {
        let mut interruptions = 0;
        for changes in 0.. {
            let (cluster, dir) = run_word_count(&["a b", "b c"]).await;
            let state = dir.path().to_str().unwrap();
            let faulty = Faulty {
                cluster: cluster.clone(),
                remaining_successes: Arc::new(AtomicI64::new(changes)),
                takes_effect,
                is_committing: false,
            };
            // With `latest`, a reset that lost track of the input topics would start at other offsets.
            let reset = [
                "reset",
                APP,
                "--yes",
                "--from",
                "latest",
                "--accept-loss",
                "--state-dir",
                state,
            ];
            let (outcome, text) = command(&faulty, &reset);
            let is_interrupted = match outcome {
                Ok(exit) => {
                    assert_eq!(exit, Exit::Done, "{text}");
                    false
                }
                Err(failure) => {
                    assert!(failure.message.contains("Run the same command again"), "{failure}");
                    true
                }
            };
            if is_interrupted {
                succeed(&cluster, &reset);
            }
            assert_eq!(
                internal_topics(&cluster),
                Vec::<String>::new(),
                "after {changes} changes"
            );
            write(&cluster, &["b"]);
            count(&cluster, dir.path()).await;
            assert_eq!(counts(&cluster)["b"], 1, "after {changes} changes");
            if !is_interrupted {
                break;
            }
            interruptions += 1;
        }
        assert!(
            interruptions >= 7,
            "each step that changes the cluster is interrupted: {interruptions}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_application_is_not_reset() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    write(&cluster, &["a"]);
    let app = start(&cluster, dir.path()).await;
    app.until_caught_up(support::TIMEOUT).await.unwrap();
    let before = cluster.topics();
    let failure = fail(&cluster, &["reset", APP, "--yes"]);
    assert_eq!(failure.exit, Exit::Refused);
    assert!(failure.message.contains("Stop all of its instances"), "{failure}");
    assert_eq!(cluster.topics(), before);
    app.close(CloseOptions::default()).await.unwrap();
}

#[test]
fn reset_keeps_the_topics_of_an_application_with_a_longer_id() {
    let cluster = cluster();
    cluster
        .create_topics(
            &["count-x-changelog", "count-eu-x-changelog", "countdown-x-changelog"],
            1,
        )
        .unwrap();
    let mut groups = cluster.group_admin("test").unwrap();
    let offset = |topic: &str| OffsetToCommit::new(TopicPartition::new(topic, 0), 0, "");
    for group in [APP, "count-eu"] {
        groups.commit(group, &[offset("lines")], support::TIMEOUT).unwrap();
    }
    let failure = fail(&cluster, &["reset", APP, "--yes"]);
    assert_eq!((failure.exit, cluster.topics().len()), (Exit::Refused, 5), "{failure}");
    assert!(failure.message.contains("count-x-changelog") && !failure.message.contains("count-eu"));
    succeed(&cluster, &["reset", APP, "--yes", "--internal-topic", "none"]);
    assert_eq!(cluster.topics().len(), 5);
    let text = succeed(
        &cluster,
        &["reset", APP, "--yes", "--internal-topic", "count-x-changelog"],
    );
    assert!(text.contains("may belong to count-eu"), "{text}");
    let left = ["count-eu-x-changelog", "countdown-x-changelog", "counts", "lines"];
    assert_eq!(cluster.topics(), left);
    succeed(
        &cluster,
        &["reset", APP, "--yes", "--internal-topic", "count-eu-x-changelog"],
    );
    assert_eq!(cluster.topics(), &left[1..]);
    let failure = fail(&cluster, &["reset", APP, "--yes", "--internal-topic", "lines"]);
    assert_eq!(failure.exit, Exit::Usage);
}

#[test]
fn unknown_application_is_not_reset() {
    assert_eq!(fail(&cluster(), &["reset", "cuont", "--yes"]).exit, Exit::Missing);
}

async fn process(cluster: &MemoryCluster, topology: &Topology, protocol: GroupProtocol) {
    let app = KafkaStreams::builder(APP).group_protocol(protocol);
    support::run_to_end(app, cluster, topology.clone()).await;
}

#[tokio::test]
async fn subscription_topics_of_foreign_key_joins_are_deleted() {
    let builder = StreamsBuilder::like_kafka_streams();
    let [orders, items] = ["orders", "items"].map(|topic| builder.table::<String, String>(topic));
    let (item_of, joined) = (|item: &String| item.clone(), |_: &String, name: &String| name.clone());
    orders.join_on(&items, item_of, joined).to_stream().to("out");
    let topology = builder.build().unwrap();
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let cluster = MemoryCluster::new();
        let named = [
            "count-x-subscription-registration-topic",
            "count-x-subscription-response-topic",
        ];
        cluster.create_topics(&named, 1).unwrap();
        cluster
            .create_topics(&["orders", "items", "out", "count-my-topic"], 2)
            .unwrap();
        for topic in ["orders", "items"] {
            cluster.write(topic, StringSerde, StringSerde, [("a", "a")]).unwrap();
        }
        process(&cluster, &topology, protocol).await;
        succeed(&cluster, &["reset", APP, "--yes"]);
        assert_eq!(internal_topics(&cluster), ["count-my-topic", named[0], named[1]]);
        let [registration, response] = named.map(|topic| format!("--internal-topic={topic}"));
        succeed(&cluster, &["reset", APP, "--yes", &registration, &response]);
        assert_eq!(internal_topics(&cluster), ["count-my-topic"]);
    }
}

#[tokio::test]
async fn topic_from_earliest_keeps_the_rows_of_a_table() {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["orders", "out"], 2).unwrap();
    cluster
        .create_topic("prices", 2, &[("cleanup.policy", "compact")])
        .unwrap();
    for topic in ["prices", "orders"] {
        let mut writer = cluster.writer(topic, StringSerde, I64Serde).unwrap();
        writer.send_at("tea", 3, 1_000).unwrap();
        writer.flush().unwrap();
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let prices = builder.table::<String, i64>("prices");
    builder
        .stream::<String, i64>("orders")
        .join(&prices, |amount, price| amount * price)
        .to("out");
    let topology = builder.build().unwrap();
    process(&cluster, &topology, GroupProtocol::Streams).await;
    let before = cluster.read("out", StringSerde, I64Serde).unwrap().len();

    assert!(!succeed(&cluster, &["reset", APP, "--dry-run"]).contains("loss"));
    let text = succeed(&cluster, &["reset", APP, "--from", "2h", "--dry-run"]);
    assert!(text.contains("loss: ") && text.contains("prices=earliest"), "{text}");
    assert_eq!(
        fail(&cluster, &["reset", APP, "--yes", "--from", "2h"]).exit,
        Exit::Refused
    );
    let reset = ["reset", APP, "--yes", "--from", "2h", "--topic-from", "prices=earliest"];
    for wrong in ["prizes=earliest", "out=earliest", "prices=latest"] {
        let failure = fail(&cluster, &[&reset[..], &["--topic-from", wrong]].concat());
        assert_eq!(failure.exit, Exit::Usage, "{wrong}");
    }
    assert!(!succeed(&cluster, &reset).contains("loss"));
    cluster.write("orders", StringSerde, I64Serde, [("tea", 5)]).unwrap();
    process(&cluster, &topology, GroupProtocol::Streams).await;
    assert_eq!(
        cluster.read("out", StringSerde, I64Serde).unwrap()[before..],
        [("tea".to_owned(), 15)]
    );
}

#[tokio::test]
async fn a_count_of_a_compacted_or_recreated_input_is_not_reset_unasked() {
    for (policy, cause) in [("compact", "is compacted"), ("delete", "created again")] {
        let cluster = MemoryCluster::new();
        let create = || cluster.create_topic("in", 1, &[("cleanup.policy", policy)]).unwrap();
        create();
        cluster
            .write("in", StringSerde, I64Serde, [("a", 1), ("a", 2)])
            .unwrap();
        let builder = StreamsBuilder::like_kafka_streams();
        let _counts = builder.stream::<String, i64>("in").group_by_key().count();
        process(&cluster, &builder.build().unwrap(), GroupProtocol::Streams).await;
        if policy == "delete" {
            let mut admin = cluster.admin("test").unwrap();
            admin.delete_topics(&["in".to_owned()], support::TIMEOUT).unwrap();
            create();
        }
        let text = succeed(&cluster, &["reset", APP, "--dry-run"]);
        assert!(text.contains(cause), "{text}");
        assert_eq!(fail(&cluster, &["reset", APP, "--yes"]).exit, Exit::Refused);
        succeed(&cluster, &["reset", APP, "--yes", "--accept-loss"]);
    }
}

fn delete_group(cluster: &MemoryCluster) {
    let mut groups = cluster.group_admin("test").unwrap();
    groups.delete(APP, support::TIMEOUT).unwrap();
}

#[tokio::test]
async fn a_start_position_is_not_ignored_when_the_group_has_expired() {
    let cluster = cluster();
    write(&cluster, &["a a"]);
    process(&cluster, &support::topology(), GroupProtocol::Streams).await;
    delete_group(&cluster);
    let failure = fail(&cluster, &["reset", APP, "--yes", "--from", "latest"]);
    assert!(failure.message.contains("--topic-from"));
    succeed(
        &cluster,
        &["reset", APP, "--yes", "--topic-from", "lines=latest", "--accept-loss"],
    );
    write(&cluster, &["a"]);
    process(&cluster, &support::topology(), GroupProtocol::Streams).await;
    assert_eq!(counts(&cluster)["a"], 1);
}

#[tokio::test]
async fn reset_recovers_from_lost_offsets_and_changelogs() {
    let losses: [fn(&MemoryCluster); 2] = [delete_group, |cluster| {
        let mut admin = cluster.admin("test").unwrap();
        admin
            .delete_topics(&internal_topics(cluster), support::TIMEOUT)
            .unwrap();
    }];
    for lose in losses {
        let (cluster, dir) = run_word_count(&["a a"]).await;
        lose(&cluster);
        // Without `--state-dir` the stale local state remains, as it would on the application's other machines.
        succeed(&cluster, &["reset", APP, "--yes"]);
        write(&cluster, &["a"]);
        count(&cluster, dir.path()).await;
        assert_eq!(counts(&cluster)["a"], 3);
    }
}

#[tokio::test]
async fn state_that_cannot_be_rebuilt_is_reset_only_with_accept_loss() {
    let (cluster, dir) = run_word_count(&["a a"]).await;
    write(&cluster, &["a"]);
    let first = TopicPartition::new("lines", 0);
    cluster
        .admin("test")
        .unwrap()
        .delete_records(&[(first, 2)], support::TIMEOUT)
        .unwrap();
    let before = cluster.topics();
    for has_expired in [false, true] {
        if has_expired {
            delete_group(&cluster);
        }
        let failure = fail(&cluster, &["reset", APP, "--yes"]);
        assert!(failure.message.contains("the oldest records of lines"), "{failure}");
        assert!(failure.message.contains("--accept-loss"), "{failure}");
        assert_eq!((failure.exit, &cluster.topics()), (Exit::Refused, &before));
    }
    succeed(&cluster, &["reset", APP, "--yes", "--accept-loss"]);
    write(&cluster, &["a"]);
    count(&cluster, dir.path()).await;
    assert_eq!(counts(&cluster)["a"], 1);
}

/// Counts `input` in the store `counts`, and reads `other` without state.
fn counting(input: &str, other: &str) -> Topology {
    let builder = StreamsBuilder::exact();
    drop(builder.stream::<String, i64>(input).group_by_key().count_with("counts"));
    builder.stream::<String, i64>(other).for_each(|_, _| {});
    builder.build().unwrap()
}

#[tokio::test]
async fn a_reset_keeps_an_input_whose_name_looks_internal() {
    let inputs = ["count-orders-changelog", "count-returns-repartition"];
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
        let cluster = MemoryCluster::new();
        cluster.create_topics(&inputs, 1).unwrap();
        for topic in inputs {
            cluster.write(topic, StringSerde, I64Serde, [("ann", 1)]).unwrap();
        }
        process(&cluster, &counting(inputs[0], inputs[1]), protocol).await;
        let failure = fail(&cluster, &["reset", APP, "--yes", "--internal-topic", inputs[0]]);
        assert!(failure.message.contains("is an input"), "{failure}");
        succeed(&cluster, &["reset", APP, "--yes"]);
        assert_eq!(cluster.topics(), inputs);
        let offsets = cluster.committed_offsets(APP).into_iter().map(|o| o.offset);
        assert_eq!(Vec::from_iter(offsets), [0, 0]);
    }
}

#[tokio::test]
async fn a_reset_keeps_the_topics_of_another_manifest_whose_group_has_expired() {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["a", "b"], 1).unwrap();
    for id in [APP, "count-eu"] {
        support::run_to_end(KafkaStreams::builder(id), &cluster, counting("a", "b")).await;
    }
    cluster.delete_group("count-eu").unwrap();
    let (changelog, manifest) = ("count-eu-counts-changelog", "count-eu-millstream-manifest");
    let text = succeed(&cluster, &["reset", APP, "--yes"]);
    assert!(text.contains("may belong to count-eu"), "{text}");
    let failure = fail(&cluster, &["reset", APP, "--yes", "--internal-topic", changelog]);
    assert!(failure.message.contains("manifest of count-eu"), "{failure}");
    assert_eq!(internal_topics(&cluster), [changelog, manifest]);
}
