//! Reads the rows of a JSON Lines file, or of a JSON array.
use std::{
    borrow::Cow,
    fmt,
    io::{BufRead, Read},
    ops::Range,
    path::Path,
    sync::atomic::Ordering::Relaxed,
};

use serde::{Deserialize, Deserializer, de};
use serde_json::value::RawValue;

use super::{
    cell::Cell,
    json_array::Array,
    shape::Shape,
    source::Source,
    text::{Text, not_unicode, too_long, too_wide},
};
use crate::{
    MAX_COLUMNS, MAX_ROW_BYTES, VALUE_COLUMN,
    problem::{EXPORT_AGAIN, Problem},
};

const MAX_DEPTH: usize = 32;
const ONE_PER_LINE: &str = "write one JSON value per line, as `jq -c '.[]'` does for an array";
pub(super) const NOT_FINITE: &str = "JSON has no NaN or Infinity, although Python writes them; replace them with null";

pub(super) struct JsonSource {
    text: Text,
    line: String,
    line_number: u64,
    has_rows: bool,
    /// Present if the file is one array. `line` then has the current element.
    array: Option<Array>,
    names: Vec<String>,
    has_new_names: bool,
    /// The byte range in `line` of each field's value, in the order of `names`.
    values: Vec<Range<usize>>,
}

impl JsonSource {
    pub(super) fn open(path: &Path, shape: Shape) -> Result<Self, Problem> {
        let mut text = Text::open(path)?;
        // If the row type can be a list, a line with an array is one row.
        let array = match shape {
            Shape::Single | Shape::RawJson => None,
            Shape::Struct(_) | Shape::Map => Array::detect(&mut text)?,
        };
        Ok(Self {
            text,
            line: String::new(),
            line_number: 0,
            has_rows: false,
            array,
            names: Vec::new(),
            has_new_names: false,
            values: Vec::new(),
        })
    }

    fn read_line(&mut self) -> Result<bool, Problem> {
        if let Some(array) = &mut self.array {
            self.line = array.next(&mut self.text.reader)?.unwrap_or_default();
            return Ok(!self.line.is_empty());
        }
        let mut bytes = std::mem::take(&mut self.line).into_bytes();
        bytes.clear();
        self.line_number += 1;
        let mut limited = (&mut self.text.reader).take(MAX_ROW_BYTES as u64 + 1);
        if limited.read_until(b'\n', &mut bytes).map_err(Problem::read_error)? > MAX_ROW_BYTES {
            return Err(too_long(ONE_PER_LINE));
        }
        self.line = String::from_utf8(bytes).map_err(|error| match error.utf8_error().error_len() {
            None => Problem::file("the file is truncated", EXPORT_AGAIN),
            Some(_) => not_unicode(),
        })?;
        Ok(!self.line.is_empty())
    }

    fn parse_fields(&mut self) -> Result<(), Problem> {
        let line = &self.line;
        let fields = match line.trim_start().starts_with('{') {
            true => serde_json::from_str(line).map(|Object(fields)| fields),
            false => serde_json::from_str::<&RawValue>(line).map(|raw| vec![(Name(VALUE_COLUMN.into()), raw)]),
        };
        let fields = fields.map_err(|error| match error.is_eof() {
            true if !line.ends_with('\n') => Problem::file("the file is truncated", EXPORT_AGAIN),
            true if !self.has_rows && matches!(line.trim(), "[" | "{" | "[{") => not_json_lines(),
            _ if !self.has_rows && line.trim_end().contains('\r') => Problem::file(
                "the lines end with carriage returns only",
                "save the file with line feeds",
            ),
            _ if is_at_non_finite(line, &error) => Problem::row(NOT_FINITE),
            _ => invalid_json(error),
        })?;
        if fields.len() > MAX_COLUMNS {
            return Err(too_wide());
        }
        self.has_rows = true;
        self.has_new_names = !fields.iter().map(|(name, _)| &*name.0).eq(&self.names);
        if self.has_new_names {
            self.names = fields.iter().map(|(name, _)| name.0.to_string()).collect();
        }
        self.values.clear();
        self.values.extend(fields.iter().map(|(_, raw)| {
            let start = raw.get().as_ptr().addr() - line.as_ptr().addr();
            start..start + raw.get().len()
        }));
        Ok(())
    }
}

impl Source for JsonSource {
    fn advance(&mut self) -> Result<bool, Problem> {
        while self.read_line()? {
            if !self.line.trim().is_empty() {
                return self.parse_fields().map(|()| true);
            }
        }
        Ok(false)
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn cell(&self, index: usize) -> Result<Cell<'_>, Problem> {
        cell(&self.line[self.values[index].clone()], 0)
    }

    fn position(&self) -> String {
        self.array
            .as_ref()
            .map_or_else(|| format!("line {}", self.line_number), Array::position)
    }

    fn bytes_read(&self) -> u64 {
        self.text.bytes_read.load(Relaxed)
    }

    fn json_line(&self) -> Option<&str> {
        Some(&self.line)
    }

    fn has_new_names(&self) -> bool {
        self.has_new_names
    }
}

fn is_at_non_finite(line: &str, error: &serde_json::Error) -> bool {
    let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
    rest.starts_with("NaN") || rest.starts_with("Infinity")
}

fn not_json_lines() -> Problem {
    Problem::file("the file is a JSON document, not JSON Lines", ONE_PER_LINE)
}

pub(super) fn invalid_json(error: serde_json::Error) -> Problem {
    Problem::row(format!("invalid JSON at character {}", error.column()))
}

pub(super) fn parse(text: &str) -> Result<Cell<'_>, Problem> {
    cell(serde_json::from_str::<&RawValue>(text).map_err(invalid_json)?.get(), 0)
}

/// Converts valid JSON text to a `Cell`. Numbers are kept as text, because a `serde_json::Value` would round them.
fn cell(json: &str, depth: usize) -> Result<Cell<'_>, Problem> {
    if depth > MAX_DEPTH {
        return Err(Problem::row(format!("the value has more than {MAX_DEPTH} levels")));
    }
    Ok(match json.bytes().next() {
        Some(b'n') | None => Cell::Null,
        Some(b't') => Cell::Bool(true),
        Some(b'f') => Cell::Bool(false),
        Some(b'"') => Cell::Text(serde_json::from_str::<Name<'_>>(json).map_err(invalid_json)?.0),
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(json).map_err(invalid_json)?;
            let cells = items.into_iter().map(|item| cell(item.get(), depth + 1));
            Cell::List(cells.collect::<Result<_, _>>()?)
        }
        Some(b'{') => {
            let Object(fields) = serde_json::from_str(json).map_err(invalid_json)?;
            let entries = fields.into_iter();
            let entries = entries.map(|(name, raw)| Ok((Cell::Text(name.0), cell(raw.get(), depth + 1)?)));
            Cell::Map(entries.collect::<Result<_, Problem>>()?)
        }
        Some(_) => Cell::Number(json.into()),
    })
}

/// A JSON string. It borrows from the input, unless it contains escape sequences.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The fields of a JSON object in their original order. The values are not parsed yet.
struct Object<'a>(Vec<(Name<'a>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Object(Vec::new()))
    }
}

impl<'de> de::Visitor<'de> for Object<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: de::MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}
