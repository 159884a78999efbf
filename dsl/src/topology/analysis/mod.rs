//! Derives ordering, clocks, deadlines and routes from the graph, once its topic names are final.
//!
//! - `flow` derives what reaches each node. `rules/` compares that with what the node needs.
//! - `ordering` groups inputs that wait for each other into *lanes*.
//! - `clocks` decides which operators follow the clock of their lane, and how far each stays behind.
//! - `time_flow` keeps each clock behind the results that are still held upstream.
//! - `time_dependence` finds the tasks that a thread must merge by timestamp.
//! - `deadlines` decides which records advance the clock of a store with timers or a TTL.
//! - `order_needs` finds the sources whose records must not be behind their partition.
//! - `changelog_order` orders the changelogs from downstream to upstream, for at-least-once.
//! - `outputs` finds the tasks that write each output topic, and how far its timestamps can be behind them.
//! - `own_updates` reorders the children of a fork or the topics of a lane.
//! - `ties` orders the source topics for records with equal timestamps.
//! - `timings` collects what is known about the time of each source topic.
//! - `exact_rules` derives the rules that an exact topology applies at run time.
pub(crate) mod changelog_order;
mod clocks;
pub(super) mod deadlines;
mod exact_rules;
pub(super) mod flow;
pub(crate) mod keyed_inputs;
pub(super) mod order_needs;
pub(crate) mod ordering;
pub(crate) mod outputs;
pub(super) mod own_updates;
pub(crate) mod routes;
mod ties;
pub(crate) mod time_dependence;
pub(super) mod time_flow;
pub(crate) mod timings;

use std::{collections::HashMap, sync::Arc};

use super::{
    ChangelogOrder, EventTime, HistoryPlan, InterleavingPlan, InternalTopic, KeyedInputs, OrderPlan, Route,
    StoreBuilder, Subtopology, TopicRef, TopologyPlan, TopologyWriter, group,
    node::{Node, async_settings},
    rules::{self, Plan},
    time_flow::TimeFlow,
};
use crate::engine::{disorder::OrderNeed, exact::ExactRules, mutants::is_injected};

/// The results that all tasks of a topology share.
pub(crate) struct Analysis {
    pub(super) exact_rules: ExactRules,
    pub(super) order_needs: Vec<(TopicRef, Arc<OrderNeed>)>,
    time: TimeFlow,
    order: OrderPlan,
    clocks: clocks::ClockPlan,
    keyed_inputs: Vec<KeyedInputs>,
    /// By store.
    changelog_orders: HashMap<Arc<str>, ChangelogOrder>,
    /// By source node. The responses of a foreign-key join share the route of its primary table.
    routes: HashMap<Arc<str>, Arc<Route>>,
    repartition_topics: HashMap<Arc<str>, InternalTopic>,
}

/// The part of the analysis that decides the violations and hazards.
pub(super) struct Checked {
    /// The nodes of each sub-topology and global store, by its ID.
    pub(super) groups: Vec<Vec<usize>>,
    flows: Vec<flow::Flow>,
    time: TimeFlow,
    order: OrderPlan,
    lanes: Vec<Option<usize>>,
    conflicts: Vec<ordering::Conflict>,
}

impl Checked {
    /// Also adds violations and hazards to `writer`.
    pub(super) fn new(writer: &mut TopologyWriter, flows: Vec<flow::Flow>) -> Self {
        let groups = group::groups(writer);
        let time = TimeFlow::new(&writer.nodes, &writer.stores, &flows);
        let (mut order, lanes, conflicts) = ordering::plan(writer, &groups, &time);
        own_updates::apply(writer, &mut order, &lanes);
        if let Some(sources) = ties::reorder(writer, &order.sources) {
            (order.sources, order.has_moved_tables) = (sources, true);
        }
        let checked = Self {
            groups,
            flows,
            time,
            order,
            lanes,
            conflicts,
        };
        let hazards = rules::check(&checked.plan(writer));
        writer.hazards.extend(hazards);
        checked
    }

    fn plan<'a>(&'a self, writer: &'a TopologyWriter) -> Plan<'a> {
        Plan {
            writer,
            nodes: &writer.nodes,
            flows: &self.flows,
            time: &self.time,
            order: &self.order,
            lanes: &self.lanes,
            conflicts: &self.conflicts,
        }
    }
}

impl Analysis {
    /// Also extends the retention of stores whose clocks lag.
    pub(super) fn new(writer: &mut TopologyWriter, subtopologies: &mut [Subtopology], checked: Checked) -> Self {
        let exact_rules = exact_rules::plan(&checked.plan(writer));
        let Checked { time, mut order, .. } = checked;
        if writer.event_time.exact {
            timings::complete(writer, &mut order.timings);
        }
        let clocks = clocks::plan(writer, subtopologies, &order, &time);
        let (nodes, stores) = (&writer.nodes, &writer.stores);
        if writer.event_time != EventTime::default() {
            clocks::extend_retention(nodes, &clocks, subtopologies, writer.event_time.exact);
        }
        let order_of = |store: &StoreBuilder| Some((store.spec.name.clone(), ChangelogOrder::of(store, writer)?));
        let repartition_topic = |node: &Node| match node.source_topics().last()? {
            TopicRef::Internal(topic) => Some((node.name.clone(), topic.clone())),
            _ => None,
        };
        Self {
            exact_rules,
            order_needs: order_needs::find(writer),
            time,
            order,
            clocks,
            keyed_inputs: keyed_inputs::find(writer),
            changelog_orders: stores.iter().filter_map(order_of).collect(),
            routes: std::mem::take(&mut writer.hashed_sources),
            repartition_topics: nodes.iter().filter_map(repartition_topic).collect(),
        }
    }

