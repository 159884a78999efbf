//! `repartition`: routes records through a topic, so that equal keys reach the same task.
use std::{rc::Rc, slice::from_ref, sync::Arc};

use super::carried::{Carrier, RecordSerdes, SendBranch};
use crate::{
    engine::{Children, DropReason, NodeFactory, ProcessResult, Receiver, Record, SourceFactory, TaskContext, port},
    ordered::IntoOrdered,
    serde::{BytesSerde, CheckedSerde, OptionSerde, SharedSerde},
    stream::{
        KStream, Partitioner, Relay, Repartitioned, SinkOptions, TimestampExtractor, factory, maybe_omitted,
        needing_values, rejects_placeholder, sink_factory, source_factory, source_factory_without_key_bytes,
    },
    topology::{
        Builder, GraphId, GraphNode, InternalTopic, MergeRepartition, Operator, RepartitionRole, SinkTarget, Step,
        TopicKind, TopologyWriter,
        direct_branches::{Branch, WriteTopic},
        is_always_null,
    },
};

/// Drops records with a null key, which have no partition. Only an exact topology counts them; Kafka Streams does not.
struct KeyFilter<K, V> {
    name: Arc<str>,
    key: SharedSerde<K>,
    drop_null_keys: bool,
    children: Children<K, V>,
}
impl<K, V> Receiver<K, V> for KeyFilter<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if self.drop_null_keys && self.key.is_null(record.key) {
            if cx.exact_rules.is_exact {
                cx.drop_record(&self.name, DropReason::Null);
            }
            return Ok(());
        }
        self.children.forward(cx, record)
    }
}

/// Names of the nodes around a repartition topic.
struct Names {
    topic: Arc<str>,
    sink: Arc<str>,
    filter: Arc<str>,
    source: Arc<str>,
}
impl Names {
    /// Advances the counter for generated names by three, as Kafka Streams does: for the sink, filter and source.
    fn new(builder: &mut Builder, name: &str) -> Self {
        let topic = repartition_topic(name);
        let mut node_name = |prefix: &str, suffix: &str| -> Arc<str> {
            let generated = builder.new_processor_name(prefix);
            match is_generated(name) {
                true => generated,
                false => format!("{topic}-{suffix}").into(),
            }
        };
        Self {
            sink: node_name("KSTREAM-SINK-", "sink"),
            filter: node_name("KSTREAM-FILTER-", "filter"),
            source: node_name("KSTREAM-SOURCE-", "source"),
            topic,
        }
    }
}

/// Appends `-repartition` to `name`, unless it already has that suffix.
pub(crate) fn repartition_topic(name: &str) -> Arc<str> {
    if name.ends_with("-repartition") {
        name.into()
    } else {
        format!("{name}-repartition").into()
    }
}

/// Advances the name counter as if a repartition topic were created, and returns the name that its source would have.
/// Used when an existing topic is shared instead.
#[track_caller]
pub(crate) fn skip_repartition_names(builder: &mut Builder, name: &str) -> Arc<str> {
    Names::new(builder, name).source
}

