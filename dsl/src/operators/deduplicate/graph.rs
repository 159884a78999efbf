//! The nodes, topics and stores of `deduplicate`.
//!
//! After a key change, there are two stages with a repartition topic between them. The first stage stays in the task of
//! the input. An earlier deployment may have run without that topic, and the IDs that it saw are in that task's store.
//! The first stage also finds duplicates that were given different keys.
//!
//! If the IDs are stored by ID or per key, the stores of the stages are *retired*: they are still read, but not written.
use std::{collections::BTreeSet, rc::Rc, slice::from_ref, sync::Arc, time::Duration};

use millstream_state::StoreKind;

use super::{
    by_id::{Id, Judge, Resume, Sender, stored_ids},
    ids::SeenIds,
    stage::{IdOf, LocalIds, Next, Stage},
};
use crate::{
    engine::{NodeFactory, backfill::TableRole, port},
    operators::{
        carried::{Carrier, RecordSerdes},
        prefixed_keys::PrefixedKeys,
        repartition::added_repartition,
        requests::Hop,
        returns::add_return_topic,
        sequence::Sequence,
    },
    serde::{BytesSerde, OptionSerde, SharedSerde},
    store::Store,
    stream::{KStream, SinkOptions, factory, sink_factory, source_factory_without_key_bytes},
    topology::{
        Builder, GraphNode, Hazard, InternalTopic, Operator, Risk, SinkTarget, Step, StoreBuilder, TopicKind,
        TopologyWriter,
        keys::{Content, KeyFormat},
    },
    window::whole_millis,
};

#[track_caller]
pub(super) fn id_store<I: 'static>(
    builder: &mut Builder,
    name: &str,
    id: &SharedSerde<I>,
    within: Duration,
) -> StoreBuilder {
    // Retention is twice `within`: a record may be `within` late, and its original may be `within` older still.
    let mut store = Store::window(format!("{name}-store"), within.saturating_mul(2), within, false);
    store.content = Content::SeenIds;
    store.with(id.clone(), BytesSerde).resolve(builder)
}

/// Records the partitioning of the topic whose source has this name.
pub(super) type RouteIds = Box<dyn Fn(&mut TopologyWriter, &Arc<str>)>;

/// Where a record is recognized as a duplicate.
pub(super) enum Scope<K, V> {
    /// In the task of its original.
    Task,
    /// In any task. The serdes are missing if a type has none.
    Topology(Option<Arc<RecordSerdes<K, V>>>, RouteIds),
    /// If it has the key of its original.
    Key(SharedSerde<K>),
}

pub(super) struct Deduplication<K, V> {
    pub(super) name: Arc<str>,
    pub(super) id: IdOf<K, V>,
    pub(super) within_ms: i64,
    pub(super) scope: Scope<K, V>,
    /// The stores of the first and the second stage, and the one that replaces them.
    pub(super) stores: [StoreBuilder; 3],
}

/// What a stage does after it has read its store.
enum NextPlan<K, V> {
    Forward { is_retired: bool },
    PerKey(Arc<str>),
    ById(Arc<Carrier<K, V>>, Arc<str>),
}

/// Adds a store whose rows are in the partition of their key.
fn add_placed_ids(writer: &mut TopologyWriter, mut store: StoreBuilder, node: &Arc<str>) {
    if let Some(keys) = &mut store.keys {
        keys.content = Content::Table;
    }
    add_ids(writer, store, node);
}

fn add_ids(writer: &mut TopologyWriter, mut store: StoreBuilder, node: &Arc<str>) {
    // An exact topology must also recognize a duplicate that is `max_delay` late.
    if let (StoreKind::Window { retention_ms, .. }, true) = (&mut store.spec.kind, writer.event_time.exact) {
        *retention_ms = retention_ms.saturating_add(whole_millis(crate::topology::longest_delay(
            &writer.timings,
            writer.event_time,
        )));
    }
    writer.add_store(store, from_ref(node));
}

