//! Reads and writes timestamped, window, session and header stores for the predefined processors in `stock.rs`.
use millstream_dsl::{
    engine::BoxError,
    store::{
        KeyValueStore, SessionStore, SessionStoreWithHeaders, TimestampedKeyValueStore,
        TimestampedKeyValueStoreWithHeaders, TimestampedWindowStore, TimestampedWindowStoreWithHeaders, WindowStore,
    },
    window::Window,
};
use millstream_state::Headers;

use super::stock::{Context, ProcessResult};
use crate::value::Dyn;

/// A row to write. Each store type keeps only the fields that it supports.
pub(super) struct StoreRow<'a> {
    pub(super) key: &'a Dyn,
    /// `None` deletes the row.
    pub(super) value: Option<&'a Dyn>,
    pub(super) timestamp: i64,
    pub(super) headers: &'a Headers,
}

fn headers_text(headers: &Headers) -> String {
    let mut parts = Vec::new();
    headers.for_each(|name, value| {
        let value = value.map_or("null".into(), String::from_utf8_lossy);
        parts.push(format!("{name}={value}"));
    });
    format!("{{{}}}", parts.join(","))
}

/// Returns the text that the `lookup` processor appends to a record's value. This is the stored value for `key`, with
/// its timestamp and headers if the store keeps them.
pub(super) fn stored_value_text(ctx: &Context<'_>, store: &str, key: &Dyn) -> Result<String, BoxError> {
    let row_text = |text: Option<String>| text.unwrap_or_else(|| "null".to_owned());
    if let Ok(store) = ctx.store::<TimestampedKeyValueStoreWithHeaders<Dyn, Dyn>>(store) {
        let row = store.get(key)?;
        let text = row.map(|r| format!("{}@{}{}", r.value.text(), r.timestamp, headers_text(&r.headers)));
        return Ok(row_text(text));
    }
    if let Ok(store) = ctx.store::<TimestampedKeyValueStore<Dyn, Dyn>>(store) {
        return Ok(row_text(
            store.get(key)?.map(|r| format!("{}@{}", r.value.text(), r.timestamp)),
        ));
    }
    if let Ok(store) = ctx.store::<TimestampedKeyValueStore<Dyn, i64>>(store) {
        return Ok(row_text(
            store.get(key)?.map(|r| format!("{}@{}", r.value, r.timestamp)),
        ));
    }
    let store = ctx.store::<KeyValueStore<Dyn, Dyn>>(store)?;
    Ok(store.get(key)?.unwrap_or(Dyn::Null).text())
}

/// Implements the `store-put-timestamped` processor, which writes or deletes the row.
pub(super) fn put_timestamped(ctx: &Context<'_>, store: &str, row: &StoreRow<'_>) -> ProcessResult {
    if let Ok(store) = ctx.store::<TimestampedKeyValueStoreWithHeaders<Dyn, Dyn>>(store) {
        match row.value {
            Some(value) => store.put(row.key, value, row.timestamp, row.headers)?,
            None => drop(store.delete(row.key)?),
        }
        return Ok(());
    }
    let store = ctx.store::<TimestampedKeyValueStore<Dyn, Dyn>>(store)?;
    match row.value {
        Some(value) => store.put(row.key, value, row.timestamp)?,
        None => drop(store.delete(row.key)?),
    }
    Ok(())
}

/// Implements the `window-put` processor. Writes the row, then formats the key's windows that start in `from..=to`.
pub(super) fn put_window(
    ctx: &Context<'_>,
    store: &str,
    row: &StoreRow<'_>,
    start: i64,
    (from, to): (i64, i64),
) -> Result<Vec<String>, BoxError> {
    if let Ok(store) = ctx.store::<TimestampedWindowStoreWithHeaders<Dyn, Dyn>>(store) {
        match row.value {
            Some(value) => store.put(row.key, value, start, row.timestamp, row.headers)?,
            None => store.delete(row.key, start)?,
        };
        let rows = store.fetch(row.key, from, to, false)?.map(|found| {
            let (start, r) = found?;
            let headers = headers_text(&r.headers);
            Ok(format!("{start}={}@{}{headers}", r.value.text(), r.timestamp))
        });
        return rows.collect();
    }
    if let Ok(store) = ctx.store::<TimestampedWindowStore<Dyn, Dyn>>(store) {
        match row.value {
            Some(value) => store.put(row.key, value, start, row.timestamp)?,
            None => store.delete(row.key, start)?,
        };
        let rows = store.fetch(row.key, from, to, false)?.map(|found| {
            let (start, r) = found?;
            Ok(format!("{start}={}@{}", r.value.text(), r.timestamp))
        });
        return rows.collect();
    }
    let store = ctx.store::<WindowStore<Dyn, Dyn>>(store)?;
    store.put(row.key, row.value, start)?;
    let rows = store.fetch(row.key, from, to, false)?.map(|found| {
        let (start, value) = found?;
        Ok(format!("{start}={}", value.text()))
    });
    rows.collect()
}

/// Implements the `session-put` processor. Writes the row, then formats all sessions of its key.
pub(super) fn put_session(
    ctx: &Context<'_>,
    store: &str,
    row: &StoreRow<'_>,
    session: Window,
) -> Result<Vec<String>, BoxError> {
    let row_text = |w: Window, value: &Dyn, headers: &str| format!("{}/{}={}{headers}", w.start, w.end, value.text());
    if let Ok(store) = ctx.store::<SessionStoreWithHeaders<Dyn, Dyn>>(store) {
        match row.value {
            Some(value) => store.put(row.key, session, value, row.headers)?,
            None => store.remove(row.key, session)?,
        };
        let rows = store.fetch(row.key)?.map(|found| {
            let (window, r) = found?;
            Ok(row_text(window, &r.aggregation, &headers_text(&r.headers)))
        });
        return rows.collect();
    }
    let store = ctx.store::<SessionStore<Dyn, Dyn>>(store)?;
    store.put(row.key, session, row.value)?;
    let rows = store.fetch(row.key)?.map(|found| {
        let (window, value) = found?;
        Ok(row_text(window, &value, ""))
    });
    rows.collect()
}
