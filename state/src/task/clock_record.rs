//! Saves the *clocks* of a store's operators: the stream time that each window, join or `suppress` has reached. They
//! are written to the store's changelog and to a *note*, which is a named metadata entry in the database.
//!
//! In the changelog, the *clock record* is a tombstone with the clocks in a header. Kafka Streams and earlier releases
//! restore it as the deletion of a row that does not exist. It is written after the rows of each commit, so the latest
//! clock record is in the partition's active log segment, which is never compacted.
use crate::{Headers, Result, StoreIndex, StoreKind, TaskDatabase, TaskState};

/// The key of the clock record. It is padded with zeros, so that every kind of store reads a time of 0 from it.
const KEY: &[u8] = b"\xff\0\0\0\0\0\0\0\0millstream-clocks\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
const HEADER: &str = "millstream-clocks";

fn note_name(store: &str) -> String {
    format!("clocks/{store}")
}

impl TaskDatabase {
    /// Returns whether a changelog record holds clocks instead of a row.
    #[inline]
    pub fn is_clock_record(key: Option<&[u8]>) -> bool {
        key == Some(KEY)
    }

    /// Stores the clocks from a clock record's headers. Call this before the checkpoint advances past that record.
    pub fn restore_clocks(&mut self, store: StoreIndex, headers: &Headers) -> Result<()> {
        let mut clocks = Vec::new();
        headers.for_each(|name, value| clocks.extend(value.filter(|_| name == HEADER).unwrap_or_default()));
        self.set_clocks(store, &clocks)
    }

    /// Clears the clocks of a store whose rows are lost.
    pub fn forget_clocks(&mut self, store: StoreIndex) -> Result<()> {
        self.set_clocks(store, &[])
    }

    fn set_clocks(&mut self, store: StoreIndex, clocks: &[u8]) -> Result<()> {
        let Some(name) = self.specs().get(store.0 as usize).map(|spec| note_name(&spec.name)) else {
            return Ok(());
        };
        match self.note(&name)?.unwrap_or_default() == clocks {
            true => Ok(()),
            false => self.write_note(&name, clocks),
        }
    }
}

impl TaskState {
    /// Returns the clocks of a store as of the last commit, or an empty vector if it has none.
    pub fn logged_clocks(&self, store: &str) -> Result<Vec<u8>> {
        Ok(self.committed_note(&note_name(store))?.unwrap_or_default())
    }

    /// Writes the clocks of a store to its changelog now, and to the database with the next commit. `timestamp` becomes
    /// the record's timestamp for a window or session store, whose changelog retention follows event time.
    pub fn log_clocks(&self, store: StoreIndex, clocks: &[u8], timestamp: i64) -> Result<()> {
        let Some(core) = self.core(store) else { return Ok(()) };
        let headers = Headers::new();
        headers.add(HEADER, Some(clocks));
        self.note(&note_name(&core.spec.name), clocks);
        match core.spec.kind {
            StoreKind::Window { .. } | StoreKind::Session { .. } => {
                core.log_with_headers(KEY, None, timestamp, &headers)
            }
            _ => core.log_untimed(KEY, None, Some(&headers)),
        }
    }
}
