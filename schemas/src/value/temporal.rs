//! Converts dates and times between integers and ISO 8601 text, over the whole range of the integers.
//!
//! The `jiff` crate supports years only up to 9999. The calendar repeats every 400 years, so a value is shifted into
//! `jiff`'s range by a multiple of 400 years, and the year is corrected afterwards.
use jiff::{Timestamp, civil, tz::Offset};

use super::{Mismatch, Result};

/// Units, in nanoseconds.
pub(crate) const NANOS: i64 = 1;
pub(crate) const MICROS: i64 = 1_000;
pub(crate) const MILLIS: i64 = 1_000_000;
const DAY: i128 = 86_400_000_000_000;
/// The length of 400 years.
const CYCLE: i128 = 146_097 * DAY;
/// PostgreSQL allows this time of day, although `jiff` does not.
const END_OF_DAY: &str = "24:00:00";

/// What an integer represents: a date in days, a time of day, or a timestamp. The `i64` is the unit in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Temporal {
    Date,
    Time(i64),
    Timestamp(i64),
}

impl Temporal {
    fn unit(self) -> i128 {
        match self {
            Self::Date => DAY,
            Self::Time(unit) | Self::Timestamp(unit) => unit.into(),
        }
    }

    pub(crate) fn format(self, count: i64) -> Result<String> {
        let nanos = i128::from(count) * self.unit();
        let shifted = Timestamp::from_nanosecond(nanos.rem_euclid(CYCLE)).map_err(|_| self.invalid_text_error())?;
        let civil = Offset::UTC.to_datetime(shifted);
        let year = match i128::from(civil.year()) + nanos.div_euclid(CYCLE) * 400 {
            year @ 0..=9999 => format!("{year:04}"),
            year => format!("{year:+07}"),
        };
        let date = format!("{year}-{:02}-{:02}", civil.month(), civil.day());
        match self {
            Self::Date => Ok(date),
            Self::Timestamp(_) => Ok(format!("{date}T{}Z", civil.time())),
            Self::Time(_) if nanos == DAY => Ok(END_OF_DAY.to_owned()),
            Self::Time(_) if (0..DAY).contains(&nanos) => Ok(civil.time().to_string()),
            Self::Time(_) => Err(Mismatch::new("the time is not within a day; read it as an integer")),
        }
    }

    pub(crate) fn parse(self, text: &str) -> Result<i64> {
        let nanos = self.nanos(text)?;
        if nanos % self.unit() != 0 {
            return Err(Mismatch::new(
                "the time is more precise than its type; round it or use a finer type",
            ));
        }
        i64::try_from(nanos / self.unit()).map_err(|_| Mismatch::new("the time is out of range for its type"))
    }

    /// Parses text into nanoseconds since the epoch, or since midnight for a time. Text without an offset is in UTC.
    pub(crate) fn nanos(self, text: &str) -> Result<i128> {
        let nanos = match self {
            Self::Time(_) if text == END_OF_DAY => Some(DAY),
            Self::Time(_) => since_epoch(&format!("1970-01-01T{text}")).map(|nanos| nanos.rem_euclid(DAY)),
            _ => since_epoch(text),
        };
        nanos.ok_or_else(|| self.invalid_text_error())
    }

    fn invalid_text_error(self) -> Mismatch {
        Mismatch::new(match self {
            Self::Date => "not an ISO 8601 date",
            Self::Time(_) => "not an ISO 8601 time",
            Self::Timestamp(_) => "not an ISO 8601 timestamp",
        })
    }
}

fn since_epoch(text: &str) -> Option<i128> {
    let (year, rest) = text.split_at(text.get(4..)?.find('-')? + 4);
    let year = i128::from(year.parse::<i32>().ok()?) - 2000;
    let text = format!("{}{rest}", 2000 + year.rem_euclid(400));
    let in_utc = || Offset::UTC.to_timestamp(text.parse::<civil::DateTime>().ok()?).ok();
    let shifted = text.parse::<Timestamp>().ok().or_else(in_utc)?;
    Some(shifted.as_nanosecond() + year.div_euclid(400) * CYCLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_over_the_whole_range_and_agrees_with_jiff() {
        for count in (0..64).flat_map(|shift| [i64::MAX >> shift, i64::MIN >> shift]) {
            for unit in [NANOS, MICROS, MILLIS] {
                let text = Temporal::Timestamp(unit).format(count).unwrap();
                assert_eq!(Temporal::Timestamp(unit).parse(&text).unwrap(), count, "{text}");
            }
            if let Ok(time) = Timestamp::from_millisecond(count) {
                assert_eq!(Temporal::Timestamp(MILLIS).format(count).unwrap(), time.to_string());
            }
            let text = Temporal::Date.format(count >> 32).unwrap();
            assert_eq!(Temporal::Date.parse(&text).unwrap(), count >> 32, "{text}");
        }
        assert!(Temporal::Time(NANOS).format(-1).is_err());
    }
}
