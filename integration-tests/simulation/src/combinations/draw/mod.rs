//! Generates a random plan (a topology with its input, see `plan.rs`) from a seed.
//!
//! Nodes are identified by their index in `Plan::nodes`. The parameter `at` is the node to which an operator is
//! appended. Results are *defined* if the documented guarantees determine them, so that a model can predict them.

mod input;
mod operators;
mod rules;

pub(super) use input::closing_records;
pub(super) use operators::{EXACT_OPERATORS, OPERATORS};
pub(super) use rules::{
    FOLLOW_FOREIGN_KEYS, converges, has_cycle, has_cycle_between, is_scattered, node, subtopologies,
};

use millstream::prelude::Topology;

use super::super::scenarios::{SeedRng, pick};
use super::build;
use super::exact::{Exact, producers};
use super::model::{self, Results};
use super::plan::{Contract, Identity, Node, Op, OutputShape, Plan, Rekeying};

/// Returns a plan whose results are defined and not empty, and those results.
pub(super) fn plan(draw: &mut SeedRng, contract: Contract) -> (Plan, Results) {
    loop {
        let mut generator = Generator::new(draw, contract);
        if generator.topology().is_none() || has_known_limitation(&generator.plan) {
            continue;
        }
        let mut plan = generator.plan;
        if contract == Contract::Backfill {
            plan.earlier_nodes = Some(1 + draw.next_below(plan.nodes.len() as u64 - 1) as usize);
        }
        for _ in 0..3 {
            plan.input = input::records(draw, &plan);
            if let Some(results) = results(&plan).filter(|results| !results.output.is_empty()) {
                return (plan, results);
            }
        }
    }
}

/// Returns a plan for `StreamsBuilder::exact` that has no explicit repartition, and may be unsound in any way.
pub(super) fn exact_plan(draw: &mut SeedRng) -> (Plan, Results) {
    loop {
        let mut generator = Generator::new(draw, Contract::Ordered);
        generator.allows_cycles = true;
        generator.plan.exact = Some(Exact::default());
        (generator.plan.caches, generator.plan.closes_when_idle) = (true, false);
        if generator.topology().is_none() {
            continue;
        }
        let mut plan = generator.plan;
        plan.exact = Some(Exact::draw(draw, &plan));
        for _ in 0..3 {
            plan.input = input::records(draw, &plan);
            producers::skew_timestamps(&mut plan);
            if let Some(results) = results(&plan).filter(|results| !results.output.is_empty()) {
                return (plan, results);
            }
        }
    }
}

/// Returns an ordered plan with one partition, in which an input may meet records that derive from itself.
pub(super) fn sequential_plan(draw: &mut SeedRng) -> Plan {
    loop {
        let mut generator = Generator::new(draw, Contract::Ordered);
        (
            generator.allows_cycles,
            generator.plan.caches,
            generator.plan.closes_when_idle,
        ) = (true, false, false);
        // With this warning, the results of a replay depend on how soon the calls end.
        let is_deterministic = |topology: Topology| !topology.warnings().concat().contains("Async::allow_reordering");
        if generator.topology().is_some() && build::topology(&generator.plan, 0).is_ok_and(is_deterministic) {
            let mut plan = generator.plan.with_partitions(1);
            plan.input = input::records(draw, &plan);
            return plan;
        }
    }
}

/// Parts of the error and warning messages in which `build()` reports that a topology's results are not defined.
const LIMITATION_MESSAGES: [&str; 4] = [
    "Async::allow_reordering",
    "close_when_idle cannot advance",
    "KSTREAM-DEDUPLICATE-",
    "both sides of",
];

/// Returns whether `build()` reports one of the `LIMITATION_MESSAGES` for the plan's topology.
pub(super) fn has_known_limitation(plan: &Plan) -> bool {
    let may_have_limitation = |node: &Node| {
        matches!(
            node.op,
            Op::Async { .. } | Op::ForeignKey { .. } | Op::Deduplicate { .. } | Op::TableJoin(_)
        )
    };
    if !plan.nodes.iter().chain(&plan.branch).any(may_have_limitation) {
        return false;
    }
    let text = build::topology(plan, 0).map_or_else(|error| error, |topology| topology.warnings().concat());
    // A `deduplicate_per_key` has a name of its own, so its warning lacks the generated one.
    let is_per_key = |node: &Node| matches!(node.op, Op::Deduplicate { id, .. } if id == Identity::PerKey);
    let is_scattered = plan.nodes.iter().any(is_per_key) && text.contains("-store after an operator that may change");
    is_scattered || LIMITATION_MESSAGES.iter().any(|exception| text.contains(exception))
}

