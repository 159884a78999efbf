//! Tests behaviour of global tables, foreign-key joins and versioned tables that the conformance cases do not cover.
use std::error::Error;

use millstream_dsl::{
    internal::testing::{Runner, Written},
    prelude::*,
};

use crate::support::{TestResult, continuing, text, values};

fn written_to(runner: &Runner, part: &str) -> Vec<Written> {
    let written = runner.written().into_iter();
    written.filter(|w| w.topic.contains(part)).collect()
}

#[test]
fn global_table_has_no_task_and_does_not_advance_stream_time() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.global_table::<String, String>("table");
    builder
        .stream::<String, String>("in")
        .join_global(&table, |_, v| v.clone(), |_, row| row.clone())
        .to("out");
    let topology = builder.build()?;
    assert_eq!(topology.subtopologies().len(), 1);
    let runner = Runner::new(&topology)?;
    runner.pipe_at("table", text("x"), Some(text("X")), 1_000)?;
    runner.pipe_at("in", text("a"), text("x"), 5)?;
    assert_eq!(runner.graph().stream_time(), 5);
    assert_eq!(runner.read::<String, String>("out"), [(text("a"), text("X"))]);
    Ok(())
}

#[test]
fn a_global_table_cannot_be_versioned() {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.global_table_with("table", Materialized::<String, String>::named("t").versioned(hours(1)));
    let rejected = builder.build().err().map(|e| e.to_string()).unwrap_or_default();
    assert!(rejected.contains("cannot be versioned"), "{rejected}");
}

#[test]
fn a_panic_in_a_key_selector_goes_to_the_handler() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.global_table::<String, String>("table");
    builder
        .stream::<String, String>("in")
        .left_join_global(
            &table,
            |_, v: &String| {
                assert!(v != "boom", "selector");
                v.clone()
            },
            |v, _| v.clone(),
        )
        .to("out");
    let runner = Runner::with(&builder.build()?, continuing(), 0)?;
    runner.pipe("in", text("a"), text("boom"))?;
    runner.pipe("in", text("b"), text("fine"))?;
    assert_eq!(runner.read::<String, String>("out"), [(text("b"), text("fine"))]);
    Ok(())
}

fn join_runner(joined: TableJoined<String, String>) -> Result<Runner, Box<dyn Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    let left = builder.table::<String, String>("left");
    let right = builder.table::<String, String>("right");
    left.join_on_with(
        &right,
        |_, v| v.split_once(',').map(|(foreign, _)| foreign.to_owned()),
        |v, vo| format!("{v}+{vo}"),
        joined,
        Materialized::new(),
    )
    .to_stream()
    .to("out");
    Runner::new(&builder.build()?)
}

#[test]
fn responses_return_to_the_subscribing_partition() -> TestResult {
    let runner = join_runner(TableJoined::new())?;
    runner.pipe("right", text("p"), Some(text("P")))?;
    runner.pipe("left", text("a"), Some(text("p,1")))?;
    let partitions: Vec<_> = written_to(&runner, "RESPONSE").iter().map(|w| w.partition).collect();
    assert_eq!(partitions, [Some(0)]);
    let partitions: Vec<_> = written_to(&runner, "REGISTRATION")
        .iter()
        .map(|w| w.partition)
        .collect();
    assert_eq!(partitions, [None]);
    Ok(())
}

#[test]
fn foreign_key_join_partitioners_receive_the_key_of_their_own_table() -> TestResult {
    let options = TableJoined::named("j")
        .partitioner(|topic, key: &String, count| {
            assert_eq!((topic, key.as_str(), count), ("j-subscription-response-topic", "a", 4));
            Some(3)
        })
        .other_partitioner(|topic, key: &String, count| {
            assert_eq!(
                (topic, key.as_str(), count),
                ("j-subscription-registration-topic", "p", 4)
            );
            Some(2)
        });
    let runner = join_runner(options)?;
    runner.pipe("right", text("p"), Some(text("P")))?;
    runner.pipe("left", text("a"), Some(text("p,1")))?;
    assert_eq!(
        written_to(&runner, "registration").first().map(|w| w.partition),
        Some(Some(2))
    );
    assert_eq!(
        written_to(&runner, "response").first().map(|w| w.partition),
        Some(Some(3))
    );
    assert_eq!(
        runner.read::<String, Option<String>>("out"),
        [(text("a"), Some(text("p,1+P")))]
    );
    Ok(())
}

