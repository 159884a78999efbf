//! Remembers what an operator has emitted for each row of a table, so that a retraction does not depend on a function
//! that may have changed since.
//!
//! Only `group_by` and a foreign-key join retract a value, so they store it. The operators before them must only not
//! lose a deletion, so those that omit tombstones store their keys. `topology/emitted.rs` adds the stores.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::{
    StateError, StoreKind,
    internal::{KeyValueStore, RecordContext, Row, WindowStore},
};

use super::{
    KTable, encode, faults, getter, scan,
    store::TableStore,
    view::{Lineage, WindowRetention},
};
use crate::{
    engine::{Change, NodeScope, ProcessError, ProcessResult, TaskContext},
    serde::{Serde, SerdeError, SharedSerde, write},
    topology::{
        Builder, StoreBuilder,
        emitted::Retraction,
        keys::{Content, KeyFormat},
        manifest::EMITTED,
        manifest::{Kind, Settings},
    },
};

/// The build-time definition of a store of emitted results.
pub(crate) struct EmittedPlan<K> {
    key: SharedSerde<K>,
    windows: Option<WindowRetention<K>>,
    is_computed: bool,
}

impl<K: 'static> EmittedPlan<K> {
    /// Plans a store with the keys of `table`. Returns `None` for final results, which are never retracted.
    #[track_caller]
    pub(crate) fn of<V>(table: &KTable<K, V>, builder: &mut Builder, lineage: &Lineage<K>) -> Option<Arc<Self>> {
        if lineage.is_final {
            return None;
        }
        Some(Arc::new(Self {
            key: builder.resolve_serde(&table.name, None, table.key_serde.as_ref()),
            is_computed: lineage.is_computed,
            windows: lineage.windows.filter(|(_, retention_ms)| *retention_ms < i64::MAX),
        }))
    }

    pub(crate) fn omits(&self, operator: &'static str, name: Option<Arc<str>>) -> Retraction {
        let store = self.store();
        Retraction::Omits { operator, name, store }
    }

    pub(crate) fn sends(&self, name: Arc<str>) -> Retraction {
        Retraction::Sends {
            name,
            is_computed: self.is_computed,
            store: self.store(),
        }
    }

    /// Returns the store, which has no name yet.
    fn store(&self) -> StoreBuilder {
        let kind = match self.windows {
            None => StoreKind::KeyValue { timestamped: true },
            // A window is deleted without a tombstone, so its row must expire here too.
            Some((_, retention_ms)) => StoreKind::Window {
                timestamped: true,
                window_size_ms: 1,
                retention_ms: retention_ms + 1,
                segment_interval_ms: (retention_ms / 2).max(60_000),
                retain_duplicates: false,
            },
        };
        let mut store = StoreBuilder::persistent(EMITTED.into(), kind, Settings::of(Kind::Table));
        store.default_backend = true;
        store.with_keys(KeyFormat {
            codec: Arc::new(self.key.clone()),
            content: Content::Table,
            value: None,
        })
    }
}

enum Rows<K> {
    Plain(Rc<KeyValueStore>),
    Windowed(Rc<WindowStore>, fn(&K) -> i64),
}

/// The last result of type `T` that an operator has emitted for each key.
pub(crate) struct Emitted<K, T> {
    node: Arc<str>,
    store: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<T>,
    rows: Rows<K>,
    /// Whether an unchanged result is written too, because its timestamp is read.
    keeps_timestamps: bool,
    buffers: RefCell<[Vec<u8>; 3]>,
}

/// What an operator has emitted for a key.
enum Previous<T> {
    Known(Option<T>),
    /// There is no store, or the window has expired from it while a cache or a join delayed the update.
    Unknown,
}

impl<K: 'static, T: 'static> Emitted<K, T> {
    /// Opens the store of an operator, if the topology has added it. It is added after all others.
    pub(crate) fn open(
        scope: &mut NodeScope<'_>,
        plan: Option<&EmittedPlan<K>>,
        value: SharedSerde<T>,
    ) -> Result<Option<Self>, Box<ProcessError>> {
        let Some((plan, store)) = plan.zip(scope.stores().last().cloned()) else {
            return Ok(None);
        };
        scope.hooks.table.emitted = Some(store.clone());
        Ok(Some(Self {
            node: scope.name().clone(),
            key: plan.key.clone(),
            value,
            rows: match plan.windows {
                None => Rows::Plain(getter::key_value(scope, &store)?),
                Some((time_of, _)) => Rows::Windowed(getter::window(scope, &store)?, time_of),
            },
            store,
            keeps_timestamps: false,
            buffers: RefCell::default(),
        }))
    }

    /// Makes the stored results the rows with which a new operator downstream is back-filled.
    pub(crate) fn register_backfill_scan(
        &mut self,
        scope: &mut NodeScope<'_>,
        forward: impl Fn(&TaskContext, T, &RecordContext) -> ProcessResult + 'static,
    ) {
        self.keeps_timestamps = true;
        let (node, store, value) = (self.node.clone(), self.store.clone(), self.value.clone());
        let forward = move |cx: &TaskContext, row: &Row, context: &RecordContext| {
            let result = encode::decode(&node, &store, &value, &row.value)?;
            cx.with_context(context, || forward(cx, result, context))
        };
        match &self.rows {
            Rows::Plain(rows) => scan::register(scope, &self.store, TableStore::Plain(rows.clone()), forward),
            Rows::Windowed(rows, _) => scan::register(scope, &self.store, rows.clone(), forward),
        }
    }
}

