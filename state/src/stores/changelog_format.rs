//! The changelog format of each kind of store, for code that copies or inspects changelog records.
use super::{rekey::Rekeying, rewind, versioned::rekey::MOVED};
use crate::{ChangelogRecord, StoreKind, format::suffix_bytes, rows::segments::Segments};

/// The changelog records of one kind of store.
#[derive(Clone, Copy)]
pub struct ChangelogFormat<'a>(pub &'a StoreKind);

impl ChangelogFormat<'_> {
    /// Returns the part of a key that the owner of the store supplied.
    pub fn key_in(self, logged: &[u8]) -> &[u8] {
        &logged[..logged.len().saturating_sub(suffix_bytes(self.0))]
    }

    /// Returns the time by which a window or session expires.
    pub fn window_time(self, logged: &[u8]) -> Option<i64> {
        Segments::of(self.0)?.time_of(logged)
    }

    /// Returns a key without its sequence number, if the store numbers its rows.
    pub fn without_sequence(self, logged: &[u8]) -> Option<&[u8]> {
        let is_numbered = Rekeying::has_duplicates(self.0) || *self.0 == StoreKind::RecordBuffer;
        logged
            .split_last_chunk::<4>()
            .filter(|_| is_numbered)
            .map(|(key, _)| key)
    }

    /// Sets the sequence number of a key to `count`, its position in the partition. A store resumes numbering at the
    /// changelog's end offset, so it would reuse any higher number.
    pub fn renumber(self, logged: &mut [u8], count: u64) {
        if let Some(start) = self.without_sequence(logged).map(<[u8]>::len) {
            logged[start..].copy_from_slice(&(count as i32 & i32::MAX).to_be_bytes());
        }
    }

    /// Marks a versioned record as moved, so that restoration keeps it even after much newer ones of another partition.
    pub fn mark_as_moved(self, record: &ChangelogRecord<'_>) {
        if let (StoreKind::Versioned { .. }, Some(headers)) = (self.0, record.headers)
            && headers.last(MOVED).is_none()
        {
            headers.add(MOVED, None);
        }
    }

    /// Returns whether the record is a marker that rewinds its store's maximum timestamp.
    pub fn is_rewind_marker(record: &ChangelogRecord<'_>) -> bool {
        rewind::is_marker(record)
    }
}
