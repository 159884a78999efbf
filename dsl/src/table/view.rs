//! The build-time state of a table: whether it is materialized, whether it sends old values, and how it is read.
//!
//! A later DSL call can still change the flags `materialized` and `send_old`: a join needs lookups, and a grouping
//! needs old values. The flags are therefore `Cell`s, which the table's graph node reads only when `build()` runs.
use std::{cell::Cell, collections::BTreeSet, rc::Rc, sync::Arc};

use crate::{
    serde::SharedSerde,
    store::Queryable,
    topology::{BuilderRef, GraphId},
    window::Windowed,
};

use super::{
    KTable, PlannedStore,
    getter::{View, session_view, window_view},
    output::RowsPlan,
};

/// A function that returns the time of a windowed key, and for how many milliseconds after it the row can change.
pub(crate) type WindowRetention<K> = (fn(&K) -> i64, i64);

/// How the rows of a table come about. The default describes a key-value store.
pub(crate) struct Lineage<K> {
    /// Whether old values and lookups call a user function again.
    pub(crate) is_computed: bool,
    /// Whether each row is emitted once and never retracted.
    pub(crate) is_final: bool,
    pub(crate) windows: Option<WindowRetention<K>>,
}
impl<K> Default for Lineage<K> {
    fn default() -> Self {
        Self {
            is_computed: false,
            is_final: false,
            windows: None,
        }
    }
}

/// The build-time state that a table's handles share.
pub(crate) trait TableView<K, V> {
    /// Enables old values in updates. Without `force`, returns false if that would require materializing the table.
    fn enable_old_values(&self, force: bool) -> bool;
    /// Returns whether this or an upstream table is versioned, so that updates may be marked as out of order.
    fn is_versioned(&self) -> bool {
        false
    }
    fn lineage(&self) -> Lineage<K> {
        Lineage::default()
    }
    /// Returns the view for lookups. The call materializes a source table. Returns `None` if the table is the result of
    /// a foreign-key join and has no serde. That join reports the missing serde as a build error.
    fn view(&self) -> Option<View<K, V>>;
    /// Returns the store for queries, or `None` if the table has no store. The call materializes a source table.
    fn queryable(&self) -> Option<Queryable<K, V>> {
        None
    }
}

/// A source table, materialized only on demand.
pub(crate) struct SourceView<K, V> {
    pub(crate) store: Arc<str>,
    pub(crate) plan: Option<RowsPlan<K, V>>,
    pub(crate) materialized: Cell<bool>,
    pub(crate) versioned: bool,
    pub(crate) send_old: Cell<bool>,
}
impl<K: 'static, V: 'static> TableView<K, V> for SourceView<K, V> {
    fn enable_old_values(&self, force: bool) -> bool {
        if !force && !self.materialized.get() {
            return false;
        }
        self.materialized.set(true);
        self.send_old.set(true);
        true
    }
    fn is_versioned(&self) -> bool {
        self.versioned
    }
    fn view(&self) -> Option<View<K, V>> {
        self.materialized.set(true);
        self.plan.as_ref().map(RowsPlan::view)
    }
    fn queryable(&self) -> Option<Queryable<K, V>> {
        self.materialized.set(true);
        Some(Queryable::of(self.store.clone()))
    }
}

/// A table that always has a store: an aggregation.
pub(crate) struct StoredView<K, V> {
    plan: RowsPlan<K, V>,
    pub(crate) send_old: Rc<Cell<bool>>,
}
impl<K: 'static, V: 'static> StoredView<K, V> {
    pub(crate) fn new(plan: &RowsPlan<K, V>) -> Self {
        Self {
            plan: plan.clone(),
            send_old: Rc::default(),
        }
    }

