//! What `exact()` does without being asked, and the way to it from `like_kafka_streams()`.
use millstream::{
    ErrorKind,
    prelude::*,
    replay::{MemoryInput, MemoryOutput, Replay},
    testing::Simulator,
};

use crate::support::{
    RawWriter, TIMEOUT, assert_error, set_topic_config,
    site::{DAY, HOUR, MINUTE, TestEnv, ago, now_ms},
};

pub(super) fn exact(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build().unwrap()
}

fn copy(source: Consumed<String, i64>) -> Topology {
    exact(|builder| builder.stream(source).to("out"))
}

pub(super) fn skipping(topic: &str) -> Consumed<String, i64> {
    Consumed::topic(topic).on_error(LogAndContinue)
}

fn default_app(env: &TestEnv) -> KafkaStreamsBuilder {
    KafkaStreams::builder("shop").state_dir(env.dir.path())
}

/// Pipes each value with its timestamp, and returns the output values.
pub(super) fn drive(driver: &TopologyTestDriver, rows: &[(i64, i64)]) -> Vec<i64> {
    for (value, time) in rows {
        driver.pipe_at("in", "a".to_owned(), *value, *time).unwrap();
    }
    driver
        .output("out", StringSerde, I64Serde)
        .unwrap()
        .read_values()
        .unwrap()
}

struct Count;

impl FixedKeyProcessor<String, i64, i64> for Count {
    fn process(
        &mut self,
        cx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let store = cx.store::<KeyValueStore<String, i64>>("counts")?;
        let count = store.get(record.key())?.unwrap_or(0) + 1;
        store.put(record.key(), &count)?;
        Ok(cx.forward(record.with_value(&count))?)
    }
}

fn count(stream: &KStream<String, i64>) -> KStream<String, i64> {
    stream.process_values_with(
        || Count,
        Processing::new().with_store(Store::<String, i64>::key_value("counts")),
    )
}

#[test]
fn one_repartition_keeps_a_new_key_together_and_in_order_under_faults() {
    type Step = fn(&KStream<String, i64>) -> KStream<String, i64>;
    for step in [KStream::clone as Step, count, |stream| {
        stream.deduplicate_per_key(|_, n| *n, hours(1), "once")
    }] {
        let topology =
            exact(|builder| step(&builder.stream::<String, i64>("in").select_key(|_, _| "all".to_owned())).to("out"));
        assert_eq!(topology.subtopologies().len(), 2);
        let input = (1..=40_i64).map(|n| (format!("card{n}"), n, 1_000 * n));
        let simulator = Simulator::new(StreamsConfig::new("shop"), topology)
            .topic("in", 3)
            .topic("out", 1);
        let simulator = simulator.timed_records("in", StringSerde, I64Serde, input);
        let rows = simulator.run(1).unwrap().read("out", StringSerde, I64Serde).unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.1)), Vec::from_iter(1..=40));
    }
}

#[test]
fn a_request_counts_once_without_a_setting() {
    let topology = exact(|builder| {
        // The simulator moves the clocks of instances.
        let payments = builder.requests(
            Consumed::<String, i64>::topic("payments").max_ahead(days(3_650)),
            "verdicts",
        );
        let totals = payments
            .group_by_with(|_, _| "shop".to_owned(), Grouped::named("shops"))
            .count_with("totals");
        let totals = totals.to_stream().map_values(|total| total.unwrap_or(0));
        totals.reply();
        totals.to("totals");
    });
    let mut simulator = Simulator::new(StreamsConfig::new("fraud"), topology);
    simulator = simulator.topic("payments", 2).topic("verdicts", 2).topic("totals", 1);
    for n in 0..60 {
        simulator = simulator.records("payments", StringSerde, I64Serde, [(format!("card{n}"), 1_i64)]);
        simulator = simulator.header("millstream.request-id", n.to_string());
    }
    for seed in 0..4 {
        let rows = simulator
            .run(seed)
            .unwrap()
            .read("totals", StringSerde, I64Serde)
            .unwrap();
        assert_eq!(rows.iter().map(|row| row.1).max(), Some(60));
    }
}

