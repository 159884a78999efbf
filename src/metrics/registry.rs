//! The registry in which threads publish metrics. Each stream thread writes only to its own *cell*, a locked snapshot.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use super::{
    activity::ThreadTime,
    memory::MemoryReport,
    stores::RestoreProgress,
    thread::{ThreadCell, ThreadSnapshot},
};
use crate::{cluster::internal::ReadFailures, dsl::engine::DroppedRecords, hosting::views::Views};

/// All metrics other than the instance-wide counters.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    /// The cell of each stream thread, by thread index from 0.
    threads: Mutex<BTreeMap<usize, ThreadCell>>,
    pub(crate) stores: RestoreProgress,
    #[cfg(feature = "http")]
    pub(crate) history: super::history::History,
    pub(crate) read_failures: ReadFailures,
    pub(crate) connectors: crate::connect::status::Statuses,
    globals_dropped: Mutex<DroppedRecords>,
    pub(crate) limits: OnceLock<MemoryReport>,
    /// The read views of the local tasks, which report the sizes of their stores.
    pub(crate) views: OnceLock<Arc<Views>>,
    pub(crate) calls: OnceLock<Arc<crate::dsl::internal::calls::CallRuntime>>,
}

impl Registry {
    /// Returns the cell of a stream thread. A replacement thread continues the counters of its predecessor.
    pub(crate) fn cell(&self, thread: usize) -> ThreadCell {
        lock(&self.threads).entry(thread).or_default().clone()
    }

    pub(crate) fn thread_time(&self, thread: usize) -> ThreadTime {
        lock(&self.cell(thread)).time.clone()
    }

    pub(super) fn threads(&self) -> Vec<(usize, ThreadSnapshot)> {
        let cells: Vec<(usize, ThreadCell)> = lock(&self.threads).iter().map(|(n, c)| (*n, Arc::clone(c))).collect();
        cells.into_iter().map(|(n, cell)| (n, lock(&cell).clone())).collect()
    }

    pub(crate) fn dropped_by_globals(&self, dropped: &DroppedRecords) {
        lock(&self.globals_dropped).add(dropped);
    }

    pub(super) fn globals_dropped(&self) -> DroppedRecords {
        *lock(&self.globals_dropped)
    }
}

pub(super) fn lock<T>(cell: &Mutex<T>) -> MutexGuard<'_, T> {
    cell.lock().unwrap_or_else(PoisonError::into_inner)
}
