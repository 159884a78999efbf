//! The internal error type. Its messages never quote a value from a file, so that they are safe to log.
use std::{fmt, io};

use millstream::{Error, ErrorKind, replay::InputError};
use serde::{de, ser};

pub(crate) const EXPORT_AGAIN: &str = "export or copy the file again";
const BAD_ROW_ADVICE: &str =
    "correct the row or the field's type, or install a deserialization handler that skips the row";

/// An error without a location. `into_error` and `into_input_error` add the file and the line. The details are boxed
/// to keep the type small, because reading each cell returns a `Result` with this error type.
#[derive(Debug)]
pub(crate) struct Problem(Box<Details>);

#[derive(Debug)]
struct Details {
    /// `Processing` if only one row is affected, so that a handler may skip the row. All other kinds are fatal.
    kind: ErrorKind,
    cause: String,
    advice: &'static str,
    column: Option<String>,
    /// The name of the missing field or column, if that is the cause of the error.
    missing: Option<String>,
    /// Whether the field's type rejected `NA`, so that null is worth trying.
    is_na: bool,
    /// Whether a date has two readings, so that a later date of the file may decide between them.
    needs_date_order: bool,
}

impl Problem {
    fn new(kind: ErrorKind, cause: String, advice: &'static str) -> Self {
        Self(Box::new(Details {
            kind,
            cause,
            advice,
            column: None,
            missing: None,
            is_na: false,
            needs_date_order: false,
        }))
    }

    /// Creates the error for one unreadable row.
    pub(crate) fn row(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Processing, cause.into(), BAD_ROW_ADVICE)
    }

    /// Creates an error that the user must fix by changing an option. The error is fatal. Most rows would fail in the
    /// same way, so a handler that skips bad rows would skip most of the file.
    pub(crate) fn setting(cause: impl Into<String>, advice: &'static str) -> Self {
        Self::new(ErrorKind::Configuration, cause.into(), advice)
    }

    /// Creates an error after which the rest of the file cannot be read or written.
    pub(crate) fn file(cause: impl Into<String>, advice: &'static str) -> Self {
        Self::new(ErrorKind::Fatal, cause.into(), advice)
    }

    pub(crate) fn missing(name: &str) -> Self {
        let mut problem = Self::row(format!("the field `{name}` is missing"));
        problem.0.missing = Some(name.to_owned());
        problem
    }

    pub(crate) fn read_error(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::file("the file is truncated", EXPORT_AGAIN),
            io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => {
                Self::file(format!("the file is corrupt: {error}"), EXPORT_AGAIN)
            }
            _ => Self::file(format!("cannot read: {error}"), "check the path and its permissions"),
        }
    }

    pub(crate) fn write_error(error: impl fmt::Display) -> Self {
        Self::file(
            format!("cannot write: {error}"),
            "check that the directory exists, is writable and has free space",
        )
    }

    pub(crate) fn with_advice(mut self, advice: &'static str) -> Self {
        self.0.advice = advice;
        self
    }

    pub(crate) fn caused_by_na(mut self, is_na: bool) -> Self {
        self.0.is_na = is_na;
        self
    }

    pub(crate) fn caused_by_date_order(mut self) -> Self {
        self.0.needs_date_order = true;
        self
    }

    pub(crate) fn needs_date_order(&self) -> bool {
        self.0.needs_date_order
    }

    pub(crate) fn is_na_in(&self, column: Option<&str>) -> bool {
        self.0.is_na && self.0.column.as_deref() == column
    }

    /// Prepends a column name to the error's location. For example, `name` is `a`, and the column `b` becomes `a.b`.
    pub(crate) fn in_column(mut self, name: &str) -> Self {
        self.0.column = Some(match self.0.column.take() {
            Some(inner) => format!("{name}.{inner}"),
            None => name.to_owned(),
        });
        self
    }

    /// If the error is located in `field`, replaces that name with the file's name `column` and returns true.
    pub(crate) fn rename_column(&mut self, field: &str, column: &str) -> bool {
        let is_match = self.0.column.as_deref() == Some(field);
        if is_match {
            self.0.column = Some(column.to_owned());
        }
        is_match
    }

    /// Returns the name of the missing column, if that is the cause. Returns `None` for a missing nested field.
    pub(crate) fn missing_column(&self) -> Option<&str> {
        self.0.missing.as_deref().filter(|_| self.0.column.is_none())
    }

    pub(crate) fn is_row_error(&self) -> bool {
        self.0.kind == ErrorKind::Processing
    }

    pub(crate) fn into_error(self, location: impl fmt::Display) -> Error {
        let column = self.0.column.as_ref().map(|name| format!(", column `{name}`"));
        let message = format!("{location}{}: {}", column.unwrap_or_default(), self.0.cause);
        Error::new(self.0.kind, message).advised(self.0.advice)
    }

    pub(crate) fn into_input_error(self, location: impl fmt::Display) -> InputError {
        match self.is_row_error() {
            true => InputError::BadRow(self.into_error(location)),
            false => InputError::Fatal(self.into_error(location)),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.cause)
    }
}

impl std::error::Error for Problem {}

/// Replaces serde's default messages and all custom messages, because they usually quote the rejected value.
impl de::Error for Problem {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self::row("the field's type rejects the value")
    }

    fn invalid_type(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::row(format!("expected {expected}"))
    }

    fn invalid_value(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::row(format!("the value is not valid for {expected}"))
    }

    fn invalid_length(length: usize, expected: &dyn de::Expected) -> Self {
        Self::row(format!("expected {expected}, but found {length} elements"))
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::row(format!("expected one of {}", expected.join(", ")))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::missing(name)
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::row(format!("the field `{name}` occurs twice"))
    }
}

impl ser::Error for Problem {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::file(
            format!("cannot serialize: {message}"),
            "correct the `Serialize` implementation of the output type",
        )
    }
}