#[test]
fn a_topology_that_keeps_its_keys_gets_no_topic_or_lane_and_keeps_its_cache() {
    let [compatible, exact] = [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()].map(|builder| {
        builder
            .stream::<String, i64>("in")
            .group_by_key()
            .count()
            .to_stream()
            .to("out");
        builder.build().unwrap()
    });
    assert_eq!(compatible.describe(), exact.describe());
    assert!(exact.plan().order_plan().lanes.is_empty() && exact.all_stores().all(|store| store.spec.caching));
    assert!(!compatible.manifest().contains("exact") && exact.manifest().contains(r#""exact":true"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_and_future_records_do_not_count() {
    let (env, now) = (TestEnv::new(&["in", "out"], 1), now_ms());
    let mut writer = RawWriter::in_transaction(&env.cluster, "in", TIMEOUT);
    writer.send(0, Some(b"a"), Some(&7_i64.to_be_bytes()), None);
    writer.flush();
    writer.abort();
    env.write("in", [1, -1, 2].map(|n| ("a", n, now)));
    let source = skipping("in").event_time(move |n| now - 50 * MINUTE / n);
    env.run_as(default_app(&env), copy(source)).await.unwrap();
    assert_eq!(env.values("out", "a"), [1, 2]);
}

#[test]
fn the_driver_and_a_replay_reject_only_the_future() {
    let (topology, rows) = (
        copy(skipping("in")),
        [(1, ago(400 * DAY)), (2, ago(0)), (3, now_ms() + 50 * MINUTE)],
    );
    assert_eq!(drive(&TopologyTestDriver::new(&topology).unwrap(), &rows), [1, 2]);
    let yesterday = TopologyTestDriver::builder(&topology).initial_wall_clock_ms(ago(DAY));
    assert_eq!(drive(&yesterday.build().unwrap(), &rows), [1]);
    let (input, out) = (
        rows.map(|(n, time)| ("a".to_owned(), n, time)),
        MemoryOutput::<String, i64>::new(),
    );
    Replay::new(&topology)
        .input("in", MemoryInput::new(input))
        .output("out", out.clone())
        .run()
        .unwrap();
    assert_eq!(
        Vec::from_iter(out.take().into_iter().filter_map(|row| row.value)),
        [1, 2]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contrary_setting_is_an_error_that_names_it() {
    let (env, topology) = (TestEnv::new(&["in", "out"], 1), copy("in".into()));
    let app = default_app(&env).processing_guarantee(ProcessingGuarantee::AtLeastOnce);
    assert_error(
        &env.run_as(app, topology.clone()).await.unwrap_err(),
        ErrorKind::Configuration,
        "processing_guarantee",
    );
    let plan = default_app(&env)
        .read_committed(false)
        .dry_run_on(env.cluster.clone(), topology.clone())
        .await;
    assert_error(&plan.err().unwrap(), ErrorKind::Configuration, "read_committed");
    let simulator = Simulator::new(StreamsConfig::new("shop").read_committed(false), topology);
    assert!(simulator.run(0).err().unwrap().to_string().contains("read_committed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn start_up_rejects_what_it_would_warn_about() {
    let env = TestEnv::new(&["in", "limits", "out"], 1);
    env.cluster.create_topics(&["wide"], 2).unwrap();
    let merged = exact(|builder| {
        drop(
            builder
                .stream::<String, i64>(Consumed::topics(["in", "wide"]))
                .group_by_key()
                .count(),
        )
    });
    assert_error(
        &env.run(merged).await.unwrap_err(),
        ErrorKind::IncorrectlyPartitioned,
        "repartition()",
    );
    set_topic_config(&env.cluster, "limits", "retention.ms", "604800000");
    let rules = exact(|builder| {
        let limits = builder.versioned_global_table::<String, i64>("limits", seconds(5));
        builder
            .stream::<String, i64>("in")
            .join_global(&limits, |key, _| key.clone(), |a, b| a - b)
            .to("out");
    });
    assert_error(
        &env.run(rules).await.unwrap_err(),
        ErrorKind::Configuration,
        "set retention.ms=-1",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_the_way_to_exact_and_back() {
    let env = TestEnv::new(&["in", "copies", "out"], 2);
    for (round, builder) in (1..).zip([
        StreamsBuilder::like_kafka_streams(),
        StreamsBuilder::exact(),
        StreamsBuilder::like_kafka_streams(),
    ]) {
        // The processor and the sink get repartition topics, before a store with a generated name.
        let counts = count(&builder.stream::<String, i64>("in").select_key(|key, _| key.clone()));
        counts.select_key(|key, _| key.to_uppercase()).to("copies");
        counts.group_by(|_, _| "all".to_owned()).count().to_stream().to("out");
        env.write("in", ["a", "b", "c", "d"].map(|key| (key, 1, ago(HOUR))));
        let mut app = default_app(&env);
        if round == 3 {
            let error = env
                .run_as(default_app(&env), builder.build().unwrap())
                .await
                .unwrap_err();
            for part in [
                "was exact",
                "implied.rs",
                "StreamsBuilder::exact()",
                "TopologyChanges::Always",
            ] {
                assert_error(&error, ErrorKind::TopologyChanged, part);
            }
            assert_eq!(env.values("out", "all").last(), Some(&8));
            app = app.topology_changes(millstream::TopologyChanges::Always);
        }
        env.run_as(app, builder.build().unwrap()).await.unwrap();
        assert_eq!(env.values("copies", "A").last(), Some(&round));
        assert_eq!(env.values("out", "all").last(), Some(&(4 * round)));
    }
}

#[test]
fn on_error_still_applies_after_labels_are_merged_in() {
    let driver = |labels: Consumed<String, i64>| {
        let topology = exact(|builder| {
            let all = builder
                .stream(skipping("in"))
                .merge(&builder.stream(labels))
                .repartition();
            all.try_map_values(|n| (*n != 13).then_some(*n).ok_or("no score"))
                .to("out");
        });
        TopologyTestDriver::new(&topology).unwrap()
    };
    assert_eq!(drive(&driver(skipping("labels")), &[(13, 0), (100, 1)]), [100]);
    assert!(
        driver(Consumed::topic("labels").on_error(LogAndFail))
            .pipe("in", "a".to_owned(), 13_i64)
            .is_err()
    );
}

#[test]
fn a_ranking_is_written_with_the_default_serde_of_its_type() {
    let [compatible, exact] = [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()].map(|builder| {
        builder.default_serde::<Vec<(i64, i64)>>(json());
        builder
            .table::<i64, i64>("in")
            .top_n("best", 1, |_, _| 0_i64, |sold| *sold)
            .to_stream()
            .to("out");
        builder.build().unwrap()
    });
    assert!(compatible.warnings().concat().contains("ranking best "));
    let driver = TopologyTestDriver::new(&exact).unwrap();
    driver.pipe("in", 7_i64, 3_i64).unwrap();
    assert_eq!(driver.read::<i64, String>("out").unwrap(), [(0, "[[7,3]]".to_owned())]);
}
