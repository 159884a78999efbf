//! Record streams and topology builders. A stream is a cheap handle to a node of the logical graph.
mod builder;
mod correction;
mod extractor_panics;
mod history;
mod low_level;
pub(crate) mod max_ahead;
mod omitted_values;
mod on_error;
mod options;
mod output;
mod relay;
mod repartition;
mod sink;
mod sorting;
mod source;
mod timestamps;
mod timing;
mod tombstones;

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    engine::{Children, NodeScope, Receiver, port},
    serde::SharedSerde,
    topology::{BuilderRef, GraphId, Operator, Step, TopologyWriter},
};

pub(crate) use crate::engine::factory::factory;
#[doc(inline)]
pub use crate::engine::following::Correction;
pub use builder::StreamsBuilder;
pub use low_level::TopologyBuilder;
pub(crate) use omitted_values::{has_no_null, maybe_omitted, needing_values, rejects_placeholder};
pub use options::{Consumed, Named, Produced, Repartitioned};
pub(crate) use relay::Relay;
pub use sink::{Outgoing, Partitioner};
pub(crate) use sink::{SinkOptions, TopicFn, sink_factory, topic_of_pair};
pub(crate) use source::{source_factory, source_factory_without_key_bytes};
pub use timestamps::{ExtractInput, TimestampExtractor};

/// A stream of records with keys of type `K` and values of type `V`. Kafka Streams: `KStream`.
///
/// [`StreamsBuilder::stream`] reads one from a topic. Each method adds an operator to the topology, and most return the
/// stream of its results. A stream is cheap to clone, does not borrow the builder, and can feed several operators.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let large = builder.stream::<String, i64>("payments").filter(|_card, cents| *cents >= 10_000);
/// large.group_by_key().count().updates().to("large-payments-per-card");
///
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// for cents in [25_000_i64, 300] {
///     driver.pipe("payments", "ann".to_owned(), cents)?;
/// }
/// assert_eq!(driver.read::<String, i64>("large-payments-per-card")?, [("ann".to_owned(), 1)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Operators by task
///
/// | To | Use |
/// |---|---|
/// | Drop records | [`filter`](Self::filter), [`filter_not`](Self::filter_not), [`deduplicate`](Self::deduplicate) |
/// | Change values | [`map_values`](Self::map_values), [`filter_map_values`](Self::filter_map_values), [`flat_map_values`](Self::flat_map_values) |
/// | Change keys | [`select_key`](Self::select_key), [`map`](Self::map), [`flat_map`](Self::flat_map) |
/// | Count or aggregate, also in windows | [`group_by_key`](Self::group_by_key), [`group_by`](Self::group_by) |
/// | Look up a table | [`join`](Self::join), [`left_join`](Self::left_join), [`join_many`](Self::join_many), [`join_global`](Self::join_global) |
/// | Join another stream | [`join_stream`](Self::join_stream), [`left_join_stream`](Self::left_join_stream), [`outer_join_stream`](Self::outer_join_stream) |
/// | Split or combine streams | [`split`](Self::split), [`merge`](Self::merge) |
/// | Keep state and timers for each key | [`process_keyed`](Self::process_keyed), [`process`](Self::process) |
/// | Call another service | [`map_values_async`](Self::map_values_async), [`for_each_async`](Self::for_each_async) |
/// | Keep the latest value of each key | [`to_table`](Self::to_table) |
/// | Write to a topic | [`to`](Self::to), [`to_dynamic`](Self::to_dynamic), [`reply`](Self::reply) |
/// | Inspect records | [`peek`](Self::peek), [`print`](Self::print) |
///
/// # Variants of an operator
///
/// | In the name | Meaning |
/// |---|---|
/// | `try_` | The function returns a `Result`. An error goes to the processing handler. |
/// | `_with`, `_named` | The last argument is a name or options. |
/// | `_with_key` | The function also gets the key. |
/// | `_opt` | A value of `None` is a tombstone. |
pub struct KStream<K, V> {
    /// The logical graph, shared with the builder.
    pub(crate) builder: BuilderRef,
    /// The node whose output this is.
    pub(crate) node: GraphId,
    pub(crate) name: Arc<str>,
    /// The key serde inherited from upstream, which produced `Record::key_bytes`. `None` if the key may have changed.
    pub(crate) key_serde: Option<SharedSerde<K>>,
    /// The value serde inherited from upstream. `None` if the value type may have changed.
    pub(crate) value_serde: Option<SharedSerde<V>>,
    /// The names of the source nodes that feed this stream in its sub-topology. A join must co-partition their topics.
    pub(crate) sources: Arc<BTreeSet<Arc<str>>>,
    /// Whether the key may have changed since the stream was last partitioned.
    pub(crate) repartition_required: bool,
    /// Whether a function has returned the keys, and they are not normalized yet. The next topic then does that.
    pub(crate) has_computed_keys: bool,
}

