//! End-state checks: offsets, open transactions, stores and changelogs.
//!
//! An `Event::Mark` reports a store's checkpoint, which is the next changelog offset to restore. The *fold* is the
//! expected content of the stores, computed from the input alone.

use std::collections::BTreeMap;

use super::event::{Bytes, Event};
use super::file::History;
use super::report::{Invariant, Report};
use crate::applications::{Application, Expected};

/// Checks that no transaction is open at the end, and that the committed offsets have reached the end offsets. Under
/// exactly-once, also checks that a committed offset never decreases.
pub(super) fn check_offsets(history: &History, report: &mut Report) {
    let mut last: BTreeMap<(&str, i32), i64> = BTreeMap::new();
    for timed in &history.events {
        match &timed.event {
            Event::Committed {
                topic,
                partition,
                offset,
            } => {
                report.compared(Invariant::Offsets, 1);
                let before = last.insert((topic, *partition), *offset).unwrap_or(-1);
                if *offset < before && history.about.exactly_once {
                    let what =
                        format!("the committed offset of {topic}-{partition} went back from {before} to {offset}");
                    report.violated(Invariant::Offsets, what);
                }
            }
            Event::AtRest {
                topic,
                partition,
                end,
                stable,
                committed,
                left,
            } => {
                report.compared(Invariant::NothingOpen, 1);
                if stable != end {
                    let what = format!("{topic}-{partition} hangs: it ends at {end}, stable is only {stable}");
                    report.violated(Invariant::NothingOpen, what);
                }
                let Some(committed) = committed else { continue };
                report.compared(Invariant::Offsets, 1);
                if left.map_or(committed != end, |left| left > 0) || committed > end {
                    let what = format!("{topic}-{partition} ends at {end}, but {committed} is committed");
                    report.violated(Invariant::Offsets, what);
                }
            }
            _ => {}
        }
    }
}

/// Checks the time from the end of all faults until all input was processed.
pub(super) fn check_recovery(history: &History, report: &mut Report) {
    let Some(bound_ms) = history.about.recovery_bound_ms else {
        return;
    };
    let mut cleared = None;
    for timed in &history.events {
        match (&timed.event, cleared) {
            (Event::Cleared, _) => cleared = Some(timed.at_ms),
            (Event::Recovered, Some(since)) => {
                cleared = None;
                report.compared(Invariant::Recovery, 1);
                let took = timed.at_ms.saturating_sub(since);
                if took > bound_ms {
                    let what = format!("recovery took {took} ms, at most {bound_ms} ms are allowed");
                    report.violated(Invariant::Recovery, what);
                }
            }
            _ => {}
        }
    }
    if cleared.is_some() {
        report.violated(Invariant::Recovery, "after the faults nothing recovered");
    }
}

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;
type StorePartition<'a> = (&'a str, i32);
type Changes<'a> = BTreeMap<StorePartition<'a>, Vec<Change<'a>>>;

#[derive(Clone, Copy)]
struct Change<'a> {
    offset: i64,
    key: &'a Bytes,
    value: Option<&'a Bytes>,
    writer: Option<i64>,
}

