//! Handlers for records that cannot be deserialized, processed or produced.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_dsl::{
    engine::{ProcessErrorKind, ProcessingHandler, RawHeaders, RawRecord, Response},
    internal::{Collector, CollectorError, OutgoingRecord, SinkTopic, SourceIndex, testing::Runner},
    prelude::*,
    serde::SerdeError,
};

use crate::support::{TestResult, continuing, first_task, input, text, with_dead_letters};

fn fail_if_bad(v: &String) -> Result<String, String> {
    if v == "bad" {
        Err(text("it is bad"))
    } else {
        Ok(v.clone())
    }
}

#[test]
fn a_failing_branch_is_dropped_and_its_siblings_still_run() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    stream.map_values(|v| format!("{v}0")).to("before");
    stream.try_map_values(fail_if_bad).to("failing");
    stream.map_values(|v| format!("{v}2")).to("after");
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    runner.pipe("in", text("a"), text("bad"))?;
    assert_eq!(runner.read::<String, String>("before"), [(text("a"), text("bad0"))]);
    assert_eq!(runner.read::<String, String>("failing"), []);
    assert_eq!(runner.read::<String, String>("after"), [(text("a"), text("bad2"))]);
    assert_eq!(runner.graph().dropped_records(), 1);
    Ok(())
}

#[test]
fn flat_map_continues_after_a_downstream_failure() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let words = input::<String>(&builder).flat_map_values(|v| v.split(' ').map(str::to_owned).collect::<Vec<_>>());
    words.try_map_values(fail_if_bad).to("out");
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    runner.pipe("in", text("a"), text("x bad y"))?;
    assert_eq!(
        runner.read::<String, String>("out"),
        [(text("a"), text("x")), (text("a"), text("y"))]
    );
    assert_eq!(runner.graph().dropped_records(), 1);
    Ok(())
}

#[test]
fn a_panic_is_an_error_of_its_operator() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, i64>("in");
    stream
        .map_values(|v| if *v == 0 { panic!("no zero") } else { 10 / v })
        .to("out");
    stream.to("copy");
    let topology = builder.build()?;

    let error = Runner::new(&topology)?
        .pipe("in", text("a"), 0i64)
        .expect_err("the default handler fails");
    assert_eq!(error.kind, ProcessErrorKind::Panic);
    assert_eq!(&*error.node, "KSTREAM-MAPVALUES-0000000001");
    assert_eq!(error.message, "no zero");

    let runner = Runner::with(&topology, continuing(), 0)?;
    runner.pipe("in", text("a"), 0i64)?;
    runner.pipe("in", text("b"), 5i64)?;
    assert_eq!(runner.read::<String, i64>("out"), [(text("b"), 2)]);
    assert_eq!(runner.read::<String, i64>("copy"), [(text("a"), 0), (text("b"), 5)]);
    Ok(())
}

#[test]
fn the_default_handler_fails_and_reports_the_operator_and_the_cause() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder)
        .try_map_values_with(fail_if_bad, "parse")
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    let error = runner.pipe("in", text("a"), text("bad")).expect_err("fails");
    assert_eq!((error.kind, &*error.node), (ProcessErrorKind::UserFunction, "parse"));
    assert_eq!(error.message, "it is bad");
    assert_eq!(runner.graph().dropped_records(), 0);
    Ok(())
}

#[test]
fn dead_letter_has_the_source_bytes_topic_partition_and_offset() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let upper = builder.stream::<String, String>("in").map_values(|v| v.to_uppercase());
    upper
        .try_map_values(|v| if v == "BAD" { Err("no") } else { Ok(v.clone()) })
        .to("out");
    let runner = Runner::with(&builder.build()?, with_dead_letters("dlq"), 0)?;
    runner.pipe_at("in", text("a"), text("x"), 1)?;
    runner.pipe_at("in", text("k"), text("bad"), 2)?;
    let written = runner.written();
    let letter = written.iter().find(|w| w.topic == "dlq").expect("a dead letter");
    assert_eq!(
        (letter.key.as_deref(), letter.value.as_deref()),
        (Some(&b"k"[..]), Some(&b"bad"[..]))
    );
    assert_eq!(letter.timestamp, 2);
    let names: Vec<&str> = letter.headers.iter().map(|(n, _)| n.as_str()).collect();
    let prefix = "__streams.errors.";
    let expected =
        ["exception", "message", "stacktrace", "topic", "partition", "offset"].map(|n| format!("{prefix}{n}"));
    assert_eq!(names, expected);
    let value = |i: usize| letter.headers[i].1.clone().expect("a value");
    assert_eq!(
        (value(3), value(4), value(5)),
        (b"in".to_vec(), b"0".to_vec(), b"1".to_vec())
    );
    Ok(())
}

