//! `deduplicate` drops an ID wherever it was seen, and `deduplicate_per_key` if it was seen with the same key.
use millstream::{prelude::*, replay::MemoryInput};

use super::{
    implied::exact,
    sequential::{
        ByKey, Event, Site, after_a_move, by_key, event, in_replay, on_cluster, on_driver, random, simulate, simulator,
        start, upgraded, waiting_for_ever,
    },
};

type Stream = KStream<Option<String>, i64>;

const WITHIN_MS: i64 = 3_000;

/// One record in 13 has no ID.
fn id(value: i64) -> Option<i64> {
    (value % 13 != 0).then_some(value % 40)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    Plain,
    /// Each record becomes three with its key, whose IDs are in different tasks.
    Copies,
    AfterCall,
    Rekeyed,
    PerKey,
    RekeyedPerKey,
}

fn copies(value: &i64) -> [i64; 3] {
    [0, 1, 2].map(|offset| value + offset)
}

fn new_key(value: i64) -> Option<String> {
    (value % 5 > 0).then(|| format!("n{}", value % 5))
}

fn input(builder: &StreamsBuilder, shape: Shape) -> Stream {
    let input: Stream = builder.stream("in");
    match shape {
        Shape::Plain | Shape::PerKey => input,
        Shape::Copies => input.flat_map_values(copies),
        Shape::AfterCall => {
            let call = |call: Call<Option<String>, i64>| std::future::ready(Ok::<_, BoxError>(call.value));
            input.map_values_async(call, Async::named("echo").order(CallOrder::Input))
        }
        Shape::Rekeyed | Shape::RekeyedPerKey => input.select_key(|_, value| new_key(*value / 7)),
    }
}

fn once(input: &Stream, shape: Shape) -> Stream {
    let within = millis(WITHIN_MS.unsigned_abs());
    match shape {
        Shape::PerKey | Shape::RekeyedPerKey => input.deduplicate_per_key(|_, value| id(*value), within, "once"),
        _ => input.deduplicate_with(|_, value| id(*value), within, "once"),
    }
}

fn topology(shape: Shape) -> Topology {
    let topology = exact(|builder| once(&input(builder, shape), shape).to("out"));
    assert_eq!(topology.warnings(), [""; 0]);
    topology
}

fn expected(shape: Shape, events: &[Event]) -> ByKey {
    let (mut seen, mut rows) = (Vec::new(), Vec::new());
    for event in events {
        for value in copies(&event.value.unwrap())
            .into_iter()
            .take(if shape == Shape::Copies { 3 } else { 1 })
        {
            let key = match shape {
                Shape::Rekeyed | Shape::RekeyedPerKey => new_key(value / 7),
                _ => event.key.clone(),
            };
            let scope = match shape {
                Shape::PerKey | Shape::RekeyedPerKey => key.clone(),
                _ => Some(String::new()),
            };
            let id = id(value).zip(scope);
            seen.retain(|(_, time)| event.time - time <= WITHIN_MS);
            if id.is_none() || seen.iter().all(|(other, _)| *other != id) {
                seen.push((id, event.time));
                rows.push((key, Some(value)));
            }
        }
    }
    comparable(by_key(rows))
}

/// Records without a key have no order.
fn comparable(mut output: ByKey) -> ByKey {
    output.entry(None).or_default().sort_unstable();
    output
}

fn events(seed: u64) -> Vec<Event> {
    let mut below = random(seed);
    let mut draw = |time| Event {
        topic: "in",
        key: (below(5) > 0).then(|| ["", "a", "b", "c", "d"][below(5) as usize].to_owned()),
        value: Some(below(10_000)),
        time,
    };
    (1..=240).map(|n| draw(100 * n)).collect()
}

