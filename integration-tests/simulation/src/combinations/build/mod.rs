//! Turns a plan (a topology and its input as plain data, see `plan.rs`) into a real `Topology`. `cargo xtask tidy`
//! checks that the code in this directory calls every DSL operator.

mod processors;
mod stateless;
mod tables;
mod windows;

use std::time::Duration;

use millstream::prelude::*;

use super::functions::{Algebra, DELETED, many_keys};
use super::plan::{GLOBAL_LEAD_MS, Identity, Join, JoinType, Key, Node, Op, Plan, late_topic, partition, source_topic};
use super::sorted::Sorting;

type Stream = KStream<i64, i64>;
type Table = KTable<i64, i64>;

/// The `max_delay` of ordered topologies. No simulated producer lags by more than this.
pub(super) const MAX_DELAY_MS: i64 = 50;
const IDLE_DELAY_MS: i64 = 200;

#[derive(Clone)]
enum BuiltNode {
    Stream(Stream),
    Table(Table),
    Windowed(KTable<Windowed<i64>, i64>),
}

/// A value that a topic can carry only in serialized form.
#[derive(serde::Serialize, serde::Deserialize)]
struct Computed {
    value: i64,
}

millstream::json_serde!(Computed);

/// Adds one node of the plan to the topology. Its methods return `None` if an input of the node has the wrong type.
struct NodeBuilder<'a> {
    plan: &'a Plan,
    builder: &'a StreamsBuilder,
    rules: Option<&'a GlobalKTable<i64, i64>>,
    built: &'a [BuiltNode],
    node: &'a Node,
    algebra: Algebra,
    /// The absolute timestamp that corresponds to time zero in the plan.
    origin: i64,
}

fn ms(duration: i64) -> Duration {
    millis(duration.unsigned_abs())
}

trait TableKey: Clone + 'static {
    fn relative(&self, origin: i64) -> Key;
}

impl TableKey for i64 {
    fn relative(&self, _: i64) -> Key {
        Key::plain(*self)
    }
}

impl TableKey for Windowed<i64> {
    fn relative(&self, origin: i64) -> Key {
        Key {
            id: self.key,
            end: self.window.end - origin,
            start: self.window.start - origin,
        }
    }
}

/// Declares the plan's first `nodes` nodes. The node with the index `output` writes the output topic.
pub(super) fn declare(plan: &Plan, nodes: usize, output: Option<usize>, origin: i64) -> Result<StreamsBuilder, String> {
    let builder = match plan.exact {
        Some(_) => StreamsBuilder::exact(),
        None => StreamsBuilder::like_kafka_streams(),
    };
    for risk in plan.exact.iter().flat_map(|exact| &exact.accepted) {
        builder.accept(*risk);
    }
    if let Some(encoding) = plan.encoding {
        builder.default_serde::<i64>(encoding);
    }
    if plan.omissions().has_late_serde == Some(false) {
        builder.default_serde::<i64>(I64Serde);
    }
    if plan.ordered && !plan.is_only_exact() {
        let ordered = EventTime::ordered().max_delay(ms(MAX_DELAY_MS));
        builder.event_time(match plan.closes_when_idle {
            true => ordered.close_when_idle(ms(IDLE_DELAY_MS)),
            false => ordered,
        });
    }
    if let Some(event_time) = plan.sorting.as_ref().and_then(Sorting::event_time) {
        builder.event_time(event_time);
    }
    let (rules, mut built) = (plan.ingress.rules(&builder), Vec::new());
    for node in &plan.nodes[..nodes] {
        let node_builder = NodeBuilder {
            plan,
            builder: &builder,
            rules: rules.as_ref(),
            built: &built,
            node,
            algebra: node.algebra,
            origin,
        };
        let added = node_builder
            .add()
            .ok_or_else(|| format!("{:?} has the wrong inputs", node.op))?;
        if output == Some(built.len()) {
            write_output(plan, &added, origin);
        }
        match (plan.audit_topic(built.len()), &added) {
            (Some(topic), BuiltNode::Stream(stream)) => stream.to(topic.as_str()),
            (Some(topic), BuiltNode::Table(table)) => table
                .to_stream()
                .map_values(|value| value.unwrap_or(DELETED))
                .to(topic.as_str()),
            _ => {}
        }
        built.push(added);
    }
    match (plan.counter, built.first()) {
        (Some(counter), Some(BuiltNode::Stream(stream))) => counter.add_to(stream),
        (Some(counter), Some(BuiltNode::Table(table))) => counter.add_to(&table.updates()),
        _ => {}
    }
    if plan.omissions().has_late_serde == Some(true) {
        builder.default_serde::<i64>(I64Serde);
    }
    Ok(builder)
}

pub(super) fn earlier_topology(plan: &Plan, nodes: usize, origin: i64) -> Result<Topology, String> {
    let builder = declare(plan, nodes, None, origin)?;
    builder.build().map_err(|error| error.to_string())
}

