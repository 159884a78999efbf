//! Source records that are not in the default partition of their key.

use millstream::{
    ErrorKind,
    internal::{
        cluster::{ProducerRecord, Sent, Step},
        dsl::{murmur2, partition_of_hash},
    },
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay, Row},
};

use crate::support::{
    RawWriter, assert_error, plain_producer,
    site::{DAY, TestEnv, ago, now_ms},
};

const CARDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

type Source = Consumed<String, i64>;

fn source() -> Source {
    Consumed::topic("in")
}

/// Returns the partition that is `shift` after the default one, among two.
fn partition(key: &str, shift: i32) -> i32 {
    (partition_of_hash(murmur2(key.as_bytes()), 2) + shift) % 2
}

fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::ordered().max_delay(millis(100)));
    define(&builder);
    builder.build().unwrap()
}

fn sums(stream: &KStream<String, i64>) -> KStream<String, i64> {
    let sums = stream.group_by_key().reduce(|sum, cents| sum + cents);
    sums.to_stream().filter_map_values(|sum| *sum)
}

fn totals(source: Source) -> Topology {
    exact(|builder| sums(&builder.stream(source)).to("out"))
}

fn service(source: Source) -> Topology {
    exact(|builder| {
        builder.accept(millstream::dsl::topology::Risk::CallerClock);
        sums(&builder.requests(source, "out")).reply();
    })
}

/// Replays rows of the key `a`, each with its value and shift. Returns the output and the number of skipped rows.
fn replay(topology: &Topology, rows: &'static [(Option<i64>, i32)]) -> millstream::Result<(Vec<Option<i64>>, u64)> {
    let rows = (1..).zip(rows).map(|(time, (value, shift))| {
        let mut row = Row::new(Some("a".to_owned()), *value, time);
        row.partition = Some(partition("a", *shift));
        row
    });
    let (input, out) = (
        MemoryInput::<_, String, i64>::new(rows),
        MemoryOutput::<String, i64>::new(),
    );
    let report = Replay::new(topology)
        .partitions(2)
        .input("in", input)
        .output("out", out.clone())
        .run()?;
    Ok((out.take().iter().map(|row| row.value).collect(), report.skipped))
}

const ROWS: &[(Option<i64>, i32)] = &[(Some(1), 0), (Some(10), 1), (Some(100), 0)];

fn write(env: &TestEnv, keys: &[&str], shift: i32) {
    let mut writer = RawWriter::new(&env.cluster, "in");
    for key in keys {
        writer.send(
            partition(key, shift),
            Some(key.as_bytes()),
            Some(&1_i64.to_be_bytes()),
            Some(now_ms()),
        );
    }
    writer.flush();
}

fn send_request(env: &TestEnv, key: &str, id: &str, cents: i64, shift: i32) {
    let (mut producer, headers, value) = (plain_producer(&env.cluster), Headers::new(), cents.to_be_bytes());
    headers.add("millstream.request-id", Some(id.as_bytes()));
    let topic = producer.topic("in").unwrap();
    let record = ProducerRecord {
        timestamp: Some(now_ms()),
        headers: Some(&headers),
        ..ProducerRecord::new(topic, partition(key, shift), Some(key.as_bytes()), Some(&value))
    };
    assert!(!matches!(producer.send(&record).unwrap(), Sent::Full));
    while let Step::Pending = producer.poll_flush().unwrap() {}
}

/// Returns the sorted replies. An error reply is `None`.
fn replies(env: &TestEnv) -> Vec<Option<i64>> {
    let rows = env
        .cluster
        .read("out", OptionSerde::new(StringSerde), OptionSerde::new(I64Serde));
    let mut values = Vec::from_iter(rows.unwrap().into_iter().map(|(_, value)| value));
    values.sort();
    values
}

async fn pay_one_with_each_card(env: &TestEnv) -> Vec<i64> {
    let app = env.start(env.app(), service(source().repartition())).await;
    let (client, mut totals) = (
        env.cluster.requester::<String, i64, i64>("in", "out").unwrap(),
        Vec::new(),
    );
    for card in CARDS {
        totals.push(client.request(card, 1).timeout(env.time_left()).await.unwrap());
    }
    env.close(app).await.unwrap();
    totals
}

