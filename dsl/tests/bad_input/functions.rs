//! User functions that fail or panic, in every stream operator. The error names the operator. If the handler continues,
//! one record is dropped and the next is processed.
use millstream_dsl::{
    driver::{DriverError, TopologyTestDriver},
    engine::ProcessErrorKind,
    grouped::KGroupedStream,
    internal::testing::Runner,
    processor::FixedKeyContext,
    stream::{ExtractInput, Partitioner},
    window::Windows,
};

use super::*;

type Stream = KStream<String, String>;
/// Builds a topology from the stream `in` to the topic `out`.
type BuildTopology = fn(&StreamsBuilder, &Stream, FailureMode);

/// An operator, and the input that reaches its function.
pub(super) struct Case {
    pub(super) what: &'static str,
    /// The operator that the error names.
    pub(super) node: &'static str,
    /// Topic, value and timestamp of the preceding records.
    pub(super) before: &'static [(&'static str, &'static str, i64)],
    /// Topic, value and timestamp of the failing record.
    pub(super) bad: (&'static str, &'static str, i64),
    /// Whether the function can return an error. If not, it is tested only with a panic.
    pub(super) fallible: bool,
    pub(super) make: BuildTopology,
}

const NO_RECORDS: &[(&str, &str, i64)] = &[];
const BAD_RECORD: (&str, &str, i64) = ("in", "bad", 10);

pub(super) const fn case(what: &'static str, make: BuildTopology) -> Case {
    Case {
        what,
        node: "it",
        before: NO_RECORDS,
        bad: BAD_RECORD,
        fallible: true,
        make,
    }
}
pub(super) const fn infallible(what: &'static str, make: BuildTopology) -> Case {
    Case {
        fallible: false,
        ..case(what, make)
    }
}

fn run(case: &Case, mode: FailureMode) -> TestResult {
    let what = format!("{} {mode:?}", case.what);
    let builder = StreamsBuilder::like_kafka_streams();
    (case.make)(&builder, &builder.stream("in"), mode);
    let topology = builder.build().map_err(|e| format!("{what}: {e}"))?;
    let (topic, value, time) = case.bad;

    let runner = Runner::new(&topology)?;
    for (topic, value, time) in case.before {
        runner.pipe_at(topic, text("k"), text(value), *time)?;
    }
    let error = expect_error(&what, runner.pipe_at(topic, text("k"), text(value), time))?;
    let kind = match mode {
        Failing => ProcessErrorKind::UserFunction,
        Panicking => ProcessErrorKind::Panic,
    };
    assert_eq!(error.kind, kind, "{what}: {error}");
    assert_eq!(&*error.node, case.node, "{what}");
    assert_eq!(error.message, "it is bad", "{what}");

    let runner = Runner::with(&topology, continuing(), 0)?;
    for (topic, value, time) in case.before {
        runner.pipe_at(topic, text("k"), text(value), *time)?;
    }
    runner
        .pipe_at(topic, text("k"), text(value), time)
        .map_err(|e| format!("{what}: {e}"))?;
    assert_eq!(runner.graph().dropped_records(), 1, "{what}");
    runner
        .pipe_at(topic, text("another"), text("good"), time + 1)
        .map_err(|e| format!("{what}: {e}"))?;
    assert_eq!(runner.graph().dropped_records(), 1, "{what}: next record was dropped");
    Ok(())
}

pub(super) fn run_all(cases: &[Case]) -> TestResult {
    for case in cases {
        if case.fallible {
            run(case, Failing)?;
        }
        run(case, Panicking)?;
    }
    Ok(())
}

pub(super) fn check_key(mode: FailureMode, value: &str) -> Result<String, String> {
    check(mode, value).map(|()| text(value))
}

