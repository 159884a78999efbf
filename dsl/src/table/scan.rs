//! Reads all rows of a table's store for a backfill, which sends them to an operator that a deployment has added.
use std::{rc::Rc, sync::Arc};

use millstream_state::{
    Result,
    internal::{CachedUpdate, RecordContext, Row, SessionStore, UpdateContext, WindowStore},
};

use super::{faults, output::Forwarder, store::TableStore};
use crate::engine::{NodeScope, ProcessResult, TaskContext, backfill::StoredRows};

/// An iterator over rows, with their keys in the changelog format.
type Rows = Box<dyn Iterator<Item = Result<Row>>>;

pub(super) trait Scan: 'static {
    fn scan(&self) -> Rows;
}

impl Scan for TableStore {
    fn scan(&self) -> Rows {
        match self {
            Self::Plain(store) => Box::new(store.range(None, None, false)),
            Self::Versioned(store) => Box::new(store.latest_rows()),
        }
    }
}

impl Scan for Rc<WindowStore> {
    fn scan(&self) -> Rows {
        Box::new(self.all(false).map(|row| {
            row.map(|row| Row {
                key: [&row.key[..], &row.start.to_be_bytes(), &[0; 4]].concat().into(),
                value: row.value,
                timestamp: row.timestamp,
                headers: row.headers,
            })
        }))
    }
}

impl Scan for Rc<SessionStore> {
    fn scan(&self) -> Rows {
        Box::new(self.find(None, None, 0, i64::MAX, false).map(|row| {
            row.map(|row| Row {
                key: [&row.key[..], &row.end.to_be_bytes(), &row.start.to_be_bytes()]
                    .concat()
                    .into(),
                value: row.value,
                timestamp: row.end,
                headers: row.headers,
            })
        }))
    }
}

/// Registers a function that opens a cursor over `store`. Each call of the cursor reads one row, and passes the row to
/// `forward` if `forwards` is set. The cursor returns false after the last row.
pub(super) fn register(
    scope: &mut NodeScope<'_>,
    name: &Arc<str>,
    store: impl Scan,
    forward: impl Fn(&TaskContext, &Row, &RecordContext) -> ProcessResult + 'static,
) {
    let (node, forward) = (scope.name().clone(), Rc::new(forward));
    scope.hooks.table.rows = Some(StoredRows {
        store: name.clone(),
        scan: Box::new(move || {
            let (node, forward, mut rows) = (node.clone(), forward.clone(), store.scan());
            Box::new(move |cx, forwards| {
                let row = rows.next().transpose().map_err(|e| faults::store(&node, e))?;
                let Some(row) = row.as_ref().filter(|_| forwards) else {
                    return Ok(row.is_some());
                };
                let timestamp = if row.timestamp < 0 {
                    cx.stream_time().max(0)
                } else {
                    row.timestamp
                };
                let context = cx.in_deferred_result(&row.key, || {
                    cx.update_context(timestamp, &row.headers).to_record_context()
                });
                forward(cx, row, &context).map(|()| true)
            })
        }),
    });
}

impl<K: 'static, V: 'static> Forwarder<K, V> {
    /// Lets a back-fill forward the rows of `store` as insertions.
    pub(super) fn register_backfill_scan(self: &Rc<Self>, scope: &mut NodeScope<'_>, store: impl Scan) {
        let this = self.clone();
        register(scope, &self.store, store, move |cx, row, context| {
            let insertion = CachedUpdate {
                key: &row.key,
                new: Some((&row.value, context.timestamp)),
                old: None,
                context,
                kept: true,
            };
            this.forward_cached(cx, &insertion, None)
        });
    }
}
