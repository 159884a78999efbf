//! Shorthand constructors for durations.
use std::time::Duration;

pub(crate) const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Creates a duration of `n` milliseconds.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let windows = TimeWindows::of(millis(250)).grace(seconds(0));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// input.at_ms(999).pipe("a", 1)?;
/// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
/// assert_eq!(counts.all()?[0].0.window, Window { start: 750, end: 1_000 });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}
/// Creates a duration of `n` seconds.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let windows = TimeWindows::of(seconds(5)).grace(seconds(0));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// input.at_ms(12_000).pipe("a", 1)?;
/// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
/// assert_eq!(counts.all()?[0].0.window, Window { start: 10_000, end: 15_000 });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}
/// Creates a duration of `n` minutes.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let windows = TimeWindows::of(minutes(1)).grace(seconds(0));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// input.at_ms(90_000).pipe("a", 1)?;
/// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
/// assert_eq!(counts.all()?[0].0.window, Window { start: 60_000, end: 120_000 });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub const fn minutes(n: u64) -> Duration {
    Duration::from_secs(n.saturating_mul(60))
}
/// Creates a duration of `n` hours.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let windows = TimeWindows::of(hours(1)).grace(seconds(0));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// input.at_ms(3_600_001).pipe("a", 1)?;
/// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
/// assert_eq!(counts.all()?[0].0.window, Window { start: 3_600_000, end: 7_200_000 });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub const fn hours(n: u64) -> Duration {
    Duration::from_secs(n.saturating_mul(3_600))
}
/// Creates a duration of `n` 24-hour days. Daily windows start at midnight UTC.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let windows = TimeWindows::of(days(1)).grace(seconds(0));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// input.at_ms(86_400_001).pipe("a", 1)?;
/// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
/// assert_eq!(counts.all()?[0].0.window, Window { start: 86_400_000, end: 172_800_000 });
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub const fn days(n: u64) -> Duration {
    Duration::from_secs(n.saturating_mul(86_400))
}

/// Converts to whole milliseconds, saturating at `i64::MAX`.
pub(crate) fn whole_millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_truncate_and_saturate() {
        assert_eq!(whole_millis(Duration::from_micros(1_999)), 1);
        assert_eq!(whole_millis(Duration::MAX), i64::MAX);
        assert_eq!(whole_millis(days(1)), 24 * 3_600_000);
    }
}
