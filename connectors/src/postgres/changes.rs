//! Reduces a batch of records to one change per row, because an upsert cannot touch a row twice.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Write;

use millstream::connect::SinkRecord;
use serde_json::value::RawValue;

use super::table::{Column, Kind, Table};
use super::{KeyFormat, Postgres};
use crate::json;

/// The values of one row as JSON text, by column index. A cell is `None` if no record has set that column.
type Cells<'a> = Vec<Option<Cow<'a, str>>>;

/// The net effect of the records of one key.
struct Change<'a> {
    /// The primary key as JSON fields without braces, such as `"c0":"a","c1":"7"`. Field `cN` is column number N.
    key: String,
    deletes: bool,
    /// The columns to upsert after any deletion, or `None` if the last record is a tombstone.
    cells: Option<Cells<'a>>,
}

/// The parameters of a batch's statements, as JSON arrays.
#[derive(Default)]
pub(super) struct Changes {
    /// The keys to delete first.
    pub(super) deletions: Option<String>,
    /// The rows to upsert. Rows that set the same columns share a statement. The map key lists those column indexes.
    pub(super) upserts: BTreeMap<Vec<usize>, String>,
}

impl Changes {
    /// Reduces a batch to its changes. The error says why a record does not fit the table.
    pub(super) fn from_records(records: &[SinkRecord], table: &Table, sink: &Postgres) -> Result<Self, String> {
        let by_name: HashMap<_, _> = table
            .columns
            .iter()
            .enumerate()
            .map(|(i, c)| (c.name.as_str(), i))
            .collect();
        let mut positions = HashMap::with_capacity(records.len());
        let mut changes: Vec<Change<'_>> = Vec::with_capacity(records.len());
        for record in records {
            let key = record.key.as_deref().ok_or("it has no key")?;
            let position = *positions
                .entry(key_fields(key, table, sink.key_format)?)
                .or_insert_with_key(|key| {
                    changes.push(Change {
                        key: key.clone(),
                        deletes: false,
                        cells: None,
                    });
                    changes.len() - 1
                });
            let change = &mut changes[position];
            let Some(value) = &record.value else {
                (change.deletes, change.cells) = (true, None);
                continue;
            };
            let cells = change.cells.get_or_insert_with(|| vec![None; table.columns.len()]);
            for (name, value) in json::fields(value).ok_or("its value is not a JSON object")? {
                match by_name.get(name.as_str()) {
                    // Key columns come from the record key, so the value cannot change them.
                    Some(&index) if index < table.key_length => {}
                    Some(&index) => cells[index] = Some(cell(value, &table.columns[index])?),
                    None if sink.ignores_unknown_fields => {}
                    None => {
                        let name: String = name.chars().take(63).collect();
                        return Err(format!(
                            "the field {name:?} has no writable column; add one, or use `ignore_unknown_fields`"
                        ));
                    }
                }
            }
        }
        Ok(Self::group(&changes, table.key_length))
    }

