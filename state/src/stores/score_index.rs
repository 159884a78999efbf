//! Orders the rows of a key-value store by a score, within groups of rows.
//!
//! A row key is `group ++ item`, and the group ends with the first two consecutive zero bytes. A row value starts with
//! `length(1) ++ score`. A row with an empty score is not indexed. The index is a separate store without a changelog,
//! whose keys are `group ++ score ++ item`. Restoration maintains it like a time index.
use std::rc::Rc;

use crate::{KeyValueStore, Result, StoreKind, StoreSpec, UpdateContext};

impl StoreSpec {
    /// Returns the spec of the score index for this key-value store, which must be written with `put_scored`.
    #[must_use]
    pub fn score_index(&self) -> Self {
        Self::unlogged(format!("{}{SUFFIX}", self.name), StoreKind::Raw, self.backend)
    }

    pub(crate) fn is_score_index(&self) -> bool {
        self.name.ends_with(SUFFIX)
    }
}

const SUFFIX: &str = ".score-index";

/// Returns the key of a row in the index.
pub(crate) fn entry_of(key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let (length, rest) = value.split_first().filter(|(length, _)| **length > 0)?;
    let (group, item) = key.split_at(key.windows(2).position(|pair| pair == [0, 0])? + 2);
    Some([group, rest.get(..usize::from(*length))?, item].concat())
}

impl KeyValueStore {
    /// Returns the score index, if the store has one.
    pub fn score_index(&self) -> Option<Rc<Self>> {
        self.core.by_score.get().map(|core| Rc::new(Self::new(core.clone())))
    }

    /// Like [`put`](Self::put), but also updates the score index, if there is one.
    pub fn put_scored(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let Some(index) = self.core.by_score.get() else {
            return self.put(key, value, timestamp, context);
        };
        let mut old = Vec::new();
        let old = self.get(key, &mut old)?.and_then(|_| entry_of(key, &old));
        // The changelog may reject the row, and the index must then stay unchanged.
        self.put(key, value, timestamp, context)?;
        old.map_or(Ok(()), |old| index.put(&old, None, -1))?;
        let new = value.and_then(|value| entry_of(key, value));
        new.map_or(Ok(()), |new| index.put(&new, Some(&[]), -1))
    }
}
