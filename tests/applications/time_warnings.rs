//! Future timestamps, and the warnings about dropped records, async fallbacks, jumps of stream time and missing repartitions.

use millstream::{prelude::*, testing::TopologyTestDriver};

use crate::support::{error_of, site::unwindowed, skip_unreadable, start_app};

const NOW: i64 = 1_800_000_000_000;

pub(crate) fn capture_warnings(run: impl FnOnce()) -> Vec<String> {
    crate::support::init_logging();
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false);
    tracing::subscriber::with_default(subscriber.with_writer(file.reopen().unwrap()).finish(), run);
    std::fs::read_to_string(file)
        .unwrap()
        .lines()
        .map(str::to_owned)
        .collect()
}

#[track_caller]
fn assert_mentions(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
}

fn counting_driver(consumed: Consumed<String, i64>, handlers: Handlers) -> TopologyTestDriver {
    let builder = StreamsBuilder::like_kafka_streams();
    let windows = builder
        .stream(consumed)
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(1)));
    unwindowed(&windows.count_with(Materialized::new().operator("per-minute"))).to("out");
    let topology = builder.build().unwrap();
    TopologyTestDriver::builder(&topology)
        .initial_wall_clock_ms(NOW)
        .handlers(handlers)
        .build()
        .unwrap()
}

/// Pipes (Kafka timestamp, value) records into the topic `in`.
fn pipe(driver: &TopologyTestDriver, records: &[(i64, i64)]) {
    let input = driver.input("in", StringSerde, I64Serde).unwrap();
    records
        .iter()
        .for_each(|(time, value)| input.at_ms(*time).pipe("secret", *value).unwrap());
}

#[test]
fn async_fallbacks_are_reported_at_a_limited_rate() {
    let builder = StreamsBuilder::like_kafka_streams();
    let fail = |call: Call<String, i64>| async move { Err::<i64, _>(call.key) };
    let calls = Async::named("score").or_else(|_, _, _| -1);
    builder
        .stream::<String, i64>("in")
        .map_values_async(fail, calls)
        .to("out");
    let lines = capture_warnings(|| {
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        pipe(&driver, &[(0, 0); 10]);
        driver.advance_wall_clock(minutes(1)).unwrap();
        pipe(&driver, &[(0, 0)]);
    });
    assert_eq!(lines.len(), 2, "{lines:#?}");
    assert_mentions(&lines[0], &["fallback", "score", "count=1 "]);
    assert_mentions(&lines[1], &["count=10 "]);
    assert!(!lines.concat().contains("secret"));
}

#[test]
fn warnings_for_stream_time_jumps_and_late_records_are_rate_limited() {
    let lines = capture_warnings(|| {
        let driver = counting_driver(Consumed::topic("in"), Handlers::default());
        pipe(&driver, &[(NOW, 0), (NOW + 3_000_000, 0)]);
        pipe(&driver, &[(NOW, 0); 100]);
        driver.advance_wall_clock(minutes(1)).unwrap();
        pipe(&driver, &[(NOW, 0); 7]);
        driver.close().unwrap();
    });
    assert_eq!(lines.len(), 4, "{lines:#?}");
    assert_mentions(&lines[0], &["stream time jumped", "in-0 offset 1 ", "max_ahead"]);
    assert_mentions(
        &lines[1],
        &["per-minute", "count=1 ", "in-0 offset 2 ", "offset 1 moved", "grace"],
    );
    assert_mentions(&lines[2], &["count=99 ", "in-0 offset 3 "]);
    assert_mentions(&lines[3], &["count=7 "]);
    assert!(!lines.concat().contains("secret"));
}

