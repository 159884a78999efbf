//! Durable timers of a processor. A timer is identified by a record key and a name, and is one row of a state store.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{Headers, internal::KeyValueStore};

use super::{At, FixedKeyContext, FixedKeyRecord, ForwardError, ProcessorContext};
use crate::{
    engine::{
        NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Record, TaskContext, deadlines::Expiry,
        exact::rejection, time::Clock,
    },
    serde::{SharedSerde, write_key},
    store::{
        StoreFailure,
        timers::{append_name, split},
    },
    topology::Risk,
};

/// The timer that is passed to `on_timer`. It has already been removed from the timer store, and can be set again.
#[derive(Debug)]
pub struct Timer<'a, K> {
    key: &'a K,
    name: &'a str,
    due: At,
    timestamp: i64,
    headers: &'a Headers,
}

impl<'a, K> Timer<'a, K> {
    /// Returns the key that it was set for.
    pub fn key(&self) -> &'a K {
        self.key
    }
    /// Returns the name that it was set with.
    pub fn name(&self) -> &'a str {
        self.name
    }
    /// Returns the time that it was set to.
    pub fn due(&self) -> At {
        self.due
    }
    /// Returns the timestamp for the timer's output records, in milliseconds. For an event-time timer, this is the due
    /// time. For a wall-clock timer, it is the current event time.
    pub fn timestamp(&self) -> i64 {
        self.timestamp
    }
    /// Creates a record with the timer's key and timestamp.
    pub fn record<'b, V>(&'b self, value: &'b V) -> Record<'b, K, V> {
        Record::new(self.key, value, self.timestamp, self.headers)
    }
    /// Like [`record`](Self::record), for a fixed-key processor.
    pub fn fixed_key_record<'b, V>(&'b self, value: &'b V) -> FixedKeyRecord<'b, K, V> {
        FixedKeyRecord(self.record(value))
    }
}

pub(crate) struct Timers<K> {
    node: Arc<str>,
    rows: Rc<KeyValueStore>,
    /// The event time that makes the timers due.
    pub(crate) clock: Rc<Clock>,
    key: SharedSerde<K>,
    row_key: RefCell<Vec<u8>>,
    /// The due time of the timer whose `on_timer` call is running, if any.
    firing: Cell<Option<At>>,
    refuses_wall_clock: bool,
}

fn invalid_argument(node: &Arc<str>, message: impl Into<String>) -> Box<ProcessError> {
    ProcessError::new(ProcessErrorKind::InvalidArgument, node, message)
}

/// Returns the *timelines* of a node. Each timer store has two: an `Expiry` that fires its event-time timers, and an
/// `Expiry` that fires its wall-clock timers.
pub(super) fn timelines(scope: &NodeScope<'_>) -> Vec<Rc<Expiry>> {
    scope
        .context()
        .deadlines
        .select(|expiry| expiry.timer_keys.is_some() && expiry.node == *scope.name())
}

