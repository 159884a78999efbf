//! Converts a plan, which describes a random topology, to nodes. Children receive records in order of creation.
use std::collections::{BTreeMap, VecDeque};

use super::{
    super::plan::{Emit, Fold, Plan, Step, Storage, WindowKind},
    Model, Node, Operation, Topic,
    process::CountingProcessor,
    suppress::Buffer,
    table::Origin,
    windows::{Input, Windows},
};

/// A stream under construction.
#[derive(Clone, Copy)]
pub(super) struct Stream {
    pub(super) node: usize,
    /// Whether its keys may have changed since it was last partitioned.
    rekeyed: bool,
}

#[derive(Default)]
pub(super) struct GraphBuilder {
    pub(super) model: Model,
    streams: Vec<Stream>,
    tables: Vec<usize>,
    /// Maps the node of a re-keyed stream to the source of the repartition topic that its joins share.
    join_topics: BTreeMap<usize, usize>,
    /// The left and outer joins. They emit results for null keys, so upstream repartition topics keep such records.
    pub(super) joins_null_keys: Vec<usize>,
}

impl GraphBuilder {
    pub(super) fn node(&mut self, parents: &[usize], operation: Operation) -> usize {
        self.model.nodes.push(Node {
            operation,
            children: Vec::new(),
        });
        let node = self.model.nodes.len() - 1;
        for parent in parents {
            let children = &mut self.model.nodes[*parent].children;
            if !children.contains(&node) {
                children.push(node);
            }
        }
        node
    }
    pub(super) fn stream(&self, index: usize) -> Stream {
        self.streams[index % self.streams.len()]
    }
    pub(super) fn table(&self, index: usize) -> Option<usize> {
        let count = self.tables.len();
        (count > 0).then(|| self.tables[index % count])
    }
    pub(super) fn push(&mut self, node: usize, rekeyed: bool) {
        self.streams.push(Stream { node, rekeyed });
    }
    /// Adds a topic and the node that reads it, and returns both indexes.
    pub(super) fn topic(&mut self) -> (usize, usize) {
        let source = self.node(&[], Operation::Pass);
        self.model.topics.push(Topic {
            source,
            waiting: VecDeque::new(),
            global: false,
        });
        (self.model.topics.len() - 1, source)
    }
    fn repartition(&mut self, from: usize) -> usize {
        let (topic, source) = self.topic();
        self.node(
            &[from],
            Operation::Send {
                topic,
                keep_null_keys: false,
            },
        );
        source
    }
    fn partitioned(&mut self, from: Stream) -> usize {
        if from.rekeyed {
            self.repartition(from.node)
        } else {
            from.node
        }
    }
    pub(super) fn partitioned_for_join(&mut self, from: Stream) -> usize {
        if !from.rekeyed {
            return from.node;
        }
        if let Some(source) = self.join_topics.get(&from.node) {
            return *source;
        }
        let source = self.repartition(from.node);
        self.join_topics.insert(from.node, source);
        source
    }
    /// Adds a table downstream of `parent`. `operation` receives its index.
    pub(super) fn add_table(
        &mut self,
        parent: Option<usize>,
        origin: Origin,
        storage: Storage,
        operation: impl Fn(usize) -> Operation,
    ) -> usize {
        let table = self.model.add_table(origin, storage);
        let node = self.model.tables[table].node;
        self.model.nodes[node].operation = operation(table);
        if let Some(parent) = parent {
            self.model.nodes[parent].children.push(node);
        }
        self.tables.push(table);
        table
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Filter { from, letter, keep } => self.stateless(from, Operation::Filter { letter, keep }, false),
            Step::MapValues { from, by } => self.stateless(from, Operation::Map(by), false),
            Step::FlatMapValues { from } => self.stateless(from, Operation::FlatMapValues, false),
            Step::SelectKey { from, by } => self.stateless(from, Operation::SelectKey(by), true),
            Step::FlatMap { from, by } => self.stateless(from, Operation::FlatMap(by), true),
            Step::Merge { from, with } => {
                let (a, b) = (self.stream(from), self.stream(with));
                let node = self.node(&[a.node, b.node], Operation::Pass);
                self.push(node, a.rekeyed || b.rekeyed);
            }
            Step::Split { from, letter } => {
                let from = self.stream(from);
                let (first, rest) = (self.node(&[], Operation::Pass), self.node(&[], Operation::Pass));
                self.node(&[from.node], Operation::Split { letter, first, rest });
                self.push(first, from.rekeyed);
                self.push(rest, from.rekeyed);
            }
            Step::Repartition { from } => {
                let source = self.repartition(self.stream(from).node);
                self.push(source, false);
            }
            Step::Process { from, interval, wall } => self.process(from, Some((interval, wall))),
            Step::ProcessValues { from } => self.process(from, None),
            _ => self.stateful(step),
        }
    }

    /// Adds a processor. `schedule` is the punctuation interval, and whether it is in wall-clock time.
    fn process(&mut self, from: usize, schedule: Option<(i64, bool)>) {
        let processor = self.model.processors.len();
        self.stateless(from, Operation::Process(processor), schedule.is_some());
        self.model
            .processors
            .push(CountingProcessor::new(self.model.nodes.len() - 1));
        match schedule {
            // A stream-time punctuation first fires at the first record, and a wall-clock one after one interval.
            Some((interval, false)) => self.model.stream_schedules.add(processor, 0, interval),
            Some((interval, true)) => self.model.wall_schedules.add(processor, interval, interval),
            None => {}
        }
    }

    fn stateful(&mut self, step: &Step) {
        match *step {
            Step::ToTable { from, stored } => {
                let parent = self.partitioned(self.stream(from));
                self.add_table(Some(parent), Origin::Source, rows(stored), Operation::Table);
            }
            Step::Aggregate { from, by, fold } => {
                let mut from = self.stream(from);
                if matches!(fold, Fold::Reduce) {
                    from.node = self.node(&[from.node], Operation::OnlyValues);
                }
                if let Some(by) = by {
                    from.node = self.node(&[from.node], Operation::SelectKey(by));
                    from.rekeyed = true;
                }
                let parent = self.partitioned(from);
                let input = Input::Only;
                let operation = |table| Operation::Aggregate { table, fold, input };
                self.add_table(Some(parent), Origin::Aggregate, Storage::Stored, operation);
            }
            Step::Cogroup { from, with } => {
                let parents = self.partitioned_both(from, with);
                let inputs = parents.map(|parent| self.node(&[parent], Operation::Pass));
                let fold = Fold::Text;
                let table = self.add_table(None, Origin::Aggregate, Storage::Stored, |_| Operation::Pass);
                let together = self.model.tables[table].node;
                for (node, input) in inputs.into_iter().zip([Input::First, Input::Second]) {
                    self.model.nodes[node] = Node {
                        operation: Operation::Aggregate { table, fold, input },
                        children: vec![together],
                    };
                }
            }
            Step::Windowed {
                from,
                kind,
                grace,
                emit,
            } => {
                let parent = self.partitioned(self.stream(from));
                let on_close = emit == Emit::Close && kind.closes();
                self.windowed(&[(parent, Input::Only)], Windows::new(kind, grace, on_close));
                self.windows_to_stream(kind, grace, emit);
            }
            Step::CogroupWindowed {
                from,
                with,
                kind,
                grace,
                emit,
            } => {
                let [one, two] = self.partitioned_both(from, with);
                let inputs = [(one, Input::First), (two, Input::Second)];
                self.windowed(&inputs, Windows::new(kind, grace, false));
                self.windows_to_stream(kind, grace, emit);
            }
            _ => self.join(step),
        }
    }
    fn partitioned_both(&mut self, from: usize, with: usize) -> [usize; 2] {
        let (from, with) = (self.stream(from), self.stream(with));
        [self.partitioned(from), self.partitioned(with)]
    }

    /// Adds a windowed aggregation of `inputs`. The last node that it adds receives all results.
    fn windowed(&mut self, inputs: &[(usize, Input)], windows: Windows) {
        self.model.windows.push(windows);
        let windows = self.model.windows.len() - 1;
        let mut nodes = Vec::new();
        for (parent, input) in inputs {
            self.model.clocks.push(-1);
            let (clock, input) = (self.model.clocks.len() - 1, *input);
            nodes.push(self.node(&[*parent], Operation::Windows { windows, clock, input }));
        }
        self.node(&nodes, Operation::Pass);
    }
    /// Converts windowed results to a stream.
    fn windows_to_stream(&mut self, kind: WindowKind, grace: i64, emit: Emit) {
        let mut last = self.model.nodes.len() - 1;
        if emit == Emit::Suppressed && kind.closes() {
            let gap = if let WindowKind::Session { gap } = kind { gap } else { 0 };
            self.model.buffers.push(Buffer::new(true, grace + gap, None));
            last = self.node(&[last], Operation::Suppress(self.model.buffers.len() - 1));
        }
        let node = self.node(&[last], Operation::TableToStream);
        self.push(node, true);
    }

    pub(super) fn stateless(&mut self, from: usize, operation: Operation, rekeys: bool) {
        let from = self.stream(from);
        let node = self.node(&[from.node], operation);
        self.push(node, from.rekeyed || rekeys);
    }

    pub(super) fn table_step(&mut self, step: &Step) {
        match *step {
            Step::TableFilter { from, letter, stored } => {
                let Some(base) = self.table(from) else { return };
                let sends_old = self.model.enable_old_values(base, false);
                let parent = self.model.tables[base].node;
                let table = self.add_table(
                    Some(parent),
                    Origin::Filter { base, letter },
                    rows(stored),
                    Operation::Table,
                );
                self.model.tables[table].sends_old_values = sends_old;
            }
            Step::TableMapValues { from, by, stored } => {
                let Some(base) = self.table(from) else { return };
                let parent = self.model.tables[base].node;
                self.add_table(Some(parent), Origin::Map { base, by }, rows(stored), Operation::Table);
            }
            Step::TableGroup { from, by } => {
                let Some(base) = self.table(from) else { return };
                self.model.enable_old_values(base, true);
                let (topic, source) = self.topic();
                let parent = self.model.tables[base].node;
                self.node(&[parent], Operation::Group { by, topic, base });
                self.add_table(Some(source), Origin::Aggregate, Storage::Stored, Operation::FoldGroup);
            }
            Step::Suppress { from, wait, capacity } => {
                let base = self.table(from).filter(|base| !self.model.has_history(*base));
                let Some(base) = base else { return };
                self.model.enable_old_values(base, true);
                let buffer = self.model.buffers.len();
                self.model.buffers.push(Buffer::new(false, wait, capacity));
                let parent = self.model.tables[base].node;
                let origin = Origin::Suppressed { base, buffer };
                self.add_table(Some(parent), origin, Storage::OnDemand, |_| Operation::Suppress(buffer));
            }
            Step::ToStream { from } => {
                let Some(base) = self.table(from) else { return };
                let parent = self.model.tables[base].node;
                let node = self.node(&[parent], Operation::TableToStream);
                self.push(node, false);
            }
            _ => unreachable!("not a step of a table: {step:?}"),
        }
    }

    /// Returns whether a left or outer join is downstream of the node.
    fn leads_to_null_keys(&self, node: usize, seen: &mut Vec<usize>) -> bool {
        if self.joins_null_keys.contains(&node) {
            return true;
        }
        if seen.contains(&node) {
            return false;
        }
        seen.push(node);
        let this = &self.model.nodes[node];
        let downstream: Vec<usize> = match &this.operation {
            Operation::Send { topic, .. } | Operation::Group { topic, .. } => vec![self.model.topics[*topic].source],
            Operation::Split { first, rest, .. } => vec![*first, *rest],
            Operation::JoinStream { join, .. } => vec![self.model.joins[*join].out],
            Operation::JoinRows { table, .. } => vec![self.model.tables[*table].node],
            Operation::Subscribe(join) => vec![self.model.topics[self.model.foreign[*join].registration].source],
            Operation::StoreSubscription(join) | Operation::NotifySubscribers(join) => {
                vec![self.model.topics[self.model.foreign[*join].response].source]
            }
            Operation::Respond(join) => vec![self.model.tables[self.model.foreign[*join].result].node],
            _ => Vec::new(),
        };
        let mut downstream = downstream.iter().chain(&this.children);
        downstream.any(|next| self.leads_to_null_keys(*next, seen))
    }
}

