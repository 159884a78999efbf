//! The log names the cause and the remedy when the records of one key cost quadratic time.

use millstream::{prelude::*, testing::TopologyTestDriver};

use crate::time_warnings::capture_warnings;

/// Pipes records of one key with these timestamps, and returns the warnings that contain `text`.
fn warnings(
    text: &str,
    times: impl Iterator<Item = i64>,
    define: fn(&StreamsBuilder, KStream<i64, i64>),
) -> Vec<String> {
    let builder = StreamsBuilder::exact();
    define(&builder, builder.stream("in"));
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let mut logged = capture_warnings(|| times.for_each(|time| driver.pipe_at("in", 1_i64, time, time).unwrap()));
    logged.retain(|line| line.contains(text));
    logged
}

#[test]
fn a_record_in_a_thousand_sliding_windows_is_reported() {
    let of = |records| {
        warnings(
            "use rolling, or hopping windows",
            (0..records).map(|n| 20_000 + n),
            |_, input| {
                let windows = SlidingWindows::of(seconds(10)).grace(seconds(0));
                _ = input.group_by_key().windowed_by(windows).count();
            },
        )
    };
    assert_eq!(of(100), [""; 0]);
    assert!(of(1_010)[0].contains("1,000 or more sliding windows"));
}

#[test]
fn unmatched_records_with_one_timestamp_are_reported() {
    let of = |step| {
        warnings(
            "give the records their own timestamps",
            (0..510_i64).map(move |n| n * step),
            |builder, input| {
                let windows = JoinWindows::of(minutes(1)).grace(seconds(0));
                input
                    .left_join_stream(&builder.stream::<i64, i64>("other"), |left, _| *left, windows)
                    .to("out");
            },
        )
    };
    assert_eq!(of(1), [""; 0]);
    assert!(of(0)[0].contains("500 unmatched records"));
}

#[test]
fn a_record_far_out_of_order_in_a_rolling_distinct_count_is_reported() {
    let of = |last| {
        warnings(
            "sort the input with sort_within (docs/performance.md)",
            (1..11_000).chain([last]),
            |_, input| {
                let mut features = Rolling::named("card");
                let [values] = features.distinct("values", [minutes(1)], |value: &i64| *value);
                input
                    .group_by_key()
                    .rolling(features, move |_, recent| recent[values])
                    .to("out");
            },
        )
    };
    assert_eq!(of(10_990), [""; 0]);
    assert!(of(1)[0].contains("10,000 or more"));
}
