//! One side of a stream-stream join, which matches each record with the other stream's records in its window.
//!
//! In a left or outer join, an unmatched record *waits* in a store until its window has closed by the *clock*, which is
//! the event time that both sides share. `engine/time/mod.rs` can also advance that clock and emit such records.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    Headers,
    internal::{FIRST_PAGE_ROWS, RowList, WindowList, WindowStore, next_page_rows},
};

use crate::{
    engine::{
        BoxError, Children, DropReason, Held, KeyReuse, NodeFactory, ProcessError, ProcessResult, Receiver, Record,
        TaskContext,
        following::DELAYED,
        grace::Grace,
        port,
        receiver::handle_downstream_error,
        time::{Clock, HasTime, TimedOperator},
    },
    serde::{SharedSerde, read_into},
    stream::factory,
    table::{encode, faults, getter},
    topology::{
        Declared, Operator,
        operator::{Span, Time, Timing},
        paths::Shape,
    },
    window::JoinWindows,
};

use super::stream_join_outer::{
    JoinSide, JoinTime, UnmatchedRowKey, UnmatchedStore, in_key_order, parse_row_key, value_count, values,
};

/// Joins a key, this side's value and the other side's value. At least one value is present.
pub(crate) type Joiner<K, V, VO, VR> = Arc<dyn Fn(&K, Option<&V>, Option<&VO>) -> Result<VR, BoxError> + Send + Sync>;

/// The definition of a join side, shared by all tasks.
pub(crate) struct SidePlan<K, V, VO, VR> {
    pub(crate) side: JoinSide,
    /// Whether this side emits unmatched records.
    pub(crate) is_outer: bool,
    pub(crate) other_is_outer: bool,
    /// The join windows, as seen from this side.
    pub(crate) windows: JoinWindows,
    pub(crate) key: SharedSerde<K>,
    pub(crate) reuse_key_bytes: KeyReuse,
    pub(crate) value: SharedSerde<V>,
    pub(crate) other_value: SharedSerde<VO>,
    pub(crate) other_store: Arc<str>,
    pub(crate) unmatched_store: Option<Arc<str>>,
    /// The left side's store name, under which both sides look up their shared time.
    pub(crate) left_store: Arc<str>,
    pub(crate) joiner: Joiner<K, V, VO, VR>,
}

pub(crate) fn side_factory<K: 'static, V: 'static, VO: 'static, VR: 'static>(
    plan: Arc<SidePlan<K, V, VO, VR>>,
) -> Declared {
    let JoinWindows {
        before_ms,
        after_ms,
        grace_ms,
        ..
    } = plan.windows;
    let timing = Timing {
        store: plan.left_store.clone(),
        span: Span::Fixed(before_ms.max(after_ms).saturating_add(grace_ms).saturating_add(1)),
        grace_ms,
        states_grace: true,
        holds: plan.unmatched_store.is_some(),
        backdates_ms: 0,
        shape: Shape::Join {
            distances: match plan.side {
                JoinSide::Left => (before_ms.saturating_neg(), after_ms),
                JoinSide::Right => (after_ms.saturating_neg(), before_ms),
            },
            is_outer: plan.is_outer && plan.other_is_outer,
        },
    };
    let factory = factory(move |scope| {
        let waiting = match &plan.unmatched_store {
            Some(name) => Some(UnmatchedStore {
                node: scope.name().clone(),
                store: getter::key_value(scope, name)?,
            }),
            None => None,
        };
        let side = JoinSideOperator {
            left_store: getter::window(scope, &plan.left_store)?,
            node: scope.name().clone(),
            plan: plan.clone(),
            other: getter::window(scope, &plan.other_store)?,
            waiting,
            time: scope.context().shared::<JoinTime>(&plan.left_store),
            children: scope.children()?,
            buffers: Cell::default(),
        };
        side.time.grace.ms.set(grace_ms);
        Ok(match plan.side {
            JoinSide::Left => port(scope.on_time(side)),
            JoinSide::Right => port(side),
        })
    });
    (Operator::stream_join(Time::Clock(timing)), factory)
}

