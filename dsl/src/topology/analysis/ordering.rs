//! Plans ordered repartition: the inputs that a task processes in step, and the writers of each repartition topic.
//!
//! A *lane* is a group of inputs that a task merges by event time, so they wait for each other. A sub-topology has one
//! lane unless it is part of a cycle. If an input waited for a topic that it feeds itself, each record would need a
//! round trip through Kafka, so such inputs get separate lanes. The lanes therefore form an acyclic graph, which also
//! rules out deadlock.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::time_flow::TimeFlow;
use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, SinkTarget, SortBounds, SourceTopics, StoreBuilder, Timings, TopicKind, TopicRef, TopologyWriter,
        analysis::order_needs,
        derivation::senders,
        group::groups,
        node::{
            Node, NodeKind, descendants, internal_sink, is_internal, reachable, store_owner, timing, topic_readers,
        },
        operator::{Output, Time, Values},
    },
};

/// Ordered topics have another record format, so an instance without ordering must never read them.
const ORDERED_TOPIC_PREFIX: &str = "ordered-";

/// What the runtime needs to order a topology. Empty without ordering. Not a stable interface.
#[derive(Clone, Debug, Default)]
pub struct OrderPlan {
    /// All source topics, in the order that breaks ties between equal timestamps.
    pub sources: Vec<TopicRef>,
    /// Whether that differs from the order of declaration.
    pub has_moved_tables: bool,
    pub lanes: Vec<Lane>,
    pub writers: Vec<Writer>,
    pub sort_bounds: SortBounds,
    /// These topics also have a sort bound, of zero.
    pub written_by: BTreeMap<Arc<str>, Arc<str>>,
    pub timings: Timings,
}

/// Inputs of a sub-topology that are processed in event-time order.
#[derive(Clone, Debug)]
pub struct Lane {
    pub subtopology: u32,
    /// Records with equal stamps are processed in the order of these topics.
    pub topics: Vec<TopicRef>,
    /// Whether the sub-topology has time-triggered results, async calls or a custom processor.
    pub acts_on_time: bool,
    /// Whether each record updates only its own key, and only once. This requires that the lane shares no operator with
    /// another lane, and writes no repartition topic except the subscription topics of foreign-key joins.
    pub is_separate: bool,
    /// Whether no result depends on how far the lane is ahead of the others of its sub-topology.
    pub is_independent: bool,
}

/// One or more lanes that write to `topic` as a unit. Readers receive their records in the order that the task wrote.
#[derive(Clone, Debug)]
pub struct Writer {
    pub topic: TopicRef,
    pub lanes: Vec<usize>,
}

impl OrderPlan {
    /// Returns the full names that the ordered topics have without ordering.
    pub fn unordered_names(&self, application_id: &str) -> Vec<String> {
        let names = self
            .sources
            .iter()
            .filter(|t| is_internal(t))
            .filter_map(|t| t.name().strip_prefix(ORDERED_TOPIC_PREFIX));
        names.map(|name| format!("{application_id}-{name}")).collect()
    }

    /// Returns the argument of `Consumed::sort_within`.
    pub fn sort_bound(&self, topic: &TopicRef) -> Option<Duration> {
        self.sort_bounds
            .get(topic.name())
            .copied()
            .filter(|_| !is_internal(topic))
    }

    pub fn timing(&self, topic: &TopicRef) -> Option<&super::timings::SourceTiming> {
        self.timings.get(topic.name()).filter(|_| !is_internal(topic))
    }

    /// Returns the index of the lane that reads a topic.
    pub fn lane_of(&self, topic: &TopicRef) -> Option<usize> {
        self.lanes.iter().position(|lane| lane.topics.contains(topic))
    }

    /// Returns the position of a topic in its lane.
    pub fn position_in_lane(&self, topic: &TopicRef) -> Option<usize> {
        self.lanes[self.lane_of(topic)?]
            .topics
            .iter()
            .position(|other| other == topic)
    }

