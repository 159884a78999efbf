//! Compares the output topics of a simulation with the model's results. Only what the settings guarantee is compared.
//!
//! *Closing records* are appended to the input only to close all windows. Their own results are not compared.

use std::collections::BTreeMap;

use millstream::testing::{Run, SeenRecord};

use super::change::keys::Encoding;
use super::functions::DELETED;
use super::model::{Record, Results};
use super::plan::{CLOSING_KEY, Contract, Defined, Key, OUTPUT, Op, OutputShape, Plan, late_topic};

/// Maps each key to the `(value, timestamp)` pairs of its records.
type Sequences = BTreeMap<i64, Vec<(i64, i64)>>;

/// The `(key, value, time)` of each record of a topic.
pub(super) type Written = Vec<(i64, i64, i64)>;

/// Returns the number of results that were compared.
pub(super) fn compare(plan: &Plan, results: &Results, run: &Run, origin: i64) -> Result<u64, String> {
    // With `NoLoss`, `ids` has the bit sets of all input IDs that were `[found, expected]` in any output.
    let (mut compared, mut ids, mut is_closed) = (0, [0, 0], false);
    for (node, topic, defined) in plan.outputs() {
        if defined == Defined::Nothing {
            continue;
        }
        let expected = expected(plan, results, node, &topic);
        let found = found(run, &topic, origin);
        let closing_key = closing_key(plan, node, &topic);
        is_closed |= topic == OUTPUT && found.iter().any(|(key, ..)| *key >= closing_key);
        if plan.contract == Contract::NoLoss {
            for (ids, records) in ids.iter_mut().zip([found, expected]) {
                *ids = records.iter().fold(*ids, |ids, (_, value, _)| ids | (*value).max(0));
            }
            continue;
        }
        let [mut found, expected] = [found, expected].map(|records| sequences(records, defined, closing_key));
        // After a crash, reprocessing may skip intermediate rows that were emitted before, and so never delete them.
        let intermediate_rows_vary =
            plan.caches || plan.nodes.iter().any(|node| matches!(node.op, Op::ForeignKey { .. }));
        if plan.contract == Contract::Convergence && intermediate_rows_vary {
            found.retain(|key, _| expected.contains_key(key));
        }
        if let Some(difference) = difference(&found, &expected) {
            return Err(format!("{topic} differs from the model ({defined:?}): {difference}"));
        }
        compared += expected.values().map(|sequence| sequence.len() as u64).sum::<u64>();
    }
    let [found, expected] = ids;
    match expected & !found {
        0 => Ok(compared + u64::from(expected.count_ones())),
        _ if !is_closed && has_unclosed_results(plan, run) => Ok(0),
        lost => Err(format!(
            "{} of {} input records have no effect on any output, the first with the value {}",
            lost.count_ones(),
            expected.count_ones(),
            1i64 << lost.trailing_zeros()
        )),
    }
}

pub(super) fn found(run: &Run, topic: &str, origin: i64) -> Written {
    let decode = |r: &SeenRecord| {
        let [key, value] = [r.key.as_deref(), r.value.as_deref()].map(decode_number);
        (key, value, r.timestamp - origin)
    };
    run.records(topic).iter().map(decode).collect()
}

/// Returns the model's results for each output topic, reduced to the part that the settings guarantee.
pub(super) fn expected_sequences(plan: &Plan, results: &Results) -> Vec<Sequences> {
    let of_topic = |(node, topic, defined): (usize, String, Defined)| {
        sequences(
            expected(plan, results, node, &topic),
            defined,
            closing_key(plan, node, &topic),
        )
    };
    plan.outputs().into_iter().map(of_topic).collect()
}

/// Returns the records that the model writes to `topic`.
pub(super) fn expected(plan: &Plan, results: &Results, node: usize, topic: &str) -> Written {
    let numbers = |r: &Record| (written_key(plan, node, topic, r.key), r.new.unwrap_or(DELETED), r.time);
    let is_own = |(n, r): &&(usize, Record)| plan.side_topic(*n, r.new.unwrap_or(0)).is_some_and(|own| own == topic);
    match topic == OUTPUT {
        true => results.output.iter().map(numbers).collect(),
        false => results
            .side
            .iter()
            .filter(is_own)
            .map(|(_, record)| numbers(record))
            .collect(),
    }
}

fn written_key(plan: &Plan, node: usize, topic: &str, key: Key) -> i64 {
    match topic == OUTPUT && plan.nodes[node].shape == OutputShape::Windowed {
        true => key.code(),
        false => key.id,
    }
}

fn closing_key(plan: &Plan, node: usize, topic: &str) -> i64 {
    written_key(plan, node, topic, Key::plain(CLOSING_KEY))
}

/// Returns whether some windows can never close. Without ordering, one side of a join can run so far ahead that all
/// closing records of the other side are late. No record then advances the stream time of the downstream operators.
fn has_unclosed_results(plan: &Plan, run: &Run) -> bool {
    let is_closing = |record: &&SeenRecord| decode_number(record.key.as_deref()) >= CLOSING_KEY;
    let drops_closing_records = |n: usize| {
        let late = run.records(&late_topic(n));
        matches!(plan.nodes[n].op, Op::Join(_)) && late.iter().filter(is_closing).count() > 1
    };
    let has_delay_downstream = |n: usize| plan.nodes[n..].iter().skip(1).any(|node| node.op.span() > 0);
    !plan.ordered && (0..plan.nodes.len()).any(|n| drops_closing_records(n) && has_delay_downstream(n))
}

pub(super) fn decode_number(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(DELETED, |bytes| Encoding::decode(bytes).unwrap_or(i64::MIN))
}

pub(super) fn sequences(records: Written, defined: Defined, closing_key: i64) -> Sequences {
    let mut sequences = Sequences::new();
    for (key, value, time) in records.into_iter().filter(|(key, ..)| *key < closing_key) {
        if defined != Defined::LastValues {
            sequences.entry(key).or_default().push((value, time));
        } else if value == DELETED {
            sequences.remove(&key);
        } else {
            sequences.insert(key, vec![(value, 0)]);
        }
    }
    if defined == Defined::Records {
        sequences.values_mut().for_each(|sequence| sequence.sort_unstable());
    }
    sequences
}

pub(super) fn difference(found: &Sequences, expected: &Sequences) -> Option<String> {
    let key = expected
        .keys()
        .chain(found.keys())
        .find(|key| found.get(key) != expected.get(key))?;
    let [found, expected] = [found, expected].map(|all| all.get(key).map_or(&[][..], Vec::as_slice));
    let equal = found.iter().zip(expected).take_while(|(a, b)| a == b).count();
    let [found, expected] = [found, expected].map(|rest| &rest[equal..rest.len().min(equal + 4)]);
    Some(format!(
        "after {equal} equal results, key {key} has the values and times {found:?} instead of {expected:?}"
    ))
}
