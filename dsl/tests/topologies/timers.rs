//! Keyed processing and durable timers in the test driver.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::sync::Arc;

use millstream_dsl::{prelude::*, stream::TopologyBuilder};

use crate::support::{continuing, driver_with, row_count};

type Stream = KStream<String, i64>;

fn topology(define: impl FnOnce(Stream) -> Stream) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    define(builder.stream("in")).to("out");
    builder.build().unwrap()
}

fn start_driver(topology: &Topology) -> TopologyTestDriver {
    TopologyTestDriver::builder(topology)
        .initial_wall_clock_ms(1_000_000)
        .build()
        .unwrap()
}

fn pipe(driver: &TopologyTestDriver, records: &[(&str, i64, i64)]) {
    for (key, value, time) in records {
        driver.pipe_at("in", (*key).to_owned(), *value, *time).unwrap();
    }
}

/// Returns the new records of the topic `out` as `key=value@timestamp`. A tombstone has the value `-`.
pub(crate) fn output(driver: &TopologyTestDriver) -> String {
    let records = driver
        .output("out", StringSerde, OptionSerde::<i64>::new(I64Serde))
        .unwrap()
        .read_all()
        .unwrap();
    let formatted = records.iter().map(|r| {
        format!(
            "{}={}@{}",
            r.key,
            r.value.map_or("-".to_owned(), |value| value.to_string()),
            r.timestamp_ms
        )
    });
    formatted.collect::<Vec<_>>().join(" ")
}

/// Emits the sum of a key's values after 10 ms without a record. A zero resets the sum and cancels the timer.
fn sum_when_quiet(stream: &Stream, keyed: Keyed<String, i64>) -> Stream {
    stream.process_keyed(keyed, |sum: &mut i64, event, out| match event {
        KeyedEvent::Record(0) => {
            *sum = 0;
            out.cancel_timer("quiet");
        }
        KeyedEvent::Record(value) => {
            *sum += value;
            out.timer_in("quiet", millis(10));
        }
        KeyedEvent::Timer(_) => out.emit(std::mem::take(sum)),
    })
}

#[test]
fn a_timer_fires_before_the_record_that_reaches_its_time() {
    let driver = start_driver(&topology(|stream| sum_when_quiet(&stream, "t".into())));
    pipe(
        &driver,
        &[
            ("c", 1, 0),
            ("b", 2, 0),
            ("a", 3, 0),
            ("d", 4, 0),
            ("a", 4, 5),
            ("d", 0, 9),
        ],
    );
    assert_eq!(output(&driver), "");
    pipe(&driver, &[("c", 0, 10)]);
    assert_eq!(output(&driver), "b=2@10 c=1@10");
    driver.advance_stream_time(1_000).unwrap();
    assert_eq!(output(&driver), "a=7@15");
    pipe(&driver, &[("late", 1, 3)]);
    assert_eq!(output(&driver), "late=1@13");
    for store in ["t", "t-timers", "t-timers.timer-index"] {
        assert_eq!(row_count(&driver, store), 0, "{store}");
    }
}

#[test]
fn chained_operators_fire_in_time_order_however_far_time_jumps() {
    let topology = topology(|stream| {
        let delayed = stream.process_keyed("delay", |_: &mut i64, event, out| match event {
            KeyedEvent::Record(due) => out.set_timer(&due.to_string(), At::StreamTime(*due)),
            KeyedEvent::Timer(_) => out.emit(1),
        });
        sum_when_quiet(&delayed, Keyed::named("t").ttl(millis(10)))
    });
    for is_idle in [false, true] {
        let driver = start_driver(&topology);
        pipe(&driver, &[("a", 10, 0), ("a", 15, 0), ("a", 40, 0)]);
        match is_idle {
            true => driver.advance_stream_time(500).unwrap(),
            false => pipe(&driver, &[("b", 900, 500)]),
        }
        assert_eq!(output(&driver), "a=2@25 a=1@50");
    }
}

#[test]
fn timers_do_not_overtake_records_that_are_held_upstream() {
    let driver = start_driver(&topology(|stream| {
        let held = stream
            .to_table()
            .suppress(Suppressed::until_time_limit(millis(100), BufferConfig::unbounded()));
        sum_when_quiet(&held.to_stream().map_values(|value| value.unwrap_or(0)), "t".into())
    }));
    pipe(&driver, &[("a", 1, 0), ("b", 2, 1), ("x", 0, 101), ("a", 3, 5)]);
    assert_eq!(output(&driver), "");
    pipe(&driver, &[("y", 0, 300)]);
    assert_eq!(output(&driver), "b=2@11 a=4@15");
}

#[test]
fn a_changed_key_is_repartitioned_without_renaming_later_operators() {
    let rekeyed = |stream: Stream| stream.select_key(|_, _| "all".to_owned());
    let keyed = topology(|stream| sum_when_quiet(&rekeyed(stream), "t".into()));
    assert_eq!(keyed.subtopologies().len(), 2);
    assert!(keyed.describe().contains("KSTREAM-SINK-0000000002"));
    let driver = start_driver(&keyed);
    pipe(&driver, &[("a", 1, 0), ("b", 2, 1), ("c", 0, 50)]);
    assert_eq!(output(&driver), "all=3@11");
}