    /// Returns the writers of a topic with their IDs. Each record in the topic carries the ID of its writer.
    pub fn writers_of<'a>(&'a self, topic: &'a TopicRef) -> impl Iterator<Item = (u16, &'a Writer)> {
        (0..).zip(self.writers.iter().filter(move |writer| writer.topic == *topic))
    }
}

/// Checks the settings, renames the repartition topics, and disables caches that would let commits decide the order.
pub(crate) fn prepare(writer: &mut TopologyWriter) {
    super::timings::check(writer);
    if !writer.event_time.ordered {
        if !writer.event_time.slack.is_zero() || writer.event_time.max_delay.is_some() {
            writer.invalid_argument(&"event_time".into(), "slack and max_delay require EventTime::ordered()");
        }
        if let Some(topic) = writer.sort_bounds.keys().next().cloned() {
            let application = writer.timings.get(&topic).and_then(|timing| timing.written_by.as_ref());
            let option = application.map_or("sort_within", |_| "written_by");
            writer.invalid_argument(
                &topic,
                format!("{option} requires StreamsBuilder::exact() or EventTime::ordered()"),
            );
        }
        return;
    }
    let mut patterns = Vec::new();
    writer.nodes.change_topics(|index, kind| match kind {
        NodeKind::Source {
            topics: SourceTopics::Internal(topic),
            ..
        }
        | NodeKind::Sink {
            target: SinkTarget::Internal(topic),
            ..
        } => topic.name = format!("{ORDERED_TOPIC_PREFIX}{}", topic.name).into(),
        NodeKind::Source {
            topics: SourceTopics::Pattern(_),
            ..
        } => patterns.push(index),
        _ => {}
    });
    for index in patterns {
        let name = writer.nodes[index].name.clone();
        writer.violation(
            &name,
            "EventTime::ordered() must know every input, so it cannot read a pattern: name the topics",
        );
    }
    disable_caches(writer);
}

/// Disables a store's record cache if downstream operators depend on its individual updates. A cache forwards only the
/// last update of a key at each commit, so the timing of commits would decide what those operators see.
fn disable_caches(writer: &mut TopologyWriter) {
    let overwriting = Vec::from_iter(
        writer
            .stores
            .iter()
            .map(|store| can_overwrite_later_records(writer, store)),
    );
    let (nodes, history) = (&writer.nodes, &writer.history);
    for (store, can_overwrite) in writer.stores.iter_mut().zip(overwriting) {
        let Some(owner) = store_owner(nodes, &store.spec.name) else {
            continue;
        };
        let downstream = descendants(nodes, owner);
        store.spec.caching &= !can_overwrite;
        store.spec.caching &= downstream.iter().map(|n| &nodes[*n]).all(|node| {
            node.stores.is_empty() && internal_sink(node).is_none() && !history.skipping.contains(&node.name)
        });
        if store.default_caching && cache_observer(nodes, store).is_some() {
            store.spec.caching = crate::engine::mutants::is_injected("CacheBeforeFilter");
        }
    }
}

/// Returns the nodes that get the updates of a store only when its cache is flushed.
pub(super) fn after_cache(nodes: &Nodes, store: &StoreBuilder) -> BTreeSet<usize> {
    let emits_updates = |owner: &usize| store.spec.caching && store.forwards_expiry && !nodes[*owner].holds_results();
    let owner = store_owner(nodes, &store.spec.name).filter(emits_updates);
    owner.map_or_else(BTreeSet::new, |owner| descendants(nodes, owner))
}

/// Whether another sink of the task may write a topic that a cache writes. The flush would put an update after that
/// sink's later records, and so change the last value of a key.
fn can_overwrite_later_records(writer: &TopologyWriter, store: &StoreBuilder) -> bool {
    let (nodes, cached) = (&writer.nodes, after_cache(&writer.nodes, store));
    let outputs = || (0..nodes.len()).filter(|n| writer.is_output(&nodes[*n]));
    let may_share_topic = |a: usize, b: usize| match (nodes[a].sink_topic(), nodes[b].sink_topic()) {
        (Some(a), Some(b)) => a == b,
        _ => true,
    };
    let in_one_task = |a: usize, b: usize| {
        groups(writer)
            .iter()
            .any(|group| group.contains(&a) && group.contains(&b))
    };
    outputs().filter(|n| cached.contains(n)).any(|own| {
        outputs().any(|other| !cached.contains(&other) && may_share_topic(own, other) && in_one_task(own, other))
    })
}

