//! A repartition topic that feeds only counts has no values, and no deployment loses a count through that.
use millstream::{
    ErrorKind, TopologyChanges,
    dsl::serde::{Serde, SerdeError},
    internal::unstamped,
    prelude::*,
    testing::Simulator,
};

use super::{
    backlog::{Input, Output, on_driver, read, record, write},
    implied::exact,
};
use crate::support::{assert_error, site::TestEnv};

const TOPIC: &str = "shop-ordered-pages-repartition";
const MANIFEST: &str = "shop-millstream-manifest";
const VALUE_BYTES: usize = 300;
/// What a record has instead of its value.
const OMITTED: &[u8] = b"\xc1count";

type Pages = KGroupedStream<String, String>;

fn clicks(numbers: std::ops::Range<i64>) -> Input {
    let click = |n| record("in", n, &format!("{:x<VALUE_BYTES$}", n % 10), n * 100);
    numbers.map(click).collect()
}

fn pages_of(builder: &StreamsBuilder, source: Consumed<String, String>) -> Pages {
    let clicks = builder.stream(source);
    let page = |user: &String, click: &String| (format!("page{}", user.len()), click.clone());
    clicks.map(page).group_by_key_with(Grouped::named("pages"))
}

fn pages(builder: &StreamsBuilder) -> Pages {
    pages_of(builder, Consumed::topic("in"))
}

fn publish<K: 'static>(counts: &KTable<K, i64>, key: fn(&K) -> String) {
    let texts = counts.to_stream().map(move |k, n| (key(k), format!("{n:?}")));
    texts.to("out");
}

fn count(pages: &Pages) {
    publish(&pages.count_with("views"), String::clone);
}

/// Has the stores and topics of [`count`].
fn count_by_value(pages: &Pages) {
    let add = |_: &String, click: &String, n| n + i64::from(click.len() == VALUE_BYTES);
    publish(&pages.aggregate_with(|| 0_i64, add, "views"), String::clone);
}

fn env() -> TestEnv {
    let mut env = TestEnv::new(&["in", "out"], 2);
    env.deadline += seconds(120);
    env
}

fn app(env: &TestEnv) -> KafkaStreamsBuilder {
    env.app().repartition_purge_interval(hours(1))
}

async fn run(env: &TestEnv, topology: &Topology, input: &Input) -> Output {
    write(env, input);
    env.run_as(app(env), topology.clone()).await.unwrap();
    read(env, "out")
}

/// Returns the number of records with a whole value, and the number of those whose value is omitted.
fn sent(env: &TestEnv, topic: &str) -> (usize, usize) {
    let records = env.cluster.read(topic, OptionSerde::new(BytesSerde), BytesSerde);
    let records: Vec<(Option<Vec<u8>>, Vec<u8>)> = records.unwrap();
    let values = || records.iter().filter_map(|(_, value)| unstamped(value));
    let whole = values().filter(|value| value.len() == VALUE_BYTES).count();
    (whole, values().filter(|value| *value == OMITTED).count())
}