async fn assert_equals_model(shape: Shape) {
    for (seed, partitions) in (0..).zip([1, 3, 8]) {
        let (topology, events) = (topology(shape), events(seed));
        let expected = expected(shape, &events);
        assert_eq!(
            comparable(on_driver(&topology, &events)),
            expected,
            "driver, seed {seed}"
        );
        assert_eq!(
            comparable(on_cluster(&topology, &events, partitions).await),
            expected,
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn a_duplicate_with_any_key_is_dropped() {
    assert_equals_model(Shape::Plain).await;
}

#[tokio::test]
async fn records_that_one_record_becomes_keep_their_order() {
    assert_equals_model(Shape::Copies).await;
}

#[tokio::test]
async fn a_duplicate_is_dropped_after_an_async_call() {
    assert_equals_model(Shape::AfterCall).await;
}

#[tokio::test]
async fn a_duplicate_is_dropped_after_a_key_change() {
    assert_equals_model(Shape::Rekeyed).await;
}

#[tokio::test]
async fn per_key_drops_only_the_duplicates_of_a_key_and_needs_no_topic() {
    assert_eq!(topology(Shape::PerKey).subtopologies()[0].sources.len(), 1);
    assert_equals_model(Shape::PerKey).await;
}

#[tokio::test]
async fn per_key_follows_a_key_change() {
    assert_equals_model(Shape::RekeyedPerKey).await;
}

#[test]
fn duplicates_are_dropped_under_faults() {
    for (seed, shape) in (0..).zip([Shape::Plain, Shape::Copies, Shape::Rekeyed]) {
        let output = simulate(&simulator(&topology(shape), &events(seed), 3), seed);
        assert_eq!(comparable(output), expected(shape, &events(seed)), "{shape:?}");
    }
}

#[tokio::test]
async fn duplicates_are_dropped_in_a_replay_and_after_a_move() {
    for shape in [Shape::Copies, Shape::Rekeyed, Shape::PerKey] {
        let (topology, events) = (topology(shape), events(8));
        let expected = expected(shape, &events);
        assert_eq!(comparable(in_replay(&topology, &events)), expected, "{shape:?}");
        assert_eq!(
            comparable(after_a_move(&topology, &events).await),
            expected,
            "{shape:?}"
        );
    }
}

#[tokio::test]
async fn the_ids_of_a_history_count_in_every_partition() {
    let source = Consumed::topic("in").history_before(start() + 1_000);
    let (site, topology) = (
        Site::new(3),
        exact(|builder| once(&builder.stream(source), Shape::Plain).to("out")),
    );
    let history = Vec::from_iter((1..=8_i64).map(|n| (format!("old{n}"), n, start() + n)));
    site.write(&Vec::from_iter((1..=10).map(|n| event("in", "new", n, 1_000 + n))));
    let app = site.env.app().history("in", MemoryInput::new(history));
    site.env.run_as(app, topology).await.unwrap();
    assert_eq!(
        site.output(),
        by_key([9, 10].map(|n| (Some("new".to_owned()), Some(n))))
    );
}

#[tokio::test]
async fn a_duplicate_request_gets_no_result_also_after_an_upgrade() {
    let (site, within) = (Site::new(3), hours(1));
    site.env.cluster.create_request_topics(&["requests"], 3).unwrap();
    let requests = |builder: &StreamsBuilder| builder.requests(Consumed::<String, i64>::topic("requests"), "out");
    let define = |builder: &StreamsBuilder| requests(builder).deduplicate_with(|_, n| *n, within, "once").reply();
    let old = crate::support::site::topology(|builder| {
        builder.event_time(EventTime::ordered());
        define(builder);
    });
    let new = exact(define);
    // The ID of a request, its key and value, and whether it gets a result.
    let before = [("1", "a", 1, true)];
    let after = [
        ("1", "a", 1, true),
        ("2", "b", 1, false),
        ("3", "c", 2, true),
        ("4", "d", 2, false),
    ];
    for (topology, calls) in [(old, &before[..]), (new, &after[..])] {
        let app = site.env.start(site.env.app(), topology).await;
        let client = site
            .env
            .cluster
            .requester::<String, i64, i64>("requests", "out")
            .unwrap();
        for (id, key, value, has_result) in calls {
            match client.request(*key, *value).id(*id).timeout(seconds(60)).await {
                Err(millstream::client::RequestError::NoResult(_)) => assert!(!has_result, "{id}"),
                reply => assert_eq!((reply, *has_result), (Ok(*value), true), "{id}"),
            }
        }
        site.env.close(app).await.unwrap();
    }
}

#[tokio::test]
async fn records_that_are_later_than_max_delay_keep_the_order_of_their_key() {
    let (site, topology) = (Site::new(8), topology(Shape::Plain));
    site.run(&topology, &[event("in", "b", 13, 1_000)]).await;
    let late = Vec::from_iter((1..=39).map(|n| event("in", "a", n, n)));
    site.run(&topology, &late).await;
    assert_eq!(site.output()[&Some("a".to_owned())], Vec::from_iter((1..=39).map(Some)));
}

#[test]
fn missing_records_are_given_up_and_counted_only_when_no_stall_can_explain_them() {
    let driver = TopologyTestDriver::new(&topology(Shape::Plain)).unwrap();
    // Five records are sent, and none has returned.
    let progress = [5_u64, 0, 0, 0].map(u64::to_be_bytes).concat();
    let order = driver.key_value_store("once-order", BytesSerde, BytesSerde).unwrap();
    order.put(&vec![0xff], &progress, 0).unwrap();
    let output = driver.output("out", StringSerde, I64Serde).unwrap();
    let pipe = |value: i64, time: i64| {
        driver.pipe_at("in", Some("a".to_owned()), value, time).unwrap();
        output.read_values().unwrap()
    };
    assert!(pipe(1, 1).is_empty() && pipe(2, 2).is_empty());
    // Late input can return for any time while the task of the missing records is down.
    driver.advance_wall_clock(hours(1)).unwrap();
    assert_eq!((pipe(3, 3), driver.dropped_records()), (vec![], 0));
    let now = driver.wall_clock_ms();
    assert_eq!((pipe(4, now), pipe(5, now)), (vec![1, 2, 3, 4], vec![5]));
    assert_eq!(driver.dropped_records(), 5);
}

#[tokio::test]
async fn the_last_windows_downstream_close_when_idle_and_at_finish() {
    for closes_when_idle in [true, false] {
        let topology = exact(|builder| {
            if closes_when_idle {
                builder.event_time(EventTime::default().close_when_idle(seconds(1)));
            }
            let grouped = once(&input(builder, Shape::Plain), Shape::Plain)
                .drop_null_keys()
                .group_by_key();
            let windows = grouped.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)));
            let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
            counts.map(|window, count| (window.key.clone(), *count)).to("out");
        });
        let site = Site::new(3);
        site.write(&[event("in", "a", 1, 0), event("in", "b", 1, 1), event("in", "a", 2, 2)]);
        let app = site.env.start(site.env.app(), topology).await;
        if !closes_when_idle {
            app.finish(site.env.time_left()).await.unwrap();
        }
        site.env.until("the window closes", || !site.output().is_empty()).await;
        site.env.close(app).await.unwrap();
        assert_eq!(site.output(), by_key([(Some("a".to_owned()), Some(2))]));
    }
}

