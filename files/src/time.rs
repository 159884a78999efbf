//! Parses the timestamps in files: ISO 8601 text, epoch numbers in any unit, or text in a format that the user sets.
use std::fmt;

use jiff::{
    civil::{DateTime, Time},
    fmt::{strtime, temporal::Pieces},
    tz::Offset,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::problem::Problem;

/// The newtype name by which this crate's readers and writers recognize a [`Timestamp`].
pub(crate) const TIMESTAMP_NEWTYPE: &str = "MillstreamTimestamp";
const BILLION: i128 = 1_000_000_000;
/// The years 1980 to 2286, in epoch seconds. The range spans less than a factor of 1,000, so a number falls in it in at
/// most one unit. Dates written as digits, such as 20250304 and 202503041030, fall outside it in every unit.
const PLAUSIBLE_SECONDS: std::ops::Range<i128> = 315_532_800..10_000_000_000;
/// Ambiguous numbers. For example, 2025030410 may be 2025-03-04 at 10:00, or epoch seconds in the year 2034.
const DATE_AND_HOUR: std::ops::Range<i128> = 2_000_000_000..2_030_000_000;

/// Milliseconds since the epoch, as a field of a row.
///
/// It is read from ISO 8601 text, epoch numbers of any unit, and Parquet timestamps and dates. It is written as a
/// Parquet timestamp, and as ISO 8601 text in CSV. In JSON and in topics it is a number of milliseconds.
///
/// Text may also be `2025/03/04 10:30`, or `04.03.2025` with the day first. Times without an offset are in UTC, and all
/// are rounded down to milliseconds. An INT96 time that overflowed in Spark gets Spark's value, not pyarrow's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl From<Timestamp> for i64 {
    fn from(time: Timestamp) -> Self {
        time.0
    }
}

/// Formats the time as ISO 8601 in UTC. If the year has more than four digits, formats the milliseconds instead.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(time) => write!(f, "{time:.3}"),
            Err(_) => write!(f, "{}", self.0),
        }
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(TIMESTAMP_NEWTYPE, &self.0)
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_newtype_struct(TIMESTAMP_NEWTYPE, TimestampVisitor)
    }
}

struct TimestampVisitor;

impl<'de> de::Visitor<'de> for TimestampVisitor {
    type Value = Timestamp;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("epoch milliseconds or an ISO 8601 time")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Timestamp, D::Error> {
        match inner.is_human_readable() {
            true => inner.deserialize_any(self),
            false => inner.deserialize_i64(self),
        }
    }

    fn visit_i64<E: de::Error>(self, ms: i64) -> Result<Timestamp, E> {
        Ok(Timestamp(ms))
    }

    fn visit_u64<E: de::Error>(self, ms: u64) -> Result<Timestamp, E> {
        let ms = i64::try_from(ms).map_err(|_| E::invalid_value(de::Unexpected::Other("number"), &self));
        ms.map(Timestamp)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Timestamp, E> {
        let ms = parse_calendar_time(text.trim()).ok_or_else(|| E::invalid_type(de::Unexpected::Other("text"), &self));
        ms.map(Timestamp)
    }
}

/// The unit of times that a file holds as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimeUnit {
    /// Seconds since the epoch.
    Seconds,
    /// Milliseconds since the epoch.
    Milliseconds,
    /// Microseconds since the epoch.
    Microseconds,
    /// Nanoseconds since the epoch.
    Nanoseconds,
    /// Hours since the epoch. This unit is never detected.
    Hours,
    /// Days since the epoch, not the day numbers of a spreadsheet. This unit is never detected.
    Days,
}

impl TimeUnit {
    fn nanoseconds(self) -> i128 {
        match self {
            Self::Days => 86_400 * BILLION,
            Self::Hours => 3_600 * BILLION,
            Self::Seconds => BILLION,
            Self::Milliseconds => 1_000_000,
            Self::Microseconds => 1_000,
            Self::Nanoseconds => 1,
        }
    }

