//! A `Cell` is one value of a CSV, JSON or Parquet row. Its methods convert it to the type of the field that reads it.
use std::borrow::Cow;

use super::{
    notation::Notation,
    number::{self, DecimalMark},
};
use crate::{NULL_WORDS, Timestamp, problem::Problem, time::TimeParser};

/// An `f64` represents every integer up to this magnitude exactly.
pub(super) const MAX_EXACT_INTEGER: f64 = (1_u64 << 53) as f64;

#[derive(Debug)]
#[cfg_attr(
    not(feature = "parquet"),
    expect(dead_code, reason = "only Parquet has typed numbers and times")
)]
pub(super) enum Cell<'a> {
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    /// A JSON number or a Parquet decimal. It is kept as text, so that no digit is lost.
    Number(Cow<'a, str>),
    /// Milliseconds since the epoch.
    Time(i64),
    /// Milliseconds since midnight.
    TimeOfDay(i64),
    Text(Cow<'a, str>),
    /// A CSV field, whose type is unknown. The `Notation` of its column is used if it is read as a number.
    Untyped(&'a str, Notation),
    /// A CSV field such as `"NULL"`. It is text, or null where text is impossible, because some tools quote every field.
    QuotedNull(&'a str),
    /// A value of a Parquet text column. The `Notation` of its column is used if it is read as a number.
    TextWithMark(&'a str, Notation),
    Bytes(&'a [u8]),
    /// The 16 bytes of a Parquet UUID. It is text, unless the field asks for bytes.
    Uuid(&'a [u8]),
    List(Vec<Cell<'a>>),
    Map(Vec<(Cell<'a>, Cell<'a>)>),
}

impl<'a> Cell<'a> {
    pub(super) fn is_null(&self) -> bool {
        match self {
            Self::Untyped(text, _) => text.is_empty() || NULL_WORDS.contains(text),
            _ => matches!(self, Self::Null),
        }
    }

    /// `NA` is null only where it cannot be a value. As text, it may mean Namibia.
    pub(super) fn is_na(&self) -> bool {
        self.is_quoted_null() || matches!(self, Self::Untyped("NA" | "N/A" | "n/a" | "#N/A" | "<NA>", _))
    }

    pub(super) fn is_quoted_null(&self) -> bool {
        matches!(self, Self::QuotedNull(_))
    }

    pub(super) fn unexpected(&self, expected: &str) -> Problem {
        let problem = match self.is_null() || self.is_quoted_null() {
            true => Problem::row(format!("expected {expected}, but the value is empty")),
            false => Problem::row(format!("expected {expected}")),
        };
        problem.caused_by_na(self.is_na())
    }

    /// Returns the text of a cell that is stored as text.
    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Number(text) | Self::Text(text) => Some(text),
            Self::Untyped(text, _) | Self::TextWithMark(text, _) | Self::QuotedNull(text) => Some(text),
            Self::Bytes(bytes) => str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    #[inline]
    pub(super) fn to_text(&self) -> Option<Cow<'_, str>> {
        match self {
            // This is the common case, because every field name of every row is passed to serde as a `Text` cell.
            Self::Text(text) => Some(Cow::Borrowed(text)),
            _ => self.format_as_text(),
        }
    }

    fn format_as_text(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Owned(match self {
            Self::Bool(value) => value.to_string(),
            Self::Int(value) => value.to_string(),
            Self::Float(value) => value.to_string(),
            Self::TimeOfDay(ms) => ms.to_string(),
            Self::Time(ms) => Timestamp(*ms).to_string(),
            Self::Uuid(bytes) => {
                let mut text = format!("{:032x}", u128::from_be_bytes((*bytes).try_into().ok()?));
                for index in [20, 16, 12, 8] {
                    text.insert(index, '-');
                }
                text
            }
            _ => return self.as_str().map(Cow::Borrowed),
        }))
    }

    fn normalized_number(&self) -> Result<Option<Cow<'_, str>>, Problem> {
        match self {
            Self::Number(text) => Ok(Some(Cow::Borrowed(text))),
            Self::Untyped(text, notation) | Self::TextWithMark(text, notation) => notation.normalize(text),
            _ => self.as_str().map_or(Ok(None), |text| {
                Notation::from(DecimalMark::LikelyPoint).normalize(text)
            }),
        }
    }

    pub(super) fn to_bool(&self) -> Result<bool, Problem> {
        let text = match self {
            Self::Bool(value) => return Ok(*value),
            _ => self.to_text().unwrap_or_default(),
        };
        let is_any = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text.trim()));
        match is_any(["1", "true", "t", "yes", "y", "1.0"]) {
            false if !is_any(["0", "false", "f", "no", "n", "0.0"]) => Err(self.unexpected("true, false, 1 or 0")),
            value => Ok(value),
        }
    }

    pub(super) fn to_integer(&self) -> Result<i128, Problem> {
        let integer = match self {
            Self::Int(value) => Some(*value),
            Self::Bool(value) => Some(i128::from(*value)),
            Self::Time(ms) | Self::TimeOfDay(ms) => Some(i128::from(*ms)),
            Self::Float(value) => (value.fract() == 0.0 && value.abs() <= MAX_EXACT_INTEGER).then_some(*value as i128),
            _ => self.normalized_number()?.and_then(|plain| number::integer(&plain)),
        };
        integer.ok_or_else(|| match self.to_float() {
            Ok(float) if float.is_finite() && float.fract() == 0.0 && float.abs() > 1e11 => Problem::row(
                "expected an integer, but it was saved as a floating-point number, which may have lost digits",
            ),
            _ => self.unexpected("an integer"),
        })
    }

    /// Like `to_integer`, but also parses text such as `2025-03-04` to epoch milliseconds. Used for 64-bit fields.
    pub(super) fn to_integer_or_time(&self, times: &TimeParser) -> Result<i128, Problem> {
        self.to_integer().or_else(|problem| {
            let has_date = |text: &&str| text.trim().split(['-', '/', '.', ':']).count() > 2;
            match self.as_str().filter(has_date) {
                Some(text) => times.parse_text(text).map(i128::from),
                None => Err(problem),
            }
        })
    }

    pub(super) fn to_float(&self) -> Result<f64, Problem> {
        let float = match self {
            Self::Float(value) => Some(*value),
            Self::TimeOfDay(ms) => Some(*ms as f64),
            Self::Int(value) => Some(*value as f64),
            _ => self.normalized_number()?.and_then(|plain| plain.parse().ok()),
        };
        float.ok_or_else(|| self.unexpected("a number"))
    }

    pub(super) fn to_time(&self, times: &TimeParser) -> Result<i64, Problem> {
        match self {
            Self::Time(ms) => Ok(*ms),
            Self::Int(number) => times.parse_number(*number),
            _ => match self.to_text().filter(|_| !self.is_null() && !self.is_na()) {
                Some(text) => times.parse_text(&text),
                None => Err(self.unexpected("a time")),
            },
        }
    }

    /// Returns the text of a date that is to be joined with a time of day.
    pub(super) fn to_date_text(&self) -> Result<String, Problem> {
        let text = self
            .to_text()
            .filter(|_| !self.is_null() && !self.is_quoted_null())
            .ok_or_else(|| self.unexpected("a date"))?;
        // Tools without a type for dates store them as midnight.
        Ok(text
            .trim()
            .trim_end_matches("T00:00:00.000Z")
            .trim_end_matches(" 00:00:00")
            .to_owned())
    }

    pub(super) fn to_time_of_day_text(&self, times: &TimeParser) -> Result<String, Problem> {
        if let Self::TimeOfDay(ms) = self {
            let text = format!(
                "{:02}:{:02}:{:02}.{:03}",
                ms / 3_600_000,
                ms / 60_000 % 60,
                ms / 1_000 % 60,
                ms % 1_000
            );
            return Ok(text.trim_end_matches(".000").to_owned());
        }
        // Without a format, `1030` may be 10:30 or a number of seconds.
        match self
            .to_text()
            .filter(|text| !self.is_null() && (text.contains(':') || times.format.is_some()))
        {
            Some(text) => Ok(text.trim().to_owned()),
            None => Err(self.unexpected("a time of day such as 10:30 (other forms need `time_format`)")),
        }
    }

    /// Guesses whether a textual cell is a null, a boolean or a number. Used if the field accepts any type.
    pub(super) fn infer_type(self) -> Result<Cell<'a>, Problem> {
        let plain = match &self {
            Self::Untyped(..) if self.is_null() => return Ok(Self::Null),
            Self::Untyped("true" | "True" | "TRUE", _) => return Ok(Self::Bool(true)),
            Self::Untyped("false" | "False" | "FALSE", _) => return Ok(Self::Bool(false)),
            Self::Untyped(text, _) if number::looks_numeric(text) => self.normalized_number()?,
            Self::Number(_) => self.normalized_number()?,
            _ => None,
        };
        let number = plain.and_then(|plain| {
            let integer = plain.parse::<i64>().map(i128::from);
            match integer.or_else(|_| plain.parse::<u64>().map(i128::from)) {
                Ok(integer) => Some(Self::Int(integer)),
                // An integer of more than 64 bits stays text, because it would lose digits.
                Err(_) if !plain.contains(['.', 'e', 'E']) => None,
                Err(_) => plain.parse().ok().filter(|x: &f64| x.is_finite()).map(Self::Float),
            }
        });
        Ok(number.unwrap_or(self))
    }
}