pub(super) fn topology(plan: &Plan, origin: i64) -> Result<Topology, String> {
    let whole = plan.with_branch();
    let builder = declare(&whole, whole.nodes.len(), Some(plan.output_node()), origin)?;
    builder.build().map_err(|error| error.to_string())
}

fn write_output(plan: &Plan, last: &BuiltNode, origin: i64) {
    match last {
        BuiltNode::Stream(stream) => stream.to(plan.produced()),
        BuiltNode::Table(table) if plan.table_to_topic => table.to_stream().to(plan.produced()),
        BuiltNode::Table(table) => table
            .to_stream()
            .map_values(|value| value.unwrap_or(DELETED))
            .to(plan.produced()),
        BuiltNode::Windowed(table) if plan.table_to_topic && plan.exact.is_some() => table
            .to_stream()
            .map_values(|value| value.unwrap_or(DELETED))
            .to_keyed_by(plan.produced().partitioner(partition_by_key_id), move |key| {
                key.relative(origin).code()
            }),
        BuiltNode::Windowed(table) => table
            .to_stream()
            .map(move |key, value| (key.relative(origin).code(), value.unwrap_or(DELETED)))
            .to(plan.produced().partitioner(partition_by_key_id)),
    }
}

/// Partitions by the key without its window, so that all windows of a key stay in the partition of its task.
fn partition_by_key_id(_topic: &str, code: &i64, _value: &i64, count: i32) -> Option<Vec<i32>> {
    Some(vec![partition(Key::id_of(*code), count)])
}