/// Returns the model's results, or `None` if the plan's settings do not guarantee them.
pub(super) fn results(plan: &Plan) -> Option<Results> {
    if !rules::forwards_all_rows(plan, plan.nodes.len() - 1) {
        return None;
    }
    // Only an ordered topology under exactly-once determines which records are late. Other plans must have none.
    let results = model::run(plan).filter(|results| plan.contract == Contract::Ordered || results.late_updates == 0);
    results.filter(|_| plan.change.iter().all(|change| change.is_defined(plan)))
}

/// Appends a random operator to a random node, in a copy of the plan. Returns only the new nodes.
pub(super) fn branch(draw: &mut SeedRng, plan: &Plan) -> Option<Vec<Node>> {
    let at = draw.next_below(plan.nodes.len() as u64) as usize;
    let is_usable = plan.nodes[at].can_end() && plan.partitions_of(at) == plan.partitions;
    let mut generator = Generator {
        draw,
        plan: plan.clone(),
        depth: 2,
        allows_cycles: false,
    };
    generator.chain(is_usable.then_some(at)?, 1)?;
    Some(generator.plan.nodes.split_off(plan.nodes.len()))
}

/// Returns an exact plan with the same input: some of the first nodes of `plan`, and then others. A single stream may get
/// another partition count.
pub(super) fn sibling(draw: &mut SeedRng, plan: &Plan) -> Option<Plan> {
    let last_source = plan.sources().last()?;
    let mut generator = Generator {
        draw,
        plan: plan.clone(),
        depth: 1,
        allows_cycles: false,
    };
    let changes_count = last_source == 0 && matches!(plan.nodes[0].op, Op::Source { .. }) && generator.one_in(2);
    let kept = generator.draw.next_below((plan.nodes.len() - last_source) as u64) as usize;
    let mut at = if changes_count { 0 } else { last_source + kept };
    generator.plan.nodes.truncate(at + 1);
    // No operator can follow a cycle here, and trying all of them can take minutes. Recorded seeds must keep their draws.
    if generator.draw.recorded_operators.is_none() && has_cycle(&generator.plan) {
        return None;
    }
    generator.plan.exact.as_mut()?.output = None;
    if changes_count && !plan.producers(0).is_repartitioned {
        generator.plan.partitions = plan.partitions % 3 + 1;
        at = generator.add(Op::Repartition { explicit: true }, &[0])?;
    }
    let (at, length) = (generator.node(at).can_end().then_some(at)?, generator.pick(&[1, 2, 3]));
    let last = generator.chain(at, length)?;
    generator.repartition_if_rekeyed(last, true)?;
    Some(generator.plan).filter(|sibling| sibling.sources().eq(plan.sources()) && results(sibling).is_some())
}

/// Returns a copy of the plan in which node `at` has the operator `op`, or `None` if any `Node::defined` would change.
pub(super) fn with_op(plan: &Plan, at: usize, op: Op) -> Option<Plan> {
    let mut edited = Plan {
        nodes: Vec::new(),
        ..plan.clone()
    };
    for (n, node) in plan.nodes.iter().enumerate() {
        let new = rules::node(&edited, if n == at { op } else { node.op }, &node.inputs);
        edited.nodes.push(new.filter(|new| new.defined == node.defined)?);
    }
    (at < plan.nodes.len()).then_some(edited)
}

/// Builds a random plan. Its methods add nodes and return the last index, or `None` if the results would be undefined.
pub(super) struct Generator<'a> {
    draw: &'a mut SeedRng,
    plan: Plan,
    /// The current nesting depth of operators with two inputs. `two_inputs` limits it.
    depth: usize,
    allows_cycles: bool,
}

