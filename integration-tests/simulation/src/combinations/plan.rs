//! A *plan* is a topology and its input as plain data. Times are milliseconds, relative to the start of the input. A
//! property of the output is *defined* if the documented guarantees determine it, so that the model can predict it.

use std::collections::BTreeSet;
use std::fmt;

use super::change::{discard::Counter, keys::Encoding};
use super::functions::{Algebra, Timers};

/// The lowest key of a *closing record*. If only records advance time, the input ends with records whose timestamps are
/// late enough to close all windows. Their own results are not compared.
pub(super) const CLOSING_KEY: i64 = 99;

/// The application's settings, and the guarantee that they give about its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contract {
    /// Strict order and exactly-once: the results of each key equal the model's results, in the same order.
    Ordered,
    /// Exactly-once without ordering, on one partition with sorted input: the final results are the model's.
    Unordered,
    /// At-least-once: values are sets of input IDs, and no ID is lost.
    NoLoss,
    /// At-least-once with idempotent table operators: the final table is the model's.
    Convergence,
    /// Exactly-once, with a deployment that adds table operators: the final table is the model's.
    Backfill,
}

/// The properties of a node's output that are guaranteed, and are compared with the model. The strongest is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Defined {
    /// The records of each key, and their order.
    Sequence,
    /// The records, but not their order.
    Records,
    /// The last value of each key.
    LastValues,
    /// Only the input IDs that occur in the values. Each value is a bit set with one bit per input record.
    Ids,
    /// The output is not compared.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputShape {
    Stream,
    Table,
    Windowed,
}

/// A key with its window. It sorts like the serialized key. Without a window, `start` and `end` are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) id: i64,
    pub(super) end: i64,
    pub(super) start: i64,
}

impl Key {
    pub(super) fn plain(id: i64) -> Self {
        Self { id, end: 0, start: 0 }
    }

    /// Encodes the key as one number for an output topic. ID 7 with the window from 20 to 40 is `7_000020_000040`.
    pub(super) fn code(self) -> i64 {
        // The bounds of a calendar day would otherwise reach the digits of the ID.
        (self.id * 1_000_000 + self.start % 490_000) * 1_000_000 + self.end % 490_000
    }

    /// Extracts the ID from a number that `code` has returned. The division rounds, because `start` may be negative.
    pub(super) fn id_of(code: i64) -> i64 {
        (code + 500_000_000_000).div_euclid(1_000_000_000_000)
    }
}

pub(super) const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Windows {
    Hopping {
        size: i64,
        advance: i64,
    },
    Sliding(i64),
    Session(i64),
    /// Calendar days, of which one starts at this time.
    Days(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Emit {
    Updates,
    OnClose,
    Suppressed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) windows: Windows,
    pub(super) grace: i64,
    pub(super) emit: Emit,
    pub(super) keeps_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinType {
    Inner,
    Left,
    Outer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Join {
    pub(super) join: JoinType,
    pub(super) before: i64,
    pub(super) after: i64,
    pub(super) grace: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Calls {
    Values,
    Records,
    Batched,
    Stateful,
}

/// How the weights of `top_values` age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Weights {
    Constant,
    HalfLife(i64),
    /// The operator's `ttl` is its horizon.
    Horizon,
}

/// The ways to copy a table that rejections suggest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TableCopy {
    Uncached,
    /// Its TTL is longer than any input.
    WithTtl,
    Repartitioned,
}

/// The operators that can select records. All give the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    Filter,
    FilterNot,
    FilterMapValues,
    Branch,
    DefaultBranch,
    /// Two branches whose predicates overlap, and a `merge`.
    MergedBranches,
    /// A `process_values` without a store.
    Processor {
        declares_hold: bool,
    },
}

/// The operators without state that change the key. `Algebra::rekeyed` gives their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rekeying {
    SelectKey,
    Map,
    FilterMap,
    DropNullKeys,
    FlatMap,
    Process,
}

/// A side effect or a further sink of a stream, which itself continues unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tap {
    Peek,
    ForEach,
    Print,
    ForEachAsync,
    /// Writes `SHARED`.
    To,
    /// Splits the stream, and writes `SHARED` from both branches.
    BranchesTo,
    /// Chooses one of two topics of its own by the value.
    ToDynamic,
}

impl Tap {
    /// Returns the topic to which node `n` writes a value, or `None` for a side effect.
    pub(super) fn topic(self, n: usize, value: i64) -> Option<String> {
        match self {
            Self::Peek | Self::ForEach | Self::Print | Self::ForEachAsync => None,
            Self::To | Self::BranchesTo => Some(SHARED.to_owned()),
            Self::ToDynamic => Some(format!("chosen-{n}-{}", value.rem_euclid(2))),
        }
    }
}

