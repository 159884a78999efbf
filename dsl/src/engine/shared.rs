//! State that the operators of a task share: named objects, the emit interval, and the counts of joins without a row.
use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
    sync::Arc,
};

use super::TaskContext;

/// The default of `TaskGraph::set_emit_interval_ms`. It is the default of two internal settings of Kafka Streams:
/// `__emit.interval.ms.kstreams.windowed.aggregation__` and `..outer.join.spurious.results.fix__`.
const EMIT_INTERVAL_MS: i64 = 1_000;

pub(super) struct SharedObjects {
    objects: RefCell<HashMap<String, Rc<dyn Any>>>,
    pub(super) emit_interval_ms: Cell<i64>,
    unmatched: RefCell<Vec<(Arc<str>, u64)>>,
}
impl Default for SharedObjects {
    fn default() -> Self {
        Self {
            objects: RefCell::default(),
            emit_interval_ms: Cell::new(EMIT_INTERVAL_MS),
            unmatched: RefCell::default(),
        }
    }
}

impl TaskContext {
    /// Returns the object with this name, creating it on first use. Objects are identified by name and type, so the
    /// same name with a different `T` returns a separate object.
    pub(crate) fn shared<T: Default + 'static>(&self, name: &str) -> Rc<T> {
        let name = format!("{name}/{}", std::any::type_name::<T>());
        let mut objects = self.shared.objects.borrow_mut();
        let object = objects.entry(name).or_insert_with(|| Rc::new(T::default())).clone();
        object.downcast().unwrap_or_default()
    }
    /// Counts records for which an inner join has found no row.
    pub(crate) fn count_unmatched(&self, join: &Arc<str>, records: u64) {
        let mut all = self.shared.unmatched.borrow_mut();
        match all.iter_mut().find(|(known, _)| known == join) {
            Some((_, count)) => *count += records,
            None => all.push((join.clone(), records)),
        }
    }
    /// Returns that count for each inner join of a stream with a table.
    pub fn unmatched_records(&self) -> Vec<(Arc<str>, u64)> {
        self.shared.unmatched.borrow().clone()
    }
    /// Returns the minimum wall-clock interval, in milliseconds, between checks for due results.
    pub(crate) fn emit_interval_ms(&self) -> i64 {
        if self.time.emits_promptly.get() {
            0
        } else {
            self.shared.emit_interval_ms.get()
        }
    }
}