#[test]
fn dead_letter_after_a_repartition_names_the_repartition_topic() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let moved = input::<String>(&builder)
        .select_key(|_, v| v.clone())
        .repartition_with(Repartitioned::named("r"));
    moved.try_map_values(fail_if_bad).to("out");
    let runner = Runner::with(&builder.build()?, with_dead_letters("dlq"), 0)?;
    runner.pipe("in", text("k"), text("bad"))?;
    let written = runner.written();
    let letter = written.iter().find(|w| w.topic == "dlq").expect("a dead letter");
    assert_eq!(letter.key.as_deref(), Some(&b"bad"[..]));
    assert_eq!(letter.headers[3].1.as_deref(), Some(&b"app-r-repartition"[..]));
    Ok(())
}

#[test]
fn null_requires_an_option_type() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("strict").to("out");
    builder.stream::<Option<String>, Option<String>>("nullable").to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_bytes("nullable", None, None, 0)?;
    assert_eq!(runner.written().len(), 1);
    assert_eq!((&runner.written()[0].key, &runner.written()[0].value), (&None, &None));
    let error = runner.pipe_bytes("strict", Some(b"k"), None, 0).expect_err("no null");
    assert_eq!(error.kind, ProcessErrorKind::Deserialization);
    assert!(error.message.contains("value: null"), "{}", error.message);
    Ok(())
}

#[test]
fn an_undeserializable_record_is_dropped_and_does_not_advance_stream_time() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>("in").to("out");
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let runner = Runner::with(&builder.build()?, handlers, 0)?;
    runner.pipe_bytes("in", Some(b"k"), Some(b"short"), 100)?;
    runner.pipe_at("in", text("k"), 7i64, 5)?;
    assert_eq!(runner.read::<String, i64>("out"), [(text("k"), 7)]);
    assert_eq!((runner.graph().dropped_records(), runner.graph().stream_time()), (1, 5));
    Ok(())
}

#[test]
fn negative_timestamps_fail_or_are_skipped() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>("strict").to("out");
    builder
        .stream(Consumed::<String, i64>::topic("skipping").timestamps(TimestampExtractor::LogAndSkip))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    let error = runner.pipe_at("strict", text("a"), 1i64, -5).expect_err("fails");
    assert_eq!(error.kind, ProcessErrorKind::InvalidTimestamp);
    runner.pipe_at("skipping", text("a"), 1i64, -5)?;
    assert_eq!((runner.written().len(), runner.graph().dropped_records()), (0, 1));
    Ok(())
}

/// Asserts that the error context has the expected source key and value bytes. `None` expects no source bytes.
struct CheckingHandler(Option<(&'static [u8], &'static [u8])>);
impl ProcessingHandler for CheckingHandler {
    fn on_processing_error(
        &self,
        context: &millstream_dsl::engine::ErrorContext<'_>,
        _: &millstream_dsl::engine::ProcessError,
    ) -> Response {
        assert_eq!((context.topic, context.partition, context.offset), (Some("in"), 0, 1));
        assert_eq!(context.source_key.zip(context.source_value), self.0);
        Response::Continue
    }
}

#[test]
fn handler_receives_the_source_topic_partition_offset_and_bytes() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<String>(&builder).try_map_values(fail_if_bad).to("out");
    let handlers = Handlers {
        processing: Arc::new(CheckingHandler(Some((b"k", b"bad")))),
        keep_source_bytes: true,
        ..Handlers::default()
    };
    let runner = Runner::with(&builder.build()?, handlers, 0)?;
    runner.pipe("in", text("k"), text("good"))?;
    runner.pipe("in", text("k"), text("bad"))?;
    assert_eq!(runner.graph().dropped_records(), 1);
    Ok(())
}

#[test]
fn a_handler_does_not_see_the_source_bytes_of_an_earlier_record() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("in");
    numbers
        .try_map_values(|n| if *n == 7 { Err("seven") } else { Ok(*n) })
        .to("out");
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        processing: Arc::new(CheckingHandler(None)),
        ..Handlers::default()
    };
    let runner = Runner::with(&builder.build()?, handlers, 0)?;
    runner.pipe("in", text("unreadable"), text("no number"))?;
    runner.pipe("in", text("k"), 7_i64)?;
    assert_eq!(runner.graph().dropped_records(), 2);
    Ok(())
}

