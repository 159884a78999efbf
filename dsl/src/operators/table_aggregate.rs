//! One result per group of a table: `count`, `reduce` and `aggregate` with an adder and a subtractor.
//!
//! The old value is subtracted first, then the new one is added. The result has the highest timestamp of its updates.
//!
//! To delete empty groups, the operator must know their *sizes*, the numbers of their rows. A count is its own size. Other
//! aggregations have a second store, which maps the key of each group to its size as a big-endian `i64`.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::internal::KeyValueStore;

use crate::{
    engine::{BoxError, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record, TaskContext, port},
    serde::{GroupedChange, I64Serde, SharedSerde},
    stream::factory,
    table::{
        encode, faults, getter,
        output::{Forwarder, Rows, RowsPlan, Scratch, ScratchCell},
    },
    topology::{Declared, Operator},
};

use super::{
    fold::FoldResult,
    updated::{AggregateUpdate, forward},
};

const REMEDY: &str = "correct the cause, or reject such rows earlier, with `try_group_by_with`";

/// Computes the new result from a key, a value and the current result, if any. Returning `None` deletes the row.
pub(crate) type FoldFunction<K, V, A> = Arc<dyn Fn(&K, &V, Option<A>) -> Result<Option<A>, BoxError> + Send + Sync>;

/// The adder and subtractor of a table aggregation.
pub(crate) struct TableFold<K, V, A> {
    pub(crate) add: FoldFunction<K, V, A>,
    pub(crate) subtract: FoldFunction<K, V, A>,
    /// Set for `reduce`, where the first value of a group becomes its result without a call of `add`.
    pub(crate) first: Option<fn(&V) -> &A>,
    /// Set for `count`, whose result is the size of its group.
    pub(crate) size: Option<fn(&A) -> i64>,
}
impl<K, V, A> Clone for TableFold<K, V, A> {
    fn clone(&self) -> Self {
        Self {
            add: self.add.clone(),
            subtract: self.subtract.clone(),
            first: self.first,
            size: self.size,
        }
    }
}

/// Returns the name of the store with the group sizes of the aggregation `store`.
pub(crate) fn sizes_store(store: &str) -> Arc<str> {
    format!("{store}-group-sizes").into()
}

/// Where an aggregation that deletes empty groups finds their sizes.
enum Sizes<A> {
    InResult(fn(&A) -> i64),
    Stored(Rc<KeyValueStore>, SharedSerde<i64>),
}

struct TableAggregate<K, V, A> {
    node: Arc<str>,
    fold: TableFold<K, V, A>,
    rows: Rows<K, A>,
    sizes: Option<Sizes<A>>,
    output: Rc<Forwarder<K, A>>,
    scratch: ScratchCell,
    has_warned: Cell<bool>,
}

pub(crate) fn table_aggregate<K: 'static, V: 'static, A: 'static>(
    fold: TableFold<K, V, A>,
    plan: RowsPlan<K, A>,
    send_old: bool,
    deletes_empty: bool,
) -> Declared {
    let factory = factory(move |scope| {
        let (rows, output) = plan.open(scope, send_old)?;
        let (node, fold) = (scope.name().clone(), fold.clone());
        let sizes = match fold.size {
            _ if !deletes_empty => None,
            Some(size) => Some(Sizes::InResult(size)),
            None => Some(Sizes::Stored(
                getter::key_value(scope, &sizes_store(&plan.store))?,
                Arc::new(I64Serde),
            )),
        };
        Ok(port(TableAggregate {
            sizes,
            node,
            fold,
            rows,
            output,
            scratch: ScratchCell::default(),
            has_warned: Cell::new(false),
        }))
    });
    (Operator::table_aggregate(), factory)
}

impl<K, V, A> TableAggregate<K, V, A> {
    /// A skipped update cannot be repaired: the group does not know its rows, so it would later subtract a value that
    /// it has never added.
    #[cold]
    fn failed(&self, cx: &TaskContext, error: Box<ProcessError>) -> Box<ProcessError> {
        if cx.retracts_emitted {
            return error.unskippable(&format!("the aggregate would stay wrong: {REMEDY}"));
        }
        if cx.may_skip() && !self.has_warned.replace(true) {
            tracing::warn!(
                task = cx.task_id(),
                store = self.rows.store.name(),
                "an update of a table aggregation has failed, and its group stays wrong if the handler skips it; {REMEDY}"
            );
        }
        error
    }

