//! Compares the committed output of a test run with the expected output, which is computed from the input alone.

use std::collections::BTreeMap;

use super::event::{Bytes, Record};
use super::report::{Invariant, Report};
use crate::applications::ExpectedOutput;
use crate::fold::decode_i64;

type PerKey = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

/// Reports lost, duplicated and differing records. `shape` holds the expected output and selects how it is compared.
pub(super) fn output(shape: &ExpectedOutput, output: &[&Record], report: &mut Report) {
    match shape {
        ExpectedOutput::Partitions(expected) => compare_partitions(expected, output, report),
        ExpectedOutput::Keys(expected) => {
            let found = per_key(output);
            for (key, expected) in expected {
                compare_sequence(&name(key), expected, values(&found, key), report);
                report.compared(Invariant::Order, expected.len());
            }
            report_unexpected_keys(&found, |key| expected.contains_key(key), report);
        }
        ExpectedOutput::Sets(expected) => {
            let found = per_key(output);
            for (key, expected) in expected {
                let (mut expected, mut found) = (expected.clone(), values(&found, key).to_vec());
                expected.sort();
                found.sort();
                compare_sequence(&name(key), &expected, &found, report);
            }
            report_unexpected_keys(&found, |key| expected.contains_key(key), report);
        }
        ExpectedOutput::Last(expected) => compare_last_values(expected, output, report),
        ExpectedOutput::Versioned { sequences, ordered } => {
            compare_versions(sequences, *ordered, &per_key(output), report)
        }
        ExpectedOutput::Contains { values, ordered } => check_contains_all(values, *ordered, &per_key(output), report),
        ExpectedOutput::CountsAtLeast(expected) => {
            let found = per_key(output);
            for (key, at_least) in expected {
                let last = values(&found, key).last().and_then(|v| decode_i64(v)).unwrap_or(0);
                if last < *at_least {
                    report.violated(
                        Invariant::NoLoss,
                        format!("{}: counted {last} of {at_least}", name(key)),
                    );
                }
                report.compared(Invariant::NoLoss, 1);
                report.compared(Invariant::NoDuplicates, 1);
            }
            report_unexpected_keys(&found, |key| expected.contains_key(key), report);
        }
    }
}

fn name(key: &[u8]) -> String {
    Bytes::from(key).text()
}

fn format_value(value: &[u8]) -> String {
    decode_i64(value).map_or_else(|| name(value), |count| count.to_string())
}

fn per_key(output: &[&Record]) -> PerKey {
    let mut found = PerKey::new();
    for record in output {
        let key = record.key.as_ref().map(|k| k.0.clone()).unwrap_or_default();
        let value = record.value.as_ref().map(|v| v.0.clone()).unwrap_or_default();
        found.entry(key).or_default().push(value);
    }
    found
}

fn values<'a>(found: &'a PerKey, key: &[u8]) -> &'a [Vec<u8>] {
    found.get(key).map_or(&[], Vec::as_slice)
}

fn report_unexpected_keys(found: &PerKey, known: impl Fn(&[u8]) -> bool, report: &mut Report) {
    for key in found.keys().filter(|key| !known(key)) {
        let what = format!("{} is in the output, but must not be", name(key));
        report.violated(Invariant::NoDuplicates, what);
    }
}

/// Compares element by element. A shorter output is reported as a loss, and a longer one as a duplicate.
fn compare_sequence(label: &str, expected: &[Vec<u8>], found: &[Vec<u8>], report: &mut Report) {
    report.compared(Invariant::NoLoss, expected.len());
    report.compared(Invariant::NoDuplicates, expected.len().min(found.len()));
    let differs = expected.iter().zip(found).position(|(e, f)| e != f);
    let at = differs.map_or(String::new(), |at| {
        let [e, f] = [expected, found].map(|side| side.get(at).map_or(String::new(), |v| format_value(v)));
        format!(", element {at} is {f} instead of {e}")
    });
    let counts = format!("{label}: {} results instead of {}{at}", found.len(), expected.len());
    if found.len() < expected.len() {
        report.violated(Invariant::NoLoss, counts);
    } else if found.len() > expected.len() || differs.is_some() {
        report.violated(Invariant::NoDuplicates, counts);
    }
}

type KeyValue = (Vec<u8>, Option<Vec<u8>>);

