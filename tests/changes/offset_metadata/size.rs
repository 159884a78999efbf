//! Tests that commits stay within Kafka's size limits for the metadata of one offset and for a whole commit.

use std::collections::BTreeSet;

use base64::{Engine, engine::general_purpose::STANDARD};
use millstream::{
    cluster::{Cluster, OffsetToCommit, TopicPartition},
    internal::cluster::codes,
    prelude::*,
};

use crate::support::{
    commit_offsets,
    site::{HOUR, TestEnv, ago, echo, topology, unconfirmed_payments, write_window_counts},
};

/// Returns the committed offsets of a count over several topics, with a record in each.
async fn offsets_of_a_count(topics: usize, partitions: i32) -> Vec<OffsetToCommit> {
    let names: Vec<String> = (0..topics).map(|n| format!("in-{n}")).collect();
    let env = TestEnv::new(&names.iter().map(String::as_str).collect::<Vec<_>>(), partitions);
    names.iter().for_each(|name| env.write(name, [("ann", 1, ago(HOUR))]));
    let counts = topology(|builder| {
        let _counts = builder
            .stream::<String, i64>(Consumed::topics(names))
            .group_by_key()
            .count_with("counts");
    });
    env.run(counts).await.unwrap();
    env.cluster.committed_offsets("shop")
}

fn max_len(offsets: &[OffsetToCommit]) -> usize {
    offsets.iter().map(|offset| offset.metadata.len()).max().unwrap()
}

/// Returns the names of the entries in offset metadata. They follow 13 bytes of version, partition time and count.
fn entry_names(metadata: &str) -> Vec<Vec<u8>> {
    let (bytes, mut names) = (STANDARD.decode(metadata).unwrap(), Vec::new());
    let mut rest = bytes.get(13..).unwrap_or_default();
    while let Some((length, tail)) = rest.split_first_chunk::<4>() {
        let (name, tail) = tail.split_at(u32::from_be_bytes(*length) as usize);
        names.push(name.to_vec());
        rest = &tail[8..];
    }
    names
}

/// The coordinator writes all offsets of a request as one batch, whose size the in-process cluster limits.
#[tokio::test]
async fn one_thread_commits_2000_partitions() {
    let offsets = offsets_of_a_count(100, 20).await;
    assert_eq!(offsets.len(), 2000);
    assert!(max_len(&offsets) <= 300, "{} bytes", max_len(&offsets));
}

/// Kafka Streams merges the metadata entries of all partitions of a task, and commits all of them with each partition.
#[tokio::test]
async fn kafka_streams_can_commit_the_metadata_that_it_takes_over() {
    let offsets = offsets_of_a_count(80, 1).await;
    let union: BTreeSet<_> = offsets
        .iter()
        .flat_map(|offset| entry_names(&offset.metadata))
        .collect();
    let length = (13 + union.iter().map(|name| 12 + name.len()).sum::<usize>()).div_ceil(3) * 4;
    assert!(length <= 400, "Kafka Streams would commit {length} bytes");
}

#[tokio::test]
async fn ordinary_topologies_commit_at_most_300_bytes_per_offset() {
    type Define = fn(&StreamsBuilder, &KStream<String, i64>);
    let cases: [Define; 6] = [
        |_, input| {
            let windows = input
                .group_by(|_, n| n.to_string())
                .windowed_by(TimeWindows::of(minutes(1)));
            write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count(), 0);
        },
        |_, input| {
            let counts = input.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count();
            write_window_counts(
                &counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
                0,
            );
        },
        |builder, input| {
            let other = builder.stream::<String, i64>("other");
            input
                .join_stream(&other, |a, b| a + b, JoinWindows::of(minutes(1)))
                .to("out");
        },
        |builder, input| {
            input
                .join(&builder.table::<String, i64>("other"), |a, b| a + b)
                .to("out")
        },
        |_, input| unconfirmed_payments(&echo(input)).to("out"),
        |_, input| unconfirmed_payments(&input.select_key(|_, n| n.to_string()).repartition()).to("out"),
    ];
    let mut lengths = Vec::new();
    for (define, is_ordered) in cases.into_iter().flat_map(|define| [(define, false), (define, true)]) {
        let env = TestEnv::new(&["in", "other", "out"], 2);
        for topic in ["other", "in"] {
            env.write(
                topic,
                (0..100).map(|n| (format!("key {}", n % 7), n, ago(HOUR) + n * 1000)),
            );
        }
        let topology = topology(|builder| {
            if is_ordered {
                builder.event_time(EventTime::ordered());
            }
            define(builder, &builder.stream("in"));
        });
        env.run(topology).await.unwrap();
        lengths.push(max_len(&env.cluster.committed_offsets("shop")));
    }
    assert!(lengths.iter().all(|length| *length <= 300), "{lengths:?}");
}