struct Buffers<K, V, VO> {
    key: Vec<u8>,
    waiting_row: (Vec<u8>, Vec<u8>),
    matches: WindowList,
    waiting: RowList,
    /// The last deserialized values, kept to reuse their allocations.
    decoded: DecodedBuffers<K, V, VO>,
}

struct DecodedBuffers<K, V, VO> {
    key: Option<K>,
    own: Option<V>,
    other: Option<VO>,
}

impl<K, V, VO> Default for Buffers<K, V, VO> {
    fn default() -> Self {
        Self {
            key: Vec::new(),
            waiting_row: Default::default(),
            matches: WindowList::default(),
            waiting: RowList::default(),
            decoded: DecodedBuffers {
                key: None,
                own: None,
                other: None,
            },
        }
    }
}

struct JoinSideOperator<K, V, VO, VR> {
    node: Arc<str>,
    plan: Arc<SidePlan<K, V, VO, VR>>,
    left_store: Rc<WindowStore>,
    other: Rc<WindowStore>,
    waiting: Option<UnmatchedStore>,
    time: Rc<JoinTime>,
    children: Children<K, VR>,
    /// Scratch buffers, or `None` while they are in use.
    buffers: Cell<Option<Box<Buffers<K, V, VO>>>>,
}

impl<K: 'static, V: 'static, VO: 'static, VR: 'static> Receiver<K, V> for JoinSideOperator<K, V, VO, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let mut buffers = self.buffers.take().unwrap_or_default();
        let result = self.join(cx, &record, &mut buffers);
        self.buffers.set(Some(buffers));
        result.or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

impl<K: 'static, V: 'static, VO: 'static, VR: 'static> JoinSideOperator<K, V, VO, VR> {
    fn join(&self, cx: &TaskContext, record: &Record<'_, K, V>, buffers: &mut Buffers<K, V, VO>) -> ProcessResult {
        let plan = &*self.plan;
        self.time.clock.observe(record.timestamp);
        let (null_key, null_value) = (plan.key.is_null(record.key), plan.value.is_null(record.value));
        if plan.is_outer && null_key && !null_value {
            return self.forward(cx, record, None, record.timestamp);
        }
        if null_key || null_value {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        }
        self.emit_unmatched(cx, record, buffers)?;
        let Buffers {
            key: key_buffer,
            waiting_row,
            matches,
            decoded,
            ..
        } = buffers;
        let reusable = record.key_bytes.filter(|_| plan.reuse_key_bytes.applies(cx));
        let key = encode::key(&self.node, &plan.key, record.key, reusable, key_buffer)?;
        let from = self.earliest_match_time(record.timestamp);
        let to = record.timestamp.saturating_add(plan.windows.after_ms).max(0);
        let mut is_unmatched = true;
        let store_failed = |e| faults::store(&self.node, e);
        let mut more = self
            .other
            .fetch_first_into(key, from, to, matches)
            .map_err(store_failed)?;
        let waiting = self.waiting.as_ref();
        let waiting = waiting.map(|waiting| (waiting, cx.update_context(record.timestamp, record.headers)));
        loop {
            for (time, value) in matches.iter() {
                is_unmatched = false;
                if let Some((waiting, context)) = &waiting {
                    waiting.remove_matched((time, plan.side.other(), key), context, waiting_row)?;
                }
                self.forward_match(cx, record, (time, value), &mut decoded.other)?;
            }
            if !more.next_into(matches).map_err(store_failed)? {
                break;
            }
        }
        if !(is_unmatched && plan.is_outer) {
            return Ok(());
        }
        let open_until = to.saturating_add(plan.windows.grace_ms);
        // Kafka Streams ignores the grace period when it decides whether to wait. `EventTime` settings include it.
        let waits_until = if cx.time.has_event_time_settings.get() {
            open_until
        } else {
            to
        };
        match &waiting {
            // A matching record can still arrive.
            Some((waiting, context))
                if waits_until >= self.time.clock.now() && !cx.is_released(&plan.left_store, record.timestamp) =>
            {
                self.time.open_until.set(self.time.open_until.get().min(open_until));
                let value = (record.value, &*plan.value);
                Ok(waiting.add(&self.time, (plan.side, key), value, context, waiting_row)?)
            }
            // The live version may still hold this record.
            _ if cx.following.is_silent.get() => {
                cx.with_distance(DELAYED, || self.forward(cx, record, None, record.timestamp))
            }
            _ => self.forward(cx, record, None, record.timestamp),
        }
    }

