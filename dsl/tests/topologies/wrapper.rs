//! Tests processor wrappers. A wrapper sees records, table updates and punctuations, and may skip them. A panic in the
//! wrapper is an ordinary processing error.
use std::{cell::RefCell, error::Error, rc::Rc, sync::Arc};

use millstream_dsl::{
    engine::{Around, ProcessResult, WrappedPunctuation, WrappedRecord},
    internal::{TaskContext, testing::Runner},
    prelude::*,
};

use crate::support::{TestResult, continuing, input, values};

/// Skips rows whose new value is odd; panics at 13.
struct OnlyEven;
impl Around for OnlyEven {
    #[expect(clippy::panic, reason = "what the test is about")]
    fn around(
        &self,
        _: &TaskContext,
        record: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        assert_eq!(record.key::<i64>(), None, "keys are text");
        match record.value::<i64>() {
            Some(13) => panic!("thirteen"),
            Some(n) if n % 2 != 0 => Ok(()),
            _ => process(),
        }
    }
}

fn runner(handlers: Handlers) -> Result<Runner, Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.wrap_processors(|operator: &Arc<str>, task: &str| {
        assert_eq!(task, "0_0");
        operator
            .starts_with("KTABLE-FILTER")
            .then(|| Rc::new(OnlyEven) as Rc<dyn Around>)
    });
    builder
        .table::<String, i64>("in")
        .filter(|_, _| true)
        .to_stream()
        .to("out");
    Runner::with(&builder.build()?, handlers, 0)
}

#[test]
fn wrapper_intercepts_and_can_skip_table_updates() -> TestResult {
    let runner = runner(Handlers::default())?;
    for n in [Some(2i64), Some(3), None] {
        runner.pipe("in", "k".to_owned(), n)?;
    }
    let values = values::<Option<i64>>(&runner, "out");
    assert_eq!(values, [Some(2), None]);
    Ok(())
}

#[test]
fn wrapper_panic_is_reported_as_an_operator_error() -> TestResult {
    let error = runner(Handlers::default())?
        .pipe("in", "k".to_owned(), Some(13i64))
        .err()
        .map(|e| e.to_string());
    assert_eq!(error.as_deref(), Some("Panic in KTABLE-FILTER-0000000003: thirteen"));
    let runner = runner(continuing())?;
    runner.pipe("in", "k".to_owned(), Some(13i64))?;
    runner.pipe("in", "k".to_owned(), Some(4i64))?;
    assert_eq!(runner.read::<String, Option<i64>>("out").len(), 1);
    Ok(())
}

/// Forwards a record every ten milliseconds of stream time.
struct Ticker;
impl Processor<String, i64, String, i64> for Ticker {
    fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
        ctx.schedule(millis(10), PunctuationType::StreamTime)?;
        Ok(())
    }
    fn process(&mut self, _: &ProcessorContext<'_, String, i64>, _: Record<'_, String, i64>) -> Result<(), BoxError> {
        Ok(())
    }
    fn punctuate(&mut self, ctx: &ProcessorContext<'_, String, i64>, run: Punctuation) -> Result<(), BoxError> {
        let tick = ("tick".to_owned(), run.timestamp);
        Ok(ctx.forward(Record::new(&tick.0, &tick.1, run.timestamp, ctx.no_headers()))?)
    }
}

/// Records the timestamp of each punctuation. Skips the punctuation at time 10, and panics at time 30.
struct PunctuationRecorder(Rc<RefCell<Vec<i64>>>);
impl Around for PunctuationRecorder {
    fn around(
        &self,
        _: &TaskContext,
        _: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        process()
    }
    #[expect(clippy::panic, reason = "what the test is about")]
    fn around_punctuation(
        &self,
        _: &TaskContext,
        punctuation: WrappedPunctuation,
        run: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        assert_eq!(punctuation.kind, PunctuationType::StreamTime);
        self.0.borrow_mut().push(punctuation.timestamp);
        match punctuation.timestamp {
            10 => Ok(()),
            30 => panic!("thirty"),
            _ => run(),
        }
    }
}

#[test]
fn wrapper_intercepts_and_can_skip_punctuations() -> TestResult {
    thread_local! {
        static SEEN: Rc<RefCell<Vec<i64>>> = Rc::default();
    }
    let builder = StreamsBuilder::like_kafka_streams();
    builder.wrap_processors(|operator: &Arc<str>, _: &str| {
        let around = || Rc::new(PunctuationRecorder(SEEN.with(Rc::clone))) as Rc<dyn Around>;
        (&**operator == "ticking").then(around)
    });
    let ticking = Processing::new().named("ticking");
    input::<i64>(&builder).process_with(|| Ticker, ticking).to("out");
    let runner = Runner::new(&builder.build()?)?;
    for time in [0, 10, 20] {
        runner.pipe_at("in", "k".to_owned(), 1i64, time)?;
    }
    let ticks = values::<i64>(&runner, "out");
    assert_eq!(ticks, [0, 20]);
    let error = runner.pipe_at("in", "k".to_owned(), 1i64, 30).err();
    assert_eq!(
        error.map(|e| e.to_string()).as_deref(),
        Some("Panic in ticking: thirty")
    );
    assert_eq!(*SEEN.with(Rc::clone).borrow(), [0, 10, 20, 30]);
    Ok(())
}
