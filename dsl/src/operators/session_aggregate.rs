//! One result per key and session: `count`, `reduce` and `aggregate` in session windows.
//!
//! A record merges all sessions within the inactivity gap: each is deleted, and their union is stored. A record is
//! dropped and counted if its key is null or its session has closed. A result has the session's end as its timestamp,
//! and no headers. In an exact topology, a record is also late if it could belong to a session that has closed.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::{
    Headers,
    internal::{ClosedRow, ClosedScan, SessionStore, WindowList},
};

use crate::{
    engine::{BoxError, Children, DropReason, ProcessError, ProcessResult, Receiver, Record, TaskContext, port},
    stream::factory,
    table::{
        encode, faults,
        output::{Forwarder, WindowPlan},
    },
    topology::paths::Shape,
    topology::{Declared, operator::Span},
    window::{Emission, EmitStrategy, SessionWindows, Window, Windowed},
};

use super::{
    closed_windows::{ClosedRows, ClosedWindows, WindowOperator, declare_backdating},
    fold::Fold,
};

/// Merges the aggregates of two sessions when a record falls within the inactivity gap of both.
pub(crate) type Merge<K, A> = Arc<dyn Fn(&K, Option<A>, A) -> Result<Option<A>, BoxError> + Send + Sync>;

/// Returns the merger that calls `f` only if there are two aggregates.
pub(crate) fn merger<K: 'static, A: 'static, E: Into<BoxError>>(
    f: impl Fn(&K, A, A) -> Result<Option<A>, E> + Send + Sync + 'static,
) -> Merge<K, A> {
    Arc::new(move |key: &K, one: Option<A>, two: A| match one {
        None => Ok(Some(two)),
        Some(one) => f(key, one, two).map_err(Into::into),
    })
}

