//! The immutable topology: nodes, stores, sub-topologies, internal topics, co-partition groups.
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod analysis;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod assemble;
mod attempt;
mod build;
mod call_site;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod changes;
mod config;
mod counted_topics;
pub(crate) mod derivation;
mod describe;
pub(crate) mod direct_branches;
mod draw;
pub(crate) mod emitted;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod endpoints;
mod error;
mod event_time;
mod fingerprint;
mod graph_node;
mod group;
mod hazard;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod history;
mod holding;
mod instantiate;
mod internal;
pub(crate) mod java_hash;
mod java_tree;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod journal;
pub(crate) mod kept_names;
pub(crate) mod keys;
mod naming;
pub(crate) mod node;
mod nodes;
pub(crate) mod operator;
mod optimize;
mod origin;
pub(crate) mod paths;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod placement;
pub(crate) mod plan;
pub(crate) mod requests;
mod risk;
mod rules;
mod search;
mod serdes;
pub(crate) mod shared_outputs;
mod source_errors;
mod source_table;
mod store;
mod writer;

use std::{collections::HashMap, sync::Arc};

use crate::engine::ProcessorWrapper;

pub use crate::engine::{InternalTopic, OffsetReset, TopicRef};
pub use crate::stream::TopologyBuilder;
pub use analysis::own_updates::OwnUpdates;
pub(crate) use analysis::own_updates::TableRead;
pub(crate) use analysis::timings::{SourceTiming, Timings, longest_delay};
pub(crate) use analysis::{
    changelog_order::ChangelogOrder,
    keyed_inputs::KeyedInputs,
    ordering::{Lane, OrderPlan},
    routes::KeyRoute,
    time_dependence::InterleavingPlan,
};
pub(crate) use analysis::{deadlines::Ttl, routes::Route};
pub(crate) use assemble::{Assemble, AssembleError};
pub(crate) use call_site::CallSite;
pub(crate) use changes::{manifest, moves};
pub use config::{Optimizations, StoreFormat, TopologyConfig, UpgradeFrom};
pub use error::{BuildError, Violation, ViolationKind};
pub use event_time::EventTime;
pub(crate) use graph_node::{GraphId, GraphNode, MergeRepartition, RepartitionRole, Step};
pub(crate) use hazard::{Hazard, is_always_null};
pub(crate) use history::HistoryPlan;
pub(crate) use internal::{Builder, BuilderRef, ExtractorId, JoinTopic, StreamSource};
pub(crate) use journal::JournalSources;
pub(crate) use naming::name_problem;
pub use node::{SinkTarget, SourceTopics};
pub(crate) use operator::{Declared, Operator, TopicKind};
pub use origin::StoreOrigin;
pub(crate) use plan::TopologyPlan;
pub use risk::Risk;
pub(crate) use serdes::no_serde;
pub(crate) use source_table::StoreSource;
pub use store::StoreDefinition;
pub(crate) use store::{StoreBuilder, persistent_spec};
pub(crate) use writer::TopologyWriter;

use analysis::{Analysis, deadlines, time_flow};
use node::Node;
use nodes::Nodes;

/// The argument of `Consumed::sort_within`, by topic.
pub(crate) type SortBounds = std::collections::BTreeMap<Arc<str>, std::time::Duration>;

/// One connected part of the topology; one task per partition.
#[derive(Debug)]
pub struct Subtopology {
    /// The ID, numbered as in Kafka Streams.
    pub id: u32,
    /// Source topics in sorted order; repartition topics are `<application>-<name>-repartition`, see `TopicRef::full_name`.
    pub sources: Vec<TopicRef>,
    /// Where to start without a committed offset, one per source; `None`: the application's default (earliest).
    pub resets: Vec<Option<OffsetReset>>,
    /// The topics that it writes to, excluding those chosen per record.
    pub sinks: Vec<TopicRef>,
    /// Stores of its tasks, in opening order, with the changelog of each (`None`: logging off, or the source topic
    /// serves as changelog).
    pub stores: Vec<StoreDefinition>,
    /// Groups of indices into `sources` that must have equal partition counts.
    pub copartition_groups: Vec<Vec<usize>>,
    /// The groups that also need equal keys in equal partitions. Those of topics that address a task do not.
    #[doc(hidden)]
    pub joined_groups: Vec<Vec<usize>>,
    pub(crate) nodes: Vec<usize>,
}

