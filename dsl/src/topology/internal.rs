//! The builder state that the DSL's handles share.
use std::{any::Any, cell::RefCell, collections::HashMap, rc::Rc, sync::Arc};

use crate::{
    engine::{OffsetReset, ProcessorWrapper},
    serde::{CheckedSerde, Checks, DefaultSerde, SharedSerde},
};

use super::{
    BuildError, CallSite, GraphId, GraphNode, SourceTopics, Step, Topology, TopologyConfig, TopologyWriter, Violation,
    ViolationKind, build,
    direct_branches::{Branch, PrepareTopic},
    serdes::{Serdes, late_serde},
};

/// Shared by the builder and all handles.
pub(crate) type BuilderRef = Rc<RefCell<Builder>>;

/// Identifies a timestamp extractor. Equal IDs give equal times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtractorId {
    Record,
    LogAndSkip,
    PartitionTime,
    WallClock,
    /// The type of a function that captures nothing.
    Function(std::any::TypeId),
    /// The address of any other.
    Closure(usize),
}

/// A source node created by `stream`.
pub(crate) struct StreamSource {
    pub(crate) node: GraphId,
    /// `None` if the stream has set none.
    pub(crate) extractor: Option<ExtractorId>,
    pub(crate) topics: SourceTopics,
    pub(crate) reset: Option<OffsetReset>,
    pub(crate) max_ahead: Option<std::time::Duration>,
    pub(crate) sort_bound: Option<std::time::Duration>,
    pub(crate) handles_errors: bool,
    pub(crate) cut_over: Option<i64>,
    pub(crate) repartitions: bool,
    pub(crate) types: &'static str,
}

/// The repartition topic that joins of one stream share.
pub(crate) struct JoinTopic<K, V> {
    pub(crate) node: GraphId,
    pub(crate) source: Arc<str>,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
}
impl<K, V> Clone for JoinTopic<K, V> {
    fn clone(&self) -> Self {
        Self {
            node: self.node,
            source: self.source.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
        }
    }
}

type Condition = Box<dyn Fn(&[super::Risk]) -> bool>;

/// The logical graph while the DSL is used.
#[derive(Default)]
pub(crate) struct Builder {
    pub(crate) counter: u32,
    pub(crate) names: super::kept_names::KeptNames,
    pub(crate) names_site: CallSite,
    pub(crate) nodes: Vec<GraphNode>,
    violations: Vec<(Violation, CallSite)>,
    /// The violations that depend on a serde, which may be known only in `build`.
    possible_violations: Vec<(Violation, CallSite, Condition)>,
    pub(crate) config: TopologyConfig,
    pub(crate) hazards: Vec<super::Hazard>,
    pub(crate) event_time_site: CallSite,
    pub(crate) accepted: Vec<super::Risk>,
    pub(crate) event_time: super::EventTime,
    pub(crate) created_at: CallSite,
    pub(crate) history: super::HistoryPlan,
    pub(crate) sort_bounds: super::SortBounds,
    pub(crate) timings: super::Timings,
    /// The sources of an exact topology that have a time of their own, by name, with the place of their options.
    pub(crate) own_times: HashMap<Arc<str>, &'static str>,
    pub(crate) wrapper: Option<Arc<dyn ProcessorWrapper>>,
    pub(super) serdes: Serdes,
    /// A `JoinTopic` for each stream that was joined by a new key.
    join_topics: HashMap<GraphId, Box<dyn Any>>,
    /// The generated store names, including those of stores that may never be created.
    pub(crate) generated_names: Vec<Arc<str>>,
    /// The serdes of each source topic, by its name or pattern.
    pub(crate) source_serdes: std::collections::HashMap<Arc<str>, crate::serde::TopicSerdes>,
    /// Kafka Streams treats some nodes, such as a cogroup, as sources. Maps each such node to its actual source nodes.
    pub(crate) source_aliases: HashMap<Arc<str>, Vec<Arc<str>>>,
    /// The sources of the repartition topics that take null keys, whatever follows them.
    pub(crate) kept_null_keys: Vec<Arc<str>>,
    /// The sources of all streams, kept so that two streams of one topic can become one source.
    pub(crate) stream_sources: Vec<StreamSource>,
    /// The edges on which an exact topology may add a repartition topic.
    pub(crate) branches: Vec<Branch<PrepareTopic>>,
    pub(crate) outputs: Vec<super::shared_outputs::SharedOutput>,
}

