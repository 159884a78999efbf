//! Windows of varying length.
use millstream_dsl::{driver::TopologyTestDriver, prelude::*, window::Windows};

use crate::support::TestResult;

const HOUR: i64 = 3_600_000;

/// Local days: the first has 25 hours, as when summer time ends, and the second has 23.
#[derive(Clone)]
struct LocalDays;

impl Windows for LocalDays {
    fn each<E>(&self, at: i64, mut f: impl FnMut(Window) -> Result<(), E>) -> Result<(), E> {
        let (start, end) = if at < 25 * HOUR { (0, 25) } else { (25, 48) };
        f(Window {
            start: start * HOUR,
            end: end * HOUR,
        })
    }
    fn size_ms(&self) -> i64 {
        25 * HOUR
    }
    fn grace_ms(&self) -> i64 {
        0
    }
    fn closes(&self) -> bool {
        true
    }
    fn problem(&self) -> Option<String> {
        None
    }
}

fn daily_counts(emit: EmitStrategy) -> Result<Vec<(String, i64)>, Box<dyn std::error::Error>> {
    let builder = StreamsBuilder::like_kafka_streams();
    let days = builder
        .stream::<String, i64>("payments")
        .group_by_key()
        .windowed_by(LocalDays);
    let counts = days.emit(emit).count().to_stream();
    counts
        .select_key(|day, _| format!("{}-{}", day.window.start / HOUR, day.window.end / HOUR))
        .to("daily");
    let driver = TopologyTestDriver::builder(&builder.build()?)
        .cache_bytes(1 << 20)
        .build()?;
    for minute in [60, 24 * 60 + 10, 24 * 60 + 20, 26 * 60] {
        driver.pipe_at("payments", "card".to_owned(), 1i64, minute * 60_000)?;
    }
    driver.advance_stream_time(100 * HOUR)?;
    assert_eq!(driver.dropped_records(), 0);
    Ok(driver.read("daily")?)
}

#[test]
fn final_results_keep_the_ends_of_custom_windows() -> TestResult {
    assert_eq!(
        daily_counts(EmitStrategy::OnWindowClose)?,
        [("0-25".to_owned(), 3), ("25-48".to_owned(), 1)]
    );
    Ok(())
}

#[test]
fn cached_updates_keep_the_ends_of_custom_windows() -> TestResult {
    assert_eq!(
        daily_counts(EmitStrategy::OnWindowUpdate)?.last(),
        Some(&("25-48".to_owned(), 1))
    );
    Ok(())
}
