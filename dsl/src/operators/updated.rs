//! Forwards an updated aggregate, unless the record cache will forward it or the store rejected it.
use super::fold::FoldResult;
use crate::{
    engine::{Change, ProcessError, ProcessResult, Record, TaskContext},
    table::{
        output::{Forwarder, Rows},
        store::PutOutcome,
    },
};

/// The outcome of one record in an aggregation.
pub(super) struct AggregateUpdate<'a, A> {
    pub(super) key: &'a [u8],
    pub(super) new: FoldResult<'a, A>,
    pub(super) old: Option<A>,
    pub(super) timestamp: i64,
    pub(super) put_outcome: PutOutcome,
}

/// Forwards the outcome downstream, or passes its error to the processing handler.
#[inline]
pub(super) fn forward<K, V, A: 'static>(
    cx: &TaskContext,
    record: &Record<'_, K, V>,
    (rows, output): (&Rows<K, A>, &Forwarder<K, A>),
    outcome: Result<AggregateUpdate<'_, A>, Box<ProcessError>>,
) -> ProcessResult {
    let updated = match outcome {
        Ok(updated) => updated,
        Err(error) => return cx.operator_failed(error, record.timestamp, record.headers),
    };
    let change = Change {
        key: record.key,
        new: updated.new.as_ref(),
        old: updated.old.as_ref(),
        is_latest: true,
        timestamp: updated.timestamp,
        headers: record.headers,
        key_bytes: None,
    };
    output.forward_stored(cx, rows, (updated.key, updated.put_outcome), change)
}
