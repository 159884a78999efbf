//! `build` rejects an invalid topology. The error names the operator, store or topic, and has the same category as in
//! Kafka Streams.
use millstream_dsl::{
    topology::{Violation, ViolationKind},
    window::Windows,
};

use super::{support::FnProcessor, *};

type BuildTopology = fn(&StreamsBuilder, &KStream<String, String>);

fn violations(make: BuildTopology) -> Vec<Violation> {
    let builder = StreamsBuilder::like_kafka_streams();
    make(&builder, &builder.stream(Consumed::topic("in").named("source")));
    builder.build().err().map(|e| e.violations).unwrap_or_default()
}

/// A description, the expected category, the resource that the error names, a part of its message, and the topology.
type Case = (&'static str, ViolationKind, &'static str, &'static str, BuildTopology);

fn check_all(cases: &[Case]) {
    for (description, kind, name, message, make) in cases {
        let found = violations(*make);
        let is_expected = |v: &Violation| v.kind == *kind && &*v.name == *name && v.message.contains(message);
        assert!(found.iter().any(is_expected), "{description}: {found:?}");
    }
}

use ViolationKind::{Argument, State, Topology as Shape};

const FOREVER: std::time::Duration = std::time::Duration::MAX;

fn count(s: &KStream<String, String>, windows: impl Windows) {
    let _ = s.group_by_key().windowed_by(windows).count_with("store");
}

fn join(builder: &StreamsBuilder, s: &KStream<String, String>, windows: JoinWindows) {
    let both = |_: &String, a: &String, b: &String| Ok::<_, BoxError>(a.clone() + b);
    s.try_join_stream_with(&builder.stream("other"), both, windows, StreamJoined::named("it"))
        .to("out");
}

fn with_retention(ms: u64) -> Materialized<String, i64> {
    Materialized::named("store").retention(millis(ms))
}

#[test]
fn invalid_window_sizes_are_rejected() {
    check_all(&[
        ("zero", Argument, "store", "at least one millisecond", |_, s| {
            count(s, TimeWindows::of(millis(0)))
        }),
        (
            "less than a millisecond",
            Argument,
            "store",
            "at least one millisecond",
            |_, s| {
                count(s, TimeWindows::of(std::time::Duration::from_nanos(999_999)));
            },
        ),
        ("no advance", Argument, "store", "must advance", |_, s| {
            count(s, TimeWindows::of(millis(5)).advance_by(millis(0)));
        }),
        ("gaps", Argument, "store", "must advance", |_, s| {
            count(s, TimeWindows::of(millis(5)).advance_by(millis(6)));
        }),
        ("too long", Argument, "store", "longer than", |_, s| {
            count(s, TimeWindows::of(FOREVER))
        }),
        ("too long a grace", Argument, "store", "longer than", |_, s| {
            count(s, TimeWindows::of(millis(1)).grace(FOREVER));
        }),
        ("size and grace together", Argument, "store", "longer than", |_, s| {
            let half = millis(1 << 62);
            count(s, TimeWindows::of(half).grace(half));
        }),
    ]);
}

#[test]
fn windows_that_overflow_or_start_before_the_epoch_are_rejected() {
    check_all(&[
        ("sliding", Argument, "store", "longer than", |_, s| {
            let _ = s
                .group_by_key()
                .windowed_by(SlidingWindows::of(FOREVER))
                .count_with("store");
        }),
        ("sessions", Argument, "store", "longer than", |_, s| {
            let _ = s
                .group_by_key()
                .windowed_by(SessionWindows::of(FOREVER))
                .count_with("store");
        }),
        ("a join", Argument, "it-merge", "longer than", |b, s| {
            join(b, s, JoinWindows::of(FOREVER));
        }),
        (
            "an inverted join",
            Argument,
            "it-merge",
            "must not end before it starts",
            |b, s| join(b, s, JoinWindows::of(millis(5)).ends_before(millis(6))),
        ),
        ("before the epoch", Argument, "store", "before the epoch", |_, s| {
            count(s, UnlimitedWindows::of().start_on(-1));
        }),
    ]);
    assert_eq!(violations(|_, s| count(s, UnlimitedWindows::of())), []);
}

#[test]
fn invalid_emit_and_buffer_options_are_rejected() {
    check_all(&[
        (
            "grace longer than retention",
            Argument,
            "store",
            "must be kept for at least 30 ms, not 20 ms",
            |_, s| {
                let windows = TimeWindows::of(millis(10)).grace(millis(20));
                let _ = s.group_by_key().windowed_by(windows).count_with(with_retention(20));
            },
        ),
        (
            "session retention too short",
            Argument,
            "store",
            "must be kept for at least 30 ms",
            |_, s| {
                let windows = SessionWindows::of(millis(10)).grace(millis(20));
                let _ = s.group_by_key().windowed_by(windows).count_with(with_retention(20));
            },
        ),
        (
            "sliding window retention too short",
            Argument,
            "store",
            "must be kept for at least 40 ms",
            |_, s| {
                let windows = SlidingWindows::of(millis(10)).grace(millis(20));
                let _ = s.group_by_key().windowed_by(windows).count_with(with_retention(39));
            },
        ),
        (
            "emit on close with unlimited windows",
            Argument,
            "store",
            "never closes",
            |_, s| {
                let windows = s.group_by_key().windowed_by(UnlimitedWindows::of());
                let _ = windows.emit(EmitStrategy::OnWindowClose).count_with("store");
            },
        ),
    ]);
}

#[test]
fn duplicate_and_invalid_names_are_rejected() {
    check_all(&[
        ("two operators", Shape, "same", "", |_, s| {
            s.filter_with(|_, _| true, "same")
                .filter_with(|_, _| true, "same")
                .to("out");
        }),
        ("two stores", Shape, "same", "", |_, s| {
            let groups = s.group_by_key();
            let (_, _) = (groups.count_with("same"), groups.count_with("same"));
        }),
        ("an operator with a slash", Shape, "a/b", "", |_, s| {
            s.filter_with(|_, _| true, "a/b").to("out")
        }),
        ("an empty operator", Shape, "", "", |_, s| {
            s.filter_with(|_, _| true, "").to("out")
        }),
        ("a store of dots", Shape, "..", "", |_, s| {
            let _ = s.group_by_key().count_with("..");
        }),
        ("a repartition topic", Shape, "a b", "", |_, s| {
            s.repartition_with(Repartitioned::named("a b")).to("out")
        }),
        (
            "a topic that is read twice",
            Shape,
            "KSTREAM-SOURCE-0000000002",
            "already read",
            |b, _| {
                let _ = b.table::<String, String>("in");
            },
        ),
    ]);
}

fn ignore_record(_: &ProcessorContext<'_, String, String>, _: Record<'_, String, String>) -> Result<(), BoxError> {
    Ok(())
}

#[test]
fn undefined_stores_are_rejected() {
    check_all(&[("a store of a processor", Shape, "it", "unknown", |_, s| {
        let processing = Processing::new().named("it").store("unknown");
        s.process_with(|| FnProcessor(ignore_record), processing).to("out");
    })]);
}

#[test]
fn unsupported_store_options_are_rejected() {
    let too_short = "at least one millisecond";
    check_all(&[
        ("a cached versioned store", State, "store", "no record cache", |b, _| {
            b.add_state_store(Store::<String, i64>::versioned("store", millis(10)).caching(true));
        }),
        ("segments of versions", Argument, "store", too_short, |b, _| {
            b.add_state_store(Store::<String, i64>::versioned("store", millis(10)).segments(millis(0)));
        }),
        ("segments of windows", Argument, "store", too_short, |b, _| {
            let windows = Store::<String, i64>::window("store", millis(10), millis(1), true);
            b.add_state_store(windows.segments(millis(0)));
        }),
        ("segments of sessions", Argument, "store", too_short, |b, _| {
            b.add_state_store(Store::<String, i64>::session("store", millis(10)).segments(millis(0)));
        }),
        ("segments of a versioned table", Argument, "store", too_short, |b, _| {
            let versions = Materialized::<String, String>::named("store").versioned(millis(10));
            b.table_with("other", versions.segments(millis(0)));
        }),
    ]);
}

#[test]
fn nodes_without_a_source_are_rejected() {
    let mut low = millstream_dsl::topology::TopologyBuilder::new();
    low.add_processor("lonely", || FnProcessor(ignore_record), &["nobody"]);
    let error = low.build().err().map(|e| e.to_string()).unwrap_or_default();
    assert!(error.contains("lonely") && error.contains("nobody"), "{error}");
}