    /// Returns the unit in which `number` is a time between 1980 and 2286, or `None` if there is no such unit.
    pub(crate) fn detect(number: i128) -> Option<Self> {
        let units = [Self::Seconds, Self::Milliseconds, Self::Microseconds, Self::Nanoseconds];
        let fits = |unit: &Self| PLAUSIBLE_SECONDS.contains(&(number / (BILLION / unit.nanoseconds())));
        units.into_iter().find(fits)
    }
}

/// Parses `d`, `h`, `s`, `ms`, `us` or `ns`, for command lines.
impl std::str::FromStr for TimeUnit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "d" => Ok(Self::Days),
            "h" => Ok(Self::Hours),
            "s" => Ok(Self::Seconds),
            "ms" => Ok(Self::Milliseconds),
            "us" => Ok(Self::Microseconds),
            "ns" => Ok(Self::Nanoseconds),
            _ => Err("the unit is d, h, s, ms, us or ns".to_owned()),
        }
    }
}

/// Converts the times of an input to milliseconds, rounding down.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeParser {
    pub(crate) format: Option<String>,
    pub(crate) unit: Option<TimeUnit>,
}

impl TimeParser {
    pub(crate) fn parse_number(&self, number: i128) -> Result<i64, Problem> {
        match self.format {
            Some(_) => self.parse_text(&number.to_string()),
            None => self.epoch_to_ms(number, 0),
        }
    }

    pub(crate) fn parse_text(&self, text: &str) -> Result<i64, Problem> {
        let text = text.trim();
        if let Some(format) = &self.format {
            // Other columns may be in ISO 8601, unless the format says that such text has the day before the month.
            let may_be_iso = || {
                text.as_bytes().get(4) == Some(&b'-')
                    && !["%Y-%d", "%Y-%-d", "%Y-%e"].iter().any(|start| format.contains(start))
            };
            return parse_with_format(format, text)
                .or_else(|| parse_iso_8601(text).filter(|_| may_be_iso()))
                .ok_or_else(|| {
                    Problem::row(format!("the time does not match `{format}`"))
                        .with_advice("correct the row or `time_format`; a year of two digits needs `%y`")
                });
        }
        if let Some((whole, billionths)) = split_decimal(text) {
            return self.epoch_to_ms(whole, billionths);
        }
        parse_calendar_time(text).ok_or_else(|| match has_ambiguous_date(text) {
            true => Problem::setting(
                "the date is ambiguous, because the day or the month may come first, or a year of two digits",
                "set the time format (`time_format`), such as \"%d/%m/%Y %H:%M:%S\", \"%m/%d/%Y %H:%M\" or \"%d.%m.%y\"",
            ),
            false => Problem::row("expected an ISO 8601 time or an epoch number (other forms need `time_format`)"),
        })
    }

    fn epoch_to_ms(&self, whole: i128, billionths: i128) -> Result<i64, Problem> {
        if whole == 0 && billionths == 0 {
            return Ok(0);
        }
        if self.unit.is_none()
            && DATE_AND_HOUR.contains(&whole)
            && parse_with_format("%Y%m%d%H", &whole.to_string()).is_some()
        {
            return Err(Problem::setting(
                "the time is ambiguous, because it may be epoch seconds, or a date and an hour",
                "set the time unit (`time_unit`), or the time format (`time_format`) \"%Y%m%d%H\"",
            ));
        }
        let unit = self.unit.or_else(|| TimeUnit::detect(whole)).ok_or_else(|| {
            Problem::setting(
                "the unit of the time is ambiguous, because no unit puts it between 1980 and 2286",
                "set the time unit (`time_unit`), or a time format (`time_format`) such as \"%Y%m%d\"; save a \
                 spreadsheet's day numbers as dates",
            )
        })?;
        let exact = whole.checked_mul(BILLION).and_then(|n| n.checked_add(billionths));
        let ms =
            exact.and_then(|n| i64::try_from(n.checked_mul(unit.nanoseconds())?.div_euclid(BILLION * 1_000_000)).ok());
        ms.ok_or_else(|| Problem::row("the time is out of range"))
    }
}

