//! A non-persistent database. A *family* holds the rows of one store, and a *note* is a named metadata entry.
mod family;
mod grouped;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use self::family::Family;
use super::{BatchWriter, Checkpoint, Database, KeyRange, MakeReader, RawRow, is_valid_range};
use crate::format::small_bytes::{Key, Value};
use crate::format::suffix_bytes;
use crate::{Result, StoreSpec};

#[derive(Clone)]
pub(crate) struct MemoryDatabase {
    families: Vec<Family>,
    notes: BTreeMap<Box<str>, Box<[u8]>>,
}

impl MemoryDatabase {
    /// Creates empty families. Unlike `for_stores`, it does not group window and session rows, which only costs time.
    pub(crate) fn new(families: usize) -> Self {
        Self {
            families: vec![Family::new(0); families],
            notes: BTreeMap::new(),
        }
    }

    pub(crate) fn for_stores(specs: &[StoreSpec]) -> Self {
        let families = specs.iter().map(|spec| Family::new(suffix_bytes(&spec.kind)));
        Self {
            families: families.collect(),
            notes: BTreeMap::new(),
        }
    }

    /// Applies a collected batch.
    pub(crate) fn replay(&mut self, changes: Changes) {
        for change in changes.0 {
            let (index, change) = match change {
                Change::InFamily(family, change) => (family, change),
                Change::Note(name, value) => {
                    self.notes.insert(name, value);
                    continue;
                }
            };
            let Some(family) = self.families.get_mut(index) else {
                continue;
            };
            match change {
                FamilyChange::Put(key, value) => family.put(key, value),
                FamilyChange::Delete(key) => family.delete(&key),
                FamilyChange::DeleteBelow(end) => family.delete_below(&end),
                FamilyChange::Checkpoint(checkpoint) => family.checkpoint = checkpoint,
            }
        }
    }
}

#[derive(Clone)]
enum Change {
    InFamily(usize, FamilyChange),
    Note(Box<str>, Box<[u8]>),
}

#[derive(Clone)]
enum FamilyChange {
    Put(Key, Value),
    Delete(Key),
    DeleteBelow(Key),
    Checkpoint(Checkpoint),
}

/// Buffers a batch, so that a failure halfway through changes nothing.
#[derive(Clone, Default)]
pub(crate) struct Changes(Vec<Change>);

impl BatchWriter for Changes {
    fn put(&mut self, family: usize, key: &[u8], prefix: &[u8], value: &[u8]) {
        let put = FamilyChange::Put(key.into(), Value::from_parts(prefix, value));
        self.0.push(Change::InFamily(family, put));
    }
    fn delete(&mut self, family: usize, key: &[u8]) {
        self.0.push(Change::InFamily(family, FamilyChange::Delete(key.into())));
    }
    fn delete_below(&mut self, family: usize, end: &[u8]) {
        self.0
            .push(Change::InFamily(family, FamilyChange::DeleteBelow(end.into())));
    }
    fn set_checkpoint(&mut self, family: usize, checkpoint: Checkpoint) {
        self.0
            .push(Change::InFamily(family, FamilyChange::Checkpoint(checkpoint)));
    }
    fn note(&mut self, name: &str, value: &[u8]) {
        self.0.push(Change::Note(name.into(), value.into()));
    }
}

impl Database for MemoryDatabase {
    fn drop_scan_index(&mut self, family: usize) {
        if let Some(family) = self.families.get_mut(family) {
            family.drop_scan_index();
        }
    }

    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        out.clear();
        let value = self.families.get(family).and_then(|f| f.get(key));
        if let Some(value) = value {
            out.extend_from_slice(value);
        }
        Ok(value.is_some())
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        let Some(family) = self.families.get(family).filter(|_| is_valid_range(range)) else {
            return Ok(Vec::new());
        };
        Ok(family.page(range, reverse, max_rows))
    }

    fn page_with_prefix(
        &self,
        family: usize,
        group: (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Result<Vec<RawRow>> {
        let family = self.families.get(family).filter(|_| is_valid_range(range));
        Ok(family.map_or_else(Vec::new, |family| family.page_with_prefix(group, range, max_rows)))
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        Ok(self.families.get(family).map_or(0, |f| f.len() as u64))
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        self.families
            .get(family)
            .map_or(Checkpoint::default(), |f| f.checkpoint)
    }

    fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.notes.get(name).map(|value| value.to_vec()))
    }

    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        let mut changes = Changes::default();
        fill(&mut changes)?;
        self.replay(changes);
        Ok(())
    }

    fn wipe(&mut self, family: usize) -> Result<()> {
        if let Some(family) = self.families.get_mut(family) {
            family.wipe();
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Rows that one thread writes and others read. Batches become visible atomically.
#[derive(Clone)]
pub(crate) struct SharedMemory(Arc<RwLock<MemoryDatabase>>);

impl SharedMemory {
    pub(crate) fn for_stores(specs: &[StoreSpec]) -> Self {
        Self(Arc::new(RwLock::new(MemoryDatabase::for_stores(specs))))
    }

    fn read(&self) -> RwLockReadGuard<'_, MemoryDatabase> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, MemoryDatabase> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Database for SharedMemory {
    fn drop_scan_index(&mut self, family: usize) {
        self.write().drop_scan_index(family);
    }

    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.read().get(family, key, out)
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        self.read().page(family, range, reverse, max_rows)
    }

    fn page_with_prefix(
        &self,
        family: usize,
        group: (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Result<Vec<RawRow>> {
        self.read().page_with_prefix(family, group, range, max_rows)
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.read().approximate_count(family)
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        self.read().checkpoint(family)
    }

    fn note(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.read().note(name)
    }

    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        let mut changes = Changes::default();
        fill(&mut changes)?;
        self.write().replay(changes);
        Ok(())
    }

    fn wipe(&mut self, family: usize) -> Result<()> {
        self.write().wipe(family)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    fn share(&self) -> Option<MakeReader> {
        let shared = self.clone();
        Some(Arc::new(move || Box::new(shared.clone())))
    }
}