    #[inline]
    fn forward_match(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        (time, value): (i64, &[u8]),
        other: &mut Option<VO>,
    ) -> ProcessResult {
        let plan = &*self.plan;
        read_into(&*plan.other_value, Some(value), other)
            .map_err(|e| faults::row::<VO>(&self.node, &plan.other_store, e))?;
        let forward = || self.forward(cx, record, other.as_ref(), record.timestamp.max(time));
        match (&self.waiting, plan.side) {
            (None, _) => forward(),
            (_, JoinSide::Left) => cx.with_distance(time - record.timestamp, forward),
            (_, JoinSide::Right) => cx.with_distance(record.timestamp - time, forward),
        }
    }

    #[inline]
    fn earliest_match_time(&self, timestamp: i64) -> i64 {
        let (windows, grace, now) = (&self.plan.windows, &self.time.grace, self.time.clock.now());
        let from = timestamp.saturating_sub(windows.before_ms).max(0);
        if !(self.plan.other_is_outer && grace.is_ahead(now)) {
            return from;
        }
        // A deployment has lengthened the grace period, and with it the retention. The store may therefore show records
        // that were already emitted as unmatched. They must not match now, so apply the former retention.
        let former_retention_ms =
            (windows.before_ms.saturating_add(windows.after_ms)).saturating_add(now - grace.closed(now));
        from.max(self.other.observed_time().min(now).saturating_sub(former_retention_ms))
    }

    fn forward(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        other: Option<&VO>,
        timestamp: i64,
    ) -> ProcessResult {
        let result = cx.try_call(&self.node, || (self.plan.joiner)(record.key, Some(record.value), other))?;
        self.children
            .forward(cx, record.with_value(&result).with_timestamp(timestamp))
    }

    /// Returns whether a record at `time` can still be matched by one that is up to `ahead` milliseconds later.
    ///
    /// The sum deliberately wraps on overflow, as in Kafka Streams. If no waiting record is known, `time` is
    /// `i64::MAX`. The wrapped sum then counts as closed, so the caller scans the store and starts a new emit interval.
    fn is_open(&self, time: i64, ahead: i64) -> bool {
        time.wrapping_add(ahead).wrapping_add(self.plan.windows.grace_ms) >= self.time.clock.now()
    }

    /// Emits the unmatched records whose window has closed, earliest first.
    fn emit_unmatched(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        buffers: &mut Buffers<K, V, VO>,
    ) -> ProcessResult {
        let Some(waiting) = self.waiting.as_ref().filter(|_| !self.time.clock.is_scheduled()) else {
            return Ok(());
        };
        if cx.time.emits_promptly.get() {
            // Emit the unmatched records first, or this record's results would make them late downstream.
            let (cannot_stop, mut has_time) = (self.time.clock.feeds_timed_operator.get(), cx.inline_budget());
            return self.emit_closed(cx, record.headers, buffers, &mut || cannot_stop || has_time());
        }
        // The code below emits at the same moments as Kafka Streams. `emit_due` emits any records that remain.
        if record.timestamp < self.time.clock.now()
            || self.is_open(self.time.earliest_unmatched.get(), self.plan.windows.after_ms)
        {
            return Ok(());
        }
        if cx.wall_clock_ms() < self.time.next_emission_ms.get() {
            return Ok(());
        }
        self.time
            .next_emission_ms
            .set(cx.wall_clock_ms().saturating_add(cx.emit_interval_ms()));
        self.time.earliest_unmatched.set(i64::MAX);
        if self.time.is_empty.replace(true) {
            return Ok(());
        }
        self.emit_rows(cx, record, waiting, buffers)
    }