impl<K: 'static> Timers<K> {
    /// Opens the timer store of a node, or returns `None` if it has no timers.
    pub(super) fn open(scope: &NodeScope<'_>) -> Result<Option<Rc<Self>>, Box<ProcessError>> {
        let timelines = timelines(scope);
        let (expiry, node) = match timelines.as_slice() {
            [] => return Ok(None),
            [expiry, _] => (expiry, scope.name()),
            _ => {
                return Err(invalid_argument(
                    scope.name(),
                    "a processor can have only one timer store",
                ));
            }
        };
        let key = expiry
            .timer_keys
            .as_ref()
            .and_then(|serde| serde.downcast_ref::<SharedSerde<K>>());
        Ok(Some(Rc::new(Self {
            key: key
                .ok_or_else(|| invalid_argument(node, "its timers must have the key type of its input"))?
                .clone(),
            node: node.clone(),
            rows: expiry.rows.clone(),
            clock: expiry.clock.clone(),
            row_key: RefCell::default(),
            firing: Cell::new(None),
            refuses_wall_clock: scope.context().exact_rules.refuses_wall_clock,
        })))
    }

    fn failed(&self, failure: impl FnOnce(Arc<str>) -> StoreFailure) -> Box<ProcessError> {
        let failure = failure(self.rows.name().into());
        ProcessError::caused(failure.kind(), &self.node, failure)
    }

    /// Fails if [`write`](Self::write) would reject the name or the time.
    pub(crate) fn check(&self, name: &str, due_time: Option<At>) -> ProcessResult {
        let problem = match (due_time, self.firing.get()) {
            _ if name.contains('\0') => "the name of a timer must not contain a NUL character".to_owned(),
            (Some(At::StreamTime(ms @ ..0) | At::WallClock(ms @ ..0)), _) => {
                format!("a timer cannot be set to {ms}, which is before the epoch")
            }
            (Some(At::StreamTime(ms)), Some(At::StreamTime(now))) if ms <= now => {
                format!("the timer of {now} sets a timer to {ms}, which could fire endlessly: set a later time")
            }
            (Some(At::WallClock(_)), _) if self.refuses_wall_clock => {
                let text = "a timer follows the wall clock, so results differ on a backlog; set it by event time";
                return Err(rejection(&self.node, Risk::WallClock.offer(text)));
            }
            _ => return Ok(()),
        };
        Err(invalid_argument(&self.node, problem))
    }

    /// Sets a timer, or cancels it with `None`.
    pub(crate) fn write(&self, cx: &TaskContext, key: &K, name: &str, mut due_time: Option<At>) -> ProcessResult {
        self.check(name, due_time)?;
        if let (Some(At::WallClock(ms)), Some(_)) = (&mut due_time, self.firing.get()) {
            // A wall-clock timer that is set from `on_timer` is moved into the future. Otherwise a timer that sets
            // itself again would fire once for each missed interval, or could fire endlessly.
            *ms = (*ms).max(cx.wall_clock_ms().saturating_add(1));
        }
        let row_key = &mut *self.row_key.borrow_mut();
        match write_key(&*self.key, key, row_key) {
            Ok(true) => append_name(name, row_key),
            Ok(false) => return Err(self.failed(|store| StoreFailure::NullKey { store })),
            Err(error) => return Err(self.failed(|store| StoreFailure::Serialize { store, error })),
        }
        self.replace(cx, row_key, due_time, cx.current_time().max(0)).map(drop)
    }

    /// Writes or deletes the row of a timer, and returns its previous due time.
    fn replace(
        &self,
        cx: &TaskContext,
        row_key: &[u8],
        due_time: Option<At>,
        timestamp: i64,
    ) -> Result<Option<At>, Box<ProcessError>> {
        let failed = |error| self.failed(|store| StoreFailure::State { store, error });
        let old = self.rows.time_of(row_key).map_err(failed)?.map(At::from_stored);
        // After the end of the input, a timer can still move or cancel a pending one. The number of timers thus only falls.
        let is_added = old.is_none() && matches!(due_time, Some(At::StreamTime(_)));
        let is_ignored = is_added && self.firing.get().is_some() && cx.deadlines.is_ending.get();
        if old != due_time && !is_ignored {
            let due = due_time.map(|due_time| due_time.to_stored().to_be_bytes());
            let context = cx.update_context(timestamp, cx.no_headers());
            self.rows
                .put(row_key, due.as_ref().map(|due| &due[..]), -1, &context)
                .map_err(failed)?;
        }
        Ok(old)
    }

    /// Removes a due timer and passes it to `f`.
    pub(super) fn fire(
        &self,
        cx: &TaskContext,
        row_key: &[u8],
        timestamp: i64,
        f: impl FnOnce(Timer<'_, K>) -> ProcessResult,
    ) -> ProcessResult {
        let decoded = split(row_key).and_then(|(bytes, name)| Ok((self.key.deserialize(bytes)?, bytes, name)));
        let (key, key_bytes, name) = decoded.map_err(|error| {
            let error = error.of_stored::<K>();
            self.failed(|store| StoreFailure::Deserialize { store, error })
        })?;
        let Some(due) = self.replace(cx, row_key, None, timestamp)? else {
            return Ok(());
        };
        self.firing.set(Some(due));
        let timer = Timer {
            key: &key,
            name,
            due,
            timestamp,
            headers: &Headers::new(),
        };
        let result = cx.in_deferred_result(key_bytes, || f(timer));
        self.firing.set(None);
        result
    }
}

impl<KOut, VOut> ProcessorContext<'_, KOut, VOut> {
    pub(crate) fn timers<K: 'static>(&self) -> Result<&Timers<K>, ForwardError> {
        let failed = |message: &str| self.node.error(ProcessErrorKind::StoreNotConnected, message);
        let Some(timers) = self.node.timers.as_deref() else {
            return Err(failed(
                "the processor has no timers: add them with Processing::with_timers",
            ));
        };
        timers.downcast_ref().ok_or_else(|| {
            let key_type = std::any::type_name::<K>();
            failed(&format!(
                "timers have the key type of the processor's input, not {key_type}"
            ))
        })
    }

    /// Sets a durable timer, replacing any timer with the same key and name. When the timer is due, this task calls
    /// [`on_timer`](super::Processor::on_timer). A timer in the past fires after the current record.
    ///
    /// # Errors
    /// Fails if the processor was added without [`with_timers`](crate::operators::Processing::with_timers), if `K` is
    /// not the input's key type, or if the time is negative. While an event-time timer is firing, a new event-time
    /// timer is also rejected unless it is later than the firing timer.
    pub fn set_timer<K: 'static>(&self, key: &K, name: &str, at: At) -> Result<(), ForwardError> {
        self.timers::<K>()?
            .write(self.cx, key, name, Some(at))
            .map_err(ForwardError::new)
    }

    /// Cancels the timer of a key and name, if there is one.
    ///
    /// # Errors
    /// See [`set_timer`](Self::set_timer).
    pub fn cancel_timer<K: 'static>(&self, key: &K, name: &str) -> Result<(), ForwardError> {
        self.timers::<K>()?
            .write(self.cx, key, name, None)
            .map_err(ForwardError::new)
    }
}

impl<K: 'static, V> FixedKeyContext<'_, '_, K, V> {
    /// Sets a durable timer. Use only keys that this task has received. The output of a fixed-key processor is not
    /// repartitioned, so a record with any other key could be in the wrong partition.
    ///
    /// # Errors
    /// See [`ProcessorContext::set_timer`].
    pub fn set_timer(&self, key: &K, name: &str, at: At) -> Result<(), ForwardError> {
        self.0.set_timer(key, name, at)
    }

    /// Cancels the timer of a key and name, if there is one.
    ///
    /// # Errors
    /// See [`ProcessorContext::set_timer`].
    pub fn cancel_timer(&self, key: &K, name: &str) -> Result<(), ForwardError> {
        self.0.cancel_timer(key, name)
    }
}
