//! The checks at the end of a chaos scenario: input, results, changelog, offsets and open transactions. `fold` holds
//! the expected counts of each key, which are computed from the input topic alone.

use std::collections::BTreeMap;
use std::time::Duration;

use super::feeder::key_index;
use super::polling::wait_until;
use super::{ChaosResult, Outcome};
use crate::kafka::{ObservedRecord, Observer};
use millstream_simulation::applications::OUTPUT;
use millstream_simulation::fold::{PerKey, compare, decode_i64, running_counts};
use millstream_simulation::history::{Event, Record, Recorder};

pub(super) struct Expectation<'a> {
    pub(super) application_id: &'a str,
    /// The number of acknowledged records of each key.
    pub(super) sent: &'a [u64],
    /// The number of committed results of each key that the output checker saw during the run.
    pub(super) seen: &'a [u64],
    pub(super) transaction_timeout: Duration,
    pub(super) history: &'a Recorder,
}

/// The time allowed for the last commit and its transaction markers. The application commits ten times a second.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// Returns the number of results compared, and adds violations to the outcome.
pub(super) fn verify(observer: &Observer, expected: &Expectation<'_>, outcome: &mut Outcome) -> ChaosResult<u64> {
    let id = expected.application_id;
    let input = observer.read_committed(&format!("{id}-in"))?;
    let fold = running_counts(input.iter().filter(|r| is_from_feeder(r)).map(ObservedRecord::key_text));
    let sent_total: u64 = expected.sent.iter().sum();
    let expected_total = fold.values().map(Vec::len).sum::<usize>() as u64;
    if expected_total != sent_total {
        outcome.violation(format!(
            "the input has {expected_total} records, the feeder sent {sent_total}"
        ));
    }
    let output = observer.read_committed(&format!("{id}-out"))?;
    record_found(expected.history, INPUT, input.iter().filter(|r| is_from_feeder(r)))?;
    record_found(expected.history, OUTPUT, output.iter())?;
    let results = counts_by_key(&output);
    let compared = match compare(&fold, &results) {
        Ok(compared) => compared as u64,
        Err(violations) => {
            let shown = violations.iter().take(10).map(ToString::to_string);
            outcome.violations.extend(shown);
            0
        }
    };
    let total: u64 = expected.seen.iter().sum();
    if total != expected_total {
        outcome.violation(format!(
            "the checker saw {total} results during the run, expected {expected_total}"
        ));
    }
    check_changelogs(observer, id, &fold, outcome)?;
    check_offsets(observer, expected, outcome)?;
    check_no_open_transactions(observer, expected, outcome)?;
    Ok(compared)
}

/// The name of the input topic in the history file, which the history checker expects whatever the real name is.
const INPUT: &str = "in";

fn record_found<'a>(history: &Recorder, topic: &str, records: impl Iterator<Item = &'a ObservedRecord>) -> ChaosResult {
    for r in records {
        let record = Record::new(topic, r.partition, r.offset, r.key.as_deref(), r.value.as_deref());
        history.add(Event::Found(record.at_ms(r.timestamp_ms)))?;
    }
    Ok(())
}

fn record_end_state(history: &Recorder, committed: &[Option<(i64, String)>], ends: &[(i64, i64)]) -> ChaosResult {
    for ((partition, committed), (_, end)) in (0..).zip(committed).zip(ends) {
        history.add(Event::AtRest {
            topic: INPUT.to_owned(),
            partition,
            end: *end,
            // A `read_committed` consumer has read the whole topic, so the last stable offset is the end offset.
            stable: *end,
            committed: committed.as_ref().map(|(offset, _)| *offset),
            left: None,
        })?;
    }
    Ok(())
}

/// Returns true for the feeder's records, and false for the malformed records that some scenarios inject.
fn is_from_feeder(record: &ObservedRecord) -> bool {
    key_index(record.key_text()).is_some() && record.value_text().parse::<u64>().is_ok()
}

fn counts_by_key(records: &[ObservedRecord]) -> PerKey {
    let mut results = PerKey::new();
    for record in records {
        let value = record.value.as_deref().and_then(decode_i64);
        // A value that is not a number matches no expected count.
        results
            .entry(record.key_text().to_owned())
            .or_default()
            .push(value.unwrap_or(i64::MIN));
    }
    results
}

fn internal_topics(observer: &Observer, id: &str, suffix: &str) -> ChaosResult<Vec<String>> {
    let all = observer.topics()?.into_iter();
    Ok(all
        .filter(|t| t.starts_with(&format!("{id}-")) && t.ends_with(suffix))
        .collect())
}

