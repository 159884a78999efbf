//! The `rolling` operator. It computes the result for a record, and stores the record only if that succeeds.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::internal::KeyValueStore;

use super::{
    Event, Features, Rolling,
    catalog::Catalog,
    definition::{Extract, Predicate},
    expiry::IdleKeys,
    features::FeaturesSerde,
    layout::Plan,
    partial::cell,
    query::Assembler,
    rows::{Result, RollingError, Rows},
    sweep::Sweep,
    update::Update,
};
use crate::{
    engine::{
        Children, DropReason, NodeScope, ProcessError, ProcessResult, Receiver, Record, TaskContext,
        factory::factory,
        grace::Grace,
        marks::Mark,
        port,
        time::{Clock, HasTime, TimedOperator},
    },
    serde::{SharedSerde, write_key},
    store::{
        StoreSerdes,
        composite::{key_of, operator_store},
    },
    table::getter,
    topology::{
        self, Declared, StoreBuilder,
        keys::EmbeddedKey,
        operator::{Span, Timing},
    },
};

type MapRecord<V, W> = Box<dyn Fn(&V, &Features, &mut Vec<usize>) -> W + Send + Sync>;

pub(crate) struct Output<V, W> {
    /// Returns the result of a record, and lists the inputs in which the record does not count for later ones.
    pub(crate) map: MapRecord<V, W>,
    /// Returns the result of an erasure.
    pub(crate) tombstone: fn() -> Option<W>,
}

/// The parts that all tasks share.
struct Definition<K, V, W> {
    plan: Arc<Plan>,
    key: SharedSerde<K>,
    extractors: Arc<[Extract<V>]>,
    emit_predicate: Option<Predicate<V>>,
    output: Output<V, W>,
}

/// Empty until the first record, and while a record is processed.
type UpdateCell = Cell<Option<Box<Update>>>;

/// Calls `f` if the operator has had a record. Otherwise its cache is empty.
fn if_open(cell: &UpdateCell, f: impl FnOnce(&mut Update) -> Result<()>) -> Result<()> {
    let mut update = cell.take();
    let result = update.as_deref_mut().map_or(Ok(()), f);
    cell.set(update);
    result
}

struct Operator<K, V, W> {
    definition: Arc<Definition<K, V, W>>,
    store: Rc<KeyValueStore>,
    clock: Clock,
    grace: Grace,
    idle: IdleKeys,
    sweep: Sweep,
    incomplete_until: Rc<Cell<i64>>,
    update: Rc<UpdateCell>,
    /// Whether no other operator reads the store.
    owns_store: bool,
    children: Children<K, W>,
    late: Option<Children<K, V>>,
}

impl<V: 'static> Rolling<V> {
    pub(crate) fn into_operator<K: 'static, W: 'static>(
        mut self,
        key: SharedSerde<K>,
        output: Output<V, W>,
        takes_events: bool,
    ) -> (StoreBuilder, Declared) {
        self.plan.columns = self.plan.name_columns();
        if !self.plan.states_grace {
            self.plan.grace = self.plan.default_grace();
        }
        let (plan, extractors) = (Arc::new(self.plan), Arc::<[_]>::from(self.extractors));
        let serde = Arc::new(FeaturesSerde::new(plan.clone()));
        let serdes = StoreSerdes::<K, Features> {
            key: key.clone(),
            value: serde.clone(),
        };
        let store = operator_store(plan.name.clone(), plan.settings());
        let mut store = store.with_encodings(&serdes.key, &serdes.value).with_serdes(serdes);
        store.memory_ms = plan.retention();
        store.is_recursive = plan.inputs.iter().any(|input| input.is_conditional);
        store.assembler = Some(Arc::new(Assembler::new(serde, extractors.clone())));
        store.embedded_keys.push(EmbeddedKey::new(&key, key_of));
        store.mover = Some(super::moves::mover(Arc::new(key.clone())));
        let timing = Timing {
            store: plan.name.clone(),
            span: Span::Fixed(0),
            // Its grace period only keeps a record from being dropped. Earlier results have missed that record.
            grace_ms: 0,
            states_grace: plan.grace == 0,
            holds: false,
            backdates_ms: 0,
            shape: Default::default(),
        };
        let definition = Arc::new(Definition {
            plan,
            key,
            extractors,
            emit_predicate: self.emit_predicate,
            output,
        });
        let factory = factory(move |scope| {
            let store = getter::key_value(scope, &definition.plan.name)?;
            remove_added_at_once_cataloged(scope, store.clone());
            let plan = &definition.plan;
            let operator = Operator {
                grace: Grace::of(plan.grace),
                sweep: Sweep::open(plan, store.clone()).map_err(|fault| fault.in_node(&plan.name))?,
                definition: definition.clone(),
                idle: IdleKeys::new(store.clone(), plan),
                store,
                clock: Clock::default(),
                incomplete_until: scope.context().marks.incomplete_until(&plan.name),
                update: flushed_at_commits(scope),
                owns_store: scope.owns_stores,
                late: scope.take_late(),
                children: scope.children()?,
            };
            Ok(match takes_events {
                true => port::<K, Event<V>>(scope.on_time(operator)),
                false => port::<K, V>(scope.on_time(operator)),
            })
        });
        (store, (topology::Operator::rolling(timing), factory))
    }
}