    /// Emits waiting rows in time order, as Kafka Streams does. Stops once both sides have a row that can still match.
    fn emit_rows(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        waiting: &UnmatchedStore,
        buffers: &mut Buffers<K, V, VO>,
    ) -> ProcessResult {
        let Buffers {
            key: from,
            waiting: list,
            decoded,
            ..
        } = buffers;
        let windows = &self.plan.windows;
        let context = cx.update_context(record.timestamp, record.headers);
        // How long after its timestamp a row of each side can still be matched.
        let (left_ahead, right_ahead) = match self.plan.side {
            JoinSide::Left => (windows.after_ms, windows.before_ms),
            JoinSide::Right => (windows.before_ms, windows.after_ms),
        };
        let (mut left_open, mut right_open) = (false, false);
        let (mut scan_from, mut has_time) = (None, cx.inline_budget());
        from.clear();
        from.extend_from_slice(&self.time.scan_from.get().to_be_bytes());
        let mut rows = FIRST_PAGE_ROWS;
        'all: loop {
            waiting.list(from, rows, list)?;
            let mut last = None;
            for (row_key, row) in list.iter() {
                last = Some(row_key);
                let unmatched =
                    parse_row_key(row_key).map_err(|e| faults::row::<K>(&self.node, waiting.store.name(), e))?;
                self.time.earliest_unmatched.set(unmatched.time);
                self.time.is_empty.set(false);
                if left_open && right_open {
                    break 'all;
                }
                let (ahead, is_open) = match unmatched.side {
                    JoinSide::Left => (left_ahead, &mut left_open),
                    JoinSide::Right => (right_ahead, &mut right_open),
                };
                if self.is_open(unmatched.time, ahead) {
                    *is_open = true;
                    scan_from.get_or_insert(unmatched.time);
                    // Kafka Streams visits each value of a row, and stops at the first value after both sides are open.
                    let fault = |e| faults::row::<V>(&self.node, waiting.store.name(), e);
                    if left_open && right_open && value_count(row).map_err(fault)? > 1 {
                        break 'all;
                    }
                    continue;
                }
                cx.in_deferred_result(unmatched.key, || {
                    self.emit_row(cx, record.headers, (&unmatched, row), decoded)
                })?;
                // Delete only after all values are emitted, so that a failure repeats them instead of losing them.
                waiting.remove(row_key, &context)?;
                if !has_time() {
                    return Ok(());
                }
            }
            let Some(last) = last else { break };
            from.clear();
            from.extend_from_slice(last);
            // Appending a zero byte gives the smallest key after `last`.
            from.push(0);
            rows = next_page_rows(rows, list.iter().map(|(_, row)| row.len()));
        }
        self.time.scan_from.set(scan_from.map_or(u64::MAX, in_key_order));
        Ok(())
    }

    /// Emits all waiting records whose window has closed. Unlike `emit_rows`, it reads few rows that are still open.
    fn emit_closed(
        &self,
        cx: &TaskContext,
        headers: &Headers,
        buffers: &mut Buffers<K, V, VO>,
        has_time: HasTime<'_>,
    ) -> ProcessResult {
        let Some(waiting) = self.waiting.as_ref().filter(|_| self.is_due()) else {
            return Ok(());
        };
        let (plan, time) = (&*self.plan, &*self.time);
        let own = plan.is_outer.then_some(plan.windows.after_ms);
        let other = plan.other_is_outer.then_some(plan.windows.before_ms);
        let end = |start: i64, ahead: Option<i64>| {
            start
                .saturating_add(ahead.unwrap_or(0))
                .saturating_add(plan.windows.grace_ms)
        };
        let mut open_until = i64::MAX;
        // The two sides can have windows of different lengths. The first pass reads the rows that are old enough to
        // have closed on either side. The second reads newer rows, which have closed only on the side with the shorter
        // window.
        for (cursor, ahead) in [
            (&time.scan_from, own.max(other)),
            (&time.short_side_scan_from, own.or(other).min(other.or(own))),
        ] {
            let mut from = cursor.get().max(time.scan_from.get()).to_be_bytes().to_vec();
            'pass: loop {
                waiting.list(&from, FIRST_PAGE_ROWS, &mut buffers.waiting)?;
                from.clear();
                for (row_key, row) in buffers.waiting.iter() {
                    let unmatched =
                        parse_row_key(row_key).map_err(|e| faults::row::<K>(&self.node, waiting.store.name(), e))?;
                    cursor.set(in_key_order(unmatched.time));
                    if end(unmatched.time, ahead) >= time.clock.now() {
                        open_until = open_until.min(end(unmatched.time, ahead));
                        break 'pass;
                    }
                    row_key.clone_into(&mut from);
                    if end(unmatched.time, if unmatched.side == plan.side { own } else { other }) < time.clock.now() {
                        cx.in_deferred_result(unmatched.key, || {
                            self.emit_row(cx, headers, (&unmatched, row), &mut buffers.decoded)
                        })?;
                        waiting.remove(row_key, &cx.update_context(unmatched.time, headers))?;
                        if !has_time() {
                            return Ok(());
                        }
                    }
                }
                if from.is_empty() {
                    cursor.set(u64::MAX);
                    break;
                }
                from.push(0);
            }
        }
        time.open_until.set(open_until);
        Ok(())
    }

    /// Emits the results of an unmatched row. Each result's error goes to the handlers.
    fn emit_row(
        &self,
        cx: &TaskContext,
        headers: &Headers,
        (unmatched, row): (&UnmatchedRowKey<'_>, &[u8]),
        DecodedBuffers { key, own, other }: &mut DecodedBuffers<K, V, VO>,
    ) -> ProcessResult {
        let plan = &*self.plan;
        let store = plan.unmatched_store.as_deref().unwrap_or_default();
        let fault = |e| faults::row::<V>(&self.node, store, e);
        read_into(&*plan.key, Some(unmatched.key), key).map_err(|e| faults::row::<K>(&self.node, store, e))?;
        let Some(key) = key else { return Ok(()) };
        for value in values(row).map_err(fault)? {
            let value = Some(value.map_err(fault)?);
            let sides = if unmatched.side == plan.side {
                read_into(&*plan.value, value, own).map_err(fault)?;
                (own.as_ref(), None)
            } else {
                read_into(&*plan.other_value, value, other).map_err(|e| faults::row::<VO>(&self.node, store, e))?;
                (None, other.as_ref())
            };
            let result = cx.try_call(&self.node, || (plan.joiner)(key, sides.0, sides.1));
            let sent = result.and_then(|result| {
                let key_bytes = plan.reuse_key_bytes.applies(cx).then_some(unmatched.key);
                let record = Record::new(&*key, &result, unmatched.time, headers);
                cx.with_distance(DELAYED, || self.children.forward(cx, Record { key_bytes, ..record }))
            });
            sent.or_else(|error| cx.operator_failed(error, unmatched.time, headers))
                .or_else(|error| handle_downstream_error(cx, error, unmatched.time, headers))?;
        }
        Ok(())
    }
}