#[test]
fn a_misplaced_record_goes_to_the_handler_and_is_counted() {
    assert_error(
        &replay(&totals(source()), ROWS).unwrap_err(),
        ErrorKind::Processing,
        ".repartition()",
    );
    let skipping = totals(source().on_error(LogAndContinue));
    assert_eq!(replay(&skipping, ROWS).unwrap(), (vec![Some(1), Some(101)], 1));
}

#[test]
fn a_source_that_is_repartitioned_before_its_state_is_not_checked() {
    let rekeyed = exact(|builder| sums(&builder.stream(source()).select_key(|key, _| key.clone())).to("out"));
    let compatible = StreamsBuilder::like_kafka_streams();
    sums(&compatible.stream(source().repartition())).to("out");
    for topology in [rekeyed, totals(source().repartition()), compatible.build().unwrap()] {
        assert_eq!(
            replay(&topology, ROWS).unwrap(),
            (vec![Some(1), Some(11), Some(111)], 0)
        );
    }
}

#[test]
fn only_exact_sources_that_reach_a_store_are_checked() {
    for (builder, expected) in [
        (StreamsBuilder::exact(), &["in", "table"][..]),
        (StreamsBuilder::like_kafka_streams(), &[]),
    ] {
        builder.accept(millstream::dsl::topology::Risk::OutputOrder);
        let table = builder.table::<String, i64>("table");
        let joined = builder.stream(source()).join(&table, |a, b| a + b);
        joined.merge(&builder.stream::<String, i64>("stateless")).to("out");
        let topology = builder.build().unwrap();
        assert_eq!(
            Vec::from_iter(topology.plan().placed_inputs().map(|input| &**input.topic.name())),
            expected
        );
    }
}

#[test]
fn a_source_that_is_merged_into_an_output_is_checked() {
    let topology = exact(|builder| {
        let repartitioned = builder.stream(Source::topic("other").repartition());
        builder.stream(source()).merge(&repartitioned).to("out");
        builder.stream(Source::topic("alone")).to("copy");
    });
    let checked = Vec::from_iter(topology.plan().placed_inputs().map(|input| &**input.topic.name()));
    assert_eq!(checked, ["in"]);
}

#[test]
fn a_repartitioned_table_applies_a_tombstone_from_another_partition() {
    let topology = exact(|builder| {
        let rows = builder.table(source().repartition());
        rows.group_by(|key, value| (key.clone(), *value))
            .count()
            .to_stream()
            .to("out");
    });
    assert_eq!(
        replay(&topology, &[(Some(5), 0), (None, 1)]).unwrap(),
        (vec![Some(1), Some(0)], 0)
    );
}