fn leave_unread(env: &TestEnv) {
    let record = [("page1".to_owned(), OMITTED.to_vec())];
    env.cluster.write(TOPIC, StringSerde, BytesSerde, record).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_count_has_the_results_of_the_driver_without_values() {
    let counts: [fn(&Pages); 4] = [
        count,
        |pages| {
            let windows = pages.windowed_by(TimeWindows::of(seconds(1)).grace(seconds(0)));
            publish(&windows.count(), ToString::to_string);
        },
        |pages| {
            let windows = pages.windowed_by(SlidingWindows::of(millis(350)).grace(seconds(0)));
            publish(&windows.count(), ToString::to_string);
        },
        |pages| {
            let windows = pages.windowed_by(SessionWindows::of(millis(150)).grace(seconds(0)));
            publish(&windows.count(), ToString::to_string);
        },
    ];
    for count in counts {
        let (env, topology, input) = (env(), exact(|b| count(&pages(b))), clicks(0..50));
        assert_eq!(run(&env, &topology, &input).await, on_driver(&topology, &input));
        assert_eq!(sent(&env, TOPIC), (0, 50));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_sent_if_an_operator_a_handler_or_kafka_streams_may_read_them() {
    let shared = exact(|b| {
        let pages = pages(b);
        count(&pages);
        drop(pages.reduce_with(|_, last| last.clone(), "last"));
    });
    let late = exact(|b| {
        let pages = pages(b);
        pages.late("late").to("out");
        let windows = pages.windowed_by(TimeWindows::of(seconds(1)).grace(seconds(0)));
        drop(windows.count());
    });
    let skipping = exact(|b| count(&pages_of(b, Consumed::topic("in").on_error(LogAndContinue))));
    let bytes = exact(|b| {
        let clicks = b.stream(Consumed::topic("in").with(StringSerde, BytesSerde));
        let pages = clicks.select_key(|user: &String, _: &Vec<u8>| user.to_uppercase());
        drop(pages.group_by_key_with(Grouped::named("pages")).count());
    });
    let compatible = crate::support::site::topology(|b| count(&pages(b)));
    let cases = [
        (shared, TOPIC),
        (late, TOPIC),
        (skipping, TOPIC),
        (bytes, TOPIC),
        (compatible, "shop-pages-repartition"),
    ];
    for (topology, topic) in cases {
        let env = env();
        write(&env, &clicks(1..10));
        env.run_as(app(&env), topology).await.unwrap();
        assert_eq!(sent(&env, topic), (9, 0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_an_earlier_release_has_recorded_keeps_its_values() {
    let (env, topology) = (env(), exact(|b| count(&pages(b))));
    run(&env, &topology, &clicks(1..10)).await;
    let manifests = env.cluster.read(MANIFEST, StringSerde, StringSerde).unwrap();
    let entry = format!(r#""topics_without_values":["{TOPIC}"],"#);
    let (_, last): &(String, String) = manifests.last().unwrap();
    assert!(last.starts_with(r#"{"version":1,"#) && last.contains(&entry), "{last}");
    let earlier = (last.replace(&entry, "")).replace(r#""generation":1"#, r#""generation":2"#);
    (env.cluster
        .write(MANIFEST, StringSerde, StringSerde, [("2", &*earlier)]))
    .unwrap();

    // Neither a restart nor a deployment that records a manifest rules out the return of that release.
    run(&env, &topology, &clicks(11..20)).await;
    let extended = exact(|b| {
        let pages = pages(b);
        count(&pages);
        drop(pages.count_with("more"));
    });
    let output = run(&env, &extended, &clicks(21..30)).await;
    assert_eq!(output["page2"].last().unwrap(), "Some(18)");
    assert_eq!(sent(&env, TOPIC), (18, 9));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_a_deployment_adds_has_no_values_from_the_next_start() {
    let env = env();
    let copy = |b: &StreamsBuilder| drop(b.table_with::<String, String>("other", Materialized::named("other")));
    env.cluster.create_topics(&["other"], 2).unwrap();
    run(&env, &exact(copy), &Input::new()).await;
    let topology = exact(|b| {
        copy(b);
        count(&pages(b));
    });
    run(&env, &topology, &clicks(1..10)).await;
    let (whole, omitted) = sent(&env, TOPIC);
    run(&env, &topology, &clicks(11..20)).await;
    assert_eq!(sent(&env, TOPIC), (whole, omitted + 9));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_that_needs_values_starts_only_after_the_records_without_them_are_counted() {
    let env = env();
    let (old, new) = (exact(|b| count(&pages(b))), exact(|b| count_by_value(&pages(b))));
    run(&env, &old, &clicks(1..4)).await;
    let running = env.start(app(&env), old.clone()).await;
    running.until_running(env.time_left()).await.unwrap();
    let plan = app(&env).dry_run_on(env.cluster.clone(), new.clone()).await;
    assert!(plan.unwrap().requires_stop());
    env.close(running).await.unwrap();

    leave_unread(&env);
    let error = env.run_as(app(&env), new.clone()).await.unwrap_err();
    assert_error(&error, ErrorKind::TopologyChanged, "may have no values");
    run(&env, &old, &Input::new()).await;
    let output = run(&env, &new, &clicks(4..7)).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(7)");

    // The way back needs no stop, so the values stay.
    let output = run(&env, &old, &clicks(7..10)).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(10)");
    assert_eq!(sent(&env, TOPIC), (6, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_handler_skips_a_record_that_lacks_a_needed_value() {
    let (env, old) = (env(), exact(|b| count(&pages(b))));
    run(&env, &old, &clicks(1..4)).await;
    leave_unread(&env);
    let new = exact(|b| count_by_value(&pages_of(b, Consumed::topic("in").on_error(LogAndContinue))));
    // The second start finds a manifest that no longer lists the topic, as after the loss of the manifest.
    for changes in [TopologyChanges::Always, TopologyChanges::default()] {
        let app = app(&env).topology_changes(changes);
        let error = env.run_as(app, new.clone()).await.unwrap_err();
        assert!(error.to_string().contains("has no value"), "{error}");
    }
    let output = run(&env, &old, &Input::new()).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(4)");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_placeholder_is_an_ordinary_value_in_other_topics() {
    let topology = exact(|b| {
        let input = b.stream(Consumed::topic("in").with(StringSerde, BytesSerde));
        let grouped = input.group_by(|key: &String, _: &Vec<u8>| key.to_uppercase());
        let add = |_: &String, value: &Vec<u8>, n| n + value.len() as i64;
        publish(&grouped.aggregate_with(|| 0_i64, add, "bytes"), String::clone);
    });
    let (env, record) = (env(), [("a".to_owned(), OMITTED.to_vec())]);
    env.cluster.write("in", StringSerde, BytesSerde, record).unwrap();
    assert_eq!(run(&env, &topology, &Input::new()).await["A"], ["Some(6)"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_drops_a_null_that_the_serde_of_its_topic_spells_out() {
    struct Spelled;
    impl Serde<Option<String>> for Spelled {
        fn serialize(&self, value: &Option<String>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
            out.extend(value.as_deref().unwrap_or("<missing>").bytes());
            Ok(())
        }
        fn deserialize(&self, bytes: &[u8]) -> Result<Option<String>, SerdeError> {
            Ok((bytes != b"<missing>").then(|| String::from_utf8_lossy(bytes).into()))
        }
    }
    let topology = exact(|b| {
        let pages = (b.stream::<String, String>("in"))
            .map(|_, click| ("page".to_owned(), Some(click.clone()).filter(|c| c.starts_with('0'))))
            .repartition_with(Repartitioned::named("pages").with(StringSerde, Spelled))
            .group_by_key_with(Grouped::new().with(StringSerde, OptionSerde::new(StringSerde)));
        publish(&pages.count_with("views"), String::clone);
    });
    let output = run(&env(), &topology, &clicks(0..20)).await;
    assert_eq!(output["page"].last().unwrap(), "Some(2)");
}

/// An instance that finds offsets, but not yet the manifest, cannot tell that the topic is new.
#[test]
fn instances_that_start_together_for_the_first_time_accept_the_first_manifest() {
    let topology = exact(|b| {
        let digits = b.stream::<i64, i64>("in").group_by(|_, n| n % 7);
        digits.count_with("n").to_stream().to("out");
    });
    let simulator = Simulator::new(StreamsConfig::new("a"), topology)
        .instances(3)
        .topic("in", 2)
        .topic("out", 1)
        .records("in", I64Serde, I64Serde, (0..40).map(|n| (n, n)))
        .lasting(seconds(4));
    for seed in 70..140 {
        let counts = simulator.run(seed).unwrap().read("out", I64Serde, I64Serde).unwrap();
        let last = std::collections::BTreeMap::<i64, i64>::from_iter(counts);
        assert_eq!(last.values().sum::<i64>(), 40, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_drops_the_values_that_its_own_serde_calls_null() {
    struct NullUnlessZero;
    impl Serde<String> for NullUnlessZero {
        fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
            StringSerde.serialize(value, out)
        }
        fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
            StringSerde.deserialize(bytes)
        }
        fn is_null(&self, value: &String) -> bool {
            !value.starts_with('0')
        }
    }
    let topology = exact(|b| {
        let pages = (b.stream::<String, String>("in"))
            .select_key(|_, _| "page".to_owned())
            .repartition_with(Repartitioned::named("pages"))
            .group_by_key_with(Grouped::new().with(StringSerde, NullUnlessZero));
        publish(&pages.count_with("views"), String::clone);
    });
    let output = run(&env(), &topology, &clicks(0..20)).await;
    assert_eq!(output["page"].last().unwrap(), "Some(2)");
}
