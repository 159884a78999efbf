//! The `suppress` operator: a full buffer, lookups of buffered keys, and aborts.

use millstream_dsl::{engine::ProcessErrorKind, internal::testing::Runner, prelude::*, serde::TimeWindowedSerde};

use crate::support::{TestResult, continuing, text, topology, values};

fn suppress_topology(buffer: BufferConfig<impl Sized>) -> Topology {
    topology(|builder| {
        let limit = Suppressed::until_time_limit(millis(100), buffer).named("held");
        builder.table::<String, i64>("in").suppress(limit).to_stream().to("out");
    })
}

#[test]
fn a_full_strict_buffer_fails_with_the_operator_name_but_not_the_key() -> TestResult {
    let runner = Runner::new(&suppress_topology(BufferConfig::max_records(1).shut_down_when_full()))?;
    runner.pipe_at("in", text("a"), Some(1i64), 1)?;
    let Err(error) = runner.pipe_at("in", text("secret"), Some(2i64), 2) else {
        return Err("the second key should overflow the buffer".into());
    };
    assert_eq!((error.kind, &*error.node), (ProcessErrorKind::BufferFull, "held"));
    assert!(!error.to_string().contains("secret"), "{error}");
    Ok(())
}

#[test]
fn update_stays_buffered_if_the_handler_continues_on_a_full_buffer() -> TestResult {
    let topology = suppress_topology(BufferConfig::max_records(1).shut_down_when_full());
    let runner = Runner::with(&topology, continuing(), 0)?;
    runner.pipe_at("in", text("a"), Some(1i64), 1)?;
    runner.pipe_at("in", text("b"), Some(2i64), 2)?;
    assert_eq!(runner.graph().dropped_records(), 1);
    runner.pipe_at("in", text("a"), Some(3i64), 200)?;
    assert_eq!(
        runner.read::<String, Option<i64>>("out"),
        [(text("a"), Some(3)), (text("b"), Some(2))]
    );
    Ok(())
}

#[test]
fn a_join_sees_the_old_value_while_updates_are_suppressed() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let held = builder
        .table::<String, i64>("in")
        .suppress(Suppressed::until_time_limit(millis(100), BufferConfig::unbounded()));
    let probe = builder.stream::<String, i64>("probe");
    probe
        .left_join(&held, |_, row: Option<&i64>| row.copied().unwrap_or(-1))
        .to("seen");
    let runner = Runner::new(&builder.build()?)?;
    let probe = |time| runner.pipe_at("probe", text("a"), 0i64, time);
    probe(0)?;
    runner.pipe_at("in", text("a"), Some(1i64), 1)?;
    probe(2)?;
    runner.pipe_at("in", text("b"), Some(0i64), 150)?;
    probe(151)?;
    runner.pipe_at("in", text("a"), Some(2i64), 152)?;
    runner.pipe_at("in", text("a"), Some(3i64), 153)?;
    probe(154)?;
    let seen = values::<i64>(&runner, "seen");
    assert_eq!(seen, [-1, -1, 1, 1]);
    Ok(())
}

#[test]
fn abort_discards_uncommitted_updates() -> TestResult {
    let runner = Runner::new(&suppress_topology(BufferConfig::max_records(2)))?;
    runner.pipe_at("in", text("a"), Some(1i64), 1)?;
    runner.graph().state().commit(&[])?;
    runner.pipe_at("in", text("b"), Some(2i64), 2)?;
    runner.graph().state().discard();
    runner.pipe_at("in", text("c"), Some(3i64), 3)?;
    assert_eq!(runner.read::<String, Option<i64>>("out"), [], "two rows fit");
    runner.pipe_at("in", text("d"), Some(4i64), 4)?;
    assert_eq!(runner.read::<String, Option<i64>>("out"), [(text("a"), Some(1))]);
    Ok(())
}

#[test]
fn emitted_update_keeps_its_own_timestamp() -> TestResult {
    let runner = Runner::new(&suppress_topology(BufferConfig::unbounded()))?;
    runner.pipe_at("in", text("a"), Some(1i64), 10)?;
    runner.pipe_at("in", text("a"), Some(2i64), 7)?;
    runner.pipe_at("in", text("z"), Some(9i64), 500)?;
    let times: Vec<_> = runner
        .written()
        .into_iter()
        .filter(|w| w.topic == "out")
        .map(|w| w.timestamp)
        .collect();
    assert_eq!(times, [7]);
    Ok(())
}

#[test]
fn until_window_closes_needs_an_upstream_windowed_aggregation() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let key = TimeWindowedSerde::new(StringSerde, 10);
    let table = builder.table(Consumed::topic("in").with(key, I64Serde));
    let _ = table.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()).named("held"));
    let Err(error) = builder.build() else {
        return Err("the build should fail without a windowed aggregation".into());
    };
    assert_eq!(error.violations.len(), 1);
    assert_eq!(error.violations.first().map(|v| &*v.name), Some("held"));
    Ok(())
}

#[test]
fn a_session_is_final_when_its_gap_and_grace_have_passed() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, i64>("in")
        .group_by_key()
        .windowed_by(SessionWindows::of(millis(10)).grace(millis(5)))
        .count()
        .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()))
        .to_stream()
        .map(|w, n| (format!("{}-{}", w.window.start, w.window.end), n.unwrap_or(0)))
        .to("out");
    let runner = Runner::new(&builder.build()?)?;
    for (key, time) in [("a", 0), ("a", 8), ("b", 22)] {
        runner.pipe_at("in", text(key), 1i64, time)?;
    }
    assert_eq!(runner.read::<String, i64>("out"), []);
    runner.pipe_at("in", text("b"), 1i64, 23)?;
    assert_eq!(runner.read::<String, i64>("out"), [(text("0-8"), 2)]);
    Ok(())
}