pub(super) fn rows(stored: bool) -> Storage {
    if stored { Storage::Stored } else { Storage::OnDemand }
}

pub(super) fn model(plan: &Plan) -> Model {
    let mut builder = GraphBuilder::default();
    builder.model.stream_time = -1;
    for _ in 0..plan.streams {
        let (_, source) = builder.topic();
        builder.push(source, false);
    }
    for storage in &plan.tables {
        let (_, source) = builder.topic();
        builder.add_table(Some(source), Origin::Source, *storage, Operation::Table);
    }
    for global in 0..plan.globals {
        let (topic, source) = builder.topic();
        builder.model.topics[topic].global = true;
        builder.model.nodes[source].operation = Operation::Global(global);
        builder.model.globals.push(BTreeMap::new());
    }
    for step in &plan.steps {
        builder.step(step);
    }
    for (index, stream) in builder.streams.clone().into_iter().enumerate() {
        builder.node(&[stream.node], Operation::Write(format!("of-stream-{index}")));
    }
    for (index, table) in builder.tables.clone().into_iter().enumerate() {
        let parent = builder.model.tables[table].node;
        builder.node(&[parent], Operation::Write(format!("of-table-{index}")));
    }
    for node in 0..builder.model.nodes.len() {
        let keeps = builder.leads_to_null_keys(node, &mut Vec::new());
        if let Operation::Send { keep_null_keys, .. } = &mut builder.model.nodes[node].operation {
            *keep_null_keys = keeps;
        }
    }
    builder.model
}