#[test]
fn stateless_operator_error_names_the_node() -> TestResult {
    run_all(&[
        case("filter", |_, s, mode| {
            s.try_filter_with(move |_, v| check(mode, v).map(|()| true), "it")
                .to("out");
        }),
        case("filter_not", |_, s, mode| {
            s.try_filter_not_with(move |_, v| check(mode, v).map(|()| false), "it")
                .to("out");
        }),
        case("map", |_, s, mode| {
            s.try_map_with(move |k, v| Ok::<_, String>((k.clone(), check_key(mode, v)?)), "it")
                .to("out");
        }),
        case("map_values", |_, s, mode| {
            s.try_map_values_with(move |v| check_key(mode, v), "it").to("out");
        }),
        case("map_values_with_key", |_, s, mode| {
            s.try_map_values_with_key_named(move |_, v| check_key(mode, v), "it")
                .to("out");
        }),
        case("flat_map", |_, s, mode| {
            s.try_flat_map_with(move |k, v| Ok::<_, String>([(k.clone(), check_key(mode, v)?)]), "it")
                .to("out");
        }),
        case("flat_map_values", |_, s, mode| {
            s.try_flat_map_values_with(move |v| Ok::<_, String>([check_key(mode, v)?]), "it")
                .to("out");
        }),
        case("flat_map_values_with_key", |_, s, mode| {
            s.try_flat_map_values_with_key_named(move |_, v| Ok::<_, String>([check_key(mode, v)?]), "it")
                .to("out");
        }),
        infallible("an iterator of flat_map_values", |_, s, _| {
            let values = |v: &String| {
                let v = v.clone();
                std::iter::once_with(move || {
                    check_or_panic(&v);
                    v
                })
            };
            s.flat_map_values_with(values, "it").to("out");
        }),
        case("select_key", |_, s, mode| {
            s.try_select_key_with(move |_, v| check_key(mode, v), "it").to("out");
        }),
        case("peek", |_, s, mode| {
            s.try_peek_with(move |_, v| check(mode, v), "it").to("out");
        }),
        case("for_each", |_, s, mode| {
            s.try_for_each_with(move |_, v| check(mode, v), "it")
        }),
        case("branch", |_, s, mode| {
            let mut branches = s.split_with("it");
            branches.try_branch(move |_, v| check(mode, v).map(|()| true)).to("out");
        }),
        case("group_by", |_, s, mode| {
            let groups: KGroupedStream<String, String> =
                s.try_group_by_with(move |_, v| check_key(mode, v), Grouped::new());
            let _ = groups.count();
        })
        .failing_at("KSTREAM-KEY-SELECT-0000000001"),
    ])
}

impl Case {
    pub(super) const fn failing_at(self, node: &'static str) -> Self {
        Self { node, ..self }
    }
    pub(super) const fn after(self, before: &'static [(&'static str, &'static str, i64)]) -> Self {
        Self { before, ..self }
    }
    pub(super) const fn with_bad_record(self, bad: (&'static str, &'static str, i64)) -> Self {
        Self { bad, ..self }
    }
}

#[derive(Clone, Copy)]
struct FailingProcessor(FailureMode);
impl Processor<String, String, String, String> for FailingProcessor {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        check(self.0, record.value)?;
        Ok(ctx.forward(record)?)
    }
}
impl FixedKeyProcessor<String, String, String> for FailingProcessor {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, String>,
        record: FixedKeyRecord<'_, String, String>,
    ) -> Result<(), BoxError> {
        check(self.0, record.value())?;
        Ok(ctx.forward(record)?)
    }
}

/// A processor whose punctuation fails at stream time 10.
struct FailingPunctuation(FailureMode);
impl Processor<String, String, String, String> for FailingPunctuation {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        ctx.schedule(millis(10), PunctuationType::StreamTime)?;
        Ok(())
    }
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        Ok(ctx.forward(record)?)
    }
    fn punctuate(&mut self, ctx: &ProcessorContext<'_, String, String>, _: Punctuation) -> Result<(), BoxError> {
        if ctx.stream_time_ms() == 10 {
            check(self.0, "bad")?;
        }
        Ok(())
    }
}

