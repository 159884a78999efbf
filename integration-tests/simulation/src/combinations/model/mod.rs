//! Computes the expected output of an ordered topology in one loop over all partitions, without the real operators.
//!
//! This file models the clock and the repartition topics. `n` is always the index of a node of the plan.
//!
//! - A source record's *stamp* is the highest timestamp of its partition so far. Records are processed in stamp order.
//! - *Due work* is work that time triggers: a timer, the result of a closed window, or the expiry of a row.
//! - An operator's *hold* is how long upstream operators can delay its input. Its time lags the clock by that much.

mod joins;
mod lanes;
mod streams;
mod tables;
mod top_values;
mod windows;

use std::collections::{BTreeMap, BTreeSet};

use super::draw::is_scattered;
use super::effects::Effect;
use super::plan::{Emit, Input, Key, Op, Plan, SHARED, TableCopy, Tap, Window, Windows};

/// Earlier than any record.
const NEVER: i64 = i64::MIN / 2;
/// Later than any due work.
const FOREVER: i64 = i64::MAX / 2;
/// The maximum number of records that the model's nodes receive in one run. It keeps seeds cheap.
const MAX_STEPS: usize = 1_500;

/// A record of a stream, or an update of a table.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Record {
    pub(super) key: Key,
    pub(super) new: Option<i64>,
    old: Option<i64>,
    pub(super) time: i64,
}

impl Record {
    fn of(key: Key, value: i64, time: i64) -> Self {
        Self {
            key,
            new: Some(value),
            old: None,
            time,
        }
    }

    fn value(self) -> i64 {
        self.new.unwrap_or(0)
    }

    fn with(self, value: i64) -> Self {
        Self::of(self.key, value, self.time)
    }
}

/// The kind of due work. An operator's timers and results precede its expiries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WorkKind {
    Emit,
    Expire,
}

/// One item of due work. The derived `Ord` is the order in which an operator runs these items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DueWork {
    time: i64,
    work: WorkKind,
    partition: i32,
    /// Breaks ties as Kafka Streams does. For a window that is emitted on close, it is `(window start, false)`. For an
    /// unmatched join record, it is `(timestamp, is_left_side)`, so the right side comes first.
    rank: (i64, bool),
    key: Key,
    /// The name of a timer, or a sequence number.
    name: i64,
}

/// The state of a node in all partitions.
#[derive(Clone, Default)]
struct State {
    rows: BTreeMap<Key, Record>,
    /// Two lists of records in arrival order, such as the sides of a join.
    logs: [Vec<Record>; 2],
    due: BTreeMap<DueWork, Record>,
    /// The highest timestamp that has reached the node, by partition.
    highest: BTreeMap<i32, i64>,
    /// The unread records of the node's repartition topic, each with the lane and the partition that wrote it.
    topic: Vec<((usize, i32), Record)>,
    /// The records that a `deduplicate` has sent to the tasks of their IDs, likewise.
    returning: Vec<((usize, i32), Record)>,
    /// The updates that the foreign side of a join has not read yet, each with its side and the partition that wrote it.
    unjoined: Vec<((usize, i32), Record)>,
}

#[derive(Clone, Default)]
pub(super) struct Results {
    pub(super) output: Vec<Record>,
    /// The late records and those that taps write, each with its node.
    pub(super) side: Vec<(usize, Record)>,
    /// The clock at each record of `output`, and at each of `side`.
    pub(super) clocks: [Vec<i64>; 2],
    pub(super) effects: BTreeSet<Effect>,
    /// The number of records that were late for at least one window or row.
    pub(super) late_updates: usize,
    /// The kinds of input that occurred whose results only an exact topology defines.
    pub(super) exceptions: BTreeSet<&'static str>,
}