pub(crate) struct TopologyData {
    pub(crate) nodes: Nodes,
    pub(crate) subtopologies: Vec<Subtopology>,
    /// Group id and nodes of each global table.
    pub(crate) globals: Vec<(u32, Vec<usize>)>,
    /// The topics of each co-partitioning requirement, as Kafka Streams would state it.
    pub(crate) java_copartitions: Vec<Vec<TopicRef>>,
    pub(crate) global_stores: Vec<StoreDefinition>,
    pub(crate) stores: Vec<StoreBuilder>,
    pub(crate) global_store_builders: Vec<StoreBuilder>,
    pub(crate) warnings: Vec<String>,
    pub(crate) rekeyed_outputs: std::collections::HashSet<Arc<str>>,
    pub(crate) description: String,
    pub(crate) fingerprint: u64,
    pub(crate) event_time: EventTime,
    /// The call that has added each node, and the one that has created the builder.
    pub(crate) sites: HashMap<Arc<str>, CallSite>,
    pub(crate) names: kept_names::KeptNames,
    pub(crate) analysis: Analysis,
    /// The sources of the repartition topics that feed only counts.
    pub(crate) counted_sources: Vec<usize>,
    pub(crate) history: HistoryPlan,
    /// The nodes that can delay a request or send it to another task, before it reaches `reply`; see `requests.rs`.
    pub(crate) request_plan: Arc<crate::engine::requests::RequestPlan>,
    pub(crate) source_serdes: HashMap<Arc<str>, crate::serde::TopicSerdes>,
    pub(crate) wrapper: Option<Arc<dyn ProcessorWrapper>>,
}

impl TopologyData {
    /// Returns the sub-topology of a node, or `None` for a node of a global store.
    fn subtopology_of(&self, node: usize) -> Option<&Subtopology> {
        self.subtopologies.iter().find(|part| part.nodes.contains(&node))
    }
}

/// The immutable result of `StreamsBuilder::build`: `Send + Sync`, cheap to clone.
#[derive(Clone)]
pub struct Topology {
    pub(crate) inner: Arc<TopologyData>,
    /// The functions given to `merge_equal_keys`, by store.
    merges: Arc<HashMap<Arc<str>, keys::Merge>>,
    /// The repartition topics that are partitioned by the key bytes of the input records.
    by_input_key: Vec<Arc<str>>,
    /// The sub-topologies whose stores hold keys in the encoding of the input.
    input_key_holders: Vec<u32>,
    version: Option<Arc<journal::VersionPlan>>,
}
const _: () = {
    const fn shared<T: Send + Sync>() {}
    shared::<Topology>();
};

impl std::fmt::Debug for Topology {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.inner.description)
    }
}
impl std::fmt::Display for Topology {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.inner.description)
    }
}