impl<K: 'static, V: 'static, VO: 'static, VR: 'static> TimedOperator for JoinSideOperator<K, V, VO, VR> {
    fn clock(&self) -> &Clock {
        &self.time.clock
    }
    fn stored_time(&self) -> (i64, i64) {
        let newest = self.left_store.observed_time().max(self.other.observed_time());
        (newest, newest)
    }
    fn grace(&self) -> Option<&Grace> {
        Some(&self.time.grace)
    }
    fn is_due(&self) -> bool {
        self.waiting.is_some() && self.time.open_until.get() < self.time.clock.now()
    }
    fn held(&self) -> Option<Held> {
        if !self.plan.is_outer || self.next_due() == i64::MAX {
            return None;
        }
        // A match does not raise `next_due`, so only the store knows whether a record is left.
        let (from, mut rows) = (self.time.scan_from.get().to_be_bytes(), RowList::default());
        self.waiting.as_ref()?.list(&from, 1, &mut rows).ok()?;
        rows.iter().next().map(|_| Held::UnmatchedRecords)
    }
    fn next_due(&self) -> i64 {
        self.waiting
            .as_ref()
            .map_or(i64::MAX, |_| self.time.open_until.get().saturating_add(1))
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let mut buffers = self.buffers.take().unwrap_or_default();
        let result = self.emit_closed(cx, cx.no_headers(), &mut buffers, has_time);
        self.buffers.set(Some(buffers));
        result
    }
}

