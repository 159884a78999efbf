//! Days, weeks and months in a time zone.
use millstream::{ErrorKind, prelude::*};

use crate::support::{
    assert_error,
    site::{DAY, HOUR, MINUTE, TestEnv},
};

/// The starts of Sunday, 31 March 2024 in Berlin, and of the next day.
const SUNDAY: i64 = 1_711_839_600_000;
const MONDAY: i64 = SUNDAY + 23 * HOUR;

fn berlin() -> CalendarWindows {
    CalendarWindows::days("Europe/Berlin").grace(minutes(1))
}

/// Writes each final count under the start and end of its window.
fn final_counts(builder: StreamsBuilder, windows: CalendarWindows, suppresses: bool) -> Result<Topology, BuildError> {
    let windows = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows);
    let counts = match suppresses {
        true => windows
            .count_with("counts")
            .suppress(Suppressed::until_window_closes(BufferConfig::unbounded())),
        false => windows.emit(EmitStrategy::OnWindowClose).count_with("counts"),
    };
    counts
        .to_stream()
        .map(|key, count| (format!("{},{}", key.window.start, key.window.end), count.unwrap_or(0)))
        .to("out");
    builder.build()
}

#[test]
fn windows_equal_duckdb_across_both_changes_of_daylight_saving_time() {
    // The days of `expected.sql`, since the epoch.
    let zones = [
        ("America/New_York", [19_792, 20_030]),
        ("America/Santiago", [19_820, 19_974]),
        ("Australia/Lord_Howe", [19_820, 20_002]),
        ("Europe/Berlin", [19_813, 20_023]),
    ];
    let mut lines = Vec::new();
    for (zone, changes) in zones {
        let periods = [
            ("day", CalendarWindows::days(zone)),
            ("month", CalendarWindows::months(zone)),
            ("week", CalendarWindows::weeks(zone)),
        ];
        for (period, windows) in periods {
            let topology = final_counts(StreamsBuilder::exact(), windows.grace(seconds(0)), false).unwrap();
            let driver = TopologyTestDriver::new(&topology).unwrap();
            let quarters = changes
                .into_iter()
                .flat_map(|day| (-192..192).map(move |n| day * DAY + n * 15 * MINUTE));
            for time in quarters.flat_map(|time| [time - 1, time]).chain([20_100 * DAY]) {
                driver.pipe_at("in", "card".to_owned(), 1_i64, time).unwrap();
            }
            let rows = driver.read::<String, i64>("out").unwrap();
            lines.extend(
                rows.iter()
                    .map(|(window, count)| format!("{zone},{period},{window},{count}")),
            );
        }
    }
    assert_eq!(lines, Vec::from_iter(include_str!("expected.csv").lines()));
}

#[test]
fn a_short_day_closes_at_its_own_end() {
    for (is_exact, suppresses) in [(false, false), (false, true), (true, false), (true, true)] {
        let builder = if is_exact {
            StreamsBuilder::exact()
        } else {
            StreamsBuilder::like_kafka_streams()
        };
        let driver = TopologyTestDriver::new(&final_counts(builder, berlin(), suppresses).unwrap()).unwrap();
        let results = [SUNDAY, MONDAY + MINUTE - 1, MONDAY - 1, MONDAY + MINUTE, MONDAY - 1].map(|time| {
            driver.advance_wall_clock(seconds(2)).unwrap();
            driver.pipe_at("in", "card".to_owned(), 1_i64, time).unwrap();
            driver.read::<String, i64>("out").unwrap().pop()
        });
        assert_eq!(
            results,
            [None, None, None, Some((format!("{SUNDAY},{MONDAY}"), 2)), None]
        );
        let rows = driver
            .window_store::<String, i64>("counts", StringSerde, I64Serde)
            .unwrap()
            .all()
            .unwrap();
        assert_eq!(rows.last().unwrap().0.window.end, MONDAY + DAY);
    }
}

