//! Collects the nodes, stores and topics of a topology, and validates the rules that span them.
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use millstream_state::{StoreBackend, StoreKind, internal::LoggedHeaders};

use crate::engine::{NodeFactory, OffsetReset, ProcessorWrapper, SourceFactory};

use super::{
    CallSite, InternalTopic, Nodes, Operator, SinkTarget, SourceTopics, StoreBuilder, StoreFormat, StoreSource,
    TopicKind, TopicRef, TopologyConfig, Violation, ViolationKind,
    analysis::Checked,
    attempt::Attempt,
    kept_names::without_numbers,
    naming::name_problem,
    node::{Node, NodeKind, is_internal, owned_stores, topics_read},
};

type Source = Arc<dyn SourceFactory>;

/// `sources` names source nodes that must be co-partitioned. `java_sources` names those that Kafka Streams would check.
#[derive(Clone)]
pub(crate) struct Copartition {
    pub(crate) sources: Vec<Arc<str>>,
    pub(crate) java_sources: Vec<Arc<str>>,
}

/// The substitute for the latest duplicate of each name. The rules then see the graph that the user has meant, and
/// report its other errors.
#[derive(Clone, Default)]
pub(super) struct Duplicates(HashMap<Arc<str>, Arc<str>>);

impl Duplicates {
    fn add(&mut self, name: &Arc<str>, substitute: Arc<str>) -> Arc<str> {
        self.0.insert(name.clone(), substitute.clone());
        substitute
    }

    pub(super) fn resolve(&self, name: &Arc<str>) -> Arc<str> {
        self.0.get(name).unwrap_or(name).clone()
    }

    /// Lets a name stand for its first holder again.
    pub(super) fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }
}

#[derive(Clone, Default)]
pub(crate) struct TopologyWriter {
    pub(crate) nodes: Nodes,
    pub(crate) by_name: HashMap<Arc<str>, usize>,
    pub(crate) stores: Vec<StoreBuilder>,
    pub(super) store_positions: HashMap<Arc<str>, usize>,
    pub(crate) hazards: Vec<super::Hazard>,
    pub(crate) accepted: Vec<super::Risk>,
    pub(crate) global_stores: Vec<StoreBuilder>,
    pub(crate) copartitioned: Vec<Copartition>,
    pub(crate) table_reads: Vec<super::TableRead>,
    pub(crate) requests: Vec<super::requests::RequestSource>,
    pub(crate) request_plan: crate::engine::requests::RequestPlan,
    pub(crate) config: TopologyConfig,
    pub(crate) event_time: super::EventTime,
    pub(crate) history: super::HistoryPlan,
    pub(crate) sort_bounds: super::SortBounds,
    pub(crate) timings: super::Timings,
    pub(crate) violations: Vec<Violation>,
    pub(super) has_rejected_reply: bool,
    pub(super) duplicate_nodes: Duplicates,
    pub(super) duplicate_stores: Duplicates,
    /// Where the user defined the logical node that is being written.
    pub(super) site: Option<CallSite>,
    /// Where the user defined each operator, store and source topic.
    pub(super) sites: HashMap<Arc<str>, CallSite>,
    pub(crate) wrapper: Option<Arc<dyn ProcessorWrapper>>,
    /// Stream-stream joins, by name, whose sides are one stream.
    pub(crate) self_joins: HashSet<Arc<str>>,
    /// Sources of repartition topics that keep records without a key.
    pub(crate) kept_null_keys: HashSet<Arc<str>>,
    /// Sources whose sub-topologies are numbered last, so that existing sub-topologies keep their IDs and local state.
    pub(crate) added_sources: Vec<Arc<str>>,
    /// Like `added_sources`, for sub-topologies that are numbered after those.
    pub(crate) last_sources: Vec<Arc<str>>,
    pub(super) choices: super::search::Choices,
    pub(crate) without_values: super::counted_topics::WithoutValues,
    /// The factory of each source as it was added, before the checks of requests have wrapped it.
    pub(super) declared_sources: HashMap<Arc<str>, Source>,
    /// Maps the source of an internal topic to its `Route`, if equal keys of that topic can have several encodings.
    pub(crate) hashed_sources: HashMap<Arc<str>, Arc<super::Route>>,
    /// The table operators that depend on old values, by name.
    pub(crate) retractions: HashMap<Arc<str>, super::emitted::Retraction>,
    pub(crate) rekeyed_outputs: HashSet<Arc<str>>,
    pub(crate) source_serdes: HashMap<Arc<str>, crate::serde::TopicSerdes>,
    /// The generated names of topics and stores, including stores that were not created.
    pub(crate) generated_names: Vec<Arc<str>>,
    /// Kafka Streams treats some nodes, such as a cogroup, as sources. Maps each such node to its actual source nodes.
    pub(crate) source_aliases: HashMap<Arc<str>, Vec<Arc<str>>>,
    /// Maps the sources of merged repartition topics to the source that replaces them.
    pub(crate) replaced_sources: HashMap<Arc<str>, Arc<str>>,
}