/// Returns a node that does more with the updates of a cached store than to write them to a topic.
pub(crate) fn cache_observer<'a>(nodes: &'a Nodes, store: &StoreBuilder) -> Option<&'a Node> {
    let only_writes = |node: &Node| node.sink_topic().is_some() || node.operator.output == Output::Stream;
    let mut downstream = after_cache(nodes, store).into_iter().map(|n| &nodes[n]);
    downstream.find(|node| !only_writes(node))
}

/// Two sources whose records meet in a store, although one feeds the other and so cannot wait for it.
pub(crate) struct Conflict {
    pub(crate) store: Arc<str>,
    pub(crate) topics: [TopicRef; 2],
    /// The topic whose records start the cycle.
    pub(crate) feeder: Option<TopicRef>,
}

/// A source node and what its records reach.
struct Source<'a> {
    index: usize,
    subtopology: u32,
    topics: &'a [TopicRef],
    kind: TopicKind,
    acts_on_time: bool,
    /// Whether one record can reach a node more than once.
    duplicates_records: bool,
    nodes: BTreeSet<usize>,
    stores: BTreeSet<Arc<str>>,
    /// The source nodes of the repartition topics that it writes.
    fed: BTreeSet<usize>,
}

impl Source<'_> {
    fn shared_store<'a>(&'a self, other: &'a Self) -> Option<&'a Arc<str>> {
        self.stores.intersection(&other.stores).next()
    }

    fn meets(&self, other: &Self) -> bool {
        self.shared_store(other).is_some() || !self.nodes.is_disjoint(&other.nodes)
    }
}

/// Plans the lanes and writers. Also returns the lane of each source node, and each place where order cannot be guaranteed.
pub(super) fn plan(
    writer: &TopologyWriter,
    groups: &[Vec<usize>],
    time: &TimeFlow,
) -> (OrderPlan, Vec<Option<usize>>, Vec<Conflict>) {
    let (nodes, mut plan, mut conflicts) = (&writer.nodes, OrderPlan::default(), Vec::new());
    let mut lanes_by_node = vec![None; nodes.len()];
    if !writer.event_time.ordered {
        return (plan, lanes_by_node, conflicts);
    }
    (plan.sort_bounds, plan.timings) = (writer.sort_bounds.clone(), writer.timings.clone());
    let timings = writer.timings.iter();
    plan.written_by = (timings.filter_map(|(topic, own)| Some((topic.clone(), own.written_by.clone()?)))).into_map();
    let sources = sources_to_order(writer, groups, time);
    let feeds = feeds(&sources);
    let labels = lane_labels(&sources, &feeds, &mut conflicts);
    let mut lane_of = BTreeMap::new();
    for (source, label) in sources.iter().zip(&labels) {
        let lane = *lane_of.entry(*label).or_insert_with(|| {
            plan.lanes.push(Lane {
                subtopology: source.subtopology,
                topics: Vec::new(),
                acts_on_time: source.acts_on_time,
                is_separate: true,
                is_independent: true,
            });
            plan.lanes.len() - 1
        });
        lanes_by_node[source.index] = Some(lane);
        plan.lanes[lane].topics.extend_from_slice(source.topics);
        let others =
            (0..sources.len()).filter(|n| sources[*n].subtopology == source.subtopology && labels[*n] != *label);
        let others = Vec::from_iter(others.map(|n| &sources[n]));
        plan.lanes[lane].is_independent &= others.iter().all(|other| !source.meets(other));
        plan.lanes[lane].is_separate &= others.iter().all(|other| other.nodes.is_disjoint(&source.nodes));
        let subscribes = |n: &usize| matches!(nodes[*n].topic_kind(), Some(TopicKind::Subscriptions { .. }));
        plan.lanes[lane].is_separate &= source.fed.iter().all(subscribes) && !source.duplicates_records;
        plan.sources.extend_from_slice(source.topics);
    }
    let ranks = ranks(nodes);
    for lane in &mut plan.lanes {
        lane.topics
            .sort_by_cached_key(|topic| topic_readers(nodes, topic).map(|n| &ranks[n]).min());
    }
    for feeds in feeds.chunk_by(|a, b| a.1 == b.1) {
        let topic = &sources[feeds[0].1].topics[0];
        let feeders = || feeds.iter().map(|(from, _)| (&sources[*from], &labels[*from]));
        let lanes: BTreeSet<usize> = feeders().map(|(_, label)| lane_of[label]).into_set();
        // Lanes that share a store can update the same row. They form one writer, so that the updates stay in order.
        let share_state = feeders().any(|(a, x)| feeders().any(|(b, y)| x != y && a.shared_store(b).is_some()));
        let groups: Vec<Vec<usize>> = match share_state {
            true => vec![lanes.into_iter().collect()],
            false => lanes.into_iter().map(|lane| vec![lane]).collect(),
        };
        plan.writers.extend(groups.into_iter().map(|lanes| Writer {
            topic: topic.clone(),
            lanes,
        }));
    }
    (plan, lanes_by_node, conflicts)
}

