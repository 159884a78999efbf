//! Joins a stream with itself using one store instead of two. The results and their order are those of the normal join.
//!
//! Each record is joined with itself, and with each earlier record as both the left and the right side.
use std::{any::Any, cell::Cell, rc::Rc, sync::Arc};

use millstream_state::internal::{MoreWindows, WindowList, WindowStore};

use crate::{
    engine::{
        Children, DropReason, NodeFactory, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        TaskContext, port,
    },
    serde::read_into,
    stream::factory,
    table::{encode, faults, getter},
};

use super::stream_join_side::SidePlan;

/// `plan` is the plan of the left side. `V` and `VO` are the same type, which the generic join code cannot express.
pub(crate) fn self_join_factory<K: 'static, V: 'static, VO: 'static, VR: 'static>(
    plan: Arc<SidePlan<K, V, VO, VR>>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port(SelfJoin {
            node: scope.name().clone(),
            plan: plan.clone(),
            store: getter::window(scope, &plan.left_store)?,
            stream_time: Cell::new(i64::MIN),
            children: scope.children()?,
            buffers: Cell::default(),
        }))
    })
}

struct Buffers<V, VO> {
    key: Vec<u8>,
    /// The other records in the window.
    others: WindowList,
    /// The last deserialized value, kept to reuse its allocation.
    left: Option<V>,
    right: Option<VO>,
}

impl<V, VO> Default for Buffers<V, VO> {
    fn default() -> Self {
        Self {
            key: Vec::new(),
            others: WindowList::default(),
            left: None,
            right: None,
        }
    }
}

struct SelfJoin<K, V, VO, VR> {
    node: Arc<str>,
    plan: Arc<SidePlan<K, V, VO, VR>>,
    store: Rc<WindowStore>,
    stream_time: Cell<i64>,
    children: Children<K, VR>,
    /// Scratch buffers. The cell is empty while they are in use.
    buffers: Cell<Option<Box<Buffers<V, VO>>>>,
}

impl<K: 'static, V: 'static, VO: 'static, VR: 'static> Receiver<K, V> for SelfJoin<K, V, VO, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if self.plan.key.is_null(record.key) || self.plan.value.is_null(record.value) {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        }
        let mut buffers = self.buffers.take().unwrap_or_default();
        let result = self.join(cx, &record, &mut buffers);
        self.buffers.set(Some(buffers));
        result.or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

impl<K: 'static, V: 'static, VO: 'static, VR: 'static> SelfJoin<K, V, VO, VR> {
    fn join(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        Buffers {
            key: key_buffer,
            others,
            left,
            right,
        }: &mut Buffers<V, VO>,
    ) -> ProcessResult {
        let plan = &*self.plan;
        let now = self.stream_time.get().max(record.timestamp);
        self.stream_time.set(now);
        // Computed first, as in Kafka Streams, so that a failing joiner fails before any result is emitted.
        let own: &dyn Any = record.value;
        let Some(as_other) = own.downcast_ref::<VO>() else {
            let message = "the two sides of the self-join have different types";
            return Err(ProcessError::new(ProcessErrorKind::Other, &self.node, message));
        };
        let with_itself = self.call(cx, record.key, record.value, as_other)?;
        let expired = record.timestamp <= now.saturating_sub(plan.windows.retention_ms()).saturating_add(1);
        let mut is_self_match_done = expired;
        let reusable = record.key_bytes.filter(|_| plan.reuse_key_bytes.applies(cx));
        let key = encode::key(&self.node, &plan.key, record.key, reusable, key_buffer)?;
        let (before, after) = (plan.windows.before_ms, plan.windows.after_ms);
        let mut more = self.fetch(key, record.timestamp, (before, after), others)?;
        self.each(others, &mut more, |time, value| {
            read_into(&*plan.other_value, Some(value), right)
                .map_err(|e| faults::row::<VO>(&self.node, self.store.name(), e))?;
            let Some(other) = right else { return Ok(()) };
            let result = self.call(cx, record.key, record.value, other)?;
            self.forward(cx, record, &result, record.timestamp.max(time))
        })?;
        if before != after || !more.is_none() {
            more = self.fetch(key, record.timestamp, (after, before), others)?;
        }
        self.each(others, &mut more, |time, value| {
            if record.timestamp < time && !is_self_match_done {
                is_self_match_done = true;
                self.forward(cx, record, &with_itself, record.timestamp)?;
            }
            read_into(&*plan.value, Some(value), left)
                .map_err(|e| faults::row::<V>(&self.node, self.store.name(), e))?;
            let Some(other) = left else { return Ok(()) };
            let result = self.call(cx, record.key, other, as_other)?;
            self.forward(cx, record, &result, record.timestamp.max(time))
        })?;
        if !is_self_match_done {
            self.forward(cx, record, &with_itself, record.timestamp)?;
        }
        Ok(())
    }

    /// Fetches the records of a key from `time - before` to `time + after`.
    fn fetch(
        &self,
        key: &[u8],
        time: i64,
        (before, after): (i64, i64),
        list: &mut WindowList,
    ) -> Result<MoreWindows, Box<ProcessError>> {
        let (from, to) = (time.saturating_sub(before).max(0), time.saturating_add(after).max(0));
        let fetched = self.store.fetch_first_into(key, from, to, list);
        fetched.map_err(|e| faults::store(&self.node, e))
    }

    /// Passes the time and the value of each fetched record to `f`.
    fn each(
        &self,
        list: &mut WindowList,
        more: &mut MoreWindows,
        mut f: impl FnMut(i64, &[u8]) -> ProcessResult,
    ) -> ProcessResult {
        loop {
            list.iter().try_for_each(|(time, value)| f(time, value))?;
            if !more.next_into(list).map_err(|e| faults::store(&self.node, e))? {
                return Ok(());
            }
        }
    }

    fn call(&self, cx: &TaskContext, key: &K, left: &V, right: &VO) -> Result<VR, Box<ProcessError>> {
        cx.try_call(&self.node, || (self.plan.joiner)(key, Some(left), Some(right)))
    }

    fn forward(&self, cx: &TaskContext, record: &Record<'_, K, V>, result: &VR, timestamp: i64) -> ProcessResult {
        self.children
            .forward(cx, record.with_value(result).with_timestamp(timestamp))
    }
}
