//! Reads the key column, and detects identifiers that another tool has saved as floating-point numbers.
use std::sync::Once;

use serde::de::DeserializeOwned;

use super::{
    cell::{Cell, MAX_EXACT_INTEGER},
    deserializer::CellDeserializer,
    number::is_digits,
};
use crate::problem::Problem;

pub(super) struct KeyColumn<K> {
    name: String,
    deserialize: fn(CellDeserializer<'_>) -> Result<K, Problem>,
    warning: Once,
}

impl<K> KeyColumn<K> {
    pub(super) fn new(name: String) -> Self
    where
        K: DeserializeOwned,
    {
        Self {
            name,
            deserialize: |cell| K::deserialize(cell),
            warning: Once::new(),
        }
    }

    pub(super) fn read(&self, cell: CellDeserializer<'_>) -> Result<Option<K>, Problem> {
        if cell.0.is_null() {
            return Ok(None);
        }
        // An integer key has its own check, and a floating-point key may have any of these forms.
        let is_text_key = || (self.deserialize)(CellDeserializer(Cell::Text("x".into()), cell.1)).is_ok();
        if is_rounded(&cell.0) && is_text_key() {
            return Err(Problem::setting(
                "the key was saved as a floating-point number, which may have lost digits",
                "export the column from its source again, as text",
            ));
        }
        let whole = cell.0.as_str().and_then(|text| text.strip_suffix(".0"));
        if whole.is_some_and(|whole| is_digits(whole.trim_start_matches('-'))) {
            self.warning.call_once(|| {
                if is_text_key() {
                    tracing::warn!(
                        column = self.name,
                        "a key ends in `.0`, so it differs from the same integer in other inputs; export the column \
                         as integers or text, or use an `i64` key in a program"
                    );
                }
            });
        }
        match (self.deserialize)(cell) {
            Err(problem) if problem.is_na_in(None) => Ok(None),
            key => key.map(Some),
        }
    }
}

/// Recognizes `4.11111E+15`. Without a decimal mark or a sign, as in `1e45`, the text may be a hexadecimal code.
fn is_rounded(cell: &Cell<'_>) -> bool {
    if let Cell::Float(value) = cell {
        return value.abs() > MAX_EXACT_INTEGER;
    }
    let Some((mantissa, exponent)) = cell.as_str().and_then(|text| text.trim().split_once(['e', 'E'])) else {
        return false;
    };
    let is_number = match mantissa.trim_start_matches('-').as_bytes() {
        [b'1'..=b'9'] => exponent.starts_with('+'),
        [b'1'..=b'9', b'.' | b',', fraction @ ..] => fraction.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    is_number && exponent.parse::<u8>().is_ok()
}
