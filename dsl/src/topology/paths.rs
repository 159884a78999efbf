//! Describes the paths from the sources to each output: what its results depend on, and what delays them. A promotion compares
//! these descriptions of two versions. They are stored as JSON.
#![allow(missing_docs, reason = "exported only for the runtime")]
use std::collections::{BTreeMap, BTreeSet};

use millstream_state::StoreKind;
use serde::{Deserialize, Serialize};

use super::{
    StoreBuilder, TopicKind, TopicRef, TopologyData, TopologyPlan,
    manifest::Kind,
    node::{
        Node, children, is_internal, operator_parts, owned_stores, parents, store_owner, store_users, timing,
        topic_readers, with_reachable, with_upstream,
    },
    operator::{History, Order, Output, Span, State, Time, Timing, Updates, Values},
};
use crate::ordered::IntoOrdered;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Paths {
    /// What all stores need from each source topic, also those that only serve queries.
    pub stores: BTreeMap<String, Needs>,
    /// By topic. The empty name stands for `to_dynamic` and the `side_effects`.
    pub outputs: BTreeMap<String, OutputPaths>,
    /// The operators that a follower leaves out.
    pub side_effects: Vec<String>,
    /// Those of them whose input has no serde.
    pub unrepeatable: Vec<String>,
    /// The source topics whose records wait to be sorted.
    pub sorted: BTreeSet<String>,
    /// For how long a partition of each source topic is awaited.
    pub waits_ms: BTreeMap<String, i64>,
    /// The source topics whose event time is not their Kafka timestamp.
    pub extracted_times: BTreeSet<String>,
    pub cut_over: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutputPaths {
    pub sources: BTreeMap<String, Needs>,
    /// In the order of the topology.
    pub holds: Vec<Hold>,
    /// Whether there is one hold, which emits each result of the output when that is due.
    pub has_one_due_time: bool,
    /// If so, and if no repartition topic follows it, the store of that hold. Its results then reach the output with their distance.
    pub holder: Option<String>,
    /// Whether no operator after that hold can change a key.
    pub keeps_keys: bool,
    /// If the results are the updates of one windowed aggregation, the hold that its final results would have.
    pub updated_windows: Option<Hold>,
    /// Whether two branches have the same windows or joins with different delays, so that a function can choose between them.
    pub has_twin_delays: bool,
    /// Whether records in windows, joins or buffers await others, so that only event time can end their effect.
    pub has_windows: bool,
    /// The changelogs of the timers upstream, without the application ID.
    pub timers: Vec<String>,
    /// Whether an operator upstream acts on event time.
    pub has_clock: bool,
    pub skips_history: bool,
    /// Whether a key can be in other partitions than that of its hash.
    pub has_partitioner: bool,
    /// Whether results depend on the rows of a global table at the time of processing.
    pub reads_current_rows: bool,
}

impl OutputPaths {
    /// Returns the longest time for which a result can be held.
    pub fn held_ms(&self) -> i64 {
        self.holds.iter().map(Hold::total_ms).fold(0, i64::saturating_add)
    }
}

/// For how long it matters that records of a source are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Needs {
    pub of_records: Memory,
    /// If the source is a table, and the last record of each key is there.
    pub of_updates: Option<Memory>,
}

/// For how long a record can affect results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// `i64::MAX` is for ever.
    pub ms: i64,
    /// The store that contributes most, if any does.
    pub store: String,
    /// A store in which each result decides what counts for later ones, so that an error can outlast `ms`.
    pub recursive_store: Option<String>,
    /// Whether state can decide that a record has no result.
    pub selects: bool,
}

/// An operator that emits results later than their causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hold {
    pub kind: HoldKind,
    /// The longest delay without the grace period, such as the size of a window.
    pub length_ms: i64,
    pub grace_ms: i64,
    #[serde(default)]
    pub shape: Shape,
}

