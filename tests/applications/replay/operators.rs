//! Operators that depend on time, on other inputs or on their own output.
use millstream::{
    prelude::*,
    replay::{MemoryOutput, Replay},
};

use super::{input, ordered, results, run};

#[test]
fn the_end_of_the_input_closes_windows_stage_by_stage() {
    let topology = ordered(|builder| {
        let count = |stream: KStream<i64, i64>, size| {
            let windows = stream.group_by_key().windowed_by(TimeWindows::of(millis(size)));
            windows.emit(EmitStrategy::OnWindowClose).count().to_stream()
        };
        let windows = count(builder.stream("in"), 10).map(|_, _| (0_i64, 0_i64));
        count(windows, 100)
            .map(|window, count| (window.window.start, count.unwrap()))
            .to("out");
    });
    let rows = [(1, 0, 1), (2, 0, 2), (1, 0, 3), (1, 0, 15), (3, 0, 101)];
    assert_eq!(results(&topology, &[("in", &rows)]), [(0, 3, 15), (100, 1, 101)]);
    let open = Replay::new(&topology).close_windows(false).input("in", input(&rows));
    assert_eq!(run(open).0, []);
}

#[test]
fn global_table_row_is_visible_from_its_timestamp() {
    let topology = ordered(|builder| {
        let payments = builder.stream::<i64, i64>("in").repartition();
        let rates = builder.global_table::<i64, i64>("rates");
        payments
            .join_global(&rates, |_, _| 0_i64, |amount, rate| amount * rate)
            .to("out");
    });
    let payments = [(1, 1, 5), (2, 1, 10), (3, 1, 19), (4, 1, 20)];
    let rates = [(0, 7, 10), (0, 9, 20)];
    let found = results(&topology, &[("in", &payments), ("rates", &rates)]);
    assert_eq!(found, [(2, 7, 10), (3, 7, 19), (4, 9, 20)]);
}

#[test]
fn a_record_sees_the_earlier_records_that_went_through_a_topic() {
    let builder = StreamsBuilder::like_kafka_streams();
    let (last, stream) = (builder.table::<i64, i64>("last"), builder.stream::<i64, i64>("in"));
    let sums = stream.left_join(&last, |value, sum| value + sum.copied().unwrap_or(0));
    sums.to("last");
    sums.to("out");
    let found = results(&builder.build().unwrap(), &[("in", &[(1, 1, 0), (1, 2, 0), (1, 4, 1)])]);
    assert_eq!(found, [(1, 1, 0), (1, 3, 0), (1, 7, 1)]);
}

#[test]
fn the_wall_clock_follows_the_input() {
    let topology = ordered(|builder| {
        let timers = builder
            .stream::<i64, i64>("in")
            .process_keyed("timers", |_: &mut i64, event, out| match event {
                KeyedEvent::Record(due) => out.set_timer("due", At::WallClock(*due)),
                KeyedEvent::Timer(_) => out.emit(1_i64),
            });
        timers.to("out");
    });
    let rows = [(1, 250, 100), (2, 150, 110), (3, 900, 200), (4, 900, 300)];
    let keys: Vec<i64> = results(&topology, &[("in", &rows)]).iter().map(|row| row.0).collect();
    assert_eq!(keys, [2, 1]);
}

#[test]
fn max_ahead_compares_with_the_real_time() {
    let topology = ordered(|builder| {
        builder
            .stream(Consumed::<i64, i64>::topic("in").max_ahead(seconds(1)))
            .to("out");
    });
    let rows = [(1, 1, 0), (1, 2, 9_000_000), (1, 3, 1 << 50), (1, 4, 9_000_001)];
    let handlers = Handlers {
        deserialization: std::sync::Arc::new(LogAndContinue),
        dead_letter_topic: Some("dead".into()),
        ..Handlers::default()
    };
    let dead = MemoryOutput::<Vec<u8>, Vec<u8>>::new();
    let replay = Replay::new(&topology).handlers(handlers).output("dead", dead.clone());
    let (found, report) = run(replay.input("in", input(&rows)));
    assert_eq!((found, report.skipped), (vec![rows[0], rows[1], rows[3]], 1));
    let dead = dead.take();
    assert_eq!((dead.len(), &dead[0].value), (1, &Some(3_i64.to_be_bytes().to_vec())));
    assert!(dead[0].headers.last("__streams.errors.message").is_some());
}

#[test]
fn async_calls_in_a_replay_require_opting_in() {
    let topology = ordered(|builder| {
        let double = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(2 * call.value) };
        builder
            .stream::<i64, i64>("in")
            .map_values_async(double, Async::named("double"))
            .to("out");
    });
    let rows = [(1, 1, 1), (2, 2, 2), (1, 3, 3)];
    let error = Replay::new(&topology).input("in", input(&rows)).run().unwrap_err();
    assert!(error.to_string().contains("allow_async_calls"), "{error}");
    assert_eq!(results(&topology, &[("in", &rows)]), [(1, 2, 1), (2, 4, 2), (1, 6, 3)]);
}

#[test]
fn patterns_partitioners_and_dynamic_topics_work_without_ordering() {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<i64, i64>(Consumed::pattern("in-.*"));
    let by_value = |_: &str, _: &i64, value: &i64, _: i32| Some(vec![*value as i32]);
    stream.to(Produced::topic("placed").partitioner(by_value));
    stream.to_dynamic(|key: &i64, _: &i64| if *key == 1 { "out" } else { "other" }.to_owned());
    let placed = MemoryOutput::<(), i64>::new();
    let replay = Replay::new(&builder.build().unwrap()).partitions_of("placed", 5);
    let replay = replay
        .input("in-a", input(&[(1, 4, 2)]))
        .input("in-b", input(&[(1, 3, 1), (2, 0, 3)]));
    let (found, report) = run(replay.output("placed", placed.clone()));
    assert_eq!((found, report.left_out), (vec![(1, 3, 1), (1, 4, 2)], 1));
    let partitions: Vec<_> = placed.take().iter().map(|row| row.partition).collect();
    assert_eq!(partitions, [Some(3), Some(4), Some(0)]);
}