#[test]
fn windows_have_no_gaps_where_the_clocks_change_across_their_start() {
    let cases = [
        (berlin().offset(minutes(150)), SUNDAY),
        (berlin().offset(minutes(150)), SUNDAY + 210 * DAY),
        // Samoa skipped 30 December 2011.
        (CalendarWindows::days("Pacific/Apia"), 15_338 * DAY),
        (CalendarWindows::days("Pacific/Apia").offset(hours(17)), 15_338 * DAY),
        (CalendarWindows::months("Asia/Tokyo").offset(days(1)), 2 * DAY),
        (berlin(), 250_000_000_000_000),
        (berlin(), i64::MAX - 2 * DAY),
    ];
    for (windows, middle) in cases {
        let mut last = windows.window_at(middle - 2 * DAY);
        for time in (-192..192).map(|n| middle + n * 15 * MINUTE) {
            let window = windows.window_at(time);
            assert!(
                (window.start..window.end).contains(&time) && (window == last || window.start == last.end),
                "{time}"
            );
            last = window;
        }
    }
}

#[test]
fn a_daily_limit_starts_again_at_local_midnight() {
    let builder = StreamsBuilder::exact();
    let days = builder
        .requests::<String, i64>("in", "out")
        .group_by_key()
        .windowed_by(berlin());
    days.reduce(|sum, cents| sum + cents).to_stream().reply();
    let driver = TopologyTestDriver::builder(&builder.build().unwrap())
        .initial_wall_clock_ms(MONDAY - 3)
        .build()
        .unwrap();
    let totals = ["1", "2", "3", "2", "4"].map(|id| {
        driver.advance_wall_clock(millis(1)).unwrap();
        driver.request::<String, i64, i64>("in", id, "card", 100).unwrap()
    });
    assert_eq!(totals, [100, 200, 100, 200, 200]);
}

#[test]
fn invalid_definitions_are_build_errors() {
    for (windows, text) in [
        (CalendarWindows::days("Europe/Bonn"), "IANA name"),
        (CalendarWindows::months("UTC").offset(days(28)), "less than days(28)"),
        (CalendarWindows::days("UTC"), ".grace("),
    ] {
        let error = final_counts(StreamsBuilder::exact(), windows, false)
            .unwrap_err()
            .to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[tokio::test]
async fn a_restart_continues_the_day_and_another_zone_is_rejected() {
    let env = TestEnv::new(&["in", "out"], 1);
    let version = |windows| final_counts(StreamsBuilder::like_kafka_streams(), windows, false).unwrap();
    env.write("in", [SUNDAY - 1, SUNDAY + HOUR].map(|time| ("card", 1, time)));
    env.run(version(berlin())).await.unwrap();
    let error = env
        .run(version(CalendarWindows::days("Europe/London")))
        .await
        .unwrap_err();
    assert_error(&error, ErrorKind::TopologyChanged, "calendar days in Europe/London");
    env.write(
        "in",
        [SUNDAY - 1, MONDAY - 1, MONDAY + 3 * HOUR].map(|time| ("card", 1, time)),
    );
    env.run(version(berlin().grace(hours(3)))).await.unwrap();
    assert_eq!(
        env.read("out"),
        [
            (format!("{},{SUNDAY}", SUNDAY - DAY), 1),
            (format!("{SUNDAY},{MONDAY}"), 2)
        ]
    );
}

#[tokio::test]
async fn queries_return_the_end_of_a_short_day() {
    let (env, builder) = (TestEnv::new(&["in"], 1), StreamsBuilder::like_kafka_streams());
    let counts = builder
        .stream::<String, i64>("in")
        .group_by_key()
        .windowed_by(berlin())
        .count_with("counts")
        .queryable();
    env.write("in", [("card", 1, SUNDAY)]);
    let app = env.start(env.app(), builder.build().unwrap()).await;
    app.until_caught_up(env.time_left()).await.unwrap();
    let (local, sunday) = (
        app.local(&counts).unwrap(),
        Window {
            start: SUNDAY,
            end: MONDAY,
        },
    );
    assert_eq!(local.all().next().unwrap().unwrap().0.window, sunday);
    assert_eq!(local.fetch(&"card".to_owned(), 0, MONDAY).unwrap().value, [(sunday, 1)]);
    env.close(app).await.unwrap();
}
