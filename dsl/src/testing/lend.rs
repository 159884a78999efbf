//! Gives doc examples access to the store handles and contexts that only a processor has.
use std::{error::Error, sync::Arc};

use super::Runner;
use crate::{
    engine::{BoxError, Record},
    operators::Processing,
    processor::{
        FixedKeyContext, FixedKeyProcessor, FixedKeyRecord, Processor, ProcessorContext, TransformContext,
        ValueTransformer,
    },
    store::{Handle, Store},
    stream::StreamsBuilder,
    table::KTable,
    topology::{Topology, TopologyBuilder},
};

type CallbackResult = Result<(), BoxError>;
type RunResult = Result<Runner, Box<dyn Error>>;
type WithStore<S> = dyn Fn(&S) -> CallbackResult + Send + Sync;

struct StoreProcessor<S> {
    name: Arc<str>,
    store: Option<S>,
    f: Arc<WithStore<S>>,
}
impl<S: Handle> FixedKeyProcessor<String, i64, i64> for StoreProcessor<S> {
    fn init(&mut self, ctx: &FixedKeyContext<'_, '_, String, i64>) -> CallbackResult {
        self.store = Some(ctx.store(&self.name)?);
        Ok(())
    }
    fn process(
        &mut self,
        _: &FixedKeyContext<'_, '_, String, i64>,
        _: FixedKeyRecord<'_, String, i64>,
    ) -> CallbackResult {
        (self.f)(self.store.as_ref().ok_or("not started")?)
    }
}

/// Calls `f` with a store handle, inside a processor that receives one record with the timestamp 1000.
pub fn with_store<S: Handle + 'static, K: 'static, V: 'static>(
    store: Store<K, V>,
    f: impl Fn(&S) -> CallbackResult + Send + Sync + 'static,
) -> Result<(), Box<dyn Error>> {
    let (name, f): (_, Arc<WithStore<S>>) = (store.name().clone(), Arc::new(f));
    let supplier = move || StoreProcessor {
        name: name.clone(),
        store: None,
        f: f.clone(),
    };
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, i64>("in");
    stream.process_values_with(supplier, Processing::new().with_store(store));
    let runner = Runner::new(&builder.build()?)?;
    Ok(runner.pipe_at("in", "a".to_owned(), 1i64, 1_000)?)
}

/// A processor of any kind that calls a function for each record.
struct CallbackProcessor<F>(Arc<F>);

impl<F> Processor<String, i64, String, i64> for CallbackProcessor<F>
where
    F: Fn(&ProcessorContext<'_, String, i64>, Record<'_, String, i64>) -> CallbackResult,
{
    fn process(&mut self, ctx: &ProcessorContext<'_, String, i64>, record: Record<'_, String, i64>) -> CallbackResult {
        (self.0)(ctx, record)
    }
}
impl<F> FixedKeyProcessor<String, i64, i64> for CallbackProcessor<F>
where
    F: Fn(&FixedKeyContext<'_, '_, String, i64>, FixedKeyRecord<'_, String, i64>) -> CallbackResult,
{
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> CallbackResult {
        (self.0)(ctx, record)
    }
}
impl<F> ValueTransformer<String, i64, i64> for CallbackProcessor<F>
where
    F: Fn(&TransformContext<'_>, &String, Option<&i64>) -> Result<Option<i64>, BoxError>,
{
    fn transform(
        &mut self,
        ctx: &TransformContext<'_>,
        key: &String,
        n: Option<&i64>,
    ) -> Result<Option<i64>, BoxError> {
        (self.0)(ctx, key, n)
    }
}

fn counts() -> Store<String, i64> {
    Store::key_value("counts")
}

/// Pipes two records with the key `a`: 1 at the time 1000, and 2 at 2000.
fn run_with_two_records(topology: &Topology) -> RunResult {
    let runner = Runner::new(topology)?;
    for (n, time) in [(1i64, 1_000), (2, 2_000)] {
        runner.pipe_at("in", "a".to_owned(), n, time)?;
    }
    Ok(runner)
}

/// Runs `f` as the processor `step` on two records with the key `a`: 1 at the time 1000, and 2 at 2000. The processor
/// reads the topic `in`, and has the store `counts` and the sinks `sink` (topic `out`) and `other` (topic `others`).
pub fn with_context<F>(f: F) -> RunResult
where
    F: Fn(&ProcessorContext<'_, String, i64>, Record<'_, String, i64>) -> CallbackResult + Send + Sync + 'static,
{
    let f = Arc::new(f);
    let mut builder = TopologyBuilder::new();
    builder.add_source::<String, i64>("source", "in");
    builder.add_processor("step", move || CallbackProcessor(f.clone()), &["source"]);
    builder.add_state_store(counts(), &["step"]);
    builder.add_sink::<String, i64>("sink", "out", &["step"]);
    builder.add_sink::<String, i64>("other", "others", &["step"]);
    run_with_two_records(&builder.build()?)
}

/// Like [`with_context`], for a fixed-key processor. Its children are the filter `small`, which writes to `out`, and
/// the filter `large`, which writes to `others`. Both pass every record.
pub fn with_values<F>(f: F) -> RunResult
where
    F: Fn(&FixedKeyContext<'_, '_, String, i64>, FixedKeyRecord<'_, String, i64>) -> CallbackResult
        + Send
        + Sync
        + 'static,
{
    let f = Arc::new(f);
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, i64>("in");
    let processing = Processing::new().named("step").with_store(counts());
    let values = stream.process_values_with(move || CallbackProcessor(f.clone()), processing);
    values.filter_with(|_, _| true, "small").to("out");
    values.filter_with(|_, _| true, "large").to("others");
    run_with_two_records(&builder.build()?)
}

/// Like [`with_context`], for a value transformer of a table, whose results go to the topic `out`.
pub fn with_transformer<F>(f: F) -> RunResult
where
    F: Fn(&TransformContext<'_>, &String, Option<&i64>) -> Result<Option<i64>, BoxError> + Send + Sync + 'static,
{
    let f = Arc::new(f);
    let builder = StreamsBuilder::like_kafka_streams();
    let table: KTable<String, i64> = builder.table("in");
    let processing = Processing::new().named("step").with_store(counts());
    table
        .transform_values_with(move || CallbackProcessor(f.clone()), processing, "rows")
        .to_stream()
        .to("out");
    run_with_two_records(&builder.build()?)
}
