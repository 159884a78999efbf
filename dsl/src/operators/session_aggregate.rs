//! One result per key and session: `count`, `reduce` and `aggregate` in session windows.
//!
//! A record joins all sessions that are no further away than the gap; each of them is deleted, and their union is put.
//! A record without key is dropped and counted, and so is one whose session has closed. A result has the timestamp of
//! the session's end and no headers.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{SessionStore, WindowList};

use crate::{
    engine::{
        BoxError, Change, DropReason, NodeFactory, ProcessError, ProcessResult, Receiver, Record, TaskContext, port,
    },
    serde::write,
    stream::factory,
    table::{
        faults,
        output::{Forwarder, WindowPlan},
    },
    window::{Emission, EmitStrategy, SessionWindows, Window, Windowed},
};

use super::{fold::Fold, window_results::EmissionClock};

/// Joins the results of two sessions that a record has connected.
pub(crate) type Merge<K, A> = Arc<dyn Fn(&K, Option<A>, A) -> Result<Option<A>, BoxError> + Send + Sync>;

struct SessionAggregate<K, V, A> {
    node: Arc<str>,
    windows: SessionWindows,
    fold: Fold<K, V, A>,
    merge: Merge<K, A>,
    plan: WindowPlan<K, A>,
    store: Rc<SessionStore>,
    output: Rc<Forwarder<Windowed<K>, A>>,
    emission: Emission,
    observed_time: Cell<i64>,
    clock: EmissionClock,
    buffers: RefCell<Buffers>,
}

/// Lent to one record at a time.
#[derive(Default)]
struct Buffers {
    key: Vec<u8>,
    value: Vec<u8>,
    found: WindowList,
}

pub(crate) fn session_aggregate<K: 'static, V: 'static, A: 'static>(
    windows: SessionWindows,
    fold: Fold<K, V, A>,
    merge: Merge<K, A>,
    plan: WindowPlan<K, A>,
    emission: Emission,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let (store, output) = plan.open_session(scope, emission.send_old)?;
        Ok(port(SessionAggregate {
            node: scope.name().clone(),
            windows,
            fold: fold.clone(),
            merge: merge.clone(),
            clock: EmissionClock::open(scope, &plan.store, emission.strategy),
            plan: plan.clone(),
            store,
            output,
            emission,
            observed_time: Cell::new(-1),
            buffers: RefCell::default(),
        }))
    })
}

impl<K: 'static, V: 'static, A: 'static> Receiver<K, V> for SessionAggregate<K, V, A> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if self.plan.key.is_null(record.key) {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        }
        let mut buffers = self.buffers.take();
        let result = self.update(cx, &record, &mut buffers);
        self.buffers.replace(buffers);
        result.or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

