//! Parses the timestamps in files: ISO 8601 text, epoch numbers in any unit, or text in a format that the user sets.
use std::{cell::Cell, fmt};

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
/// Text may also be `2025/03/04 10:30`, `04.03.2025` with the day first, or have an English month, as in
/// `Mar 4, 2025 10:30 AM`. Times without an offset are in UTC, and all are rounded down to milliseconds. An INT96 time
/// that overflowed in Spark gets Spark's value, not pyarrow's.
///
/// A file may have dates such as `03/04/2025` if one of its times, such as `13/04/2025`, shows whether the day or the
/// month comes first. In a pipe, that time must come before them. A file with both orders is an error. This form is not
/// read in a struct with `#[serde(flatten)]`.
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
    /// Whether the day is before the month in `03/04/2025`, once a date has shown that. Each file has its own parser.
    pub(crate) is_day_first: Cell<Option<bool>>,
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
        if let Some(ms) = parse_calendar_time(text) {
            return Ok(ms);
        }
        let (date, rest) = text.split_once([' ', 'T', ',']).unwrap_or((text, ""));
        let readings = match date_parts(date, &['/', '-', '.']) {
            Some([first, _, last]) if first.len() <= 2 && last.len() <= 2 => return Err(ambiguous_date()),
            Some([first, second, year]) if year.len() == 4 && !date.contains('.') => {
                [[year, second, first], [year, first, second]].map(|date| parse_date_and_time(date, rest))
            }
            _ => [None, None],
        };
        self.choose(readings)
    }

    /// Chooses between the readings of a date with the day first and with the month first.
    fn choose(&self, readings: [Option<i64>; 2]) -> Result<i64, Problem> {
        let (ms, is_day_first) = match (readings, self.is_day_first.get()) {
            ([Some(ms), Some(other)], _) if ms == other => return Ok(ms),
            ([Some(_), Some(_)], None) => return Err(ambiguous_date().caused_by_date_order()),
            ([Some(ms), _], None | Some(true)) => (ms, true),
            ([_, Some(ms)], None | Some(false)) => (ms, false),
            ([None, None], _) => {
                return Err(Problem::row(
                    "expected an ISO 8601 time or an epoch number (other forms need `time_format`)",
                ));
            }
            _ => {
                return Err(Problem::setting(
                    "some dates of the file have the day first, and others the month",
                    "correct the dates, or set the time format (`time_format`) to make the others bad rows",
                ));
            }
        };
        self.is_day_first.set(Some(is_day_first));
        Ok(ms)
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

fn ambiguous_date() -> Problem {
    Problem::setting(
        "the date is ambiguous, because the day or the month may come first, or a year of two digits",
        "set the time format (`time_format`), such as \"%d/%m/%Y %H:%M:%S\", \"%m/%d/%Y %H:%M\" or \"%d.%m.%y\"",
    )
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
        let (date, rest) = text.split_once([' ', 'T', ',']).unwrap_or((text, ""));
        match (date_parts(date, &['/', '-']), date_parts(date, &['.'])) {
            (Some(date), _) | (_, Some(date)) if date[0].len() == 4 => parse_date_and_time(date, rest),
            (_, Some([day, month, year])) if year.len() == 4 => parse_date_and_time([year, month, day], rest),
            _ => parse_with_month_name(text),
        }
    })
}

/// Parses `4 March 2025`, `Mar 4, 2025`, `04/Mar/2025` and `2025-Mar-04`, each with an optional weekday and time.
fn parse_with_month_name(text: &str) -> Option<i64> {
    const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
    const MONTHS: &str = "january february march april may june july august september october november december";
    let number = |names: &str, word: &str| {
        let word = Some(word.to_ascii_lowercase()).filter(|word| word.len() >= 3)?;
        Some((names.split(' ').position(|name| name.starts_with(&word))? + 1).to_string())
    };
    let (weekday, rest) = split_word(text);
    let (first, rest) = split_word(number(WEEKDAYS, weekday).map_or(text, |_| rest));
    let (second, rest) = split_word(rest);
    let (third, rest) = split_word(rest);
    let (year, month, day) = match number(MONTHS, first) {
        Some(month) => (third, month, second),
        None if first.len() == 4 => (first, number(MONTHS, second)?, third),
        None => (third, number(MONTHS, second)?, first),
    };
    let time = rest.trim_start_matches([',', ' ', ':', 'T']).trim_start_matches("at ");
    parse_date_and_time([year, &month, day], time).filter(|_| year.len() == 4)
}

/// Splits off the first run of digits or of letters, and drops the punctuation before it and the ending of `4th`.
fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches([' ', ',', '/', '-', '.']);
    let is_number = text.starts_with(|c: char| c.is_ascii_digit());
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() || c.is_ascii_digit() != is_number);
    let (word, rest) = text.split_at(end.unwrap_or(text.len()));
    let is_ordinal = |suffix: &str| {
        is_number
            && ["st", "nd", "rd", "th"]
                .iter()
                .any(|end| suffix.eq_ignore_ascii_case(end))
    };
    match rest.split_at_checked(2) {
        Some((suffix, rest)) if is_ordinal(suffix) => (word, rest.strip_prefix(" of ").unwrap_or(rest)),
        _ => (word, rest),
    }
}

/// Parses a date and the text after it: nothing, or a time of day with an optional `AM` or `PM` and offset.
fn parse_date_and_time([year, month, day]: [&str; 3], rest: &str) -> Option<i64> {
    let rest = rest.trim().trim_end_matches("UTC").trim_end_matches("GMT");
    let time = rest.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
    let halves = [("AM", 0), ("am", 0), ("PM", 12), ("pm", 12)];
    // The name of a time zone in brackets may have those letters too.
    let half = (halves.iter().filter(|_| !time.contains('[')))
        .find_map(|(name, start)| Some((time.split_once(name)?, *start)));
    let time = match (half, time.find(':')) {
        (Some(((clock, offset), start)), _) => {
            let (hour, minutes) = clock.trim().split_once(':')?;
            let hour = hour.parse::<u8>().ok().filter(|hour| (1..=12).contains(hour))?;
            format!("{:02}:{minutes}{offset}", hour % 12 + start)
        }
        (None, None) if time.is_empty() => "00:00".to_owned(),
        (None, Some(1)) => format!("0{time}"),
        (None, _) => time.clone(),
    };
    parse_iso_8601(format!("{year}-{month:0>2}-{day:0>2}T{time}").trim_end())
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
