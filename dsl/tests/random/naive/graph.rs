//! Converts a plan, which describes a random topology, to nodes. Children receive records in order of creation.
use std::collections::{BTreeMap, VecDeque};

use super::{
    super::plan::{Emit, Fold, Plan, Rows, Step, WindowKind},
    Node, Operation, Topic, World,
    process::Counting,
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
    pub(super) world: World,
    streams: Vec<Stream>,
    tables: Vec<usize>,
    /// Maps the node of a re-keyed stream to the source of the repartition topic that its joins share.
    join_topics: BTreeMap<usize, usize>,
    /// The left and outer joins. They emit results for null keys, so upstream repartition topics keep such records.
    pub(super) joins_null_keys: Vec<usize>,
}

impl GraphBuilder {
    pub(super) fn node(&mut self, parents: &[usize], operation: Operation) -> usize {
        self.world.nodes.push(Node {
            operation,
            children: Vec::new(),
        });
        let node = self.world.nodes.len() - 1;
        for parent in parents {
            let children = &mut self.world.nodes[*parent].children;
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
        self.world.topics.push(Topic {
            source,
            waiting: VecDeque::new(),
            global: false,
        });
        (self.world.topics.len() - 1, source)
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
        kept: Rows,
        operation: impl Fn(usize) -> Operation,
    ) -> usize {
        let table = self.world.add_table(origin, kept);
        let node = self.world.tables[table].node;
        self.world.nodes[node].operation = operation(table);
        if let Some(parent) = parent {
            self.world.nodes[parent].children.push(node);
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
            Step::Process { from, every, wall } => self.process(from, Some((every, wall))),
            Step::ProcessValues { from } => self.process(from, None),
            _ => self.stateful(step),
        }
    }

    /// Adds a processor. `schedule` is the punctuation interval, and whether it is in wall-clock time.
    fn process(&mut self, from: usize, schedule: Option<(i64, bool)>) {
        let processor = self.world.processors.len();
        self.stateless(from, Operation::Process(processor), schedule.is_some());
        self.world.processors.push(Counting::at(self.world.nodes.len() - 1));
        match schedule {
            // A stream-time punctuation first fires at the first record, and a wall-clock one after one interval.
            Some((every, false)) => self.world.stream_schedules.add(processor, 0, every),
            Some((every, true)) => self.world.wall_schedules.add(processor, every, every),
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
                self.add_table(Some(parent), Origin::Aggregate, Rows::Stored, operation);
            }
            Step::Cogroup { from, with } => {
                let parents = self.partitioned_both(from, with);
                let inputs = parents.map(|parent| self.node(&[parent], Operation::Pass));
                let fold = Fold::Text;
                let table = self.add_table(None, Origin::Aggregate, Rows::Stored, |_| Operation::Pass);
                let together = self.world.tables[table].node;
                for (node, input) in inputs.into_iter().zip([Input::First, Input::Second]) {
                    self.world.nodes[node] = Node {
                        operation: Operation::Aggregate { table, fold, input },
                        children: vec![together],
                    };
                }
            }
            Step::Windowed { from, cut, grace, emit } => {
                let parent = self.partitioned(self.stream(from));
                let on_close = emit == Emit::Close && cut.closes();
                self.windowed(&[(parent, Input::Only)], Windows::new(cut, grace, on_close));
                self.windows_to_stream(cut, grace, emit);
            }
            Step::CogroupWindowed {
                from,
                with,
                cut,
                grace,
                emit,
            } => {
                let [one, two] = self.partitioned_both(from, with);
                let inputs = [(one, Input::First), (two, Input::Second)];
                self.windowed(&inputs, Windows::new(cut, grace, false));
                self.windows_to_stream(cut, grace, emit);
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
        self.world.windows.push(windows);
        let windows = self.world.windows.len() - 1;
        let mut nodes = Vec::new();
        for (parent, input) in inputs {
            self.world.clocks.push(-1);
            let (clock, input) = (self.world.clocks.len() - 1, *input);
            nodes.push(self.node(&[*parent], Operation::Windows { windows, clock, input }));
        }
        self.node(&nodes, Operation::Pass);
    }
    /// Converts windowed results to a stream.
    fn windows_to_stream(&mut self, cut: WindowKind, grace: i64, emit: Emit) {
        let mut last = self.world.nodes.len() - 1;
        if emit == Emit::Suppressed && cut.closes() {
            let gap = if let WindowKind::Session { gap } = cut { gap } else { 0 };
            self.world.buffers.push(Buffer::new(true, grace + gap, None));
            last = self.node(&[last], Operation::Suppress(self.world.buffers.len() - 1));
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
                let Some(of) = self.table(from) else { return };
                let sends_old = self.world.enable_old_values(of, false);
                let parent = self.world.tables[of].node;
                let table = self.add_table(
                    Some(parent),
                    Origin::Filter { of, letter },
                    rows(stored),
                    Operation::Table,
                );
                self.world.tables[table].sends_old_values = sends_old;
            }
            Step::TableMapValues { from, by, stored } => {
                let Some(of) = self.table(from) else { return };
                let parent = self.world.tables[of].node;
                self.add_table(Some(parent), Origin::Map { of, by }, rows(stored), Operation::Table);
            }
            Step::TableGroup { from, by } => {
                let Some(of) = self.table(from) else { return };
                self.world.enable_old_values(of, true);
                let (topic, source) = self.topic();
                let parent = self.world.tables[of].node;
                self.node(&[parent], Operation::Group { by, topic, of });
                self.add_table(Some(source), Origin::Aggregate, Rows::Stored, Operation::Ungroup);
            }
            Step::Suppress { from, wait, most } => {
                let of = self.table(from).filter(|of| !self.world.has_history(*of));
                let Some(of) = of else { return };
                self.world.enable_old_values(of, true);
                let buffer = self.world.buffers.len();
                self.world.buffers.push(Buffer::new(false, wait, most));
                let parent = self.world.tables[of].node;
                let origin = Origin::Suppressed { of, buffer };
                self.add_table(Some(parent), origin, Rows::OnDemand, |_| Operation::Suppress(buffer));
            }
            Step::ToStream { from } => {
                let Some(of) = self.table(from) else { return };
                let parent = self.world.tables[of].node;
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
        let this = &self.world.nodes[node];
        let downstream: Vec<usize> = match &this.operation {
            Operation::Send { topic, .. } | Operation::Group { topic, .. } => vec![self.world.topics[*topic].source],
            Operation::Split { first, rest, .. } => vec![*first, *rest],
            Operation::JoinStream { join, .. } => vec![self.world.joins[*join].out],
            Operation::JoinRows { table, .. } => vec![self.world.tables[*table].node],
            Operation::Subscribe(join) => vec![self.world.topics[self.world.foreign[*join].registration].source],
            Operation::Keep(join) | Operation::NotifySubscribers(join) => {
                vec![self.world.topics[self.world.foreign[*join].response].source]
            }
            Operation::Respond(join) => vec![self.world.tables[self.world.foreign[*join].result].node],
            _ => Vec::new(),
        };
        let mut downstream = downstream.iter().chain(&this.children);
        downstream.any(|next| self.leads_to_null_keys(*next, seen))
    }
}

pub(super) fn rows(stored: bool) -> Rows {
    if stored { Rows::Stored } else { Rows::OnDemand }
}

pub(super) fn world(plan: &Plan) -> World {
    let mut builder = GraphBuilder::default();
    builder.world.stream_time = -1;
    for _ in 0..plan.streams {
        let (_, source) = builder.topic();
        builder.push(source, false);
    }
    for kept in &plan.tables {
        let (_, source) = builder.topic();
        builder.add_table(Some(source), Origin::Source, *kept, Operation::Table);
    }
    for global in 0..plan.globals {
        let (topic, source) = builder.topic();
        builder.world.topics[topic].global = true;
        builder.world.nodes[source].operation = Operation::Global(global);
        builder.world.globals.push(BTreeMap::new());
    }
    for step in &plan.steps {
        builder.step(step);
    }
    for (index, stream) in builder.streams.clone().into_iter().enumerate() {
        builder.node(&[stream.node], Operation::Write(format!("of-stream-{index}")));
    }
    for (index, table) in builder.tables.clone().into_iter().enumerate() {
        let parent = builder.world.tables[table].node;
        builder.node(&[parent], Operation::Write(format!("of-table-{index}")));
    }
    for node in 0..builder.world.nodes.len() {
        let keeps = builder.leads_to_null_keys(node, &mut Vec::new());
        if let Operation::Send { keep_null_keys, .. } = &mut builder.world.nodes[node].operation {
            *keep_null_keys = keeps;
        }
    }
    builder.world
}