fn flushed_at_commits(scope: &mut NodeScope<'_>) -> Rc<UpdateCell> {
    let (name, update) = (scope.name().clone(), Rc::<UpdateCell>::default());
    let flushed = update.clone();
    scope.on_flush(move |cx| if_open(&flushed, |update| update.flush(cx)).map_err(|fault| fault.in_node(&name)));
    update
}

/// The offset metadata records when this operator was added to the application (`Mark::AddedAt`). Once the store's list
/// of features (`Catalog`) has that time too, a flush removes it from the metadata to save space.
fn remove_added_at_once_cataloged(scope: &mut NodeScope<'_>, store: Rc<KeyValueStore>) {
    let name = scope.name().clone();
    scope.on_flush(move |cx| {
        if cx.marks.get(Mark::AddedAt, &name).is_some()
            && Catalog::read(&store).map_err(|fault| fault.in_node(&name))?.is_some()
        {
            cx.marks.remove(Mark::AddedAt, &name);
        }
        Ok(())
    });
}

/// What became of a record.
enum Outcome<W> {
    Stored(Option<W>),
    Late,
}

impl<K, V, W> Operator<K, V, W> {
    /// Returns the oldest timestamp that can still have a result.
    fn cutoff(&self) -> i64 {
        self.grace.closed(self.clock.now()).max(0)
    }

    /// The caller must put it back into `self.update`.
    #[inline]
    fn take_update(&self, cx: &TaskContext) -> Result<Box<Update>> {
        if let Some(update) = self.update.take() {
            return Ok(update);
        }
        let plan = &self.definition.plan;
        let added_at_if_new = cx.marks.get(Mark::AddedAt, &plan.name).unwrap_or(-1);
        let now = self.clock.now().max(cx.stream_time());
        let update = Update::open(plan, Rows::new(self.store.clone()), now, added_at_if_new)?;
        update.warn_of_new_features(&plan.name, [now, added_at_if_new]);
        Ok(update)
    }

    /// `value` is `None` for the record of a further stream.
    fn process<U>(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, U>,
        value: Option<&V>,
        extract: impl Fn(usize, &mut Vec<u8>) -> Result<bool>,
    ) -> std::result::Result<Outcome<W>, Box<ProcessError>> {
        let Definition {
            plan,
            key,
            emit_predicate,
            output,
            ..
        } = &*self.definition;
        let (time, cutoff) = (record.timestamp, self.cutoff());
        let has_result = value.is_some() && emit_predicate.is_none();
        if time < cutoff && (has_result || time < plan.longest().start(cutoff)) {
            return Ok(Outcome::Late);
        }
        let failed = |fault: RollingError| fault.in_node(&plan.name);
        let mut update = self.take_update(cx).map_err(failed)?;
        let result = cx.call(&plan.name, || -> Result<Outcome<W>> {
            let emitted = value.filter(|value| emit_predicate.as_ref().is_none_or(|is_emitted| is_emitted(value)));
            if time < cutoff && emitted.is_some() {
                return Ok(Outcome::Late);
            }
            let update = &mut *update;
            write_key(&**key, record.key, &mut update.key).map_err(RollingError::Unwritable)?;
            update.rows.select(&update.key);
            update.limit_completeness(self.incomplete_until.get())?;
            update.evaluate(time, cutoff, emitted.is_some(), extract)?;
            let result = emitted.map(|value| (output.map)(value, &update.features, &mut update.withheld));
            let context = cx.update_context(time, record.headers);
            let may_defer = self.owns_store && cx.keeps_decoded();
            update.store(cx, &self.idle, cutoff, may_defer, &context)?;
            Ok(Outcome::Stored(result))
        });
        if !matches!(result, Ok(Ok(_))) {
            update.roll_back();
        }
        self.update.set(Some(update));
        result?.map_err(failed)
    }

    fn drops_null(&self, cx: &TaskContext, key: &K) -> bool {
        let is_null = self.definition.key.is_null(key);
        if is_null {
            cx.drop_record(&self.definition.plan.name, DropReason::Null);
        }
        is_null
    }

