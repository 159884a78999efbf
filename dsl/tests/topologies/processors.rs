//! Tests the Processor API: store access, punctuations, and forwarding to child nodes.
use std::time::Duration;

use millstream_dsl::{engine::ProcessErrorKind, internal::testing::Runner, prelude::*, store::Handle};

use crate::support::{FnProcessor, TestResult, input, text, values};

#[derive(Default)]
struct Count(Option<KeyValueStore<String, i64>>);
impl Processor<String, String, String, i64> for Count {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store("counts")?);
        Ok(())
    }
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        let store = self.0.as_ref().ok_or("no store")?;
        let count = store.get(record.key)?.unwrap_or(0) + 1;
        store.put(record.key, &count)?;
        ctx.forward(record.with_value(&count))?;
        Ok(())
    }
}

#[test]
fn a_processor_counts_in_its_store() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let store = Store::<String, i64>::key_value("counts");
    input::<String>(&builder)
        .process_with(Count::default, Processing::new().with_store(store))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    for key in ["a", "b", "a"] {
        runner.pipe("in", text(key), text("x"))?;
    }
    assert_eq!(
        runner.read::<String, i64>("out"),
        [(text("a"), 1), (text("b"), 1), (text("a"), 2)]
    );
    Ok(())
}

#[test]
fn unconnected_or_mistyped_store_fails_in_init() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.add_state_store(Store::<String, i64>::key_value("counts"));
    builder.stream::<String, String>("in").process(Count::default).to("out");
    let error = Runner::new(&builder.build()?).expect_err("not connected").to_string();
    assert!(
        error.contains("StoreNotConnected in KSTREAM-PROCESSOR-0000000001"),
        "{error}"
    );

    let builder = StreamsBuilder::like_kafka_streams();
    builder.add_state_store(Store::<String, String>::key_value("counts"));
    let processing = Processing::new().store("counts");
    input::<String>(&builder)
        .process_with(Count::default, processing)
        .to("out");
    let error = Runner::new(&builder.build()?).expect_err("other types").to_string();
    assert!(error.contains("store counts: its types are not"), "{error}");
    Ok(())
}

/// A processor that only requests its store as a handle of type `S`.
struct StoreOpener<S>(std::marker::PhantomData<S>);
impl<S: Handle + 'static> Processor<String, String, String, String> for StoreOpener<S> {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        ctx.store::<S>("store").map(drop)
    }
    fn process(
        &mut self,
        _: &ProcessorContext<'_, String, String>,
        _: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        Ok(())
    }
}

fn open_store_as<S: Handle + 'static>(store: Store<String, i64>) -> Result<(), Box<dyn std::error::Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    let processing = Processing::new().with_store(store);
    let opens = || StoreOpener::<S>(std::marker::PhantomData);
    input::<String>(&builder).process_with(opens, processing).to("out");
    Runner::new(&builder.build()?).map(drop)
}

#[test]
fn store_handle_must_match_the_row_format() -> TestResult {
    type Windows = TimestampedWindowStore<String, i64>;
    type WindowsAndHeaders = TimestampedWindowStoreWithHeaders<String, i64>;
    let second = std::time::Duration::from_secs(1);
    open_store_as::<Windows>(Store::timestamped_window("store", second, second, false))?;
    open_store_as::<WindowsAndHeaders>(Store::window_with_headers("store", second, second, true))?;
    open_store_as::<KeyValueStore<String, i64>>(Store::timestamped_key_value("store"))?;
    let rejected = [
        (
            open_store_as::<Windows>(Store::window("store", second, second, false)),
            "its rows have no timestamps",
        ),
        (
            open_store_as::<WindowsAndHeaders>(Store::timestamped_window("store", second, second, false)),
            "its rows keep no headers",
        ),
        (
            open_store_as::<Windows>(Store::window_with_headers("store", second, second, false)),
            "its rows keep headers",
        ),
        (
            open_store_as::<KeyValueStore<String, i64>>(Store::key_value_with_headers("store")),
            "its rows keep headers",
        ),
        (
            open_store_as::<SessionStoreWithHeaders<String, i64>>(Store::session("store", second)),
            "its rows keep no headers",
        ),
        (
            open_store_as::<SessionStoreWithHeaders<String, i64>>(Store::key_value_with_headers("store")),
            "it is no session store",
        ),
    ];
    for (result, why) in rejected {
        let error = result.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.contains("store store: ") && error.contains(why), "{error}");
    }
    Ok(())
}

