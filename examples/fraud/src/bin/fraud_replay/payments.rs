//! Reads the chosen columns of a file as payments. Skips and counts the rows that lack a card, a time or an amount.
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use millstream::{
    Error, ErrorKind,
    replay::{Input, InputError, Row, RowOrder},
};
use millstream_examples_common::BoxError;
use millstream_files::{FileInput, Timestamp};
use serde::{
    Deserialize,
    de::value::{self, StrDeserializer},
};

use crate::{
    arguments::Arguments,
    columns::{ChosenColumns, find_date},
    rules::Payment,
};

/// The names have a prefix, because a field would otherwise read a column of its name that was not chosen.
#[derive(Deserialize)]
struct Fields {
    chosen_amount: Option<f64>,
    chosen_label: Option<bool>,
    chosen_user: Option<String>,
    chosen_year: Option<u16>,
    chosen_month: Option<u8>,
    chosen_day: Option<u8>,
    chosen_time: Option<String>,
}

/// A field is read only once `column` has chosen its column.
fn fields(arguments: &Arguments) -> FileInput<Fields> {
    let names = ["amount", "label", "user", "year", "month", "day", "time"].map(|name| format!("chosen_{name}"));
    names.into_iter().fold(arguments.input(), FileInput::optional_column)
}

/// What the start of the file reveals.
pub(crate) struct Layout {
    pub(crate) names: Vec<String>,
    pub(crate) chosen: ChosenColumns,
    /// The text of the first time, after its date if that has a column. It is data, so no error may quote it.
    pub(crate) first_time: String,
}

impl Layout {
    pub(crate) fn detect(arguments: &Arguments) -> Result<Self, BoxError> {
        let names = arguments.input::<Payment>().columns()?;
        let mut chosen = arguments.columns.choose(&names)?;
        let mut first_time = first_text(arguments, &chosen.time).unwrap_or_default();
        // The name does not tell: `time` beside `date` may also be a whole timestamp.
        let is_whole = || fields(arguments).time_column(&chosen.time).next_row().is_ok();
        if chosen.date.is_empty() && is_time_of_day(&first_time) && !is_whole() {
            chosen.date = find_date(&names);
            if chosen.date.is_empty() {
                return Err(format!(
                    "the column {:?} has only a time of day; add `--date COLUMN`",
                    chosen.time
                )
                .into());
            }
        }
        if let [date] = &chosen.date[..] {
            first_time = format!("{} {first_time}", first_text(arguments, date).unwrap_or_default());
        }
        Ok(Self {
            names,
            chosen,
            first_time,
        })
    }
}

/// Errors are left to the replay, which meets them again.
fn first_text(arguments: &Arguments, column: &str) -> Option<String> {
    let mut input = fields(arguments).column("chosen_time", column).time(|_| Timestamp(0));
    let text = std::iter::from_fn(|| input.next_row().ok()?).find_map(|row| row.value?.chosen_time)?;
    Some(text.trim().to_owned())
}

fn is_time_of_day(text: &str) -> bool {
    let text = text.trim_end_matches(char::is_alphabetic).trim_end();
    matches!(text.find(':'), Some(1 | 2)) && text.matches([':', '.', '-']).count() < 4 && !text.contains([' ', '/'])
}

pub(crate) struct Payments {
    file: FileInput<Fields>,
    has_user: bool,
    has_date_parts: bool,
    has_payments: bool,
    pub(crate) skipped: Arc<AtomicU64>,
}

impl Payments {
    pub(crate) fn open(arguments: &Arguments, chosen: &ChosenColumns) -> Result<Self, &'static str> {
        let mut file = fields(arguments)
            .key_column(&chosen.card)
            .column("chosen_amount", &chosen.amount);
        file = chosen
            .label
            .iter()
            .fold(file, |file, label| file.column("chosen_label", label));
        file = chosen
            .user
            .iter()
            .fold(file, |file, user| file.column("chosen_user", user));
        file = match &chosen.date[..] {
            [] => file.time_column(&chosen.time),
            [date] => file.date_and_time_columns(date, &chosen.time),
            [_, _, _] if arguments.flags.time_format.is_some() => {
                return Err("a date in three columns has no format; remove `--time-format`");
            }
            [year, month, day] => file
                .column("chosen_year", year)
                .column("chosen_month", month)
                .column("chosen_day", day)
                .column("chosen_time", &chosen.time)
                .time(|_| Timestamp(0)),
            _ => return Err("give `--date` once, or three times for the year, the month and the day"),
        };
        Ok(Self {
            file,
            has_user: chosen.user.is_some(),
            has_date_parts: chosen.date.len() == 3,
            has_payments: false,
            skipped: Arc::default(),
        })
    }

    /// Returns `None` if a part of the payment is blank.
    fn payment(&self, row: Row<String, Fields>) -> Option<Result<Row<String, Payment>, InputError>> {
        let is_filled = |text: &String| !text.trim().is_empty();
        let (mut card, fields, mut timestamp) = (row.key.filter(is_filled)?, row.value?, row.timestamp);
        // NumPy marks a missing number with NaN.
        let amount = fields.chosen_amount.filter(|amount| !amount.is_nan())?;
        if amount.is_infinite() {
            return Some(Err(self.bad_row("the amount is infinite")));
        }
        if self.has_user {
            card = format!("{}/{card}", fields.chosen_user.filter(is_filled)?);
        }
        if self.has_date_parts {
            let (year, month, day) = (fields.chosen_year?, fields.chosen_month?, fields.chosen_day?);
            let text = format!("{year}-{month}-{day} {}", fields.chosen_time.filter(is_filled)?);
            match Timestamp::deserialize(StrDeserializer::<value::Error>::new(&text)) {
                Ok(time) if text.contains(':') => timestamp = time.0,
                _ => {
                    return Some(Err(
                        self.bad_row("expected a date and a time such as 2025, 3, 4 and 10:30")
                    ));
                }
            }
        }
        let label = fields.chosen_label;
        Some(Ok(Row::new(Some(card), Some(Payment { amount, label }), timestamp)))
    }

    fn bad_row(&self, cause: &str) -> InputError {
        let error = Error::new(ErrorKind::Processing, format!("{}: {cause}", self.position()));
        InputError::BadRow(error.advised("correct the row"))
    }
}

impl Input for Payments {
    type Key = String;
    type Value = Payment;

    fn next_row(&mut self) -> Result<Option<Row<String, Payment>>, InputError> {
        loop {
            let payment = match self.file.next_row() {
                Ok(Some(row)) => self.payment(row),
                Ok(None) if !self.has_payments && self.skipped.load(Relaxed) > 0 => {
                    let message = format!("{}: every row has a blank card, time or amount", self.position());
                    let advice = "choose other columns with `--card`, `--time` or `--amount`";
                    return Err(InputError::Fatal(
                        Error::new(ErrorKind::Configuration, message).advised(advice),
                    ));
                }
                Ok(None) => return Ok(None),
                // All fields are optional, so only the date or the time can cause this.
                Err(InputError::BadRow(error)) if error.message().ends_with("the value is empty") => None,
                Err(error) => return Err(error),
            };
            if payment.is_some() {
                self.has_payments = true;
                return payment.transpose();
            }
            self.skipped.fetch_add(1, Relaxed);
        }
    }

    fn position(&self) -> String {
        self.file.position()
    }

    fn progress(&self) -> Option<f64> {
        self.file.progress()
    }

    fn order(&self) -> RowOrder {
        self.file.order()
    }

    fn rewind(&mut self) -> bool {
        self.skipped.store(0, Relaxed);
        self.file.rewind()
    }
}