/// Returns a sort key for each node. Ties between topics go by the order of declaration. A topic whose records are resumed
/// takes the place of the branch that it continues, so the branches of one input keep their depth-first order, and a
/// record still precedes those that derive from it.
pub(crate) fn ranks(nodes: &Nodes) -> Vec<Vec<usize>> {
    let mut ranks = Vec::<Vec<usize>>::new();
    for (index, node) in nodes.iter().enumerate() {
        let resume = node
            .children
            .iter()
            .find(|n| nodes[**n].operator.values == Values::Resumed);
        let upstream = resume.map_or_else(|| node.parents.clone(), |resume| senders(nodes, *resume));
        let first = upstream.iter().filter_map(|n| ranks.get(*n)).min();
        ranks.push(first.into_iter().flatten().copied().chain([index]).collect());
    }
    ranks
}

/// Returns the source nodes, omitting those of sub-topologies that have nothing to order.
fn sources_to_order<'a>(writer: &'a TopologyWriter, groups: &[Vec<usize>], time: &TimeFlow) -> Vec<Source<'a>> {
    let (nodes, due_work_nodes) = (&writer.nodes, &time.due_work_nodes);
    let needs_ordering = |members: &[usize]| {
        let topics = Vec::from_iter(members.iter().flat_map(|n| nodes[*n].source_topics()));
        topics.iter().any(|topic| {
            *topic != topics[0]
                || is_internal(topic)
                || writer.history.covers(topic)
                || writer.sort_bounds.contains_key(topic.name())
        }) || (members.iter()).any(|n| internal_sink(&nodes[*n]).is_some() || due_work_nodes.contains(n))
    };
    let acts_on_time = |n: &usize| {
        due_work_nodes.contains(n)
            || time.deadline_stores_of(*n).next().is_some()
            || matches!(nodes[*n].operator.time, Time::Call(_) | Time::Hold(_))
            || nodes[*n].stores_replies()
    };
    let source = |index: usize, subtopology: u32, acts_on_time: bool| {
        let kind = nodes[index].topic_kind()?;
        let downstream = descendants(nodes, index);
        let sinks = downstream.iter().filter_map(|n| internal_sink(&nodes[*n]));
        let duplicates_records = |node: &Node| {
            let paths = node.parents.iter().filter(|n| **n == index || downstream.contains(n));
            node.operator.output == Output::Copies || paths.count() > 1
        };
        Some(Source {
            duplicates_records: downstream.iter().any(|n| duplicates_records(&nodes[*n])),
            index,
            subtopology,
            acts_on_time,
            topics: nodes[index].source_topics(),
            kind,
            stores: downstream
                .iter()
                .flat_map(|n| nodes[*n].current_stores())
                .cloned()
                .into_set(),
            fed: sinks.flat_map(|topic| topic_readers(nodes, topic)).into_set(),
            nodes: downstream,
        })
    };
    // Only a lane can hold a fast record. These come last, so that the other topics keep their ranks.
    let protects_clock = |members: &[usize]| {
        members.iter().any(|n| timing(&nodes[*n]).is_some())
            && members.iter().any(|n| order_needs::holds_fast_records(writer, *n))
    };
    let mut sources = Vec::new();
    for (id, members) in (0..).zip(groups) {
        if (needs_ordering(members) || protects_clock(members)) && !members.iter().any(|n| nodes[*n].is_global_source())
        {
            let acts_on_time = members.iter().any(acts_on_time);
            sources.extend(members.iter().filter_map(|n| source(*n, id, acts_on_time)));
        }
    }
    sources.sort_by_cached_key(|source| (!needs_ordering(&groups[source.subtopology as usize]), source.index));
    sources
}