/// A repartition topic that can be merged with others.
struct MergeableTopic<K, V> {
    topic: Arc<str>,
    shareable: bool,
    /// The serdes that were set explicitly or inherited from the stream.
    key: Option<SharedSerde<K>>,
    value: Option<SharedSerde<V>>,
}
impl<K: 'static, V: 'static> MergeRepartition for MergeableTopic<K, V> {
    fn can_be_merged(&self) -> bool {
        self.shareable
    }
    fn merged(&self, all: &[RepartitionRole], has_computed_keys: bool, builder: &mut Builder) -> Option<GraphNode> {
        let (mut key, mut value, mut same_keys) = (None, None, true);
        for other in all {
            let other: &dyn std::any::Any = &**other;
            let other = other.downcast_ref::<Self>()?;
            same_keys &= match (&self.key, &other.key) {
                (Some(a), Some(b)) => Arc::ptr_eq(a, b),
                (None, None) => true,
                _ => false,
            };
            key = key.or_else(|| other.key.clone());
            value = value.or_else(|| other.value.clone());
        }
        let names = Names::new(builder, &self.topic);
        let key = builder.resolve_serde(&names.source, key.as_ref(), None);
        let value = builder.resolve_serde(&names.source, value.as_ref(), None);
        let topic = InternalTopic::repartition(&names.topic, None);
        let source = names.source.clone();
        let plan = Plan {
            key,
            value,
            reuse_key_bytes: false,
            // Downstream operators may each use a different serde for the same key.
            forwards_key_bytes: same_keys,
            has_computed_keys,
            partitioner: None,
            kind: TopicKind::Repartition,
        };
        let role = Self {
            topic: self.topic.clone(),
            shareable: false,
            key: None,
            value: None,
        };
        let step = Step::Repartition(Rc::new(role));
        Some(GraphNode::new(source, step, write_topic(names, topic, plan)))
    }
}

struct Plan<K, V> {
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    reuse_key_bytes: bool,
    forwards_key_bytes: bool,
    /// Whether a function has returned the keys. Those of a source keep their bytes.
    has_computed_keys: bool,
    partitioner: Option<Arc<dyn Partitioner<K, V>>>,
    kind: TopicKind,
}

/// Returns a function that adds the filter, the sink and the source of a repartition topic.
fn write_topic<K: 'static, V: 'static>(
    names: Names,
    topic: InternalTopic,
    plan: Plan<K, V>,
) -> impl Fn(&Arc<str>, &[Arc<str>], &mut TopologyWriter) + 'static {
    move |source, parents, writer| {
        let key = plan.key.clone();
        let drop_null_keys = !writer.kept_null_keys.contains(source);
        let filter = factory(move |scope| {
            Ok(port(KeyFilter::<K, V> {
                name: scope.name().clone(),
                key: key.clone(),
                drop_null_keys,
                children: scope.children()?,
            }))
        });
        writer.add_processor(&names.filter, parents, Operator::map(), filter);
        let sink = sink_factory(SinkOptions {
            key: match plan.has_computed_keys && writer.event_time.exact {
                true => CheckedSerde::for_computed_keys(plan.key.clone()),
                false => plan.key.clone(),
            },
            value: plan.value.clone(),
            reuse_key_bytes: plan.reuse_key_bytes,
            topic: topic.name.clone(),
            topic_fn: None,
            partitioner: plan.partitioner.clone(),
        });
        let target = SinkTarget::Internal(topic.clone());
        writer.add_sink(&names.sink, target, from_ref(&names.filter), Operator::map(), sink);
        let (key, value) = (plan.key.clone(), plan.value.clone());
        if plan.partitioner.is_none() {
            writer.partitioned_by(source, &key);
        }
        let kind = match plan.partitioner {
            Some(_) => TopicKind::CustomPartitioner,
            None if plan.kind == TopicKind::Repartition && plan.reuse_key_bytes && !key.has_unique_encoding() => {
                TopicKind::KeyPreserving
            }
            None => plan.kind,
        };
        let mut factory = reader(key.clone(), value.clone(), plan.forwards_key_bytes);
        if writer.event_time.exact && rejects_placeholder(&*value) {
            let variant = reader(key, maybe_omitted(value), plan.forwards_key_bytes);
            writer.without_values.sources.insert(source.clone(), variant);
            factory = needing_values(factory);
        }
        writer.add_reader(source, topic.clone(), kind, factory);
    }
}

fn reader<K: 'static, V: 'static>(
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    forwards_key_bytes: bool,
) -> Arc<dyn SourceFactory> {
    match forwards_key_bytes {
        true => source_factory(key, value, TimestampExtractor::Record),
        false => source_factory_without_key_bytes(key, value),
    }
}