impl<'a> Generator<'a> {
    fn new(draw: &'a mut SeedRng, contract: Contract) -> Self {
        let ordered = contract == Contract::Ordered || (contract != Contract::Unordered && draw.next_below(2) == 0);
        let plan = Plan {
            contract,
            ordered,
            exactly_once: !matches!(contract, Contract::NoLoss | Contract::Convergence),
            closes_when_idle: contract == Contract::Ordered && draw.next_below(6) == 0,
            caches: draw.next_below(2) == 0,
            table_to_topic: draw.next_below(4) == 0,
            output_partitions: 1,
            // Without ordering, the records that close the last windows advance only the time of their own partition.
            partitions: match ordered || matches!(contract, Contract::Convergence | Contract::Backfill) {
                true => pick(draw, &[1, 2, 2, 2, 3]),
                false => 1,
            },
            nodes: Vec::new(),
            earlier_nodes: None,
            change: None,
            grows_to: None,
            has_journal: false,
            branch: Vec::new(),
            shifts_names: false,
            encoding: None,
            counter: None,
            warm_start: None,
            ingress: Default::default(),
            exact: None,
            sorting: None,
            effects: Default::default(),
            input: Vec::new(),
        };
        Self {
            draw,
            plan,
            depth: 0,
            allows_cycles: false,
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        pick(self.draw, choices)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.draw.next_below(n) == 0
    }

    fn node(&self, n: usize) -> &Node {
        &self.plan.nodes[n]
    }

    fn is_exact(&self) -> bool {
        self.plan.exact.is_some()
    }

    fn topology(&mut self) -> Option<usize> {
        let (source, length) = (self.source()?, self.pick(&[2, 2, 3, 3, 4]));
        let last = self.chain(source, length)?;
        // The order of a key's results is defined only if one task writes them.
        self.repartition_if_rekeyed(last, true)
    }

    fn source(&mut self) -> Option<usize> {
        let has_only_tables = matches!(self.plan.contract, Contract::Convergence | Contract::Backfill);
        if has_only_tables || (self.plan.contract != Contract::NoLoss && self.one_in(8)) {
            let ttl = self.pick(&[None, None, Some(50), Some(200)]);
            return self.add(Op::SourceTable { ttl }, &[]);
        }
        let partitions = self.plan.partitions;
        if !self.plan.ordered || self.is_exact() || !self.one_in(8) {
            return self.add(Op::Source { partitions }, &[]);
        }
        let source = self.add(
            Op::Source {
                partitions: partitions % 3 + 1,
            },
            &[],
        )?;
        self.add(Op::Repartition { explicit: true }, &[source])
    }

    fn chain(&mut self, mut at: usize, length: usize) -> Option<usize> {
        for _ in 0..length {
            at = (0..30).find_map(|_| self.operator(at))?;
        }
        Some(at)
    }

    fn operator(&mut self, at: usize) -> Option<usize> {
        let recorded = self.draw.recorded_operators;
        let choices: &[_] = match recorded {
            _ if self.is_exact() && self.one_in(19) => &operators::REJECTED_OPERATORS,
            Some(count) => &OPERATORS[..count],
            None if self.is_exact() && self.one_in(4) => {
                &EXACT_OPERATORS[..self.draw.recorded_exact_operators.unwrap_or(EXACT_OPERATORS.len())]
            }
            None => &OPERATORS,
        };
        let ((name, add), nodes) = (self.pick(choices), self.plan.nodes.len());
        let Some(last) = add(self, at).filter(|_| !self.has_forbidden_cycle()) else {
            self.plan.nodes.truncate(nodes);
            return None;
        };
        self.plan.nodes[last].name.get_or_insert(name);
        Some(last)
    }

    fn has_forbidden_cycle(&self) -> bool {
        !self.allows_cycles && rules::has_cycle(&self.plan)
    }

    fn add(&mut self, op: Op, inputs: &[usize]) -> Option<usize> {
        self.plan.nodes.push(rules::node(&self.plan, op, inputs)?);
        Some(self.plan.nodes.len() - 1)
    }

    fn select_key(&mut self, at: usize) -> Option<usize> {
        self.change_key(Rekeying::SelectKey, at)
    }

    fn change_key(&mut self, by: Rekeying, at: usize) -> Option<usize> {
        let keys = self.pick(&[1, 2, 3, 5]);
        self.add(Op::SelectKey { keys, by }, &[at])
    }

    /// Converts a node into a stream, and sometimes changes its key.
    fn stream(&mut self, mut at: usize) -> Option<usize> {
        if self.node(at).shape != OutputShape::Stream {
            at = self.add(Op::ToStream, &[at])?;
        }
        if self.one_in(4) { self.select_key(at) } else { Some(at) }
    }

    fn repartition_if_rekeyed(&mut self, at: usize, explicit: bool) -> Option<usize> {
        let explicit = explicit && !self.is_exact();
        match self.node(at).rekeyed {
            true => self.add(Op::Repartition { explicit }, &[at]),
            false => Some(at),
        }
    }

    /// Adds an operator for which the DSL repartitions the input automatically if the key has changed.
    fn add_keyed(&mut self, op: Op, at: usize) -> Option<usize> {
        let (stream, explicit) = (self.stream(at)?, self.one_in(4));
        let input = self.repartition_if_rekeyed(stream, explicit)?;
        self.add(op, &[input])
    }

    /// Adds an operator for which only an exact topology repartitions. Others need an explicit `repartition` first.
    fn add_local(&mut self, op: Op, at: usize) -> Option<usize> {
        let stream = self.stream(at)?;
        if self.is_exact() && matches!(op, Op::Collections { .. }) && !rules::is_scattered(&self.plan, stream) {
            return self.add(op, &[stream]);
        }
        let input = self.repartition_if_rekeyed(stream, true)?;
        self.add(op, &[input])
    }

    /// Converts the output of a node into a table. The table may have windowed keys only if `windowed` is set.
    fn table(&mut self, at: usize, windowed: bool) -> Option<usize> {
        let shape = self.node(at).shape;
        match shape {
            OutputShape::Table => Some(at),
            OutputShape::Windowed if windowed => Some(at),
            _ if self.plan.contract == Contract::NoLoss || self.one_in(3) => {
                self.add_keyed(Op::Aggregate { ttl: None }, at)
            }
            _ => self.add_keyed(Op::ToTable { ttl: None }, at),
        }
    }

    /// Returns two inputs for one operator, in random order. One input is `at`, possibly repartitioned. The other input
    /// starts at a new source, or branches off at `at` or upstream of it.
    fn two_inputs(&mut self, mut at: usize) -> Option<[usize; 2]> {
        if self.depth > 1 {
            return None;
        }
        let start = if self.plan.contract == Contract::Unordered || self.one_in(3) {
            let mut fork = at;
            while let Some(input) = self.node(fork).inputs.first().copied()
                && (self.node(fork).op.is_part_of_next() || !self.one_in(3))
            {
                fork = input;
            }
            if self.plan.partitions_of(fork) != self.plan.partitions {
                return None;
            }
            let (op, shape) = (Op::filter(2), self.node(fork).shape);
            if shape == OutputShape::Stream && self.plan.ordered && !self.is_exact() && self.one_in(2) {
                let stream = self.stream(at)?;
                at = self.add(Op::Repartition { explicit: true }, &[stream])?;
                let branch = self.add(op, &[fork])?;
                self.add(Op::Repartition { explicit: true }, &[branch])?
            } else {
                self.add(
                    if shape == OutputShape::Stream {
                        op
                    } else {
                        Op::TableFilter { modulus: 3 }
                    },
                    &[fork],
                )?
            }
        } else {
            self.source()?
        };
        let length = self.pick(&[0, 0, 1, 1, 2]) / (self.depth + 1);
        self.depth += 1;
        let other = self.chain(start, length);
        self.depth -= 1;
        Some(if self.one_in(2) { [at, other?] } else { [other?, at] })
    }

    /// Adds an operator on two co-partitioned streams.
    fn add_on_streams(&mut self, op: Op, at: usize) -> Option<usize> {
        let inputs = self.two_inputs(at)?;
        self.add_on_both(op, inputs)
    }

    fn add_on_both(&mut self, op: Op, [left, right]: [usize; 2]) -> Option<usize> {
        let (left, right) = (self.stream(left)?, self.stream(right)?);
        let inputs = [
            self.repartition_if_rekeyed(left, false)?,
            self.repartition_if_rekeyed(right, false)?,
        ];
        self.add(op, &inputs)
    }

    fn add_on_tables(&mut self, op: Op, at: usize) -> Option<usize> {
        let [left, right] = self.two_inputs(at)?;
        let inputs = [self.table(left, false)?, self.table(right, false)?];
        self.add(op, &inputs)
    }

    fn add_on_table(&mut self, op: Op, at: usize) -> Option<usize> {
        let table = self.table(at, !matches!(op, Op::TableMap { .. }))?;
        self.add(op, &[table])
    }
}
