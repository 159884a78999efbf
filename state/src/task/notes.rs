//! Notes: named metadata entries in the database of a task.
//!
//! A note that belongs to a commit is written in the same batch as the commit's rows, so notes and rows always agree.
//! Wiping a single store keeps the notes. Wiping the whole task deletes them.
use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::database::BatchWriter;
use crate::{Result, TaskDatabase, TaskState};

/// Entries to write with the next commit.
#[derive(Default)]
pub(crate) struct PendingNotes(RefCell<BTreeMap<String, Vec<u8>>>);

impl PendingNotes {
    pub(crate) fn write(&self, batch: &mut dyn BatchWriter) {
        for (name, value) in &*self.0.borrow() {
            batch.note(name, value);
        }
    }

    pub(crate) fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

impl TaskDatabase {
    /// Returns the metadata entry with this name.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.persistent().note(name)
    }

    /// Writes a metadata entry outside a commit.
    ///
    /// # Errors
    /// Fails on a database error.
    pub fn write_note(&mut self, name: &str, value: &[u8]) -> Result<()> {
        self.persistent_mut().apply(&mut |batch| {
            batch.note(name, value);
            Ok(())
        })
    }
}

impl TaskState {
    /// Writes a metadata entry with the next commit. Discarding the uncommitted rows also discards the entry.
    pub fn note(&self, name: &str, value: &[u8]) {
        let mut notes = self.pending_notes().0.borrow_mut();
        notes.insert(name.to_owned(), value.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use crate::{MemoryDisk, NoChangelog, StateEngine, TaskState};

    #[test]
    fn note_is_committed_and_discarded_with_its_transaction() {
        let engine = StateEngine::on_memory_disk(&MemoryDisk::new("p"));
        let open = || engine.open_task("0_0", &[]).unwrap();
        let mut database = open();
        assert_eq!(database.note("of").unwrap(), None);
        database.write_note("of", b"nobody").unwrap();
        let state = TaskState::new(database, Rc::new(NoChangelog), 0);
        state.note("of", b"the first");
        state.commit(&[]).unwrap();
        state.note("of", b"the second");
        state.discard();
        state.commit(&[]).unwrap();
        drop(state);
        assert_eq!(open().note("of").unwrap().as_deref(), Some(&b"the first"[..]));
        engine.wipe_task("0_0").unwrap();
        assert_eq!(open().note("of").unwrap(), None);
    }
}