/// How the timestamp of a result relates to its window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    #[default]
    Other,
    /// It is in the window, whose start is a multiple of its size.
    Tumbling,
    /// It is in a calendar window. The starts of one window in winter and one in summer tell units and time zones apart.
    Calendar([Option<i64>; 2]),
    /// It is the end of the session.
    Sessions,
    /// Records match if the right timestamp minus the left is within these bounds.
    Join { distances: (i64, i64), is_outer: bool },
}

impl Hold {
    fn of(kind: HoldKind, span_ms: i64, timing: &Timing) -> Self {
        Self {
            kind,
            length_ms: span_ms.saturating_sub(timing.grace_ms),
            grace_ms: timing.grace_ms,
            shape: timing.shape,
        }
    }

    pub fn total_ms(&self) -> i64 {
        self.length_ms.saturating_add(self.grace_ms)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HoldKind {
    /// The final results of windows.
    Windows,
    /// The records of a stream-table join, each until its timestamp plus the grace period.
    Records,
    /// The unmatched records of a stream-stream join, if both sides wait equally long.
    Unmatched,
    Ttl,
    #[serde(other)]
    Other,
}

impl TopologyPlan<'_> {
    pub fn paths(self) -> Paths {
        let (data, mut ends) = (&*self.0.inner, BTreeMap::<String, BTreeSet<usize>>::new());
        for (index, node) in data.nodes.iter().enumerate() {
            let name = match node.sink_topic() {
                Some(topic) if !is_internal(topic) => topic.name().to_string(),
                _ if node.is_dynamic_sink() || node.has_side_effect() => String::new(),
                _ => continue,
            };
            ends.entry(name).or_default().insert(index);
        }
        let side_effects = data.nodes.iter().filter(|node| node.has_side_effect());
        let unrepeatable = side_effects.clone().filter(|node| data.is_unrepeatable(node));
        let order = self.order_plan();
        let extracted_times = data.history.journal.extracted_times.keys();
        let stores = data.needs(None);
        let wait = |topic: &String| {
            (
                topic.clone(),
                i64::try_from(self.wait_for(topic).as_millis()).unwrap_or(i64::MAX),
            )
        };
        Paths {
            waits_ms: stores.keys().map(wait).into_map(),
            stores,
            outputs: ends
                .into_iter()
                .map(|(name, ends)| (name, data.paths_to(&ends)))
                .into_map(),
            unrepeatable: unrepeatable.map(|node| node.name.to_string()).collect(),
            sorted: order
                .sort_bounds
                .keys()
                .chain(order.written_by.keys())
                .map(ToString::to_string)
                .into_set(),
            side_effects: side_effects.map(|node| node.name.to_string()).collect(),
            extracted_times: extracted_times.map(ToString::to_string).into_set(),
            cut_over: data.history.cut_over,
        }
    }
}

/// A memory, and whether any operator on its paths can drop a record.
type Reach = Option<(Memory, bool)>;

impl TopologyData {
    fn stores_owned_by(&self, index: usize) -> impl Iterator<Item = &StoreBuilder> {
        let is_owned = move |store: &&StoreBuilder| store_owner(&self.nodes, &store.spec.name) == Some(index);
        self.stores.iter().filter(is_owned)
    }