impl NodeBuilder<'_> {
    fn name(&self) -> String {
        format!("node-{}", self.built.len())
    }

    fn input(&self, side: usize) -> Option<&BuiltNode> {
        self.built.get(*self.node.inputs.get(side)?)
    }

    fn stream(&self, side: usize) -> Option<&Stream> {
        match self.input(side)? {
            BuiltNode::Stream(stream) => Some(stream),
            _ => None,
        }
    }

    fn table(&self, side: usize) -> Option<&Table> {
        match self.input(side)? {
            BuiltNode::Table(table) => Some(table),
            _ => None,
        }
    }

    fn store(&self) -> Materialized<i64, i64> {
        let store = Materialized::named(self.name());
        match self.node.op.ttl() {
            Some(ttl) => store.ttl(ms(ttl)),
            None => store,
        }
    }

    /// Groups the input with the index `side` by key. If the node has a topic for late records, writes them to it.
    fn grouped(&self, side: usize) -> Option<KGroupedStream<i64, i64>> {
        let name = format!("{}-{side}", self.name());
        let grouped = self.stream(side)?.group_by_key_with(Grouped::named(name.as_str()));
        if self.node.op.has_late_stream() {
            grouped
                .late(&format!("{name}-late"))
                .to(late_topic(self.built.len()).as_str());
        }
        Some(grouped)
    }

    fn add(&self) -> Option<BuiltNode> {
        let (algebra, topic) = (self.algebra, self.plan.consumed(self.built.len(), self.origin));
        let stream = match self.node.op {
            Op::Source { .. } if self.plan.shifts_names => self.builder.stream(topic).filter(|_, _| true),
            Op::Source { .. } => self.with_stray(self.plan.ingress.stream(self.builder, topic, self.rules)),
            Op::SourceTable { .. } => return Some(BuiltNode::Table(self.builder.table_with(topic, self.store()))),
            Op::Filter { modulus, by } => self.select(modulus, by)?,
            Op::FlatMap => self
                .stream(0)?
                .flat_map_values_with_key(move |k, v| algebra.copies(*k, *v)),
            Op::SelectKey { keys, by } => self.rekey(keys, by)?,
            Op::Tap(tap) => self.tap(tap)?,
            Op::Repartition { explicit: false } | Op::ManyKeys | Op::ManyResult => self.stream(0)?.clone(),
            Op::Repartition { .. }
                if self.plan.is_only_exact() && self.plan.partitions_of(0) == self.plan.partitions =>
            {
                self.stream(0)?.repartition()
            }
            Op::Repartition { explicit: true } => {
                let options = Repartitioned::default().partitions(self.plan.partitions);
                self.stream(0)?.repartition_with(options)
            }
            Op::Merge => self.stream(0)?.merge(self.stream(1)?),
            Op::Timers(timers) => self.timers(timers)?,
            Op::Async { calls, capacity } => self.calls(calls, capacity)?,
            Op::Rolling(op) => self.rolling(op)?,
            Op::Deduplicate { within, id } => self.deduplicate(within, id)?,
            Op::Collections { ttl, fixed_key } => self.collections(ttl, fixed_key)?,
            Op::Join(join) => self.join_streams(join)?,
            Op::Lookup { left, grace } => self.lookup(left, grace)?,
            Op::LookupBeforeUpdate => self.lookup(true, None)?,
            Op::ManyRows { sees_own } => self.join_many(sees_own)?,
            Op::GlobalJoin { versioned, inner } => self.global_lookup(versioned, inner)?,
            Op::Punctuate { wall_clock } => self.punctuation(wall_clock)?,
            Op::Window(window) => return self.windows(window).map(BuiltNode::Windowed),
            _ => return self.table_operator(),
        };
        Some(BuiltNode::Stream(stream))
    }

    fn deduplicate(&self, within: i64, id: Identity) -> Option<Stream> {
        let (stream, algebra) = (self.stream(0)?, self.algebra);
        let by = move |key: &i64, value: &i64| algebra.identity(id, *key, *value);
        Some(match id {
            Identity::Named { is_per_key: false } => stream.deduplicate_with(by, ms(within), self.name().as_str()),
            Identity::PerKey | Identity::Named { .. } => {
                stream.deduplicate_per_key(by, ms(within), self.name().as_str())
            }
            Identity::HasKey | Identity::AcrossKeys if self.plan.omissions().has_structs => stream
                .flat_map_values(|value| [Computed { value: *value }])
                .deduplicate(move |key, computed| by(key, &computed.value), ms(within))
                .map_values(|computed| computed.value),
            Identity::HasKey | Identity::AcrossKeys => stream.deduplicate(by, ms(within)),
        })
    }

    fn join_streams(&self, join: Join) -> Option<Stream> {
        let (left, right, algebra) = (self.stream(0)?, self.stream(1)?, self.algebra);
        let windows = JoinWindows::of(ms(join.before))
            .after(ms(join.after))
            .grace(ms(join.grace));
        let mut joined = StreamJoined::new();
        let late = joined.late(&self.name(), left, right);
        for late in [late.0, late.1] {
            late.to(late_topic(self.built.len()).as_str());
        }
        let ok = Ok::<i64, BoxError>;
        Some(match join.join {
            JoinType::Inner => {
                left.try_join_stream_with(right, move |_, l, r| ok(algebra.add(*l, *r)), windows, joined)
            }
            JoinType::Left => {
                left.try_left_join_stream_with(right, move |_, l, r| ok(algebra.tag(*l, or_zero(r))), windows, joined)
            }
            JoinType::Outer => {
                let joiner = move |_: &i64, l: Option<&i64>, r: Option<&i64>| ok(algebra.add(or_zero(l), or_zero(r)));
                left.try_outer_join_stream_with(right, joiner, windows, joined)
            }
        })
    }

    fn global_lookup(&self, versioned: bool, inner: bool) -> Option<Stream> {
        let (stream, algebra) = (self.stream(0)?, self.algebra);
        let topic = Consumed::<i64, i64>::from(source_topic(self.built.len()));
        let table: GlobalKTable<i64, i64> = match versioned {
            true => self.builder.versioned_global_table(topic, ms(GLOBAL_LEAD_MS)),
            false => self.builder.global_table(topic),
        };
        if inner {
            let (key, origin) = (
                move |k: &i64, v: &i64| i64::from(!algebra.keeps(*k, *v, 3)),
                self.origin,
            );
            return Some(stream.join_global(&table.with_timestamps(), key, move |v, row| {
                algebra.tag(algebra.tag(*v, row.value), row.timestamp - origin)
            }));
        }
        if self.built.len().is_multiple_of(2) {
            let joiner = move |v: &i64, rows: &[Option<i64>]| algebra.tag(*v, rows[0].or(rows[1]).unwrap_or(0));
            return Some(stream.join_many_global(&table, |_, _| [-1, 0], joiner));
        }
        Some(stream.left_join_global(&table, |_, _| 0_i64, move |v, row| algebra.tag(*v, or_zero(row))))
    }

    fn join_many(&self, sees_own: bool) -> Option<Stream> {
        let (algebra, mut joined) = (self.algebra, Joined::named(self.name().as_str()));
        if self.plan.ordered {
            joined = joined.own_updates(if sees_own {
                OwnUpdates::Included
            } else {
                OwnUpdates::Excluded
            });
        }
        let joiner =
            move |v: &i64, rows: &[Option<i64>]| rows.iter().fold(*v, |v, row| algebra.tag(v, row.unwrap_or(-1)));
        Some(
            self.stream(0)?
                .join_many(joined, self.table(1)?, |k, v| many_keys(*k, *v), joiner),
        )
    }

    fn lookup(&self, left: bool, grace: Option<i64>) -> Option<Stream> {
        let (stream, table, algebra) = (self.stream(0)?, self.table(1)?, self.algebra);
        let joined = match grace {
            Some(grace) => Joined::new().grace(ms(grace)),
            None if self.node.op == Op::LookupBeforeUpdate && self.plan.ordered => {
                Joined::new().own_updates(OwnUpdates::Excluded)
            }
            None => Joined::new(),
        };
        Some(match left {
            true => stream.left_join_with(table, move |_, v, row| algebra.tag(*v, or_zero(row)), joined),
            false => stream.join_with(table, move |_, v, row| algebra.add(*v, *row), joined),
        })
    }
}

fn or_zero(value: Option<&i64>) -> i64 {
    value.copied().unwrap_or(0)
}
