//! What an exact topology requires of a source that takes the time from its records.
use millstream_dsl::prelude::*;

use crate::support::text;

const DATE_MS: i64 = 1_700_000_000_000;

/// The value of each record is its event time.
fn timed(topic: &str) -> Consumed<String, i64> {
    Consumed::<String, i64>::topic(topic).event_time(|time| *time)
}

fn build(define: impl FnOnce(&StreamsBuilder)) -> Result<Topology, String> {
    let builder = StreamsBuilder::exact();
    define(&builder);
    builder.build().map_err(|error| error.to_string())
}

#[test]
fn only_a_table_whose_extractor_cannot_see_a_tombstone_states_its_time() {
    let error = build(|b| _ = b.table(timed("in"))).unwrap_err();
    assert!(
        error.contains(".tombstone_time(") && error.contains("own_time.rs"),
        "{error}"
    );
    build(|b| _ = b.table(timed("in").tombstone_time(|tombstone| tombstone.timestamp))).unwrap();
    build(|b| _ = b.table::<String, i64>("in")).unwrap();
    build(|b| _ = b.versioned_global_table(timed("in"), seconds(5))).unwrap();
    // The serde of this value is known only in `build`.
    build(|b| {
        _ = b.table(Consumed::<String, Option<Vec<i64>>>::topic("in").event_time(|row| row.iter().flatten().sum()));
        b.default_serde::<Vec<i64>>(json());
    })
    .unwrap();
}

#[test]
fn a_time_in_seconds_is_an_error_only_beside_a_real_kafka_timestamp() {
    let stream = build(|b| b.stream(timed("in")).to("out")).unwrap();
    let global = build(|b| {
        let rules = b.versioned_global_table(timed("in"), seconds(5));
        let other = b.stream::<String, i64>("other");
        other.join_global(&rules, |key, _| key.clone(), |n, _| *n).to("out");
    });
    for topology in [stream, global.unwrap()] {
        let pipe = |time: i64, written_at| {
            let driver = TopologyTestDriver::new(&topology).unwrap();
            let piped = driver.pipe_at("in", text("a"), time, written_at);
            piped.map_err(|error| error.to_string())
        };
        let error = pipe(DATE_MS / 1_000, DATE_MS).unwrap_err();
        assert!(error.contains("in seconds") && error.contains("own_time.rs"), "{error}");
        for (time, written_at) in [
            (DATE_MS, DATE_MS),
            (0, DATE_MS),
            (5_000, DATE_MS),
            (DATE_MS / 1_000, 5_000),
        ] {
            pipe(time, written_at).unwrap();
        }
    }
}

#[test]
fn a_skipped_time_in_seconds_leaves_the_other_records() {
    let topology = build(|b| b.stream(timed("in").on_error(LogAndContinue)).to("out")).unwrap();
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for time in [DATE_MS / 1_000, DATE_MS] {
        driver.pipe_at("in", text("a"), time, DATE_MS).unwrap();
    }
    assert_eq!(driver.read::<String, i64>("out").unwrap(), [(text("a"), DATE_MS)]);
    assert_eq!(driver.dropped_records(), 1);
}

type Stream = KStream<String, i64>;
type Use = fn(&StreamsBuilder, Stream);

fn windows(grace: u64) -> TimeWindows {
    TimeWindows::of(minutes(1)).grace(seconds(grace))
}

fn roll(input: &Stream, mut features: Rolling<i64>) {
    features.count("all", [hours(1)]);
    _ = input.group_by_key().rolling(features, |_, _| 0);
}

fn rows(builder: &StreamsBuilder) -> KTable<String, i64> {
    builder.table("rows")
}

const NEED_ORDER: [Use; 8] = [
    |b, input| {
        let near = JoinWindows::of(minutes(1)).grace(seconds(0));
        let matches = input.join_stream(&b.stream::<String, i64>("other"), |n, _| *n, near);
        _ = matches.join(&rows(b), |n, _| *n);
    },
    |b, input| _ = input.join(&rows(b), |n, _| *n),
    |b, input| _ = b.stream::<String, i64>("other").join(&input.to_table(), |n, _| *n),
    |_, input| roll(&input, Rolling::named("recent")),
    |_, input| roll(&input, Rolling::named("recent").grace(hours(1))),
    |_, input| _ = input.process_keyed::<i64, i64>("state", |_, _, _| {}),
    |_, input| _ = input.deduplicate(|_, n| *n, hours(1)),
    |b, input| {
        _ = input.group_by_key().windowed_by(windows(0)).count();
        _ = input.join(&rows(b), |n, _| *n);
    },
];