/// Checks that the last changelog value of each key equals the key's expected final count.
fn check_changelogs(observer: &Observer, id: &str, fold: &PerKey, outcome: &mut Outcome) -> ChaosResult {
    let topics = internal_topics(observer, id, "-counts-changelog")?;
    if topics.is_empty() {
        outcome.violation("there is no changelog to compare");
    }
    for topic in topics {
        let mut last = BTreeMap::new();
        for record in observer.read_committed(&topic)? {
            let value = record.value.as_deref().and_then(decode_i64);
            last.insert(record.key_text().to_owned(), value);
        }
        let differing_keys = fold
            .iter()
            .filter(|(key, all)| last.get(*key) != Some(&all.last().copied()));
        let differing_keys: Vec<&String> = differing_keys.map(|(key, _)| key).collect();
        if !differing_keys.is_empty() || last.len() != fold.len() {
            outcome.violation(format!(
                "{topic} differs from the fold in {} keys ({differing_keys:?} ...), has {} of {}",
                differing_keys.len(),
                last.len(),
                fold.len()
            ));
        }
    }
    Ok(())
}

/// Checks that each committed offset is the end offset, even if the partition ends with a control record.
fn check_offsets(observer: &Observer, expected: &Expectation<'_>, outcome: &mut Outcome) -> ChaosResult {
    let id = expected.application_id;
    let mut topics = internal_topics(observer, id, "-repartition")?;
    // Skip ordered repartition topics. They receive time markers even without input, so their end offsets keep moving.
    topics.retain(|topic| !topic.starts_with(&format!("{id}-ordered-")));
    topics.push(format!("{id}-in"));
    for topic in topics {
        let mut committed = Vec::new();
        let mut ends = Vec::new();
        let at_rest = wait_until(SETTLE_LIMIT, || {
            committed = observer.committed(id, &topic)?;
            ends = observer.watermarks(&topic)?;
            let at_end = |(c, (_, end)): (&Option<(i64, String)>, &(i64, i64))| match c {
                Some((offset, _)) => offset == end,
                None => *end == 0,
            };
            Ok(committed.iter().zip(&ends).all(at_end))
        })?;
        if !at_rest {
            let committed: Vec<_> = committed.iter().map(|c| c.as_ref().map(|(o, _)| *o)).collect();
            outcome.violation(format!("{topic}: committed {committed:?} at rest, ends are {ends:?}"));
        } else if topic == format!("{id}-in") {
            record_end_state(expected.history, &committed, &ends)?;
        }
    }
    Ok(())
}

/// Describes the end offsets, committed offsets and open transactions of every topic, to diagnose a stall.
pub(super) fn describe_offsets(observer: &Observer, id: &str) -> String {
    let all = observer.topics().unwrap_or_default().into_iter();
    let of_topic = |topic: String| {
        let ends = observer.end_offsets(&topic).unwrap_or_default();
        let committed = observer.committed(id, &topic).unwrap_or_default();
        let committed: Vec<_> = committed.iter().map(|c| c.as_ref().map_or(-1, |(o, _)| *o)).collect();
        let open = observer.open_transactions(&topic).unwrap_or_default();
        format!("{topic}: ends {ends:?}, committed {committed:?}, held back {open:?}")
    };
    let texts: Vec<String> = all.filter(|t| t.starts_with(&format!("{id}-"))).map(of_topic).collect();
    texts.join("; ")
}

fn check_no_open_transactions(observer: &Observer, expected: &Expectation<'_>, outcome: &mut Outcome) -> ChaosResult {
    let id = expected.application_id;
    let mut topics = internal_topics(observer, id, "-changelog")?;
    topics.extend(internal_topics(observer, id, "-repartition")?);
    topics.push(format!("{id}-out"));
    let limit = expected.transaction_timeout + SETTLE_LIMIT;
    for topic in topics {
        // If commits are slow, a topic that gets time markers may never be without an open transaction.
        let (mut open, watermarks) = (Vec::new(), observer.watermarks(&topic)?);
        let all_closed = wait_until(limit, || {
            open = observer.open_transactions_within(&topic, &watermarks)?;
            Ok(open.is_empty())
        })?;
        if !all_closed {
            outcome.violation(format!("{topic}: hanging transactions in partitions {open:?}"));
        }
    }
    Ok(())
}
