//! Reconciles an output table between two versions.
//!
//! Each version keeps the rows that it writes or withholds. The table's *current* row is the last record of the output
//! topic. If that topic has no record of the key, it may have expired, and the old version's row counts instead.
use std::{rc::Rc, sync::Arc};

use super::{
    comparison::Comparison,
    log::Log,
    plan::TableCut,
    records::{Key, Writes, output_partition},
    scratch::Space,
    service::{RowCounts, Rows, Switch},
};
use crate::{
    runtime::io::{
        retry::{AttemptResult, pending},
        writer::SourceRecord,
    },
    task::{
        order::version::{OUTPUT_PARTITION, rows_topic},
        partition_of,
    },
};

const OUTPUT: usize = 0;
const OLD: usize = 1;
const NEW: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Unchanged,
    Write,
    Delete,
    /// The row differs, but the new version lacks the input to judge it.
    Leave,
}

#[derive(Clone, Copy)]
struct Rule {
    cut: TableCut,
    may_expire: bool,
    /// Whether the old version needs the rows for a rollback.
    saves: bool,
}

impl Rule {
    /// Returns the side that has the current row, if there is one.
    fn current(&self, key: &Key<3>) -> usize {
        match key.records[OUTPUT].is_none() && self.may_expire && self.cut.old_rows != Rows::Stale {
            true => OLD,
            false => OUTPUT,
        }
    }

    fn change(&self, key: &Key<3>) -> Change {
        let (cut, current, new) = (&self.cut, self.current(key), key.records[NEW].as_ref());
        let [old_row, new_row] =
            [current, NEW].map(|side| key.records[side].as_ref().filter(|row| row.value.is_some()));
        let is_right = new.is_none_or(|new| new.timestamp >= cut.writes_from);
        let (change, is_known) = match (old_row, new_row) {
            (Some(only), None) | (None, Some(only)) if only.timestamp < cut.retained_from => return Change::Unchanged,
            (Some(row), None) => {
                let is_saved = !self.may_expire || row.timestamp >= cut.saved_from;
                (Change::Delete, is_saved && row.timestamp >= cut.deletes_from)
            }
            (None, Some(row)) => (Change::Write, row.timestamp >= cut.creates_from),
            _ if key.value(current) != key.value(NEW) => (Change::Write, true),
            _ => return Change::Unchanged,
        };
        if is_right && is_known { change } else { Change::Leave }
    }

    /// Whether the old version lacks the current row.
    fn saves(&self, key: &Key<3>) -> bool {
        self.saves && key.value(self.current(key)) != key.value(OLD)
    }

    /// Whether the new version must take over a row that is left, so that its own rows describe the table. It need not if
    /// it has none, and the output topic does.
    fn adopts(key: &Key<3>) -> bool {
        key.records[OUTPUT].is_none() || key.value(NEW).is_some()
    }

    /// Whether anything is written for the key.
    fn matters(&self, key: &Key<3>) -> bool {
        match self.change(key) {
            Change::Write | Change::Delete => true,
            Change::Unchanged => self.saves(key),
            Change::Leave => self.saves(key) || Self::adopts(key),
        }
    }
}

fn has_lost_records(log: &mut Log<'_>, topic: &str) -> AttemptResult<bool> {
    Ok(log
        .bounds(&[topic.to_owned()])?
        .iter()
        .any(|(_, range)| range.start > 0))
}

pub(super) struct Table {
    topics: [Arc<str>; 3],
    rule: Rule,
    comparison: Comparison<3>,
    /// The rows that the first reading has found to be left.
    left: u64,
}

impl Table {
    pub(super) async fn read(
        log: &mut Log<'_>,
        switch: &Switch,
        (output, cut): (&String, TableCut),
        space: &Rc<Space>,
    ) -> AttemptResult<Self> {
        let topics = [
            output.clone(),
            rows_topic(&switch.from, output),
            rows_topic(&switch.to, output),
        ];
        let is_published = switch.published_tables.contains(output);
        if is_published && log.bounds(&topics[NEW..])?.is_empty() {
            return Err(pending(&format!("the topic {} is missing", topics[NEW])));
        }
        let rule = Rule {
            cut,
            may_expire: has_lost_records(log, output)?
                || log.setting(output, "cleanup.policy")?.as_deref() != Some("compact"),
            saves: switch.saved_tables.contains(output),
        };
        let (mut comparison, mut left) = (Comparison::new(space, topics.clone()), 0);
        let versions = [&switch.from, &switch.to].map(|id| log.service.versions.get(id));
        comparison.all.is_by_partition = (versions.iter().flatten())
            .any(|version| version.paths_to(output).is_some_and(|paths| paths.has_partitioner));
        let matters = |key: &Key<3>| {
            left += u64::from(rule.change(key) == Change::Leave);
            rule.matters(key)
        };
        comparison.read_on(log, matters).await?;
        Ok(Self {
            topics: topics.map(Arc::from),
            rule,
            comparison,
            left,
        })
    }