struct Model<'a> {
    plan: &'a Plan,
    /// For each node, its downstream nodes as `(node index, side)`. The side is the index of the child's input.
    children: Vec<Vec<(usize, usize)>>,
    states: Vec<State>,
    /// The stamp of the current source record, or the time on the clock at which the current due work runs.
    clock: i64,
    /// The node and the kind of the due work that is being run; `None` while a source record is processed.
    cause: Option<(usize, WorkKind)>,
    /// The partition of the current task.
    partition: i32,
    lanes: Vec<usize>,
    /// The lane of the current record or due work.
    lane: usize,
    /// The unread records of the repartition topics before the sinks of taps, as `((topic, lane, partition), node, record)`.
    before_sinks: Vec<((usize, usize, i32), usize, Record)>,
    shared_topics: Vec<usize>,
    steps: usize,
    max_steps: usize,
    results: Results,
}

/// Returns the input in stamp order, as `(stamp, partition, record)`.
pub(super) fn stamped_input(plan: &Plan) -> Vec<(i64, i32, Input)> {
    let mut highest = BTreeMap::new();
    let stamp = |input: &Input| {
        let partition = plan.source_partition(input);
        let time = highest.entry((input.source, partition)).or_insert(input.time);
        *time = input.time.max(*time);
        (*time, partition, *input)
    };
    let mut stamped_input: Vec<_> = plan.input.iter().map(stamp).collect();
    let ties = lanes::tie_order(plan).unwrap_or_default();
    let rank = |source| ties.iter().position(|own| *own == source);
    stamped_input.sort_by_key(|(time, partition, input)| (*time, rank(input.source), *partition));
    stamped_input
}

/// Computes the expected results. Returns `None` if the documentation leaves them undefined, or after `MAX_STEPS`.
pub(super) fn run(plan: &Plan) -> Option<Results> {
    let is_edited = plan.exact.iter().any(|exact| !exact.edits.is_empty());
    run_within(plan, if is_edited { usize::MAX } else { MAX_STEPS })
}

/// Like [`run`], for a plan that cannot be drawn again.
pub(super) fn run_whole(plan: &Plan) -> Option<Results> {
    run_within(plan, usize::MAX)
}

fn run_within(plan: &Plan, max_steps: usize) -> Option<Results> {
    lanes::tie_order(plan)?;
    let mut model = Model {
        plan,
        children: vec![Vec::new(); plan.nodes.len()],
        states: vec![State::default(); plan.nodes.len()],
        clock: NEVER,
        cause: None,
        partition: 0,
        lanes: lanes::of_nodes(plan),
        lane: 0,
        before_sinks: Vec::new(),
        shared_topics: lanes::shared_topics(plan),
        steps: 0,
        max_steps,
        results: Results::default(),
    };
    for (n, node) in plan.nodes.iter().enumerate() {
        for (side, input) in node.inputs.iter().enumerate() {
            // A terminal operator is a sibling of what follows it, and siblings get a record in the order of their declaration.
            let mut parent = *input;
            while matches!(plan.nodes[parent].op, Op::Tap(tap) if tap != Tap::Peek) {
                parent = plan.nodes[parent].inputs[0];
            }
            model.children[parent].push((n, side));
        }
    }
    for (time, partition, input) in stamped_input(plan) {
        let moves_clock = !lanes::is_off_clock(plan, input.source);
        if moves_clock {
            model.run_due_work(time);
        }
        (model.clock, model.cause, model.partition) = (time, None, partition);
        if plan.producers(input.source).is_repartitioned {
            model.partition = plan.internal_partition(input.key);
        }
        model.lane = model.lanes[input.source];
        model.receive(
            input.source,
            0,
            Record::of(Key::plain(input.key), input.value, input.time),
        );
        if moves_clock {
            model.run_overdue_work(input.source);
        }
        model.read_topics();
    }
    if plan.closes_when_idle {
        model.run_due_work(FOREVER);
    }
    let has_exception = plan.exact.is_none() && !model.results.exceptions.is_empty();
    (!model.is_too_long() && !has_exception).then_some(model.results)
}