impl<K: 'static, V: 'static, A: 'static> SessionAggregate<K, V, A> {
    fn update(&self, cx: &TaskContext, record: &Record<'_, K, V>, buffers: &mut Buffers) -> ProcessResult {
        let Buffers {
            key: key_buffer,
            value: value_buffer,
            found,
        } = buffers;
        let key = match record.key_bytes {
            Some(bytes) if self.plan.reuse_key_bytes => bytes,
            _ => {
                write(&*self.plan.key, record.key, key_buffer).map_err(|e| faults::write("key", &self.node, e))?;
                key_buffer.as_slice()
            }
        };
        self.observed_time.set(self.observed_time.get().max(record.timestamp));
        let closed = self
            .observed_time
            .get()
            .saturating_sub(self.windows.grace_ms)
            .saturating_sub(self.windows.gap_ms);
        let (from, to) = (
            record.timestamp.saturating_sub(self.windows.gap_ms),
            record.timestamp.saturating_add(self.windows.gap_ms),
        );
        self.store
            .find_into(key, from, to, found)
            .map_err(|e| faults::store(&self.node, e))?;
        let single = Window {
            start: record.timestamp,
            end: record.timestamp,
        };
        let session = found.rows().fold(single, |all, row| Window {
            start: all.start.min(row.session().0),
            end: all.end.max(row.session().1),
        });
        if session.end < closed {
            cx.drop_record(&self.node, DropReason::Late);
        } else {
            self.merge_into(cx, record, key, found, session, value_buffer)?;
        }
        if self.emission.strategy == EmitStrategy::OnWindowClose {
            self.emit_closed(cx, record, closed)?;
        }
        Ok(())
    }

    fn merge_into(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        key: &[u8],
        found: &WindowList,
        session: Window,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        let mut result = self.fold.first(cx, &self.node)?;
        for row in found.rows() {
            let value = self.read(row.value)?;
            result = cx.try_call(&self.node, || (self.merge)(record.key, result, value))?;
        }
        let context = cx.update_context(record.timestamp, record.headers);
        let new = cx.try_call(&self.node, || (self.fold.apply)(record.key, record.value, result));
        let updated = new.and_then(|new| {
            let written = new
                .as_ref()
                .map_or(Ok(false), |value| write(&*self.plan.value, value, buffer));
            Ok((new, written.map_err(|e| faults::write("value", &self.node, e))?))
        });
        // If the changelog rejects the merged session, the sessions that it replaces must stay.
        if let Ok((_, true)) = &updated {
            let admitted = self
                .store
                .admit(key, session.start, session.end, Some(buffer), &context);
            admitted.map_err(|e| faults::store(&self.node, e))?;
        }
        if session.start != session.end || session.start != record.timestamp {
            for row in found.rows() {
                let (start, end) = row.session();
                self.store
                    .put(key, start, end, None, &context)
                    .map_err(|e| faults::store(&self.node, e))?;
                let old = if self.output.send_old {
                    Some(self.read(row.value)?)
                } else {
                    None
                };
                self.forward(cx, key, Window { start, end }, None, old.as_ref())?;
            }
        }
        let (new, has_bytes) = updated?;
        let bytes = has_bytes.then_some(buffer.as_slice());
        let kept = self
            .store
            .put(key, session.start, session.end, bytes, &context)
            .map_err(|e| faults::store(&self.node, e))?;
        if !kept {
            cx.drop_record(&self.node, DropReason::Late);
        }
        self.forward(cx, key, session, new.as_ref(), None)
    }

    fn read(&self, bytes: &[u8]) -> Result<A, Box<ProcessError>> {
        self.plan
            .value
            .deserialize(bytes)
            .map_err(|e| faults::row::<A>(&self.node, self.store.name(), e))
    }

    /// Forwards an update at once, unless it waits in the cache or for the end of the session.
    fn forward(&self, cx: &TaskContext, key: &[u8], window: Window, new: Option<&A>, old: Option<&A>) -> ProcessResult {
        if self.emission.strategy == EmitStrategy::OnWindowClose {
            return Ok(());
        }
        if self.store.is_cached() {
            return self.output.make_room(cx, &*self.store);
        }
        self.send(cx, key, window, new, old, cx.no_headers())
    }
    fn send(
        &self,
        cx: &TaskContext,
        key: &[u8],
        window: Window,
        new: Option<&A>,
        old: Option<&A>,
        headers: &millstream_state::Headers,
    ) -> ProcessResult {
        let key = self
            .plan
            .key
            .deserialize(key)
            .map_err(|e| faults::row::<K>(&self.node, self.store.name(), e))?;
        let (key, timestamp) = (&Windowed { key, window }, window.end);
        let change = Change {
            key,
            new,
            old,
            is_latest: true,
            timestamp,
            headers,
            key_bytes: None,
        };
        self.output.children.forward(cx, change)
    }

    /// Emits the sessions that have closed since the last round, in the order of their end.
    fn emit_closed(&self, cx: &TaskContext, record: &Record<'_, K, V>, closed: i64) -> ProcessResult {
        let Some(last) = self.clock.due(cx, closed) else {
            return Ok(());
        };
        let (lower, upper) = (last.max(0), closed.saturating_sub(1));
        if upper < lower {
            return Ok(());
        }
        let rows = self.store.find_kept(lower, upper);
        for row in rows.map_err(|e| faults::store(&self.node, e))? {
            let value = self.read(&row.value)?;
            let window = Window {
                start: row.start,
                end: row.end,
            };
            self.send(cx, &row.key, window, Some(&value), None, record.headers)?;
        }
        self.clock.emitted(closed);
        Ok(())
    }
}