    fn paths_to(&self, ends: &BTreeSet<usize>) -> OutputPaths {
        let nodes = &self.nodes;
        let upstream = ends.iter().flat_map(|end| with_upstream(nodes, *end)).into_set();
        let stores = || upstream.iter().flat_map(|n| self.stores_owned_by(*n));
        // The parts of a join or a cogroup are one hold.
        let first_part = |n: usize| operator_parts(nodes, n).min().unwrap_or(n);
        let operators = upstream.iter().filter_map(|n| {
            let store = timing(&nodes[*n]).map(|timing| &timing.store);
            Some((first_part(*n), (self.hold_of(*n)?, store)))
        });
        let ttls = stores().filter(|store| store.forwards_expiry).filter_map(|store| {
            let (ttl, name) = (store.ttl?, &store.spec.name);
            let hold = Hold {
                kind: HoldKind::Ttl,
                length_ms: ttl.ms,
                grace_ms: 0,
                shape: Shape::Other,
            };
            let expires_rows = !ttl.by_wall_clock && !store.has_scores;
            Some((
                first_part(store_owner(nodes, name)?),
                (hold, expires_rows.then_some(name)),
            ))
        });
        let holders = Vec::from_iter(operators.into_map().into_iter().chain(ttls));
        let holds = Vec::from_iter(holders.iter().map(|(_, (hold, _))| *hold));
        let since_hold = match &*holders {
            [(n, (_, Some(store)))] => self.plain_path(*n, ends).map(|path| (path, store)),
            _ => None,
        };
        let is_scheduled = |n: &usize| first_part(*n) == holders[0].0 && self.analysis.has_scheduled_work(*n);
        let since_hold = since_hold.filter(|_| upstream.iter().any(is_scheduled));
        let path = || since_hold.iter().flat_map(|(path, _)| path).map(|n| &nodes[*n]);
        let changes_keys = |node: &Node| {
            let operator = &node.operator;
            (operator.output, operator.values, operator.updates) == (Output::Results, Values::Other, Updates::Every)
        };
        let timings = || upstream.iter().filter_map(|n| Some((*n, timing(&nodes[*n])?)));
        let updated_windows = timings().next_back().and_then(|(n, timing)| match timing.span {
            Span::Windows { ms, .. } if holds.is_empty() && self.plain_path(first_part(n), ends).is_some() => {
                Some(Hold::of(HoldKind::Windows, ms, timing))
            }
            _ => None,
        });
        let timers = stores().filter(|store| store.timer_keys.is_some());
        OutputPaths {
            sources: self.needs(Some(ends)),
            has_one_due_time: since_hold.is_some(),
            holder: (since_hold.as_ref().map(|(_, store)| store.to_string()))
                .filter(|_| path().all(|node| node.topic_kind().is_none())),
            keeps_keys: !path().any(changes_keys),
            updated_windows,
            has_twin_delays: self.has_twin_delays(&upstream),
            has_windows: !holds.is_empty() || timings().any(|(_, timing)| timing.span != Span::Fixed(0)),
            holds,
            timers: Vec::from_iter(timers.filter_map(|store| Some(store.define().changelog?.name.to_string()))),
            has_clock: stores().any(StoreBuilder::has_deadlines) || timings().next().is_some(),
            skips_history: ends.iter().any(|n| nodes[*n].operator.history == History::Skips),
            has_partitioner: (ends.iter().filter_map(|n| nodes[*n].sink_topic()))
                .any(|topic| self.history.journal.partitioned_outputs.contains(topic.name())),
            reads_current_rows: upstream.iter().any(|n| self.reads_current_rows(&nodes[*n])),
        }
    }

    fn has_twin_delays(&self, upstream: &BTreeSet<usize>) -> bool {
        let clock = |n: &usize| {
            let (node, delay) = (&self.nodes[*n], self.hold_of(*n).map(|hold| hold.total_ms()));
            // A join with a table has a clock only if it has a grace period.
            let Some(timing) = timing(node) else {
                let reads_table = node.operator.state == State::Rows
                    && node.operator.order == Order::Input
                    && (node.stores.iter()).any(|store| store_owner(&self.nodes, store) != Some(*n));
                return reads_table.then_some((*n, &node.name, (0, Shape::Other), None));
            };
            let length_ms = timing.span.ms()?.saturating_sub(timing.grace_ms);
            Some((*n, &timing.store, (length_ms, timing.shape), delay))
        };
        let clocks = Vec::from_iter(upstream.iter().filter_map(clock));
        let mut pairs = clocks.iter().flat_map(|a| clocks.iter().map(move |b| (a, b)));
        pairs.any(|((a, store, kind, delay), (b, other_store, other_kind, other_delay))| {
            let are_twins = a < b && store != other_store && kind == other_kind && delay != other_delay;
            are_twins && !with_upstream(&self.nodes, *b).contains(a)
        })
    }