    pub(super) fn time(&self) -> &TimeFlow {
        &self.time
    }

    /// Whether the clock of a lane triggers the due work of a node, which then has the stamp of its due time.
    pub(super) fn has_scheduled_work(&self, node: usize) -> bool {
        self.clocks.get(&node).is_some_and(|clock| clock.lane.is_some())
    }

    /// Returns the repartition topics, by the name of their source node.
    pub(super) fn repartition_topics(&self) -> &HashMap<Arc<str>, InternalTopic> {
        &self.repartition_topics
    }
}

impl<'a> TopologyPlan<'a> {
    pub fn order_plan(self) -> &'a OrderPlan {
        self.0
            .version
            .as_ref()
            .map_or(&self.0.inner.analysis.order, |version| &version.order)
    }

    /// Returns the longest `max_delay` of any source.
    pub fn longest_delay(self) -> std::time::Duration {
        timings::longest_delay(&self.order_plan().timings, self.0.event_time())
    }

    /// Returns how long a partition of a source topic is awaited: its `max_delay`, or its bound if that is longer.
    pub fn wait_for(self, topic: &str) -> std::time::Duration {
        let order = self.order_plan();
        let delay = order.timings.get(topic).and_then(|timing| timing.max_delay);
        let bound = order.sort_bounds.get(topic).copied().unwrap_or_default();
        delay.unwrap_or(self.0.event_time().producer_delay()).max(bound)
    }

    pub fn history_plan(self) -> &'a HistoryPlan {
        &self.0.inner.history
    }

    pub fn keyed_inputs(self) -> &'a [KeyedInputs] {
        &self.0.inner.analysis.keyed_inputs
    }

    /// Returns when a store's changes are logged without transactions, or `None` if they can be logged immediately.
    pub fn changelog_order(self, store: &str) -> Option<&'a ChangelogOrder> {
        let order = self.0.inner.analysis.changelog_orders.get(store);
        order.filter(|_| !is_injected("TimerChangesNotHeld"))
    }

    /// Returns a plan for each sub-topology that needs one. It is empty if no result depends on the order of tasks.
    pub fn interleaving(self) -> Vec<InterleavingPlan> {
        match self.is_version() {
            // A promotion stops tasks one by one, so they must not wait for each other's records.
            true => Vec::new(),
            false => time_dependence::plan(&self.0.inner),
        }
    }

    /// Whether a sub-topology has windows, stream joins or other operators with a clock.
    pub fn has_clocks(self, subtopology: &Subtopology) -> bool {
        subtopology
            .nodes
            .iter()
            .any(|n| self.0.inner.analysis.time.has_clock(*n))
    }

    /// Whether the topology has timers or a TTL.
    pub fn has_deadlines(self) -> bool {
        self.0.inner.stores.iter().any(StoreBuilder::has_deadlines)
    }

    /// Returns how often time may have to advance after the input has ended, until every operator has fired its timers.
    pub fn timer_passes(self) -> usize {
        /// A timer that postpones another needs one more pass. In a cycle, further passes would fire new timers instead.
        const POSTPONEMENTS: usize = 1_000;
        let (time, parts) = (&self.0.inner.analysis.time, self.0.subtopologies());
        let is_read = |topic| parts.iter().any(|part| part.sources.contains(topic));
        let mut outputs = parts.iter().flat_map(|part| &part.sinks);
        let may_cycle = outputs.any(|topic| matches!(topic, super::TopicRef::External(_)) && is_read(topic));
        match self.0.inner.stores.iter().any(|store| store.timer_keys.is_some()) {
            true if may_cycle => time.due_work_nodes.len(),
            true => time.due_work_nodes.len() + POSTPONEMENTS,
            false => 0,
        }
    }

    /// Whether the topology has an async operator.
    pub fn has_async(self) -> bool {
        self.0.inner.nodes.iter().any(|node| async_settings(node).is_some())
    }

    pub fn has_requests(self) -> bool {
        self.0.inner.nodes.iter().any(Node::stores_replies)
    }

    /// Whether a source topic is read with `StreamsBuilder::requests`, without a repartition.
    pub fn reads_requests(self, topic: &str) -> bool {
        let (nodes, topic) = (&self.0.inner.nodes, TopicRef::External(topic.into()));
        let readers = nodes.iter().filter(|node| node.source_topics().contains(&topic));
        readers
            .flat_map(|node| &node.children)
            .any(|n| nodes[*n].stores_replies())
    }
}