    /// Updates the size of a group that has this `result`. Returns whether the group is now empty and must be deleted.
    fn resize(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, GroupedChange<V>>,
        key: &[u8],
        result: Option<&A>,
    ) -> Result<bool, Box<ProcessError>> {
        let GroupedChange { new, old } = record.value;
        let resized = |size: i64| (size - i64::from(old.is_some())).max(0) + i64::from(new.is_some());
        let (store, serde) = match &self.sizes {
            None => return Ok(false),
            Some(Sizes::InResult(size)) => return Ok(resized(result.map_or(0, size)) == 0),
            Some(Sizes::Stored(store, serde)) => (store, serde),
        };
        let (store_error, mut bytes) = (|error| faults::store(&self.node, error), Vec::new());
        let before = match store.get(key, &mut bytes).map_err(store_error)? {
            Some(_) => encode::decode(&self.node, store.name(), serde, &bytes)?,
            // Without transactions, a crash can leave either changelog ahead of the other.
            None if result.is_none() || cx.defers_deletions() => 0,
            None => {
                let message = format!(
                    "{} has a result from before `delete_empty_groups` was added, so the size of its group is unknown; \
                     remove that call, or give the store a new name",
                    self.rows.store.name()
                );
                let error = Box::new(ProcessError::new(ProcessErrorKind::Other, &self.node, message));
                return Err(error.unskippable("a group could be deleted while it has rows"));
            }
        };
        let size = resized(before);
        if size != before {
            let (bytes, context) = (size.to_be_bytes(), cx.update_context(record.timestamp, cx.no_headers()));
            let value = (size > 0).then_some(&bytes[..]);
            store.put(key, value, record.timestamp, &context).map_err(store_error)?;
        }
        Ok(size == 0)
    }

    fn update<'a>(
        &self,
        cx: &TaskContext,
        record: &Record<'a, K, GroupedChange<V>>,
        scratch: &'a mut Scratch,
    ) -> Result<AggregateUpdate<'a, A>, Box<ProcessError>> {
        let key = self.rows.key_bytes(record.key, record.key_bytes, &mut scratch.key)?;
        let value_buffer = &mut scratch.value;
        let stored = self.rows.get(key, value_buffer)?;
        let read = |bytes: &[u8]| stored.map(|_| self.rows.decode(bytes)).transpose();
        let mut result = read(value_buffer)?;
        let forwarded_old = if self.output.send_old && !self.rows.store.is_cached() {
            read(value_buffer)?
        } else {
            None
        };
        let mut timestamp = record.timestamp;
        let GroupedChange { new, old } = record.value;
        if self.resize(cx, record, key, result.as_ref())? {
            result = None;
            timestamp = timestamp.max(stored.unwrap_or(timestamp));
        }
        if let Some(old) = old
            && result.is_some()
        {
            result = cx.try_call(&self.node, || (self.fold.subtract)(record.key, old, result))?;
            timestamp = timestamp.max(stored.unwrap_or(timestamp));
        }
        let new = match (new, self.fold.first) {
            (Some(new), Some(first)) if result.is_none() => FoldResult::Borrowed(first(new)),
            (Some(new), _) => {
                timestamp = timestamp.max(stored.unwrap_or(timestamp));
                FoldResult::from(cx.try_call(&self.node, || (self.fold.add)(record.key, new, result))?)
            }
            (None, _) => FoldResult::from(result),
        };
        let origin = (record.timestamp, record.headers);
        let put_outcome = self.rows.put(cx, key, new.as_ref(), timestamp, origin, value_buffer)?;
        Ok(AggregateUpdate {
            key,
            new,
            old: forwarded_old,
            timestamp,
            put_outcome,
        })
    }
}

impl<K, V, A: 'static> Receiver<K, GroupedChange<V>> for TableAggregate<K, V, A> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, GroupedChange<V>>) -> ProcessResult {
        let mut scratch = self.scratch.take();
        let outcome = self
            .update(cx, &record, &mut scratch)
            .map_err(|error| self.failed(cx, error));
        let result = forward(cx, &record, (&self.rows, &self.output), outcome);
        self.scratch.replace(scratch);
        result
    }
}