#[test]
fn processor_error_names_the_node() -> TestResult {
    run_all(&[
        case("process", |_, s, mode| {
            s.process_with(move || FailingProcessor(mode), Processing::new().named("it"))
                .to("out");
        }),
        case("process_values", |_, s, mode| {
            s.process_values_with(move || FailingProcessor(mode), Processing::new().named("it"))
                .to("out");
        }),
        case("punctuate", |_, s, mode| {
            s.process_with(move || FailingPunctuation(mode), Processing::new().named("it"))
                .to("out");
        })
        .after(&[("in", "first", 0)]),
    ])
}

struct FailingInitOrClose(Option<FailureMode>, Option<FailureMode>);
impl Processor<String, String, String, String> for FailingInitOrClose {
    fn init(&mut self, _: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        Ok(self.0.map_or(Ok(()), |mode| check(mode, "bad"))?)
    }
    fn process(
        &mut self,
        _: &ProcessorContext<'_, String, String>,
        _: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        Ok(())
    }
    fn close(&mut self) -> Result<(), BoxError> {
        Ok(self.1.map_or(Ok(()), |mode| check(mode, "bad"))?)
    }
}

#[test]
fn failure_in_init_or_close_names_the_processor() -> TestResult {
    for mode in [Failing, Panicking] {
        let topology = |start, stop| {
            let builder = StreamsBuilder::like_kafka_streams();
            let processing = Processing::new().named("it");
            builder
                .stream::<String, String>("in")
                .process_with(move || FailingInitOrClose(start, stop), processing)
                .to("out");
            builder.build()
        };
        let error = Runner::new(&topology(Some(mode), None)?)
            .err()
            .ok_or("init should fail")?;
        assert!(error.to_string().contains("in it: it is bad"), "{error}");
        let runner = Runner::new(&topology(None, Some(mode))?)?;
        let error = expect_error("close", runner.graph().close())?;
        assert_eq!((&*error.node, &*error.message), ("it", "it is bad"));
    }
    Ok(())
}

struct PanickingPartitioner;
impl Partitioner<String, String> for PanickingPartitioner {
    fn partitions(&self, _: &str, _: &String, value: &String, _: i32) -> Option<Vec<i32>> {
        check_or_panic(value);
        None
    }
}

#[test]
fn sink_error_names_the_node() -> TestResult {
    run_all(&[
        infallible("to_dynamic", |_, s, _| {
            let topic = |_: &String, v: &String| {
                check_or_panic(v);
                text("out")
            };
            s.filter(|_, _| true)
                .to_dynamic_with(topic, Produced::options().named("it"));
        }),
        infallible("a partitioner", |_, s, _| {
            s.filter(|_, _| true)
                .to(Produced::topic("out").partitioner(PanickingPartitioner).named("it"));
        }),
        infallible("the partitioner of a repartition topic", |_, s, _| {
            s.repartition_with(Repartitioned::named("r").partitioner(PanickingPartitioner))
                .to("out");
        })
        .failing_at("r-repartition-sink"),
    ])
}

#[test]
fn failure_in_a_sink_directly_after_a_source_stops_the_task() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    stream.to(Produced::topic("out").partitioner(PanickingPartitioner).named("it"));
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    let error = expect_error("a partitioner", runner.pipe("in", text("k"), text("bad")))?;
    assert_eq!((&*error.node, &*error.message), ("it", "it is bad"));
    Ok(())
}

#[test]
fn upstream_operator_continues_after_a_sink_failure() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let words = builder
        .stream::<String, String>("in")
        .flat_map_values(|line| line.split(' ').map(text).collect::<Vec<_>>());
    words.to(Produced::topic("out").partitioner(PanickingPartitioner));
    words.to("second");
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    runner.pipe("in", text("k"), text("one bad two"))?;
    runner.pipe("in", text("k"), text("three"))?;
    let all = ["out", "second"].map(|topic| runner.read::<String, String>(topic));
    let both = [(text("k"), text("one")), (text("k"), text("three"))];
    assert_eq!(
        all,
        [both.clone(), both],
        "processing of a line should stop at the failed word"
    );
    assert_eq!(runner.graph().dropped_records(), 1);
    Ok(())
}