struct SessionAggregate<K, V, A> {
    node: Arc<str>,
    windows: SessionWindows,
    fold: Fold<K, V, A>,
    merge: Merge<K, A>,
    plan: WindowPlan<K, A>,
    store: Rc<SessionStore>,
    output: Rc<Forwarder<Windowed<K>, A>>,
    emission: Emission,
    closed: ClosedWindows,
    late: Option<Children<K, V>>,
    buffers: RefCell<Buffers>,
    /// Whether the operator is between `requests` and `reply`. Otherwise updates have no headers, as in Kafka Streams.
    replies: bool,
}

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
) -> Declared {
    let span_ms = windows.gap_ms.saturating_add(windows.grace_ms).saturating_add(1);
    let span = Span::Windows {
        ms: span_ms,
        has_inclusive_end: true,
    };
    (
        // The tombstone of an extended session has the timestamp of that session.
        declare_backdating(
            &plan.store,
            span,
            windows.grace_ms,
            emission,
            (Shape::Sessions, windows.gap_ms),
        ),
        factory(move |scope| {
            let late = scope.take_late();
            let (store, output) = plan.open_session(scope, emission.send_old)?;
            if emission.strategy == EmitStrategy::OnWindowUpdate && store.is_cached() && !store.keeps_headers() {
                output.keep_decoded(scope, store.index());
            }
            let operator = SessionAggregate {
                node: scope.name().clone(),
                windows,
                fold: fold.clone(),
                merge: merge.clone(),
                closed: ClosedWindows::open(scope, &plan.store, emission, (span_ms, windows.grace_ms, 0), None),
                plan: plan.clone(),
                store,
                output,
                emission,
                late,
                buffers: RefCell::default(),
                replies: scope.context().requests.plan.path.contains(scope.name()),
            };
            Ok(port(scope.on_time(operator)))
        }),
    )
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
        let reusable = record.key_bytes.filter(|_| self.plan.reuse_key_bytes.applies(cx));
        let key = encode::key(&self.node, &self.plan.key, record.key, reusable, key_buffer)?;
        let clock = &self.closed.clock;
        clock.observe(record.timestamp);
        if self.closed.is_due() {
            self.closed
                .emit_before_expiry(cx, self, self.store.kept_from(record.timestamp), record.headers)?;
        }
        let close_time = self.closed.closed_until().saturating_sub(self.windows.gap_ms);
        let (from, to) = (
            record.timestamp.saturating_sub(self.windows.gap_ms),
            record.timestamp.saturating_add(self.windows.gap_ms),
        );
        // Kafka Streams lets a record extend a closed session as long as the store still has that session. Its records
        // are then counted in two final results. If `is_strict`, closed sessions are left out of the search. An exact
        // topology needs to find them, because they make the record late.
        let is_strict = self.late.is_some()
            || clock.is_ahead()
            || cx.time.has_event_time_settings.get()
            || cx.time.interrupted.get();
        let is_strict = is_strict || self.closed.grace.is_ahead(clock.now());
        let is_exact = cx.exact_rules.is_exact;
        let from = if is_strict && !is_exact {
            from.max(close_time)
        } else {
            from
        };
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
        let meets_closed = is_exact && self.may_meet_closed_session(record.timestamp, found, close_time);
        // With the default retention, a session expires one millisecond before it closes.
        let open_from = || close_time.max(self.store.readable_from(clock.now())).min(clock.now());
        match &self.late {
            Some(late) if meets_closed || session.end < open_from() => late.forward(cx, *record)?,
            _ if meets_closed || session.end < close_time => cx.drop_record(&self.node, DropReason::Late),
            _ => self.merge_into(cx, record, key, found, session, value_buffer)?,
        }
        self.closed.after_record(cx, self, record.headers)
    }

    /// Whether a closed session is within the gap of `timestamp`, or could be because the store no longer has that time.
    /// No closed session is that near to the inside of an open one.
    fn may_meet_closed_session(&self, timestamp: i64, found: &WindowList, close_time: i64) -> bool {
        let known_from = self.store.readable_from(self.closed.clock.max_timestamp());
        let is_known = timestamp.saturating_sub(self.windows.gap_ms).max(0) >= known_from;
        found.rows().any(|row| row.session().1 < close_time)
            || !(is_known || found.rows().any(|row| row.session().0 <= timestamp))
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
        let decoded = self.output.decoded()?;
        let mut result = self.fold.initial_value(cx, &self.node)?;
        for row in found.rows() {
            let (start, end) = row.session();
            let cached = decoded.and_then(|decoded| decoded.take([key, &end.to_be_bytes(), &start.to_be_bytes()]));
            let value = cached.map_or_else(|| self.read(row.value), Ok)?;
            result = cx.try_call(&self.node, || (self.merge)(record.key, result, value))?;
        }
        let context = cx.update_context(record.timestamp, record.headers);
        // Do all fallible work first, so that the merged sessions survive if the record is skipped.
        let new = cx.try_call(&self.node, || (self.fold.apply)(record.key, record.value, result))?;
        let only_session = found.rows().next().filter(|_| found.rows().nth(1).is_none());
        let deferred = only_session
            .map(|row| row.value)
            .filter(|stored| decoded.is_some_and(|decoded| decoded.can_defer(cx, new.owned(), key, stored)));
        let bytes = match deferred {
            None => encode::value(&self.node, &self.plan.value, new.as_ref(), buffer)?,
            Some(_) => deferred,
        };
        let store_error = |error| faults::store(&self.node, error);
        if bytes.is_some() {
            let admitted = self.store.admit(key, session.start, session.end, bytes, &context);
            admitted.map_err(store_error)?;
        }
        let is_single = session.start == session.end && session.start == record.timestamp;
        if !is_single {
            for row in found.rows() {
                let (start, end) = row.session();
                self.store.put(key, start, end, None, &context).map_err(store_error)?;
                // Forwarding may flush the record cache. If aggregates are kept deserialized (`decoded`), the cached
                // bytes can be stale, so no flush may happen before `decoded.keep` below has the merged session.
                if decoded.is_none() {
                    let old = self.output.send_old.then(|| self.read(row.value)).transpose()?;
                    let headers = self
                        .replies
                        .then(|| crate::engine::requests::with_ticket(record.headers, None));
                    self.forward(cx, key, Window { start, end }, None, old.as_ref(), headers.as_ref())?;
                }
            }
        }
        let kept = self.store.put(key, session.start, session.end, bytes, &context);
        if !kept.map_err(store_error)? {
            cx.drop_record(&self.node, DropReason::Late);
        }
        let Some(decoded) = decoded else {
            // A session that starts and ends at the record's timestamp is overwritten without a tombstone. Kafka
            // Streams forwards no old value for it. With `EventTime` settings, the old value is forwarded.
            let replaced = found
                .rows()
                .next()
                .filter(|_| is_single && self.output.send_old && cx.time.has_event_time_settings.get());
            let old = replaced.map(|row| self.read(row.value)).transpose()?;
            return self.forward(
                cx,
                key,
                session,
                new.as_ref(),
                old.as_ref(),
                self.replies.then_some(record.headers),
            );
        };
        let row_key = [key, &session.end.to_be_bytes(), &session.start.to_be_bytes()];
        let stored = bytes.map_or(0, <[u8]>::len);
        decoded.keep(cx, row_key, new.into_owned(), stored, deferred.is_some());
        self.output.flush_cache_if_full(cx, &*self.store)
    }

    fn read(&self, bytes: &[u8]) -> Result<A, Box<ProcessError>> {
        encode::decode(&self.node, self.store.name(), &self.plan.value, bytes)
    }

    /// Forwards an update immediately, unless it is cached or deferred until the session closes.
    fn forward(
        &self,
        cx: &TaskContext,
        key: &[u8],
        window: Window,
        new: Option<&A>,
        old: Option<&A>,
        headers: Option<&Headers>,
    ) -> ProcessResult {
        if self.emission.strategy == EmitStrategy::OnWindowClose {
            return Ok(());
        }
        if self.store.is_cached() {
            return self.output.flush_cache_if_full(cx, &*self.store);
        }
        self.send(cx, key, window, new, old, headers.unwrap_or(cx.no_headers()))
    }
    fn send(
        &self,
        cx: &TaskContext,
        key: &[u8],
        window: Window,
        new: Option<&A>,
        old: Option<&A>,
        headers: &Headers,
    ) -> ProcessResult {
        let key = encode::decode(&self.node, self.store.name(), &self.plan.key, key)?;
        let key = Windowed { key, window };
        self.output.forward_result(cx, headers, &key, (new, old), window.end)
    }
}

impl<K: 'static, V: 'static, A: 'static> ClosedRows for SessionAggregate<K, V, A> {
    fn fetch(&self, _: &TaskContext, from: i64, to: i64) -> Result<Option<ClosedScan>, Box<ProcessError>> {
        Ok(Some(self.store.find_kept(from, to)))
    }

    fn emit(&self, cx: &TaskContext, row: &ClosedRow, headers: &Headers) -> ProcessResult {
        let (start, end) = (row.session_start, row.time);
        self.send(
            cx,
            &row.key,
            Window { start, end },
            Some(&self.read(&row.value)?),
            None,
            headers,
        )
    }
}

impl<K: 'static, V: 'static, A: 'static> WindowOperator for SessionAggregate<K, V, A> {
    fn closed_windows(&self) -> &ClosedWindows {
        &self.closed
    }
    fn rows(&self) -> &dyn ClosedRows {
        self
    }
    fn stored_time_bounds(&self) -> (i64, i64) {
        (self.store.observed_time(), self.store.observed_time())
    }
}
