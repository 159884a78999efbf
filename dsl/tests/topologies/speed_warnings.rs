//! Tests the warnings of `build()` about operators whose results can depend on processing speed.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use millstream_dsl::prelude::*;

type Stream = KStream<String, i64>;
type Operator = fn(&StreamsBuilder, &Stream);

/// The operators whose results depend on record order. All but the joins are named `affected`.
const ORDER_SENSITIVE: [Operator; 8] = [
    |_, input| {
        drop(
            input
                .group_by_key()
                .windowed_by(TimeWindows::of(hours(1)))
                .count_with("affected"),
        )
    },
    |_, input| {
        drop(
            input
                .group_by_key()
                .windowed_by(SessionWindows::of(hours(1)))
                .count_with("affected"),
        )
    },
    |_, input| {
        let mut features = Rolling::<i64>::named("affected");
        let [count] = features.count("count", [hours(1)]);
        drop(input.group_by_key().rolling(features, move |_, result| result[count]));
    },
    |_, input| drop(input.process_keyed("affected", |_: &mut i64, _, out| out.emit(1_i64))),
    |_, input| drop(input.to_table_with(Materialized::named("affected").ttl(hours(1)))),
    |_, input| drop(input.deduplicate_with(|_, id| *id, hours(1), "affected")),
    |builder, input| {
        let other = builder.stream::<String, i64>("other");
        drop(input.join_stream(&other, |n, _| *n, JoinWindows::of(hours(1))));
    },
    |builder, input| {
        drop(
            builder
                .stream::<String, i64>("other")
                .join(&input.to_table(), |n, _| *n),
        )
    },
];

fn warnings(event_time: EventTime, input: fn(&StreamsBuilder) -> Stream, operators: &[Operator]) -> Vec<String> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let input = input(&builder);
    operators.iter().for_each(|operator| operator(&builder, &input));
    builder.build().unwrap().warnings().to_vec()
}

fn repartitioned(builder: &StreamsBuilder) -> Stream {
    builder.stream("in").repartition_with(Repartitioned::named("shuffle"))
}

fn joined_by_foreign_key(builder: &StreamsBuilder) -> Stream {
    let (cards, owners) = (
        builder.table::<String, i64>("in"),
        builder.table::<String, i64>("owners"),
    );
    let limits = cards.join_on(&owners, i64::to_string, |_, limit| *limit);
    limits.to_stream().map_values(|limit| limit.unwrap_or(0))
}

#[test]
fn an_unordered_repartition_causes_a_warning_with_operator_line_and_setting() {
    for (n, operator) in ORDER_SENSITIVE.into_iter().enumerate() {
        let found = warnings(EventTime::default(), repartitioned, &[operator]);
        assert_eq!(found.len(), 1, "{n}: {found:?}");
        let name = if n < 6 { "affected" } else { "JOIN" };
        for part in [name, "shuffle-repartition", "builder.event_time(EventTime::ordered())"] {
            assert!(found[0].contains(part), "{found:?}");
        }
        assert_eq!(found[0].matches(file!()).count(), 1, "{found:?}");
    }
}

#[test]
fn a_foreign_key_join_causes_a_warning_even_with_ordering() {
    for operator in ORDER_SENSITIVE {
        for event_time in [EventTime::default(), EventTime::ordered()] {
            let found = warnings(event_time, joined_by_foreign_key, &[operator]);
            let named = found
                .iter()
                .filter(|warning| warning.contains("after the foreign-key join"));
            assert_eq!(named.count(), 1, "{found:?}");
        }
    }
}

#[test]
fn operators_affected_by_the_same_repartition_share_one_warning() {
    let found = warnings(
        EventTime::default(),
        repartitioned,
        &[ORDER_SENSITIVE[0], ORDER_SENSITIVE[6]],
    );
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].matches(file!()).count(), 2, "{found:?}");
}

#[test]
fn results_that_do_not_depend_on_speed_give_no_warning() {
    for operator in ORDER_SENSITIVE {
        assert_eq!(warnings(EventTime::ordered(), repartitioned, &[operator]), [""; 0]);
        assert_eq!(
            warnings(EventTime::default(), |builder| builder.stream("in"), &[operator]),
            [""; 0]
        );
    }
    let converging: Operator = |builder, input| {
        let counts = input.group_by_key().count();
        let limit = Suppressed::until_time_limit(minutes(1), BufferConfig::unbounded());
        drop(
            counts
                .join(&builder.table::<String, i64>("other"), |n, _| *n)
                .suppress(limit),
        );
    };
    assert_eq!(warnings(EventTime::default(), repartitioned, &[converging]), [""; 0]);
}

#[test]
fn store_shared_by_async_results_and_other_records_causes_a_warning() {
    let uses: [fn(&Stream, &Stream); 3] = [
        |called, other| drop(called.merge(other).group_by_key().count()),
        |called, other| drop(other.join(&called.to_table(), |n, _| *n)),
        |called, other| {
            let both = called.group_by_key().cogroup(|_, _, n: i64| n + 1);
            drop(both.cogroup(&other.group_by_key(), |_, _, n| n * 2).aggregate(|| 0));
        },
    ];
    for (n, define) in uses.into_iter().enumerate() {
        for repartitions in [false, true] {
            let builder = StreamsBuilder::like_kafka_streams();
            builder.event_time(EventTime::ordered());
            let echo = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
            let called = builder.stream("in").map_values_async(echo, Async::named("echo"));
            let other: Stream = builder.stream("other");
            match repartitions {
                true => define(&called.repartition(), &other.repartition()),
                false => define(&called, &other),
            }
            let found = builder.build().unwrap().warnings().to_vec();
            assert_eq!(found.len(), usize::from(!repartitions), "{n}: {found:?}");
        }
    }
}
