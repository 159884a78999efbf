//! The nodes, topics and the store of a foreign-key join, in the order and with the names of Kafka Streams.
use std::{cell::RefCell, collections::BTreeSet, rc::Rc, slice::from_ref, sync::Arc};

use millstream_state::{StoreKind, internal::LoggedHeaders};

use crate::{
    engine::{KeyReuse, backfill::TableRole, partition_of_hash, port, table_port},
    operators::{prefixed_keys::PrefixedKeys, returns::add_return_topic, table_source::result_rows},
    options::{Materialized, TableJoined},
    ordered::IntoOrdered,
    serde::{CheckedSerde, Checks, OptionSerde, SharedSerde, read},
    stream::{Partitioner, SinkOptions, TimestampExtractor, factory, sink_factory, source_factory},
    table::{
        KTable,
        emitted::{Emitted, EmittedPlan},
        getter::{ValueGetter, View, key_value},
    },
    topology::{
        Builder, Hazard, InternalTopic, Operator, Risk, Route, SinkTarget, Step, StoreBuilder, TopicKind,
        TopologyWriter,
        keys::{self, Content, KeyFormat},
        manifest::{self, Settings},
    },
};

use super::{
    delayed::DelayPlan,
    keys::Router,
    observed::{DeferUpdates, InOrder, ResumeUpdates},
    recheck::SubscriptionSink,
    resolve::{Joiner, Resolve},
    respond::{RespondToForeignUpdate, RespondToSubscription, StoreSubscription},
    subscribe::{Extractor, ReferenceSerde, Subscribe, normalizing},
    wire::{PrimaryKeySerde, Subscription, SubscriptionResponse, SubscriptionResponseSerde, SubscriptionSerde, shared},
};

/// The names of the join's nodes, topics and store, in the order in which Kafka Streams numbers generated names.
struct Names {
    registration_topic: Arc<str>,
    subscribe: Arc<str>,
    registration_sink: Arc<str>,
    registration_source: Arc<str>,
    store: Arc<str>,
    receive: Arc<str>,
    respond_now: Arc<str>,
    respond_all: Arc<str>,
    response_topic: Arc<str>,
    response_sink: Arc<str>,
    response_source: Arc<str>,
    resolve: Arc<str>,
    result: Arc<str>,
}
impl Names {
    #[track_caller]
    fn new(builder: &mut Builder, given_name: Option<&Arc<str>>) -> Self {
        let mut name = |suffix: &str, kind: &str| builder.suffixed(given_name, suffix, &format!("KTABLE-{kind}-"));
        let topic = |name: Arc<str>| -> Arc<str> { format!("{name}-topic").into() };
        const REGISTRATION: &str = "FK-JOIN-SUBSCRIPTION-REGISTRATION";
        const PROCESSOR: &str = "FK-JOIN-SUBSCRIPTION-PROCESSOR";
        Self {
            registration_topic: topic(name("-subscription-registration", REGISTRATION)),
            subscribe: name("-subscription-registration-processor", REGISTRATION),
            registration_sink: name("-subscription-registration-sink", "SINK"),
            registration_source: name("-subscription-registration-source", "SOURCE"),
            store: name("-subscription-store", "FK-JOIN-SUBSCRIPTION-STATE-STORE"),
            receive: name("-subscription-receive", PROCESSOR),
            respond_now: name("-subscription-join-foreign", PROCESSOR),
            respond_all: name("-foreign-join-subscription", PROCESSOR),
            response_topic: topic(name("-subscription-response", "FK-JOIN-SUBSCRIPTION-RESPONSE")),
            response_sink: name("-subscription-response-sink", "SINK"),
            response_source: name("-subscription-response-source", "SOURCE"),
            resolve: name(
                "-subscription-response-resolver",
                "FK-JOIN-SUBSCRIPTION-RESPONSE-RESOLVER-PROCESSOR",
            ),
            result: name("-result", "FK-JOIN-OUTPUT"),
        }
    }
}

struct JoinParts<K, V, KO, VO, VR> {
    names: Names,
    is_left_join: bool,
    key: SharedSerde<K>,
    /// Whether incoming primary key bytes were serialized by `key`.
    reuse_key_bytes: bool,
    value: SharedSerde<V>,
    foreign_key: SharedSerde<KO>,
    foreign_value: SharedSerde<VO>,
    primary: View<K, V>,
    foreign: View<KO, VO>,
    extractor: Extractor<K, V, KO>,
    joiner: Joiner<V, VO, VR>,
    joined: TableJoined<K, KO>,
    primary_name: Arc<str>,
    foreign_name: Arc<str>,
    /// Whether the tables are versioned, in which case only their latest rows are joined.
    versioned: bool,
    foreign_versioned: bool,
    emitted: Option<Arc<EmittedPlan<K>>>,
    /// In an exact topology, whether the rows of the tables are computed by functions that a deployment may change.
    is_computed: bool,
    is_foreign_computed: bool,
    has_windows: bool,
}