fn compare_partitions(expected: &BTreeMap<i32, Vec<KeyValue>>, output: &[&Record], report: &mut Report) {
    let mut found = BTreeMap::<i32, Vec<Vec<u8>>>::new();
    // Encodes key and value as one byte string. A flag byte distinguishes a null value from an empty value.
    let element =
        |key: &[u8], value: Option<&[u8]>| [key, &[0, u8::from(value.is_some())], value.unwrap_or(&[])].concat();
    for record in output {
        let key = record.key.as_ref().map_or(&[][..], |k| &k.0);
        let value = record.value.as_ref().map(|v| &v.0[..]);
        found.entry(record.partition).or_default().push(element(key, value));
    }
    for (partition, expected) in expected {
        let expected: Vec<Vec<u8>> = expected.iter().map(|(k, v)| element(k, v.as_deref())).collect();
        let found = found.remove(partition).unwrap_or_default();
        compare_sequence(&format!("partition {partition}"), &expected, &found, report);
        report.compared(Invariant::Order, expected.len());
    }
    for partition in found.keys() {
        let what = format!("partition {partition} of the output has records, that of the input has none");
        report.violated(Invariant::NoDuplicates, what);
    }
}

fn compare_last_values(expected: &BTreeMap<Vec<u8>, Option<Vec<u8>>>, output: &[&Record], report: &mut Report) {
    let mut found = BTreeMap::new();
    for record in output {
        let key = record.key.as_ref().map(|k| k.0.clone()).unwrap_or_default();
        found.insert(key, record.value.as_ref().map(|v| v.0.clone()));
    }
    for (key, expected) in expected {
        let found = found.remove(key).flatten();
        report.compared(Invariant::NoLoss, 1);
        report.compared(Invariant::NoDuplicates, 1);
        if found != *expected {
            let [e, f] = [expected, &found].map(|v| v.as_deref().map_or("nothing".to_owned(), format_value));
            let what = format!("{}: the last result is {f} instead of {e}", name(key));
            report.violated(Invariant::NoDuplicates, what);
        }
    }
    for key in found.keys() {
        let what = format!("{} is in the output, but must not be", name(key));
        report.violated(Invariant::NoDuplicates, what);
    }
}

/// For one key of a stream-table join: `(the stream's values, the successive versions of the table's row)`.
type Versions = (Vec<Vec<u8>>, Vec<Vec<u8>>);

fn compare_versions(expected: &BTreeMap<Vec<u8>, Versions>, ordered: bool, found: &PerKey, report: &mut Report) {
    for (key, (elements, versions)) in expected {
        let (mut firsts, mut from) = (Vec::new(), 0);
        for value in values(found, key) {
            let at = value.iter().rposition(|byte| *byte == b'|').unwrap_or(value.len());
            let (first, second) = value.split_at(at);
            firsts.push(first.to_vec());
            let second = second.get(1..).unwrap_or_default();
            let ahead = versions.iter().skip(from).position(|v| v == second);
            match ahead {
                Some(by) => from += if ordered { by } else { 0 },
                None => report.violated(
                    Invariant::Order,
                    format!(
                        "{}: {} is joined with a row of the past",
                        name(key),
                        format_value(value)
                    ),
                ),
            }
            report.compared(Invariant::Order, 1);
        }
        compare_sequence(&name(key), elements, &firsts, report);
    }
    report_unexpected_keys(found, |key| expected.contains_key(key), report);
}

fn check_contains_all(expected: &BTreeMap<Vec<u8>, Vec<Vec<u8>>>, ordered: bool, found: &PerKey, report: &mut Report) {
    for (key, expected) in expected {
        let found = values(found, key);
        let mut firsts: BTreeMap<&[u8], usize> = BTreeMap::new();
        for (at, value) in found.iter().enumerate() {
            firsts.entry(value).or_insert(at);
        }
        let mut before = None;
        for value in expected {
            let Some(at) = firsts.get(&value[..]).copied() else {
                let what = format!("{}: {} is not in the output", name(key), format_value(value));
                report.violated(Invariant::NoLoss, what);
                continue;
            };
            if ordered && before.is_some_and(|before| at < before) {
                let what = format!("{}: {} comes too early", name(key), format_value(value));
                report.violated(Invariant::Order, what);
            }
            before = Some(at);
        }
        report.compared(Invariant::NoLoss, expected.len());
        report.compared(Invariant::NoDuplicates, found.len());
        report.compared(Invariant::Order, if ordered { expected.len() } else { 0 });
    }
    report_unexpected_keys(found, |key| expected.contains_key(key), report);
}