    /// Returns the table of the node that writes the store.
    pub(crate) fn into_table(
        self,
        builder: &BuilderRef,
        (node, name): (GraphId, Arc<str>),
        sources: Arc<BTreeSet<Arc<str>>>,
        queryable: Option<Arc<str>>,
    ) -> KTable<K, V> {
        KTable {
            builder: builder.clone(),
            node,
            name,
            key_serde: Some(self.plan.key.clone()),
            value_serde: Some(self.plan.value.clone()),
            sources,
            queryable,
            view: Rc::new(self),
        }
    }
}
impl<K: 'static, V: 'static> TableView<K, V> for StoredView<K, V> {
    fn enable_old_values(&self, _force: bool) -> bool {
        self.send_old.set(true);
        true
    }
    fn is_versioned(&self) -> bool {
        self.plan.versioned
    }
    fn view(&self) -> Option<View<K, V>> {
        Some(self.plan.view())
    }
    fn queryable(&self) -> Option<Queryable<K, V>> {
        Some(Queryable::of(self.plan.store.clone()))
    }
}

/// Derives a table's view from that of the upstream table.
pub(crate) type Derive<K, V, V2> = Box<dyn Fn(View<K, V>) -> View<K, V2>>;

/// A table derived from another one, which may or may not be materialized.
pub(crate) struct DerivedView<K, V, V2> {
    parent: KTable<K, V>,
    derive: Derive<K, V, V2>,
    stored: Option<RowsPlan<K, V2>>,
    send_old: Cell<bool>,
}
impl<K, V, V2> DerivedView<K, V, V2> {
    pub(crate) fn new(
        parent: &KTable<K, V>,
        planned: Option<&PlannedStore<RowsPlan<K, V2>>>,
        derive: Derive<K, V, V2>,
    ) -> Self {
        Self {
            parent: parent.clone(),
            derive,
            stored: planned.map(|planned| planned.plan.clone()),
            send_old: Cell::new(false),
        }
    }
    pub(crate) fn sends_old(&self) -> bool {
        self.send_old.get()
    }
    /// Enables old values if that needs no additional store.
    pub(crate) fn send_old_if_known(&self)
    where
        K: 'static,
        V: 'static,
    {
        self.send_old.set(self.parent.view.enable_old_values(false));
    }
}
impl<K: 'static, V: 'static, V2: 'static> TableView<K, V2> for DerivedView<K, V, V2> {
    fn enable_old_values(&self, force: bool) -> bool {
        if self.stored.is_some() || self.parent.view.enable_old_values(force) {
            self.send_old.set(true);
        }
        self.send_old.get()
    }
    fn is_versioned(&self) -> bool {
        match &self.stored {
            Some(stored) => stored.versioned,
            None => self.parent.view.is_versioned(),
        }
    }
    fn lineage(&self) -> Lineage<K> {
        match self.stored {
            Some(_) => Lineage::default(),
            None => Lineage {
                is_computed: true,
                ..self.parent.view.lineage()
            },
        }
    }
    fn view(&self) -> Option<View<K, V2>> {
        match &self.stored {
            Some(stored) => Some(stored.view()),
            None => self.parent.view.view().map(&self.derive),
        }
    }
    fn queryable(&self) -> Option<Queryable<K, V2>> {
        self.stored.as_ref().map(|stored| Queryable::of(stored.store.clone()))
    }
}

/// A windowed aggregation; the key serde is that of the key inside the window.
pub(crate) struct WindowStoredView<K, V> {
    pub(crate) store: Arc<str>,
    pub(crate) serdes: (SharedSerde<K>, SharedSerde<V>),
    /// Whether the store holds sessions.
    pub(crate) sessions: bool,
    pub(crate) is_final: bool,
    pub(crate) retention_ms: i64,
    pub(crate) send_old: Rc<Cell<bool>>,
}
impl<K: 'static, V: 'static> TableView<Windowed<K>, V> for WindowStoredView<K, V> {
    fn enable_old_values(&self, _force: bool) -> bool {
        self.send_old.set(true);
        true
    }
    fn lineage(&self) -> Lineage<Windowed<K>> {
        let time_of: fn(&Windowed<K>) -> i64 = if self.sessions {
            |key| key.window.end
        } else {
            |key| key.window.start
        };
        Lineage {
            is_computed: false,
            is_final: self.is_final,
            windows: Some((time_of, self.retention_ms)),
        }
    }
    fn view(&self) -> Option<View<Windowed<K>, V>> {
        let read = if self.sessions { session_view } else { window_view };
        Some(read(self.store.clone(), self.serdes.clone()))
    }
    fn queryable(&self) -> Option<Queryable<Windowed<K>, V>> {
        Some(Queryable::of_windows(self.store.clone()))
    }
}