/// The tables that are read as they were at an earlier update; see `observed.rs`.
type Delay<K, V> = Option<Arc<DelayPlan<K, V>>>;

impl<K: 'static, V: 'static, KO: 'static, VO: 'static, VR: 'static> JoinParts<K, V, KO, VO, VR> {
    fn write(
        self: &Arc<Self>,
        writer: &mut TopologyWriter,
        primary_sources: &BTreeSet<Arc<str>>,
        foreign: &BTreeSet<Arc<str>>,
    ) {
        let names = &self.names;
        let sources_with = |sources: &BTreeSet<Arc<str>>, source: &Arc<str>| -> Vec<Arc<str>> {
            sources.iter().chain([source]).cloned().collect()
        };
        if self.joined.partitioner.is_some() || self.joined.other_partitioner.is_some() {
            let text = "it misses rows unless its partitioners equal those of its tables; remove `.partitioner(..)` and `.other_partitioner(..)`";
            let hazard = Hazard::if_exact(&names.result, text);
            writer.hazards.push(hazard.unless_accepted(Risk::CustomPartitioner));
        }
        let primary_delay = writer.delays_table_for(&names.response_source).then(|| {
            Arc::new(DelayPlan {
                store: format!("{}-rows", names.store).into(),
                key: self.key.clone(),
                value: CheckedSerde::around(self.value.clone(), Checks::new(true)),
                table: self.primary.clone(),
                copies_rows: self.has_windows,
            })
        });
        let is_observed = primary_delay.is_some();
        self.write_subscribe(writer, primary_delay.clone());
        self.write_registration(writer, is_observed);
        writer.copartition(&sources_with(foreign, &names.registration_source));
        // A response normally goes to the partition that is recorded in its subscription. If the primary table is
        // downstream of a repartition topic, the row may have moved to another partition since it subscribed. Responses
        // are then partitioned by key in the same way as that topic. `route` describes that partitioning.
        let route = writer.common_route(primary_sources);
        let route = route.filter(|_| self.joined.partitioner.is_none());
        let response_route = route.clone().map(|route| (names.response_source.clone(), route));
        writer.hashed_sources.extend(response_route);
        let (foreign_delay, foreign_updates) = self.write_foreign_delay(writer, foreign);
        self.write_responders(writer, route, foreign_delay, &foreign_updates);
        self.write_response(writer, is_observed);
        writer.copartition(&sources_with(primary_sources, &names.response_source));
        self.write_resolve(writer, primary_delay);
    }

    /// Whether a primary row can get another hash without an update.
    fn has_unstable_hash(&self) -> bool {
        self.is_computed || !self.value.has_unique_encoding()
    }

    fn write_subscribe(self: &Arc<Self>, writer: &mut TopologyWriter, delay: Delay<K, V>) {
        let (names, parts, store) = (&self.names, self.clone(), delay.as_ref().map(|delay| delay.define()));
        let subscribe = factory(move |scope| {
            scope.set_table_role(TableRole::Consumer {
                id: parts.names.store.clone(),
                is_new: false,
            });
            let sink = scope.children()?;
            scope
                .context()
                .shared::<SubscriptionSink<KO>>(scope.name())
                .get_or_init(|| sink);
            let reference = Arc::new(ReferenceSerde(parts.foreign_key.clone()));
            // A back-fill may run the operator without its sink, so it must not use up numbers.
            let delayed = delay.as_ref().filter(|_| !scope.is_backfilling);
            let tracks_latest = parts.has_unstable_hash() && delay.is_none();
            Ok(table_port(Subscribe {
                delayed: delayed.map(|delay| delay.open(scope)).transpose()?,
                emitted: Emitted::open(scope, parts.emitted.as_deref(), reference)?,
                is_foreign_computed: parts.is_foreign_computed && !scope.is_backfilling,
                node: scope.name().clone(),
                is_left_join: parts.is_left_join,
                versioned: parts.versioned,
                extractor: parts.extractor.clone(),
                key: parts.key.clone(),
                reuse_key_bytes: KeyReuse::of(&parts.key, parts.reuse_key_bytes).applies(scope.context()),
                latest: tracks_latest.then(|| scope.context().shared(scope.name())),
                value: parts.value.clone(),
                foreign_key: parts.foreign_key.clone(),
                children: scope.children()?,
                scratch: RefCell::default(),
            })
            .into_table_join_side())
        });
        writer.add_processor(
            &names.subscribe,
            from_ref(&self.primary_name),
            Operator::map(),
            subscribe,
        );
        if let Some(store) = store {
            writer.add_store(store, from_ref(&names.subscribe));
        }
        if let Some(emitted) = &self.emitted {
            writer
                .retractions
                .insert(names.subscribe.clone(), emitted.sends(names.store.clone()));
        }
    }

    fn write_registration(&self, writer: &mut TopologyWriter, is_observed: bool) {
        let names = &self.names;
        let nullable: SharedSerde<Option<KO>> = Arc::new(OptionSerde::new(self.foreign_key.clone()));
        let partitioner = self.joined.other_partitioner.clone().map(|choose| {
            let partitioner = move |topic: &str, key: &Option<KO>, _: &Subscription, count: i32| {
                key.as_ref().and_then(|key| choose(topic, key, count)).map(|p| vec![p])
            };
            Arc::new(partitioner) as Arc<dyn Partitioner<Option<KO>, Subscription>>
        });
        let topic = InternalTopic::repartition(&names.registration_topic, None);
        if partitioner.is_none() {
            writer.partitioned_by(&names.registration_source, &self.foreign_key);
        }
        let sink = sink_factory(SinkOptions {
            key: nullable.clone(),
            value: shared(SubscriptionSerde),
            reuse_key_bytes: true,
            topic: names.registration_topic.clone(),
            topic_fn: None,
            partitioner,
        });
        let target = SinkTarget::Internal(topic.clone());
        writer.add_sink(
            &names.registration_sink,
            target,
            from_ref(&names.subscribe),
            Operator::map(),
            sink,
        );
        let source = source_factory(nullable, shared(SubscriptionSerde), TimestampExtractor::Record);
        writer.add_reader(
            &names.registration_source,
            topic,
            TopicKind::Subscriptions { is_observed },
            source,
        );
    }

    /// Also returns the node that forwards the updates of the foreign table.
    fn write_foreign_delay(
        &self,
        writer: &mut TopologyWriter,
        sources: &BTreeSet<Arc<str>>,
    ) -> (Delay<KO, VO>, Arc<str>) {
        if !writer.delays_table_for(&self.names.registration_source) {
            return (None, self.foreign_name.clone());
        }
        let name = |suffix: &str| -> Arc<str> { format!("{}-foreign{suffix}", self.names.store).into() };
        let delay = Arc::new(DelayPlan {
            store: name("-rows"),
            key: self.foreign_key.clone(),
            value: self.foreign_value.clone(),
            table: self.foreign.clone(),
            copies_rows: true,
        });
        let (plan, versioned, role) = (delay.clone(), self.foreign_versioned, self.foreign_role());
        let defer = factory(move |scope| {
            scope.set_table_role(role());
            Ok(table_port(DeferUpdates {
                node: scope.name().clone(),
                versioned,
                foreign: (!scope.is_backfilling).then(|| plan.open(scope)).transpose()?,
                sink: scope.children()?,
            })
            .into_table_join_side())
        });
        let (sender, receiver, plan) = (name("-sender"), name("-receiver"), delay.clone());
        writer.add_processor(&sender, from_ref(&self.foreign_name), Operator::map(), defer);
        writer.add_store(delay.define(), from_ref(&sender));
        let source = add_return_topic(writer, &name(""), &sender, sources);
        let resume = factory(move |scope| {
            Ok(port(ResumeUpdates {
                node: scope.name().clone(),
                foreign: plan.open(scope)?,
                children: scope.table_children()?,
            }))
        });
        writer.add_processor(&receiver, &[source], Operator::read_delayed(), resume);
        for store in self.foreign.stores.iter().chain([&delay.store]) {
            writer.connect(&receiver, store);
        }
        (Some(delay), receiver)
    }

    /// A new join has no subscriptions to respond to, but the foreign table must still contain all its rows.
    fn foreign_role(&self) -> impl Fn() -> TableRole + use<K, V, KO, VO, VR> {
        let id: Arc<str> = format!("{}/foreign", self.names.store).into();
        move || TableRole::Consumer {
            id: id.clone(),
            is_new: false,
        }
    }

    fn write_responders(
        self: &Arc<Self>,
        writer: &mut TopologyWriter,
        route: Option<Arc<Route>>,
        delay: Delay<KO, VO>,
        foreign_updates: &Arc<str>,
    ) {
        let (names, parts) = (&self.names, self.clone());
        let primary: Arc<dyn keys::KeyCodec> = Arc::new(self.key.clone());
        let primary_key = (!self.key.has_unique_encoding()).then(|| primary.clone());
        let receive = factory(move |scope| {
            Ok(port(StoreSubscription {
                node: scope.name().clone(),
                store: key_value(scope, &parts.names.store)?,
                primary_key: primary_key.clone().filter(|_| !scope.context().keeps_input_keys),
                foreign_key: parts.foreign_key.clone(),
                children: scope.children()?,
                scratch: RefCell::default(),
            }))
        });
        writer.add_processor(
            &names.receive,
            from_ref(&names.registration_source),
            Operator::subscriptions(),
            receive,
        );
        let includes_foreign_key = self.has_unstable_hash();
        let route = route.map(|route| (route, primary.clone()));
        let (parts, first_route, plan) = (self.clone(), route.clone(), delay.clone());
        let respond_now = factory(move |scope| {
            Ok(port(RespondToSubscription {
                node: scope.name().clone(),
                foreign: match &plan {
                    Some(plan) => plan.open(scope)?,
                    None => (parts.foreign.factory)(scope)?,
                },
                value: parts.foreign_value.clone(),
                children: scope.children()?,
                foreign_key_serde: includes_foreign_key.then(|| parts.foreign_key.clone()),
                router: Router::open(scope, first_route.as_ref()),
                response: RefCell::default(),
                key_buffer: RefCell::default(),
            }))
        });
        writer.add_processor(
            &names.respond_now,
            from_ref(&names.receive),
            reader(&delay),
            respond_now,
        );
        self.write_foreign_responder(writer, route, foreign_updates);
        writer.add_store(self.store(primary), &[names.receive.clone(), names.respond_all.clone()]);
        for store in self
            .foreign
            .stores
            .iter()
            .chain(delay.as_ref().map(|delay| &delay.store))
        {
            writer.connect(&names.respond_now, store);
        }
    }

    fn write_foreign_responder(
        self: &Arc<Self>,
        writer: &mut TopologyWriter,
        route: Option<(Arc<Route>, Arc<dyn keys::KeyCodec>)>,
        foreign_updates: &Arc<str>,
    ) {
        let (names, parts, includes_foreign_key) = (&self.names, self.clone(), self.has_unstable_hash());
        let role = (*foreign_updates == self.foreign_name).then(|| self.foreign_role());
        let respond_all = factory(move |scope| {
            scope.set_table_role(role.as_ref().map(|role| role()).unwrap_or_default());
            Ok(table_port(RespondToForeignUpdate {
                node: scope.name().clone(),
                versioned: parts.foreign_versioned,
                includes_foreign_key,
                router: Router::open(scope, route.as_ref()),
                store: key_value(scope, &parts.names.store)?,
                key: parts.foreign_key.clone(),
                value: parts.foreign_value.clone(),
                children: scope.children()?,
                scratch: RefCell::default(),
            })
            .into_table_join_side())
        });
        writer.add_processor(
            &names.respond_all,
            from_ref(foreign_updates),
            Operator::map(),
            respond_all,
        );
    }

    fn store(&self, primary: Arc<dyn keys::KeyCodec>) -> StoreBuilder {
        let (prefix, rest) = (Arc::new(self.foreign_key.clone()), primary);
        let keys = Arc::new(PrefixedKeys { prefix, rest });
        let has_partitioner = self.joined.partitioner.is_some() || self.joined.other_partitioner.is_some();
        let mut store = subscription_store(&self.names.store, keys.clone());
        store.mover = Some(super::moves::mover(keys, self.names.subscribe.clone(), has_partitioner));
        store
    }

    fn write_response(&self, writer: &mut TopologyWriter, is_observed: bool) {
        let names = &self.names;
        let sink = sink_factory(SinkOptions {
            key: shared(PrimaryKeySerde(self.key.clone())),
            value: shared(SubscriptionResponseSerde),
            reuse_key_bytes: true,
            topic: names.response_topic.clone(),
            topic_fn: None,
            partitioner: Some(self.response_partitioner()),
        });
        let topic = InternalTopic::repartition(&names.response_topic, None);
        let target = SinkTarget::Internal(topic.clone());
        let parents = [names.respond_now.clone(), names.respond_all.clone()];
        writer.add_sink(&names.response_sink, target, &parents, Operator::map(), sink);
        let source = source_factory(
            self.key.clone(),
            shared(SubscriptionResponseSerde),
            TimestampExtractor::Record,
        );
        writer.add_reader(
            &names.response_source,
            topic,
            TopicKind::Responses { is_observed },
            source,
        );
    }

    /// Returns the partitioner that sends a response to the task of its primary row. It uses the user's partitioner if
    /// there is one, otherwise the response's `key_hash`, and otherwise the partition from the subscription.
    fn response_partitioner(&self) -> Arc<dyn Partitioner<Vec<u8>, SubscriptionResponse>> {
        let Some(user_partitioner) = self.joined.partitioner.clone() else {
            // Earlier versions wrote partition -1 if no input record was being processed. Partition those by key.
            return Arc::new(|_: &str, _: &Vec<u8>, response: &SubscriptionResponse, count: i32| {
                let hashed = response.key_hash.map(|hash| partition_of_hash(hash, count));
                hashed.or(response.partition.filter(|p| *p >= 0)).map(|p| vec![p])
            });
        };
        let serde = self.key.clone();
        Arc::new(
            move |topic: &str, key: &Vec<u8>, _: &SubscriptionResponse, count: i32| {
                // If the key cannot be deserialized, use the default partitioner. The task that reads the response then
                // calls the deserialization exception handler.
                let key = read(&*serde, Some(key)).ok()?;
                user_partitioner(topic, &key, count).map(|p| vec![p])
            },
        )
    }

    fn write_resolve(self: &Arc<Self>, writer: &mut TopologyWriter, delay: Delay<K, V>) {
        let (names, parts, plan) = (&self.names, self.clone(), delay.clone());
        let resolve = factory(move |scope| {
            let delayed = plan.as_ref().map(|plan| plan.open(scope)).transpose()?;
            let primary: Rc<dyn ValueGetter<K, V>> = match &delayed {
                Some(delayed) => delayed.clone(),
                None => (parts.primary.factory)(scope)?,
            };
            let resolve = Resolve {
                node: scope.name().clone(),
                is_left_join: parts.is_left_join,
                primary,
                value: parts.value.clone(),
                foreign: parts.foreign_value.clone(),
                key: parts.key.clone(),
                latest: scope.context().shared(&parts.names.subscribe),
                extractor: parts.extractor.clone(),
                foreign_key: parts.foreign_key.clone(),
                joiner: parts.joiner.clone(),
                children: scope.children::<K, Option<VR>>()?,
                sink: scope.context().shared(&parts.names.subscribe),
                buffer: RefCell::default(),
            };
            Ok(match delayed {
                None => port(resolve),
                Some(primary) => port(InOrder {
                    node: scope.name().clone(),
                    primary,
                    resolve: Rc::new(resolve),
                }),
            })
        });
        writer.add_processor(
            &names.resolve,
            from_ref(&names.response_source),
            reader(&delay),
            resolve,
        );
        for store in self
            .primary
            .stores
            .iter()
            .chain(delay.as_ref().map(|delay| &delay.store))
        {
            writer.connect(&names.resolve, store);
        }
    }
}

