//! The changelog format of each kind of store, for code that copies or inspects changelog records.
use super::{rekey::Rekeying, rewind, versioned::rekey::MOVED};
use crate::{ChangelogRecord, StoreKind, format::suffix_bytes, rows::segments::Segments};

/// The changelog records of one kind of store.
#[derive(Clone, Copy)]
pub struct ChangelogFormat<'a>(pub &'a StoreKind);
millstream_record::opaque_debug!(ChangelogFormat<'a>);

impl ChangelogFormat<'_> {
    /// Returns the record key in the changelog key `logged`, without the suffix that a window or session store appends.
    pub fn key_in(self, logged: &[u8]) -> &[u8] {
        &logged[..logged.len().saturating_sub(suffix_bytes(self.0))]
    }

    /// Returns the window start or session end in a changelog key. That time determines when the row expires.
    pub fn window_time(self, logged: &[u8]) -> Option<i64> {
        Segments::of(self.0)?.time_of(logged)
    }

    /// Returns a changelog key without its trailing sequence number, or `None` if this kind of store has none.
    pub fn without_sequence(self, logged: &[u8]) -> Option<&[u8]> {
        let is_numbered = Rekeying::has_duplicates(self.0) || *self.0 == StoreKind::RecordBuffer;
        logged
            .split_last_chunk::<4>()
            .filter(|_| is_numbered)
            .map(|(key, _)| key)
    }

    /// Sets the sequence number in a changelog key to `count`, the record's position in its partition. A restored store
    /// continues numbering at the changelog's end offset, so it would assign any higher number a second time.
    pub fn renumber(self, logged: &mut [u8], count: u64) {
        if let Some(start) = self.without_sequence(logged).map(<[u8]>::len) {
            logged[start..].copy_from_slice(&(count as i32 & i32::MAX).to_be_bytes());
        }
    }

    /// Adds the `MOVED` header to a record of a versioned store. Restoration then keeps the record, even if records
    /// copied from another partition have already advanced the store's time past the history retention.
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
