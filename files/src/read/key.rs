//! Reads the key column, and detects identifiers that another tool has changed, so that they match no other input.
use std::sync::Once;

use serde::de::DeserializeOwned;

use super::{
    cell::{Cell, MAX_EXACT_INTEGER},
    deserializer::CellDeserializer,
    number::is_digits,
};
use crate::problem::Problem;

type IsSuspect = fn(&str) -> bool;

/// Text keys that look like another key, but differ from it, with the warning for each. No other rows are needed:
/// of two keys that differ only in their Unicode form, at least one is not in NFC.
pub(crate) const SUSPECT_FORMS: [(IsSuspect, &str); 3] = [
    (
        |key| (key.strip_suffix(".0")).is_some_and(|whole| is_digits(whole.trim_start_matches('-'))),
        "a key ends in `.0`, so it differs from the same integer in other inputs; export the column as integers or \
         text, or use an `i64` key in a program",
    ),
    (
        |key| key.trim().len() < key.len(),
        "a key starts or ends with white space, so it differs from the same key without it; trim the column, or \
         compute the key with `key` in a program",
    ),
    (
        |key| !key.is_ascii() && !unicode_normalization::is_nfc(key),
        "a key is not in the Unicode form NFC, so it differs from a key that looks the same; convert the column to \
         the form that your other inputs have",
    ),
];

pub(super) struct KeyColumn<K> {
    name: String,
    deserialize: fn(CellDeserializer<'_>) -> Result<K, Problem>,
    /// One warning for each of `SUSPECT_FORMS`.
    warnings: [Once; SUSPECT_FORMS.len()],
}

impl<K> KeyColumn<K> {
    pub(super) fn new(name: String) -> Self
    where
        K: DeserializeOwned,
    {
        Self {
            name,
            deserialize: |cell| K::deserialize(cell),
            warnings: [const { Once::new() }; SUSPECT_FORMS.len()],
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
        for ((is_suspect, text), warning) in SUSPECT_FORMS.iter().zip(&self.warnings) {
            if !warning.is_completed() && cell.0.as_str().is_some_and(is_suspect) {
                warning.call_once(|| {
                    if is_text_key() {
                        tracing::warn!(column = self.name, "{text}");
                    }
                });
            }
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