#[test]
fn failure_in_a_timestamp_extractor_stops_the_task() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let extractor = TimestampExtractor::custom(|input: ExtractInput<'_, String, String>| {
        check_or_panic(input.value);
        input.timestamp
    });
    builder
        .stream(
            Consumed::<String, String>::topic("in")
                .timestamps(extractor)
                .named("it"),
        )
        .to("out");
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    let error = expect_error("extractor", runner.pipe("in", text("k"), text("bad")))?;
    assert_eq!((&*error.node, &*error.message), ("it", "it is bad"));
    runner.pipe("in", text("k"), text("good"))?;
    Ok(())
}

fn grouped(stream: &Stream) -> KGroupedStream<String, String> {
    stream.group_by_key()
}
fn reducer(mode: FailureMode) -> impl Fn(String, &String) -> Result<Option<String>, String> {
    move |all, v| check(mode, v).map(|()| Some(all + v))
}
fn failing_merger(mode: FailureMode) -> impl Fn(&String, String, String) -> Result<Option<String>, String> {
    move |_, one, two| check(mode, &(one.clone() + &two)).map(|()| Some(one + &two))
}
fn named<V: 'static>() -> Materialized<String, V> {
    Materialized::named("store").operator("it")
}
fn hopping() -> TimeWindows {
    TimeWindows::of(millis(20)).advance_by(millis(5)).grace(millis(100))
}

/// A window definition that panics for the timestamp 10.
#[derive(Clone, Copy)]
struct PanickingWindows;
impl Windows for PanickingWindows {
    fn each<E>(&self, timestamp: i64, mut f: impl FnMut(Window) -> Result<(), E>) -> Result<(), E> {
        assert!(timestamp != 10, "it is bad");
        f(Window {
            start: timestamp,
            end: timestamp + 1,
        })
    }
    fn size_ms(&self) -> i64 {
        1
    }
    fn grace_ms(&self) -> i64 {
        1_000
    }
    fn closes(&self) -> bool {
        true
    }
    fn problem(&self) -> Option<String> {
        None
    }
}

#[test]
fn aggregation_error_names_the_node() -> TestResult {
    let before = &[("in", "good", 5)];
    run_all(&[
        case("reduce", |_, s, mode| {
            let _ = grouped(s).try_reduce_with(reducer(mode), named());
        })
        .after(before),
        case("aggregate", |_, s, mode| {
            let _ = grouped(s).try_aggregate_with(String::new, aggregator(mode), named());
        })
        .after(before),
        case("reduce in windows", |_, s, mode| {
            let _ = grouped(s)
                .windowed_by(TimeWindows::of(millis(20)))
                .try_reduce_with(reducer(mode), named());
        })
        .after(before),
        case("aggregate in windows", |_, s, mode| {
            let _ = grouped(s)
                .windowed_by(hopping())
                .try_aggregate_with(String::new, aggregator(mode), named());
        })
        .after(before),
        case("aggregate in sliding windows", |_, s, mode| {
            let windows = SlidingWindows::of(millis(20)).grace(millis(100));
            let _ = grouped(s)
                .windowed_by(windows)
                .try_aggregate_with(String::new, aggregator(mode), named());
        })
        .after(before),
        case("aggregate in sessions", |_, s, mode| {
            let windows = SessionWindows::of(millis(20)).grace(millis(100));
            let merge = failing_merger(mode);
            let _ = grouped(s)
                .windowed_by(windows)
                .try_aggregate_with(String::new, aggregator(mode), merge, named());
        })
        .after(before),
        case("reduce in sessions", |_, s, mode| {
            let windows = SessionWindows::of(millis(20)).grace(millis(100));
            let _ = grouped(s).windowed_by(windows).try_reduce_with(reducer(mode), named());
        })
        .after(before),
        infallible("windows of the user", |_, s, mode| {
            let _ = grouped(s)
                .windowed_by(PanickingWindows)
                .try_aggregate_with(String::new, aggregator(mode), named());
        })
        .after(before),
        infallible("an initializer", |_, s, mode| {
            let _ = grouped(s).try_aggregate_with(panicking_initializer, aggregator(mode), named());
        }),
        infallible("an initializer in windows", |_, s, mode| {
            let windows = TimeWindows::of(millis(1));
            let _ =
                grouped(s)
                    .windowed_by(windows)
                    .try_aggregate_with(panicking_initializer, aggregator(mode), named());
        }),
    ])
}

