//! The async operator in one task: serializes its input, starts and retries calls, and forwards their results.
//!
//! The operator *holds* a record from its arrival until its result is forwarded. Under ordered repartition, the result
//! keeps the record's *stamp*, which is its position in time order (see `docs/ordered-repartition.md`).
//!
//! Serdes, stores and the fallback are used only here, on the stream thread.
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use millstream_state::internal::{KeyValueStore, SourceRecord, UpdateContext};

use super::{
    Call, CallError,
    ids::CallIds,
    options::{Fallback, Settings},
    pool::{AttemptId, Connection, Function, Pool},
    queue::{Outcome, Queue, StateBytes},
    row::{HeldRecord, hash},
    storage::Storage,
};
use crate::{
    engine::repeats,
    engine::{
        AnyPort, DropReason, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record, Stamp,
        TaskContext,
        calls::{CallRuntime, Notify},
        deadlines::Gate,
        poll::{AsyncOperator, ForwardCause, LaneStamp},
        port,
        receiver::handle_downstream_error,
        warnings::Throttle,
    },
    operators::requests::Hop,
    serde::{SerdeError, SharedSerde, read, write, write_key},
    table::{encode, faults, getter},
};

/// Held records are normally stored at the next commit. A record above this size is stored on arrival instead. If it is
/// then too large for the changelog, the production exception handler can still skip that one record.
const LARGE_RECORD_BYTES: usize = 64 << 10;

