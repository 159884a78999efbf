//! Shows a table as it was when the update was sent that has last returned to its task.
//!
//! A task does not wait for the responses to its updates, so on a backlog its table is far ahead of them. Each update
//! therefore saves the row that it replaces, under its key and its number in a [`Sequence`], until it has returned.
//! The delayed row of a key is its first saved one, or else that of the table.
use std::{rc::Rc, sync::Arc};

use millstream_state::internal::Row;

use crate::{
    engine::{Change, NodeScope, ProcessError, ProcessResult, TaskContext},
    operators::{
        prefixed_keys::{OF_TASK, PrefixedKeys, put_prefix},
        sequence::Sequence,
    },
    serde::{
        BytesSerde, SerdeError, SharedSerde,
        framing::{Reader, put_value},
        read, write_key,
    },
    table::{
        faults,
        getter::{RowOf, ValueGetter, View},
    },
    topology::{
        StoreBuilder,
        keys::{Content, KeyCodec, KeyFormat},
        moves::{Destination, by_key},
    },
};

type Result<T> = std::result::Result<T, Box<ProcessError>>;

/// The number under which the latest row of a key is kept, if the table cannot provide it.
const LATEST: u64 = u64::MAX;

/// The build-time definition of a [`DelayedTable`].
pub(super) struct DelayPlan<K, V> {
    pub(super) store: Arc<str>,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    pub(super) table: View<K, V>,
    /// Whether the latest rows are copied too. That is needed if the timestamp of a replaced row is read, which an update
    /// does not have, or if rows expire without an update, as windows do.
    pub(super) copies_rows: bool,
}

impl<K: 'static, V: 'static> DelayPlan<K, V> {
    pub(super) fn define(&self) -> StoreBuilder {
        define(&self.store, Arc::new(self.key.clone()))
    }

    pub(super) fn open(self: &Arc<Self>, scope: &mut NodeScope<'_>) -> Result<Rc<DelayedTable<K, V>>> {
        Ok(Rc::new(DelayedTable {
            rows: SavedRows {
                node: scope.name().clone(),
                sequence: Sequence::open(scope, &self.store)?,
            },
            table: (self.table.factory)(scope)?,
            plan: self.clone(),
        }))
    }
}

fn define(name: &Arc<str>, prefix: Arc<dyn KeyCodec>) -> StoreBuilder {
    let rest: SharedSerde<Vec<u8>> = Arc::new(BytesSerde);
    let rest = Arc::new(rest);
    let codec = Arc::new(PrefixedKeys { prefix, rest });
    let mut store = Sequence::define(name).with_keys(KeyFormat {
        codec: codec.clone(),
        content: Content::Table,
        value: None,
    });
    store.mover = Some(Arc::new(move |router, _| {
        let codec = codec.clone();
        Ok(by_key(move |from, key| {
            match !key.starts_with(&[OF_TASK]) && key.ends_with(&LATEST.to_be_bytes()) {
                true => router.route(&*codec, from, key),
                false => Ok(Destination::Omitted),
            }
        }))
    }));
    store
}

/// The saved rows. Each is a timestamp (8), followed by a field if there was a row.
pub(super) struct SavedRows {
    node: Arc<str>,
    pub(super) sequence: Sequence,
}

