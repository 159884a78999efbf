//! Presents the fetched records that a follower processes as a batch of source records.
use std::collections::BTreeMap;

use crate::{
    cluster::internal::RecordBatch,
    dsl::{
        engine::{RawHeaders, RawRecord},
        internal::{IntoOrdered, following::Correction},
    },
    state::Headers,
    task::format::journal::{Entry, TRAILER},
};

/// The fetched records that the task processes, each as its index and its correction.
pub(super) struct Selection {
    fetched: Box<dyn RecordBatch>,
    is_journal: bool,
    kept: Kept,
    /// The headers of the tombstones in a journal, by index.
    tombstones: BTreeMap<usize, Headers>,
}

type Kept = Vec<(usize, Correction<Option<Vec<u8>>>)>;

impl Selection {
    pub(super) fn new(fetched: Box<dyn RecordBatch>, is_journal: bool, kept: Kept) -> Self {
        let entries = kept
            .iter()
            .filter(|_| is_journal)
            .map(|(index, _)| (*index, fetched.get(*index)));
        let tombstones = entries
            .filter(|(_, entry)| entry.value.is_none())
            .map(|(index, entry)| {
                let headers = Headers::new();
                entry.headers.read_into(&headers);
                headers.remove(TRAILER);
                (index, headers)
            });
        Self {
            tombstones: tombstones.into_map(),
            fetched,
            is_journal,
            kept,
        }
    }
}

impl RecordBatch for Selection {
    fn len(&self) -> usize {
        self.kept.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        let (index, correction) = &self.kept[index];
        let mut record = self.fetched.get(*index);
        if self.is_journal
            && let Some(entry) = Entry::read(record)
        {
            record = entry.record;
        }
        if let Some(headers) = self.tombstones.get(index) {
            record.headers = RawHeaders::Lazy(headers);
        }
        if let Correction::Replace(value) = correction {
            record.value = value.as_deref();
        }
        record
    }
}