#[test]
fn a_wall_clock_timer_keeps_event_time_and_skips_missed_runs() {
    let driver = start_driver(&topology(|stream| {
        stream.process_keyed("t", |runs: &mut i64, event, out| {
            if let KeyedEvent::Timer(_) = event {
                *runs += 1;
                out.emit(*runs);
            }
            out.set_timer("tick", At::WallClock(1_000_100 + *runs));
        })
    }));
    pipe(&driver, &[("a", 1, 7)]);
    for (step, expected) in [(99, ""), (1, "a=1@7"), (5_000, "a=2@7")] {
        driver.advance_wall_clock(millis(step)).unwrap();
        assert_eq!(output(&driver), expected);
    }
}

#[test]
fn a_failed_call_has_no_effect() {
    let topology = topology(|stream| {
        stream.try_process_keyed("t", |calls: &mut i64, event, out| {
            *calls += 1;
            out.emit(*calls);
            out.timer_in("next", millis(10));
            match event {
                KeyedEvent::Record(1) => return Err("rejected".into()),
                KeyedEvent::Record(2) => panic!("panicked"),
                KeyedEvent::Record(3) => out.set_timer("x", At::WallClock(-1)),
                KeyedEvent::Record(4) => out.cancel_timer("\0"),
                KeyedEvent::Record(_) => out.timer_in("never", std::time::Duration::MAX),
                KeyedEvent::Timer(_) => out.timer_in("again", millis(0)),
            }
            Ok(())
        })
    });
    for (value, text) in [
        (1i64, "rejected"),
        (2, "panicked"),
        (3, "before the epoch"),
        (4, "NUL"),
        (5, "endlessly"),
    ] {
        let driver = start_driver(&topology);
        let result = driver
            .pipe_at("in", "a".to_owned(), value, 0)
            .and_then(|()| driver.advance_stream_time(10));
        assert!(
            millstream_dsl::engine::with_causes(&result.unwrap_err()).contains(text),
            "{text}"
        );
    }
    let driver = driver_with(&topology, continuing());
    pipe(&driver, &[1, 2, 3, 4, 5, 6].map(|value| ("a", value, 100 * value)));
    assert_eq!(
        (output(&driver).as_str(), driver.dropped_records()),
        ("a=1@500 a=2@600", 5)
    );
}

#[test]
fn a_hot_key_keeps_one_index_entry() {
    let driver = start_driver(&topology(|stream| {
        sum_when_quiet(&stream, Keyed::named("t").ttl(millis(50)))
    }));
    // With no memory budget, 200 keys force the TTL index and the timer index into their stores. The keys expire later.
    driver.state().unwrap().share_memory(0, 0);
    (0..200).for_each(|key| pipe(&driver, &[(&key.to_string(), 1, 0)]));
    (0..500).for_each(|time| pipe(&driver, &[("a", 1, time)]));
    for index in ["t.ttl-index", "t-timers.timer-index"] {
        assert_eq!(row_count(&driver, index), 1, "{index}");
    }
}

#[test]
fn a_closed_task_releases_its_processors() {
    let tracked = Arc::new(());
    let held = tracked.clone();
    drop(start_driver(&topology(|stream| {
        stream.process_keyed("t", move |_: &mut i64, _, out| {
            out.emit(Arc::strong_count(&held) as i64)
        })
    })));
    assert_eq!(Arc::strong_count(&tracked), 1);
}

struct Reminder;

impl Processor<String, i64, String, i64> for Reminder {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(ctx.set_timer(record.key, "remind", At::StreamTime(*record.value))?)
    }
    fn on_timer(&mut self, ctx: &ProcessorContext<'_, String, i64>, timer: Timer<'_, String>) -> Result<(), BoxError> {
        assert_eq!(
            (timer.name(), timer.due()),
            ("remind", At::StreamTime(timer.timestamp()))
        );
        Ok(ctx.forward(timer.record(&1))?)
    }
}

impl FixedKeyProcessor<String, i64, i64> for Reminder {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(ctx.set_timer(record.key(), "remind", At::StreamTime(*record.value()))?)
    }
    fn on_timer(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        timer: Timer<'_, String>,
    ) -> Result<(), BoxError> {
        Ok(ctx.forward(timer.fixed_key_record(&1))?)
    }
}

#[test]
fn processor_api_supports_durable_timers() {
    let timers = || Processing::new().with_timers("reminders");
    let mut nodes = TopologyBuilder::new();
    nodes.add_source::<String, i64>("source", "in");
    nodes.add_processor("remind", || Reminder, &["source"]);
    nodes.add_timers::<String>("reminders", "remind");
    nodes.add_sink::<String, i64>("sink", "out", &["remind"]);
    for topology in [
        topology(|stream| stream.process_with(|| Reminder, timers())),
        topology(|stream| stream.process_values_with(|| Reminder, timers())),
        nodes.build().unwrap(),
    ] {
        let driver = start_driver(&topology);
        pipe(&driver, &[("a", 30, 0), ("b", 25, 1), ("a", 20, 2), ("c", 99, 50)]);
        assert_eq!(output(&driver), "a=1@20 b=1@25");
        let text = topology.row_text("reminders").unwrap();
        assert_eq!(
            text.key_json(&text.key_bytes("c@remind").unwrap()),
            r#"{"key":"c","name":"remind"}"#
        );
    }
    let error = start_driver(&topology(|stream| stream.process(|| Reminder)))
        .pipe("in", "a".to_owned(), 1i64)
        .unwrap_err();
    assert!(millstream_dsl::engine::with_causes(&error).contains("with_timers"));
}
