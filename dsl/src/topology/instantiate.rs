//! Creates the operators of a task from the topology, children before parents.
//!
//! A *port* is the input of an operator, to which its parents forward records. *Hooks* are the callbacks that an
//! operator registers with its task, such as `init`, `flush` and `close`.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use crate::engine::{
    AnyPort, Clocks, GraphOptions, GraphPart, NodeFactory, NodeScope, ProcessError, ProcessErrorKind, SinkIndex,
    SourcePort, TaskContext, TaskEnvironment, TaskGraph, TopicRef,
    backfill::Backfill,
    calls::AsyncOperators,
    disorder::Disorder,
    factory::{Hooks, ReachableStore},
    following::WithholdsCalls,
    graph::SourceEntry,
    history::SkipHistory,
};

use super::{
    Topology, TopologyData, TopologyPlan,
    node::{Node, NodeKind, store_users},
};

impl TopologyPlan<'_> {
    /// Creates the operators that `options` selects.
    pub fn instantiate(
        self,
        mut environment: TaskEnvironment,
        options: GraphOptions<'_>,
    ) -> Result<TaskGraph, Box<ProcessError>> {
        let selection = select(self.0, options.part)?;
        if !matches!(options.part, GraphPart::All) && selection.2.iter().any(|sink| self.is_partitioned_by_input(sink))
        {
            Arc::make_mut(&mut environment.handlers).keep_source_bytes = true;
        }
        let is_backfilling = matches!(options.part, GraphPart::BackfillingTask(_));
        let mut graph = assemble(self.0, selection, environment, is_backfilling)?;
        options.start(&mut graph)?;
        Ok(graph)
    }
}

/// The node indices, the source topics and the sink topics of a graph.
type Selection = (Vec<usize>, Vec<TopicRef>, Vec<TopicRef>);

fn select(topology: &Topology, part: GraphPart<'_>) -> Result<Selection, Box<ProcessError>> {
    let (nodes, parts) = (&topology.inner.nodes, topology.subtopologies());
    let global_nodes = topology.inner.globals.iter().flat_map(|(_, nodes)| nodes).copied();
    let global_sources = global_nodes
        .clone()
        .flat_map(|index| nodes[index].source_topics())
        .cloned();
    let error = |node: &str, message: &str| ProcessError::new(ProcessErrorKind::Other, &node.into(), message);
    Ok(match part {
        GraphPart::Task(id) | GraphPart::BackfillingTask(id) | GraphPart::DormantTask(id) => {
            let part = parts.iter().find(|part| part.id == id);
            let part = part.ok_or_else(|| error("topology", &format!("there is no sub-topology {id}")))?;
            (part.nodes.clone(), part.sources.clone(), part.sinks.clone())
        }
        GraphPart::Global => (global_nodes.collect(), global_sources.collect(), Vec::new()),
        GraphPart::All => {
            let sources = parts.iter().flat_map(|part| part.sources.clone()).chain(global_sources);
            let sinks = parts.iter().flat_map(|part| part.sinks.clone());
            ((0..nodes.len()).collect(), sources.collect(), sinks.collect())
        }
        GraphPart::SourceTable { store, .. } => {
            let source = topology.store_named(store).and_then(|s| s.table_source.as_ref());
            let source = source.ok_or_else(|| error(store, "the store is not filled from a source topic"))?;
            let index = |name: &Arc<str>| nodes.iter().position(|node| node.name == *name);
            let members = source.nodes.iter().filter_map(index).collect();
            (members, vec![TopicRef::External(source.topic.clone())], Vec::new())
        }
        GraphPart::Source(topic) => {
            let source = nodes.iter().position(|node| node.source_topics().contains(topic));
            (Vec::from_iter(source), vec![topic.clone()], Vec::new())
        }
    })
}

fn assemble(
    topology: &Topology,
    (members, source_topics, sink_topics): Selection,
    environment: TaskEnvironment,
    is_backfilling: bool,
) -> Result<TaskGraph, Box<ProcessError>> {
    let (data, application_id) = (&*topology.inner, environment.application_id.clone());
    let context = new_context(topology, &members, environment);
    let deadlines = super::deadlines::open(data, &members, &context);
    let mut hooks: Vec<Hooks> = data.nodes.iter().map(|_| Hooks::default()).collect();
    let mut ports: Vec<Option<AnyPort>> = data.nodes.iter().map(|_| None).collect();
    let mut entries: Vec<(TopicRef, Rc<dyn SourcePort>, bool)> = Vec::new();
    for index in members.iter().rev().copied() {
        let node = &data.nodes[index];
        let children = node.children.iter().copied();
        let children = children.filter_map(|n| Some((data.nodes[n].name.clone(), ports[n].as_ref()?)));
        let topic = node.sink_topic();
        let sink = sink_topics.iter().position(|known| Some(known) == topic);
        let is_only_user = |store: &Arc<str>| store_users(&data.nodes, store).count() == 1;
        let mut scope = NodeScope {
            name: &node.name,
            context: &context,
            children: children.collect(),
            stores: &node.stores,
            owns_stores: node.stores.iter().all(is_only_user),
            is_backfilling,
            sink: sink.and_then(|n| u32::try_from(n).ok()).map(SinkIndex),
            writes_internal_topic: matches!(topic, Some(TopicRef::Internal(_))),
            sink_topic: topic.map(|topic| topic.full_name(&application_id).into()),
            by_input_key: &topology.by_input_key,
            repartition_topics: data.analysis.repartition_topics(),
            hooks: &mut hooks[index],
            reachable: &reachable_stores(data, &node.stores),
        };
        match &node.kind {
            NodeKind::Source {
                topics,
                factory,
                global,
                ..
            } => {
                let port = factory.instantiate(&mut scope)?;
                entries.extend(topics.refs().into_iter().map(|topic| (topic, port.clone(), *global)));
            }
            NodeKind::Processor { factory } | NodeKind::Sink { factory, .. } => {
                let port = instantiate_operator(topology, node, &**factory, &mut scope)?;
                ports[index] = Some(port);
            }
        }
    }

    let timed = super::time_flow::timed_nodes(data, &context, &hooks, &source_topics, &sink_topics);
    let async_operators = super::holding::async_operator_nodes(&data.nodes, &context, &hooks, &timed);
    let parts = hooks.iter_mut().map(|hooks| std::mem::take(&mut hooks.table)).collect();
    let entries = source_topics
        .iter()
        .filter_map(|t| source_entry(t, &entries, data, &context));
    let (entries, hooks) = (entries.collect(), combine_hooks(hooks));
    let calls = AsyncOperators::new(context.clone(), async_operators.into());
    Ok(TaskGraph {
        clocks: Clocks::new(context.clone(), timed, calls.clone(), hooks.caches.clone()),
        calls,
        last_source: Default::default(),
        announcements: context.shared(""),
        _deadlines: deadlines,
        context,
        source_topics,
        sink_topics,
        entries,
        hooks,
        backfill: Backfill {
            parts,
            ..Backfill::default()
        },
        headers: RefCell::new(Headers::new()),
    })
}

