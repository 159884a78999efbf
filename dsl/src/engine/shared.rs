//! State that the operators of a task share: named objects and the emit interval.
use std::{
    any::Any,
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::Rc,
};

use super::{TaskContext, TaskGraph};

/// The default of `TaskGraph::set_emit_interval_ms`. It is the default of two internal settings of Kafka Streams:
/// `__emit.interval.ms.kstreams.windowed.aggregation__` and `..outer.join.spurious.results.fix__`.
const EMIT_INTERVAL_MS: i64 = 1_000;

pub(super) struct SharedObjects {
    objects: RefCell<HashMap<String, Rc<dyn Any>>>,
    emit_interval_ms: Cell<i64>,
}
impl Default for SharedObjects {
    fn default() -> Self {
        Self {
            objects: RefCell::default(),
            emit_interval_ms: Cell::new(EMIT_INTERVAL_MS),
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
    /// Returns the minimum wall-clock interval, in milliseconds, between checks for due results.
    pub(crate) fn emit_interval_ms(&self) -> i64 {
        if self.time.emits_promptly.get() {
            0
        } else {
            self.shared.emit_interval_ms.get()
        }
    }
}

impl TaskGraph {
    /// Sets the minimum wall-clock interval, in milliseconds, between emissions of closed windows and unmatched join
    /// results. Default: 1000. Test drivers use 0, which emits each result as soon as it is due.
    pub fn set_emit_interval_ms(&self, interval_ms: i64) {
        self.context.shared.emit_interval_ms.set(interval_ms);
    }
}