#[test]
fn wrong_timestamp_unit_is_reported_but_a_gap_of_two_days_is_not() {
    let warnings_for = |records: &[(i64, i64)]| {
        capture_warnings(|| pipe(&counting_driver(Consumed::topic("in"), Handlers::default()), records)).concat()
    };
    for (time, unit) in [
        (NOW / 1_000, "in seconds"),
        (NOW * 1_000, "in microseconds"),
        (NOW * 1_000_000, "in nanoseconds"),
    ] {
        assert_mentions(&warnings_for(&[(time, 0)]), &[unit, "in-0 offset 0 "]);
    }
    assert_eq!(warnings_for(&[(NOW - 200_000_000, 0), (NOW, 0)]), "");
}

#[test]
fn records_beyond_max_ahead_are_dead_lettered_and_do_not_advance_stream_time() {
    let handlers = skip_unreadable(Some("dead"));
    let times = TimestampExtractor::<String, i64>::custom(|record| *record.value);
    let driver = counting_driver(Consumed::topic("in").timestamps(times).max_ahead(minutes(5)), handlers);
    let (past, future) = (NOW - 3_600_000, NOW + 300_001);
    pipe(
        &driver,
        &[
            (past, past),
            (past, NOW),
            (future, future),
            (past, i64::MAX),
            (past, -9),
            (past, past),
        ],
    );
    assert_eq!((driver.stream_time_ms(), driver.dropped_records()), (past, 4));
    assert_eq!(
        driver
            .output("out", StringSerde, I64Serde)
            .unwrap()
            .read_values()
            .unwrap(),
        [1, 2]
    );
    let letters: Vec<_> = driver
        .produced_to("dead")
        .iter()
        .map(|letter| letter.timestamp)
        .collect();
    assert_eq!(letters, [past, NOW, past].map(Some));
    pipe(&driver, &[(NOW, future - 1)]);
    assert_eq!(driver.stream_time_ms(), future - 1);
}

#[tokio::test]
async fn by_default_max_ahead_stops_the_instance_at_the_record() {
    let (cluster, dir) = (crate::support::cluster(), tempfile::tempdir().unwrap());
    let mut writer = cluster.writer("lines", StringSerde, I64Serde).unwrap();
    writer.send("a", 1).unwrap();
    writer.send_at("a", 2, NOW * 1_000).unwrap();
    writer.flush().unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream(Consumed::<String, i64>::topic("lines").max_ahead(minutes(5)))
        .to("counts");
    let app = start_app(crate::support::app(dir.path()), &cluster, builder.build().unwrap()).await;
    assert_mentions(
        &error_of(&app).await.to_string(),
        &["microseconds", "topic lines", "offset 1", "deserialization handler"],
    );
}

#[test]
fn ineffective_max_ahead_is_a_build_error() {
    let limited = || Consumed::<String, i64>::topic("in").max_ahead(minutes(5));
    let (global, shared) = (
        StreamsBuilder::like_kafka_streams(),
        StreamsBuilder::like_kafka_streams(),
    );
    global.global_table::<String, i64>(limited());
    shared
        .stream::<String, i64>("in")
        .merge(&shared.stream(limited()))
        .to("out");
    for builder in [global, shared] {
        assert_mentions(&builder.build().unwrap_err().to_string(), &["max_ahead"]);
    }
}

#[test]
fn a_store_after_a_key_change_needs_a_repartition() {
    struct Noop;
    impl FixedKeyProcessor<i64, i64, i64> for Noop {
        fn process(
            &mut self,
            _: &FixedKeyContext<'_, '_, i64, i64>,
            _: FixedKeyRecord<'_, i64, i64>,
        ) -> Result<(), BoxError> {
            Ok(())
        }
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let rekeyed = builder.stream::<String, i64>("in").select_key(|_, n| *n);
    let storing = |name: &str| Processing::new().with_store(Store::<i64, i64>::key_value(name));
    rekeyed.process_values(|| Noop);
    rekeyed.process_values_with(|| Noop, storing("wrong").named("counter"));
    rekeyed.repartition().process_values_with(|| Noop, storing("right"));
    let lines = capture_warnings(|| drop(TopologyTestDriver::new(&builder.build().unwrap()).unwrap()));
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert_mentions(&lines[0], &["counter", "store wrong", "repartition()"]);
}