/// The records that `deduplicate` compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    /// The function puts the key into the ID.
    HasKey,
    /// Duplicates can have different keys.
    AcrossKeys,
    /// IDs occur under several keys, and `deduplicate_per_key` tells them apart.
    PerKey,
    /// Like `HasKey`, with a name under which a deployment can change it to `deduplicate_per_key`.
    Named { is_per_key: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[rustfmt::skip]
pub(super) enum Op {
    Source { partitions: i32 },
    SourceTable { ttl: Option<i64> },
    Filter { modulus: i64, by: Selection },
    FlatMap,
    SelectKey { keys: i64, by: Rekeying },
    Tap(Tap),
    /// A repartition topic. If it is not `explicit`, the DSL must insert it for the next operator.
    Repartition { explicit: bool },
    Merge,
    Timers(Timers),
    Async { calls: Calls, capacity: usize },
    Rolling(RollingOp),
    Deduplicate { within: i64, id: Identity },
    Collections { ttl: i64, fixed_key: bool },
    ToTable { ttl: Option<i64> },
    Versioned,
    /// An aggregation, or a cogroup if it has two inputs.
    Aggregate { ttl: Option<i64> },
    Count,
    /// A windowed aggregation, or a windowed cogroup if it has two inputs.
    Window(Window),
    Join(Join),
    /// A stream-table join.
    Lookup { left: bool, grace: Option<i64> },
    /// A left join of a stream with its own aggregate, with `OwnUpdates::Excluded`.
    LookupBeforeUpdate,
    /// A `join_many` takes three nodes: the topic to the table's task, the lookups, and the topics back.
    ManyKeys,
    ManyRows { sees_own: bool },
    ManyResult,
    ToStream,
    TableFilter { modulus: i64 },
    TableMap { ttl: Option<i64> },
    TableJoin(JoinType),
    ForeignKey { left: bool },
    /// A `group_by` on a table, followed by an aggregation.
    Regroup { groups: i64, deletes_empty: bool },
    TopN { n: usize, groups: i64 },
    TopValues { n: usize, weights: Weights, ttl: Option<i64> },
    /// A `suppress` with this time limit.
    TimeLimit(i64),
    /// A join with a global table whose only row changes at `GLOBAL_VERSIONS`. An `inner` one also reads its timestamp.
    GlobalJoin { versioned: bool, inner: bool },
    /// A processor that forwards its input, and schedules a punctuation without output.
    Punctuate { wall_clock: bool },
    TableCopy(TableCopy),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RollingOp {
    pub(super) horizon: i64,
    pub(super) grace: i64,
    /// Whether some records have no result.
    pub(super) filters: bool,
    /// Adds a feature with this delay, and one with an open start, without the current record and with a decision.
    pub(super) delay: Option<i64>,
    /// Whether the second input, if there is one, has erasures instead of labels.
    pub(super) erases: bool,
}

impl Op {
    /// Returns whether the rows of the second input are only looked up, so that its updates give no result.
    pub(super) fn only_reads_table(self) -> bool {
        matches!(
            self,
            Self::Lookup { .. } | Self::LookupBeforeUpdate | Self::ManyRows { .. }
        )
    }

    pub(super) const fn filter(modulus: i64) -> Self {
        let by = Selection::Filter;
        Self::Filter { modulus, by }
    }

    pub(super) fn is_sliding(self) -> bool {
        matches!(self, Self::Window(window) if matches!(window.windows, Windows::Sliding(_)))
    }

    pub(super) fn is_session(self) -> bool {
        matches!(self, Self::Window(window) if matches!(window.windows, Windows::Session(_)))
    }

    /// Returns the longest time for which the operator can delay a result, such as a window's size plus its grace.
    pub(super) fn span(self) -> i64 {
        match self {
            Self::Window(window) if window.emit != Emit::Updates => match window.windows {
                Windows::Hopping { size, .. } => size + window.grace,
                Windows::Days(_) => DAY_MS + DAY_MS / 8 + window.grace,
                Windows::Sliding(length) | Windows::Session(length) => length + window.grace + 1,
            },
            Self::Join(join) if join.join != JoinType::Inner => join.before.max(join.after) + join.grace + 1,
            Self::Lookup { grace: Some(span), .. } | Self::TimeLimit(span) => span,
            _ => 0,
        }
    }

    pub(super) fn ttl(self) -> Option<i64> {
        match self {
            Self::SourceTable { ttl } | Self::ToTable { ttl } | Self::Aggregate { ttl } | Self::TableMap { ttl } => ttl,
            Self::TopValues { ttl, .. } => ttl,
            Self::Timers(timers) => timers.ttl,
            _ => None,
        }
    }

    pub(super) fn has_late_stream(self) -> bool {
        matches!(
            self,
            Self::Join(_) | Self::Rolling(_) | Self::Window(Window { keeps_late: true, .. })
        )
    }

    /// Returns whether one call of the DSL creates both this node and its reader.
    pub(super) fn is_part_of_next(self) -> bool {
        matches!(
            self,
            Self::Repartition { explicit: false } | Self::ManyKeys | Self::ManyRows { .. }
        )
    }

    pub(super) fn has_repartition_topic(self) -> bool {
        self.repartitions() || matches!(self, Self::ForeignKey { .. })
    }

    /// Returns whether the operator's output is produced by a different task than its input.
    pub(super) fn repartitions(self) -> bool {
        matches!(
            self,
            Self::Repartition { .. }
                | Self::ManyKeys
                | Self::ManyResult
                | Self::Regroup { .. }
                | Self::TopN { .. }
                | Self::TableCopy(TableCopy::Repartitioned)
        )
    }
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) op: Op,
    /// Indices of earlier nodes.
    pub(super) inputs: Vec<usize>,
    /// The operator's name in the coverage report. It is `None` for a node that only converts between two operators.
    pub(super) name: Option<&'static str>,
    pub(super) shape: OutputShape,
    pub(super) defined: Defined,
    pub(super) algebra: Algebra,
    /// How long upstream operators can delay the node's input: the largest sum of `Op::span` on any path to the node.
    pub(super) hold: i64,
    /// Whether the DSL assumes that the key has changed.
    pub(super) rekeyed: bool,
}

impl Node {
    /// Returns whether the node can write the output topic.
    pub(super) fn can_end(&self) -> bool {
        !self.rekeyed && self.op != Op::Versioned && !self.op.is_part_of_next()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Input {
    pub(super) source: usize,
    pub(super) key: i64,
    pub(super) value: i64,
    pub(super) time: i64,
}

/// A topology, its settings and its input. See `output_node` for the node that writes the output topic.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) contract: Contract,
    pub(super) ordered: bool,
    pub(super) exactly_once: bool,
    pub(super) closes_when_idle: bool,
    pub(super) caches: bool,
    /// Whether a final table is written directly to the output topic, with no operator after its `to_stream`.
    pub(super) table_to_topic: bool,
    pub(super) partitions: i32,
    /// The partition count of the output topics. If it equals `partitions`, each partition has only one writing task.
    pub(super) output_partitions: i32,
    pub(super) nodes: Vec<Node>,
    /// If a deployment adds operators, the number of nodes in the version before it. That version writes no output.
    pub(super) earlier_nodes: Option<usize>,
    pub(super) change: Option<super::change::Change>,
    /// The new partition count, if the state is moved to more partitions during the run.
    pub(super) grows_to: Option<i32>,
    /// Additional nodes that are not on the path to the output. They are numbered after `nodes`, and not compared.
    pub(super) branch: Vec<Node>,
    /// Whether each source stream is followed by a filter that keeps everything, which changes the generated names.
    pub(super) shifts_names: bool,
    /// The application's serde, if it is not `I64Serde`. The input is always written with `I64Serde`.
    pub(super) encoding: Option<Encoding>,
    /// A store beside the path to the output, which a deployment discards.
    pub(super) counter: Option<Counter>,
    pub(super) warm_start: Option<super::warm_start::WarmStart>,
    /// Whether it runs as a version of a service.
    pub(super) has_journal: bool,
    pub(super) ingress: super::ingress::Ingress,
    /// Set if the topology is built with `StreamsBuilder::exact`.
    pub(super) exact: Option<super::exact::Exact>,
    /// Set if sources have `sort_within`. `input` is then sorted by time, and is written in another order.
    pub(super) sorting: Option<super::sorted::Sorting>,
    pub(super) effects: super::effects::Effects,
    /// The input records, in offset order.
    pub(super) input: Vec<Input>,
}

impl Plan {
    pub(super) fn partitions_of(&self, source: usize) -> i32 {
        match self.nodes[source].op {
            Op::Source { partitions } => partitions,
            _ => self.partitions,
        }
    }

    /// Returns the partition of a key in a repartition topic.
    pub(super) fn internal_partition(&self, key: i64) -> i32 {
        match self.encoding {
            Some(encoding) => millstream::partition_of(&encoding.encode(key), self.partitions),
            None => partition(key, self.partitions),
        }
    }

    /// Removes equal and out-of-order timestamps, with which the processing order depends on the partitioning.
    pub(super) fn make_timestamps_increase(&mut self) {
        for n in 1..self.input.len() {
            self.input[n].time = self.input[n].time.max(self.input[n - 1].time + 1);
        }
    }

    /// Returns a copy of the plan in which the nodes of `branch` are appended to `nodes`.
    pub(super) fn with_branch(&self) -> Self {
        let mut plan = self.clone();
        plan.nodes.append(&mut plan.branch);
        plan
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].inputs.is_empty())
    }

    /// Returns node `n` and all nodes before it.
    pub(super) fn upstream(&self, n: usize) -> BTreeSet<usize> {
        let earlier = self.nodes[n].inputs.iter().flat_map(|input| self.upstream(*input));
        earlier.chain([n]).collect()
    }

    /// Returns the node that writes the output topic: the last one, unless nothing is defined about its output.
    pub(super) fn output_node(&self) -> usize {
        let earlier = self.exact.as_ref().and_then(|exact| exact.output);
        earlier.unwrap_or(self.nodes.len().saturating_sub(1))
    }

    /// Returns the topic to which node `n` writes a late record, or a record of its tap.
    pub(super) fn side_topic(&self, n: usize, value: i64) -> Option<String> {
        match self.nodes[n].op {
            Op::Tap(tap) => tap.topic(n, value),
            op => op.has_late_stream().then(|| late_topic(n)),
        }
    }

    /// Returns `(index of the first writing node, topic, what is defined about its records)` for each output topic.
    pub(super) fn outputs(&self) -> Vec<(usize, String, Defined)> {
        let mut outputs = Vec::<(usize, String, Defined)>::new();
        for (n, node) in self.nodes.iter().enumerate() {
            for topic in [0, 1].into_iter().filter_map(|value| self.side_topic(n, value)) {
                let defined = match (node.defined, node.op) {
                    (Defined::Nothing, _) => Defined::Nothing,
                    (_, Op::Tap(_)) => self.defined_in_sink(n),
                    _ => self.nodes[node.inputs[0]].defined,
                };
                match outputs.iter_mut().find(|output| output.1 == topic) {
                    Some(output) => output.2 = output.2.max(defined),
                    None => outputs.push((n, topic, defined)),
                }
            }
        }
        let last = self.output_node();
        let defined = match &self.nodes[last] {
            node if node.shape == OutputShape::Table && self.table_to_topic => node.defined.max(Defined::LastValues),
            node if self.source_with_split_keys(last).is_some() => node.defined.max(Defined::Records),
            node => node.defined,
        };
        outputs.push((last, OUTPUT.to_owned(), defined));
        outputs
    }
}

