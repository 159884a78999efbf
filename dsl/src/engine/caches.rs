//! The record caches of tables. A flush writes the cached updates to the changelog and forwards them downstream.
//! The runtime flushes one cache at a time, so that it can measure how much work each flush causes.
use std::{rc::Rc, sync::Arc};

use millstream_state::internal::StoreIndex;

use super::{NodeScope, ProcessResult, SourceIndex, TaskContext, TaskGraph};

type Flush = Rc<dyn Fn(&TaskContext) -> ProcessResult>;

/// The record cache of a table.
#[derive(Clone)]
pub struct TableCache {
    store: StoreIndex,
    operator: Arc<str>,
    context: Rc<TaskContext>,
    flush: Flush,
    only_writes: bool,
    pub(crate) feeds_join: bool,
}
millstream_record::opaque_debug!(TableCache);

impl TableCache {
    /// Returns the number of cached updates.
    pub fn updates(&self) -> usize {
        self.context.state().cached_updates(self.store)
    }

    /// Returns the store that the cache belongs to.
    pub fn store(&self) -> StoreIndex {
        self.store
    }

    /// Returns the name of the operator that writes the table.
    pub fn operator(&self) -> &Arc<str> {
        &self.operator
    }

    /// Returns whether the updates go only to sinks, which makes them cheap to flush.
    pub fn only_writes(&self) -> bool {
        self.only_writes
    }

    /// Logs and forwards at most `updates` entries, least recently updated first.
    pub fn flush(&self, updates: usize) -> ProcessResult {
        self.context.state().limit_next_flush(self.store, updates);
        (self.flush)(&self.context)
    }

    /// Logs and forwards all cached updates, if there are any.
    pub(super) fn drain(&self) -> ProcessResult {
        if self.updates() > 0 {
            self.flush(usize::MAX)
        } else {
            Ok(())
        }
    }
}

impl NodeScope<'_> {
    /// Like [`on_flush`](Self::on_flush), for a function that forwards the record cache of `store`.
    pub(crate) fn on_cache_flush(
        &mut self,
        store: StoreIndex,
        f: impl Fn(&TaskContext) -> ProcessResult + Clone + 'static,
    ) {
        let cache = TableCache {
            store,
            operator: self.name.clone(),
            context: self.context.clone(),
            flush: Rc::new(f.clone()),
            only_writes: self.children_only_write(),
            feeds_join: self.feeds_join(),
        };
        self.hooks.caches.push(cache);
        self.on_flush(f);
    }

    pub(crate) fn feeds_join(&self) -> bool {
        self.children.iter().any(|(_, port)| port.feeds_join)
    }

    pub(crate) fn children_only_write(&self) -> bool {
        self.children.iter().all(|(_, port)| port.only_writes)
    }
}

impl TaskGraph {
    /// Flushes the caches upstream of table joins if the previous record came from a different source.
    ///
    /// Each side of a join looks up the other table through that table's cache, so it sees updates that the join has
    /// not received yet. The two caches must therefore not hold updates at the same time. For example, if both held a
    /// deletion of the same key, neither side would find a matching row, and the join result would not be deleted.
    /// Likewise, a row that is joined while cached, and deleted before it is flushed, would keep its join result.
    #[inline]
    pub(super) fn flush_on_source_change(&self, source: SourceIndex) -> ProcessResult {
        if self.last_source.replace(Some(source)) == Some(source) {
            return Ok(());
        }
        let mut caches = self.hooks.caches.iter().filter(|cache| cache.feeds_join);
        caches.try_for_each(TableCache::drain)
    }

    /// Returns the record caches of tables, upstream ones first.
    pub fn table_caches(&self) -> &[TableCache] {
        &self.hooks.caches
    }
}