struct Tick {
    kind: PunctuationType,
    runs: u32,
    cancel_after: u32,
    schedule: Option<Schedule>,
}
impl Tick {
    fn new(kind: PunctuationType, cancel_after: u32) -> Self {
        Self {
            kind,
            runs: 0,
            cancel_after,
            schedule: None,
        }
    }
}
impl Processor<String, String, String, String> for Tick {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        self.schedule = Some(ctx.schedule(Duration::from_millis(10), self.kind)?);
        Ok(())
    }
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        _: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        assert!(ctx.record_metadata().is_some());
        Ok(())
    }
    fn punctuate(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        punctuation: Punctuation,
    ) -> Result<(), BoxError> {
        assert_eq!(ctx.record_metadata(), None);
        assert!(self.schedule.as_ref().is_some_and(|s| s.is(punctuation)));
        self.runs += 1;
        let value = format!("at={},n={}", punctuation.timestamp, self.runs);
        ctx.forward(Record::new(
            &text("tick"),
            &value,
            punctuation.timestamp,
            ctx.no_headers(),
        ))?;
        if self.runs == self.cancel_after
            && let Some(schedule) = &self.schedule
        {
            schedule.cancel();
        }
        Ok(())
    }
}

#[test]
fn stream_time_punctuations_skip_missed_intervals_and_stay_aligned() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder)
        .process(|| Tick::new(PunctuationType::StreamTime, 0))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    for time in [23, 29, 33, 40, 39] {
        runner.pipe_at("in", text("a"), text("x"), time)?;
    }
    assert_eq!(
        values::<String>(&runner, "out"),
        ["at=23,n=1", "at=33,n=2", "at=40,n=3"]
    );
    Ok(())
}

#[test]
fn wall_clock_punctuations_begin_one_interval_later_and_can_be_cancelled() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder)
        .process(|| Tick::new(PunctuationType::WallClock, 2))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    assert_eq!(runner.graph().next_wall_clock_punctuation(), Some(10));
    assert!(!runner.graph().advance_wall_clock(9)?);
    assert!(runner.graph().advance_wall_clock(35)?);
    assert_eq!(runner.graph().next_wall_clock_punctuation(), Some(40));
    assert!(runner.graph().advance_wall_clock(40)?);
    assert_eq!(runner.graph().next_wall_clock_punctuation(), None);
    assert!(!runner.graph().advance_wall_clock(1_000)?);
    assert_eq!(values::<String>(&runner, "out"), ["at=35,n=1", "at=40,n=2"]);
    Ok(())
}

fn forward_to_child(
    ctx: &ProcessorContext<'_, String, String>,
    record: Record<'_, String, String>,
) -> Result<(), BoxError> {
    Ok(ctx.forward_to(record.value, record)?)
}

#[test]
fn forward_to_selects_the_named_child_and_rejects_an_unknown_name() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let routed = input::<String>(&builder).process(|| FnProcessor(forward_to_child));
    routed.to(Produced::topic("left-topic").named("left"));
    routed.to(Produced::topic("right-topic").named("right"));
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe("in", text("a"), text("right"))?;
    assert_eq!(runner.read::<String, String>("right-topic").len(), 1);
    assert_eq!(runner.read::<String, String>("left-topic").len(), 0);
    let error = runner.pipe("in", text("a"), text("nowhere")).expect_err("unknown");
    assert_eq!(error.kind, ProcessErrorKind::UnknownChild);
    Ok(())
}

fn subtract_2_ms(
    ctx: &ProcessorContext<'_, String, String>,
    record: Record<'_, String, String>,
) -> Result<(), BoxError> {
    Ok(ctx.forward(record.with_timestamp(record.timestamp - 2))?)
}

#[test]
fn a_negative_timestamp_cannot_be_forwarded() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder)
        .process(|| FnProcessor(subtract_2_ms))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("in", text("a"), text("x"), 5)?;
    assert_eq!(runner.written()[0].timestamp, 3);
    let error = runner.pipe_at("in", text("a"), text("x"), 1).expect_err("negative");
    assert_eq!(error.kind, ProcessErrorKind::InvalidTimestamp);
    Ok(())
}
