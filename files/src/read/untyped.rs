//! Turns rows into JSON without a Rust type: each CSV column gets one type, and numbers keep their digits.
use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, value::SeqDeserializer},
};
use serde_json::Value;

use super::{cell::Cell, deserializer::CellDeserializer, notation::Notation, number::without_spaces};
use crate::problem::Problem;

/// The name by which `CellDeserializer` recognizes a `Field`.
pub(super) const FIELD_NEWTYPE: &str = "$millstream::Field";

/// A row of any file, which [`ColumnTypes`] turns into JSON.
#[derive(Default, Deserialize)]
pub struct UntypedRow(BTreeMap<String, Field>);
millstream::internal::dsl::opaque_debug!(UntypedRow);

/// A value's kind, its text in a CSV file, and its JSON if its column is not text.
#[derive(Deserialize)]
#[serde(rename = "$millstream::Field")]
struct Field((Kind, String, String));

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum Kind {
    /// A null, or a value whose type the file or an option gives.
    Known,
    /// A word such as `NA`, which is null among numbers or booleans.
    Missing,
    Number,
    Bool,
    Text,
    /// Only a column has this kind. It is text, although some of its values are numbers or booleans.
    Mixed,
}

impl UntypedRow {
    /// Returns the names of the columns.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

/// The type of each column, according to all its values.
#[derive(Debug, Default)]
pub struct ColumnTypes(BTreeMap<String, Kind>);

impl ColumnTypes {
    /// Takes a row into account. Returns the columns whose values have had one type until this row.
    pub fn add<'a>(&mut self, row: &'a UntypedRow) -> Vec<&'a str> {
        let mut mixed = Vec::new();
        for (name, Field((kind, ..))) in &row.0 {
            match self.0.get_mut(name) {
                _ if matches!(kind, Kind::Known | Kind::Missing) => {}
                None => drop(self.0.insert(name.clone(), *kind)),
                Some(known) if known == kind || *known == Kind::Mixed => {}
                Some(known) => {
                    *known = Kind::Mixed;
                    mixed.push(name.as_str());
                }
            }
        }
        mixed
    }

    /// Returns a row as a JSON object.
    pub fn to_json(&self, row: &UntypedRow) -> String {
        object(row.0.iter().map(|(name, Field((kind, text, json)))| {
            let is_text = *kind != Kind::Known && !matches!(self.0.get(name), Some(Kind::Number | Kind::Bool));
            (name, if is_text { quoted(text) } else { json.clone() })
        }))
    }
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn object(fields: impl IntoIterator<Item = (impl AsRef<str>, String)>) -> String {
    let fields = fields
        .into_iter()
        .map(|(name, json)| format!("{}:{json}", quoted(name.as_ref())));
    format!("{{{}}}", Vec::from_iter(fields).join(","))
}

/// Returns a deserializer for the content of a cell's `Field`.
pub(super) fn describe<'de>(
    cell: CellDeserializer<'_>,
) -> Result<impl Deserializer<'de, Error = Problem> + use<'de>, Problem> {
    let (text, (kind, json)) = match cell.0 {
        Cell::Untyped(text, notation) if !cell.0.is_null() => (text, classify(text, notation)?),
        Cell::QuotedNull(text) => (text, (Kind::Missing, "null".to_owned())),
        _ => ("", (Kind::Known, to_json(cell)?)),
    };
    Ok(SeqDeserializer::new(
        [format!("{kind:?}"), text.to_owned(), json].into_iter(),
    ))
}

fn classify(text: &str, notation: Notation) -> Result<(Kind, String), Problem> {
    // Some tools omit the zero of `0.5`, which JSON requires.
    let text = text.trim();
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    let has_no_zero = matches!(digits.as_bytes(), [b'.' | b',', b'0'..=b'9', ..]);
    let text = format!("{sign}{}{digits}", if has_no_zero { "0" } else { "" });
    let cell = Cell::Untyped(&text, notation);
    if cell.is_null() || cell.is_na() || text.eq_ignore_ascii_case("nan") {
        return Ok((Kind::Missing, "null".to_owned()));
    }
    let plain = match cell.infer_type()? {
        Cell::Bool(value) => return Ok((Kind::Bool, value.to_string())),
        Cell::Int(_) | Cell::Float(_) => notation.normalize(&text)?,
        _ => without_spaces(&text, notation.mark),
    };
    let number = plain.as_deref().map(|plain| plain.trim_end_matches('.'));
    Ok(match number.filter(|number| is_json(number)) {
        Some(number) => (Kind::Number, number.to_owned()),
        None => (Kind::Text, quoted(&text)),
    })
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Unlike a `serde_json::Value`, this rounds no number.
fn to_json(CellDeserializer(cell, times): CellDeserializer<'_>) -> Result<String, Problem> {
    let inner = |cell| to_json(CellDeserializer(cell, times));
    Ok(match cell {
        Cell::Number(digits) if is_json(&digits) => digits.into_owned(),
        Cell::List(items) => format!(
            "[{}]",
            items.into_iter().map(inner).collect::<Result<Vec<_>, _>>()?.join(",")
        ),
        Cell::Map(entries) => {
            let entry = |(name, value)| Ok((String::deserialize(CellDeserializer(name, times))?, inner(value)?));
            object(
                entries
                    .into_iter()
                    .map(entry)
                    .collect::<Result<BTreeMap<_, _>, Problem>>()?,
            )
        }
        other => Value::deserialize(CellDeserializer(other, times))?.to_string(),
    })
}