impl TopologyWriter {
    /// Records a violated rule.
    #[track_caller]
    pub(crate) fn violation(&mut self, name: &Arc<str>, message: impl Into<String>) {
        self.record_violation(ViolationKind::Topology, name, message.into());
    }
    /// Records that a name is taken, and returns a substitute.
    #[track_caller]
    fn reject_duplicate(&mut self, name: &Arc<str>, message: impl Into<String>) -> Arc<str> {
        self.violation(name, message);
        format!("{name}.duplicate-{}", self.violations.len()).into()
    }
    /// Records an invalid option value.
    #[track_caller]
    pub(crate) fn invalid_argument(&mut self, name: &Arc<str>, message: impl Into<String>) {
        self.record_violation(ViolationKind::Argument, name, message.into());
    }
    #[track_caller]
    fn record_violation(&mut self, kind: ViolationKind, name: &Arc<str>, message: String) {
        let site = CallSite::caller().or(self.site).or(self.sites.get(name).copied());
        self.violations.push(site.to_violation(kind, name, message));
    }
    #[track_caller]
    fn record_site(&mut self, name: &Arc<str>) {
        self.sites.insert(name.clone(), CallSite::caller().or(self.site));
    }
    /// Returns the stores of tasks, then the global stores.
    pub(super) fn all_stores(&self) -> impl Iterator<Item = &StoreBuilder> {
        self.stores.iter().chain(&self.global_stores)
    }

    /// Whether a node writes the user's records to a topic, and not replies or an internal topic.
    pub(super) fn is_output(&self, node: &Node) -> bool {
        let has_replies = |topic: &TopicRef| {
            self.requests
                .iter()
                .any(|source| source.reply_topics.contains(topic.name()))
        };
        node.is_sink()
            && node
                .sink_topic()
                .is_none_or(|topic| !is_internal(topic) && !has_replies(topic))
    }

