//! An upper bound on the keys that are in the database but not in memory. Reads above the bound skip the database.
use super::SortKey;
use crate::Result;
use crate::database::Database;

/// The highest key that may be in the database but not in memory.
#[derive(Default)]
pub(super) enum StoredKeyBound {
    /// The database has not been read yet.
    #[default]
    Unknown,
    /// The inclusive bound, or `None` if every row of the database is also in memory.
    UpTo(Option<SortKey>),
}

impl StoredKeyBound {
    /// Reads the bound from the database if it is unknown.
    pub(super) fn load(&mut self, database: &dyn Database, family: usize) -> Result<()> {
        if matches!(self, Self::Unknown) {
            let all = (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded);
            let last = database.page(family, all, true, 1)?;
            *self = Self::UpTo(last.first().map(|(key, _)| SortKey::of(key)));
        }
        Ok(())
    }

    /// Returns whether all rows from this key onwards are known to be in memory.
    pub(super) fn is_in_memory_from(&self, sort_key: &SortKey) -> bool {
        match self {
            Self::Unknown => false,
            Self::UpTo(last) => last.as_ref().is_none_or(|last| sort_key > last),
        }
    }

    /// Records that a committed row was evicted.
    pub(super) fn record_eviction(&mut self, sort_key: SortKey) {
        if self.is_in_memory_from(&sort_key) {
            *self = Self::UpTo(Some(sort_key));
        }
    }
}
