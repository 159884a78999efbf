//! The `rolling` operator. It computes the result for a record, and stores the record only if that succeeds.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::KeyValueStore;

use super::{
    Features, Rolling,
    catalog::Catalog,
    definition::{Extract, Predicate},
    expiry::IdleKeys,
    features::FeaturesSerde,
    layout::Plan,
    query::Assembler,
    rows::{Result, RollingError, Rows},
    sweep::Sweep,
    update::Update,
};
use crate::{
    engine::{
        Children, DropReason, NodeFactory, NodeScope, ProcessError, ProcessResult, Receiver, Record, TaskContext,
        Timing,
        factory::{ObservesOrder, factory},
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
    topology::{StoreBuilder, keys::EmbeddedKey},
};

type Output<V, W> = Box<dyn Fn(&V, &Features) -> W + Send + Sync>;

/// The parts that all tasks share.
struct Definition<K, V, W> {
    plan: Arc<Plan>,
    key: SharedSerde<K>,
    extractors: Arc<[Extract<V>]>,
    emit_predicate: Option<Predicate<V>>,
    output: Output<V, W>,
}

struct Operator<K, V, W> {
    definition: Arc<Definition<K, V, W>>,
    store: Rc<KeyValueStore>,
    clock: Clock,
    grace: Grace,
    idle: IdleKeys,
    sweep: Sweep,
    incomplete_until: Rc<Cell<i64>>,
    update: Cell<Option<Box<Update>>>,
    children: Children<K, W>,
    late: Option<Children<K, V>>,
}

impl<V: 'static> Rolling<V> {
    pub(crate) fn into_operator<K: 'static, W: 'static>(
        mut self,
        key: SharedSerde<K>,
        output: Output<V, W>,
    ) -> (StoreBuilder, Arc<dyn NodeFactory>) {
        self.plan.columns = self.plan.name_columns();
        let (plan, extractors) = (Arc::new(self.plan), Arc::<[_]>::from(self.extractors));
        let serde = Arc::new(FeaturesSerde::new(plan.clone()));
        let mut store = operator_store(plan.name.clone(), plan.settings()).with_serdes(StoreSerdes::<K, Features> {
            key: key.clone(),
            value: serde.clone(),
        });
        store.assembler = Some(Arc::new(Assembler::new(serde, extractors.clone())));
        store.embedded_keys.push(EmbeddedKey::new(&key, key_of));
        store.mover = Some(super::growth::mover(Arc::new(key.clone())));
        let timing = Timing {
            store: plan.name.clone(),
            span_ms: Some(0),
            holds: false,
            is_window: false,
            has_inclusive_end: false,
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
                idle: IdleKeys::new(store.clone(), definition.plan.retention()),
                store,
                clock: Clock::default(),
                incomplete_until: scope.context().marks.incomplete_until(&plan.name),
                update: Cell::new(None),
                late: scope.take_late(),
                children: scope.children()?,
            };
            Ok(port::<K, V>(scope.on_time(operator)))
        });
        (store, timing.of(Arc::new(ObservesOrder(factory))))
    }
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

impl<K, V, W> Operator<K, V, W> {
    fn process(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        cutoff: i64,
    ) -> std::result::Result<Option<W>, Box<ProcessError>> {
        let Definition {
            plan,
            key,
            extractors,
            emit_predicate,
            output,
        } = &*self.definition;
        let failed = |fault: RollingError| fault.in_node(&plan.name);
        let mut update = match self.update.take() {
            Some(update) => update,
            None => {
                let added_at_if_new = cx.marks.get(Mark::AddedAt, &plan.name).unwrap_or(-1);
                let now = self.clock.now().max(cx.stream_time());
                let update = Update::open(plan, Rows::new(self.store.clone()), now, added_at_if_new).map_err(failed)?;
                update.warn_of_new_features(&plan.name, [now, added_at_if_new]);
                update
            }
        };
        let result = cx.call(&plan.name, || -> Result<Option<W>> {
            write_key(&**key, record.key, &mut update.key).map_err(RollingError::Unwritable)?;
            update.rows.select(&update.key);
            update.limit_completeness(self.incomplete_until.get())?;
            let is_emitted = emit_predicate
                .as_ref()
                .is_none_or(|emit_predicate| emit_predicate(record.value));
            update.evaluate(record.timestamp, cutoff, is_emitted, |input, out| {
                extractors[input](record.value, out)
            })?;
            let result = is_emitted.then(|| output(record.value, &update.features));
            update.store(&self.idle, cutoff, &cx.update_context(record.timestamp, record.headers))?;
            Ok(result)
        });
        self.update.set(Some(update));
        result?.map_err(failed)
    }
}

impl<K, V, W> Receiver<K, V> for Operator<K, V, W> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let Definition { plan, key, .. } = &*self.definition;
        if key.is_null(record.key) {
            cx.drop_record(&plan.name, DropReason::Null);
            return Ok(());
        }
        self.clock.observe(record.timestamp);
        let cutoff = self.grace.closed(self.clock.now()).max(0);
        if record.timestamp < cutoff {
            if let Some(late) = &self.late {
                return late.forward(cx, record);
            }
            cx.drop_record(&plan.name, DropReason::Late);
            return Ok(());
        }
        match self.process(cx, &record, cutoff) {
            Ok(None) => {}
            Ok(Some(result)) => self.children.forward(cx, record.with_value(&result))?,
            Err(error) => return cx.operator_failed(error, record.timestamp, record.headers),
        }
        if self.is_due() {
            self.emit_due(cx, &mut cx.inline_budget())?;
        }
        Ok(())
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
        self.idle.expire(now, &context, has_time).map_err(failed)
    }
}