    fn reads_current_rows(&self, node: &Node) -> bool {
        let mut unversioned = (self.global_store_builders.iter()).filter(|store| store.lead_ms.is_none());
        unversioned.any(|store| node.operator.state == State::Global(store.spec.name.clone()))
    }

    /// Returns the nodes between an operator and the `ends`, if all their results come from it, at once and without state.
    fn plain_path(&self, first_part: usize, ends: &BTreeSet<usize>) -> Option<Vec<usize>> {
        let nodes = &self.nodes;
        let is_part = |n: usize| operator_parts(nodes, n).min().unwrap_or(n) == first_part;
        let before = |n: usize| if is_part(n) { Vec::new() } else { parents(nodes, n) };
        let reached = with_reachable(ends.iter().copied().collect(), before);
        let path = Vec::from_iter(reached.into_iter().filter(|n| !is_part(*n)));
        let is_plain = |n: &usize| {
            matches!(nodes[*n].operator.time, Time::Unchanged)
                && nodes[*n].topic_kind() != Some(TopicKind::External)
                && owned_stores(nodes, *n).next().is_none()
                && !self.history.journal.late_streams.contains(&nodes[*n].name)
        };
        path.iter().all(is_plain).then_some(path)
    }

    fn hold_of(&self, index: usize) -> Option<Hold> {
        let own = match &self.nodes[index].operator.time {
            Time::Hold(Some(ms @ 1..)) => {
                return Some(Hold {
                    kind: HoldKind::Other,
                    length_ms: *ms,
                    grace_ms: 0,
                    shape: Shape::Other,
                });
            }
            Time::Clock(own) if own.holds => own,
            _ => return None,
        };
        Some(match (own.span, own.shape) {
            (
                _,
                Shape::Join {
                    distances: (first, last),
                    is_outer,
                },
            ) if !is_outer || first == last.saturating_neg() => Hold::of(
                HoldKind::Unmatched,
                last.saturating_add(own.grace_ms).saturating_add(1),
                own,
            ),
            (Span::Fixed(ms), Shape::Other) if ms == own.grace_ms => Hold::of(HoldKind::Records, ms, own),
            (Span::Fixed(ms), _) => Hold::of(HoldKind::Other, ms, own),
            (Span::Windows { ms, .. }, _) => Hold::of(HoldKind::Windows, ms, own),
            (Span::UnlimitedWindows, _) => return None,
            (Span::UpstreamWindows, _) => {
                let upstream = with_upstream(&self.nodes, index).into_iter();
                let mut timings = upstream.filter_map(|n| timing(&self.nodes[n]));
                let windows = timings.rfind(|timing| timing.span.has_windows())?;
                Hold::of(HoldKind::Windows, windows.span.ms()?, windows)
            }
        })
    }

    /// Returns the sources that reach one of the `ends`, or without those all sources.
    fn needs(&self, ends: Option<&BTreeSet<usize>>) -> BTreeMap<String, Needs> {
        let (mut all, mut known) = (BTreeMap::new(), BTreeMap::new());
        for topic in self.subtopologies.iter().flat_map(|part| &part.sources) {
            let TopicRef::External(name) = topic else { continue };
            let mut memory = |is_table| {
                let readers = topic_readers(&self.nodes, topic);
                let reaches = readers.map(|n| self.reach((n, is_table), ends, &mut known));
                reaches.fold(None, longest).map(|(memory, _)| memory)
            };
            if let Some(of_records) = memory(false) {
                let of_updates = memory(true).filter(|_| self.history.journal.tables.contains(name));
                all.insert(name.to_string(), Needs { of_records, of_updates });
            }
        }
        all
    }

