//! Records when a task's local state was last *complete*, that is, up to date with its changelogs.
//!
//! Compaction removes a tombstone after `delete.retention.ms`. State that has been behind for longer may have missed a
//! tombstone, and would keep the deleted row even after catching up. To detect this, the time of completeness is stored
//! with the rows. The caller supplies the time, because this crate reads no clock.
use crate::{Result, TaskDatabase, TaskState};

const METADATA_KEY: &str = "whole-at-ms";
/// The time is rewritten when it has changed by this much.
const WRITE_INTERVAL_MS: u64 = 60_000;

/// Returns whether the time has changed by at least `WRITE_INTERVAL_MS`, in either direction, because a clock can be
/// set back.
fn needs_rewrite(before_ms: Option<i64>, at_ms: i64) -> bool {
    before_ms.is_none_or(|before| before.abs_diff(at_ms) >= WRITE_INTERVAL_MS)
}

impl TaskDatabase {
    /// Returns when the state was last complete, in milliseconds since the epoch. If no such time is stored, returns
    /// the modification time of the files. Returns `None` if that is unknown too.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn whole_at_ms(&self) -> Result<Option<i64>> {
        Ok(self.stored_complete_time_ms()?.or(self.last_written_ms()))
    }

    fn stored_complete_time_ms(&self) -> Result<Option<i64>> {
        let stored_time = self.note(METADATA_KEY)?.and_then(|value| value.try_into().ok());
        Ok(stored_time.map(i64::from_be_bytes))
    }

    /// Records that the state was complete at `at_ms`. Writes nothing if the stored time differs by less than a minute.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn set_whole_at_ms(&mut self, at_ms: i64) -> Result<()> {
        if !needs_rewrite(self.stored_complete_time_ms()?, at_ms) {
            return Ok(());
        }
        self.write_note(METADATA_KEY, &at_ms.to_be_bytes())
    }
}

impl TaskState {
    /// Records that the state of the next commit is complete at `at_ms`. Returns whether that commit will store the
    /// time, which happens about once a minute.
    pub fn is_whole_at_ms(&self, at_ms: i64) -> bool {
        let changed = needs_rewrite(self.last_complete_time().get(), at_ms);
        if changed {
            self.last_complete_time().set(Some(at_ms));
            self.note(METADATA_KEY, &at_ms.to_be_bytes());
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use crate::{MemoryDisk, NoChangelog, StateEngine, TaskState};

    #[test]
    fn completeness_time_is_written_at_most_once_a_minute() {
        let engine = StateEngine::on_memory_disk(&MemoryDisk::new("p"));
        let mut database = engine.open_task("0_0", &[]).unwrap();
        assert_eq!(database.whole_at_ms().unwrap(), None);
        // In the last case, the clock was set back.
        for (at_ms, stored_time) in [
            (1_000_000, 1_000_000),
            (1_059_999, 1_000_000),
            (1_060_000, 1_060_000),
            (500, 500),
        ] {
            let state = TaskState::new(database, Rc::new(NoChangelog), 0);
            state.is_whole_at_ms(at_ms);
            state.commit(&[]).unwrap();
            database = state.into_database().unwrap();
            assert_eq!(database.whole_at_ms().unwrap(), Some(stored_time));
        }
    }
}