impl Model<'_> {
    fn is_too_long(&self) -> bool {
        self.steps > self.max_steps
    }

    /// Runs all work that is due on the clock at or before `until`, in stamp order.
    fn run_due_work(&mut self, until: i64) {
        loop {
            let first = |(n, state): (usize, &State)| {
                let due = *state.due.keys().next()?;
                Some((due.time + self.plan.nodes[n].hold, n, due))
            };
            let next = self.states.iter().enumerate().filter_map(first).min();
            let Some((time, n, first)) = next.filter(|(time, ..)| *time <= until) else {
                return;
            };
            (self.clock, self.cause, self.partition) = (time, Some((n, first.work)), first.partition);
            while self.run_one(n, first.work, first.time) {}
            self.run_overdue_work(n + 1);
            self.read_topics();
        }
    }

    /// Runs work that was already due when it was scheduled, in the current partition, for node `from` and later nodes.
    fn run_overdue_work(&mut self, from: usize) {
        (from..self.states.len()).for_each(|n| self.run_overdue_of(n));
    }

    fn run_overdue_of(&mut self, n: usize) {
        for work in [WorkKind::Emit, WorkKind::Expire] {
            while !self.states[n].due.is_empty() && self.run_one(n, work, self.time(n, work)) {}
        }
    }

    fn run_one(&mut self, n: usize, work: WorkKind, until: i64) -> bool {
        let reached = self.states[n].due.iter().take_while(|(due, _)| due.time <= until);
        let mut own = reached.filter(|(due, _)| due.work == work && due.partition == self.partition);
        let Some((&due, &record)) = own.next() else {
            return false;
        };
        self.states[n].due.remove(&due);
        let interrupted = std::mem::replace(&mut self.lane, self.lanes[n]);
        match (work, self.plan.nodes[n].op) {
            (_, Op::TopValues { n: length, weights, .. }) => self.expire_weights(n, (length, weights), due, record),
            (WorkKind::Expire, _) => self.expire(n, due),
            (_, Op::Timers(timers)) => self.fire_timer(n, timers, due),
            (_, Op::Lookup { left, .. }) => self.look_up(n, left, record),
            _ => self.forward(n, record),
        }
        self.lane = interrupted;
        true
    }

    /// Delivers the unread records of all repartition topics, in node order. Within a topic, writers go by lane and partition.
    fn read_topics(&mut self) {
        for n in 0..self.states.len() {
            self.read_returns(n);
            if let Op::ForeignKey { left } = self.plan.nodes[n].op {
                self.read_subscriptions(n, left);
            }
            let mut records = std::mem::take(&mut self.states[n].topic);
            let partition = |record: &Record| match self.plan.nodes[n].op {
                Op::ManyKeys => 0,
                _ => self.plan.internal_partition(record.key.id),
            };
            records.sort_by_key(|(writer, record)| (partition(record), *writer));
            for (_, record) in records {
                (self.lane, self.partition) = (self.lanes[n], self.plan.internal_partition(record.key.id));
                match self.plan.nodes[n].op {
                    Op::Regroup { deletes_empty, .. } => self.aggregate_group(n, deletes_empty, record),
                    Op::ForeignKey { .. } | Op::TableCopy(_) => self.update_table(n, record, record.new),
                    Op::TopN { n: length, .. } => self.merge_ranking(n, length, record),
                    _ => self.forward(n, record),
                }
                self.run_overdue_work(n);
            }
        }
        self.read_returns(self.states.len());
        self.before_sinks.sort_by_key(|(writer, ..)| *writer);
        for (_, n, record) in std::mem::take(&mut self.before_sinks) {
            self.write_side(n, record);
        }
        (0..self.states.len()).for_each(|n| self.remember_table(n));
    }

    /// Delivers the records of each `deduplicate` whose topics upstream all precede node `next`. A record returns to its task,
    /// and precedes the other topics there.
    fn read_returns(&mut self, next: usize) {
        for n in 0..self.states.len() {
            let is_unread = |topic: &usize| *topic >= next && self.plan.nodes[*topic].op.has_repartition_topic();
            if let Op::Deduplicate { within, id } = self.plan.nodes[n].op
                && !self.states[n].returning.is_empty()
                && !self.plan.upstream(n).iter().any(is_unread)
            {
                let mut records = std::mem::take(&mut self.states[n].returning);
                records.sort_by_key(|(writer, _)| *writer);
                for ((_, partition), record) in records {
                    (self.lane, self.partition) = (self.lanes[n], partition);
                    self.deduplicate(n, within, id, record);
                    self.run_overdue_work(n);
                }
            }
        }
    }

    /// Returns the current time of an operator that has due work. Work with equal due times runs in node order. While
    /// the work of an earlier node runs, this operator has not reached that time yet and is one millisecond behind.
    fn time(&self, n: usize, work: WorkKind) -> i64 {
        let has_not_run = self.cause.is_some_and(|cause| cause < (n, work));
        self.clock - self.plan.nodes[n].hold - i64::from(has_not_run)
    }

    /// Advances the time of an operator without due work to a record's `timestamp`. Returns that time minus the hold.
    fn observe(&mut self, n: usize, timestamp: i64) -> i64 {
        let highest = self.states[n].highest.entry(self.partition).or_insert(NEVER);
        *highest = timestamp.max(*highest);
        let (highest, node) = (*highest, &self.plan.nodes[n]);
        let allows_backdating = self.plan.exact.is_some() && !matches!(node.op, Op::Deduplicate { .. });
        highest - node.hold - if allows_backdating { self.backdating(n) } else { 0 }
    }

    /// Returns the gaps of the sessions upstream, because the tombstone of an extended session has its old timestamp.
    fn backdating(&self, n: usize) -> i64 {
        let node = &self.plan.nodes[n];
        let of_input = |input: &usize| match self.plan.nodes[*input].op {
            Op::Window(Window {
                windows: Windows::Session(gap),
                emit: Emit::Updates,
                ..
            }) => gap + self.backdating(*input),
            Op::Window(window) if window.emit != Emit::Updates => 0,
            _ => self.backdating(*input),
        };
        let inputs = node.inputs.iter().take(if node.op.only_reads_table() { 1 } else { 2 });
        inputs.map(of_input).max().unwrap_or(0)
    }

    fn due(&self, time: i64, work: WorkKind, key: Key, name: i64) -> DueWork {
        DueWork {
            time,
            work,
            partition: self.partition,
            rank: (0, false),
            key,
            name,
        }
    }

    /// Holds a record back until `time`. Records of a key that are due at the same time keep their order.
    fn hold_until(&mut self, n: usize, time: i64, record: Record) {
        let due = self.due(time, WorkKind::Emit, record.key, self.steps as i64);
        self.states[n].due.insert(due, record);
    }

    fn send(&mut self, n: usize, record: Record) {
        // The updates of a table keep their order, whichever lane causes them.
        let is_stream = matches!(self.plan.nodes[n].op, Op::Repartition { .. } | Op::ManyKeys);
        let lane = if is_stream { self.lane } else { 0 };
        self.states[n].topic.push(((lane, self.partition), record));
    }

    fn late(&mut self, n: usize, record: Record) {
        self.results.late_updates += 1;
        self.write_side(n, record);
    }

    fn write_side(&mut self, n: usize, record: Record) {
        if self.plan.writes(self.clock, false) {
            self.results.side.push((n, record));
            self.results.clocks[1].push(self.clock);
        }
    }

    fn tap(&mut self, n: usize, record: Record) {
        match self.plan.side_topic(n, record.value()) {
            None => _ = self.results.effects.insert((n, record.key.id, record.value())),
            // Sinks that need no shared repartition have one writer for each key, so it makes no difference to them.
            Some(topic) if topic == SHARED || is_scattered(self.plan, n) => {
                self.before_sinks
                    .push(((self.shared_topics[n], self.lane, self.partition), n, record));
            }
            Some(_) => self.write_side(n, record),
        }
        self.forward(n, record);
    }

    fn forward(&mut self, n: usize, record: Record) {
        if n == self.plan.output_node() && self.plan.writes(self.clock, true) {
            self.results.output.push(record);
            self.results.clocks[0].push(self.clock);
        }
        for child in 0..self.children[n].len() {
            let (child, side) = self.children[n][child];
            self.receive(child, side, record);
        }
    }

    fn receive(&mut self, n: usize, side: usize, record: Record) {
        self.steps += 1;
        if self.is_too_long() {
            return;
        }
        let (op, algebra) = (self.plan.nodes[n].op, self.plan.nodes[n].algebra);
        let (id, value) = (record.key.id, record.value());
        match op {
            Op::Source { .. } | Op::Merge | Op::Punctuate { .. } => self.forward(n, record),
            Op::Filter { modulus, .. } if algebra.keeps(id, value, modulus) => self.forward(n, record),
            Op::Filter { .. } => {}
            Op::FlatMap => {
                for copy in algebra.copies(id, value) {
                    self.forward(n, record.with(copy));
                }
            }
            Op::SelectKey { keys, by } => {
                for (key, value) in algebra.rekeyed(by, id, value, keys) {
                    self.forward(n, Record::of(Key::plain(key), value, record.time));
                }
            }
            Op::Tap(_) => self.tap(n, record),
            Op::ToStream => {
                let value = algebra.update(record.key, record.new);
                self.forward(n, Record::of(Key::plain(id), value, record.time));
            }
            Op::Repartition { .. } | Op::ManyKeys | Op::TableCopy(TableCopy::Repartitioned) => self.send(n, record),
            // The results keep the order in which their keys were read.
            Op::ManyResult => self.states[n].topic.push(((0, 0), record)),
            Op::TableCopy(_) => self.update_table(n, record, record.new),
            Op::GlobalJoin { versioned, inner } => self.join_global(n, versioned, inner, record),
            Op::Timers(timers) => self.process_keyed(n, timers, record),
            Op::Async { calls, .. } => self.call(n, calls, record),
            Op::Rolling(op) => self.rolling(n, op, side, record),
            Op::Deduplicate { .. } if lanes::makes_round_trip(self.plan, n) => {
                self.states[n].returning.push(((self.lane, self.partition), record));
            }
            Op::Deduplicate { within, id } => self.deduplicate(n, within, id, record),
            Op::Collections { ttl, .. } => self.collect(n, ttl, record),
            Op::Window(window) => self.aggregate_windows(n, window, record),
            Op::Join(join) => self.join_streams(n, join, side, record),
            Op::Lookup { left, grace } if side == 0 => self.join_table(n, left, grace, record),
            Op::LookupBeforeUpdate if side == 0 => self.look_up(n, true, record),
            Op::ManyRows { .. } if side == 0 => self.join_many(n, record),
            Op::Lookup { .. } | Op::LookupBeforeUpdate | Op::ManyRows { .. } => {}
            Op::TableJoin(join) => self.join_tables(n, join, side, record),
            Op::ForeignKey { left } => self.join_foreign(n, left, side, record),
            Op::SourceTable { .. } | Op::ToTable { .. } => self.update_table(n, record, algebra.row(id, value)),
            Op::TableMap { .. } => self.update_table(n, record, record.new.map(|value| algebra.tag(value, 1))),
            Op::Versioned => self.add_version(
                n,
                Record {
                    new: algebra.row(id, value),
                    ..record
                },
            ),
            Op::Aggregate { .. } => self.aggregate(n, record),
            Op::Count => self.aggregate(n, record.with(1)),
            Op::TableFilter { modulus } => self.filter_table(n, modulus, record),
            Op::Regroup { groups, .. } => self.regroup(n, groups, record),
            Op::TopValues { n: length, weights, .. } => self.add_weight(n, (length, weights), record),
            Op::TopN { groups, .. } => self.rank(n, groups, record),
            Op::TimeLimit(limit) => self.suppress(n, limit, record),
        }
    }
}