#[derive(Default)]
struct FailsFirstSend(Cell<bool>);
impl Collector for FailsFirstSend {
    fn send(&self, _: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        if self.0.replace(true) {
            return Ok(());
        }
        Err(CollectorError("the broker is gone".into()))
    }
    fn partition_count(&self, _: SinkTopic<'_>) -> Result<i32, CollectorError> {
        Ok(1)
    }
}
#[test]
fn unsendable_dead_letter_stops_the_task_despite_the_handler() -> TestResult {
    struct FailingSerde;
    impl Serde<String> for FailingSerde {
        fn serialize(&self, _: &String, _: &mut Vec<u8>) -> Result<(), SerdeError> {
            Err(SerdeError::new("refused"))
        }
        fn deserialize(&self, bytes: &[u8]) -> Result<String, SerdeError> {
            StringSerde.deserialize(bytes)
        }
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let words = builder.stream::<String, String>("in").filter(|_, _| true);
    words.to(Produced::topic("out").value_serde(FailingSerde));
    let collector = Rc::new(FailsFirstSend::default());
    let graph = first_task(&builder.build()?, collector, with_dead_letters("dlq"));
    let record = RawRecord {
        topic: None,
        key: Some(b"k"),
        value: Some(b"v"),
        timestamp: 1,
        offset: 0,
        headers: RawHeaders::None,
    };
    let error = graph
        .process(SourceIndex(0), record, 1)
        .expect_err("the dead letter is lost");
    assert_eq!(error.kind, ProcessErrorKind::Production);
    Ok(())
}

#[test]
fn serde_panic_goes_to_the_exception_handler() -> TestResult {
    struct PanickingSerde;
    impl Serde<String> for PanickingSerde {
        fn serialize(&self, value: &String, out: &mut Vec<u8>) -> Result<(), millstream_dsl::serde::SerdeError> {
            assert!(!value.contains("unwritable"), "touched");
            out.extend_from_slice(value.as_bytes());
            Ok(())
        }
        fn deserialize(&self, bytes: &[u8]) -> Result<String, millstream_dsl::serde::SerdeError> {
            assert!(bytes != b"unreadable", "touched");
            StringSerde.deserialize(bytes)
        }
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let consumed = Consumed::topic("in").with(StringSerde, PanickingSerde);
    builder
        .stream::<String, String>(consumed)
        .to(Produced::topic("out").with(StringSerde, PanickingSerde));
    let topology = builder.build()?;
    for poison in ["unreadable", "unwritable"] {
        let error = Runner::new(&topology)?
            .pipe("in", text("a"), text(poison))
            .expect_err("fails");
        assert_eq!(error.kind, ProcessErrorKind::Panic);
        let handlers = Handlers {
            deserialization: Arc::new(LogAndContinue),
            production: Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let runner = Runner::with(&topology, handlers, 0)?;
        runner.pipe("in", text("a"), text(poison))?;
        runner.pipe("in", text("a"), text("fine"))?;
        assert_eq!(runner.read::<String, String>("out"), [(text("a"), text("fine"))]);
        assert_eq!(runner.graph().dropped_records(), 1);
    }
    Ok(())
}

/// Serializes the numbers 0 to 9. Returns an ordinary error for 10 to 99, and `SerdeError::wrong_type` for all others.
#[derive(Clone)]
struct SmallSerde;
impl Serde<i64> for SmallSerde {
    fn serialize(&self, value: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        match value {
            0..10 => out.push(b'0' + *value as u8),
            10..100 => return Err(SerdeError::new("it is not below ten")),
            _ => return Err(SerdeError::wrong_type("it is not below a hundred")),
        }
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        Ok(i64::from(bytes.first().copied().unwrap_or(b'0') - b'0'))
    }
}

#[test]
fn wrong_value_type_stops_the_task_despite_the_production_handler() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    input::<i64>(&builder).to(Produced::topic("out").with(StringSerde, SmallSerde));
    let handlers = Handlers {
        production: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let runner = Runner::with(&builder.build()?, handlers, 0)?;
    runner.pipe("in", text("a"), 7i64)?;
    // A record that cannot be serialized is skipped.
    runner.pipe("in", text("a"), 70i64)?;
    let error = runner.pipe("in", text("a"), 700i64).unwrap_err();
    assert_eq!(error.kind, ProcessErrorKind::Serialization);
    assert_eq!(runner.graph().dropped_records(), 1);
    Ok(())
}

/// A serde whose schema registry is unavailable.
#[derive(Clone)]
struct UnavailableSerde;
impl Serde<i64> for UnavailableSerde {
    fn serialize(&self, _: &i64, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(SerdeError::unavailable("the registry does not answer"))
    }
    fn deserialize(&self, _: &[u8]) -> Result<i64, SerdeError> {
        Err(SerdeError::unavailable("the registry does not answer"))
    }
}

#[test]
fn unavailable_serde_never_skips_a_record() -> TestResult {
    let read = StreamsBuilder::like_kafka_streams();
    read.stream(Consumed::topic("in").with(StringSerde, UnavailableSerde))
        .to("out");
    let write = StreamsBuilder::like_kafka_streams();
    write
        .stream::<String, i64>("in")
        .map_values(|n| n + 1)
        .to(Produced::topic("out").with(StringSerde, UnavailableSerde));
    let store = StreamsBuilder::like_kafka_streams();
    store
        .stream::<String, i64>("in")
        .group_by_key()
        .reduce_with(|a, b| a + b, Materialized::new().with(StringSerde, UnavailableSerde))
        .to_stream()
        .to("out");
    for builder in [read, write, store] {
        let handlers = Handlers {
            deserialization: Arc::new(LogAndContinue),
            processing: Arc::new(LogAndContinue),
            production: Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let runner = Runner::with(&builder.build()?, handlers, 0)?;
        let error = runner.pipe("in", text("a"), 7i64).expect_err("the task stops");
        assert!(error.message.ends_with("does not answer"), "{}", error.message);
        assert_eq!(runner.graph().dropped_records(), 0);
    }
    Ok(())
}