impl<K: 'static, V: 'static> Deduplication<K, V> {
    #[track_caller]
    pub(super) fn add_after(self, input: &KStream<K, V>) -> KStream<K, V> {
        let (this, builder) = (Rc::new(self), &mut *input.builder.borrow_mut());
        let (plan, sources, is_scattered) = (this.clone(), input.sources.clone(), input.is_scattered());
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            if is_scattered {
                let text = format!(
                    "{name} uses the store {name}-store after an operator that may change the key, so records with the same \
                     key can reach different tasks; call repartition() before it, or keep the key with map_values or \
                     process_values"
                );
                writer.hazards.push(Hazard::new(name, text));
            }
            plan.write_last_stage(writer, parents, &plan.stores[0], &sources);
        };
        let mut node = GraphNode::new(this.name.clone(), Step::Other, write);
        // The output keeps `repartition_required`, so later operators keep their repartition topics.
        let mut output = input.clone();
        let is_exact = builder.event_time.exact;
        if input.repartition_required
            && let Some(serdes) = match &this.scope {
                Scope::Topology(serdes, _) => serdes.clone(),
                _ => record_serdes(builder, &this.name, input, is_exact).map(Arc::new),
            }
        {
            let (key, value) = (serdes.key.clone(), serdes.value.clone());
            output.key_serde = is_exact.then(|| key.clone()).or(output.key_serde);
            output.has_computed_keys = false;
            let (plan, topic) = (this.clone(), format!("{}-by-key", this.name));
            let add_topic = added_repartition(builder, &topic, key.clone(), value, input.has_computed_keys);
            node.write_repartitioned = Some(Box::new(move |name, parents, writer| {
                let first: Arc<str> = format!("{name}-local").into();
                let key = writer.event_time.ordering_slack().map(|_| key.clone());
                let is_retired = match plan.scope {
                    Scope::Task => false,
                    Scope::Topology(..) => writer.may_add_round_trip(name),
                    Scope::Key(_) => true,
                };
                plan.write_stage(
                    writer,
                    (&first, parents),
                    &plan.stores[0],
                    key,
                    NextPlan::Forward { is_retired },
                );
                let source = add_topic(first, writer);
                plan.write_last_stage(writer, from_ref(&source), &plan.stores[1], &[source.clone()].into());
            }));
        }
        KStream {
            node: builder.add_node(&[input.node], node),
            name: this.name.clone(),
            ..output
        }
    }

    fn write_last_stage(
        &self,
        writer: &mut TopologyWriter,
        parents: &[Arc<str>],
        store: &StoreBuilder,
        sources: &BTreeSet<Arc<str>>,
    ) {
        let (name, mut replacement) = (&self.name, self.stores[2].clone());
        let in_task = NextPlan::Forward { is_retired: false };
        match &self.scope {
            Scope::Key(key) => {
                let next = NextPlan::PerKey(replacement.spec.name.clone());
                self.write_stage(writer, (name, parents), store, Some(key.clone()), next);
                replacement.keys = replacement.keys.map(|keys| KeyFormat {
                    codec: Arc::new(PrefixedKeys {
                        prefix: Arc::new(key.clone()),
                        rest: keys.codec,
                    }),
                    ..keys
                });
                (replacement.serdes, replacement.text) = (None, None);
                add_placed_ids(writer, replacement, name);
            }
            Scope::Topology(serdes, route) => {
                let carrier = Carrier::new(writer, parents, serdes.clone());
                let accepts_loss = carrier.has_serdes() && writer.accepted.contains(&Risk::SkippedFields);
                let can_travel = carrier.is_lossless() || accepts_loss;
                if !can_travel || !writer.may_add_round_trip(name) {
                    let hazard = only_in_task(name, can_travel, carrier.has_serdes());
                    writer.hazards.push(hazard);
                    return self.write_stage(writer, (name, parents), store, None, in_task);
                }
                let [sender, order] = ["sender", "order"].map(|suffix| Arc::from(format!("{name}-{suffix}")));
                let next = NextPlan::ById(carrier.clone(), Arc::clone(&order));
                self.write_stage(writer, (&sender, parents), store, None, next);
                writer.add_store(Sequence::define(&order), from_ref(&sender));
                let judge = write_judge(writer, (name, &sender), route, (store, replacement), self.within_ms);
                let source = add_return_topic(writer, &format!("{name}-return"), &judge, sources);
                let resume = resume(carrier, order.clone(), store.spec.name.clone());
                writer.add_processor(name, &[source], Operator::resume_records(), resume);
                writer.connect(name, &order);
            }
            Scope::Task => self.write_stage(writer, (name, parents), store, None, in_task),
        }
    }

    fn write_stage(
        &self,
        writer: &mut TopologyWriter,
        (name, parents): (&Arc<str>, &[Arc<str>]),
        store: &StoreBuilder,
        key: Option<SharedSerde<K>>,
        next: NextPlan<K, V>,
    ) {
        let is_retired = !matches!(next, NextPlan::Forward { is_retired: false });
        let (id, within_ms, store_name) = (self.id.clone(), self.within_ms, store.spec.name.clone());
        let stage = factory(move |scope| {
            let ids = SeenIds::open(scope, &store_name, within_ms)?;
            let defers_equal_keys = matches!(next, NextPlan::Forward { .. });
            let next = match &next {
                NextPlan::Forward { .. } => Next::Forward(scope.children()?),
                NextPlan::PerKey(store) => Next::PerKey(SeenIds::open(scope, store, within_ms)?, scope.children()?),
                NextPlan::ById(carrier, order) => {
                    scope.hooks.table.rows = Some(stored_ids(&ids, scope.children()?));
                    Next::ById(Sender {
                        packer: carrier.packer(scope, false),
                        sequence: Sequence::open(scope, order)?,
                        sink: scope.children()?,
                    })
                }
            };
            Ok(port(Stage {
                node: scope.name().clone(),
                id: id.clone(),
                key: key.clone(),
                local: LocalIds {
                    ids,
                    is_retired,
                    defers_equal_keys,
                },
                next,
            }))
        });
        writer.add_processor(name, parents, Operator::deduplicate(), stage);
        let mut store = store.clone();
        store.memory_ms = if is_retired { 0 } else { store.memory_ms };
        add_ids(writer, store, name);
    }
}