#[test]
fn streams_of_one_topic_share_a_repartition_that_keeps_keyless_records() {
    let topology = exact(|builder| {
        for _ in 0..2 {
            builder
                .stream(
                    Consumed::topic("in")
                        .with(OptionSerde::new(StringSerde), I64Serde)
                        .repartition(),
                )
                .to("out");
        }
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    driver
        .input("in", OptionSerde::new(StringSerde), I64Serde)
        .unwrap()
        .pipe(None, 1)
        .unwrap();
    assert_eq!(driver.produced_to("out").len(), 2);
}

#[test]
fn the_option_is_an_error_where_it_cannot_apply() {
    let (global, mixed) = (
        StreamsBuilder::like_kafka_streams(),
        StreamsBuilder::like_kafka_streams(),
    );
    let mut low_level = millstream::dsl::topology::TopologyBuilder::new();
    global.global_table(source().repartition());
    mixed
        .stream(source())
        .merge(&mixed.stream(source().repartition()))
        .to("out");
    low_level.add_source("source", source().repartition());
    for result in [global.build(), mixed.build(), low_level.build()] {
        assert!(result.err().unwrap().to_string().contains("repartition()"));
    }
}

#[tokio::test]
async fn start_up_names_the_option_for_another_partitioner() {
    let env = TestEnv::new(&["in", "out"], 2);
    write(&env, &CARDS, 0);
    write(&env, &CARDS, 1);
    let skipping = totals(source().on_error(LogAndContinue));
    let plan = env
        .app()
        .dry_run_on(env.cluster.clone(), skipping.clone())
        .await
        .unwrap();
    for error in [&plan.rejections()[0], &env.run(skipping).await.unwrap_err()] {
        assert_error(error, ErrorKind::IncorrectlyPartitioned, r#"("in").repartition()"#);
    }
    env.run(totals(source().repartition())).await.unwrap();
    assert_eq!(CARDS.map(|card| env.values("out", card)), [[1, 2]; 8]);
}

#[tokio::test]
async fn a_stray_record_prevents_a_start_only_until_a_handler_takes_it() {
    let env = TestEnv::new(&["in", "out", "dead"], 2);
    write(&env, &["a"], 1);
    assert_error(
        &env.run(totals(source())).await.unwrap_err(),
        ErrorKind::IncorrectlyPartitioned,
        "1 of 1",
    );
    env.run(totals(source().on_error(LogAndContinue).dead_letters("dead")))
        .await
        .unwrap();
    write(&env, &["a"], 0);
    env.run(totals(source())).await.unwrap();
    assert_eq!([env.values("out", "a"), env.values("dead", "a")], [[1], [1]]);
}

#[tokio::test]
async fn another_key_encoding_is_rejected_only_in_a_join() {
    let env = TestEnv::new(&["in", "other", "out"], 2);
    env.write("in", (0..40).map(|n| (format!("[{n}, 0]"), 1, ago(DAY))));
    env.write("other", (0..40).map(|n| (format!("[{n},0]"), 1, ago(DAY))));
    for is_joined in [false, true] {
        let topology = exact(|builder| {
            let pairs = |topic: &str| Consumed::<(i64, i64), i64>::topic(topic).key_serde(json());
            let table = builder.table_with(pairs("in"), "rows");
            if is_joined {
                builder.stream(pairs("other")).join(&table, |a, b| a + b).to("out");
            }
        });
        let plan = env.app().dry_run_on(env.cluster.clone(), topology).await.unwrap();
        assert_eq!(plan.rejections().len(), usize::from(is_joined));
    }
}

#[tokio::test]
async fn a_retry_in_another_partition_gets_an_error_or_the_first_reply() {
    for (source, expected) in [(source(), [None, Some(5)]), (source().repartition(), [Some(5); 2])] {
        let env = TestEnv::new(&["in", "out"], 2);
        (0..2).for_each(|shift| send_request(&env, "a", "id", 5, shift));
        env.run(service(source)).await.unwrap();
        assert_eq!(replies(&env), expected);
    }
}

#[tokio::test]
async fn a_new_application_on_a_grown_topic_keeps_the_records_of_a_card_together() {
    let env = TestEnv::new(&["in", "out"], 2);
    env.write("in", CARDS.map(|card| (card, 900, ago(DAY))));
    env.cluster.add_partitions("in", 4).unwrap();
    assert_error(
        &env.run(service(source())).await.unwrap_err(),
        ErrorKind::IncorrectlyPartitioned,
        ".repartition()",
    );
    assert_eq!(pay_one_with_each_card(&env).await, [901; 8]);
}

#[tokio::test]
async fn partitions_that_are_added_while_requests_wait_leave_a_way_to_continue() {
    for first in [source(), source().repartition()] {
        let env = TestEnv::new(&["in", "out"], 2);
        CARDS.iter().for_each(|card| send_request(&env, card, "0", 100, 0));
        env.run(service(first)).await.unwrap();
        CARDS.iter().for_each(|card| send_request(&env, card, "1", 10, 0));
        env.cluster.add_partitions("in", 4).unwrap();
        assert_eq!(pay_one_with_each_card(&env).await, [111; 8]);
    }
}

#[tokio::test]
async fn processed_records_in_their_old_partitions_do_not_prevent_a_move() {
    let env = TestEnv::new(&["in", "out"], 2);
    env.write("in", (0..40).map(|n| (n.to_string(), 1, ago(DAY))));
    env.run(totals(source())).await.unwrap();
    env.cluster.add_partitions("in", 4).unwrap();
    let next = || {
        KafkaStreams::builder("next")
            .state_dir(env.dir.path())
            .move_state_from("shop")
    };
    let plan = next().dry_run_on(env.cluster.clone(), totals(source())).await.unwrap();
    assert!(plan.rejections().is_empty(), "{plan}");
    env.run_as(next(), totals(source())).await.unwrap();
}