/// Checks that each store equals its changelog up to its checkpoint. A store that has caught up must equal the fold.
pub(super) fn check_stores(history: &History, expected: &Expected, report: &mut Report) {
    let mut rows: BTreeMap<(&str, StorePartition<'_>), Rows> = BTreeMap::new();
    // For each instance and store partition: `(checkpoint, end offset of the changelog)`.
    let mut checkpoints: BTreeMap<(&str, StorePartition<'_>), (i64, i64)> = BTreeMap::new();
    let mut changes = Changes::new();
    for timed in &history.events {
        match &timed.event {
            Event::Row {
                who,
                store,
                partition,
                key,
                value,
            } => drop(
                rows.entry((who, (store, *partition)))
                    .or_default()
                    .insert(key.0.clone(), value.0.clone()),
            ),
            Event::Mark {
                who,
                store,
                partition,
                offset,
                end,
            } => drop(checkpoints.insert((who, (store, *partition)), (*offset, *end))),
            Event::Change {
                store,
                partition,
                offset,
                key,
                value,
                writer,
            } => changes.entry((store, *partition)).or_default().push(Change {
                offset: *offset,
                key,
                value: value.as_ref(),
                writer: *writer,
            }),
            _ => {}
        }
    }
    let mut complete: BTreeMap<&str, BTreeMap<i32, &Rows>> = BTreeMap::new();
    let nothing = Rows::new();
    for ((who, store_partition), (checkpoint, end)) in &checkpoints {
        let (store, partition) = *store_partition;
        let rows = rows.get(&(*who, *store_partition)).unwrap_or(&nothing);
        let label = format!("store {store}-{partition} of {who}");
        if checkpoint > end {
            let what = format!("{label} has the checkpoint {checkpoint}, but its changelog ends at {end}");
            report.violated(Invariant::ChangelogIsStore, what);
        }
        let changes = changes.get(store_partition).map_or(&[][..], Vec::as_slice);
        let applied: Vec<Change<'_>> = changes.iter().filter(|c| c.offset < *checkpoint).copied().collect();
        let replayed = replay(&applied);
        report.compared(Invariant::ChangelogIsStore, rows.len().max(replayed.len()));
        let may_be_stale = |key: &[u8]| !history.about.exactly_once && last_written_by_another_producer(&applied, key);
        if let Some(what) = difference(rows, &replayed, may_be_stale) {
            report.violated(
                Invariant::ChangelogIsStore,
                format!("{label} below {checkpoint}: {what}"),
            );
        }
        if changes.iter().all(|c| c.offset < *checkpoint) {
            complete.entry(store).or_default().insert(partition, rows);
        }
    }
    // A corrupt store that was not reopened reports no rows. Compare only stores for which all partitions reported.
    complete.retain(|store, found| changes.keys().all(|(s, p)| s != store || found.contains_key(p)));
    compare_with_fold(&complete, expected, history.about.application, report);
}

/// Returns whether the last change of `key` and the last change of the whole changelog have different producers. Under
/// at-least-once, two instances may briefly own the same task. Neither sees the other's writes, so the store's row for
/// such a key may be older than the changelog's.
fn last_written_by_another_producer(applied: &[Change<'_>], key: &[u8]) -> bool {
    let owner = applied.last().and_then(|last| last.writer);
    let last = applied.iter().rev().find(|change| change.key.0 == key);
    last.is_some_and(|last| last.writer != owner)
}

fn replay(changes: &[Change<'_>]) -> Rows {
    let mut rows = Rows::new();
    for Change { key, value, .. } in changes {
        match value {
            Some(value) => drop(rows.insert(key.0.clone(), value.0.clone())),
            None => drop(rows.remove(&key.0)),
        }
    }
    rows
}

fn compare_with_fold(
    complete: &BTreeMap<&str, BTreeMap<i32, &Rows>>,
    expected: &Expected,
    application: Application,
    report: &mut Report,
) {
    for (store, expected) in &expected.stores {
        let Some(partitions) = complete.get(store) else {
            continue;
        };
        let mut found = Rows::new();
        for rows in partitions.values() {
            found.extend(rows.iter().map(|(k, v)| (k.clone(), v.clone())));
        }
        if let Some(what) = difference(&found, expected, |_| false) {
            let what = format!("store {store} of {}: {what}", application.name());
            report.violated(Invariant::StateIsFold, what);
        }
        report.compared(Invariant::StateIsFold, expected.len());
    }
}

/// Describes the first unexpected row, skipping the keys for which `is_ignored` returns true.
fn difference(found: &Rows, expected: &Rows, is_ignored: impl Fn(&[u8]) -> bool) -> Option<String> {
    let show = |value: Option<&Vec<u8>>| value.map_or("nothing".to_owned(), |v| Bytes(v.clone()).text());
    let keys = expected.keys().chain(found.keys());
    let key = keys
        .into_iter()
        .find(|key| found.get(*key) != expected.get(*key) && !is_ignored(key))?;
    Some(format!(
        "{} has {} instead of {}",
        Bytes(key.clone()).text(),
        show(found.get(key)),
        show(expected.get(key))
    ))
}
