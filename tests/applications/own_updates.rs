//! In an ordered topology, whether a record sees its own update of a table is the same live, in a replay and in the test driver.
use millstream::{
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay},
};

const HOUR: i64 = 3_600_000;
/// Midnight of a day in 2023.
const START: i64 = 19_675 * 24 * HOUR;

/// Key, value and milliseconds after `START` of a record of the topic `in`.
type Row = (i64, i64, i64);

fn ordered() -> StreamsBuilder {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    builder
}

fn driven(topology: &Topology, rows: &[Row]) -> TopologyTestDriver {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (key, value, ms) in rows {
        driver.pipe_at("in", *key, *value, START + ms).unwrap();
    }
    driver
}

fn in_driver(topology: &Topology, rows: &[Row]) -> Vec<i64> {
    driven(topology, rows)
        .output("out", I64Serde, I64Serde)
        .unwrap()
        .read_values()
        .unwrap()
}

fn replayed(topology: &Topology, rows: &[Row]) -> Vec<i64> {
    let rows: Vec<Row> = rows.iter().map(|(key, value, ms)| (*key, *value, START + ms)).collect();
    let out = MemoryOutput::<i64, i64>::new();
    let replay = Replay::new(topology).partitions(1).input("in", MemoryInput::new(rows));
    replay.output("out", out.clone()).run().unwrap();
    out.take().into_iter().filter_map(|row| row.value).collect()
}