pub(super) const APPLICATION: &str = "app";
pub(super) const OUTPUT: &str = "out";
/// The topic that several sinks write.
pub(super) const SHARED: &str = "shared";
/// The times at which the row of a global table becomes 1, 2 and 3. All versions are written before the start.
pub(super) const GLOBAL_VERSIONS: [i64; 3] = [520, 600, 800];
pub(super) const GLOBAL_LEAD_MS: i64 = 5_000;

pub(super) fn source_topic(node: usize) -> String {
    format!("in-{node}")
}

pub(super) fn late_topic(node: usize) -> String {
    format!("late-{node}")
}

pub(super) fn partition(key: i64, partitions: i32) -> i32 {
    millstream::partition_of(&key.to_be_bytes(), partitions)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:?}, ordered: {}, close_when_idle: {}, caches: {}, table to topic: {}, partitions: {}",
            self.contract, self.ordered, self.closes_when_idle, self.caches, self.table_to_topic, self.partitions
        )?;
        self.warm_start
            .iter()
            .try_for_each(|start| writeln!(f, "  {start:?}"))?;
        self.change.iter().try_for_each(|change| writeln!(f, "  {change}"))?;
        self.exact.iter().try_for_each(|exact| writeln!(f, "  {exact:?}"))?;
        self.sorting
            .iter()
            .try_for_each(|sorting| writeln!(f, "  {sorting:?}"))?;
        for (n, node) in self.nodes.iter().enumerate() {
            if self.earlier_nodes == Some(n) {
                writeln!(f, "  added by a deployment:")?;
            }
            writeln!(f, "  node {n}: {:?} of {:?}, hold {}", node.op, node.inputs, node.hold)?;
        }
        let line = |input @ &Input {
                        source,
                        key,
                        value,
                        time,
                    }: &Input| {
            let partition = self.source_partition(input);
            format!("  in-{source}-{partition}: key {key}, value {value}, time {time}")
        };
        match self.sorting {
            Some(_) => super::sorted::schedule(self)
                .iter()
                .try_for_each(|(at_ms, input)| writeln!(f, "{}, live at {at_ms} ms", line(input))),
            None => self.input.iter().try_for_each(|input| writeln!(f, "{}", line(input))),
        }
    }
}
