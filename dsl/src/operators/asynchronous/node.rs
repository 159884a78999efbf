//! Adds an async operator and its stores to the topology.
use std::sync::Arc;

use millstream_state::StoreKind;

use super::{
    Async, CallOrder,
    operator::{Input, Operator, Output, Plan},
    pool::Function,
    row::HeldRecord,
};
use crate::{
    engine::{Children, ProcessResult, Record, TaskContext, following::Repeat},
    operators::requests::Hop,
    serde::SharedSerde,
    store::Store,
    stream::{Derived, KStream},
    topology::{
        self, Step, StoreBuilder, TopologyWriter,
        keys::EmbeddedKey,
        manifest,
        operator::{CallOrdering, History, Partitions},
    },
};

/// Turns the result of a call into output records.
type Forward<K, W, K2, V2> = fn(&Children<K2, V2>, &TaskContext, Record<'_, K, W>) -> ProcessResult;

/// The parts that differ between the async operators.
pub(super) struct Kind<K, V, W, S, K2, V2> {
    pub(super) function: Function<Input<K, V, S>, Output<W, S>>,
    pub(super) is_batched: bool,
    pub(super) state: Option<SharedSerde<S>>,
    pub(super) derived: Derived<K2, V2>,
    pub(super) forward: Forward<K, W, K2, V2>,
}

fn held_store<K: 'static>(operator: &str, key: &SharedSerde<K>) -> StoreBuilder {
    let name = format!("{operator}{}", manifest::HELD_RECORDS).into();
    let settings = manifest::Settings::of(manifest::Kind::HeldRecords);
    let mut store = StoreBuilder::persistent(name, StoreKind::Raw, settings).repeating_output();
    store.held_key = Some(EmbeddedKey::new(key, |row| HeldRecord::decode(row)?.input.key));
    store
}

impl<K: Send + 'static, V: Send + 'static> KStream<K, V> {
    #[track_caller]
    pub(super) fn add_async<W: Send + 'static, S: Send + 'static, K2: 'static, V2: 'static>(
        &self,
        options: Async<K, V, W>,
        kind: Kind<K, V, W, S, K2, V2>,
    ) -> KStream<K2, V2> {
        let Async {
            settings,
            serdes,
            fallback,
        } = options;
        let (mut builder, name) = (self.builder.borrow_mut(), settings.name.clone());
        builder.check_name(&name);
        let is_ignored = settings.batch.is_some() && !kind.is_batched;
        if let Some(problem) = settings
            .problem()
            .or(is_ignored.then_some("batch applies only to map_values_batched"))
        {
            builder.invalid_argument(&name, problem);
        }
        let (key, value) = serdes.unzip();
        let key = builder.resolve_serde(&name, key.as_ref(), self.key_serde.as_ref());
        let value = builder.resolve_serde(&name, value.as_ref(), self.value_serde.as_ref());
        let mut stores = vec![held_store(&name, &key)];
        if let Some(state) = kind.state.clone() {
            builder.check_key_is_not_nullable(&name, &key);
            let store = Store::<K, S>::key_value(name.clone()).with(key.clone(), state);
            stores.push(store.resolve(&mut builder));
        }
        let ordering = CallOrdering {
            keeps_order: settings.order == CallOrder::Input,
            allows_reordering: settings.allows_reordering,
        };
        let partitions = kind.state.as_ref().map_or(Partitions::Warn, |_| Partitions::Reject);
        let operator = topology::Operator::call(ordering, partitions, History::if_opted_in(settings.takes_history));
        let (store, forward, derived) = (stores[0].spec.name.clone(), kind.forward, kind.derived);
        if !settings.takes_history {
            builder
                .history
                .journal
                .repeats
                .insert(name.clone(), Repeat::Hold(store.clone()));
        }
        let (state, function) = (kind.state, kind.function);
        let plan = Arc::new(Plan {
            settings,
            store,
            key,
            value,
            state,
            function,
            fallback,
        });
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let plan = plan.clone();
            let open = crate::stream::factory(move |scope| {
                let (hop, children) = (Hop::take(scope)?, scope.children()?);
                Operator::<K, V, W, S>::open(
                    scope,
                    plan.clone(),
                    hop,
                    Box::new(move |cx, record| forward(&children, cx, record)),
                )
            });
            writer.add_processor(name, parents, operator.clone(), open);
            for store in &stores {
                writer.add_store(store.clone(), std::slice::from_ref(name));
            }
        };
        self.derived(
            builder.add(&[self.node], name.clone(), Step::ChangesValues, write),
            name,
            derived,
        )
    }
}