impl Topology {
    #[doc(hidden)]
    pub fn plan(&self) -> TopologyPlan<'_> {
        TopologyPlan(self)
    }
    /// Returns the sub-topologies in ID order, excluding global tables. Each has one task per partition.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let words = builder.stream::<String, String>("lines").select_key(|_, word| word.clone());
    /// words.group_by_key().count_with("counts");
    /// let topology = builder.build()?;
    /// let [before, behind] = topology.subtopologies() else { return Err("a repartition topic makes two".into()) };
    /// assert_eq!(before.sinks[0].name(), behind.sources[0].name());
    /// assert_eq!(&*behind.stores[0].spec.name, "counts");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn subtopologies(&self) -> &[Subtopology] {
        &self.inner.subtopologies
    }
    /// Returns the co-partition groups that Kafka Streams would require, for comparison. For cogrouped streams they
    /// contain the topics upstream of repartitioning and may be incomplete. The actual requirements are in
    /// [`Subtopology::copartition_groups`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.stream::<String, i64>("left");
    /// let right = builder.stream::<String, i64>("right");
    /// left.join_stream(&right, |l, r| l + r, JoinWindows::of(seconds(5)).grace(seconds(0)));
    /// let groups = builder.build()?.asked_copartition_groups("app");
    /// let mut names: Vec<&str> = groups[0].iter().map(|topic| &**topic.name()).collect();
    /// names.sort();
    /// assert_eq!(names, ["left", "right"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn asked_copartition_groups(&self, application_id: &str) -> Vec<Vec<TopicRef>> {
        let mut groups = group::java_copartition_groups(&self.inner.java_copartitions, application_id);
        groups.retain(|group| group.len() > 1);
        groups
    }
    /// Returns exactly the text of Java's `Topology.describe()`. Use it to compare with a Java application, or to see
    /// how a change affects topic and store names.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").to("out");
    /// let expected = "\
    /// Topologies:
    ///    Sub-topology: 0
    ///     Source: KSTREAM-SOURCE-0000000000 (topics: [in])
    ///       --> KSTREAM-SINK-0000000001
    ///     Sink: KSTREAM-SINK-0000000001 (topic: out)
    ///       <-- KSTREAM-SOURCE-0000000000
    ///
    /// ";
    /// assert_eq!(builder.build()?.describe(), expected);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn describe(&self) -> String {
        self.inner.description.clone()
    }
    /// Returns the topology as JSON: sub-topologies with their nodes in the order in which they were written, and the
    /// stores. Names of internal topics are without the application ID, as in [`describe`](Self::describe).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").to("out");
    /// assert_eq!(
    ///     builder.build()?.describe_json(),
    ///     concat!(
    ///         r#"{"stores":[],"subtopologies":[{"global":false,"id":0,"nodes":["#,
    ///         r#"{"name":"KSTREAM-SOURCE-0000000000","predecessors":[],"successors":["KSTREAM-SINK-0000000001"],"#,
    ///         r#""topics":["in"],"type":"source"},"#,
    ///         r#"{"name":"KSTREAM-SINK-0000000001","predecessors":["KSTREAM-SOURCE-0000000000"],"successors":[],"#,
    ///         r#""topic":"out","type":"sink"}]}]}"#,
    ///     )
    /// );
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn describe_json(&self) -> String {
        draw::json(&self.inner)
    }
    /// Returns a [Mermaid](https://mermaid.js.org) flowchart of the sub-topologies, operators, topics and stores.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").to("out");
    /// let expected = "\
    /// flowchart TD
    ///   subgraph s0[\"Sub-topology 0\"]
    ///     n0[\"KSTREAM-SOURCE-0000000000\"]
    ///     n1[\"KSTREAM-SINK-0000000001\"]
    ///   end
    ///   t0([\"in\"])
    ///   t1([\"out\"])
    ///   n0 --> n1
    ///   t0 --> n0
    ///   n1 --> t1
    /// ";
    /// assert_eq!(builder.build()?.describe_mermaid(), expected);
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn describe_mermaid(&self) -> String {
        draw::mermaid(&self.inner)
    }
    /// Returns the [description](Self::describe) and the settings of every stateful operator, as JSON.
    ///
    /// Save it for each version: `millstream topology diff` compares two such files as start-up would.
    #[must_use]
    pub fn manifest(&self) -> String {
        let mut manifest = changes::manifest_of(self, "APP");
        manifest.description = Some(self.describe());
        manifest.encode()
    }
    /// Returns the global stores. Every instance restores them from their `source_changelog` topics before it runs.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.global_table_with::<String, i64>("rates", Materialized::named("all-rates"));
    /// let topology = builder.build()?;
    /// let store = &topology.global_stores()[0];
    /// assert_eq!((&*store.spec.name, store.source_changelog.as_deref()), ("all-rates", Some("rates")));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn global_stores(&self) -> &[StoreDefinition] {
        &self.inner.global_stores
    }
    /// Returns all stores: those of the sub-topologies, then the global ones.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.global_table_with::<String, i64>("rates", Materialized::named("all-rates"));
    /// builder.table_with::<String, i64>("prices", "all-prices");
    /// let topology = builder.build()?;
    /// let names: Vec<&str> = topology.all_stores().map(|store| &*store.spec.name).collect();
    /// assert_eq!(names, ["all-prices", "all-rates"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn all_stores(&self) -> impl Iterator<Item = &StoreDefinition> {
        let of_tasks = self.subtopologies().iter().flat_map(|subtopology| &subtopology.stores);
        of_tasks.chain(self.global_stores())
    }
    /// Returns a hash of the structure and names. It is stored with the state to detect a changed topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let fingerprint = |store: &str| {
    ///     let builder = StreamsBuilder::exact();
    ///     builder.table_with::<String, i64>("in", store);
    ///     builder.build().map(|topology| topology.fingerprint())
    /// };
    /// assert_eq!(fingerprint("rows")?, fingerprint("rows")?);
    /// assert_ne!(fingerprint("rows")?, fingerprint("other-rows")?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn fingerprint(&self) -> u64 {
        self.inner.fingerprint
    }
    /// Returns the event-time settings that the topology was built with.
    pub fn event_time(&self) -> EventTime {
        self.inner.event_time
    }
    /// Returns whether any sink chooses its topic per record, so that output topics are not known in advance.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// stream.to("out");
    /// assert!(!builder.build()?.has_dynamic_sinks());
    /// stream.to_dynamic(|key: &String, _: &i64| format!("of-{key}"));
    /// assert!(builder.build()?.has_dynamic_sinks());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn has_dynamic_sinks(&self) -> bool {
        self.inner.nodes.iter().any(Node::is_dynamic_sink)
    }
    /// Returns likely mistakes that do not prevent the topology from running, such as a processor with a store after a key
    /// change. An application logs them when it starts, and the test driver prints them. An
    /// [exact](crate::stream::StreamsBuilder::exact) topology rejects such mistakes instead, and has no warnings.
    pub fn warnings(&self) -> &[String] {
        &self.inner.warnings
    }
}