/// An initializer that panics on the first call of each run.
pub(super) fn panicking_initializer() -> String {
    use std::cell::Cell;
    thread_local!(static CALLS: Cell<u32> = const { Cell::new(0) });
    // Each case makes three calls: one in the run that stops, and two in the run that continues. Only the third works.
    let call = CALLS.replace(CALLS.get() + 1) % 3;
    assert!(call == 2, "it is bad");
    String::new()
}

#[test]
fn cogroup_error_names_the_node() -> TestResult {
    let before = &[("in", "good", 5)];
    run_all(&[
        case("cogroup", |b, s, mode| {
            let other = b.stream::<String, String>("other").group_by_key();
            let all = other.try_cogroup(|_, v, all: String| Ok::<_, String>(Some(all + v)));
            let _ = all
                .try_cogroup(&grouped(s), aggregator(mode))
                .aggregate_with(String::new, named());
        })
        .failing_at("it-cogroup-agg-1")
        .after(before),
        case("cogroup in windows", |_, s, mode| {
            let all = grouped(s).try_cogroup(aggregator(mode)).windowed_by(hopping());
            let _ = all.aggregate_with(String::new, named());
        })
        .failing_at("it-cogroup-agg-0")
        .after(before),
        case("cogroup in sessions", |_, s, mode| {
            let all = grouped(s)
                .try_cogroup(aggregator(mode))
                .windowed_by(SessionWindows::of(millis(20)));
            let _ = all.try_aggregate_with(String::new, failing_merger(mode), named());
        })
        .failing_at("it-cogroup-agg-0")
        .after(before),
    ])
}

fn joiner(mode: FailureMode) -> impl Fn(&String, &String, &String) -> Result<String, String> {
    move |_, one, two| check(mode, one).and(check(mode, two)).map(|()| one.clone() + two)
}
fn left_joiner(mode: FailureMode) -> impl Fn(&String, &String, Option<&String>) -> Result<String, String> {
    move |_, one, two| check(mode, one).map(|()| one.clone() + two.map_or("", String::as_str))
}
fn outer_joiner(mode: FailureMode) -> impl Fn(&String, Option<&String>, Option<&String>) -> Result<String, String> {
    move |_, one, two| {
        let all = [one, two].map(|v| v.map_or("", String::as_str)).concat();
        check(mode, &all).map(|()| all)
    }
}

