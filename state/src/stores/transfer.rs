//! Writes the changelog records that move a row to another partition.
//!
//! The destination partition may already have a row with the same key, or receive such a row from a third partition. So
//! a row is sent under a temporary *staged* key, which includes the number of the partition that it comes from.
//! [`Rekeying::move_row`] later merges it into the real key. Stores with duplicates and record buffers never merge
//! rows, so they only change the row's sequence number. In both cases, a retry writes the same record again.
use super::{
    rekey::{Rekeying, StoredKey},
    suppress, versioned,
};
use crate::{ChangeLogger, Headers, Result, StoreKind};

/// A staged key is `key ++ origin partition(4) ++ TRANSFER_SUFFIX`. The suffix is long and random, so that no ordinary
/// key ends with it.
const TRANSFER_SUFFIX: &[u8] = b"\0staged:d41f6a09b7e3";
/// The key of the reload marker (see `log_reload`). The marker is a tombstone for a nonexistent window at time zero.
const RELOAD_MARKER_KEY: &[u8] = b"\xff\0millstream-reload\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Returns the original key of a staged key, or `None` for an ordinary key.
pub fn unstaged(key: &[u8]) -> Option<&[u8]> {
    let (key, _origin) = key.strip_suffix(TRANSFER_SUFFIX)?.split_last_chunk::<4>()?;
    Some(key)
}

/// Returns whether a changelog key is the marker that forces the store to be restored from the beginning.
pub fn is_reload_marker(key: &[u8]) -> bool {
    key == RELOAD_MARKER_KEY
}

impl Rekeying {
    /// Returns whether stores of this kind keep several rows per key and window.
    pub fn has_duplicates(kind: &StoreKind) -> bool {
        matches!(
            kind,
            StoreKind::Window {
                retain_duplicates: true,
                ..
            }
        )
    }

    /// If the store retains duplicates, logs a marker that makes every replica restore the store from the beginning. A
    /// tombstone cannot delete the local copy of a moved row: a task packs the rows that it writes into larger database
    /// rows, and their sequence numbers can differ from those in the changelog.
    ///
    /// # Errors
    /// Fails if the changelog cannot be written.
    pub fn log_reload(&self, changelog: &dyn ChangeLogger) -> Result<()> {
        if !Self::has_duplicates(&self.core.spec.kind) {
            return Ok(());
        }
        changelog.log(self.core.index, RELOAD_MARKER_KEY, None, None, None)
    }

    /// Writes a row to the changelog of another partition. `origin` is the partition that the row comes from. If it is
    /// `None`, the key is not staged, so the row replaces any row with the same key.
    ///
    /// # Errors
    /// Fails if the database cannot be read or the changelog cannot be written.
    pub fn log_copy(&self, row: &StoredKey, origin: Option<i32>, changelog: &dyn ChangeLogger) -> Result<()> {
        let (core, kind) = (&self.core, &self.core.spec.kind);
        let Some(mut entry) = self.read(row, &row.key)? else {
            return Ok(());
        };
        let key = match origin {
            Some(origin) if Self::has_duplicates(kind) || *kind == StoreKind::RecordBuffer => {
                let mut key = row.logged_key(&row.key);
                let number = key.last_chunk_mut().ok_or_else(|| core.malformed())?;
                // Each origin adds a different multiple of 2^20, so that rows from different partitions stay apart.
                *number = (i32::from_be_bytes(*number).wrapping_add((origin + 1) << 20) & i32::MAX).to_be_bytes();
                key
            }
            Some(origin) => row.logged_key(&[&row.key[..], &origin.to_be_bytes(), TRANSFER_SUFFIX].concat()),
            None => row.logged_key(&row.key),
        };
        let headers = match (kind, &mut entry.value) {
            (StoreKind::Versioned { .. }, _) => {
                return versioned::rekey::log_copy(core, (&row.key, &key), &entry, changelog);
            }
            (StoreKind::Suppress, _) => suppress::rekey::headers(),
            (_, Some(value)) => core.take_headers(value)?,
            (_, None) => Headers::new(),
        };
        let timestamp = Some(entry.timestamp).filter(|time| *time >= 0 && kind.is_timestamped());
        changelog.log(core.index, &key, entry.value.as_deref(), timestamp, Some(&headers))
    }

    /// Writes a row's tombstone to the changelog only. The store deletes the row when it is next restored.
    ///
    /// # Errors
    /// Fails if the database cannot be read or the changelog cannot be written.
    pub fn log_removal(&self, row: &StoredKey, changelog: &dyn ChangeLogger) -> Result<()> {
        match self.core.spec.kind {
            StoreKind::Versioned { .. } => versioned::rekey::log_removal(&self.core, &row.key, changelog),
            _ => changelog.log(self.core.index, &row.logged_key(&row.key), None, None, None),
        }
    }
}
