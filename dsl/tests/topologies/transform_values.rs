//! `transform_values` on tables, with stores and timestamps.
use std::error::Error;

use millstream_dsl::{internal::testing::Runner, prelude::*};

use crate::support::{TestResult, continuing, input, text, topology, values};

/// Formats the key, the value, the timestamp and the input offset as text. Fails on the value `bad`.
struct Describe;
impl ValueTransformer<String, String, String> for Describe {
    fn transform(
        &mut self,
        ctx: &TransformContext<'_>,
        key: &String,
        value: Option<&String>,
    ) -> Result<Option<String>, BoxError> {
        if value.is_some_and(|v| v == "bad") {
            return Err("a bad value".into());
        }
        let from = ctx.record_metadata().map_or(-1, |m| m.offset);
        let value = value.map_or("-", String::as_str);
        Ok(Some(format!("{key}={value} at {} from {from}", ctx.timestamp())))
    }
}

#[test]
fn a_transformer_sees_deletions_and_the_timestamp_and_offset_of_each_update() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table::<String, String>("in").transform_values(|| Describe);
    assert_eq!(table.name(), "KTABLE-TRANSFORMVALUES-0000000003");
    table.to_stream().to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("in", text("k"), Some(text("v")), 5)?;
    runner.pipe_at("in", text("k"), None::<String>, 6)?;
    let out = values::<Option<String>>(&runner, "out");
    assert_eq!(out, [Some(text("k=v at 5 from 0")), Some(text("k=- at 6 from 1"))]);
    Ok(())
}

#[test]
fn lookup_calls_the_transformer_even_for_a_missing_row() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table::<String, String>("table").transform_values(|| Describe);
    input::<String>(&builder)
        .join(&table, |v, row| format!("{v}: {row}"))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("in", text("k"), text("a"), 1)?;
    runner.pipe_at("table", text("k"), Some(text("v")), 5)?;
    runner.pipe_at("in", text("k"), text("b"), 9)?;
    let out = values::<String>(&runner, "out");
    assert_eq!(out, ["a: k=- at -1 from -1", "b: k=v at 5 from -1"]);
    Ok(())
}

/// Counts its calls in a store.
#[derive(Default)]
struct CallCounter(Option<KeyValueStore<String, i64>>);
impl ValueTransformer<String, String, i64> for CallCounter {
    fn init(&mut self, ctx: &TransformContext<'_>) -> Result<(), BoxError> {
        self.0 = Some(ctx.store("calls")?);
        Ok(())
    }
    fn transform(
        &mut self,
        _: &TransformContext<'_>,
        key: &String,
        value: Option<&String>,
    ) -> Result<Option<i64>, BoxError> {
        let store = self.0.as_ref().ok_or("no store")?;
        let n = store.get(key)?.unwrap_or(0) + 1;
        store.put(key, &n)?;
        Ok(value.map(|_| n))
    }
}

fn calls() -> Processing {
    Processing::new()
        .named("calls")
        .with_store(Store::<String, i64>::key_value("calls"))
}

/// Returns the history of a downstream aggregation. For example, `+1-1+2` means: added 1, subtracted 1, added 2.
fn aggregation_history(materialized: Materialized<String, i64>) -> Result<Vec<String>, Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .table::<String, String>("in")
        .transform_values_with(CallCounter::default, calls(), materialized)
        .group_by(|k, n| (k.clone(), *n))
        .aggregate(
            String::new,
            |_, n, all| format!("{all}+{n}"),
            |_, n, all| format!("{all}-{n}"),
        )
        .to_stream()
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    for value in ["x", "y", "z"] {
        runner.pipe("in", text("k"), Some(text(value)))?;
    }
    let out = runner.read::<String, Option<String>>("out");
    Ok(out.into_iter().filter_map(|(_, v)| v).collect())
}

#[test]
fn materialized_result_supplies_old_values_without_a_second_call() -> TestResult {
    assert_eq!(
        aggregation_history(Materialized::named("result"))?,
        ["+1", "+1-1+2", "+1-1+2-2+3"]
    );
    // Without a result store, the transformer also runs for the old value.
    assert_eq!(
        aggregation_history(Materialized::new())?,
        ["+1", "+1-4+3", "+1-4+3-6+5"]
    );
    Ok(())
}

#[test]
fn transformer_failure_goes_to_the_processing_handler() -> TestResult {
    let topology = topology(|builder| {
        let table = builder.table::<String, String>("in");
        table.transform_values(|| Describe).to_stream().to("out");
    });
    let error = Runner::new(&topology)?
        .pipe("in", text("k"), Some(text("bad")))
        .err()
        .map(|e| e.to_string());
    assert_eq!(
        error.as_deref(),
        Some("UserFunction in KTABLE-TRANSFORMVALUES-0000000003: a bad value")
    );
    let runner = Runner::with(&topology, continuing(), 0)?;
    runner.pipe("in", text("k"), Some(text("bad")))?;
    runner.pipe("in", text("k"), Some(text("good")))?;
    assert_eq!(runner.read::<String, Option<String>>("out").len(), 1);
    Ok(())
}
