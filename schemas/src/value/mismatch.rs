//! The error for a value that cannot be converted. Its message names the field, but never contains the field's value.
use std::fmt::{self, Display};

use serde::de::{self, Expected, Unexpected};

pub(crate) type Result<T> = std::result::Result<T, Mismatch>;

/// A value does not fit its schema or its Rust type. Boxed to keep results small.
#[derive(Clone, Debug)]
pub(crate) struct Mismatch(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    path: Vec<String>,
    message: String,
}

impl Mismatch {
    #[cold]
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self(Box::new(Details {
            path: Vec::new(),
            message: message.into(),
        }))
    }

    /// Prepends the enclosing field to the error's path. Never pass a map key, which is user data.
    #[cold]
    pub(crate) fn within(mut self, field: &str) -> Self {
        self.0.path.insert(0, field.to_owned());
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.path.is_empty() {
            write!(f, "field `{}`: ", self.0.path.join("."))?;
        }
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Mismatch {}

impl serde::ser::Error for Mismatch {
    fn custom<T: Display>(_: T) -> Self {
        Self::new("the Rust type failed to serialize the value")
    }
}

impl de::Error for Mismatch {
    fn custom<T: Display>(_: T) -> Self {
        Self::new("the Rust type rejects the value")
    }
    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Signed(_) | Unexpected::Unsigned(_) => "an integer",
            Unexpected::Float(_) => "a floating-point number",
            Unexpected::Str(_) | Unexpected::Char(_) => "a string",
            Unexpected::Bytes(_) => "bytes",
            Unexpected::Unit => "null",
            Unexpected::Seq => "an array",
            Unexpected::Map => "a record or map",
            _ => "another type",
        };
        Self::new(format!("found {found}, expected {expected}"))
    }
    fn invalid_value(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::new(format!("invalid value, expected {expected}"))
    }
    fn invalid_length(_: usize, expected: &dyn Expected) -> Self {
        Self::new(format!("invalid length, expected {expected}"))
    }
    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::new(format!("unknown variant, expected one of {expected:?}"))
    }
    fn unknown_field(_: &str, expected: &'static [&'static str]) -> Self {
        Self::new(format!("unknown field, expected one of {expected:?}"))
    }
    fn missing_field(field: &'static str) -> Self {
        Self::new(format!("missing field `{field}`"))
    }
    fn duplicate_field(field: &'static str) -> Self {
        Self::new(format!("duplicate field `{field}`"))
    }
}