/// Forwards each record to its side of the join, and then stores it so that records of the other stream can match it.
struct StoreRecords<K, V> {
    node: Arc<str>,
    key: SharedSerde<K>,
    reuse_key_bytes: KeyReuse,
    value: SharedSerde<V>,
    store: Rc<WindowStore>,
    late: Option<Children<K, V>>,
    time: Rc<JoinTime>,
    /// A record is late once its timestamp plus this duration plus the grace period is behind the clock.
    on_time_ms: i64,
    children: Children<K, V>,
    buffers: RefCell<(Vec<u8>, Vec<u8>)>,
}

pub(crate) fn store_records_factory<K: 'static, V: 'static, VO: 'static, VR: 'static>(
    plan: Arc<SidePlan<K, V, VO, VR>>,
    store: Arc<str>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port(StoreRecords {
            node: scope.name().clone(),
            key: plan.key.clone(),
            reuse_key_bytes: plan.reuse_key_bytes,
            value: plan.value.clone(),
            store: getter::window(scope, &store)?,
            late: scope.take_late(),
            time: scope.context().shared(&plan.left_store),
            on_time_ms: plan.windows.after_ms.max(plan.windows.grace_ms.saturating_neg()),
            children: scope.children()?,
            buffers: RefCell::default(),
        }))
    })
}

impl<K, V> StoreRecords<K, V> {
    fn put(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<(), Box<ProcessError>> {
        let mut buffers = self.buffers.borrow_mut();
        let (key_buffer, value_buffer) = &mut *buffers;
        let reusable = record.key_bytes.filter(|_| self.reuse_key_bytes.applies(cx));
        let key = encode::key(&self.node, &self.key, record.key, reusable, key_buffer)?;
        let value = encode::value(&self.node, &self.value, Some(record.value), value_buffer)?;
        let context = cx.update_context(record.timestamp, record.headers);
        let is_stored = self
            .store
            .put(key, value, record.timestamp, record.timestamp, &context)
            .map_err(|e| faults::store(&self.node, e))?;
        if !is_stored {
            cx.drop_record(&self.node, DropReason::Late);
        }
        Ok(())
    }
}

impl<K, V> Receiver<K, V> for StoreRecords<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if let Some(late) = &self.late
            && record.timestamp.saturating_add(self.on_time_ms) < self.time.grace.closed(self.time.clock.now())
        {
            return late.forward(cx, record);
        }
        self.children.forward(cx, record)?;
        if self.key.is_null(record.key) {
            return Ok(());
        }
        self.put(cx, &record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}
