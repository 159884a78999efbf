//! One result per key of a stream: `count`, `reduce` and `aggregate` without windows.
//!
//! A record with a null key or value is dropped and counted. A result has the highest timestamp of its records.
use std::{rc::Rc, sync::Arc};

use crate::{
    engine::{DropReason, ProcessError, ProcessResult, Receiver, Record, TaskContext, Upcoming, port},
    serde::SharedSerde,
    stream::factory,
    table::{
        output::{Forwarder, Rows, RowsPlan, Scratch, ScratchCell},
        store::PutOutcome,
    },
    topology::{Declared, Operator},
};

use super::{
    fold::{Fold, FoldResult},
    updated::{AggregateUpdate, forward},
};

struct StreamAggregate<K, V, A> {
    node: Arc<str>,
    fold: Fold<K, V, A>,
    /// The value serde, used only to detect null values. `None` if the type has no serde, and therefore no null.
    value: Option<SharedSerde<V>>,
    rows: Rows<K, A>,
    output: Rc<Forwarder<K, A>>,
    scratch: ScratchCell,
}

pub(crate) fn stream_aggregate<K: 'static, V: 'static, A: 'static>(
    fold: Fold<K, V, A>,
    value: Option<SharedSerde<V>>,
    plan: RowsPlan<K, A>,
    send_old: bool,
) -> Declared {
    let operator = Operator::aggregate().folding(fold.is_count);
    let factory = factory(move |scope| {
        let (rows, output) = plan.open(scope, send_old)?;
        if rows.store.is_cached() && rows.store.is_plain() {
            output.keep_decoded(scope, rows.store.index());
        }
        Ok(port(StreamAggregate {
            node: scope.name().clone(),
            fold: fold.clone(),
            value: value.clone(),
            rows,
            output,
            scratch: ScratchCell::default(),
        }))
    });
    (operator, factory)
}

impl<K, V, A: 'static> Receiver<K, V> for StreamAggregate<K, V, A> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let no_value = self.value.as_ref().is_some_and(|serde| serde.is_null(record.value));
        if no_value || self.rows.key.is_null(record.key) {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        }
        let mut scratch = self.scratch.take();
        let outcome = self.update(cx, &record, &mut scratch);
        let result = forward(cx, &record, (&self.rows, &self.output), outcome);
        self.scratch.replace(scratch);
        result
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.rows.reuse_key_bytes && self.rows.store.expect_reads(next)
    }
}

impl<K, V, A: 'static> StreamAggregate<K, V, A> {
    #[inline]
    fn update<'a>(
        &self,
        cx: &TaskContext,
        record: &Record<'a, K, V>,
        scratch: &'a mut Scratch,
    ) -> Result<AggregateUpdate<'a, A>, Box<ProcessError>> {
        let key = self.rows.key_bytes(record.key, record.key_bytes, &mut scratch.key)?;
        let value_buffer = &mut scratch.value;
        let stored = self.rows.get(key, value_buffer)?;
        let decoded = self.output.decoded()?;
        let old = match decoded.and_then(|decoded| decoded.take([key, &[], &[]])) {
            None => stored.map(|_| self.rows.decode(value_buffer)).transpose()?,
            kept => kept,
        };
        // The aggregator takes ownership of the old result, so a second copy is deserialized if it must be forwarded.
        let forwarded_old = if !self.output.send_old || self.rows.store.is_cached() {
            None
        } else if stored.is_some() {
            Some(self.rows.decode(value_buffer)?)
        } else {
            self.fold.first_old_value(cx, &self.node, &self.rows.value)?
        };
        let mut new = cx.try_call(&self.node, || (self.fold.apply)(record.key, record.value, old))?;
        let timestamp = stored.map_or(record.timestamp, |stored| stored.max(record.timestamp));
        let origin = (record.timestamp, record.headers);
        let defers = stored.is_some() && decoded.is_some_and(|all| all.can_defer(cx, new.owned(), key, value_buffer));
        let put_outcome = match defers {
            true => self.rows.put_bytes(cx, key, Some(value_buffer), timestamp, origin)?,
            false => self.rows.put(cx, key, new.as_ref(), timestamp, origin, value_buffer)?,
        };
        if let Some(decoded) = decoded {
            // The record cache forwards the new value when it is flushed.
            let value = std::mem::replace(&mut new, FoldResult::Nothing).into_owned();
            let value = value.filter(|_| put_outcome != PutOutcome::Rejected);
            decoded.keep(cx, [key, &[], &[]], value, value_buffer.len(), defers);
        }
        Ok(AggregateUpdate {
            key,
            new,
            old: forwarded_old,
            timestamp,
            put_outcome,
        })
    }
}
