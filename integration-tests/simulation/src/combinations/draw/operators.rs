//! The operators that the generator combines. Each method appends nodes to the node with the index `at`. Durations are
//! multiples of 10 ms, so that some records arrive exactly when a timer fires or a window closes.

use super::super::functions::{Algebra, Timers};
use super::super::plan::{
    Calls, Contract, Defined, Emit, Identity, Join, JoinType, Op, Rekeying, RollingOp, Selection, Tap, Weights, Window,
    Windows,
};
use super::Generator;

/// Appends an operator, and any conversions that it needs, to a node. Returns the index of the last new node.
type Add = fn(&mut Generator<'_>, usize) -> Option<usize>;

const TUMBLING: &[Windows] = &[
    Windows::Hopping { size: 20, advance: 20 },
    Windows::Hopping {
        size: 100,
        advance: 100,
    },
];
const HOPPING: &[Windows] = &[
    Windows::Hopping { size: 30, advance: 20 },
    Windows::Hopping { size: 100, advance: 50 },
];
const SLIDING: &[Windows] = &[Windows::Sliding(10), Windows::Sliding(40)];
const SESSION: &[Windows] = &[Windows::Session(10), Windows::Session(30), Windows::Session(60)];

/// Recorded seeds choose only among the first operators, so add new ones at the end.
#[rustfmt::skip]
pub(in super::super) const OPERATORS: [(&str, Add); 52] = [
    ("filter", |g, at| g.select(Selection::Filter, at)),
    ("flat_map_values", |g, at| g.stateless(Op::FlatMap, at)),
    ("re-key", |g, at| g.rekey(Rekeying::SelectKey, at)),
    ("merge", |g, at| g.merge(at)),
    ("timers", |g, at| g.timers(at)),
    ("async", |g, at| g.calls(at)),
    ("rolling", |g, at| g.rolling(at)),
    ("deduplicate", |g, at| g.deduplicate(Identity::HasKey, at)),
    ("collections", |g, at| g.collections(at)),
    ("to_table", |g, at| g.add_keyed(Op::ToTable { ttl: None }, at)),
    ("table with TTL", |g, at| { let ttl = Some(g.duration()); g.add_keyed(Op::ToTable { ttl }, at) }),
    ("aggregate", |g, at| g.add_keyed(Op::Aggregate { ttl: None }, at)),
    ("aggregate with TTL", |g, at| { let ttl = Some(g.duration()); g.add_keyed(Op::Aggregate { ttl }, at) }),
    ("cogroup", |g, at| { let ttl = g.ttl(); g.add_on_streams(Op::Aggregate { ttl }, at) }),
    ("tumbling", |g, at| g.window(TUMBLING, Emit::Updates, at)),
    ("tumbling on close", |g, at| g.window(TUMBLING, Emit::OnClose, at)),
    ("hopping", |g, at| g.window(HOPPING, Emit::Updates, at)),
    ("hopping on close", |g, at| g.window(HOPPING, Emit::OnClose, at)),
    ("sliding", |g, at| g.window(SLIDING, Emit::Updates, at)),
    ("sliding on close", |g, at| g.window(SLIDING, Emit::OnClose, at)),
    ("session", |g, at| g.window(SESSION, Emit::Updates, at)),
    ("session on close", |g, at| g.window(SESSION, Emit::OnClose, at)),
    ("suppress until close", |g, at| { let any = g.any_windows(); g.window(any, Emit::Suppressed, at) }),
    ("windowed cogroup", |g, at| g.windowed_cogroup(at)),
    ("inner stream join", |g, at| g.join(JoinType::Inner, at)),
    ("left stream join", |g, at| g.join(JoinType::Left, at)),
    ("outer stream join", |g, at| g.join(JoinType::Outer, at)),
    ("stream-table join", |g, at| g.lookup(None, at)),
    ("join with grace", |g, at| { let grace = Some(g.duration()); g.lookup(grace, at) }),
    ("suppress with limit", |g, at| { let limit = g.duration(); g.add_on_table(Op::TimeLimit(limit), at) }),
    ("table filter", |g, at| g.add_on_table(Op::TableFilter { modulus: 3 }, at)),
    ("table map", |g, at| { let ttl = g.ttl(); g.add_on_table(Op::TableMap { ttl }, at) }),
    ("table join", |g, at| g.table_join(at)),
    ("table aggregation", |g, at| g.regroup(false, at)),
    ("top_n", |g, at| g.top_n(at)),
    ("foreign-key join", |g, at| { let left = g.one_in(2); g.add_on_tables(Op::ForeignKey { left }, at) }),
    ("top_values", |g, at| g.top_values(false, at)),
    ("top_values with expiry", |g, at| g.top_values(true, at)),
    ("join_many", |g, at| g.join_many(at)),
    ("join before update", |g, at| g.lookup_before_update(at)),
    ("calendar", |g, at| g.calendar(at)),
    ("filter_not", |g, at| g.select(Selection::FilterNot, at)),
    ("filter_map_values", |g, at| g.select(Selection::FilterMapValues, at)),
    ("split", |g, at| g.split(at)),
    ("process_values", |g, at| { let declares_hold = !g.is_exact() || g.one_in(2); g.select(Selection::Processor { declares_hold }, at) }),
    ("map", |g, at| g.rekey(Rekeying::Map, at)),
    ("filter_map", |g, at| g.rekey(Rekeying::FilterMap, at)),
    ("drop_null_keys", |g, at| g.rekey(Rekeying::DropNullKeys, at)),
    ("flat_map", |g, at| g.rekey(Rekeying::FlatMap, at)),
    ("process", |g, at| g.rekey(Rekeying::Process, at)),
    ("count", |g, at| g.add_keyed(Op::Count, at)),
    ("deduplicate_per_key", |g, at| g.deduplicate(Identity::PerKey, at)),
];

/// The operators and shapes that only plans for `StreamsBuilder::exact` have. A repeated one is more likely.
#[rustfmt::skip]
pub(in super::super) const EXACT_OPERATORS: [(&str, Add); 15] = [
    ("peek", |g, at| g.stateless(Op::Tap(Tap::Peek), at)),
    ("for_each", |g, at| g.stateless(Op::Tap(Tap::ForEach), at)),
    ("print", |g, at| g.stateless(Op::Tap(Tap::Print), at)),
    ("for_each_async", |g, at| g.stateless(Op::Tap(Tap::ForEachAsync), at)),
    ("to_dynamic", |g, at| g.stateless(Op::Tap(Tap::ToDynamic), at)),
    ("branches to one topic", |g, at| g.stateless(Op::Tap(Tap::BranchesTo), at)),
    ("sinks of one topic", |g, at| g.sinks_of_one_topic(at)),
    ("inner global join", |g, at| { let versioned = g.one_in(2); g.stateless(Op::GlobalJoin { versioned, inner: true }, at) }),
    ("deduplicate across keys", |g, at| g.deduplicate(Identity::AcrossKeys, at)),
    ("own results", |g, at| g.meet_own_results(at)),
    ("foreign-key join", |g, at| g.follow_foreign_key_join(at)),
    ("foreign-key join", |g, at| g.follow_foreign_key_join(at)),
    ("delete_empty_groups", |g, at| g.regroup(true, at)),
    ("reference data", |g, at| g.look_up_in_new_table(at)),
    ("reference data", |g, at| g.look_up_in_new_table(at)),
];

/// The operators that `StreamsBuilder::exact` rejects. Recorded seeds have them too.
#[rustfmt::skip]
pub(super) const REJECTED_OPERATORS: [(&str, Add); 2] = [
    ("global join", |g, at| g.stateless(Op::GlobalJoin { versioned: false, inner: false }, at)),
    ("punctuation", |g, at| { let wall_clock = g.one_in(2); g.stateless(Op::Punctuate { wall_clock }, at) }),
];

impl Generator<'_> {
    fn duration(&mut self) -> i64 {
        self.pick(&[10, 20, 50, 100])
    }

    fn ttl(&mut self) -> Option<i64> {
        self.one_in(3).then(|| self.duration())
    }

    fn grace(&mut self, at: usize) -> i64 {
        match self.plan.contract {
            Contract::Ordered => self.pick(&[0, 0, 10, 40]),
            // Without ordering, the grace period must exceed the time for which upstream operators delay records.
            Contract::Unordered if self.node(at).defined != Defined::Sequence => {
                self.node(at).hold + self.node(at).op.span() + 100
            }
            _ => self.pick(&[10, 70]),
        }
    }

    fn stateless(&mut self, op: Op, at: usize) -> Option<usize> {
        let stream = self.stream(at)?;
        self.add(op, &[stream])
    }

    fn select(&mut self, by: Selection, at: usize) -> Option<usize> {
        self.stateless(Op::Filter { modulus: 3, by }, at)
    }

    fn split(&mut self, at: usize) -> Option<usize> {
        let by = self.pick(&[Selection::Branch, Selection::DefaultBranch, Selection::MergedBranches]);
        self.select(by, at)
    }

    fn deduplicate(&mut self, id: Identity, at: usize) -> Option<usize> {
        let within = self.duration();
        self.add_keyed(Op::Deduplicate { within, id }, at)
    }

    /// Writes one topic from two streams: before and after another operator, or from two branches or sources.
    fn sinks_of_one_topic(&mut self, at: usize) -> Option<usize> {
        let sink = Op::Tap(Tap::To);
        if self.one_in(2) {
            let first = self.stateless(sink, at)?;
            let later = self.chain(first, 1)?;
            return self.stateless(sink, later);
        }
        let [first, second] = self.two_inputs(at)?;
        self.stateless(sink, first)?;
        self.stateless(sink, second)
    }

    /// Joins or merges a stream with results that derive from it through a repartition topic.
    fn meet_own_results(&mut self, at: usize) -> Option<usize> {
        let stream = self.stream(at)?;
        let rekeyed = self.select_key(stream)?;
        let results = self.add_keyed(Op::Aggregate { ttl: None }, rekeyed)?;
        let length = self.pick(&[0, 0, 1]);
        let results = self.chain(results, length)?;
        let inputs = self.pick(&[[stream, results], [results, stream]]);
        match self.draw.next_below(5) {
            0 => self.merge_both(inputs),
            1 => self.look_up_in(None, [stream, results]),
            2 => self.add_on_both(Op::Aggregate { ttl: None }, inputs),
            _ => {
                let join = self.pick(&[JoinType::Inner, JoinType::Left, JoinType::Outer]);
                let op = self.join_op(join, at);
                self.add_on_both(op, inputs)
            }
        }
    }

    /// Adds a foreign-key join and the next operator. A uniform choice would rarely give any one of these pairs.
    fn follow_foreign_key_join(&mut self, at: usize) -> Option<usize> {
        let left = self.one_in(2);
        let join = self.add_on_tables(Op::ForeignKey { left }, at)?;
        self.plan.nodes[join].name = Some("foreign-key join");
        // Each attempt to continue would fail, and some would call this function again, without end.
        if self.has_forbidden_cycle() {
            return None;
        }
        self.chain(join, 1)
    }

    fn rekey(&mut self, by: Rekeying, at: usize) -> Option<usize> {
        let stream = self.stream(at)?;
        let rekeyed = self.change_key(by, stream)?;
        if self.is_exact() {
            return Some(rekeyed);
        }
        self.repartition_if_rekeyed(rekeyed, true)
    }

    fn merge(&mut self, at: usize) -> Option<usize> {
        let inputs = self.two_inputs(at)?;
        self.merge_both(inputs)
    }

    fn merge_both(&mut self, [left, right]: [usize; 2]) -> Option<usize> {
        let inputs = [self.stream(left)?, self.stream(right)?];
        self.add(Op::Merge, &inputs)
    }

    fn timers(&mut self, at: usize) -> Option<usize> {
        let timers = Timers {
            delay: self.pick(&[10, 20, 50]),
            ttl: self.ttl(),
            echoes: self.one_in(2),
            sets_past: self.one_in(3),
            burst: self.pick(&[0, 0, 0, 3, 20]),
        };
        self.add_keyed(Op::Timers(timers), at)
    }

    fn calls(&mut self, at: usize) -> Option<usize> {
        let calls = self.pick(&[Calls::Values, Calls::Records, Calls::Batched, Calls::Stateful]);
        let op = Op::Async {
            calls,
            capacity: self.pick(&[2, 8, 1_000]),
        };
        if calls == Calls::Stateful {
            self.add_local(op, at)
        } else {
            self.stateless(op, at)
        }
    }

    fn rolling(&mut self, at: usize) -> Option<usize> {
        let (horizon, grace) = (self.duration(), self.grace(at));
        // This is not a random choice, because one more random number would change the topologies of recorded seeds.
        let variant = (at as i64 + (horizon + grace) / 10) % 5;
        let op = Op::Rolling(RollingOp {
            horizon,
            grace,
            filters: at % 3 == 2,
            delay: (variant > 1).then_some([1, 10, 30, 70][at % 4]),
            erases: variant == 4,
        });
        match variant {
            3.. => self.add_on_streams(op, at),
            _ => self.add_keyed(op, at),
        }
    }

    fn collections(&mut self, at: usize) -> Option<usize> {
        let (ttl, fixed_key) = (self.duration(), self.one_in(2));
        self.add_local(Op::Collections { ttl, fixed_key }, at)
    }

    fn any_windows(&mut self) -> &'static [Windows] {
        self.pick(&[TUMBLING, HOPPING, SLIDING, SESSION])
    }

    fn window_op(&mut self, choices: &[Windows], emit: Emit, at: usize) -> Op {
        Op::Window(Window {
            windows: self.pick(choices),
            grace: self.grace(at),
            emit,
            keeps_late: self.plan.contract == Contract::NoLoss || !self.one_in(3),
        })
    }

    fn window(&mut self, choices: &[Windows], emit: Emit, at: usize) -> Option<usize> {
        let op = self.window_op(choices, emit, at);
        self.add_keyed(op, at)
    }

    fn calendar(&mut self, at: usize) -> Option<usize> {
        // The other plans expect every window to close, and no run lasts a day.
        let emit = match self.plan.contract == Contract::Ordered && !self.plan.closes_when_idle {
            true => self.pick(&[Emit::Updates, Emit::OnClose, Emit::Suppressed]),
            false => Emit::Updates,
        };
        let op = self.window_op(&[Windows::Days(530), Windows::Days(600)], emit, at);
        match emit != Emit::OnClose && self.one_in(4) {
            true => self.add_on_streams(op, at),
            false => self.add_keyed(op, at),
        }
    }

    fn windowed_cogroup(&mut self, at: usize) -> Option<usize> {
        let (windows, emit) = (self.any_windows(), self.pick(&[Emit::Updates, Emit::Suppressed]));
        let op = self.window_op(windows, emit, at);
        self.add_on_streams(op, at)
    }

    fn join_op(&mut self, join: JoinType, at: usize) -> Op {
        let (before, after, grace) = (self.pick(&[0, 10, 30]), self.pick(&[10, 30]), self.grace(at));
        Op::Join(Join {
            join,
            before,
            after,
            grace,
        })
    }

    fn join(&mut self, join: JoinType, at: usize) -> Option<usize> {
        let op = self.join_op(join, at);
        self.add_on_streams(op, at)
    }

    fn lookup(&mut self, grace: Option<i64>, at: usize) -> Option<usize> {
        let inputs = self.two_inputs(at)?;
        self.look_up_in(grace, inputs)
    }

    /// Only a table that nothing else uses can have a snapshot.
    fn look_up_in_new_table(&mut self, at: usize) -> Option<usize> {
        let table = self.add(Op::SourceTable { ttl: None }, &[])?;
        self.look_up_in(None, [at, table])
    }

    fn look_up_in(&mut self, grace: Option<i64>, [stream, table]: [usize; 2]) -> Option<usize> {
        let table = match grace.is_some() || self.one_in(8) {
            true => self.add_keyed(Op::Versioned, table)?,
            false => self.table(table, false)?,
        };
        let stream = self.stream(stream)?;
        let stream = self.repartition_if_rekeyed(stream, false)?;
        // An inner join could drop one of the records that close the last windows.
        let left = self.plan.contract != Contract::Ordered || !self.one_in(3);
        self.add(Op::Lookup { left, grace }, &[stream, table])
    }

    fn join_many(&mut self, at: usize) -> Option<usize> {
        let [stream, table] = if self.one_in(3) {
            let stream = self.stream(at)?;
            [stream, self.select_key(stream)?]
        } else {
            self.two_inputs(at)?
        };
        let table = match self.one_in(8) {
            true => self.add_keyed(Op::Versioned, table)?,
            false => self.table(table, false)?,
        };
        let (stream, sees_own) = (self.stream(stream)?, self.one_in(2));
        let keys = self.add(Op::ManyKeys, &[stream])?;
        let rows = self.add(Op::ManyRows { sees_own }, &[keys, table])?;
        self.add(Op::ManyResult, &[rows])
    }

    /// Joins a stream with its own aggregate: in one task, or after both have changed their keys.
    fn lookup_before_update(&mut self, at: usize) -> Option<usize> {
        let stream = self.stream(at).filter(|_| self.plan.ordered)?;
        let is_local = !self.node(stream).rekeyed && self.one_in(2);
        let branch = |g: &mut Self| {
            let branch = if is_local { stream } else { g.select_key(stream)? };
            g.repartition_if_rekeyed(branch, false)
        };
        let updates = branch(self)?;
        let table = self.add(Op::Aggregate { ttl: None }, &[updates])?;
        let lookups = branch(self)?;
        self.add(Op::LookupBeforeUpdate, &[lookups, table])
    }

    fn table_join(&mut self, at: usize) -> Option<usize> {
        let join = self.pick(&[JoinType::Inner, JoinType::Left, JoinType::Outer]);
        self.add_on_tables(Op::TableJoin(join), at)
    }

    fn regroup(&mut self, deletes_empty: bool, at: usize) -> Option<usize> {
        let groups = self.pick(&[1, 2, 3]);
        let sums = self.add_on_table(Op::Regroup { groups, deletes_empty }, at)?;
        if deletes_empty || self.node(sums).algebra != Algebra::Sum {
            return Some(sums);
        }
        // Depending on the intermediate updates, an empty group has no row or a row with the sum zero. Drop that row.
        self.add(Op::TableFilter { modulus: i64::MAX }, &[sums])
    }

    fn top_values(&mut self, expires: bool, at: usize) -> Option<usize> {
        // A list that is cut off would lose input IDs.
        let n = if self.plan.contract == Contract::NoLoss {
            1_000
        } else {
            self.pick(&[1, 2, 3])
        };
        let (half_life, ttl) = (Weights::HalfLife(self.duration()), expires.then(|| self.duration()));
        let weights = match expires && self.one_in(2) {
            true => Weights::Horizon,
            false => self.pick(&[Weights::Constant, half_life]),
        };
        self.add_keyed(Op::TopValues { n, weights, ttl }, at)
    }

    fn top_n(&mut self, at: usize) -> Option<usize> {
        let (n, groups) = (self.pick(&[1, 2, 4]), self.pick(&[1, 2, 3]));
        self.add_on_table(Op::TopN { n, groups }, at)
    }
}
