//! Serde failures inside a topology: at a repartition topic, a store, or another operator's row. The error names the
//! operator. An exception handler can skip the record, but a stored row that cannot be read always stops the task.
use std::sync::Arc;

use millstream_dsl::{engine::ProcessErrorKind, internal::testing::Runner, serde::SerdeError};

use super::*;

/// Fails to serialize `bad` and to deserialize `sad`.
#[derive(Clone, Copy)]
struct FailingSerde;
impl Serde<String> for FailingSerde {
    fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        if value.contains("bad") {
            return Err(SerdeError::new("it cannot be written"));
        }
        out.extend_from_slice(value.as_bytes());
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
        match StringSerde.deserialize(bytes)? {
            value if value.contains("sad") => Err(SerdeError::new("it cannot be read")),
            value => Ok(value),
        }
    }
}

type BuildTopology = fn(&StreamsBuilder, &KStream<String, String>);

/// Pipes `good` and then `value`, and expects an error from `node`.
fn check_value(what: &str, node: &str, value: &str, make: BuildTopology) -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    make(&builder, &builder.stream("in"));
    let topology = builder.build().map_err(|e| format!("{what}: {e}"))?;
    let kind = match value {
        "bad" => ProcessErrorKind::Serialization,
        _ if node.ends_with("-source") => ProcessErrorKind::Deserialization,
        _ => ProcessErrorKind::Store,
    };
    let runner = Runner::new(&topology)?;
    runner.pipe_at("in", text("k"), text("good"), 1)?;
    let error = [2, 3]
        .into_iter()
        .find_map(|time| runner.pipe_at("in", text("k"), text(value), time).err());
    let error = error.ok_or_else(|| format!("{what}: expected an error"))?;
    assert_eq!((error.kind, &*error.node), (kind, node), "{what}: {error}");
    assert!(!error.to_string().contains(&format!(" {value} ")), "{what}: {error}");

    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        production: Arc::new(LogAndContinue),
        ..continuing()
    };
    let runner = Runner::with(&topology, handlers, 0)?;
    if kind == ProcessErrorKind::Store {
        let error = (1..4).find_map(|time| runner.pipe_at("in", text("k"), text(value), time).err());
        assert_eq!(error.map(|error| error.kind), Some(kind), "{what}");
        return Ok(());
    }
    for time in 1..4 {
        runner
            .pipe_at("in", text("k"), text(value), time)
            .map_err(|e| format!("{what}: {e}"))?;
    }
    assert!(runner.graph().dropped_records() > 0, "{what}");
    Ok(())
}

fn named() -> Materialized<String, String> {
    Materialized::named("store")
        .operator("it")
        .with(StringSerde, FailingSerde)
}

#[test]
fn serde_failure_at_a_repartition_topic_names_the_node() -> TestResult {
    let repartition: BuildTopology = |_, s| {
        s.repartition_with(Repartitioned::named("r").with(StringSerde, FailingSerde))
            .to("out")
    };
    check_value("written", "r-repartition-sink", "bad", repartition)?;
    check_value("read", "r-repartition-source", "sad", repartition)
}

#[test]
fn serde_failure_in_an_aggregation_store_names_the_node() -> TestResult {
    let reduce: BuildTopology = |_, s| {
        let _ = s.group_by_key().reduce_with(|_, v| v.clone(), named());
    };
    check_value("written", "it", "bad", reduce)?;
    check_value("read", "it", "sad", reduce)?;
    let windowed: BuildTopology = |_, s| {
        let windows = s.group_by_key().windowed_by(TimeWindows::of(seconds(1)));
        let _ = windows.reduce_with(|_, v| v.clone(), named());
    };
    check_value("written in a window", "it", "bad", windowed)?;
    check_value("read in a window", "it", "sad", windowed)?;
    let sessions: BuildTopology = |_, s| {
        let windows = s.group_by_key().windowed_by(SessionWindows::of(seconds(1)));
        let _ = windows.try_reduce_with(|_, v: &String| Ok::<_, BoxError>(Some(v.clone())), named());
    };
    check_value("written in a session", "it", "bad", sessions)?;
    check_value("read in a session", "it", "sad", sessions)
}

#[test]
fn serde_failure_in_a_table_store_names_the_node() -> TestResult {
    let table: BuildTopology = |_, s| {
        s.to_table_with(named()).to_stream().to("out");
    };
    check_value("written", "it", "bad", table)?;
    let looked_up: BuildTopology = |_, s| {
        let table = s.to_table_with(named());
        s.join_with(&table, |_, v, row| v.clone() + row, Joined::named("join"))
            .to("out");
    };
    check_value("read by a join", "join", "sad", looked_up)
}

#[test]
fn serde_failure_in_a_stream_join_store_names_the_node() -> TestResult {
    let join: BuildTopology = |b, s| {
        let other = b.stream::<String, String>("other");
        let joined = StreamJoined::named("it").with(StringSerde, FailingSerde, FailingSerde);
        let both = |_: &String, one: &String, two: &String| Ok::<_, BoxError>(one.clone() + two);
        s.try_join_stream_with(&other, both, JoinWindows::of(seconds(1)), joined)
            .to("out");
    };
    check_value("written", "it-this-windowed", "bad", join)
}

#[test]
fn serde_failure_in_a_grace_buffer_names_the_node() -> TestResult {
    let join: BuildTopology = |b, s| {
        let rows = b.table_with(
            "rows",
            Materialized::<String, String>::named("rows").versioned(hours(1)),
        );
        let waiting = Joined::named("it").with(StringSerde, FailingSerde).grace(millis(0));
        s.join_with(&rows, |_, v, row| v.clone() + row, waiting).to("out");
    };
    check_value("written", "it", "bad", join)?;
    check_value("read", "it", "sad", join)
}

#[test]
fn serde_failure_in_a_processor_store_names_the_node() -> TestResult {
    struct Writer(Option<KeyValueStore<String, String>>);
    impl Processor<String, String, String, String> for Writer {
        fn init(&mut self, ctx: &ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
            self.0 = Some(ctx.store("store")?);
            Ok(())
        }
        fn process(
            &mut self,
            _: &ProcessorContext<'_, String, String>,
            record: Record<'_, String, String>,
        ) -> Result<(), BoxError> {
            let store = self.0.as_ref().ok_or("no store")?;
            let _ = store.get(record.key)?;
            Ok(store.put(record.key, record.value)?)
        }
    }
    let process: BuildTopology = |_, s| {
        let store = Store::<String, String>::key_value("store").with(StringSerde, FailingSerde);
        let _: KStream<String, String> =
            s.process_with(|| Writer(None), Processing::new().named("it").with_store(store));
    };
    check_value("written", "it", "bad", process)?;
    check_value("read", "it", "sad", process)
}