/// Runs on a backlog in one partition.
async fn live(topology: Topology, rows: &[Row]) -> Vec<i64> {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in", "out"], 1).unwrap();
    let mut writer = cluster.writer("in", I64Serde, I64Serde).unwrap();
    for (key, value, ms) in rows {
        writer.send_at(*key, *value, START + ms).unwrap();
    }
    writer.flush().unwrap();
    let state = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("shop")
        .state_dir(state.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let app = app.start_on(cluster.clone(), topology).await.unwrap();
    app.until_caught_up(seconds(120)).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
    cluster
        .read("out", I64Serde, I64Serde)
        .unwrap()
        .into_iter()
        .map(|(_, value)| value)
        .collect()
}

/// Steps from one item to another.
const STEPS: [Row; 3] = [(1, 2, 0), (3, 4, 1_000), (1, 2, 2_000)];

/// Counts each step for both of its items, and looks up the count of the first.
fn both_items() -> Topology {
    let builder = ordered();
    let steps = builder.stream::<i64, i64>("in");
    let counts = steps
        .flat_map(|from, to| [(*to, *from), (*from, *to)])
        .group_by_key()
        .count_with("counts");
    steps
        .repartition()
        .left_join(&counts, |_, count| count.copied().unwrap_or(0))
        .to("out");
    builder.build().unwrap()
}

/// Looks up the count of the item's best neighbour.
fn best_neighbour() -> Topology {
    let builder = ordered();
    let steps = builder.stream::<i64, i64>("in");
    let pairs = steps.group_by(|from, to| from * 100 + to).count_with("pairs");
    let best = pairs.top_n("best", 1, |pair, _| pair / 100, |count| *count);
    steps
        .repartition()
        .left_join(&best, |_, best| best.map_or(0, |best| best[0].1))
        .to("out");
    builder.build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_sees_its_own_update_live_and_in_a_replay() {
    for topology in [both_items, best_neighbour] {
        assert_eq!(replayed(&topology(), &STEPS), [1, 1, 2]);
        assert_eq!(live(topology(), &STEPS).await, [1, 1, 2]);
    }
}

#[test]
fn the_driver_sees_every_update_of_a_flat_map() {
    assert_eq!(in_driver(&both_items(), &STEPS), [1, 1, 2]);
}

#[test]
fn the_driver_sees_the_update_of_a_ranking() {
    assert_eq!(in_driver(&best_neighbour(), &STEPS), [1, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_merges_with_its_own_repartitioned_records() {
    let builder = ordered();
    let steps = builder.stream::<i64, i64>("in");
    steps.merge(&steps.map_values(|to| to * 10).repartition()).to("out");
    let topology = builder.build().unwrap();
    assert_eq!(in_driver(&topology, &STEPS), [2, 20, 4, 40, 2, 20]);
    assert_eq!(replayed(&topology, &STEPS), [2, 20, 4, 40, 2, 20]);
    // Live, an input cannot wait for the records that derive from it.
    let mut values = live(topology, &STEPS).await;
    values.sort_unstable();
    assert_eq!(values, [2, 2, 4, 20, 20, 40]);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    OneTask,
    Repartitioned,
    JoinMany,
}

/// Looks up the count of a step's first item.
fn stated(shape: Shape, own: OwnUpdates, declares_lookup_first: bool) -> Topology {
    let builder = StreamsBuilder::exact();
    let steps = builder.stream::<i64, i64>("in");
    let branch = || match shape {
        Shape::OneTask => steps.filter(|_, _| true),
        _ => steps.repartition(),
    };
    let mut branches = [branch(), branch()];
    branches.rotate_left(usize::from(declares_lookup_first));
    let [updates, lookups] = branches;
    let (counts, joined) = (updates.group_by_key().count(), Joined::named("lookup").own_updates(own));
    let results = match shape {
        Shape::JoinMany => lookups.join_many(joined, &counts, |from, _| [*from], |_, rows| rows[0].unwrap_or(0)),
        _ => lookups.left_join_with(&counts, |_, _, count| count.copied().unwrap_or(0), joined),
    };
    results.to("out");
    builder.build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_option_decides_whatever_the_order_of_declaration() {
    let mut runs = tokio::task::JoinSet::new();
    for shape in [Shape::OneTask, Shape::Repartitioned, Shape::JoinMany] {
        for (own, expected) in [(OwnUpdates::Included, [1, 1, 2]), (OwnUpdates::Excluded, [0, 0, 1])] {
            for topology in [false, true].map(|first| stated(shape, own, first)) {
                assert_eq!(in_driver(&topology, &STEPS), expected, "{shape:?}");
                assert_eq!(replayed(&topology, &STEPS), expected, "{shape:?}");
            }
            let reordered = stated(shape, own, own == OwnUpdates::Included);
            runs.spawn(async move { assert_eq!(live(reordered, &STEPS).await, expected, "{shape:?}") });
        }
    }
    runs.join_all().await;
}

#[test]
fn an_option_that_is_missing_or_cannot_apply_is_rejected() {
    type Stream = KStream<i64, i64>;
    fn join(stream: &Stream, table: &KTable<i64, i64>, own: OwnUpdates) -> Stream {
        stream.join_with(table, |_, _, count| *count, Joined::new().own_updates(own))
    }
    let rejects = |builder: StreamsBuilder, words: &str, define: fn(&Stream, &KTable<i64, i64>) -> Stream| {
        let steps = builder.stream::<i64, i64>("in");
        define(&steps.repartition(), &steps.repartition().group_by_key().count()).to("out");
        let error = builder.build().unwrap_err().to_string();
        assert!(error.contains(words) && error.contains("own_updates.rs"), "{error}");
    };
    rejects(StreamsBuilder::exact(), "OwnUpdates::Excluded", |steps, counts| {
        steps.join_many("lookup", counts, |from, _| [*from], |to, _| *to)
    });
    rejects(
        StreamsBuilder::like_kafka_streams(),
        "EventTime::ordered()",
        |steps, counts| join(steps, counts, OwnUpdates::Included),
    );
    rejects(ordered(), "cannot be applied", |_, counts| {
        join(&counts.to_stream().map_values(|_| 0), counts, OwnUpdates::Excluded)
    });
    rejects(ordered(), "cannot be applied", |steps, counts| {
        join(&join(steps, counts, OwnUpdates::Included), counts, OwnUpdates::Excluded)
    });
}

#[test]
fn branches_that_merge_before_the_fork_keep_their_order() {
    let builder = StreamsBuilder::exact();
    let steps = builder.stream::<i64, i64>("in");
    let merged = steps.map_values(|_| 10_i64).merge(&steps.map_values(|_| 20_i64));
    let (counts, before) = (
        merged.group_by_key().count(),
        Joined::new().own_updates(OwnUpdates::Excluded),
    );
    merged
        .left_join_with(&counts, |_, n, count| *n + count.copied().unwrap_or(0), before)
        .to("out");
    assert_eq!(in_driver(&builder.build().unwrap(), &STEPS), [10, 21, 10, 21, 12, 23]);
}
