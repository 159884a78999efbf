//! Release 8dcc7d3c omits the values of a repartition topic that feeds only counts. No upgrade or deployment loses a count
//! through that.
use millstream::{
    ErrorKind, TopologyChanges,
    dsl::serde::{Serde, SerdeError},
    internal::{dsl::manifest::Manifest, unstamped},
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

/// Appends a record to the repartition topic, as an instance does that stops before it reads the record. Its
/// time is that of click 50.
fn leave_unread(env: &TestEnv, value: &[u8]) {
    let mut writer = env.cluster.writer(TOPIC, StringSerde, BytesSerde).unwrap();
    writer.send_at("page1", value.to_vec(), 1_700_000_005_000).unwrap();
    writer.flush().unwrap();
}

fn last_manifest(env: &TestEnv) -> Manifest {
    let manifests: Vec<(String, Vec<u8>)> = env.cluster.read(MANIFEST, StringSerde, BytesSerde).unwrap();
    Manifest::decode(&manifests.last().unwrap().1).unwrap()
}

/// Lists the topic in the first manifest, as release 8dcc7d3c does.
fn list_topic(env: &TestEnv) {
    let manifests: Vec<(String, String)> = env.cluster.read(MANIFEST, StringSerde, StringSerde).unwrap();
    let entries = format!(r#""generation":2,"topics_without_values":["{TOPIC}"],"reads_compact_offsets":true"#);
    let listed = [("2", manifests[0].1.replace(r#""generation":1"#, &entries))];
    env.cluster.write(MANIFEST, StringSerde, StringSerde, listed).unwrap();
    assert!(last_manifest(env).topics_without_values.contains(TOPIC));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_topic_has_values_and_needs_no_stop_for_an_operator_that_reads_them() {
    let (env, old, input) = (env(), exact(|b| count(&pages(b))), clicks(0..50));
    assert_eq!(run(&env, &old, &input).await, on_driver(&old, &input));
    assert_eq!(sent(&env, TOPIC), (50, 0));
    assert!(last_manifest(&env).topics_without_values.is_empty());
    leave_unread(&env, &[b'x'; VALUE_BYTES]);
    let output = run(&env, &exact(|b| count_by_value(&pages(b))), &Input::new()).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(11)");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_upgrade_every_kind_of_count_reads_an_unread_placeholder_like_a_value() {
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
        let topology = exact(|b| count(&pages(b)));
        let upgrade = async |unread: Option<&[u8]>| {
            let env = env();
            run(&env, &topology, &clicks(0..20)).await;
            list_topic(&env);
            unread.into_iter().for_each(|value| leave_unread(&env, value));
            run(&env, &topology, &Input::new()).await;
            let output = run(&env, &topology, &clicks(100..120)).await;
            assert_eq!(sent(&env, TOPIC), (40, usize::from(unread == Some(OMITTED))));
            output
        };
        let output = upgrade(Some(OMITTED)).await;
        assert_eq!(output, upgrade(Some(b"a value")).await);
        assert_ne!(output, upgrade(None).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_stays_listed_while_it_feeds_only_counts() {
    let env = env();
    run(&env, &exact(|b| count(&pages(b))), &clicks(1..4)).await;
    list_topic(&env);
    let extended = exact(|b| {
        let pages = pages(b);
        count(&pages);
        drop(pages.count_with("more"));
    });
    run(&env, &extended, &clicks(4..7)).await;
    let manifest = last_manifest(&env);
    assert!(manifest.stores.contains_key("more") && manifest.topics_without_values.contains(TOPIC));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_that_needs_values_starts_only_after_the_records_without_them_are_counted() {
    let env = env();
    let (old, new) = (exact(|b| count(&pages(b))), exact(|b| count_by_value(&pages(b))));
    run(&env, &old, &clicks(1..4)).await;
    list_topic(&env);
    let running = env.start(app(&env), old.clone()).await;
    running.until_running(env.time_left()).await.unwrap();
    let plan = app(&env).dry_run_on(env.cluster.clone(), new.clone()).await;
    assert!(plan.unwrap().requires_stop());
    env.close(running).await.unwrap();

    leave_unread(&env, OMITTED);
    let error = env.run_as(app(&env), new.clone()).await.unwrap_err();
    assert_error(&error, ErrorKind::TopologyChanged, "may have no values");
    run(&env, &old, &Input::new()).await;
    let output = run(&env, &new, &clicks(4..7)).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(7)");

    assert!(last_manifest(&env).topics_without_values.is_empty());

    // The way back needs no stop.
    let output = run(&env, &old, &clicks(7..10)).await;
    assert_eq!(output["page1"].last().unwrap(), "Some(10)");
    assert_eq!(sent(&env, TOPIC), (9, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_handler_skips_a_record_that_lacks_a_needed_value() {
    let (env, old) = (env(), exact(|b| count(&pages(b))));
    run(&env, &old, &clicks(1..4)).await;
    list_topic(&env);
    leave_unread(&env, OMITTED);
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

/// The stored manifest lists no topic without values, although the topology has a topic that feeds only counts.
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
