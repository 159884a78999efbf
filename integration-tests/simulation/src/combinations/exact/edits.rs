//! Applies the advice of a rejection to a plan.
//!
//! A rejection names a line of `build/`, which all nodes of a kind share. The edit is therefore tried on each node, and
//! kept where it removes a rejection.

use millstream::dsl::topology::Risk;

use super::super::draw;
use super::super::functions::Timers;
use super::super::plan::{Node, Op, OutputShape, Plan, Selection, TableCopy, source_topic};
use super::rejections;

const IMPLICIT: Op = Op::Repartition { explicit: false };

/// Edits the node with this index. Returns `None` if the edit does not apply to it.
type Edit = fn(&mut Plan, usize) -> Option<()>;

/// `(words of the rejection, name in reports, edit)`. Smaller edits are first.
#[rustfmt::skip]
const ADVICE: [(&str, &str, Edit); 21] = [
    (rejections::ADDED_TOPIC, "state an added topic", |plan, n| repartition(plan, n, &[0])),
    (rejections::ADDED_TOPIC, "state an added topic", |plan, n| repartition(plan, n, &[1])),
    (rejections::ADDED_TOPIC, "state an added topic", repartition_only_input),
    ("repartition() on the", "repartition the direct branch", |plan, n| repartition(plan, n, &[0])),
    ("repartition() on the", "repartition the direct branch", |plan, n| repartition(plan, n, &[1])),
    ("repartition() on the", "repartition two direct branches", |plan, n| repartition(plan, n, &[0, 1])),
    ("repartition both branches", "repartition around a call", |plan, n| repartition(plan, n, &[0, 1])),
    (".caching(false) of their own", "store both views of a table", store_both_sides),
    ("before top_n, add", "give ranked windows a TTL", expire_ranked_windows),
    ("versioned_global_table(", "version the global table", version_global_table),
    ("set_timer", "replace a punctuation with timers", use_timers),
    ("with Processing::hold", "declare the hold", declare_hold),
    ("`.sort_within(seconds(0))`", "state a bound", |plan, _| supply(&mut plan.exact_mut().omissions.bounds)),
    ("`.tombstone_time(", "state the time of tombstones", |plan, _| supply(&mut plan.exact_mut().omissions.tombstone_time)),
    ("multiply it by 1_000", "convert seconds", |plan, _| supply(&mut plan.exact_mut().omissions.unit)),
    ("`.drop_null_keys()`", "drop null keys", |plan, _| supply(&mut plan.exact_mut().omissions.null_filter)),
    ("`.unwrap_or_default()`", "give every row a group", |plan, _| supply(&mut plan.exact_mut().omissions.null_group)),
    ("a topic has one event time", "remove a second extractor", remove_stray),
    ("`None` would be counted", "remove a count without a serde", remove_stray),
    ("does not apply to `Option<", "remove a second format", remove_stray),
    ("move this call before the first source", "move default_serde", |plan, _| supply(plan.exact_mut().omissions.has_late_serde.as_mut()?)),
];

/// The risks that a plan can have.
const RISKS: [Risk; 9] = [
    Risk::NullKeys,
    Risk::OutputOrder,
    Risk::Reordering,
    Risk::Race,
    Risk::SkippedFields,
    Risk::UnversionedGlobalTable,
    Risk::WallClock,
    Risk::Punctuation,
    Risk::IntermediateResults,
];

/// Removes `rejection`, which is one of `all`, by an edit or else by accepting the risk that it names.
pub(super) fn follow(plan: &mut Plan, rejection: &str, all: &[String]) -> Result<(), String> {
    if !rejection.contains("combinations/build/") {
        return Err(format!("a rejection lacks the user's line: {rejection}"));
    }
    let is_offered =
        |risk: &Risk| rejection.contains(&format!("builder.accept(Risk::{risk:?})")) && !plan.accepts(*risk);
    let risk = RISKS.into_iter().find(is_offered);
    let has_advice = ADVICE.iter().any(|(words, ..)| rejection.contains(words));
    match risk {
        Some(risk) if !has_advice || plan.exact_mut().prefers_risks => plan.exact_mut().accepted.push(risk),
        None if !has_advice => return Err(format!("a rejection suggests no known edit: {rejection}")),
        _ => {
            *plan =
                edited(plan, rejection, all).ok_or_else(|| format!("the suggested edit does not help: {rejection}"))?
        }
    }
    Ok(())
}

/// Returns the plan with the advice applied to one node. If no single node helps, it is applied to all, because one
/// rejection can hide the next of its kind.
fn edited(plan: &Plan, rejection: &str, all: &[String]) -> Option<Plan> {
    let single = (0..plan.nodes.len()).map(|n| n..n + 1);
    single.chain(std::iter::once(0..plan.nodes.len())).find_map(|nodes| {
        let mut advice = ADVICE.iter().filter(|(words, ..)| rejection.contains(words));
        advice.find_map(|(words, name, edit)| {
            let mut plan = plan.clone();
            // From the end, because an inserted node shifts the later indices.
            let places = nodes.clone().rev().filter_map(|n| edit(&mut plan, n)).count();
            plan.exact_mut().edits.push((places > 0).then_some(*name)?);
            plan.exact_mut()
                .edits
                .extend((places > 1).then_some("one rejection in several places"));
            derive_nodes(&mut plan)?;
            let count = |rejections: &[String]| rejections.iter().filter(|text| text.contains(words)).count();
            (count(&rejections::of_topology(&plan).ok()?) < count(all)).then_some(plan)
        })
    })
}