fn row_key(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

impl SavedRows {
    fn range(&self, prefix: &[u8], to: u64, is_reverse: bool) -> Result<impl Iterator<Item = Result<Row>>> {
        // Starting at the first pending number also avoids the tombstones of a key with many updates.
        let (from, to) = (row_key(prefix, self.sequence.pending()?.start), row_key(prefix, to));
        let rows = self.sequence.store.range(Some(&from), Some(&to), is_reverse);
        Ok(rows.map(|row| row.map_err(|e| faults::store(&self.node, e))))
    }

    fn latest(&self, prefix: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut row = Vec::new();
        let found = self.sequence.store.get(&row_key(prefix, LATEST), &mut row);
        Ok(found.map_err(|e| faults::store(&self.node, e))?.map(|_| row))
    }

    /// Returns the last update of a key that has returned early.
    pub(super) fn last_held(&self, prefix: impl FnOnce() -> Result<Vec<u8>>) -> Result<Option<u64>> {
        let Some(last) = self.sequence.last_held()? else {
            return Ok(None);
        };
        let prefix = prefix()?;
        for row in self.range(&prefix, last, true)? {
            let number = self.sequence.read_number(&mut Reader(&row?.key[prefix.len()..]))?;
            if self.sequence.is_held(number)? {
                return Ok(Some(number));
            }
        }
        Ok(None)
    }

    /// Applies an update that has returned.
    pub(super) fn apply(&self, cx: &TaskContext, prefix: &[u8], number: u64) -> ProcessResult {
        self.sequence.advance(number)?;
        self.sequence.put(cx, &row_key(prefix, number), None)
    }
}

pub(super) struct DelayedTable<K, V> {
    pub(super) plan: Arc<DelayPlan<K, V>>,
    pub(super) rows: SavedRows,
    table: Rc<dyn ValueGetter<K, V>>,
}

impl<K, V> DelayedTable<K, V> {
    /// Returns the start of the keys of a row's saved versions.
    pub(super) fn prefix(&self, key: &K) -> Result<Vec<u8>> {
        let (mut bytes, mut prefix) = (Vec::new(), Vec::new());
        let written = write_key(&*self.plan.key, key, &mut bytes).and_then(|_| put_prefix(&bytes, &mut prefix));
        written.map_err(|e| faults::write("key", &self.rows.node, e))?;
        Ok(prefix)
    }

    fn encode(&self, row: Option<&V>, timestamp: i64) -> Result<Vec<u8>> {
        let mut bytes = timestamp.to_be_bytes().to_vec();
        let written = row.map_or(Ok(()), |row| put_value(&*self.plan.value, row, &mut bytes));
        written.map_err(|e| faults::write("value", &self.rows.node, e))?;
        Ok(bytes)
    }

    /// An unreadable row was an error when it arrived, so the join has no result for it. It is saved as absent, because the
    /// update that corrects it must not fail too.
    fn encode_replaced(&self, row: Option<&V>) -> Vec<u8> {
        (self.encode(row, 0)).unwrap_or_else(|_| 0_i64.to_be_bytes().to_vec())
    }

    fn decode(&self, bytes: &[u8]) -> std::result::Result<RowOf<V>, SerdeError> {
        let mut reader = Reader(bytes);
        let timestamp = reader.long()?;
        let row = (!reader.is_empty()).then(|| read(&*self.plan.value, reader.field()?));
        Ok(row.transpose()?.map(|row| (row, timestamp)))
    }

    /// Hides an update, and returns the number with which it must return.
    pub(super) fn defer(&self, cx: &TaskContext, change: &Change<'_, K, V>) -> Result<u64> {
        let (prefix, sequence) = (self.prefix(change.key)?, &self.rows.sequence);
        let copy = self.plan.copies_rows.then(|| self.rows.latest(&prefix)).transpose()?;
        let old = copy.flatten().unwrap_or_else(|| self.encode_replaced(change.old));
        // Only a row that can be saved now can be shown once it is replaced.
        let new = change
            .new
            .map(|row| self.encode(Some(row), change.timestamp))
            .transpose()?;
        if self.plan.copies_rows {
            sequence.put(cx, &row_key(&prefix, LATEST), new.as_deref())?;
        }
        let number = sequence.pending()?.end;
        sequence.send(|number| sequence.put(cx, &row_key(&prefix, number), Some(&old)).map(|()| true))?;
        Ok(number)
    }
}

impl<K, V> ValueGetter<K, V> for DelayedTable<K, V> {
    fn get(&self, cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<V>> {
        let rows = &self.rows;
        if (self.plan.copies_rows || !rows.sequence.pending()?.is_empty())
            && let Some(row) = rows.range(&self.prefix(key)?, LATEST, false)?.next().transpose()?
        {
            return (self.decode(&row.value)).map_err(|e| faults::row::<V>(&rows.node, &self.plan.store, e));
        }
        self.table.get(cx, key, key_bytes)
    }
}