#[test]
fn equal_floats_are_one_id() {
    let topology = exact(|builder| {
        let input = builder.stream::<String, i64>("in");
        input.deduplicate(|_, n| (*n as f64 / 10.0).round(), hours(1)).to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    assert_eq!(super::implied::drive(&driver, &[(3, 0), (-3, 1), (10, 2)]), [3, 10]);
}

/// Returns the topology that earlier releases gave an exact `deduplicate`, which keeps each ID in the task of its record.
fn earlier(then: impl FnOnce(&Stream)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    then(&once(&input(&builder, Shape::Plain), Shape::Plain));
    builder.build().unwrap()
}

#[tokio::test]
async fn stored_ids_count_in_every_partition_after_an_upgrade() {
    // The rows of this store are not in the partition of their key, so start-up would reject a repartition before it.
    let count = |stream: &Stream| {
        let store = Processing::new().with_store(Store::<i64, i64>::key_value("values"));
        stream.process_values_with(|| StoreValues, store).to("out");
    };
    let old = earlier(count);
    let new = exact(|builder| count(&once(&input(builder, Shape::Plain), Shape::Plain)));
    let round = |key: &str, time| Vec::from_iter((1..=12).map(|n| event("in", &format!("{key}{n}"), n, time + n)));
    let site = Site::new(3);
    site.run(&old, &round("old", 0)).await;
    site.run(&new, &round("duplicate", 1_000)).await;
    site.run(&new, &round("again", 2_000)).await;
    site.run(&new, &round("new", 4_000)).await;
    assert_eq!(
        comparable(site.output()),
        expected(Shape::Plain, &[round("old", 0), round("new", 4_000)].concat())
    );
}

struct StoreValues;

impl FixedKeyProcessor<Option<String>, i64, i64> for StoreValues {
    fn process(
        &mut self,
        cx: &FixedKeyContext<'_, '_, Option<String>, i64>,
        record: FixedKeyRecord<'_, Option<String>, i64>,
    ) -> Result<(), BoxError> {
        cx.store::<KeyValueStore<i64, i64>>("values")?.put(record.value(), &0)?;
        Ok(cx.forward(record)?)
    }
}

#[tokio::test]
async fn stored_ids_count_after_a_change_to_per_key() {
    let (site, old) = (Site::new(3), earlier(|once| once.to("out")));
    site.run(&old, &[event("in", "a", 1, 0)]).await;
    let events = [
        event("in", "a", 1, 10),
        event("in", "a", 2, 20),
        event("in", "b", 2, 30),
    ];
    site.run(&topology(Shape::PerKey), &events).await;
    let rows = [("a", 1), ("a", 2), ("b", 2)].map(|(key, value)| (Some(key.to_owned()), Some(value)));
    assert_eq!(site.output(), by_key(rows));
}

#[test]
fn an_upgrade_during_a_backlog_neither_loses_nor_repeats_a_record() {
    // Each record is sent twice with the same key, so both versions must drop the second. Each ID returns when it has expired.
    let twice = |n: i64| [0, 50].map(|delay| event("in", &format!("k{}", n % 7), 1 + n % 12, 1_000 * n + delay));
    let events = Vec::from_iter((0..120).flat_map(twice));
    let old = earlier(|once| once.to("out"));
    for ms in [1_500, 3_000] {
        let output = upgraded(&old, &topology(Shape::Plain), &events, millis(ms));
        assert_eq!(comparable(output), expected(Shape::Plain, &events), "{ms}");
    }
}

#[tokio::test]
async fn results_wait_for_the_table_and_the_stream_that_they_meet() {
    let topology = exact(|builder| {
        let other = builder.stream::<Option<String>, i64>("other");
        let merged = once(&input(builder, Shape::Plain), Shape::Plain).merge(&other);
        merged
            .drop_null_keys()
            .group_by_key()
            .reduce(|sum, n| (3 * sum + n) % 1_000)
            .to_stream()
            .filter(|_, _| true)
            .to("out");
    });
    assert_eq!(topology.warnings(), [""; 0]);
    let mut events = events(7);
    events.iter_mut().step_by(3).for_each(|event| event.topic = "other");
    assert_eq!(on_cluster(&topology, &events, 3).await, on_driver(&topology, &events));
}

#[test]
fn a_store_on_both_sides_is_rejected_and_leaves_other_operators_exact() {
    let build = |shape| {
        let builder = StreamsBuilder::exact();
        builder.add_state_store(Store::<i64, i64>::key_value("values"));
        let keep = |stream: &Stream| stream.process_values_with(|| StoreValues, Processing::new().store("values"));
        keep(&once(&keep(&builder.stream("in")), shape)).to("out");
        builder
            .stream::<String, i64>("other")
            .deduplicate_with(|_, n| *n, hours(1), "exact")
            .to("more");
        builder.build()
    };
    let error = build(Shape::Plain).unwrap_err();
    let [violation] = &error.violations[..] else {
        panic!("{error}")
    };
    let parts = [
        "once would find a duplicate only in the partition",
        "deduplicate_per_key",
        "deduplication.rs",
    ];
    assert!(parts.iter().all(|part| violation.message.contains(part)), "{error}");
    assert!(build(Shape::PerKey).unwrap().describe().contains("exact-by-id-store"));
}

#[test]
fn a_computed_value_without_a_serde_needs_one() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Number(i64);
    let build = |is_fixed: bool| {
        let builder = StreamsBuilder::exact();
        if is_fixed {
            builder.default_serde::<Number>(json());
            builder.accept(Risk::SkippedFields);
        }
        let numbers = builder.stream::<String, i64>("in").flat_map_values(|n| [Number(*n)]);
        numbers.deduplicate(|_, n| n.0, hours(1)).map_values(|n| n.0).to("out");
        builder.build().map_err(|error| error.to_string())
    };
    let error = build(false).unwrap_err();
    assert!(
        error.contains("default_serde") && error.contains("Risk::SkippedFields"),
        "{error}"
    );
    let driver = TopologyTestDriver::new(&build(true).unwrap()).unwrap();
    assert_eq!(super::implied::drive(&driver, &[(3, 0), (3, 1), (4, 2)]), [3, 4]);
}

#[test]
fn a_dead_letter_downstream_is_the_source_record() {
    let topology = exact(|builder| {
        let source = Consumed::<String, String>::topic("in")
            .on_error(LogAndContinue)
            .dead_letters("letters");
        let numbers = builder.stream(source).map_values(|text| text.len() as i64);
        numbers
            .deduplicate(|_, n| *n, hours(1))
            .try_map_values(|_| Err::<i64, _>("down"))
            .to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    let input = driver.input("in", StringSerde, StringSerde).unwrap();
    input.pipe("a", "text").unwrap();
    input.pipe("b", "copy").unwrap();
    let [letter] = &driver.produced_to("letters")[..] else {
        panic!()
    };
    assert_eq!(letter.value.as_deref(), Some(&b"text"[..]));
    let topic = letter
        .headers
        .iter()
        .find(|header| &*header.key == "__streams.errors.topic");
    assert_eq!(topic.unwrap().value.as_deref(), Some(&b"in"[..]));
}

#[tokio::test]
async fn records_that_wait_in_the_topic_by_key_are_no_duplicates_of_themselves() {
    // This builder writes the topics and stores that an exact one has written in earlier releases.
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(waiting_for_ever());
    once(&input(&builder, Shape::Rekeyed), Shape::Rekeyed).to("out");
    let twice = |n: i64| [0, 50].map(|delay| event("in", "only", 1 + n, 100 * n + delay));
    let (site, events) = (Site::new(3), Vec::from_iter((0..12).flat_map(twice)));
    site.run_until_waiting(&builder.build().unwrap(), &events, "once-by-key-repartition", 12)
        .await;
    site.run(&topology(Shape::Rekeyed), &[]).await;
    assert_eq!(comparable(site.output()), expected(Shape::Rekeyed, &events));
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_after_a_repartition_keep_counting_when_the_input_grows() {
    let cluster = crate::support::cluster_with(&["in", "out"], 2);
    let dir = tempfile::tempdir().unwrap();
    for (partitions, ids) in [(3, 0..10), (5, 5..15)] {
        cluster.add_partitions("in", partitions).unwrap();
        let records = ids.map(|id| (id.to_string(), id, 1_000 * i64::from(partitions) + id));
        crate::support::write_timed(&cluster, "in", records);
        let builder = StreamsBuilder::exact();
        let input = builder.stream::<String, i64>("in").repartition();
        input.deduplicate_with(|_, id| *id, days(1), "once").to("out");
        let app = KafkaStreams::builder("app").state_dir(dir.path());
        let app = crate::support::caught_up_app(app, &cluster, builder.build().unwrap()).await;
        crate::support::close(app).await;
    }
    let mut ids = cluster.read::<String, i64>("out", StringSerde, I64Serde).unwrap();
    ids.sort_by_key(|(_, id)| *id);
    assert!(ids.into_iter().map(|(_, id)| id).eq(0..15));
}