pub(super) fn repartition_source(plan: &mut Plan, rejection: &str) -> Result<(), String> {
    let is_named = |n: usize| rejection.contains(&format!("({:?}).repartition()", source_topic(n)));
    let source = plan.sources().position(is_named);
    let source = source.ok_or_else(|| format!("a rejection suggests no known edit: {rejection}"))?;
    plan.exact_mut().producers[source].is_repartitioned = true;
    plan.exact_mut().edits.push("repartition the source");
    Ok(())
}

fn remove_stray(plan: &mut Plan, _: usize) -> Option<()> {
    plan.exact_mut().omissions.stray.take().map(drop)
}

fn supply(is_omitted: &mut bool) -> Option<()> {
    std::mem::take(is_omitted).then_some(())
}

/// Repartitions these inputs of a node with two inputs, unless the DSL already does.
fn repartition(plan: &mut Plan, mut n: usize, sides: &[usize]) -> Option<()> {
    let before = n;
    plan.nodes[n].inputs.get(1)?;
    for side in sides {
        let input = plan.nodes[n].inputs[*side];
        let (reader, side) = if plan.nodes[input].op == Op::Versioned {
            (input, 0)
        } else {
            (n, *side)
        };
        let input = &plan.nodes[plan.nodes[reader].inputs[side]];
        let op = match input.shape {
            _ if input.op.is_part_of_next() => continue,
            OutputShape::Stream => Op::Repartition { explicit: true },
            _ => Op::TableCopy(TableCopy::Repartitioned),
        };
        insert(plan, reader, side, op)?;
        n += 1;
    }
    (n > before).then_some(())
}

fn repartition_only_input(plan: &mut Plan, n: usize) -> Option<()> {
    let [input] = plan.nodes[n].inputs[..] else { return None };
    let input = &plan.nodes[input];
    let is_stream = matches!(input.shape, OutputShape::Stream) && !input.op.is_part_of_next();
    insert(plan, n, 0, is_stream.then_some(Op::Repartition { explicit: true })?)
}

fn store_both_sides(plan: &mut Plan, n: usize) -> Option<()> {
    let copy = matches!(plan.nodes[n].op, Op::TableJoin(_)).then_some(Op::TableCopy(TableCopy::Uncached))?;
    insert(plan, n, 0, copy)?;
    insert(plan, n + 1, 1, copy)
}

fn expire_ranked_windows(plan: &mut Plan, n: usize) -> Option<()> {
    let copy = matches!(plan.nodes[n].op, Op::TopN { .. }).then_some(Op::TableCopy(TableCopy::WithTtl))?;
    insert(plan, n, 0, copy)
}

fn version_global_table(plan: &mut Plan, n: usize) -> Option<()> {
    match &mut plan.nodes[n].op {
        Op::GlobalJoin {
            versioned: versioned @ false,
            ..
        } => *versioned = true,
        _ => return None,
    }
    Some(())
}

fn declare_hold(plan: &mut Plan, n: usize) -> Option<()> {
    match &mut plan.nodes[n].op {
        Op::Filter {
            by: Selection::Processor {
                declares_hold: declares @ false,
            },
            ..
        } => *declares = true,
        _ => return None,
    }
    Some(())
}

fn use_timers(plan: &mut Plan, n: usize) -> Option<()> {
    let timers = Timers {
        delay: 20,
        ttl: None,
        echoes: true,
        sets_past: false,
        burst: 0,
    };
    plan.nodes[n].op = matches!(plan.nodes[n].op, Op::Punctuate { .. }).then_some(Op::Timers(timers))?;
    insert(plan, n, 0, IMPLICIT)
}

/// Inserts `op` before an input of node `n`, which becomes node `n + 1`.
fn insert(plan: &mut Plan, n: usize, side: usize, op: Op) -> Option<()> {
    let inputs = &plan.nodes[n].inputs;
    let node = draw::node(plan, op, &[inputs[side]])?;
    // The order of topics breaks ties, and the DSL declares an implicit one only with the operator that reads it.
    let is_later_topic = |input: &usize| *input > inputs[side] && plan.nodes[*input].op.is_part_of_next();
    let at = inputs.iter().copied().find(is_later_topic).unwrap_or(n);
    renumber(plan, |index| index + usize::from(index >= at));
    plan.nodes[n].inputs[side] = at;
    plan.nodes.insert(at, node);
    Some(())
}

fn renumber(plan: &mut Plan, new: impl Fn(usize) -> usize) {
    let inputs = plan.nodes.iter_mut().flat_map(|node| &mut node.inputs);
    let sources = plan.input.iter_mut().map(|record| &mut record.source);
    let output = plan.exact.iter_mut().flat_map(|exact| &mut exact.output);
    inputs
        .chain(sources)
        .chain(output)
        .for_each(|index| *index = new(*index));
}

/// Recomputes what each node derives from its inputs, and removes the implicit repartitions that the DSL no longer adds.
fn derive_nodes(plan: &mut Plan) -> Option<()> {
    let mut n = 0;
    while let Some(Node {
        op,
        inputs,
        name,
        algebra,
        ..
    }) = plan.nodes.get(n).cloned()
    {
        if op == IMPLICIT && !plan.nodes[inputs[0]].rekeyed {
            plan.nodes.remove(n);
            renumber(plan, |index| {
                if index == n {
                    inputs[0]
                } else {
                    index - usize::from(index > n)
                }
            });
        } else {
            plan.nodes[n] = Node {
                name,
                algebra,
                ..draw::node(plan, op, &inputs)?
            };
            n += 1;
        }
    }
    Some(())
}
