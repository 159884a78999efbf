//! Decides which dead letters a replay sends: one per source record, and only if that is safe.
//!
//! A *ledger* lists the letters of a partition that were replayed before. A *hazard* is a reason to skip a letter.
use std::collections::{BTreeMap, HashSet};

use millstream::cluster::TopicPartition;
use serde_json::json;

use super::{
    hazard::Hazard,
    ledger::Ledger,
    letter::{Letter, RecordId},
};
use crate::{
    admin::ClusterAdmin,
    arguments::Filter,
    arguments::ReplayOptions,
    escape::escape,
    failure::Result,
    terminal::{row, table},
};

pub(super) type Ledgers = BTreeMap<TopicPartition, Ledger>;

/// A letter without its payload.
pub(super) struct Entry {
    partition: TopicPartition,
    offset: i64,
    record: Option<RecordId>,
    hazard: Option<Hazard>,
    passes_filter: bool,
}

impl Entry {
    pub(super) fn new(partition: &TopicPartition, letter: &Letter, filter: &Filter) -> Self {
        Self {
            partition: partition.clone(),
            offset: letter.offset,
            record: letter.record_id(),
            hazard: letter.hazard,
            passes_filter: letter.matches(filter),
        }
    }

    fn is_replayed(&self, ledgers: &Ledgers) -> bool {
        ledgers
            .get(&self.partition)
            .is_some_and(|ledger| ledger.is_replayed(self.offset))
    }
}

/// The decision for a letter that has not been replayed.
pub(super) enum Decision<'a> {
    Send(&'a RecordId),
    /// Another letter with the same source record has already been replayed.
    Duplicate,
    Skip(Hazard),
}

/// Tracks which source records have been replayed, and which had already changed state or produced output. One source
/// record can have several dead letters, so all letters are considered, including those that the filter excludes.
pub(super) struct SourceRecords {
    options: ReplayOptions,
    sent: HashSet<RecordId>,
    with_effects: HashSet<RecordId>,
}

impl SourceRecords {
    pub(super) fn new(entries: &[Entry], ledgers: &Ledgers, options: ReplayOptions) -> Self {
        let record = |entry: &Entry| entry.record.clone();
        let with_effects = entries.iter().filter(|entry| entry.hazard == Some(Hazard::HadEffects));
        Self {
            options,
            sent: entries
                .iter()
                .filter(|entry| entry.is_replayed(ledgers))
                .filter_map(record)
                .collect(),
            with_effects: with_effects.filter_map(record).collect(),
        }
    }

    pub(super) fn decide<'a>(&self, entry: &'a Entry) -> Decision<'a> {
        let Some(record) = &entry.record else {
            return Decision::Skip(Hazard::NoSourceRecord);
        };
        if self.sent.contains(record) {
            return Decision::Duplicate;
        }
        let record_hazard = self.with_effects.contains(record).then_some(Hazard::HadEffects);
        let hazards = entry.hazard.into_iter().chain(record_hazard);
        let worst = hazards.filter(|hazard| !hazard.is_accepted(self.options)).min();
        worst.map_or(Decision::Send(record), Decision::Skip)
    }

    pub(super) fn mark_sent(&mut self, record: &RecordId) {
        self.sent.insert(record.clone());
    }
}

/// The expected outcome of a replay, shown before it is confirmed.
#[derive(Default)]
pub(super) struct Plan {
    /// The number of records to write back to each source topic.
    letters: BTreeMap<String, u64>,
    /// The partition counts of those topics, if they exist.
    pub(super) topics: BTreeMap<String, i32>,
    replayed: u64,
    duplicates: u64,
    skipped: BTreeMap<Hazard, u64>,
}

impl Plan {
    pub(super) fn build(
        admin: &mut ClusterAdmin,
        entries: &[Entry],
        ledgers: &Ledgers,
        options: ReplayOptions,
    ) -> Result<Self> {
        let (mut plan, mut records) = (Self::default(), SourceRecords::new(entries, ledgers, options));
        for entry in entries.iter().filter(|entry| entry.passes_filter) {
            match records.decide(entry) {
                _ if entry.is_replayed(ledgers) => plan.replayed += 1,
                Decision::Duplicate => plan.duplicates += 1,
                Decision::Skip(hazard) => *plan.skipped.entry(hazard).or_default() += 1,
                Decision::Send(record) => {
                    records.mark_sent(record);
                    *plan.letters.entry(record.source.topic.clone()).or_default() += 1;
                }
            }
        }
        let names: Vec<String> = plan.letters.keys().cloned().collect();
        if !names.is_empty() {
            plan.topics = admin.partition_counts(&names)?;
        }
        Ok(plan)
    }

    fn without_source(&self) -> u64 {
        self.skipped.get(&Hazard::NoSourceRecord).copied().unwrap_or(0)
    }

    pub(super) fn to_write(&self) -> u64 {
        let existing = self
            .letters
            .iter()
            .filter(|(topic, _)| self.topics.contains_key(*topic));
        existing.map(|(_, count)| count).sum()
    }

    pub(super) fn text(&self, filter: &Filter) -> String {
        let mut rows = vec![row(["TO TOPIC", "LETTERS", ""])];
        rows.extend(self.letters.iter().map(|(topic, count)| {
            let exists = self.topics.contains_key(topic);
            let note = if exists { "" } else { "left: the topic does not exist" };
            [topic.clone(), count.to_string(), note.to_owned()]
        }));
        let mut text = format!("replay of {}: {} to write\n", escape(&filter.topic), self.to_write());
        if rows.len() > 1 {
            text += &table(&rows);
        }
        text += &format!(
            "replayed before: {}; without a source: {}\n",
            self.replayed,
            self.without_source()
        );
        if self.duplicates > 0 {
            text += &format!(
                "skipped {}: further letters of a record that is sent once\n",
                self.duplicates
            );
        }
        for (hazard, count) in &self.skipped {
            text += &format!("skipped {count}: {}\n", hazard.reason());
        }
        text
    }

    pub(super) fn json(&self, filter: &Filter) -> serde_json::Value {
        let skipped: BTreeMap<_, _> = self
            .skipped
            .iter()
            .map(|(hazard, count)| (hazard.name(), count))
            .collect();
        json!({
            "topic": filter.topic,
            "to_write": self.to_write(),
            "letters": self.letters,
            "replayed_before": self.replayed,
            "without_source": self.without_source(),
            "duplicates": self.duplicates,
            "skipped": skipped,
        })
    }
}