type Fallible<T> = Result<T, Box<ProcessError>>;
pub(super) type Input<K, V, S> = (Call<K, V>, Option<S>);
pub(super) type Output<W, S> = (W, Option<S>);
type PoolConnection<K, V, W, S> = Connection<Input<K, V, S>, Output<W, S>>;
pub(super) type Emit<K, W> = Box<dyn Fn(&TaskContext, Record<'_, K, W>) -> ProcessResult>;

/// The definition of an operator whose calls return `W` and keep per-key state `S`.
pub(super) struct Plan<K, V, W, S> {
    pub(super) settings: Settings,
    pub(super) store: Arc<str>,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    pub(super) state: Option<SharedSerde<S>>,
    pub(super) function: Function<Input<K, V, S>, Output<W, S>>,
    pub(super) fallback: Option<Fallback<K, V, W>>,
}

pub(super) struct Operator<K, V, W, S> {
    name: Arc<str>,
    plan: Arc<Plan<K, V, W, S>>,
    emit: Emit<K, W>,
    hop: Hop,
    storage: Storage,
    states: Option<Rc<KeyValueStore>>,
    queue: RefCell<Queue<W>>,
    ids: RefCell<CallIds>,
    /// The number of calls that a follower has withheld. It keeps the IDs of equal records apart.
    withheld: Cell<u64>,
    connection: OnceCell<PoolConnection<K, V, W, S>>,
    /// Whether the configured limits on held records and bytes apply. If not, `is_full` is always false.
    is_bounded: Cell<bool>,
    /// The arrival time has been set for all records below this sequence number.
    arrival_set_below_sequence: Cell<u64>,
    /// The stream time at which the last result was forwarded.
    released_time: Cell<i64>,
    new_stamp_limit: Cell<Stamp>,
    fallback_warning: RefCell<Throttle>,
    /// The downstream timers and TTLs whose time advances with this operator's results.
    gate: Option<Gate>,
    buffer: RefCell<Vec<u8>>,
}

impl<K: Send + 'static, V: Send + 'static, W: Send + 'static, S: Send + 'static> Operator<K, V, W, S> {
    pub(super) fn open(
        scope: &mut NodeScope<'_>,
        plan: Arc<Plan<K, V, W, S>>,
        hop: Hop,
        emit: Emit<K, W>,
    ) -> Fallible<AnyPort> {
        let name = scope.name().clone();
        let storage = Storage::new(name.clone(), getter::key_value(scope, &plan.store)?);
        let operator = Rc::new(Self {
            queue: RefCell::new(Self::restore(&plan, &storage)?),
            states: plan
                .state
                .as_ref()
                .map(|_| getter::key_value(scope, &name))
                .transpose()?,
            ids: RefCell::new(CallIds::new(scope.context(), &name)),
            withheld: Cell::new(0),
            connection: OnceCell::new(),
            is_bounded: Cell::new(false),
            arrival_set_below_sequence: Cell::new(0),
            released_time: Cell::new(-1),
            new_stamp_limit: Cell::new(Stamp::MAX),
            fallback_warning: RefCell::default(),
            gate: Gate::after(scope.context(), &name),
            buffer: RefCell::default(),
            name,
            plan,
            emit,
            hop,
            storage,
        });
        let (flushed, acknowledged) = (operator.clone(), operator.clone());
        scope.on_flush(move |cx| {
            flushed.connection()?;
            flushed.storage.store_new(cx, &mut flushed.queue.borrow_mut())
        });
        scope.on_acknowledged(move |cx| acknowledged.storage.delete_acknowledged(cx));
        scope.hooks.holder = Some(operator.clone());
        Ok(port::<K, V>(InputPort(operator)))
    }

    fn restore(plan: &Plan<K, V, W, S>, storage: &Storage) -> Fallible<Queue<W>> {
        let rows = storage.load()?;
        let first = rows
            .last()
            // The upper 64 bits of a row key are the record's sequence number.
            .map_or(0, |(key, _)| (u128::from_be_bytes(*key) >> 64) as u64 + 1);
        let mut queue = Queue::new(plan.settings.order, plan.state.is_some(), first);
        for (row, mut held) in rows {
            // An earlier deployment may have serialized this key differently. Serialize it again to match new records.
            if let Some(bytes) = held.input.key.as_mut().filter(|_| !plan.key.has_unique_encoding()) {
                let written = plan
                    .key
                    .deserialize(bytes)
                    .and_then(|key| write_key(&*plan.key, &key, bytes));
                written.map_err(|e| storage.unreadable_row_error::<K>(e))?;
            }
            queue.push(held, Some(row));
        }
        Ok(queue)
    }

    fn connection(&self) -> Fallible<&PoolConnection<K, V, W, S>> {
        let message =
            "the task has no executor for async calls; run it with KafkaStreams, the test driver or the simulator";
        self.connection
            .get()
            .ok_or_else(|| ProcessError::new(ProcessErrorKind::Other, &self.name, message))
    }

    fn serialize(
        &self,
        what: &str,
        write: impl FnOnce(&mut Vec<u8>) -> Result<bool, SerdeError>,
    ) -> Fallible<Option<Vec<u8>>> {
        let mut buffer = self.buffer.borrow_mut();
        let is_present = write(&mut buffer).map_err(|e| faults::write(what, &self.name, e))?;
        Ok(is_present.then(|| buffer.to_vec()))
    }

    fn deserialize<T>(&self, serde: &SharedSerde<T>, bytes: &Option<Vec<u8>>) -> Fallible<T> {
        read(&**serde, bytes.as_deref()).map_err(|e| faults::read(&self.name, e.of_stored::<T>()))
    }

    fn to_held(&self, cx: &TaskContext, record: &Record<'_, K, V>, sequence: u64) -> Fallible<Option<HeldRecord>> {
        let input = SourceRecord {
            key: self.serialize("key", |out| write_key(&*self.plan.key, record.key, out))?,
            value: self.serialize("value", |out| write(&*self.plan.value, record.value, out))?,
        };
        if input.key.is_none() && self.states.is_some() {
            cx.drop_record(&self.name, DropReason::Null);
            return Ok(None);
        }
        let context = cx.update_context(record.timestamp, record.headers).to_record_context();
        Ok(Some(HeldRecord {
            number: self.ids.borrow_mut().next_number(cx, &context, &input, sequence),
            stream_time: cx.stream_time(),
            stamp: self.stamp_of_arrival(cx),
            input,
            context,
        }))
    }

    /// Keeps the row that `hold` would store. Only a call on the way to `reply` keeps the ticket of its request.
    fn withhold(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> ProcessResult {
        let sequence = self.withheld.replace(self.withheld.get() + 1);
        let Ok(Some(mut held)) = self.to_held(cx, record, sequence) else {
            return cx.withhold_call(&self.name, None, None);
        };
        if !cx.requests.plan.exits.contains_key(&self.name) {
            held.cancel_reply();
        }
        let mut row = self.buffer.borrow_mut();
        held.encode(&mut row);
        cx.withhold_call(&self.name, Some(self.storage.index()), Some(&row))
    }

    fn hold(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let mut queue = self.queue.borrow_mut();
        let Some(held) = self.to_held(cx, &record, queue.next)? else {
            return Ok(());
        };
        let row = (held.size() > LARGE_RECORD_BYTES)
            .then(|| self.storage.store(cx, queue.next, &held))
            .transpose()?;
        queue.push(held, row);
        Ok(())
    }

    fn stamp_of_arrival(&self, cx: &TaskContext) -> LaneStamp {
        let (current, lane) = cx.collector().stamp(false);
        if !cx.poll.needs_new_stamp() {
            return (current, lane);
        }
        let (promise, _) = cx.collector().stamp(true);
        (current.max(promise.min(self.new_stamp_limit.get())), lane)
    }

    /// Returns a copy of the state of a record's key, and its serialized size.
    fn load_state(&self, queue: &Queue<W>, held: &HeldRecord) -> Fallible<(Option<S>, usize)> {
        let (Some(store), Some(serde), Some(key)) = (&self.states, &self.plan.state, &held.input.key) else {
            return Ok((None, 0));
        };
        let mut buffer = self.buffer.borrow_mut();
        let bytes = match queue.state(key) {
            Some(newer) => newer.as_deref(),
            None => store
                .get(key, &mut buffer)
                .map_err(|e| faults::store(&self.name, e))?
                .map(|_| buffer.as_slice()),
        };
        let state = bytes.map(|bytes| encode::decode(&self.name, store.name(), serde, bytes));
        Ok((state.transpose()?, bytes.map_or(0, <[u8]>::len)))
    }

    fn build_input(&self, queue: &Queue<W>, held: &HeldRecord, attempt: u32) -> Fallible<(Input<K, V, S>, usize)> {
        let mut headers = Vec::new();
        (held.context.headers).for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        let call = Call {
            key: self.deserialize(&self.plan.key, &held.input.key)?,
            value: self.deserialize(&self.plan.value, &held.input.value)?,
            timestamp: held.context.timestamp,
            id: self.ids.borrow_mut().id(held),
            attempt,
            headers,
        };
        self.load_state(queue, held).map(|(state, size)| ((call, state), size))
    }

    /// Prepares the next attempt for a record. On failure, makes the error the record's outcome and returns `None`.
    fn next_attempt(&self, queue: &mut Queue<W>, mailbox: u64, sequence: u64) -> Option<(AttemptId, Input<K, V, S>)> {
        let entry = queue.entries.get(&sequence)?;
        match self.build_input(queue, &entry.held, entry.attempt.saturating_add(1)) {
            Ok((input, state_bytes)) => {
                let entry = queue.start_attempt(sequence, state_bytes)?;
                Some((
                    AttemptId {
                        arrived_at: entry.arrived_at,
                        mailbox,
                        sequence,
                        attempt: entry.attempt,
                    },
                    input,
                ))
            }
            Err(error) => {
                queue.finish(sequence, Outcome::Error(error));
                None
            }
        }
    }

    fn outcome_of_success(&self, (result, state): Output<W, S>) -> Outcome<W> {
        let bytes = self.plan.state.as_ref().map(|serde| {
            self.serialize("state", |out| {
                state.map_or(Ok(false), |state| write(&**serde, &state, out))
            })
        });
        bytes
            .transpose()
            .map_or_else(Outcome::Error, |bytes| Outcome::Done(result, bytes))
    }

    fn receive_responses(
        &self,
        queue: &mut Queue<W>,
        connection: &PoolConnection<K, V, W, S>,
        now: Duration,
    ) -> ProcessResult {
        let message =
            "the tokio runtime that started the application has shut down; keep it running until close() returns";
        let responses = connection.receive(queue.entries.len());
        let responses = responses.ok_or_else(|| ProcessError::new(ProcessErrorKind::Other, &self.name, message))?;
        let settings = &self.plan.settings;
        let (mut retries, mut batch_jitter) = (BTreeMap::<Duration, Vec<_>>::new(), None);
        for (attempt_id, result) in responses {
            let entry = queue
                .entries
                .get(&attempt_id.sequence)
                .filter(|entry| entry.is_in_flight && entry.attempt == attempt_id.attempt);
            let Some(held) = entry.map(|entry| &entry.held) else {
                continue;
            };
            match result {
                Ok(output) => queue.finish(attempt_id.sequence, self.outcome_of_success(output)),
                Err(error) if attempt_id.attempt > settings.retries || error.is_permanent() => {
                    queue.finish(attempt_id.sequence, Outcome::Failed(error.without_permanent_mark()));
                }
                Err(_) => {
                    let record_jitter = hash(&[self.ids.borrow_mut().id(held).to_string().as_bytes()]);
                    // The records of a failed batch use the same jitter, so that they are retried as one batch.
                    let jitter = if settings.batch.is_some() {
                        *batch_jitter.get_or_insert(record_jitter)
                    } else {
                        record_jitter
                    };
                    let retry_at = now.saturating_add(settings.backoff(attempt_id.attempt, jitter));
                    retries.entry(retry_at).or_default().extend(self.next_attempt(
                        queue,
                        connection.mailbox,
                        attempt_id.sequence,
                    ));
                }
            }
        }
        retries
            .into_iter()
            .for_each(|(retry_at, calls)| connection.pool.submit_at(retry_at, calls));
        Ok(())
    }

    /// Fires the downstream timers that are due before the next result. Returns `false` if there was no time to fire
    /// them all. The result must then wait until `engine/time/mod.rs` has fired the rest.
    fn fire_downstream_timers(&self, cx: &TaskContext) -> Fallible<bool> {
        let Some(gate) = &self.gate else { return Ok(true) };
        let queue = self.queue.borrow();
        let next = queue.next_result().and_then(|next| queue.entries.get(&next));
        let Some((timestamp, stamp)) = next.map(|entry| (entry.held.context.timestamp, entry.held.stamp)) else {
            return Ok(true);
        };
        drop(queue);
        cx.collector().set_stamp(stamp);
        gate.open(cx, timestamp)
    }

    fn store_state(&self, held: &HeldRecord, state: Option<StateBytes>) -> ProcessResult {
        let (Some(store), Some(key), Some(state)) = (&self.states, &held.input.key, state) else {
            return Ok(());
        };
        store
            .put(key, state.as_deref(), held.context.timestamp, &held.context)
            .map_err(|error| {
                self.queue.borrow_mut().restart_calls(key);
                faults::store(&self.name, error)
            })
    }

    fn fall_back(&self, cx: &TaskContext, key: &K, held: &HeldRecord, error: CallError) -> Fallible<W> {
        if let Some(fallback) = &self.plan.fallback {
            if let Some(count) = self.fallback_warning.borrow_mut().add(cx.wall_clock_ms()) {
                // The service's error message may contain record data.
                let cause = match error {
                    CallError::Timeout(_) => "timeout",
                    CallError::Failed(_) => "error",
                    CallError::Panicked(_) => "panic",
                    CallError::BatchLength { .. } => "batch length",
                };
                let message = format!(
                    "async calls of {} failed and their fallback was used; check the service",
                    self.name
                );
                repeats::warn_times(count, &message, format!("task {}, cause: {cause}", cx.task_id()));
            }
            let value = self.deserialize(&self.plan.value, &held.input.value)?;
            return cx.call(&self.name, || fallback(key, &value, &error));
        }
        let kind = match error {
            CallError::Panicked(_) => ProcessErrorKind::Panic,
            _ => ProcessErrorKind::UserFunction,
        };
        let mut error = ProcessError::caused(kind, &self.name, error);
        error.message += "; to tolerate this, see Async::retries and Async::or_else";
        Err(error)
    }

    fn forward(&self, cx: &TaskContext, held: &HeldRecord, outcome: Outcome<W>) -> ProcessResult {
        let key = self.deserialize(&self.plan.key, &held.input.key)?;
        let result = match outcome {
            Outcome::Done(result, state) => self.store_state(held, state).map(|()| result)?,
            Outcome::Failed(error) => self.fall_back(cx, &key, held, error)?,
            Outcome::Error(error) => return Err(error),
        };
        cx.poll.cause.set(ForwardCause::Call);
        cx.poll
            .call
            .set(hash(&[self.name.as_bytes(), &held.number.to_be_bytes()]));
        (self.emit)(
            cx,
            Record::new(&key, &result, held.context.timestamp, &held.context.headers),
        )
    }
}

struct InputPort<K, V, W, S>(Rc<Operator<K, V, W, S>>);

impl<K: Send + 'static, V: Send + 'static, W: Send + 'static, S: Send + 'static> Receiver<K, V>
    for InputPort<K, V, W, S>
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if cx.following.is_silent.get() && !self.0.plan.settings.takes_history {
            return self.0.withhold(cx, &record);
        }
        self.0
            .hold(cx, record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

impl<K: Send + 'static, V: Send + 'static, W: Send + 'static, S: Send + 'static> AsyncOperator
    for Operator<K, V, W, S>
{
    fn connect(&self, cx: &TaskContext, runtime: &CallRuntime, notify: Notify, is_bounded: bool) {
        let create = |executor| Pool::new(self.plan.settings.clone(), self.plan.function.clone(), executor);
        if let Some(pool) = runtime.shared(&self.name, create) {
            self.connection
                .get_or_init(|| pool.connect(cx.task_partition(), notify));
        }
        self.is_bounded.set(is_bounded);
    }

    fn exchange(&self) -> ProcessResult {
        let (connection, queue) = (self.connection()?, &mut *self.queue.borrow_mut());
        let now = connection.pool.executor.now();
        for sequence in self.arrival_set_below_sequence.replace(queue.next).max(queue.first)..queue.next {
            queue.entries.entry(sequence).and_modify(|entry| entry.arrived_at = now);
        }
        self.receive_responses(queue, connection, now)?;
        let mut calls = Vec::new();
        while let Some(sequence) = queue.next_call(self.plan.settings.hold.1) {
            queue.ready.pop_first();
            calls.extend(self.next_attempt(queue, connection.mailbox, sequence));
        }
        connection.pool.submit(calls);
        Ok(())
    }

    fn has_calls_to_start(&self) -> bool {
        self.queue.borrow().next_call(self.plan.settings.hold.1).is_some()
    }

    fn has_result(&self) -> bool {
        self.queue.borrow().next_result().is_some()
    }

    fn release(&self, cx: &TaskContext) -> ProcessResult {
        if !self.fire_downstream_timers(cx)? {
            return Ok(());
        }
        let entry = self.queue.borrow_mut().pop();
        let Some((outcome, held, row)) = entry.and_then(|entry| Some((entry.outcome?, entry.held, entry.row))) else {
            return Ok(());
        };
        let (timestamp, headers) = (held.context.timestamp, &held.context.headers);
        // Downstream operators see the stream time at which the record arrived, or the stream time of the previous
        // result if that is higher. It is capped at the task's current stream time, which may have been rewound.
        let time = self.released_time.get().max(held.stream_time).min(cx.stream_time());
        self.released_time.set(time);
        cx.collector().set_stamp(held.stamp);
        let forward = || {
            let result = self
                .forward(cx, &held, outcome)
                .or_else(|error| cx.operator_failed(error, timestamp, headers));
            result.or_else(|error| handle_downstream_error(cx, error, timestamp, headers))
        };
        let forward = || self.hop.track(cx, timestamp, headers, forward);
        cx.at_stream_time(time, || cx.with_context(&held.context, forward))?;
        row.map_or(Ok(()), |row| self.storage.delete(cx, row))
    }

    fn is_full(&self) -> bool {
        let (queue, (records, bytes)) = (self.queue.borrow(), self.plan.settings.hold);
        self.is_bounded.get() && (queue.entries.len() >= records || queue.bytes >= bytes)
    }

    fn held(&self) -> usize {
        self.queue.borrow().entries.len() + self.storage.pending_deletion_count()
    }

    fn sequences(&self) -> std::ops::Range<u64> {
        let queue = self.queue.borrow();
        queue.first..queue.next
    }

    fn lowest_timestamp(&self) -> Option<i64> {
        self.queue.borrow().lower_bounds().map(|(timestamp, _)| timestamp)
    }

    fn oldest_stamp(&self) -> Option<LaneStamp> {
        self.queue.borrow().lower_bounds().map(|(_, stamp)| stamp)
    }

    fn limit_new_stamps(&self, limit: Stamp) {
        self.new_stamp_limit.set(limit);
    }

    fn stream_time(&self) -> Option<i64> {
        (!self.queue.borrow().entries.is_empty()).then(|| self.released_time.get())
    }
}