fn reader<K, V>(delay: &Delay<K, V>) -> Operator {
    delay.as_ref().map_or_else(Operator::map, |_| Operator::read_delayed())
}

fn subscription_store(name: &Arc<str>, keys: Arc<PrefixedKeys>) -> StoreBuilder {
    let kind = StoreKind::KeyValue { timestamped: true };
    // Never cached: a foreign row update must see every subscription, and no operator consumes the store's updates.
    let mut store = StoreBuilder::persistent(name.clone(), kind, Settings::of(manifest::Kind::Subscriptions));
    store.spec.logged_headers = LoggedHeaders::Always;
    store.default_backend = true;
    store.with_keys(KeyFormat {
        codec: keys,
        content: Content::Table,
        value: None,
    })
}

impl<K: 'static, V: 'static> KTable<K, V> {
    #[track_caller]
    pub(super) fn add_join_on<KO: 'static, VO: 'static, VR: 'static>(
        &self,
        other: &KTable<KO, VO>,
        extractor: Extractor<K, V, KO>,
        joiner: Joiner<V, VO, VR>,
        joined: impl Into<TableJoined<K, KO>>,
        materialized: impl Into<Materialized<K, VR>>,
        is_left_join: bool,
    ) -> KTable<K, VR> {
        let (joined, materialized) = (joined.into(), materialized.into());
        // Old values identify the subscription to cancel, and both tables must be materialized for lookups.
        other.view.enable_old_values(true);
        self.view.enable_old_values(true);
        let mut builder = self.builder.borrow_mut();
        let names = Names::new(&mut builder, joined.name.name());
        let result = names.result.clone();
        let store = materialized.store_name(&mut builder, "KTABLE-FK-JOIN-OUTPUT-");
        let sources: BTreeSet<_> = self.sources.iter().chain([&names.response_source]).cloned().into_set();
        // The result needs a serde only if it is materialized.
        let has_format =
            materialized.name.is_some() || materialized.value.is_some() || builder.default_serde::<VR>().is_some();
        let planned = if has_format || materialized.ttl.is_some() || builder.has_serde::<VR>() {
            Some(materialized.plan(&mut builder, &store, self.key_serde.as_ref(), None))
        } else {
            None
        };
        let serdes = planned.as_ref().map(|p| (p.plan.key.clone(), p.plan.value.clone()));
        let view = materialized.source_view(store, planned.as_ref().map(|p| &p.plan));
        let parts = self.parts(&mut builder, other, (names, extractor, joiner, joined, is_left_join));
        let (primary_sources, foreign_sources) = (self.sources.clone(), other.sources.clone());
        let (parts, state) = (parts.map(Arc::new), view.clone());
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some(parts) = &parts else { return };
            parts.write(writer, &primary_sources, &foreign_sources);
            let stored = state.materialized.get();
            if stored && planned.is_none() {
                writer.violation(name, crate::topology::no_serde(std::any::type_name::<VR>()));
            }
            let planned = planned.as_ref().filter(|_| stored);
            let rows = result_rows(planned.map(|p| p.plan.clone()), state.send_old.get());
            writer.add_processor(name, from_ref(&parts.names.resolve), Operator::map(), rows);
            if let Some(planned) = planned {
                writer.add_store(planned.store.clone(), from_ref(name));
            }
        };
        let node = builder.add(&[self.node, other.node], result.clone(), Step::Other, write);
        let (key_serde, value_serde) = serdes.filter(|_| has_format).unzip();
        KTable {
            builder: self.builder.clone(),
            node,
            name: result,
            key_serde: key_serde.or_else(|| self.key_serde.clone()),
            value_serde: value_serde.or(materialized.value),
            sources: Arc::new(sources),
            queryable: materialized.name,
            view,
        }
    }

    /// Returns `None` if one of the tables cannot be looked up by key. The node of that table reports the build error.
    #[expect(clippy::type_complexity, reason = "what the caller has, unnamed")]
    #[track_caller]
    fn parts<KO: 'static, VO: 'static, VR: 'static>(
        &self,
        builder: &mut Builder,
        other: &KTable<KO, VO>,
        (names, extractor, joiner, joined, is_left_join): (
            Names,
            Extractor<K, V, KO>,
            Joiner<V, VO, VR>,
            TableJoined<K, KO>,
            bool,
        ),
    ) -> Option<JoinParts<K, V, KO, VO, VR>> {
        let node = names.result.clone();
        let foreign_key = builder.resolve_serde(&node, None, other.key_serde.as_ref());
        let extractor = match builder.event_time.exact {
            true => normalizing(extractor, foreign_key.clone()),
            false => extractor,
        };
        Some(JoinParts {
            names,
            is_left_join,
            key: builder.resolve_serde(&node, None, self.key_serde.as_ref()),
            reuse_key_bytes: self.key_serde.is_some(),
            // A join that is not observed only hashes these values.
            value: builder.resolve_serde_checked_if(false, &node, self.value_serde.as_ref()),
            foreign_key,
            foreign_value: builder.resolve_serde(&node, None, other.value_serde.as_ref()),
            primary: self.view.view()?,
            foreign: other.view.view()?,
            extractor,
            joiner,
            joined,
            primary_name: self.name.clone(),
            foreign_name: other.name.clone(),
            versioned: self.view.is_versioned(),
            foreign_versioned: other.view.is_versioned(),
            emitted: EmittedPlan::of(self, builder, &self.view.lineage()),
            has_windows: self.view.lineage().windows.is_some(),
            is_computed: builder.event_time.exact && self.view.lineage().is_computed,
            is_foreign_computed: builder.event_time.exact && other.view.lineage().is_computed,
        })
    }
}