impl<K, T> Emitted<K, T> {
    /// Stores the result of an update, and returns the previous one. If it cannot be stored and the handler skips
    /// that, `new` becomes `None`, because it could never be retracted.
    fn replace<V>(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        new: &mut Option<T>,
    ) -> Result<Previous<T>, Box<ProcessError>> {
        let [key, old_bytes, new_bytes] = &mut *self.buffers.borrow_mut();
        let key = encode::key(&self.node, &self.key, change.key, None, key)?;
        let store_error = |error| faults::store(&self.node, error);
        let found = match &self.rows {
            Rows::Plain(rows) => rows.get(key, old_bytes),
            Rows::Windowed(rows, time_of) if time_of(change.key) < rows.readable_from(rows.observed_time()) => {
                return Ok(Previous::Unknown);
            }
            Rows::Windowed(rows, time_of) => rows.get(key, time_of(change.key), old_bytes),
        };
        let old_bytes = found.map_err(store_error)?.map(|_| old_bytes.as_slice());
        let old = old_bytes
            .map(|bytes| encode::decode(&self.node, &self.store, &self.value, bytes))
            .transpose()?;
        if let Some(result) = new {
            let stored = match write(&*self.value, result, new_bytes) {
                Ok(_) if !self.keeps_timestamps && old_bytes == Some(new_bytes.as_slice()) => Ok(()),
                Ok(_) => self.put(cx, change, key, Some(new_bytes)).map_err(store_error),
                Err(error) => Err(faults::write("value", &self.node, error)),
            };
            if let Err(error) = stored {
                *new = cx.new_row_failed(error, change)?;
            }
        }
        if new.is_none() && old.is_some() {
            self.put(cx, change, key, None).map_err(store_error)?;
        }
        Ok(Previous::Known(old))
    }

    fn put<V>(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), StateError> {
        let context = cx.update_context(change.timestamp, change.headers);
        match &self.rows {
            Rows::Plain(rows) => rows.put(key, value, change.timestamp, &context),
            Rows::Windowed(rows, time_of) => rows
                .put(key, value, time_of(change.key), change.timestamp, &context)
                .map(drop),
        }
    }
}

/// Returns the old and the new result of an update. `compute` gives the old one only if `emitted` does not have it.
#[inline]
pub(crate) fn old_and_new<K, V, T>(
    cx: &TaskContext,
    change: &Change<'_, K, V>,
    emitted: Option<&Emitted<K, T>>,
    compute: impl Fn(Option<&V>) -> Result<Option<T>, Box<ProcessError>>,
) -> Result<[Option<T>; 2], Box<ProcessError>> {
    let mut new = compute(change.new).or_else(|error| cx.new_row_failed(error, change))?;
    let previous = match emitted {
        Some(emitted) => emitted.replace(cx, change, &mut new)?,
        None => Previous::Unknown,
    };
    let old = match previous {
        Previous::Known(old) => old,
        Previous::Unknown => compute(change.old).or_else(|error| cx.stored_row_failed(error))?,
    };
    Ok([old, new])
}

/// The keys for which a filter or a join without a store has emitted a row.
pub(crate) struct EmittedKeys<K> {
    /// `None` if the operators downstream ignore a redundant tombstone.
    keys: Option<Emitted<K, ()>>,
    is_backfilling: bool,
}

impl<K: 'static> EmittedKeys<K> {
    /// Returns `None` if the operator relies on the old values of its input.
    pub(crate) fn open(
        scope: &mut NodeScope<'_>,
        plan: Option<&EmittedPlan<K>>,
    ) -> Result<Option<Self>, Box<ProcessError>> {
        if plan.is_none() || !scope.context().retracts_emitted {
            return Ok(None);
        }
        let keys = Emitted::open(scope, plan, Arc::new(PresenceSerde))?;
        scope.hooks.table.emits_keys_only = true;
        Ok(Some(Self {
            keys,
            is_backfilling: scope.is_backfilling,
        }))
    }

    /// Records whether the key now has a row, and returns whether it may have had one.
    pub(crate) fn update<V>(&self, cx: &TaskContext, change: &Change<'_, K, V>) -> Result<bool, Box<ProcessError>> {
        match &self.keys {
            // A back-fill does not reach the existing operators, so they keep a row that a changed function rejects.
            _ if self.is_backfilling && change.new.is_none() => Ok(false),
            None => Ok(true),
            Some(keys) => Ok(!matches!(
                keys.replace(cx, change, &mut change.new.map(|_| ()))?,
                Previous::Known(None)
            )),
        }
    }
}

struct PresenceSerde;

impl Serde<()> for PresenceSerde {
    fn serialize(&self, (): &(), out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.push(1);
        Ok(())
    }
    fn deserialize(&self, _: &[u8]) -> Result<(), SerdeError> {
        Ok(())
    }
}
