//! PostgreSQL omits large (TOAST) columns from an update event if they did not change, and Debezium sends a placeholder
//! instead. This module detects the placeholders, and replaces them with the values of the row's previous version.
use std::sync::Arc;

use millstream::prelude::*;
use serde::de::DeserializeOwned;

use super::raw::{entries, object};
use super::table::primary_key;
use super::table_source::DebeziumUpdate;
use super::{Operation, read_error};
use crate::value::{Mismatch, Result};

const PLACEHOLDER_TEXT: &str = "__debezium_unavailable_value";
/// The placeholder's JSON for text, bytes, UUIDs and both forms of `hstore`. In an array, it is the only element.
const PLACEHOLDERS: [&str; 5] = [
    r#""__debezium_unavailable_value""#,
    r#""X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==""#,
    r#""b68a35a7-17ad-35b3-af2a-ae46edb4545a""#,
    r#""{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}""#,
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
];
/// The stored value of a deleted row. It distinguishes a reprocessed update from an update of an unknown row.
const DELETED: &str = "null";

pub(super) fn is_placeholder(json: &str) -> bool {
    let Some(items) = json.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return PLACEHOLDERS.contains(&json);
    };
    // For an array of integers, the placeholder is the list of the bytes of `PLACEHOLDER_TEXT`.
    PLACEHOLDERS.contains(&items.trim())
        || items
            .split(',')
            .map(|item| item.trim().parse().ok())
            .eq(PLACEHOLDER_TEXT.bytes().map(Some))
}

pub(super) fn unavailable() -> Mismatch {
    Mismatch::new(
        "Debezium left out this unchanged TOAST column and its previous value is unknown; set REPLICA IDENTITY FULL \
         on the table, or read the topic from its snapshot with `DebeziumTable::keep_unchanged_columns`",
    )
}

pub(super) fn has_placeholder(row: &str) -> bool {
    entries(row).is_ok_and(|columns| columns.iter().any(|(_, value)| is_placeholder(value)))
}

/// Replaces each placeholder in `row` with the same column of `previous`, if `previous` has that column.
fn fill_placeholders(row: &str, previous: &str) -> Result<String> {
    let previous = entries(previous)?;
    Ok(object(entries(row)?.into_iter().map(|(name, value)| {
        let known = is_placeholder(value).then(|| previous.iter().find(|(known, _)| *known == name));
        known.flatten().copied().unwrap_or((name, value))
    })))
}

/// A processor that stores the latest JSON of each row, and uses it to fill in the columns that an update omits.
pub(super) struct KeepUnchanged {
    pub(super) store: Arc<str>,
    pub(super) topic: String,
}

impl<K: Clone + 'static, R: Clone + DeserializeOwned + 'static> Processor<Option<K>, DebeziumUpdate<R>, K, Option<R>>
    for KeepUnchanged
{
    fn process(
        &mut self,
        context: &ProcessorContext<'_, K, Option<R>>,
        record: Record<'_, Option<K>, DebeziumUpdate<R>>,
    ) -> std::result::Result<(), BoxError> {
        let Some(key) = primary_key(&self.topic, record.key.as_ref(), record.value)? else {
            return Ok(());
        };
        let record = record.with_key(&key);
        let (store, update) = (context.store::<KeyValueStore<K, String>>(&self.store)?, record.value);
        let Some(columns) = &update.columns else {
            store.put(record.key, &DELETED.to_owned())?;
            return Ok(context.forward(record.with_value(&None))?);
        };
        if update.row.is_some() {
            store.put(record.key, &columns.json)?;
            return Ok(context.forward(record.with_value(&update.row))?);
        }
        let json = match store.get(record.key)? {
            // An update of a deleted row occurs only when at-least-once processing repeats input. It can be dropped,
            // because the deletion will be repeated too.
            Some(previous) if previous == DELETED && update.op == Some(Operation::Update) => return Ok(()),
            Some(previous) if previous != DELETED => fill_placeholders(&columns.json, &previous)?,
            _ => columns.json.clone(),
        };
        store.put(record.key, &json)?;
        let row = columns.read(&json).map_err(|error| read_error(&error))?;
        Ok(context.forward(record.with_value(&Some(row)))?)
    }
}