    fn group(changes: &[Change<'_>], key_length: usize) -> Self {
        let (mut grouped, mut columns) = (Self::default(), Vec::new());
        for change in changes {
            if change.deletes {
                add_row(grouped.deletions.get_or_insert_default(), &change.key, &[]);
            }
            if let Some(cells) = &change.cells {
                columns.clear();
                columns.extend((0..cells.len()).filter(|&index| index < key_length || cells[index].is_some()));
                let rows = match grouped.upserts.get_mut(&columns) {
                    Some(rows) => rows,
                    None => grouped.upserts.entry(columns.clone()).or_default(),
                };
                add_row(rows, &change.key, cells);
            }
        }
        grouped
    }
}

fn add_row(array: &mut String, key: &str, cells: &[Option<Cow<'_, str>>]) {
    // Replaces the closing bracket.
    let separator = if array.pop().is_some() { ",{" } else { "[{" };
    array.extend([separator, key]);
    for (index, cell) in cells.iter().enumerate() {
        if let Some(cell) = cell {
            let _ = write!(array, ",\"c{index}\":{cell}");
        }
    }
    array.push_str("}]");
}

fn key_fields(key: &[u8], table: &Table, format: KeyFormat) -> Result<String, String> {
    let columns = &table.columns[..table.key_length];
    let json = match (format, columns) {
        (KeyFormat::Text, [column]) if column.kind == Kind::Bytes => hex(key),
        (KeyFormat::Text, [_]) => {
            let text = str::from_utf8(key).ok().filter(|text| !text.contains('\0'));
            let text = text.ok_or("its key is not text; for a number, use `integer_key`")?;
            serde_json::to_string(text).map_err(|error| error.to_string())?
        }
        (KeyFormat::Integer, [column]) => {
            let number = key.try_into().map(i64::from_be_bytes);
            let number = number.or_else(|_| key.try_into().map(|bytes| i32::from_be_bytes(bytes).into()));
            let number: i64 = number.map_err(|_| "its key is not an integer of 4 or 8 bytes")?;
            match column.kind {
                Kind::Timestamp => timestamp(number, column)?,
                _ => number.to_string(),
            }
        }
        (_, [column]) if !key.trim_ascii_start().starts_with(b"{") => {
            let value: &RawValue = serde_json::from_slice(key).map_err(|_| "its key is not JSON")?;
            key_cell(value, column)?
        }
        _ => {
            let fields = json::fields(key).filter(|fields| fields.len() == columns.len());
            let fields = fields.ok_or("its key is not a JSON object with one field per column of the primary key")?;
            let cells = columns.iter().enumerate().map(|(index, column)| {
                let missing = || format!("its key has no field `{}`", column.name);
                let value = fields.get(&column.name).ok_or_else(missing)?;
                Ok(format!("\"c{index}\":{}", key_cell(value, column)?))
            });
            return Ok(cells.collect::<Result<Vec<_>, String>>()?.join(","));
        }
    };
    Ok(["\"c0\":", &json].concat())
}

/// Converts a key column. Scalars become JSON strings, so that `7` and `"7"` are the same key.
fn key_cell(value: &RawValue, column: &Column) -> Result<String, String> {
    match cell(value, column)? {
        Cow::Owned(converted) => Ok(converted),
        Cow::Borrowed("null") => Err(format!("its key is null in `{}`", column.name)),
        Cow::Borrowed(json) if json.starts_with(['[', '{']) => Ok(json.to_owned()),
        Cow::Borrowed(_) => Ok(serde_json::Value::from(json::text(value)).to_string()),
    }
}

/// Returns the JSON for a column, converting byte arrays and epoch milliseconds to forms that PostgreSQL reads.
fn cell<'a>(value: &'a RawValue, column: &Column) -> Result<Cow<'a, str>, String> {
    let json = value.get();
    let type_mismatch = || {
        format!(
            "a value does not fit the column {} of type {}",
            column.name, column.sql_type
        )
    };
    Ok(match column.kind {
        _ if json == "null" || json.starts_with('"') => json.into(),
        Kind::Bytes => hex(&serde_json::from_str::<Vec<u8>>(json).map_err(|_| type_mismatch())?).into(),
        Kind::Timestamp => timestamp(json.parse().map_err(|_| type_mismatch())?, column)?.into(),
        Kind::Other => json.into(),
    })
}

fn timestamp(milliseconds: i64, column: &Column) -> Result<String, String> {
    let time = jiff::Timestamp::from_millisecond(milliseconds);
    let time = time.map_err(|_| format!("a number for the column {} is not a time in milliseconds", column.name))?;
    Ok(format!("\"{time}\""))
}

fn hex(bytes: &[u8]) -> String {
    let mut json = String::from(r#""\\x"#);
    for byte in bytes {
        let _ = write!(json, "{byte:02x}");
    }
    json + "\""
}
