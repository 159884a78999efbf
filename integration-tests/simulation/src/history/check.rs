//! Checks all invariants on a *history*: the list of events that a simulation or chaos test has recorded.

use std::collections::BTreeMap;

use super::event::{Event, Record};
use super::file::History;
use super::report::{Invariant, Report};
use super::{compare, end_state};
use crate::applications::{self, Inputs, OUTPUT};

type Partitions<'a> = BTreeMap<(&'a str, i32), Vec<&'a Record>>;

/// Checks every invariant for which the history has events.
///
/// A history with no output to compare is reported as a violation, because such a run proves nothing.
pub fn check(history: &History) -> Report {
    let mut report = Report::default();
    let found = partitions(history, |e| match e {
        Event::Found(record) => Some(record),
        _ => None,
    });
    let seen = partitions(history, |e| match e {
        Event::Seen(record) => Some(record),
        _ => None,
    });
    let produced = partitions(history, |e| match e {
        Event::Produced(record) => Some(record),
        _ => None,
    });
    let application = history.about.application;
    let mut inputs = Inputs::new();
    for ((topic, partition), records) in &found {
        if application.inputs().contains(topic) {
            inputs.entry(topic).or_default().insert(*partition, records.clone());
        }
    }
    let output: Vec<&Record> = found
        .iter()
        .filter(|((topic, _), _)| *topic == OUTPUT)
        .flat_map(|(_, records)| records)
        .copied()
        .collect();
    let mut expected = applications::fold(application, history.about.exactly_once, &inputs);
    if history.about.partitions_added {
        expected.shape = expected.shape.in_any_order();
    }
    compare::output(&expected.shape, &output, &mut report);
    report.finish_output_comparison();
    check_no_acknowledged_loss(&produced, &found, &mut report);
    check_visible_records_persist(&seen, &found, &mut report);
    check_producer_fencing(&found, &mut report);
    end_state::check_offsets(history, &mut report);
    end_state::check_recovery(history, &mut report);
    end_state::check_stores(history, &expected, &mut report);
    report
}

fn partitions<'a>(history: &'a History, select: impl Fn(&'a Event) -> Option<&'a Record>) -> Partitions<'a> {
    let mut partitions = Partitions::new();
    for record in history.events.iter().filter_map(|timed| select(&timed.event)) {
        let topic_partition = (&*record.topic, record.partition);
        partitions.entry(topic_partition).or_default().push(record);
    }
    partitions
}

fn same_key_and_value(a: &Record, b: &Record) -> bool {
    a.key == b.key && a.value == b.value
}

/// Checks that every acknowledged record is in the topic, in acknowledgement order.
fn check_no_acknowledged_loss(produced: &Partitions<'_>, found: &Partitions<'_>, report: &mut Report) {
    for (topic_partition @ (topic, partition), produced) in produced {
        let mut rest = found.get(topic_partition).map_or(&[][..], Vec::as_slice).iter();
        report.compared(Invariant::NoLoss, produced.len());
        let lost = produced.iter().position(|p| !rest.any(|f| same_key_and_value(p, f)));
        if let Some(lost) = lost {
            let what = format!("acknowledged record {lost} of {topic}-{partition} is not in the topic");
            report.violated(Invariant::NoLoss, what);
        }
    }
}

/// Checks that every record that a `read_committed` consumer saw during the faults is still at the same offset.
fn check_visible_records_persist(seen: &Partitions<'_>, found: &Partitions<'_>, report: &mut Report) {
    for (topic_partition @ (topic, partition), seen) in seen {
        let found: BTreeMap<i64, &Record> = found
            .get(topic_partition)
            .map_or(&[][..], Vec::as_slice)
            .iter()
            .map(|r| (r.offset, *r))
            .collect();
        let mut last = -1;
        for record in seen {
            report.compared(Invariant::NoDuplicates, 1);
            let is_unchanged = found.get(&record.offset).is_some_and(|f| same_key_and_value(f, record));
            if record.offset <= last || !is_unchanged {
                let what = format!(
                    "the record that was visible at {topic}-{partition}@{} has changed",
                    record.offset
                );
                report.violated(Invariant::NoDuplicates, what);
                break;
            }
            last = record.offset;
        }
    }
}

/// Checks that the epochs of a producer never decrease within a partition.
fn check_producer_fencing(found: &Partitions<'_>, report: &mut Report) {
    for ((topic, partition), records) in found {
        let mut epochs = BTreeMap::new();
        for record in records {
            let Some(writer) = record.writer else { continue };
            let before = epochs.insert(writer.id, writer.epoch).unwrap_or(writer.epoch);
            report.compared(Invariant::Fencing, 1);
            if writer.epoch < before {
                let what = format!(
                    "{topic}-{partition}@{} was written under epoch {}, after epoch {before}",
                    record.offset, writer.epoch
                );
                report.violated(Invariant::Fencing, what);
            }
        }
    }
}