    /// Returns the name by which the user knows a node, with its source line if that is known.
    pub(super) fn name_with_location(&self, index: usize) -> String {
        let node = &self.nodes[index];
        let mut names = [&node.name].into_iter().chain(owned_stores(&self.nodes, index));
        let name = names.find(|name| without_numbers(name).is_none()).unwrap_or(&node.name);
        let site = self.sites.get(&node.name).copied().unwrap_or_default();
        site.append_location(name.to_string())
    }
    /// Adds a source of the user's topics.
    #[track_caller]
    pub(crate) fn add_source(
        &mut self,
        name: &Arc<str>,
        topics: SourceTopics,
        reset: Option<OffsetReset>,
        factory: Source,
    ) {
        self.add_source_of_kind(name, (topics, TopicKind::External), reset, factory);
    }
    /// Adds the source of an internal topic.
    pub(crate) fn add_reader(&mut self, name: &Arc<str>, topic: InternalTopic, kind: TopicKind, factory: Source) {
        self.add_source_of_kind(name, (SourceTopics::Internal(topic), kind), None, factory);
    }
    #[track_caller]
    fn add_source_of_kind(
        &mut self,
        name: &Arc<str>,
        (mut topics, kind): (SourceTopics, TopicKind),
        reset: Option<OffsetReset>,
        factory: Source,
    ) {
        for topic in topics.refs() {
            if let Some((reader, substitute)) = self.check_not_yet_read(name, topic.name())
                && let SourceTopics::Internal(own) = &mut topics
            {
                // The sinks after the first reader are meant for this one.
                own.name = substitute;
                self.nodes.change_topics(|index, kind| match kind {
                    NodeKind::Sink { target, .. } if index > reader && target.topic().as_ref() == Some(&topic) => {
                        *target = SinkTarget::Internal(own.clone());
                    }
                    _ => {}
                });
            }
            self.record_site(topic.name());
        }
        let declared = factory.clone();
        let kind = NodeKind::Source {
            topics,
            kind,
            reset,
            factory,
            global: false,
        };
        self.add_node(name, kind, &[], Operator::map());
        self.declared_sources
            .insert(self.duplicate_nodes.resolve(name), declared);
    }
    /// Returns the first reader of a topic if it has one, and a substitute for the topic.
    #[track_caller]
    fn check_not_yet_read(&mut self, name: &Arc<str>, topic: &Arc<str>) -> Option<(usize, Arc<str>)> {
        let reader = *self
            .nodes
            .by_topic
            .get(topic)
            .iter()
            .find(|n| !self.nodes[**n].is_sink())?;
        let message = format!("topic {topic} is already read by another source");
        Some((reader, self.reject_duplicate(name, message)))
    }
    /// Adds a processor as a child of `parents`.
    #[track_caller]
    pub(crate) fn add_processor(
        &mut self,
        name: &Arc<str>,
        parents: &[Arc<str>],
        operator: Operator,
        factory: Arc<dyn NodeFactory>,
    ) {
        self.add_node(name, NodeKind::Processor { factory }, parents, operator);
    }
    /// Adds a sink as a child of `parents`.
    #[track_caller]
    pub(crate) fn add_sink(
        &mut self,
        name: &Arc<str>,
        target: SinkTarget,
        parents: &[Arc<str>],
        operator: Operator,
        factory: Arc<dyn NodeFactory>,
    ) {
        if let SinkTarget::Topic(topic) = &target
            && let Some(problem) = name_problem(topic)
        {
            self.violation(name, format!("topic `{topic}`: {problem}"));
        }
        self.add_node(name, NodeKind::Sink { target, factory }, parents, operator);
    }
    #[track_caller]
    fn add_node(&mut self, name: &Arc<str>, kind: NodeKind, parents: &[Arc<str>], operator: Operator) {
        let index = self.nodes.len();
        let mut parent_indices = Vec::with_capacity(parents.len());
        for parent in parents {
            match self.by_name.get(&self.duplicate_nodes.resolve(parent)).copied() {
                Some(p) if parent_indices.contains(&p) => {}
                Some(p) => {
                    parent_indices.push(p);
                    self.nodes[p].children.push(index);
                }
                None => self.violation(name, format!("there is no operator {parent} to take records from")),
            }
        }
        let mut name = name.clone();
        if self.by_name.contains_key(&name) {
            let substitute =
                self.reject_duplicate(&name, "there is already an operator of this name: give another one");
            name = self.duplicate_nodes.add(&name, substitute);
        }
        self.record_site(&name);
        self.by_name.insert(name.clone(), index);
        self.nodes.push(Node {
            name,
            kind,
            parents: parent_indices,
            children: vec![],
            stores: vec![],
            topics: vec![],
            operator,
        });
    }
    /// Adds a store and connects it to `processors`. The same builder value may add a store more than once.
    #[track_caller]
    pub(crate) fn add_store(&mut self, mut store: StoreBuilder, processors: &[Arc<str>]) {
        self.apply_default_backend(&mut store);
        let of_deletions = store.spec.logged_headers == LoggedHeaders::OfDeletions;
        // Kafka Streams has no header-aware in-memory stores.
        let is_header_aware =
            self.config.store_format == StoreFormat::Headers && store.spec.backend == StoreBackend::Persistent;
        if of_deletions && !is_header_aware {
            store.spec.logged_headers = LoggedHeaders::Never;
        }
        let name = store.spec.name.clone();
        let latest = self.duplicate_stores.resolve(&name);
        let known = self.all_stores().find(|s| s.spec.name == latest);
        // Stores without serdes look alike, but those of a duplicate operator are its own.
        let is_own = || store.serdes.is_none() && processors.iter().any(|p| self.duplicate_nodes.resolve(p) != *p);
        if !known.is_some_and(|known| known.is_same_definition(&store) && !is_own()) {
            if known.is_some() {
                let substitute = self.reject_duplicate(&name, "there is already another store of this name");
                store.spec.name = self.duplicate_stores.add(&name, substitute);
            } else if let Some(problem) = name_problem(&name) {
                self.violation(&name, format!("store name: {problem}"));
            }
            self.record_site(&store.spec.name);
            self.store_positions.insert(store.spec.name.clone(), self.stores.len());
            self.stores.push(store);
        }
        for processor in processors {
            self.connect(processor, &name);
        }
    }

    /// Returns the store of this name, unless it is global.
    pub(super) fn store(&self, name: &str) -> Option<&StoreBuilder> {
        self.stores.get(*self.store_positions.get(name)?)
    }

