//! Runs the closure of `process_keyed`: loads the state, then applies what a successful call has requested.
use std::{rc::Rc, sync::Arc};

use millstream_state::internal::KeyValueStore;

use super::context::{KeyedContext, KeyedEvent, PendingEffects};
use crate::{
    engine::{BoxError, DropReason, ProcessError, ProcessResult, Record, TaskContext, deadlines::Expiry},
    processor::{ForwardError, Processor, ProcessorContext, Timer},
    serde::{ReadBack, write, write_key},
    store::{Handle, StoreAccess, StoreSerdes},
    table::{encode, faults},
};

pub(super) type Function<K, V, S, O> =
    Arc<dyn Fn(&mut S, KeyedEvent<'_, V>, &mut KeyedContext<'_, K, O>) -> Result<(), BoxError> + Send + Sync>;

/// The state store, positioned at the current key.
struct States<K, S> {
    name: Arc<str>,
    rows: Rc<KeyValueStore>,
    serdes: StoreSerdes<K, S>,
    ttl: Option<Rc<Expiry>>,
    /// The serialized default state, which is never stored. `None` if it is null or cannot be serialized.
    default: Option<Vec<u8>>,
    /// Whether the default state cannot be read back. That does no harm, because it has no row.
    is_default_rejected: bool,
    key: Vec<u8>,
    old_timestamp: Option<i64>,
    old: Vec<u8>,
    new: Vec<u8>,
}

impl<K: 'static, S: Default + 'static> Handle for States<K, S> {
    fn open(access: &StoreAccess) -> Result<Self, String> {
        let serdes = access
            .serdes
            .as_ref()
            .and_then(|serdes| serdes.downcast_ref::<StoreSerdes<K, S>>());
        let rows = access.context.state().key_value(&access.name);
        let (serdes, rows) = serdes.zip(rows).ok_or("it does not hold the state of this operator")?;
        let mut bytes = Vec::new();
        let _always = ReadBack::All.enter();
        let is_default_rejected = write(&*serdes.value, &S::default(), &mut bytes).is_err();
        let _never_stored = ReadBack::Nothing.enter();
        let has_bytes = match write(&*serdes.value, &S::default(), &mut bytes) {
            Err(error) if error.is_unavailable() => return Err(error.to_string()),
            written => written.unwrap_or(false),
        };
        Ok(Self {
            name: access.name.clone(),
            rows,
            serdes: serdes.clone(),
            ttl: access.context.expiry(&access.name),
            default: has_bytes.then_some(bytes),
            is_default_rejected,
            key: Vec::new(),
            old_timestamp: None,
            old: Vec::new(),
            new: Vec::new(),
        })
    }
}

impl<K, S: Default> States<K, S> {
    /// Returns the state of `key`, or `None` if the key is null.
    fn load(&mut self, key: &K) -> Result<Option<S>, Box<ProcessError>> {
        let name = &self.name;
        if !write_key(&*self.serdes.key, key, &mut self.key).map_err(|e| faults::write("key", name, e))? {
            return Ok(None);
        }
        self.old_timestamp = self
            .rows
            .get(&self.key, &mut self.old)
            .map_err(|e| faults::store(name, e))?;
        if self.old_timestamp.is_none() {
            return Ok(Some(S::default()));
        }
        encode::decode(name, name, &self.serdes.value, &self.old).map(Some)
    }

    fn save(&mut self, cx: &TaskContext, state: &S, is_record: bool) -> ProcessResult {
        let name = &self.name;
        let has_bytes = match write(&*self.serdes.value, state, &mut self.new) {
            Err(_) if self.is_default_rejected && self.default.as_ref() == Some(&self.new) => true,
            written => written.map_err(|e| faults::write("state", name, e))?,
        };
        let new = Some(self.new.as_slice()).filter(|new| has_bytes && self.default.as_deref() != Some(*new));
        let now = self.ttl.as_ref().map_or(cx.current_time(), |ttl| ttl.row_time(cx));
        // A record updates the row's timestamp even without a TTL, because a later deployment may add a TTL.
        let refreshes_timestamp = is_record && self.old_timestamp.is_some_and(|old| old < now);
        if new == self.old_timestamp.map(|_| self.old.as_slice()) && !refreshes_timestamp {
            return Ok(());
        }
        if self.old_timestamp.is_none() && self.ttl.as_ref().is_some_and(|ttl| ttl.is_expired(now)) {
            cx.drop_record(name, DropReason::Late);
            return Ok(());
        }
        let timestamp = now.max(self.old_timestamp.unwrap_or(0));
        let context = cx.update_context(cx.current_time(), cx.no_headers());
        self.rows
            .put(&self.key, new, timestamp, &context)
            .map_err(|e| faults::store(name, e))
    }
}

pub(super) struct KeyedProcessor<K, V, S, O> {
    f: Function<K, V, S, O>,
    states: Option<States<K, S>>,
    effects: PendingEffects<O>,
}

impl<K: 'static, V, S: Default, O: 'static> KeyedProcessor<K, V, S, O> {
    pub(super) fn new(f: Function<K, V, S, O>) -> Self {
        Self {
            f,
            states: None,
            effects: PendingEffects::new(),
        }
    }

    fn call(
        &mut self,
        ctx: &ProcessorContext<'_, K, O>,
        record: Record<'_, K, ()>,
        event: KeyedEvent<'_, V>,
    ) -> Result<(), BoxError> {
        let states = self.states.as_mut().ok_or("the processor has not been started")?;
        let Some(mut state) = states.load(record.key).map_err(ForwardError::new)? else {
            ctx.cx.drop_record(&states.name, DropReason::Null);
            return Ok(());
        };
        let is_record = matches!(event, KeyedEvent::Record(_));
        let timers = ctx.timers::<K>()?;
        self.effects.clear();
        let mut out = KeyedContext {
            key: record.key,
            timestamp: record.timestamp,
            stream_time: timers.clock.now().max(record.timestamp),
            wall_clock_ms: ctx.wall_clock_ms(),
            effects: &mut self.effects,
        };
        (self.f)(&mut state, event, &mut out)?;
        let effects = &self.effects;
        effects
            .timers()
            .try_for_each(|(name, at)| timers.check(name, at))
            .and_then(|()| states.save(ctx.cx, &state, is_record))
            .and_then(|()| {
                effects
                    .timers()
                    .try_for_each(|(name, at)| timers.write(ctx.cx, record.key, name, at))
            })
            .map_err(ForwardError::new)?;
        for value in self.effects.outputs.drain(..) {
            ctx.forward(record.with_value(&value))?;
        }
        Ok(())
    }
}

impl<K: 'static, V, S: Default + 'static, O: 'static> Processor<K, V, K, O> for KeyedProcessor<K, V, S, O> {
    fn init(&mut self, ctx: &ProcessorContext<'_, K, O>) -> Result<(), BoxError> {
        self.states = Some(ctx.store(ctx.node_name())?);
        Ok(())
    }

    fn process(&mut self, ctx: &ProcessorContext<'_, K, O>, record: Record<'_, K, V>) -> Result<(), BoxError> {
        self.call(ctx, record.with_value(&()), KeyedEvent::Record(record.value))
    }

    fn on_timer(&mut self, ctx: &ProcessorContext<'_, K, O>, timer: Timer<'_, K>) -> Result<(), BoxError> {
        self.call(ctx, timer.record(&()), KeyedEvent::Timer(timer.name()))
    }
}