#[test]
fn stream_join_error_names_the_node() -> TestResult {
    run_all(&[
        case("join, from the left", |b, s, mode| {
            let named = StreamJoined::named("it");
            s.try_join_stream_with(&b.stream("other"), joiner(mode), JoinWindows::of(millis(5)), named)
                .to("out");
        })
        .failing_at("it-this-join")
        .after(&[("other", "good", 8)]),
        case("join, from the right", |b, s, mode| {
            let named = StreamJoined::named("it");
            b.stream::<String, String>("other")
                .try_join_stream_with(s, joiner(mode), JoinWindows::of(millis(5)), named)
                .to("out");
        })
        .failing_at("it-other-join")
        .after(&[("other", "good", 8)]),
        case("left join without a match", |b, s, mode| {
            let named = StreamJoined::named("it");
            s.try_left_join_stream_with(&b.stream("other"), left_joiner(mode), JoinWindows::of(millis(5)), named).to("out");
        })
        .failing_at("it-this-join")
        // A record that is too late to be buffered is joined immediately.
        .after(&[("other", "late", 100)]),
        case("outer join, from the right", |b, s, mode| {
            let named = StreamJoined::named("it");
            b.stream::<String, String>("other")
                .try_outer_join_stream_with(s, outer_joiner(mode), JoinWindows::of(millis(5)), named)
                .to("out");
        })
        .failing_at("it-outer-other-join")
        .after(&[("other", "good", 8)]),
        case("a join of a stream with itself", |_, s, mode| {
            let named = StreamJoined::named("it");
            s.try_join_stream_with(s, joiner(mode), JoinWindows::of(millis(5)), named)
                .to("out");
        })
        .failing_at("it-other-join"),
    ])
}

#[test]
fn failure_in_a_delayed_outer_join_result_names_the_join() -> TestResult {
    for mode in [Failing, Panicking] {
        let builder = StreamsBuilder::like_kafka_streams();
        let (one, two) = (builder.stream::<String, String>("in"), builder.stream("other"));
        let named = StreamJoined::named("it");
        let windows = JoinWindows::of(millis(5));
        one.try_outer_join_stream_with(&two, outer_joiner(mode), windows, named)
            .to("out");
        let topology = builder.build()?;
        let driver = |handlers| {
            let builder = TopologyTestDriver::builder(&topology);
            let driver = builder.emit_interval(millis(0)).handlers(handlers).build()?;
            driver.pipe_bytes("in", Some(b"k"), Some(b"bad"), 10, &Headers::new())?;
            Ok::<_, DriverError>(driver)
        };
        let close =
            |driver: &TopologyTestDriver| driver.pipe_bytes("other", Some(b"x"), Some(b"good"), 1_000, &Headers::new());
        let Err(DriverError::Process(error)) = close(&driver(Handlers::default())?) else {
            return Err("expected a processing error".into());
        };
        assert_eq!((&*error.node, &*error.message), ("it-outer-other-join", "it is bad"));
        let driver = driver(continuing())?;
        close(&driver)?;
        assert_eq!(driver.dropped_records(), 1, "{mode:?}");
    }
    Ok(())
}

#[test]
fn stream_table_join_error_names_the_node() -> TestResult {
    let rows = &[("rows", "row", 0)];
    run_all(&[
        case("join with a table", |b, s, mode| {
            s.try_join_with(&b.table("rows"), joiner(mode), Joined::named("it"))
                .to("out");
        })
        .after(rows),
        case("left join with a table", |b, s, mode| {
            s.try_left_join_with(
                &b.table::<String, String>("rows"),
                left_joiner(mode),
                Joined::named("it"),
            )
            .to("out");
        }),
        case("join with a global table", |b, s, mode| {
            let table = b.global_table::<String, String>("rows");
            let key = |k: &String, _: &String| Ok::<_, String>(k.clone());
            s.try_join_global_with(&table, key, joiner(mode), "it").to("out");
        })
        .after(rows),
        case("left join with a global table", |b, s, mode| {
            let table = b.global_table::<String, String>("rows");
            let key = |k: &String, _: &String| Ok::<_, String>(k.clone());
            s.try_left_join_global_with(&table, key, left_joiner(mode), "it")
                .to("out");
        }),
        case("the key for a global table", |b, s, mode| {
            let table = b.global_table::<String, String>("rows");
            let key = move |_: &String, v: &String| check_key(mode, v);
            let row = |_: &String, v: &String, _: &String| Ok::<_, String>(v.clone());
            s.try_join_global_with(&table, key, row, "it").to("out");
        }),
    ])
}
