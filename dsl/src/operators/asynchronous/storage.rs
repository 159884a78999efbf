//! Keeps the records that wait for an async call in a store with a changelog, so that a commit need not wait for calls.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::internal::KeyValueStore;

use super::{
    queue::Queue,
    row::{HeldRecord, row_key},
};
use crate::{
    engine::{ProcessError, ProcessResult, TaskContext, mutants::is_injected},
    serde::SerdeError,
    table::faults,
};

type RowKey = [u8; 16];

pub(super) struct Storage {
    node: Arc<str>,
    store: Rc<KeyValueStore>,
    /// All waiting records below this sequence number have been written to the store.
    stored_below: Cell<u64>,
    /// The rows to delete after the next commit. Their results are forwarded, but not yet acknowledged by the broker.
    rows_to_delete: RefCell<Vec<RowKey>>,
    buffer: RefCell<Vec<u8>>,
}

impl Storage {
    pub(super) fn index(&self) -> millstream_state::internal::StoreIndex {
        self.store.index()
    }

    pub(super) fn new(node: Arc<str>, store: Rc<KeyValueStore>) -> Self {
        Self {
            node,
            store,
            stored_below: Cell::new(0),
            rows_to_delete: RefCell::default(),
            buffer: RefCell::default(),
        }
    }

    pub(super) fn unreadable_row_error<T>(&self, error: SerdeError) -> Box<ProcessError> {
        faults::row::<T>(&self.node, self.store.name(), error)
    }

    /// Returns all rows in input order, even if there are more than the operator is now configured to hold.
    pub(super) fn load(&self) -> Result<Vec<(RowKey, HeldRecord)>, Box<ProcessError>> {
        let rows = self.store.range(None, None, false).map(|row| {
            let row = row.map_err(|e| faults::store(&self.node, e))?;
            let key = RowKey::try_from(&*row.key).ok().filter(|key| key[0] == 0);
            key.zip(HeldRecord::decode(&row.value))
                .ok_or_else(|| self.unreadable_row_error::<HeldRecord>(SerdeError::new("unknown row format")))
        });
        rows.collect()
    }

    fn put(&self, cx: &TaskContext, key: &RowKey, row: Option<&[u8]>) -> ProcessResult {
        let context = cx.update_context(cx.wall_clock_ms(), cx.no_headers());
        self.store
            .put(key, row, -1, &context)
            .map_err(|e| faults::store(&self.node, e))
    }

    pub(super) fn store(
        &self,
        cx: &TaskContext,
        sequence: u64,
        held: &HeldRecord,
    ) -> Result<RowKey, Box<ProcessError>> {
        let mut row = self.buffer.borrow_mut();
        held.encode(&mut row);
        let key = row_key(sequence, &row);
        self.put(cx, &key, Some(&row)).map(|()| key)
    }

    pub(super) fn store_new<W>(&self, cx: &TaskContext, queue: &mut Queue<W>) -> ProcessResult {
        if is_injected("HeldInputNotStored") {
            return Ok(());
        }
        for sequence in self.stored_below.replace(queue.next).max(queue.first)..queue.next {
            if let Some(entry) = queue.entries.get_mut(&sequence).filter(|entry| entry.row.is_none()) {
                entry.row = Some(self.store(cx, sequence, &entry.held)?);
            }
        }
        Ok(())
    }

    /// Deletes the row of a record whose result has been forwarded.
    pub(super) fn delete(&self, cx: &TaskContext, key: RowKey) -> ProcessResult {
        // Under at-least-once, the deletion could reach the changelog while the result is lost, so it must wait.
        if cx.defers_deletions() && !is_injected("DeletionLoggedEarly") {
            self.rows_to_delete.borrow_mut().push(key);
            return Ok(());
        }
        self.put(cx, &key, None)
    }

    pub(super) fn pending_deletion_count(&self) -> usize {
        self.rows_to_delete.borrow().len()
    }

    pub(super) fn delete_acknowledged(&self, cx: &TaskContext) -> Result<bool, Box<ProcessError>> {
        let keys = self.rows_to_delete.take();
        keys.iter().try_for_each(|key| self.put(cx, key, None))?;
        Ok(!keys.is_empty())
    }
}
