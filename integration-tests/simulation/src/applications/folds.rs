//! *Reference folds*: plain loops that compute the expected output from the input without using Millstream.

use std::collections::BTreeMap;

use super::Application;
use super::topologies::{JOIN_WITHIN_MS, SESSION_GAP_MS, rekeyed, window_end, window_of};
use crate::history::Record;

/// The committed input records, by topic and then by partition. Each list is in offset order.
pub type Inputs<'a> = BTreeMap<&'a str, BTreeMap<i32, Vec<&'a Record>>>;

type Key = Vec<u8>;
type Value = Vec<u8>;

/// The expected output, and how to compare it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedOutput {
    /// The records of each partition, compared in order.
    Partitions(BTreeMap<i32, Vec<(Key, Option<Value>)>>),
    /// The values of each key, compared in order.
    Keys(BTreeMap<Key, Vec<Value>>),
    /// Each key's values as a multiset.
    Sets(BTreeMap<Key, Vec<Value>>),
    /// The last value of each key. `None` matches a tombstone or no record.
    Last(BTreeMap<Key, Option<Value>>),
    /// The results of a stream-table join, in order for each key. A result has the form `stream value|table value`. The
    /// stream value must match exactly, but the table value may be any version that the table's row has had.
    Versioned {
        /// For each key, `(the stream's values, the successive versions of the table's row)`.
        sequences: BTreeMap<Key, (Vec<Value>, Vec<Value>)>,
        /// Whether each result must use the same table version as the previous result, or a newer version.
        ordered: bool,
    },
    /// For at-least-once: every value must occur, and may be duplicated.
    Contains {
        /// The values of each key.
        values: BTreeMap<Key, Vec<Value>>,
        /// Whether the first occurrences of the values must be in the order of the list.
        ordered: bool,
    },
    /// At-least-once: a lower bound for the last count of each key.
    CountsAtLeast(BTreeMap<Key, i64>),
}

impl ExpectedOutput {
    /// Drops the ordering requirement. This is for runs in which the records of one key may be in several partitions.
    pub fn in_any_order(self) -> Self {
        match self {
            Self::Partitions(partitions) => {
                let mut sets = BTreeMap::<Key, Vec<Value>>::new();
                for (key, value) in partitions.into_values().flatten() {
                    sets.entry(key).or_default().push(value.unwrap_or_default());
                }
                Self::Sets(sets)
            }
            Self::Contains { values, .. } => Self::Contains { values, ordered: false },
            other => other,
        }
    }
}

/// The expected output and state of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The output.
    pub shape: ExpectedOutput,
    /// The final rows of stores, by name.
    pub stores: BTreeMap<&'static str, BTreeMap<Key, Value>>,
}

/// Computes the expected output and state of an application from its input.
pub fn fold(application: Application, exactly_once: bool, inputs: &Inputs<'_>) -> Expected {
    let (shape, stores) = match application {
        Application::Relay => (relay(inputs, exactly_once), BTreeMap::new()),
        Application::Count => counts(count_by_key(inputs, |r| Some(key(r))), exactly_once, false),
        Application::CachedCount => counts(count_by_key(inputs, |r| Some(key(r))), exactly_once, true),
        Application::RekeyedCount => counts(
            count_by_key(inputs, |r| Some(rekeyed(&text(r)).into_bytes())),
            exactly_once,
            false,
        ),
        Application::WindowedCount => {
            let window = |r: &Record| Some(windowed(&key(r), window_of(r.timestamp)));
            (
                counts(count_by_key(inputs, window), exactly_once, false).0,
                BTreeMap::new(),
            )
        }
        Application::SuppressedCount => (suppressed_counts(inputs), BTreeMap::new()),
        Application::SessionCount => (sessions(inputs), BTreeMap::new()),
        Application::Numbers => (numbers(inputs), BTreeMap::new()),
        Application::StreamTableJoin => stream_table(inputs, true),
        Application::VersionedJoin => (stream_table(inputs, true).0, BTreeMap::new()),
        Application::GlobalTableJoin => (stream_table(inputs, false).0, BTreeMap::new()),
        Application::TableJoin => tables(inputs),
        Application::StreamJoin => (stream_join(inputs, exactly_once), BTreeMap::new()),
    };
    // Under at-least-once, a store may include records beyond the committed offsets, so its rows are not compared.
    let stores = if exactly_once { stores } else { BTreeMap::new() };
    Expected { shape, stores }
}