    /// Returns the stores that a node uses, in the order in which they were added, without the global ones.
    pub(super) fn stores_of(&self, node: &Node) -> impl Iterator<Item = &StoreBuilder> {
        let positions = node.stores.iter().filter_map(|name| self.store_positions.get(name));
        BTreeSet::from_iter(positions).into_iter().map(|at| &self.stores[*at])
    }
    fn apply_default_backend(&self, store: &mut StoreBuilder) {
        if store.default_backend {
            store.spec.backend = self.config.default_backend;
        }
    }
    /// Lets a processor use a store; all processors of a store are one sub-topology.
    #[track_caller]
    pub(crate) fn connect(&mut self, processor: &Arc<str>, store: &Arc<str>) {
        let (processor, store) = (
            &self.duplicate_nodes.resolve(processor),
            &self.duplicate_stores.resolve(store),
        );
        if self.global_stores.iter().any(|s| s.spec.name == *store) {
            self.violation(
                processor,
                format!("{store} is a global store: every processor can access it without connecting"),
            );
            return;
        }
        if self.store(store).is_none() {
            self.violation(processor, format!("there is no store {store}: add it first"));
            return;
        }
        match self.by_name.get(processor) {
            Some(index) => self.nodes.connect(*index, store),
            None => self.violation(processor, format!("there is no operator to connect store {store} to")),
        }
    }
    /// Adds a global table: its source, its store and the processor that updates it.
    #[track_caller]
    pub(crate) fn add_global(
        &mut self,
        mut store: StoreBuilder,
        topic: &Arc<str>,
        source: (&Arc<str>, Arc<dyn SourceFactory>),
        processor: (&Arc<str>, Operator, Arc<dyn NodeFactory>),
    ) {
        self.apply_default_backend(&mut store);
        self.check_not_yet_read(source.0, topic);
        if self.all_stores().any(|s| s.spec.name == store.spec.name) {
            store.spec.name = self.reject_duplicate(&store.spec.name, "there is already a store of this name");
        }
        let kind = NodeKind::Source {
            topics: SourceTopics::Names(vec![topic.clone()]),
            kind: TopicKind::External,
            reset: None,
            factory: source.1,
            global: true,
        };
        self.add_node(source.0, kind, &[], Operator::map());
        self.add_processor(processor.0, std::slice::from_ref(source.0), processor.1, processor.2);
        if let Some(index) = self.by_name.get(&self.duplicate_nodes.resolve(processor.0)) {
            self.nodes.connect(*index, &store.spec.name);
        }
        self.global_stores.push(StoreBuilder {
            source_changelog: Some(topic.clone()),
            ..store
        });
    }
    /// Requires the named source nodes to have equal partition counts.
    pub(crate) fn copartition(&mut self, sources: &[Arc<str>]) {
        self.copartition_as(sources, sources);
    }
    /// Like [`copartition`](Self::copartition), but only if a repartition topic needs its partition count from the other
    /// sources. An existing streams group rejects a new requirement, and start-up checks the inputs of a store anyway.
    pub(crate) fn copartition_if_repartitioned(&mut self, sources: &[Arc<str>]) {
        let actual = sources.iter().flat_map(|source| self.actual_sources(source));
        let nodes = actual.filter_map(|source| self.by_name.get(self.merged_source(&source)).copied());
        if topics_read(&self.nodes, nodes).iter().any(is_internal) {
            self.copartition(sources);
        }
    }
    /// Like [`copartition`](Self::copartition), for cases where Kafka Streams would check `java_sources` instead of
    /// `sources`. The topics of `java_sources` appear in `Topology::asked_copartition_groups`.
    pub(crate) fn copartition_as(&mut self, sources: &[Arc<str>], java_sources: &[Arc<str>]) {
        let replaced = |sources: &[Arc<str>]| {
            let mut sources = Vec::from_iter(sources.iter().map(|source| self.merged_source(source).clone()));
            sources.sort();
            sources.dedup();
            sources
        };
        let actual = Vec::from_iter(sources.iter().flat_map(|source| self.actual_sources(source)));
        let rule = Copartition {
            sources: replaced(&actual),
            java_sources: replaced(java_sources),
        };
        self.copartitioned.push(rule);
    }
    /// Returns the source, or the actual sources that it represents.
    pub(super) fn actual_sources(&self, source: &Arc<str>) -> Vec<Arc<str>> {
        match self.source_aliases.get(source) {
            None => vec![source.clone()],
            Some(sources) => sources.iter().flat_map(|source| self.actual_sources(source)).collect(),
        }
    }
    /// Returns the source, or its replacement if the optimizer has merged its topic.
    pub(super) fn merged_source<'a>(&'a self, source: &'a Arc<str>) -> &'a Arc<str> {
        self.replaced_sources.get(source).unwrap_or(source)
    }
    /// Checks that the enforced partition counts of co-partitioned topics agree.
    fn check_copartitions(&mut self) {
        for Copartition { sources: group, .. } in self.copartitioned.clone() {
            let sources = group.iter().filter_map(|source| self.by_name.get(source));
            let topics = sources.flat_map(|n| self.nodes[*n].source_topics());
            let enforced = |topic: &TopicRef| match topic {
                TopicRef::Internal(topic) => Some((topic.name.clone(), topic.partitions?)),
                _ => None,
            };
            // `None` unless all topics have an enforced count. The topics of a pattern are not known yet.
            let counts: Option<Vec<_>> = topics.filter(|topic| !topic.is_pattern()).map(enforced).collect();
            if let Some(counts) = counts
                && let Some((first, count)) = counts.first()
                && let Some((other, different)) = counts.iter().find(|(_, c)| c != count)
            {
                let message = format!("has {count} partitions and {other} has {different}, but they are joined");
                self.violation(first, message);
            }
        }
    }
    /// Rejects generated names. Adding an operator shifts all later generated names, which renames internal topics.
    fn check_explicit_names(&mut self) {
        let message = "its name is generated, but explicit names are required: name it";
        let logged_or_joined = |store: &&StoreBuilder| {
            store.spec.logging || matches!(store.spec.kind, StoreKind::Window { .. } | StoreKind::Raw)
        };
        let stores = self.stores.iter().filter(logged_or_joined);
        let topics = self.nodes.iter().flat_map(Node::source_topics);
        let topics = topics
            .filter(|topic| is_internal(topic))
            .map(|topic| topic.name().clone());
        let created_names = stores.map(|s| s.spec.name.clone()).chain(topics);
        // Kafka Streams exempts foreign-key joins: it requires a name for the store, but not for the join.
        let created_names = created_names
            .filter(|name| without_numbers(name).is_some() && !name.starts_with("KTABLE-FK-JOIN-SUBSCRIPTION-"));
        let mut generated = self.generated_names.clone();
        for name in created_names {
            if !generated.contains(&name) {
                generated.push(name);
            }
        }
        for name in generated {
            self.violation(&name, message);
        }
    }
    /// Adds a store whose source topic also serves as its changelog. Kafka Streams: `addReadOnlyStateStore`.
    #[track_caller]
    pub(crate) fn add_read_only(
        &mut self,
        store: StoreBuilder,
        topic: &Arc<str>,
        source: (&Arc<str>, Arc<dyn SourceFactory>),
        processor: (&Arc<str>, Operator, Arc<dyn NodeFactory>),
    ) {
        self.add_source(source.0, SourceTopics::Names(vec![topic.clone()]), None, source.1);
        self.add_processor(processor.0, std::slice::from_ref(source.0), processor.1, processor.2);
        let store = StoreBuilder {
            source_changelog: Some(topic.clone()),
            table_source: Some(StoreSource {
                topic: topic.clone(),
                nodes: [source.0.clone(), processor.0.clone()],
            }),
            ..store
        };
        self.add_store(store, std::slice::from_ref(processor.0));
    }
    /// Checks the rules. `has_rejected_calls` says whether sources may have been left out.
    pub(crate) fn finish(mut self, has_rejected_calls: bool) -> Attempt {
        // From here on, names are those of the nodes and stores.
        (self.duplicate_nodes, self.duplicate_stores) = Default::default();
        self.add_emitted_stores();
        self.add_time_indexes();
        self.check_copartitions();
        self.check_requests();
        if self.config.require_explicit_names {
            self.check_explicit_names();
        }
        let flows = super::analysis::flow::derive(&self);
        super::history::plan(&mut self, &flows);
        super::analysis::ordering::prepare(&mut self);
        if self.violations.is_empty() && !has_rejected_calls && self.nodes.iter().all(|n| n.topic_kind().is_none()) {
            self.violation(&"topology".into(), "it reads no topic: add a stream or a table");
        }
        let checked = Checked::new(&mut self, flows);
        Attempt::new(self, checked)
    }
}
