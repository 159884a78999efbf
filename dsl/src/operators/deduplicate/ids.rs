//! A store of the IDs that `deduplicate` has forwarded, each under the timestamp of its record.
use std::{rc::Rc, sync::Arc};

use millstream_state::{Headers, internal::WindowStore};

use crate::{
    engine::{NodeScope, ProcessError, TaskContext},
    table::{faults, getter},
};

type Result<T> = std::result::Result<T, Box<ProcessError>>;

/// In a dead letter, names the store that has its ID. If the letter is sent again, it is no duplicate of itself.
const PASSED_HEADER: &str = "millstream.deduplicated";

pub(super) struct SeenIds {
    name: Arc<str>,
    pub(super) store: Rc<WindowStore>,
    pub(super) within_ms: i64,
}

/// Whether a record is the dead letter of one that has passed `store`.
pub(super) fn has_passed(headers: &Headers, store: &str) -> bool {
    let mut found = false;
    headers.for_each(|name, value| found |= name == PASSED_HEADER && value == Some(store.as_bytes()));
    found
}

/// Runs the operators downstream for a record that has passed `store`.
pub(super) fn pass<T>(cx: &TaskContext, store: &str, forward: impl FnOnce() -> T) -> T {
    cx.effects
        .marking_dead_letters(PASSED_HEADER, store.as_bytes(), forward)
}

impl SeenIds {
    pub(super) fn open(scope: &NodeScope<'_>, name: &Arc<str>, within_ms: i64) -> Result<Self> {
        Ok(Self {
            name: name.clone(),
            store: getter::window(scope, name)?,
            within_ms,
        })
    }

    fn earliest(&self, time: i64) -> i64 {
        time.saturating_sub(self.within_ms).max(0)
    }

    /// Returns the value of the ID that makes a record of this time a duplicate.
    pub(super) fn original(&self, id: &[u8], time: i64) -> Result<Option<Rc<[u8]>>> {
        if self.earliest(time) > self.store.observed_time() {
            return Ok(None);
        }
        let mut rows = (self.store).fetch(id, self.earliest(time), time.saturating_add(self.within_ms), false);
        let row = rows.next().transpose().map_err(|e| faults::store(&self.name, e))?;
        Ok(row.map(|row| row.value))
    }

    /// Returns false if the time has expired.
    pub(super) fn put(&self, cx: &TaskContext, id: &[u8], value: &[u8], time: i64) -> Result<bool> {
        let context = cx.update_context(time, cx.no_headers());
        let written = self.store.put(id, Some(value), time, time, &context);
        written.map_err(|e| faults::store(&self.name, e))
    }

    /// Stores an ID that has no original, and counts its record as late if an original could have expired.
    pub(super) fn insert(&self, cx: &TaskContext, id: &[u8], value: &[u8], time: i64) -> Result<()> {
        if !self.put(cx, id, value, time)? {
            cx.count_late_record(&self.name);
        } else if self.earliest(time) < self.store.readable_from(self.store.observed_time()) {
            cx.count_expired_lookup(&self.name);
        }
        Ok(())
    }

    /// Stores an ID unless it is a duplicate, and returns whether it is new.
    pub(super) fn admit(&self, cx: &TaskContext, id: &[u8], time: i64) -> Result<bool> {
        let is_new = self.original(id, time)?.is_none();
        if is_new {
            self.insert(cx, id, &[], time)?;
        }
        Ok(is_new)
    }
}