impl Builder {
    /// The parent of all sources. It is added with the first node.
    pub(crate) const ROOT: GraphId = GraphId(0);

    /// Adds a node as a child of `parents`.
    #[track_caller]
    pub(crate) fn add(
        &mut self,
        parents: &[GraphId],
        name: Arc<str>,
        step: Step,
        write: impl Fn(&Arc<str>, &[Arc<str>], &mut TopologyWriter) + 'static,
    ) -> GraphId {
        self.add_node(parents, GraphNode::new(name, step, write))
    }
    #[track_caller]
    pub(crate) fn add_node(&mut self, parents: &[GraphId], mut node: GraphNode) -> GraphId {
        if self.nodes.is_empty() {
            self.nodes
                .push(GraphNode::new("root".into(), Step::Other, |_, _, _| {}));
        }
        let id = GraphId(self.nodes.len());
        node.priority = id.0;
        node.site = CallSite::caller();
        self.nodes.push(node);
        // A stream merged with itself is one edge, as in Kafka Streams.
        for parent in parents {
            self.link(*parent, id);
        }
        id
    }
    /// Returns the longest grace period of the windowed aggregations upstream of a node.
    pub(crate) fn window_grace_ms(&self, node: GraphId) -> Option<i64> {
        let node = self.nodes.get(node.0)?;
        node.grace_ms.or_else(|| {
            let parents = node.parents.iter();
            parents.filter_map(|parent| self.window_grace_ms(*parent)).max()
        })
    }
    /// Returns the most recent repartition topic for a join of this stream.
    pub(crate) fn join_topic<K: 'static, V: 'static>(&self, stream: GraphId) -> Option<JoinTopic<K, V>> {
        self.join_topics.get(&stream)?.downcast_ref().cloned()
    }
    pub(crate) fn keep_join_topic<K: 'static, V: 'static>(&mut self, stream: GraphId, topic: JoinTopic<K, V>) {
        self.join_topics.insert(stream, Box::new(topic));
    }
    /// Adds an edge unless it exists.
    pub(crate) fn link(&mut self, parent: GraphId, child: GraphId) {
        if let Some(node) = self.nodes.get_mut(parent.0)
            && !node.children.contains(&child)
        {
            node.children.push(child);
        }
        if let Some(node) = self.nodes.get_mut(child.0)
            && !node.parents.contains(&parent)
        {
            node.parents.push(parent);
        }
    }
    pub(crate) fn unlink(&mut self, parent: GraphId, child: GraphId) {
        if let Some(node) = self.nodes.get_mut(parent.0) {
            node.children.retain(|c| *c != child);
        }
        if let Some(node) = self.nodes.get_mut(child.0) {
            node.parents.retain(|p| *p != parent);
        }
    }
    /// Records a violated rule for `build` to report.
    #[track_caller]
    pub(crate) fn violation(&mut self, name: &Arc<str>, message: impl Into<String>) {
        self.record_violation(ViolationKind::Topology, name, message.into());
    }
    /// Like [`violation`](Self::violation), if `applies` returns true once all serdes are known.
    #[track_caller]
    pub(crate) fn violation_if(&mut self, name: &Arc<str>, message: String, applies: Condition) {
        let violation = Violation {
            kind: ViolationKind::Topology,
            name: name.clone(),
            message,
        };
        self.possible_violations.push((violation, CallSite::caller(), applies));
    }
    /// Records an invalid option value for `build` to report.
    #[track_caller]
    pub(crate) fn invalid_argument(&mut self, name: &Arc<str>, message: impl Into<String>) {
        self.record_violation(ViolationKind::Argument, name, message.into());
    }
    /// Records an option that does not apply to its target, for `build` to report.
    #[track_caller]
    pub(crate) fn illegal_state(&mut self, name: &Arc<str>, message: impl Into<String>) {
        self.record_violation(ViolationKind::State, name, message.into());
    }
    #[track_caller]
    fn record_violation(&mut self, kind: ViolationKind, name: &Arc<str>, message: String) {
        let violation = Violation {
            kind,
            name: name.clone(),
            message,
        };
        self.violations.push((violation, CallSite::caller()));
    }
    pub(crate) fn has_violations(&self) -> bool {
        !self.violations.is_empty()
    }
    /// Returns the violations so far, including missing serdes. `#[track_caller]` does not work through closures,
    /// so a violation that was recorded in a closure is reported at the source line of its operator.
    pub(crate) fn all_violations(&self, sites: &HashMap<Arc<str>, CallSite>) -> Vec<Violation> {
        let mut all = Vec::from_iter(self.violations.iter().cloned().chain(self.serdes.resolve_deferred()));
        all.extend(self.unused_names());
        if self.event_time.exact {
            all.extend(self.serdes.unclear_options());
        }
        let applying = self
            .possible_violations
            .iter()
            .filter(|(.., applies)| applies(&self.accepted));
        all.extend(applying.map(|(violation, site, _)| (violation.clone(), *site)));
        let located = all.into_iter().map(|(Violation { kind, name, message }, site)| {
            let node = self.nodes.iter().rfind(|node| node.name == name);
            let site = site.or(node.map(|node| node.site));
            site.or(sites.get(&name).copied()).to_violation(kind, &name, message)
        });
        located.collect()
    }
    /// Returns whether `build` would find a serde for `T`.
    pub(crate) fn has_serde<T: 'static>(&self) -> bool {
        self.serdes.find_at_build(std::any::TypeId::of::<T>()).is_some()
    }
    /// Like [`resolve_serde`](Self::resolve_serde), for a topic that an exact topology adds in `build`, if it can.
    pub(crate) fn serde_at_build<T: 'static>(&self, known: Option<&SharedSerde<T>>) -> Option<SharedSerde<T>> {
        let default = self.serdes.find_at_build(std::any::TypeId::of::<T>());
        let serde = known.or_else(|| default.as_ref()?.downcast_ref())?;
        Some(CheckedSerde::around(serde.clone(), Checks::new(true)))
    }
    /// Registers the serde used for `T` where none is given or inherited. Replaces the default of the type.
    #[track_caller]
    pub(crate) fn set_default_serde<T: 'static>(&mut self, serde: SharedSerde<T>) {
        if self.event_time.exact && self.serdes.is_too_late(&serde) {
            self.violation(&"default_serde".into(), late_serde(std::any::type_name::<T>()));
        }
        self.serdes.choose(serde);
    }
    /// Notes that a count has no serde for its values, and so recognizes no null.
    #[track_caller]
    pub(crate) fn counts_without_serde<T: 'static>(&mut self, name: &Arc<str>) {
        self.serdes.add_count_without_serde::<T>(name);
    }
    /// Registers the type's `DefaultSerde`, for use where no serde is given or inherited.
    pub(crate) fn register_default_serde<T: DefaultSerde>(&mut self) {
        self.serdes.register_default_serde::<T>();
    }
    /// Returns the serde to use where none is given or inherited.
    pub(crate) fn default_serde<T: 'static>(&self) -> Option<SharedSerde<T>> {
        self.serdes.get()
    }
    /// Returns the given, inherited or default serde. A later call may still register the default; if none does,
    /// `build` reports the operator and type. In an exact topology, the serde checks that it can read what it stores.
    #[track_caller]
    pub(crate) fn resolve_serde<T: 'static>(
        &mut self,
        name: &Arc<str>,
        given: Option<&SharedSerde<T>>,
        inherited: Option<&SharedSerde<T>>,
    ) -> SharedSerde<T> {
        self.resolve_serde_checked_if(self.event_time.exact, name, given.or(inherited))
    }
    #[track_caller]
    pub(crate) fn resolve_serde_checked_if<T: 'static>(
        &mut self,
        is_checked: bool,
        name: &Arc<str>,
        known: Option<&SharedSerde<T>>,
    ) -> SharedSerde<T> {
        let serde = match known {
            Some(known) => known.clone(),
            None => self.serdes.get_or_defer(name, is_checked),
        };
        match is_checked {
            true => CheckedSerde::around(serde, Checks::new(true)),
            false => serde,
        }
    }
    /// Writes the logical graph and checks every rule.
    pub(crate) fn build(&mut self) -> Result<Topology, BuildError> {
        build::build(self)
    }
}