fn instantiate_operator(
    topology: &Topology,
    node: &Node,
    factory: &dyn NodeFactory,
    scope: &mut NodeScope<'_>,
) -> Result<AnyPort, Box<ProcessError>> {
    let (data, context, feeds_join) = (&*topology.inner, scope.context, scope.feeds_join());
    let mut port = factory.instantiate(scope)?;
    port.feeds_join |= feeds_join;
    port.only_writes |= node.is_sink();
    let wrapper = data.wrapper.as_ref().filter(|_| !node.is_sink());
    if let Some(around) = wrapper.and_then(|w| w.wrap(&node.name, context.task_id())) {
        context.wrap(&node.name, around.clone());
        port = port.wrapped(&node.name, around);
    }
    if let Some(exit) = data.request_plan.exits.get(&node.name) {
        port = port.wrapped(&node.name, Rc::new(exit.clone()));
    }
    if topology.plan().is_version() && node.has_side_effect() {
        port = port.wrapped(&node.name, Rc::new(WithholdsCalls));
    }
    if data.history.skipping.contains(&node.name) {
        port = port.wrapped(&node.name, Rc::new(SkipHistory));
    }
    if let Some(switch) = scope.switch() {
        port = port.wrapped(&node.name, switch);
    }
    Ok(port.gated(context, &node.name))
}

fn new_context(topology: &Topology, members: &[usize], environment: TaskEnvironment) -> Rc<TaskContext> {
    let data = &*topology.inner;
    let source_errors = super::source_errors::by_topic(data, members, &environment.application_id);
    let mut context = TaskContext::new(environment, source_errors);
    context.keeps_input_keys = members.first().is_some_and(|node| topology.keeps_input_keys(*node));
    context.retracts_emitted = data.event_time.exact;
    let has_event_time_settings = data.event_time != super::EventTime::default();
    context.time.has_event_time_settings.set(has_event_time_settings);
    context.time.emits_promptly.set(has_event_time_settings);
    context.requests.plan = data.request_plan.clone();
    context.exact_rules = data.analysis.exact_rules.clone();
    if data.event_time.exact {
        let stores = members.iter().flat_map(|n| &data.nodes[*n].stores);
        for store in stores.filter_map(|store| context.state().versioned(store)) {
            store.keep_tombstones();
            store.keep_newest_versions();
        }
    }
    let depends_on_time = data.nodes.iter().any(|node| data.depends_on_time(node));
    context.warnings.reports_jumps.set(depends_on_time);
    context.poll.delayed_nodes = super::holding::delayed_nodes(&data.nodes);
    Rc::new(context)
}

fn source_entry(
    topic: &TopicRef,
    ports: &[(TopicRef, Rc<dyn SourcePort>, bool)],
    data: &TopologyData,
    cx: &TaskContext,
) -> Option<SourceEntry> {
    let (_, port, global) = ports.iter().find(|(t, ..)| t == topic)?;
    let need = data.analysis.order_needs.iter().find(|(t, _)| t == topic);
    Some(SourceEntry {
        port: port.clone(),
        topic: topic.full_name(cx.application_id()).into(),
        global: *global,
        disorder: need.map(|(_, need)| Disorder::new(need.clone(), topic.is_pattern(), cx)),
    })
}

/// Combines the hooks of all nodes in topology order. The operators were created in the reverse order.
fn combine_hooks(per_node: Vec<Hooks>) -> Hooks {
    let mut all = Hooks::default();
    for hooks in per_node {
        all.init.extend(hooks.init);
        all.flush.extend(hooks.flush);
        all.before_promise.extend(hooks.before_promise);
        all.acknowledged.extend(hooks.acknowledged);
        all.caches.extend(hooks.caches);
        all.close.extend(hooks.close);
        all.metadata.extend(hooks.metadata);
        all.edges.get_mut().extend(hooks.edges.into_inner());
    }
    all
}

/// Returns the stores that a node may use: its connected `stores` and all global stores.
fn reachable_stores<'a>(data: &'a TopologyData, stores: &[Arc<str>]) -> Vec<ReachableStore<'a>> {
    let connected = data.stores.iter().filter(|s| stores.contains(&s.spec.name));
    let all = connected.chain(&data.global_store_builders);
    all.map(|store| ReachableStore {
        spec: &store.spec,
        serdes: store.serdes.as_ref(),
    })
    .collect()
}