    /// With `is_table`, the node gets the last update of each key, so its own rows are right.
    fn reach(
        &self,
        (index, is_table): (usize, bool),
        ends: Option<&BTreeSet<usize>>,
        known: &mut BTreeMap<(usize, bool), Reach>,
    ) -> Reach {
        if let Some(reach) = known.get(&(index, is_table)) {
            return reach.clone();
        }
        let (nodes, node) = (&self.nodes, &self.nodes[index]);
        let has_rows = is_table && node.operator.updates != Updates::Every;
        let parts = Vec::from_iter(operator_parts(nodes, index));
        let is_written = |store: &&StoreBuilder| {
            let is_shared = node.operator.state == State::Custom && store.settings.kind() == Kind::Processor;
            let owner = store_owner(nodes, &store.spec.name);
            node.uses(store) && (is_shared || owner.is_some_and(|owner| parts.contains(&owner)))
        };
        let stores = Vec::from_iter(self.stores.iter().filter(is_written));
        let readers = stores.iter().flat_map(|store| store_users(nodes, &store.spec.name));
        let readers = readers.filter(|n| *n > index && !parts.contains(n));
        let forwarded = children(nodes, index).into_iter();
        let next = (forwarded.map(|n| (n, has_rows && node.operator.output != Output::Stream)))
            .chain(readers.map(|n| (n, has_rows && nodes[n].operator.updates == Updates::Last)));
        let here = ends.is_none_or(|ends| ends.contains(&index)).then(Default::default);
        let follow = |(n, is_table): (usize, bool)| {
            let (mut memory, may_drop) = self.reach((n, is_table), ends, known)?;
            // A join or a filter of a stream has seen updates that are not the last.
            if has_rows && !is_table && may_drop {
                (memory.ms, memory.selects) = (memory.ms.max(1), true);
            }
            Some((memory, may_drop))
        };
        let later = next.map(follow).fold(here, longest);
        let reach = later.map(|later| match node.stores_replies() {
            true => later,
            false => through(node, (&stores, has_rows), later),
        });
        known.insert((index, is_table), reach.clone());
        reach
    }
}

/// Returns the reach of a node that writes these stores, given that of the nodes after it.
fn through(
    node: &Node,
    (stores, has_rows): (&[&StoreBuilder], bool),
    (mut memory, may_drop): (Memory, bool),
) -> (Memory, bool) {
    let aggregates = |store: &&StoreBuilder| {
        let kind = store.settings.kind();
        matches!(kind, Kind::Table | Kind::WindowedAggregation | Kind::Rolling)
    };
    let may_drop = may_drop || (node.operator.updates != Updates::Last && !stores.iter().any(aggregates));
    let stores = stores.iter().filter(|_| !has_rows);
    if let Some(store) = stores.clone().find(|store| store.is_recursive) {
        memory.recursive_store = Some(store.spec.name.to_string());
    }
    if let Some((ms @ 1.., store)) = stores.map(|store| (memory_ms(node, store), &store.spec.name)).max() {
        if ms >= memory.ms {
            memory.store = store.to_string();
        }
        (memory.ms, memory.selects) = (memory.ms.saturating_add(ms), may_drop);
    }
    (memory, may_drop)
}

fn longest(a: Reach, b: Reach) -> Reach {
    let ((a, a_drops), (b, b_drops)) = match (a, b) {
        (Some(a), Some(b)) => (a, b),
        (a, b) => return a.or(b),
    };
    let (longer, shorter) = if a.ms >= b.ms { (a, b) } else { (b, a) };
    let memory = Memory {
        recursive_store: longer.recursive_store.or(shorter.recursive_store),
        selects: longer.selects || shorter.selects,
        ..longer
    };
    Some((memory, a_drops || b_drops))
}

fn memory_ms(node: &Node, store: &StoreBuilder) -> i64 {
    let is_table = node.operator.output == Output::Table || store.table_source.is_some();
    let is_custom = node.operator.state == State::Custom;
    match (store.settings.kind(), &store.spec.kind, store.ttl) {
        (_, StoreKind::Window { retention_ms, .. }, _) => store.memory_ms.min(*retention_ms),
        (Kind::Index | Kind::HeldRecords | Kind::JoinBuffer | Kind::Suppression | Kind::UnmatchedRecords, ..) => 0,
        // A TTL does not limit an aggregate or a custom row, because each update renews it.
        (kind, _, Some(ttl)) if is_table || (kind == Kind::Processor && !is_custom) => ttl.ms,
        _ => store.memory_ms,
    }
}
