//! Record streams and topology builders. A stream is a cheap handle to a node of the logical graph.
mod builder;
mod correction;
mod extractor_panics;
mod history;
mod low_level;
mod max_ahead;
mod on_error;
mod options;
mod output;
mod relay;
mod repartition;
mod sink;
mod sorting;
mod source;
mod timestamps;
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
pub use options::{Consumed, Named, Produced, Repartitioned};
pub(crate) use relay::Relay;
pub use sink::{Outgoing, Partitioner};
pub(crate) use sink::{SinkOptions, TopicFn, sink_factory, topic_of_pair};
pub(crate) use source::{source_factory, source_factory_without_key_bytes};
pub use timestamps::{ExtractInput, TimestampExtractor};

/// A stream of records. Kafka Streams: `KStream`. Cheap to clone, and does not borrow the builder.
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
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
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