/// Returns the serdes of a stream. Unless they are required, returns `None` if a type has none.
#[track_caller]
pub(super) fn record_serdes<K: 'static, V: 'static>(
    builder: &mut Builder,
    name: &Arc<str>,
    stream: &KStream<K, V>,
    are_required: bool,
) -> Option<RecordSerdes<K, V>> {
    let (key, value) = (stream.key_serde.as_ref(), stream.value_serde.as_ref());
    let are_known = (key.is_some() || builder.has_serde::<K>()) && (value.is_some() || builder.has_serde::<V>());
    if !are_known && !are_required {
        return None;
    }
    Some(RecordSerdes {
        key: builder.resolve_serde(name, None, key),
        value: builder.resolve_serde(name, None, value),
    })
}

fn only_in_task(name: &Arc<str>, can_travel: bool, has_serdes: bool) -> Hazard {
    let cause = match (can_travel, has_serdes) {
        (true, _) => {
            "its results meet a store or records that do not wait for them, or another topic has one of its names; call \
             repartition() on the other branch, join a copy of a table that is also joined upstream, or rename it"
        }
        (false, true) => {
            "its values depend on more than `map_values` and their source record, and a topic would lose any field that \
             their serde skips; if there is none, add `builder.accept(Risk::SkippedFields);`"
        }
        (false, false) => {
            "its key or value type has no serde; call `builder.default_serde(..)` first, and add \
             `builder.accept(Risk::SkippedFields);`"
        }
    };
    let text = format!(
        "{name} would find a duplicate only in the partition of its original, because {cause}, or use deduplicate_per_key if \
         duplicates have the same key"
    );
    Hazard::new(name, text).minor_if(true)
}

/// Adds the topic by ID and the operator that reads it, and returns the name of that operator.
fn write_judge(
    writer: &mut TopologyWriter,
    (name, sender): (&str, &Arc<str>),
    route: &RouteIds,
    (local, store): (&StoreBuilder, StoreBuilder),
    within_ms: i64,
) -> Arc<str> {
    let topic = InternalTopic::repartition(&format!("{name}-by-id-repartition"), None);
    let [sink_name, source] = ["sink", "source"].map(|node| Arc::from(format!("{}-{node}", topic.name)));
    let id: SharedSerde<Id> = Arc::new(OptionSerde::new(BytesSerde));
    let sink = sink_factory(SinkOptions::<Id, Vec<u8>> {
        key: id.clone(),
        value: Arc::new(BytesSerde),
        reuse_key_bytes: false,
        topic: topic.name.clone(),
        topic_fn: None,
        partitioner: None,
    });
    let (store_name, local_store) = (store.spec.name.clone(), local.spec.name.clone());
    let consumer = store_name.clone();
    let sink = factory(move |scope| {
        let (id, is_new) = (consumer.clone(), true);
        scope.set_table_role(TableRole::Consumer { id, is_new });
        sink.instantiate(scope)
    });
    let target = SinkTarget::Internal(topic.clone());
    writer.add_sink(&sink_name, target, from_ref(sender), Operator::map(), sink);
    let reader = source_factory_without_key_bytes::<Id, Vec<u8>>(id, Arc::new(BytesSerde));
    writer.add_reader(&source, topic, TopicKind::Repartition, reader);
    writer.last_sources.push(source.clone());
    route(writer, &source);
    let judge = factory(move |scope| {
        Ok(port(Judge {
            node: scope.name().clone(),
            ids: SeenIds::open(scope, &store_name, within_ms)?,
            local_store: local_store.clone(),
            sink: scope.children()?,
        }))
    });
    let judge_name = format!("{name}-by-id").into();
    writer.add_processor(&judge_name, &[source], Operator::store_processor(), judge);
    add_placed_ids(writer, store, &judge_name);
    judge_name
}

fn resume<K: 'static, V: 'static>(
    carrier: Arc<Carrier<K, V>>,
    order: Arc<str>,
    local_store: Arc<str>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        Ok(port(Resume {
            node: scope.name().clone(),
            sequence: Sequence::open(scope, &order)?,
            local_store: local_store.clone(),
            hop: Hop::take(scope)?,
            unpacker: carrier.unpacker(scope)?,
        }))
    })
}
