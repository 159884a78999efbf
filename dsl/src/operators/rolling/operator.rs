//! The operator: computes the result for a record, and stores the record only if that succeeds.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::{KeyValueStore, UpdateContext};

use super::{
    Features, Rolling,
    catalog::Catalog,
    definition::Extract,
    distinct::Occurrence,
    evaluate::Bands,
    expiry::IdleKeys,
    features::FeaturesSerde,
    history::History,
    layout::{Layout, Plan},
    rows::{Fault, Result, Row, Rows},
    sweep::Sweep,
};
use crate::{
    engine::{
        Children, DropReason, NodeFactory, NodeScope, ProcessError, ProcessResult, Receiver, Record, TaskContext,
        Timing,
        factory::{ObservesOrder, factory},
        grace::Grace,
        marks::Mark,
        mutants::is_injected,
        port,
        time::{Clock, HasTime, TimedOperator},
    },
    serde::{SharedSerde, framing::put_field, write_key},
    store::{StoreSerdes, composite::operator_store},
    table::getter,
    topology::StoreBuilder,
};

type Output<V, W> = Box<dyn Fn(&V, &Features) -> W + Send + Sync>;

/// The parts that all tasks share.
struct Definition<K, V, W> {
    plan: Arc<Plan>,
    key: SharedSerde<K>,
    extractors: Vec<Extract<V>>,
    output: Output<V, W>,
}

/// The record in progress. Only `layout` and the page cache carry information to the next one.
struct Update {
    layout: Layout,
    /// The catalog row, until it is written.
    catalog: Option<Catalog>,
    rows: Rows,
    history: History,
    bands: Bands,
    features: Features,
    key: Vec<u8>,
    cells: Vec<u8>,
    buffer: Vec<u8>,
}

struct Operator<K, V, W> {
    definition: Arc<Definition<K, V, W>>,
    store: Rc<KeyValueStore>,
    clock: Clock,
    grace: Grace,
    idle: IdleKeys,
    sweep: Sweep,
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
        let (plan, extractors) = (Arc::new(self.plan), self.extractors);
        let serde = Arc::new(FeaturesSerde::new(plan.clone()));
        let mut store = operator_store(plan.name.clone(), plan.settings()).with_serdes(StoreSerdes::<K, Features> {
            key: key.clone(),
            value: serde.clone(),
        });
        store.assembler = Some(serde);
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
            output,
        });
        let factory = factory(move |scope| {
            let store = getter::key_value(scope, &definition.plan.name)?;
            forget_mark_once_cataloged(scope, store.clone());
            let plan = &definition.plan;
            let operator = Operator {
                grace: Grace::of(plan.grace),
                sweep: Sweep::open(plan, store.clone()).map_err(|fault| fault.in_node(&plan.name))?,
                definition: definition.clone(),
                idle: IdleKeys::new(store.clone(), definition.plan.retention()),
                store,
                clock: Clock::default(),
                update: Cell::new(None),
                late: scope.take_late(),
                children: scope.children()?,
            };
            Ok(port::<K, V>(scope.on_time(operator)))
        });
        (store, timing.of(Arc::new(ObservesOrder(factory))))
    }
}