/// Splits a decimal number into its whole part and its billionths. For example, `-1.5` gives `(-1, -500_000_000)`.
fn split_decimal(text: &str) -> Option<(i128, i128)> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let has_signed_exponent = whole
        .split_once(['e', 'E'])
        .is_some_and(|(_, exponent)| exponent.starts_with(['+', '-']));
    if has_signed_exponent || fraction.contains(['e', 'E']) {
        let float: f64 = text.parse().ok()?;
        return split_decimal(&float.to_string());
    }
    let number = whole.parse().ok()?;
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(9);
    let billionths = digits.fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0'));
    Some((
        number,
        if whole.starts_with('-') {
            -billionths
        } else {
            billionths
        },
    ))
}

/// Parses ISO 8601, and other forms in which day and month cannot be confused, such as `2025/3/4` and `04.03.2025`.
fn parse_calendar_time(text: &str) -> Option<i64> {
    parse_iso_8601(text).or_else(|| {
        let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, ""));
        let (year, month, day) = match (date_parts(date, &['/', '-']), date_parts(date, &['.'])) {
            (Some([year, month, day]), _) | (_, Some([year, month, day])) if year.len() == 4 => (year, month, day),
            (_, Some([day, month, year])) if year.len() == 4 => (year, month, day),
            _ => return None,
        };
        let rest = rest.trim().trim_end_matches("UTC").trim_end_matches("GMT");
        let time = rest.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
        let time = match time.find(':') {
            None if time.is_empty() => "00:00".to_owned(),
            Some(1) => format!("0{time}"),
            _ => time,
        };
        parse_iso_8601(format!("{year}-{month:0>2}-{day:0>2}T{time}").trim_end())
    })
}

fn parse_iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match (pieces.to_numeric_offset(), pieces.time_zone_annotation()) {
        (None, Some(_)) => return None,
        (offset, _) => offset,
    };
    let time = pieces.time().unwrap_or(Time::midnight());
    Some(epoch_milliseconds(pieces.date().to_datetime(time), offset))
}

fn parse_with_format(format: &str, text: &str) -> Option<i64> {
    let parsed = strtime::parse(format, text).ok()?;
    if let Some(time) = parsed.timestamp() {
        return Some(time.as_millisecond());
    }
    // `%Y` accepts `25` as the year 25.
    if parsed
        .year()
        .is_some_and(|year| (0..100).contains(&year) && !text.contains(&format!("{year:04}")))
    {
        return None;
    }
    // A zone name without an offset cannot be resolved, because this crate has no time zone database.
    if parsed.iana_time_zone().is_some() && parsed.offset().is_none() {
        return None;
    }
    Some(epoch_milliseconds(parsed.to_datetime().ok()?, parsed.offset()))
}

/// Converts a time to epoch milliseconds. It avoids `jiff::Timestamp`, which cannot hold 9999-12-31, a common value for
/// "never".
fn epoch_milliseconds(time: DateTime, offset: Option<Offset>) -> i64 {
    let since_epoch = time.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
    let ms = since_epoch.as_nanos().div_euclid(1_000_000) as i64;
    ms - i64::from(offset.map_or(0, Offset::seconds)) * 1_000
}

fn date_parts<'a>(date: &'a str, separators: &[char]) -> Option<[&'a str; 3]> {
    let parts: [&str; 3] = date.splitn(4, separators).collect::<Vec<_>>().try_into().ok()?;
    let is_number = |part: &&str| (1..=4).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    parts.iter().all(is_number).then_some(parts)
}

fn has_ambiguous_date(text: &str) -> bool {
    let date = text.split([' ', 'T', ',']).next().unwrap_or_default();
    let is_short = |[first, _, last]: [&str; 3]| first.len() <= 2 && (last.len() <= 2 || !date.contains('.'));
    date_parts(date, &['/', '-', '.']).is_some_and(is_short)
}