/// Adds the repartition topic that an operator needs after a key change. The optimizer may merge it with others.
#[track_caller]
pub(crate) fn implicit_repartition<K: 'static, V: 'static>(
    stream: &KStream<K, V>,
    name: &str,
    key: Option<SharedSerde<K>>,
    value: Option<SharedSerde<V>>,
) -> KStream<K, V> {
    let options = Repartitioned {
        key,
        value,
        ..Repartitioned::default()
    };
    repartition(stream, name, options, TopicKind::Repartition, true)
}

/// Adds a sink, a topic and a source downstream of a stream. `name` is the topic's name without the application ID and
/// `-repartition`. If the topic is `shareable`, the optimizer may merge it with others.
#[track_caller]
fn repartition<K: 'static, V: 'static>(
    stream: &KStream<K, V>,
    name: &str,
    options: Repartitioned<K, V>,
    kind: TopicKind,
    shareable: bool,
) -> KStream<K, V> {
    let mut builder = stream.builder.borrow_mut();
    let names = Names::new(&mut builder, name);
    let source = names.source.clone();
    let key = builder.resolve_serde(&source, options.key.as_ref(), stream.key_serde.as_ref());
    let value = builder.resolve_serde(&source, options.value.as_ref(), stream.value_serde.as_ref());
    builder.check_not_always_null(&source, Some(&key));
    let topic = InternalTopic::repartition(&names.topic, options.partitions);
    let role = MergeableTopic {
        topic: names.topic.clone(),
        shareable,
        key: options.key.clone().or_else(|| stream.key_serde.clone()),
        value: options.value.or_else(|| stream.value_serde.clone()),
    };
    let plan = Plan {
        key: key.clone(),
        value: value.clone(),
        reuse_key_bytes: options.key.is_none() && stream.key_serde.is_some(),
        forwards_key_bytes: true,
        has_computed_keys: stream.has_computed_keys,
        partitioner: options.partitioner,
        kind,
    };
    let (step, write) = (Step::Repartition(Rc::new(role)), write_topic(names, topic, plan));
    let node = builder.add(&[stream.node], source.clone(), step, write);
    KStream {
        builder: stream.builder.clone(),
        node,
        name: source.clone(),
        key_serde: Some(key),
        value_serde: Some(value),
        sources: Arc::new([source].into_set()),
        repartition_required: false,
        has_computed_keys: false,
    }
}

/// Returns a function that adds a repartition topic downstream of a node, and returns the name of the topic's source.
/// Records with a null key are kept. Adding the topic changes no generated name and no sub-topology ID.
pub(super) fn added_repartition<K: 'static, V: 'static>(
    builder: &mut Builder,
    name: &str,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    has_computed_keys: bool,
) -> impl Fn(Arc<str>, &mut TopologyWriter) -> Arc<str> + use<K, V> {
    let counter = builder.counter;
    let names = Names::new(builder, name);
    builder.counter = counter;
    let (source, topic) = (names.source.clone(), InternalTopic::repartition(&names.topic, None));
    let plan = Plan {
        key,
        value,
        reuse_key_bytes: false,
        forwards_key_bytes: true,
        has_computed_keys,
        partitioner: None,
        kind: TopicKind::Repartition,
    };
    let write = write_topic(names, topic, plan);
    move |parent, writer| {
        writer.kept_null_keys.insert(source.clone());
        writer.added_sources.push(source.clone());
        write(&source, &[parent], writer);
        source.clone()
    }
}