/// Keeps the offset metadata small: the catalog takes over the time at which the operator was added.
fn forget_mark_once_cataloged(scope: &mut NodeScope<'_>, store: Rc<KeyValueStore>) {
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

impl Update {
    fn open(plan: &Arc<Plan>, store: &Rc<KeyValueStore>, now: i64, first: i64) -> Result<Box<Self>> {
        let (layout, catalog) = Layout::read(plan, store, now, first)?;
        let times = layout.features.iter().map(|feature| feature.added_at);
        let since = times.filter(|time| *time >= 0 && [now, first].contains(time)).max();
        if let Some(since_ms) = since.filter(|_| catalog.is_some()) {
            let operator = &*plan.name;
            tracing::warn!(
                operator,
                since_ms,
                "new rolling features are incomplete until their horizon has passed"
            );
        }
        Ok(Box::new(Self {
            history: History::new(&layout),
            layout,
            catalog,
            rows: Rows::new(store.clone()),
            bands: Bands::default(),
            features: Features::new(plan),
            key: Vec::new(),
            cells: Vec::new(),
            buffer: Vec::new(),
        }))
    }

    fn extract<V>(&mut self, extractors: &[Extract<V>], record: &V) -> Result<()> {
        self.cells.clear();
        for (index, slot) in self.layout.slots.iter().enumerate() {
            self.buffer.clear();
            if let Some(slot) = slot
                && extractors[slot.input](record, &mut self.buffer)?
            {
                if slot.kind.is_distinct() {
                    let (previous, value) = (self.rows.last_seen(index, &self.buffer)?, &self.buffer[..]);
                    Occurrence { previous, value }.put(&mut self.cells);
                } else {
                    self.cells.extend_from_slice(&self.buffer);
                }
            } else {
                put_field(None, &mut self.cells);
            }
        }
        Ok(())
    }

    /// Computes the features without writing to the store.
    fn evaluate(&mut self, time: i64, cutoff: i64) -> Result<()> {
        let Self {
            layout,
            rows,
            history,
            bands,
            ..
        } = self;
        match rows.get(Row::Head)? {
            Some(head) => history.read(layout, head)?,
            None => history.clear(layout, cutoff),
        }
        history.records.push(time, &self.cells);
        let end = if is_injected("RollingSeesLaterRecords") {
            time.max(history.newest)
        } else {
            time
        };
        bands.fill(rows, layout, history, end)?;
        for counter in &mut history.counters {
            counter.add(time, &self.cells)?;
        }
        bands.finish(layout, history, time, &mut self.features)
    }

    fn store(&mut self, idle: &IdleKeys, cutoff: i64, context: &dyn UpdateContext) -> Result<()> {
        let Self {
            layout, rows, history, ..
        } = self;
        let time = context.timestamp();
        if let Some(catalog) = &self.catalog {
            catalog.write(&rows.store, context)?;
            self.catalog = None;
        }
        if history.newest < 0 {
            idle.file(&self.key, time, context)?;
        }
        history.newest = history.newest.max(time);
        history.age(
            rows,
            layout,
            if is_injected("RollingTrimsWithinGrace") {
                time
            } else {
                cutoff
            },
            context,
        )?;
        history.write(layout, &mut self.buffer);
        rows.put(Row::Head, &self.buffer, context)?;
        rows.delete_obsolete(context)?;
        for (index, slot) in layout.slots.iter().enumerate() {
            if slot.as_ref().is_some_and(|slot| slot.kind.is_distinct())
                && let Some(Occurrence { previous, value }) = Occurrence::read(&self.cells, index)?
                && previous < time
            {
                rows.put(Row::Value(index, value), &time.to_be_bytes(), context)?;
            }
        }
        Ok(())
    }
}

impl<K, V, W> Operator<K, V, W> {
    fn process(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        cutoff: i64,
    ) -> std::result::Result<W, Box<ProcessError>> {
        let Definition {
            plan,
            key,
            extractors,
            output,
        } = &*self.definition;
        let failed = |fault: Fault| fault.in_node(&plan.name);
        let mut update = match self.update.take() {
            Some(update) => update,
            None => {
                let first = cx.marks.get(Mark::AddedAt, &plan.name).unwrap_or(-1);
                Update::open(plan, &self.store, self.clock.now().max(cx.stream_time()), first).map_err(failed)?
            }
        };
        let result = cx.call(&plan.name, || -> Result<W> {
            write_key(&**key, record.key, &mut update.key).map_err(Fault::Unwritable)?;
            update.rows.select(&update.key);
            update.extract(extractors, record.value)?;
            update.evaluate(record.timestamp, cutoff)?;
            let result = output(record.value, &update.features);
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
            Ok(result) => self.children.forward(cx, record.with_value(&result))?,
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
    fn rewound(&self, cx: &TaskContext, lost_until: i64) -> ProcessResult {
        let failed = |fault: Fault| fault.in_node(&self.definition.plan.name);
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
        let (context, failed) = (cx.update_context(now.max(0), cx.no_headers()), |fault: Fault| {
            fault.in_node(&plan.name)
        });
        self.sweep.run(plan, &self.idle, &context, has_time).map_err(failed)?;
        if self.sweep.is_due() {
            return Ok(());
        }
        self.idle.expire(now, &context, has_time).map_err(failed)
    }
}
