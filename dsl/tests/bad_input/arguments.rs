//! Invalid arguments are rejected at the same point as in Kafka Streams.
use millstream_dsl::{engine::ProcessErrorKind, internal::testing::Runner, topology::ViolationKind};

use super::*;

struct SchedulesEvery(std::time::Duration);
impl Processor<String, String, String, String> for SchedulesEvery {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        for kind in [PunctuationType::StreamTime, PunctuationType::WallClock] {
            let rejected = ctx.schedule(self.0, kind).map_err(|error| error.kind());
            assert_eq!(rejected.err(), Some(ProcessErrorKind::InvalidArgument));
        }
        ctx.schedule(self.0, PunctuationType::StreamTime)?;
        Ok(())
    }
    fn process(
        &mut self,
        _: &ProcessorContext<'_, String, String>,
        _: Record<'_, String, String>,
    ) -> Result<(), BoxError> {
        Ok(())
    }
}

#[test]
fn punctuation_interval_below_one_millisecond_is_rejected() -> TestResult {
    for interval in [std::time::Duration::ZERO, std::time::Duration::from_micros(999)] {
        let builder = StreamsBuilder::like_kafka_streams();
        let processing = Processing::new().named("beats");
        let input = builder.stream::<String, String>("in");
        input
            .process_with(move || SchedulesEvery(interval), processing)
            .to("out");
        let error = Runner::new(&builder.build()?)
            .err()
            .ok_or("init should fail")?
            .to_string();
        assert!(error.contains("beats") && error.contains("millisecond"), "{error}");
    }
    Ok(())
}

/// Returns the error for the first record, and checks that nothing is written if the handler continues.
fn first_record_error(build: impl Fn(&StreamsBuilder)) -> Result<ProcessError, Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    build(&builder);
    let topology = builder.build()?;
    let error = Runner::new(&topology)?.pipe("in", text("k"), text("v")).err();
    let lenient = Runner::with(&topology, continuing(), 0)?;
    lenient.pipe("in", text("k"), text("v"))?;
    assert!(lenient.written().is_empty());
    Ok(*error.ok_or("expected an error")?)
}

#[test]
fn an_empty_dynamic_topic_name_is_an_error() -> TestResult {
    let error = first_record_error(|builder| {
        let produced = Produced::options().named("fan-out");
        builder
            .stream::<String, String>("in")
            .filter(|_, _| true)
            .to_dynamic_with(|_, _| String::new(), produced);
    })?;
    assert_eq!(error.kind, ProcessErrorKind::InvalidArgument);
    assert!(error.to_string().contains("fan-out"), "{error}");
    Ok(())
}

#[test]
fn zero_length_sliding_windows_fail_the_first_record() -> TestResult {
    let error = first_record_error(|builder| {
        let groups = builder.stream::<String, String>("in").group_by_key();
        let counts = groups.windowed_by(SlidingWindows::of(millis(0))).count();
        counts
            .to_stream()
            .map(|w, n| (w.window.start, n.unwrap_or(0)))
            .to("out");
    })?;
    assert_eq!(error.kind, ProcessErrorKind::InvalidArgument);
    assert!(error.to_string().contains("millisecond"), "{error}");
    Ok(())
}

#[test]
fn windows_longer_than_their_retention_are_rejected() -> TestResult {
    for duplicates in [false, true] {
        let built = |retention| {
            let builder = StreamsBuilder::like_kafka_streams();
            builder.stream::<String, String>("in").to("out");
            let store = Store::<String, i64>::window("short", millis(retention), millis(10), duplicates);
            builder.add_state_store(store);
            builder.build()
        };
        built(10)?;
        let error = built(9).err().ok_or("expected an error")?;
        let violation = error.violations.first().ok_or("no violation")?;
        assert_eq!(violation.kind, ViolationKind::Argument);
        assert!(error.to_string().contains("short: windows of 10 ms"), "{error}");
    }
    Ok(())
}