/// Adds the topic of a direct branch after `parent`, and returns the node that forwards its records.
fn write_direct_topic<K: 'static, V: 'static>(
    writer: &mut TopologyWriter,
    (name, parent): (&str, &Arc<str>),
    (key, reuse_key_bytes): (&SharedSerde<K>, bool),
    carrier: Arc<Carrier<K, V>>,
) -> Arc<str> {
    let (names, sent) = (Names::new(&mut Builder::default(), name), carrier.clone());
    let topic = InternalTopic::repartition(&names.topic, None);
    let send = factory(move |scope| Ok(port(SendBranch(sent.packer(scope, true), scope.children()?))));
    writer.add_processor(&names.filter, from_ref(parent), Operator::pass(), send);
    let sink = sink_factory(SinkOptions::<K, Vec<u8>> {
        key: key.clone(),
        value: Arc::new(BytesSerde),
        reuse_key_bytes,
        topic: topic.name.clone(),
        topic_fn: None,
        partitioner: None,
    });
    let target = SinkTarget::Internal(topic.clone());
    writer.add_sink(&names.sink, target, from_ref(&names.filter), Operator::pass(), sink);
    writer.partitioned_by(&names.source, key);
    let reader = source_factory_without_key_bytes::<Option<Vec<u8>>, Vec<u8>>(
        Arc::new(OptionSerde::new(BytesSerde)),
        Arc::new(BytesSerde),
    );
    writer.add_reader(&names.source, topic, TopicKind::DirectBranch, reader);
    let (resume, name) = (factory(move |scope| Ok(port(carrier.unpacker(scope)?))), name.into());
    writer.add_processor(&name, from_ref(&names.source), Operator::resume_branch(), resume);
    name
}

/// Adds the repartition topic before the sink `name` of an exact topology, and returns the node of its source. It has the
/// names of an [`added_repartition`], whose `filter` passes every record.
#[track_caller]
pub(super) fn output_repartition(
    builder: &mut Builder,
    (name, parent): (&str, GraphId),
    filter: Arc<dyn NodeFactory>,
    relay: Relay,
) -> GraphId {
    let counter = builder.counter;
    let names = Names::new(builder, &format!("{name}-by-key"));
    builder.counter = counter;
    let (source, topic) = (names.source.clone(), InternalTopic::repartition(&names.topic, None));
    let write = move |_: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
        writer.added_sources.push(names.source.clone());
        writer.add_processor(&names.filter, parents, Operator::map(), filter.clone());
        let (target, filter) = (SinkTarget::Internal(topic.clone()), from_ref(&names.filter));
        writer.add_sink(&names.sink, target, filter, Operator::map(), relay.first_sink.clone());
        writer.add_reader(
            &names.source,
            topic.clone(),
            TopicKind::Repartition,
            relay.source.clone(),
        );
    };
    builder.add(&[parent], source, Step::ChangesValues, write)
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Whether records with equal keys can be in different tasks. `repartition_required` stays set after an
    /// [`added_repartition`], so that later operators keep their topics and generated names. The key serde tells the two
    /// cases apart, because every key change removes it.
    pub(super) fn is_scattered(&self) -> bool {
        self.repartition_required && self.key_serde.is_none()
    }

    /// Lets an exact topology add a repartition topic between the stream and `child`, in case the stream meets records
    /// derived from itself. `key` and `value` are the serdes that the user has given for that operator.
    pub(crate) fn allow_repartition(
        &self,
        builder: &mut Builder,
        child: GraphId,
        key: Option<&SharedSerde<K>>,
        value: Option<&SharedSerde<V>>,
    ) {
        if !builder.event_time.exact || self.is_scattered() {
            return;
        }
        // The stream's own key serde keeps each record in its partition.
        let (key, reuse_key_bytes) = (self.key_serde.as_ref().or(key).cloned(), self.key_serde.is_some());
        let value = value.or(self.value_serde.as_ref()).cloned();
        let topic = Box::new(move |builder: &Builder, name: &str| -> Option<WriteTopic> {
            let (key, name) = (builder.serde_at_build(key.as_ref())?, name.to_owned());
            let serdes = builder.serde_at_build(value.as_ref()).map(|value| RecordSerdes {
                key: key.clone(),
                value,
            });
            let serdes = serdes.map(Arc::new);
            Some(Rc::new(move |parent, writer| {
                let carrier = Carrier::new(writer, from_ref(parent), serdes.clone());
                match carrier.is_lossless() || (carrier.has_serdes() && writer.may_add_lossy_topics()) {
                    true => write_direct_topic(writer, (&name, parent), (&key, reuse_key_bytes), carrier),
                    false => parent.clone(),
                }
            }))
        });
        builder.branches.push(Branch {
            parent: self.node,
            child,
            sources: self.sources.clone(),
            topic,
        });
    }

    /// Returns the input of the operator `name`, which only an exact topology repartitions after a key change.
    #[track_caller]
    pub(super) fn exact_input(&self, name: &Arc<str>) -> Self {
        let mut builder = self.builder.borrow_mut();
        if !builder.event_time.exact || !self.is_scattered() {
            return self.clone();
        }
        let key = builder.resolve_serde(name, None, None);
        if is_always_null(&key) {
            return self.clone();
        }
        let value = builder.resolve_serde(name, None, self.value_serde.as_ref());
        let topic = format!("{name}-by-key");
        let add_topic = added_repartition(&mut builder, &topic, key.clone(), value, self.has_computed_keys);
        let write = move |_: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            if let Some(parent) = parents.first() {
                add_topic(parent.clone(), writer);
            }
        };
        let source: Arc<str> = format!("{}-source", repartition_topic(&topic)).into();
        Self {
            node: builder.add(&[self.node], source.clone(), Step::ChangesValues, write),
            name: source,
            key_serde: Some(key),
            has_computed_keys: false,
            ..self.clone()
        }
    }
}

