//! Large (TOAST) columns that PostgreSQL leaves out of an update if they did not change.
use std::sync::Arc;

use millstream::prelude::*;
use serde::de::DeserializeOwned;

use super::raw::{entries, object};
use super::table::primary_key;
use super::table_source::Update;
use super::{Operation, unreadable};
use crate::value::{Mismatch, Result};

const TEXT: &str = "__debezium_unavailable_value";
/// Debezium's placeholder for text, bytes, UUIDs and the two forms of `hstore`. Arrays have it as their only element.
const FORMS: [&str; 5] = [
    r#""__debezium_unavailable_value""#,
    r#""X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==""#,
    r#""b68a35a7-17ad-35b3-af2a-ae46edb4545a""#,
    r#""{\"__debezium_unavailable_value\":\"__debezium_unavailable_value\"}""#,
    r#"{"__debezium_unavailable_value":"__debezium_unavailable_value"}"#,
];
/// Stored for a deleted row, to distinguish a replayed update from one whose row was never seen.
const DELETED: &str = "null";

pub(super) fn is_placeholder(json: &str) -> bool {
    let Some(items) = json.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return FORMS.contains(&json);
    };
    // An array of integers has the bytes of the text.
    FORMS.contains(&items.trim())
        || items
            .split(',')
            .map(|item| item.trim().parse().ok())
            .eq(TEXT.bytes().map(Some))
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

/// Replaces placeholders with the values of the previous row, where it has them.
fn fill(row: &str, previous: &str) -> Result<String> {
    let previous = entries(previous)?;
    Ok(object(entries(row)?.into_iter().map(|(name, value)| {
        let known = is_placeholder(value).then(|| previous.iter().find(|(known, _)| *known == name));
        known.flatten().copied().unwrap_or((name, value))
    })))
}

/// Completes rows from a store of their last values.
pub(super) struct KeepUnchanged {
    pub(super) store: Arc<str>,
    pub(super) topic: String,
}

impl<K: Clone + 'static, R: Clone + DeserializeOwned + 'static> Processor<Option<K>, Update<R>, K, Option<R>>
    for KeepUnchanged
{
    fn process(
        &mut self,
        context: &ProcessorContext<'_, K, Option<R>>,
        record: Record<'_, Option<K>, Update<R>>,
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
            Some(previous) if previous != DELETED => fill(&columns.json, &previous)?,
            _ => columns.json.clone(),
        };
        store.put(record.key, &json)?;
        let row = columns.read(&json).map_err(|error| unreadable(&error))?;
        Ok(context.forward(record.with_value(&Some(row)))?)
    }
}