    fn add<U>(
        &self,
        cx: &TaskContext,
        record: Record<'_, K, U>,
        value: Option<&V>,
        extract: impl Fn(usize, &mut Vec<u8>) -> Result<bool>,
    ) -> ProcessResult {
        if self.drops_null(cx, record.key) {
            return Ok(());
        }
        self.clock.observe(record.timestamp);
        match self.process(cx, &record, value, extract) {
            Ok(Outcome::Stored(None)) => {}
            Ok(Outcome::Stored(Some(result))) => self.children.forward(cx, record.with_value(&result))?,
            Ok(Outcome::Late) => {
                if let (Some(late), Some(value)) = (&self.late, value) {
                    return late.forward(cx, record.with_value(value));
                }
                cx.drop_record(&self.definition.plan.name, DropReason::Late);
                return Ok(());
            }
            Err(error) => return cx.operator_failed(error, record.timestamp, record.headers),
        }
        if self.is_due() {
            self.emit_due(cx, &mut cx.inline_budget())?;
        }
        Ok(())
    }

    /// An erasure is never late, and does not advance the clock.
    fn erase(&self, cx: &TaskContext, mut record: Record<'_, K, Event<V>>) -> ProcessResult {
        let Definition { plan, key, output, .. } = &*self.definition;
        if self.drops_null(cx, record.key) {
            return Ok(());
        }
        let erased = cx.call(&plan.name, || -> Result<()> {
            let mut bytes = Vec::new();
            write_key(&**key, record.key, &mut bytes).map_err(RollingError::Unwritable)?;
            if_open(&self.update, |update| update.evict(cx, &bytes))?;
            self.idle
                .erase(&bytes, &cx.update_context(record.timestamp, record.headers))
        });
        if let Err(error) = erased.and_then(|erased| erased.map_err(|fault| fault.in_node(&plan.name))) {
            return cx.operator_failed(error, record.timestamp, record.headers);
        }
        // The stream of erasures may have another key serde than the results.
        record.key_bytes = None;
        (output.tombstone)().map_or(Ok(()), |tombstone| {
            self.children.forward(cx, record.with_value(&tombstone))
        })
    }
}

impl<K, V, W> Receiver<K, V> for Operator<K, V, W> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let extractors = &*self.definition.extractors;
        self.add(cx, record, Some(record.value), |input, out| {
            extractors[input](record.value, out)
        })
    }
}

impl<K, V, W> Receiver<K, Event<V>> for Operator<K, V, W> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, Event<V>>) -> ProcessResult {
        match record.value {
            Event::Record(value) => Receiver::<K, V>::receive(self, cx, record.with_value(value)),
            Event::Extracted(fields) => self.add(cx, record, None, |input, out| {
                let field = cell(fields, input)?;
                out.extend_from_slice(field.unwrap_or_default());
                Ok(field.is_some())
            }),
            Event::Erasure => self.erase(cx, record),
        }
    }
}

impl<K, V, W> TimedOperator for Operator<K, V, W> {
    fn clock(&self) -> &Clock {
        &self.clock
    }
    fn stored_time(&self) -> (i64, i64) {
        (-1, -1)
    }
    fn grace(&self) -> Option<&Grace> {
        Some(&self.grace)
    }
    /// Records up to `lost_until` may have been dropped or expired, so all features count as added at that time.
    fn rewound(&self, cx: &TaskContext, lost_until: i64) -> ProcessResult {
        let failed = |fault: RollingError| fault.in_node(&self.definition.plan.name);
        let Some(mut catalog) = Catalog::read(&self.store).map_err(failed)? else {
            return Ok(());
        };
        catalog.added.values_mut().for_each(|time| *time = lost_until);
        let context = cx.update_context(lost_until, cx.no_headers());
        catalog.write(&self.store, &context).map_err(failed)
    }
    fn is_due(&self) -> bool {
        self.sweep.is_due() || self.idle.is_due(self.clock.now())
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let (plan, now) = (&*self.definition.plan, self.clock.now());
        let (context, failed) = (cx.update_context(now.max(0), cx.no_headers()), |fault: RollingError| {
            fault.in_node(&plan.name)
        });
        self.sweep.run(plan, &self.idle, &context, has_time).map_err(failed)?;
        if self.sweep.is_due() {
            return Ok(());
        }
        let purge = |key: &[u8]| {
            let mut update = self.take_update(cx)?;
            let is_done = update.purge(key, self.cutoff(), &context);
            self.update.set(Some(update));
            is_done
        };
        let evict = |key: &[u8]| if_open(&self.update, |update| update.evict(cx, key));
        self.idle.expire(now, evict, purge, &context, has_time).map_err(failed)
    }
}