/// Returns the input of the keyed operator `name`: repartitioned if its key may have changed, and otherwise checked for
/// co-partitioning at start-up.
#[track_caller]
pub(crate) fn keyed_input<K: 'static, V: 'static>(
    stream: &KStream<K, V>,
    name: &Arc<str>,
    (key, value): (Option<SharedSerde<K>>, Option<SharedSerde<V>>),
    kind: TopicKind,
) -> KStream<K, V> {
    if !stream.repartition_required {
        return stream.clone();
    }
    let options = Repartitioned {
        key,
        value,
        ..Repartitioned::default()
    };
    // The nodes are named after the operator, so later generated names need not change.
    let counter = stream.builder.borrow().counter;
    let input = repartition(stream, name, options, kind, false);
    stream.builder.borrow_mut().counter = counter;
    input
}

/// Returns whether `name` matches `KSTREAM.*-[0-9]{10}`. The sink, filter and source of such a topic get generated
/// names, instead of names derived from the topic.
fn is_generated(name: &str) -> bool {
    let Some((head, digits)) = name.rsplit_once('-') else {
        return false;
    };
    head.starts_with("KSTREAM") && digits.len() == 10 && digits.bytes().all(|b| b.is_ascii_digit())
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Partitions the stream by key through an internal topic. Records with a null key are dropped, except in an exact topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").repartition().to("out");
    /// assert_eq!(builder.build()?.subtopologies().len(), 2);
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn repartition(&self) -> Self {
        self.repartition_with(Repartitioned::default())
    }
    /// Like [`repartition`](Self::repartition), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// stream.repartition_with(Repartitioned::named("by-key").partitions(8)).to("out");
    /// let topology = builder.build()?;
    /// assert_eq!(topology.subtopologies()[1].sources[0].full_name("app"), "app-ordered-by-key-repartition");
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn repartition_with(&self, repartitioned: Repartitioned<K, V>) -> Self {
        let name = self
            .builder
            .borrow_mut()
            .name_or(repartitioned.name.as_ref(), "KSTREAM-REPARTITION-");
        if repartitioned.partitions.is_some_and(|p| p < 1) {
            self.builder
                .borrow_mut()
                .invalid_argument(&name, "a topic must have at least one partition");
        }
        let stream = repartition(self, &name, repartitioned, TopicKind::Repartition, false);
        let mut builder = self.builder.borrow_mut();
        // Several rejections advise this call, so it must not lose records.
        if builder.event_time.exact {
            builder.kept_null_keys.push(stream.name.clone());
        }
        stream
    }
}