#[tokio::test]
async fn only_an_ordered_topology_commits_compact_offsets() {
    let env = TestEnv::new(&["in", "out"], 1);
    let run = async |stores: &[&str], is_ordered| {
        env.write("in", [("ann", 1, ago(HOUR))]);
        let topology = topology(|builder| {
            if is_ordered {
                builder.event_time(EventTime::ordered());
            }
            let input = builder.stream::<String, i64>("in").group_by_key();
            let counts: Vec<_> = stores.iter().map(|store| input.count_with(*store)).collect();
            counts[0].to_stream().to("out");
        });
        env.run(topology).await.unwrap();
        STANDARD
            .decode(&env.cluster.committed_offsets("shop")[0].metadata)
            .unwrap()[0]
    };
    let delete_manifest = || env.delete("shop-millstream-manifest");
    let (kafka_streams, compact) = (2, b'M');
    assert_eq!(run(&["a"], false).await, kafka_streams);
    delete_manifest();
    assert_eq!(run(&["a"], true).await, compact);
    assert_eq!(run(&["a"], true).await, compact);
    assert_eq!(run(&["a", "b"], true).await, compact);
    delete_manifest();
    assert_eq!(run(&["a", "b"], true).await, compact);
    assert_eq!(run(&["a", "b"], false).await, kafka_streams);
    assert_eq!(env.values("out", "ann"), [1, 2, 3, 4, 5, 6]);
}

#[tokio::test]
async fn unknown_entries_are_committed_again() {
    let env = TestEnv::new(&["in", "out"], 1);
    let copy = || topology(|builder| builder.stream::<String, i64>("in").to("out"));
    env.write("in", [("ann", 1, 0)]);
    env.run(copy()).await.unwrap();
    let mut offsets = env.cluster.committed_offsets("shop");
    let entry = [&[2][..], &[0; 8], &[0, 0, 0, 1], &[0, 0, 0, 7], b"#future", &[7; 8]];
    offsets[0].metadata = STANDARD.encode(entry.concat());
    commit_offsets(&env.cluster, "shop", &offsets);
    env.write("in", [("ann", 2, 0)]);
    env.run(copy()).await.unwrap();
    let committed = &env.cluster.committed_offsets("shop")[0];
    assert_eq!(committed.offset, 2);
    assert!(entry_names(&committed.metadata).contains(&b"#future".to_vec()));
}

#[test]
fn in_process_cluster_enforces_the_offset_metadata_limit() {
    let env = TestEnv::new(&["in"], 1000);
    let mut groups = env.cluster.group_admin("operator").unwrap();
    let mut commit = |partitions: i32, bytes: usize| {
        let offset = |partition| OffsetToCommit::new(TopicPartition::new("in", partition), 0, "A".repeat(bytes));
        let offsets: Vec<_> = (0..partitions).map(offset).collect();
        groups
            .commit("shop", &offsets, env.time_left())
            .map_err(|error| error.code)
    };
    assert_eq!(commit(1, 4097), Err(codes::OFFSET_METADATA_TOO_LARGE));
    assert_eq!(commit(800, 1266), Err(codes::INVALID_COMMIT_OFFSET_SIZE));
    assert_eq!(commit(750, 1266), Ok(()));
}

/// Merges the final counts of this many unnamed aggregations, whose windows last 1 to 7 minutes.
fn many_windows(builder: &StreamsBuilder, aggregations: u64) -> Topology {
    let input = builder.stream::<String, i64>("in").group_by_key();
    let counts = (0..aggregations).map(|n| {
        let windows = input.windowed_by(TimeWindows::of(minutes(1 + n % 7)).grace(seconds(0)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts.map(move |_, count| (n.to_string(), count.unwrap_or(0)))
    });
    counts.for_each(|counts| counts.to("out"));
    builder.build().unwrap()
}

#[tokio::test]
async fn two_hundred_final_windows_on_one_source_run_and_restart() {
    for new_builder in [StreamsBuilder::exact, StreamsBuilder::like_kafka_streams] {
        let mut env = TestEnv::new(&["in", "out"], 1);
        env.deadline += minutes(2);
        for (runs, hours_ago) in [4, 3, 2].into_iter().enumerate() {
            env.write("in", [("ann", 1, ago(hours_ago * HOUR))]);
            env.run(many_windows(&new_builder(), 200)).await.unwrap();
            assert_eq!(env.read("out").len(), 200 * runs);
        }
    }
}

#[tokio::test]
async fn the_most_final_windows_that_start_up_accepts_can_commit() {
    let mut env = TestEnv::new(&["in", "out"], 1);
    env.deadline += minutes(2);
    env.write("in", [4, 3, 2].map(|hours_ago| ("ann", 1, ago(hours_ago * HOUR))));
    env.run(many_windows(&StreamsBuilder::exact(), 254)).await.unwrap();
    assert_eq!(env.read("out").len(), 2 * 254);
}

#[tokio::test]
async fn start_up_rejects_a_topology_whose_offset_metadata_would_not_fit() {
    let mut env = TestEnv::new(&["in", "out"], 1);
    env.deadline += minutes(2);
    let topology = many_windows(&StreamsBuilder::exact(), 255);
    let started = env.app().start_on(env.cluster.clone(), topology).await;
    let error = started.err().unwrap().to_string();
    assert!(error.contains("offset.metadata.max.bytes is 4096"), "{error}");
    let mut admin = env.cluster.admin("operator").unwrap();
    assert_eq!(admin.topics(env.time_left()).unwrap(), ["in", "out"]);
}