impl<K, V> Clone for KStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            builder: self.builder.clone(),
            node: self.node,
            name: self.name.clone(),
            key_serde: self.key_serde.clone(),
            value_serde: self.value_serde.clone(),
            sources: self.sources.clone(),
            repartition_required: self.repartition_required,
            has_computed_keys: self.has_computed_keys,
        }
    }
}

impl<K, V> std::fmt::Debug for KStream<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KStream")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The effect of an operator on the stream's serdes and partitioning.
pub(crate) struct Derived<K, V> {
    pub(crate) key_serde: Option<SharedSerde<K>>,
    pub(crate) value_serde: Option<SharedSerde<V>>,
    pub(crate) step: Step,
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Returns the name of the operator whose output this is.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// assert_eq!(builder.stream::<String, i64>("in").filter_with(|_, _| true, "all").name(), "all");
    /// ```
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the given name or generates one with `prefix`. As in Kafka Streams, the name counter advances anyway.
    #[track_caller]
    pub(crate) fn next_name(&self, named: &Named, prefix: &str) -> Arc<str> {
        self.builder.borrow_mut().name_consuming_index(named.name(), prefix)
    }

    /// Adds the operator that `make` creates downstream of this stream.
    #[track_caller]
    pub(crate) fn chain<K2: 'static, V2: 'static, N: Receiver<K, V> + 'static>(
        &self,
        operator: Operator,
        name: Arc<str>,
        derived: Derived<K2, V2>,
        make: impl Fn(&mut NodeScope<'_>, Children<K2, V2>) -> N + Send + Sync + 'static,
    ) -> KStream<K2, V2> {
        let factory = factory(move |scope| {
            let children = scope.children()?;
            Ok(port(make(scope, children)))
        });
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, operator.clone(), factory.clone());
        };
        let id = self
            .builder
            .borrow_mut()
            .add(&[self.node], name.clone(), derived.step.clone(), write);
        self.derived(id, name, derived)
    }

    /// Returns the stream of a child node that has the same sources.
    pub(crate) fn derived<K2, V2>(&self, node: GraphId, name: Arc<str>, derived: Derived<K2, V2>) -> KStream<K2, V2> {
        KStream {
            builder: self.builder.clone(),
            node,
            name,
            key_serde: derived.key_serde,
            value_serde: derived.value_serde,
            sources: self.sources.clone(),
            repartition_required: self.repartition_required || matches!(derived.step, Step::ChangesKeys),
            has_computed_keys: self.has_computed_keys || matches!(derived.step, Step::ChangesKeys),
        }
    }
    pub(crate) fn same(&self) -> Derived<K, V> {
        Derived {
            key_serde: self.key_serde.clone(),
            value_serde: self.value_serde.clone(),
            step: Step::Other,
        }
    }
    pub(crate) fn new_value<V2>(&self) -> Derived<K, V2> {
        Derived {
            key_serde: self.key_serde.clone(),
            value_serde: None,
            step: Step::ChangesValues,
        }
    }
    pub(crate) fn new_key<K2>(&self) -> Derived<K2, V> {
        Derived {
            key_serde: None,
            value_serde: self.value_serde.clone(),
            step: Step::ChangesKeys,
        }
    }
    pub(crate) fn new_both<K2, V2>() -> Derived<K2, V2> {
        Derived {
            key_serde: None,
            value_serde: None,
            step: Step::ChangesKeys,
        }
    }
}