/// Returns the positions of each two sources of which the first writes the topic of the second, sorted by the second.
fn feeds(sources: &[Source<'_>]) -> Vec<(usize, usize)> {
    let position = |n: &usize| sources.binary_search_by_key(n, |source| source.index).ok();
    let fed_by = |from: usize| sources[from].fed.iter().filter_map(position).map(move |to| (from, to));
    let mut feeds = Vec::from_iter((0..sources.len()).flat_map(fed_by));
    feeds.sort_by_key(|(_, to)| *to);
    feeds
}

/// Returns a label for each source. Sources with the same label form a lane. Each source starts in its own lane, and
/// two lanes of a sub-topology are merged unless that creates a cycle. Sources that share a store are merged first,
/// because results depend on the order of their records.
fn lane_labels(sources: &[Source<'_>], feeds: &[(usize, usize)], conflicts: &mut Vec<Conflict>) -> Vec<usize> {
    let earlier = |b: usize| (0..b).filter(move |a| sources[*a].subtopology == sources[b].subtopology);
    let mut pairs = Vec::from_iter((0..sources.len()).flat_map(|b| earlier(b).map(move |a| (a, b))));
    pairs.sort_by_key(|(a, b)| {
        let (a, b) = (&sources[*a], &sources[*b]);
        // An input must wait for the returning records that it meets, and not for the input that sends them.
        let is_returning = |kind: TopicKind| kind == TopicKind::Returns || kind.is_observed();
        let meets_returning = (is_returning(a.kind) || is_returning(b.kind)) && a.meets(b);
        (
            a.shared_store(b).is_none(),
            a.shared_store(b).is_none() && !meets_returning,
        )
    });
    let mut labels: Vec<usize> = (0..sources.len()).collect();
    for (a, b) in pairs {
        let merged_labels: Vec<usize> = labels
            .iter()
            .map(|label| if *label == labels[b] { labels[a] } else { *label })
            .collect();
        let mut fed = vec![Vec::new(); sources.len()];
        for (from, to) in feeds {
            fed[merged_labels[*from]].push(merged_labels[*to]);
        }
        let fed_by = |lane: usize| fed[lane].clone();
        if !reachable(merged_labels[a], fed_by).contains(&merged_labels[a]) {
            labels = merged_labels;
        } else if let Some(store) = sources[a].shared_store(&sources[b])
            && let (Some(first), Some(second)) = (sources[a].topics.first(), sources[b].topics.first())
            // A foreign-key join discards outdated responses.
            && !sources[b].kind.is_round_trip()
        {
            let (store, topics) = (store.clone(), [first.clone(), second.clone()]);
            let lane = merged_labels[a];
            let returns = |to: usize| to == lane || reachable(to, fed_by).contains(&lane);
            let feed = feeds
                .iter()
                .find(|(from, to)| merged_labels[*from] == lane && returns(merged_labels[*to]));
            let feeder = feed.and_then(|(from, _)| sources[*from].topics.first().cloned());
            conflicts.push(Conflict { store, topics, feeder });
        }
    }
    labels
}
