//! Lookups and scans in stores that keep several rows per key: rolling features, maps and lists. The topology's
//! `Assemble` implementation for the store combines the rows of a key into the one value that a query returns.
use std::{ops::Bound, rc::Rc, sync::Arc};

use super::{
    lookup::{FoundRow, KeyQuery},
    scan::{Order, Range, RawRow},
    source::Source,
};
use crate::{
    dsl::internal::{Assemble, AssembleError},
    error::{Error, ErrorKind, Result},
    state::internal::{CommittedStore, KeyValueStore},
};

/// One partition of a store whose values are assembled from several rows.
pub(super) struct Assembled {
    source: Source,
    assembler: Arc<dyn Assemble>,
    rows: Rc<KeyValueStore>,
}

impl Source {
    pub(super) fn assemble_error(&self, error: AssembleError) -> Error {
        let what = format!("store `{}` cannot serve the query: {error}", self.store);
        match error {
            AssembleError::State(error) => self.state_error(error),
            AssembleError::Changing => Error::new(ErrorKind::Retry, what),
            AssembleError::Unsupported(_) => Error::new(ErrorKind::Topology, what).advised("change the query"),
            AssembleError::Invalid(_) => {
                Error::new(ErrorKind::Processing, what).advised("check the feature's definition")
            }
        }
    }
}

impl Assembled {
    pub(super) fn for_store(source: &Source, store: &CommittedStore) -> Option<Self> {
        let CommittedStore::KeyValue(rows) = store else {
            return None;
        };
        Some(Self {
            assembler: source.queries.topology.plan().assembler(&source.store)?,
            source: source.clone(),
            rows: rows.clone(),
        })
    }

    pub(super) fn find(&self, key: &[u8], query: KeyQuery) -> Result<Vec<FoundRow>> {
        let found = self.source.in_application(|| match query {
            KeyQuery::Latest => self.assembler.value(&self.rows, key, None),
            KeyQuery::AsOf(time) => self.assembler.value(&self.rows, key, Some(time)),
            KeyQuery::Preview { time, or_new } => self.assembler.preview(&self.rows, key, time, or_new),
            KeyQuery::History(..) | KeyQuery::Windows(..) => Err(AssembleError::Unsupported("it has no time ranges")),
        });
        let found = found.map_err(|error| self.source.assemble_error(error))?;
        Ok(Vec::from_iter(found.map(|(from_ms, value)| FoundRow {
            from_ms,
            to_ms: None,
            value,
        })))
    }

    pub(super) fn scan(self, range: &Range, order: Order) -> impl Iterator<Item = Result<RawRow>> + use<> {
        let bound = |key: &Option<Vec<u8>>| key.clone().map_or(Bound::Unbounded, Bound::Included);
        let (mut bounds, prefix) = match range {
            Range::Between(lo, hi) => ((bound(lo), bound(hi)), Vec::new()),
            Range::Prefix(prefix) => ((Bound::Included(prefix.clone()), Bound::Unbounded), prefix.clone()),
        };
        let mut next = move || -> Result<Option<RawRow>> {
            loop {
                let key = self.assembler.next_key(&self.rows, &bounds, order == Order::Backward);
                let key = key.map_err(|error| self.source.state_error(error))?;
                let Some(key) = key.filter(|key| key.starts_with(&prefix)) else {
                    return Ok(None);
                };
                match order {
                    Order::Forward => bounds.0 = Bound::Excluded(key.clone()),
                    Order::Backward => bounds.1 = Bound::Excluded(key.clone()),
                }
                if let Some(row) = self.find(&key, KeyQuery::Latest)?.pop() {
                    return Ok(Some((key, None, row.value)));
                }
            }
        };
        std::iter::from_fn(move || next().transpose())
    }
}
