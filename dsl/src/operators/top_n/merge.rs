//! Merges the lists of a group's top N rows, one from each upstream task, into the result of the group.
//!
//! After N has changed, all groups are merged again. In a rolling restart, an instance with the old N may have received
//! and merged the new, longer lists, and the upstream tasks do not send them a second time.
use std::{rc::Rc, sync::Arc};

use millstream_state::{
    Headers, StateError,
    internal::{KeyValueStore, Row},
};

use super::{
    rank::{ranks, toggle_sortable},
    resize::Resize,
};
use crate::{
    engine::{Change, NodeFactory, ProcessError, ProcessResult, Receiver, Record, TaskContext, factory::factory, port},
    serde::{
        framing::{Malformed, Reader, put_field},
        write_key,
    },
    store::composite::{malformed, prefix_of},
    table::{
        encode, faults, getter,
        output::{OldValue, Output, RowsPlan},
    },
};

struct Merge<G, L> {
    plan: RowsPlan<G, L>,
    n: usize,
    is_float: bool,
    /// The latest list from each upstream task. The store key is `prefix_of(group) ++ partition`.
    lists: Rc<KeyValueStore>,
    results: Rc<KeyValueStore>,
    output: Output<G, L>,
    resize: Resize,
}

impl<G, L> AsRef<Resize> for Merge<G, L> {
    fn as_ref(&self) -> &Resize {
        &self.resize
    }
}

pub(super) fn operator<G: 'static, L: 'static>(
    plan: RowsPlan<G, L>,
    lists: Arc<str>,
    n: usize,
    is_float: bool,
    send_old: bool,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let merge = Rc::new(Merge {
            plan: plan.clone(),
            n,
            is_float,
            lists: getter::key_value(scope, &lists)?,
            results: getter::key_value(scope, &plan.store)?,
            output: Output::open(scope, Some(&plan), send_old)?,
            resize: Resize::new(getter::key_value(scope, &plan.store)?, n),
        });
        let started = merge.clone();
        scope.on_init(move |cx| Resize::schedule(&started, cx, Merge::merge_again));
        Ok(port::<G, Vec<u8>>(merge))
    })
}

fn parse_message(message: &[u8]) -> Result<([u8; 4], &[u8]), Malformed> {
    let mut message = Reader(message);
    let partition = message.array()?;
    let is_valid = ranks(message.0)?.iter().all(|rank| rank.len() >= 8);
    is_valid.then_some((partition, message.0)).ok_or(Malformed)
}

impl<G: 'static, L: 'static> Merge<G, L> {
    fn map_error<T>(&self, result: Result<T, StateError>) -> Result<T, Box<ProcessError>> {
        result.map_err(|error| faults::store(&self.plan.store, error))
    }

    fn merge_again(&self, cx: &TaskContext, row: &Row) -> ProcessResult {
        let result = self.map_error(self.merge(&row.key))?;
        // If the group's key was migrated to another encoding, no lists are found. Keep the stored result then.
        if *result == *row.value || result.is_empty() {
            return Ok(());
        }
        let key = encode::decode(&self.plan.store, self.results.name(), &self.plan.key, &row.key)?;
        let origin = (row.timestamp, cx.no_headers());
        let emitted = self.emit(cx, (&key, &row.key), &result, origin);
        emitted.or_else(|error| cx.operator_failed(error, origin.0, origin.1))
    }

    /// Returns the serialized result of a group.
    fn merge(&self, group: &[u8]) -> Result<Vec<u8>, StateError> {
        let rows = self.lists.prefix(&prefix_of(group)).collect::<Result<Vec<_>, _>>()?;
        let (mut all, mut result) = (Vec::new(), Vec::new());
        for row in &rows {
            all.extend(ranks(&row.value).map_err(|_| malformed(&self.lists))?);
        }
        all.sort();
        for rank in all.into_iter().take(self.n) {
            let (score, key) = rank.split_first_chunk::<8>().ok_or_else(|| malformed(&self.lists))?;
            put_field(Some(key), &mut result);
            put_field(Some(&toggle_sortable(*score, self.is_float)), &mut result);
        }
        Ok(result)
    }

    fn update(&self, cx: &TaskContext, record: &Record<'_, G, Vec<u8>>) -> ProcessResult {
        let (node, mut group, mut old) = (&self.plan.store, Vec::new(), Vec::new());
        write_key(&*self.plan.key, record.key, &mut group).map_err(|e| faults::write("group", node, e))?;
        let (partition, list) = parse_message(record.value).map_err(|e| faults::read(node, e.into()))?;
        self.resize.check_n(cx);
        let context = cx.update_context(record.timestamp, record.headers);
        let row_key = [&prefix_of(&group)[..], &partition].concat();
        self.map_error(
            self.lists
                .put(&row_key, (!list.is_empty()).then_some(list), -1, &context),
        )?;
        let result = self.map_error(self.merge(&group))?;
        let stored_at = self.map_error(self.results.get(&group, &mut old))?;
        // Skip an unchanged result, except under at-least-once: there, a stored result may never have been delivered.
        if result == old && !cx.defers_deletions() {
            return Ok(());
        }
        let timestamp = record.timestamp.max(stored_at.unwrap_or(0));
        self.emit(cx, (record.key, &group), &result, (timestamp, record.headers))
    }

    fn emit(
        &self,
        cx: &TaskContext,
        (key, group): (&G, &[u8]),
        result: &[u8],
        (timestamp, headers): (i64, &Headers),
    ) -> ProcessResult {
        let new = (!result.is_empty())
            .then(|| encode::decode(&self.plan.store, self.lists.name(), &self.plan.value, result))
            .transpose()?;
        let change = Change {
            key,
            new: new.as_ref(),
            old: None,
            is_latest: true,
            timestamp,
            headers,
            key_bytes: Some(group),
        };
        self.output.emit(cx, change, OldValue::Stored)
    }
}

impl<G: 'static, L: 'static> Receiver<G, Vec<u8>> for Rc<Merge<G, L>> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, G, Vec<u8>>) -> ProcessResult {
        let result = self.update(cx, &record);
        result.or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}