    pub(super) async fn read_on(&mut self, log: &mut Log<'_>) -> AttemptResult {
        self.rule.may_expire = self.rule.may_expire || has_lost_records(log, &self.topics[OUTPUT])?;
        self.comparison.read_on(log, |key| self.rule.matters(key)).await
    }

    /// Returns what gives the old version the current rows. While it runs, it may have a newer row of any recent key.
    pub(super) fn saves(&self, is_drained: bool) -> impl Iterator<Item = (Arc<str>, SourceRecord)> {
        let is_due = move |key: &Key<3>| self.rule.saves(key) && (is_drained || !key.is_recent);
        (self.comparison.keys().filter(is_due)).filter_map(|key| self.copy(&key, self.rule.current(&key), OLD))
    }

    /// Adds what gives the table the rows of the new version. Neither version may be running.
    pub(super) async fn publish(&mut self, log: &mut Log<'_>, writes: &mut Writes) -> AttemptResult<RowCounts> {
        self.read_on(log).await?;
        let (rule, mut counts) = (self.rule, RowCounts::default());
        counts.left = self.left;
        for key in self.comparison.keys() {
            let (key, current) = (&key, rule.current(&key));
            match rule.change(key) {
                Change::Unchanged => {}
                Change::Leave => writes.extend(Rule::adopts(key).then(|| self.copy(key, current, NEW)).flatten()),
                Change::Delete => {
                    counts.deleted += 1;
                    let Some((topic, tombstone)) = self.tombstone(key, current, OUTPUT) else {
                        continue;
                    };
                    // If the topic has gained partitions, the key also has a row where it was before.
                    for &partition in key.partitions.iter().filter(|n| **n != tombstone.partition) {
                        writes.push((
                            topic.clone(),
                            SourceRecord {
                                partition,
                                ..tombstone.clone()
                            },
                        ));
                    }
                    writes.push((topic, tombstone));
                }
                Change::Write => {
                    counts.written += 1;
                    writes.extend(self.copy(key, NEW, OUTPUT));
                    // The table may have had this row before the old version kept rows, so a rollback must not delete it.
                    let is_unknown =
                        key.records[current].is_none() && rule.may_expire && rule.cut.old_rows != Rows::All;
                    if is_unknown && rule.saves {
                        counts.irreversible += 1;
                        writes.extend(self.copy(key, NEW, OLD));
                    }
                }
            }
        }
        Ok(counts)
    }

    /// Returns the record that gives the side `to` the row of the side `from`.
    fn copy(&self, key: &Key<3>, from: usize, to: usize) -> Option<(Arc<str>, SourceRecord)> {
        match &key.records[from] {
            Some(record) => Some(self.addressed(record.clone(), key, to)),
            None => self.tombstone(key, to, to),
        }
    }

    /// Returns a record for the side `to` that deletes the row of the side `of`.
    fn tombstone(&self, key: &Key<3>, of: usize, to: usize) -> Option<(Arc<str>, SourceRecord)> {
        let mut record = key.records[of].clone()?;
        record.value = None;
        record.headers.retain(|(name, _)| name == OUTPUT_PARTITION);
        Some(self.addressed(record, key, to))
    }

    fn addressed(&self, mut record: SourceRecord, key: &Key<3>, to: usize) -> (Arc<str>, SourceRecord) {
        let (of_output, count) = (output_partition(&record), self.comparison.all.partitions(to));
        record.headers.retain(|(name, _)| name != OUTPUT_PARTITION);
        record.partition = match &key.records[to] {
            _ if to == OUTPUT => of_output,
            Some(replaced) => replaced.partition,
            None if count == self.comparison.all.partitions(OUTPUT) => of_output,
            None if self.comparison.all.is_by_partition => of_output % count.max(1),
            None => partition_of(record.key.as_deref().unwrap_or_default(), count.max(1)),
        };
        if record.partition != of_output {
            let header = (OUTPUT_PARTITION.to_owned(), Some(of_output.to_be_bytes().to_vec()));
            record.headers.push(header);
        }
        if to == OUTPUT {
            // A versioned table downstream ignores a row that is older than the one that it replaces.
            let replaced = key.records[..NEW].iter().flatten().map(|record| record.timestamp);
            record.timestamp = replaced.fold(record.timestamp, i64::max);
        }
        (self.topics[to].clone(), record)
    }
}
