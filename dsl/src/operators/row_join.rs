//! The join logic that stream-table and stream-global-table joins share.
use std::{rc::Rc, sync::Arc};

use crate::{
    engine::{BoxError, Children, DropReason, ProcessError, ProcessResult, Receiver, Record, TaskContext, Upcoming},
    serde::SharedSerde,
    table::getter::ValueGetter,
};

pub(super) type Joiner<K, V, VT, VR> = Arc<dyn Fn(&K, &V, Option<&VT>) -> Result<VR, BoxError> + Send + Sync>;

pub(super) enum LookupResult<VT> {
    /// The record has no key to look up.
    NoKey,
    /// The row, if there is one.
    Row(Option<VT>),
}

/// Looks up the table row for a record.
pub(super) trait Lookup<K, V, VT> {
    fn find(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<LookupResult<VT>, Box<ProcessError>>;
    /// See [`Receiver::expect`].
    fn expect(&self, _next: &[Upcoming<'_>]) -> bool {
        false
    }
}

/// Looks up rows by the record's own key.
pub(super) struct SameKey<K, VT> {
    pub(super) key: Option<SharedSerde<K>>,
    pub(super) table: Rc<dyn ValueGetter<K, VT>>,
}
impl<K, V, VT> Lookup<K, V, VT> for SameKey<K, VT> {
    fn find(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<LookupResult<VT>, Box<ProcessError>> {
        if self.key.as_ref().is_some_and(|serde| serde.is_null(record.key)) {
            return Ok(LookupResult::NoKey);
        }
        let row = self
            .table
            .get_as_of(cx, record.key, record.key_bytes, record.timestamp)?;
        Ok(LookupResult::Row(row.map(|(value, _)| value)))
    }
    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.table.expect(next)
    }
}

/// Joins a record with the row that it finds.
pub(super) struct RowJoin<K, V, VT, VR, L> {
    pub(super) node: Arc<str>,
    pub(super) is_left_join: bool,
    pub(super) value: Option<SharedSerde<V>>,
    pub(super) lookup: L,
    pub(super) joiner: Joiner<K, V, VT, VR>,
    pub(super) children: Children<K, VR>,
}

impl<K, V, VT, VR, L: Lookup<K, V, VT>> RowJoin<K, V, VT, VR, L> {
    /// Lets the metric of an inner join start at zero, so that its first miss is an increase.
    pub(super) fn announce(&self, cx: &TaskContext) {
        if !self.is_left_join {
            cx.count_unmatched(&self.node, 0);
        }
    }
    fn join(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<Option<VR>, Box<ProcessError>> {
        let row = match self.lookup.find(cx, record)? {
            LookupResult::NoKey if self.is_left_join => None,
            LookupResult::NoKey => {
                cx.drop_record(&self.node, DropReason::Null);
                return Ok(None);
            }
            LookupResult::Row(None) if !self.is_left_join => {
                cx.count_unmatched(&self.node, 1);
                return Ok(None);
            }
            LookupResult::Row(row) => row,
        };
        cx.try_call(&self.node, || (self.joiner)(record.key, record.value, row.as_ref()))
            .map(Some)
    }
    /// Joins a record with a non-null value, and forwards the result.
    pub(super) fn join_record(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> ProcessResult {
        match self.join(cx, record)? {
            Some(result) => self.children.forward(cx, record.with_value(&result)),
            None => Ok(()),
        }
    }
}

impl<K, V, VT, VR, L: Lookup<K, V, VT>> Receiver<K, V> for RowJoin<K, V, VT, VR, L> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if self.value.as_ref().is_some_and(|serde| serde.is_null(record.value)) {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        }
        self.join_record(cx, &record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.lookup.expect(next)
    }
}

/// Adapts the joiner of an inner join, which requires a matching row.
pub(super) fn inner_joiner<K: 'static, V: 'static, VT: 'static, VR: 'static, E: Into<BoxError>>(
    joiner: impl Fn(&K, &V, &VT) -> Result<VR, E> + Send + Sync + 'static,
) -> Joiner<K, V, VT, VR> {
    Arc::new(move |k, v, row| match row {
        Some(row) => joiner(k, v, row).map_err(Into::into),
        None => Err("an inner join has no result without a row".into()),
    })
}