#[test]
fn foreign_key_does_not_match_a_row_whose_key_is_its_prefix() -> TestResult {
    let runner = join_runner(TableJoined::new())?;
    runner.pipe("left", text("a"), Some(text("p,1")))?;
    runner.pipe("left", text("b"), Some(text("pp,2")))?;
    runner.pipe("right", text("p"), Some(text("P")))?;
    assert_eq!(
        runner.read::<String, Option<String>>("out"),
        [(text("a"), Some(text("p,1+P")))]
    );
    Ok(())
}

#[test]
fn response_to_an_older_value_is_dropped() -> TestResult {
    let runner = join_runner(TableJoined::named("j"))?;
    runner.pipe("left", text("a"), Some(text("p,1")))?;
    runner.pipe("left", text("a"), Some(text("p,2")))?;
    // Builds the delayed response to the subscription of the outdated value `p,1`. Bytes 2..18 are that value's hash.
    let registered = written_to(&runner, "registration");
    let first = registered.first().and_then(|w| w.value.clone()).unwrap_or_default();
    let late = [&[0][..], first.get(2..18).unwrap_or_default(), b"P"].concat();
    runner.pipe_bytes("app-j-subscription-response-topic", Some(b"a"), Some(&late), 9)?;
    assert!(runner.read::<String, Option<String>>("out").is_empty());
    Ok(())
}

#[test]
fn a_subscription_that_cannot_be_read_goes_to_the_handler() -> TestResult {
    let runner = join_runner(TableJoined::named("j"))?;
    for bytes in [&b"\x05"[..], b"", b"\x01\x09"] {
        let failed = runner.pipe_bytes("app-j-subscription-registration-topic", Some(b"p"), Some(bytes), 1);
        assert!(failed.is_err(), "{bytes:?}");
    }
    Ok(())
}

fn versioned_table(builder: &StreamsBuilder, topic: &'static str) -> millstream_dsl::table::KTable<String, String> {
    builder.table_with(
        topic,
        Materialized::<String, String>::named(format!("{topic}-rows")).versioned(millis(100)),
    )
}

#[test]
fn versioned_lookups_work_through_filters_and_mappings() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = versioned_table(&builder, "table")
        .filter(|_, v| v != "hidden")
        .map_values(|v| v.to_uppercase());
    builder
        .stream::<String, String>("in")
        .left_join(&table, |v, row| format!("{v}:{}", row.map_or("-", String::as_str)))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("table", text("k"), Some(text("old")), 10)?;
    runner.pipe_at("table", text("k"), Some(text("hidden")), 20)?;
    runner.pipe_at("table", text("k"), Some(text("new")), 30)?;
    for (value, time) in [("1", 15), ("2", 25), ("3", 35), ("4", 5)] {
        runner.pipe_at("in", text("k"), text(value), time)?;
    }
    let values = values::<String>(&runner, "out");
    assert_eq!(values, ["1:OLD", "2:-", "3:NEW", "4:-"]);
    Ok(())
}

#[test]
fn out_of_order_updates_of_versioned_tables_change_no_join_result() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let left = versioned_table(&builder, "left");
    let right = versioned_table(&builder, "right");
    left.join_on(&right, |v| v.clone(), |v, vo| format!("{v}+{vo}"))
        .to_stream()
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    runner.pipe_at("right", text("p"), Some(text("P")), 10)?;
    runner.pipe_at("left", text("a"), Some(text("p")), 20)?;
    runner.pipe_at("left", text("a"), Some(text("q")), 15)?;
    runner.pipe_at("right", text("p"), Some(text("old")), 5)?;
    assert_eq!(
        runner.read::<String, Option<String>>("out"),
        [(text("a"), Some(text("p+P")))]
    );
    Ok(())
}

#[test]
fn a_versioned_table_needs_a_name_and_cannot_be_suppressed() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .table_with("table", Materialized::<String, String>::new().versioned(hours(1)))
        .to_stream()
        .to("out");
    let rejected = builder.build().err().map(|e| e.to_string()).unwrap_or_default();
    assert!(rejected.contains("needs a name"), "{rejected}");
    let builder = StreamsBuilder::like_kafka_streams();
    versioned_table(&builder, "table")
        .filter(|_, _| true)
        .suppress(Suppressed::until_time_limit(millis(10), BufferConfig::unbounded()))
        .to_stream()
        .to("out");
    let rejected = builder.build().err().map(|e| e.to_string()).unwrap_or_default();
    assert!(rejected.contains("cannot be suppressed"), "{rejected}");
}