type Stores = BTreeMap<&'static str, BTreeMap<Key, Value>>;

fn key(record: &Record) -> Key {
    record.key.as_ref().map(|k| k.0.clone()).unwrap_or_default()
}

fn value(record: &Record) -> Option<Value> {
    record.value.as_ref().map(|v| v.0.clone())
}

fn text(record: &Record) -> String {
    String::from_utf8(value(record).unwrap_or_default()).unwrap_or_default()
}

fn windowed(key: &[u8], start: i64) -> Key {
    [key, format!("@{start}").as_bytes()].concat()
}

fn records<'a>(inputs: &'a Inputs<'a>, topic: &str) -> impl Iterator<Item = &'a Record> {
    let partitions = inputs.get(topic).into_iter().flat_map(BTreeMap::values);
    partitions.flatten().copied()
}

fn relay(inputs: &Inputs<'_>, exactly_once: bool) -> ExpectedOutput {
    if !exactly_once {
        let mut values = BTreeMap::<Key, Vec<Value>>::new();
        for record in records(inputs, "in") {
            values
                .entry(key(record))
                .or_default()
                .push(value(record).unwrap_or_default());
        }
        return ExpectedOutput::Contains { values, ordered: true };
    }
    let partitions = inputs.get("in").cloned().unwrap_or_default();
    let elements = |records: Vec<&Record>| records.into_iter().map(|r| (key(r), value(r))).collect();
    ExpectedOutput::Partitions(partitions.into_iter().map(|(p, r)| (p, elements(r))).collect())
}

fn count_by_key(inputs: &Inputs<'_>, key: impl Fn(&Record) -> Option<Key>) -> BTreeMap<Key, i64> {
    let mut counts = BTreeMap::new();
    for record in records(inputs, "in").filter_map(key) {
        *counts.entry(record).or_default() += 1;
    }
    counts
}

fn counts(counts: BTreeMap<Key, i64>, exactly_once: bool, only_last: bool) -> (ExpectedOutput, Stores) {
    let rows = counts
        .iter()
        .map(|(k, n)| (k.clone(), n.to_be_bytes().to_vec()))
        .collect();
    let shape = if !exactly_once {
        ExpectedOutput::CountsAtLeast(counts)
    } else if only_last {
        let last = |n: i64| Some(n.to_be_bytes().to_vec());
        ExpectedOutput::Last(counts.into_iter().map(|(k, n)| (k, last(n))).collect())
    } else {
        let running = |n: i64| (1..=n).map(|i| i.to_be_bytes().to_vec()).collect();
        ExpectedOutput::Keys(counts.into_iter().map(|(k, n)| (k, running(n))).collect())
    };
    (shape, BTreeMap::from([("counts", rows)]))
}

/// A window's count is emitted once, when a later record of its partition reaches the window's end.
fn suppressed_counts(inputs: &Inputs<'_>) -> ExpectedOutput {
    let mut results = BTreeMap::new();
    for records in inputs.get("in").into_iter().flat_map(BTreeMap::values) {
        let (mut counts, mut now) = (BTreeMap::<(i64, Key), i64>::new(), i64::MIN);
        for record in records {
            now = now.max(record.timestamp);
            let start = window_of(record.timestamp);
            if window_end(start) > now {
                *counts.entry((start, key(record))).or_default() += 1;
            }
        }
        for ((start, key), count) in counts {
            if window_end(start) <= now {
                results.insert(windowed(&key, start), vec![count.to_be_bytes().to_vec()]);
            }
        }
    }
    ExpectedOutput::Keys(results)
}