const NEED_ORDER_BY_KEY: [Use; 3] = [
    |_, input| _ = input.group_by_key().reduce(|_, n| *n),
    |_, input| _ = input.group_by(|_, n| *n).windowed_by(windows(10)).reduce(|_, n| *n),
    |_, input| _ = input.to_table_with("latest"),
];

const COVERED: [Use; 7] = [
    |_, input| input.to("out"),
    |_, input| _ = input.group_by_key().count(),
    |_, input| _ = input.group_by_key().windowed_by(windows(10)).count(),
    |_, input| _ = input.group_by_key().windowed_by(windows(0)).reduce(|_, n| *n),
    |_, input| roll(&input, Rolling::named("recent").grace(seconds(0))),
    |b, input| {
        let near = JoinWindows::of(minutes(1)).grace(seconds(0));
        _ = input.join_stream(&b.stream::<String, i64>("other"), |n, _| *n, near);
    },
    |b, input| {
        let versions = b.table_with::<String, i64>("rows", Materialized::named("rows").versioned(days(1)));
        _ = input.join(&versions, |n, _| *n);
    },
];

#[test]
fn a_source_states_a_bound_if_no_grace_period_covers_its_order() {
    for (index, define) in NEED_ORDER.into_iter().chain(NEED_ORDER_BY_KEY).enumerate() {
        let error = build(|b| define(b, b.stream(timed("in")))).unwrap_err();
        assert!(
            error.contains(".sort_within(") && error.contains("own_time.rs"),
            "{index}: {error}"
        );
        let is_by_key = index >= NEED_ORDER.len();
        assert_eq!(error.contains("Risk::ArrivalOrder"), is_by_key, "{index}: {error}");
        let accepted = build(|b| {
            b.accept(Risk::ArrivalOrder);
            define(b, b.stream(timed("in")));
        });
        assert_eq!(accepted.is_ok(), is_by_key, "{index}");
        let bounded = build(|b| define(b, b.stream(timed("in").sort_within(seconds(0))))).unwrap();
        let with_kafka_timestamps = build(|b| define(b, b.stream("in"))).unwrap();
        assert_eq!(bounded.describe(), with_kafka_timestamps.describe());
    }
    for (index, define) in COVERED.into_iter().enumerate() {
        assert_eq!(build(|b| define(b, b.stream(timed("in")))).err(), None, "{index}");
    }
}

#[test]
fn requests_state_no_bound() {
    build(|b| {
        let requests = b.requests(timed("in"), "replies");
        requests.join(&rows(b), |n, _| *n).reply();
    })
    .unwrap();
}

#[test]
fn the_time_of_a_second_stream_of_a_topic_is_not_ignored() {
    let copy = |b: &StreamsBuilder, sources: [Consumed<String, i64>; 2]| {
        for (source, topic) in sources.into_iter().zip(["one", "two"]) {
            b.stream(source).to(topic);
        }
    };
    let error = build(|b| copy(b, ["in".into(), timed("in")])).unwrap_err();
    assert!(
        error.contains("on the first stream") && error.contains("own_time.rs"),
        "{error}"
    );
    build(|b| copy(b, [timed("in"), "in".into()])).unwrap();
    let source = || Consumed::<String, i64>::topic("in");
    let shifted = |by: i64| source().event_time(move |time| time + by);
    let by_kafka = || source().timestamps(TimestampExtractor::Record);
    for sources in [
        [timed("in"), source().event_time(|time| time + 1)],
        [timed("in"), by_kafka()],
        [shifted(1), shifted(2)],
    ] {
        let error = build(|b| copy(b, sources)).unwrap_err();
        assert!(error.contains("a topic has one event time"), "{error}");
    }
    build(|b| copy(b, [source(), by_kafka()])).unwrap();
    build(|b| copy(b, [timed("in"), timed("in")])).unwrap();
}
