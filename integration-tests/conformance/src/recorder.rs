//! Records the side effects of a run: `peek` and `foreach` calls, branches, and the index of the current event.
use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicI64, Ordering},
};

use serde_json::{Map, Value as Json, json};

use crate::value::Dyn;

/// The side effects of a run. It is shared with the functions of the topology, which must be `Send + Sync`.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The index of the test case's event that is being processed, or -1 before the first event.
    event_index: AtomicI64,
    peeks: Mutex<Vec<Json>>,
    branches: Mutex<Map<String, Json>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            event_index: AtomicI64::new(-1),
            peeks: Mutex::default(),
            branches: Mutex::default(),
        }
    }
}

impl Recorder {
    pub(crate) fn event_index(&self) -> i64 {
        self.event_index.load(Ordering::Relaxed)
    }

    pub(crate) fn set_event_index(&self, event: i64) {
        self.event_index.store(event, Ordering::Relaxed);
    }

    pub(crate) fn peek(&self, id: Option<&str>, key: &Dyn, value: &Dyn) {
        let seen = json!({"at": self.event_index(), "id": id, "key": key.to_json(), "value": value.to_json()});
        self.peeks.lock().unwrap_or_else(PoisonError::into_inner).push(seen);
    }

    pub(crate) fn record_branches(&self, split: &str, names: Json) {
        let mut branches = self.branches.lock().unwrap_or_else(PoisonError::into_inner);
        branches.insert(split.to_owned(), names);
    }

    pub(crate) fn branches(&self) -> Map<String, Json> {
        self.branches.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn take_peeks(&self) -> Vec<Json> {
        std::mem::take(&mut self.peeks.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
