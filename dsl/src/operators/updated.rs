//! Forwards an updated aggregate, unless the record cache will forward it or the store rejected it.
use crate::{
    engine::{Change, ProcessError, ProcessResult, Record, TaskContext},
    table::{
        output::{Forwarder, Rows},
        store::PutOutcome,
    },
};

/// The outcome of one record in an aggregation.
pub(super) struct AggregateUpdate<'a, A, N> {
    pub(super) key: &'a [u8],
    pub(super) new: N,
    pub(super) old: Option<A>,
    pub(super) timestamp: i64,
    pub(super) put_outcome: PutOutcome,
}

/// Forwards the outcome downstream, or passes its error to the processing handler. `new` extracts the new result.
#[inline]
pub(super) fn forward<K, V, A: 'static, N>(
    cx: &TaskContext,
    record: &Record<'_, K, V>,
    (rows, output): (&Rows<K, A>, &Forwarder<K, A>),
    outcome: Result<AggregateUpdate<'_, A, N>, Box<ProcessError>>,
    new: impl FnOnce(&N) -> Option<&A>,
) -> ProcessResult {
    match outcome {
        Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
        Ok(updated) if rows.store.is_cached() || updated.put_outcome == PutOutcome::Rejected => {
            output.flush_cache_if_full(cx, &rows.store)
        }
        Ok(updated) => output.children.forward(
            cx,
            Change {
                key: record.key,
                new: new(&updated.new),
                old: updated.old.as_ref(),
                is_latest: updated.put_outcome == PutOutcome::Newest,
                timestamp: updated.timestamp,
                headers: record.headers,
                key_bytes: rows.forwards_key_bytes.then_some(updated.key),
            },
        ),
    }
}