/// Computes session counts. A record merges all sessions within the inactivity gap of its timestamp. The old sessions
/// are emitted as deleted, with a count of 0. Then the merged session is emitted, with their total count plus one.
fn sessions(inputs: &Inputs<'_>) -> ExpectedOutput {
    // The sessions of each key, as `(start, end, count)`.
    let mut open = BTreeMap::<Key, Vec<(i64, i64, i64)>>::new();
    let mut results = BTreeMap::<Key, Vec<Value>>::new();
    for record in records(inputs, "in") {
        let (key, at) = (key(record), record.timestamp);
        let mut emit = |start: i64, end: i64, count: i64| {
            let session = [&key[..], format!("@{start}-{end}").as_bytes()].concat();
            results.entry(session).or_default().push(count.to_be_bytes().to_vec());
        };
        let of_key = open.entry(key.clone()).or_default();
        let is_within_gap =
            |(start, end, _): &(i64, i64, i64)| *start <= at + SESSION_GAP_MS && *end >= at - SESSION_GAP_MS;
        let (merged_sessions, others): (Vec<_>, Vec<_>) = of_key.drain(..).partition(is_within_gap);
        let (mut start, mut end, mut count) = (at, at, 1);
        for (from, to, counted) in &merged_sessions {
            (start, end, count) = (start.min(*from), end.max(*to), count + counted);
        }
        if (start, end) != (at, at) {
            merged_sessions.iter().for_each(|(from, to, _)| emit(*from, *to, 0));
        }
        emit(start, end, count);
        *of_key = others;
        of_key.push((start, end, count));
    }
    ExpectedOutput::Keys(results)
}

fn numbers(inputs: &Inputs<'_>) -> ExpectedOutput {
    let mut results = BTreeMap::<Key, Vec<Value>>::new();
    for record in records(inputs, "in") {
        let number = match value(record) {
            None => Some("null".to_owned()),
            Some(_) => text(record).parse::<i64>().ok().map(|number| number.to_string()),
        };
        if let Some(number) = number {
            results.entry(key(record)).or_default().push(number.into_bytes());
        }
    }
    ExpectedOutput::Keys(results)
}

fn last_rows(inputs: &Inputs<'_>, topic: &str) -> BTreeMap<Key, Value> {
    let mut rows = BTreeMap::new();
    for record in records(inputs, topic) {
        match value(record) {
            Some(value) => drop(rows.insert(key(record), value)),
            None => drop(rows.remove(&key(record))),
        }
    }
    rows
}

fn stream_table(inputs: &Inputs<'_>, ordered: bool) -> (ExpectedOutput, Stores) {
    let mut sequences = BTreeMap::<Key, (Vec<Value>, Vec<Value>)>::new();
    for record in records(inputs, "in") {
        let values = &mut sequences.entry(key(record)).or_default().0;
        values.push(value(record).unwrap_or_default());
    }
    // Before the table has a row for the key, the join writes `-` as the table value.
    for (_, versions) in sequences.values_mut() {
        versions.push(b"-".to_vec());
    }
    for record in records(inputs, "table") {
        if let Some((_, versions)) = sequences.get_mut(&key(record)) {
            versions.push(value(record).unwrap_or_else(|| b"-".to_vec()));
        }
    }
    let rows = last_rows(inputs, "table");
    (
        ExpectedOutput::Versioned { sequences, ordered },
        BTreeMap::from([("table-rows", rows)]),
    )
}

fn tables(inputs: &Inputs<'_>) -> (ExpectedOutput, Stores) {
    let (left, right) = (last_rows(inputs, "left"), last_rows(inputs, "right"));
    let keys = ["left", "right"].map(|topic| records(inputs, topic).map(key));
    let last = keys.into_iter().flatten().map(|key| {
        let pair = left.get(&key).zip(right.get(&key));
        let joined = pair.map(|(l, r)| [l, &b"|"[..], r].concat());
        (key, joined)
    });
    let shape = ExpectedOutput::Last(last.collect());
    (shape, BTreeMap::from([("left-rows", left), ("right-rows", right)]))
}

fn stream_join(inputs: &Inputs<'_>, exactly_once: bool) -> ExpectedOutput {
    let mut pairs = BTreeMap::<Key, Vec<Value>>::new();
    for left in records(inputs, "left") {
        for right in records(inputs, "right").filter(|r| r.key == left.key) {
            if (left.timestamp - right.timestamp).abs() <= JOIN_WITHIN_MS {
                let joined = format!("{}|{}", text(left), text(right)).into_bytes();
                pairs.entry(key(left)).or_default().push(joined);
            }
        }
    }
    match exactly_once {
        true => ExpectedOutput::Sets(pairs),
        false => ExpectedOutput::Contains {
            values: pairs,
            ordered: false,
        },
    }
}
