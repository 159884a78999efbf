//! The record of a service: its versions, their roles, and the promotion in progress. It is stored as JSON.
//!
//! A record that is [converted](format1) can lack the fields with a default. Their absence must therefore be safe.
#![allow(missing_docs, reason = "exported only for the command-line tool")]
mod caveat;
mod format1;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

pub use caveat::{Caveat, Effect, Side};
use serde::{Deserialize, Serialize};

use super::plan::{Finding, Plan, Verdict};
pub use crate::task::order::version::versions_topic;
use crate::{
    dsl::internal::{
        IntoOrdered,
        paths::{OutputPaths, Paths},
    },
    error::{Error, ErrorKind},
    task::order::version::{Instruction, SourceOffsets, Step},
};

pub(in crate::runtime) const FORMAT: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub format: u32,
    /// Of the records with one generation, the first counts.
    pub generation: i64,
    /// The ID of the first version. Sources and sinks keep their progress under it.
    pub name: String,
    pub live: String,
    pub versions: BTreeMap<String, Version>,
    pub switch: Option<Switch>,
    /// How the last promotion has ended.
    pub outcome: Option<Outcome>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The generation at which it took its role.
    pub role_since: i64,
    /// The wall-clock time of that change.
    pub role_since_ms: i64,
    pub follows: Option<Follows>,
    /// The end offsets of its results topic when it was last replaced. Earlier results are never in doubt.
    pub first_results: Vec<i64>,
    /// Why it must not run again.
    pub retired: Option<String>,
    pub program: Program,
    /// What its first start has found, by source topic.
    pub origins: BTreeMap<String, Origin>,
    /// By output table. Read it with `rows_of`.
    #[serde(default)]
    pub rows: BTreeMap<String, Rows>,
    /// See [`Instruction::written_until`].
    #[serde(default)]
    pub written_until: BTreeMap<String, i64>,
    /// See [`Instruction::released`].
    #[serde(default)]
    pub released: BTreeMap<String, (String, i64)>,
    #[serde(default)]
    pub caveats: Vec<Caveat>,
    /// As a follower, it has kept the input of the calls after this clock, and the distances of its results.
    pub calls_after: i64,
    /// The source tables whose journals keep a tombstone for long enough.
    #[serde(default)]
    pub tombstone_journals: BTreeSet<String>,
}

/// What the rows topic of an output table has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rows {
    All,
    /// Those that the output topic had when an earlier release replaced this version, and all later ones.
    Saved,
    /// Only those since the version began to keep them.
    Recent,
    /// It has missed updates.
    Stale,
}

impl Version {
    pub(super) fn paths_to(&self, output: &str) -> Option<&OutputPaths> {
        self.program.paths.as_ref()?.outputs.get(output)
    }

    /// Returns the caveats for the outputs that `next` lacks, if it replaces this live program at `clock`.
    pub(in crate::runtime) fn dropped_by(&self, next: &Program, clock: i64) -> Vec<Caveat> {
        let mut caveats = Vec::from_iter(self.caveats.iter().filter(|own| own.is_inherited()).cloned());
        let outputs = self.program.paths.iter().flat_map(|paths| &paths.outputs);
        for (output, own) in outputs.filter(|(_, own)| !own.holds.is_empty()) {
            let written = self.written_until.get(output).map_or(clock, |until| clock.max(*until));
            Caveat::dropped_output(output, written.saturating_sub(own.held_ms())).add_to(&mut caveats);
        }
        let is_dropped = |(output, paths): (&String, &Paths)| !paths.outputs.contains_key(output);
        caveats.retain(|own| own.output.as_ref().zip(next.paths.as_ref()).is_some_and(is_dropped));
        caveats
    }

    pub(in crate::runtime) fn has_been_live(&self) -> bool {
        !self.first_results.is_empty()
    }

    pub(in crate::runtime) fn rows_of(&self, output: &str) -> Rows {
        self.rows.get(output).copied().unwrap_or(Rows::Stale)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follows {
    pub version: String,
    /// Where it began in the journal of each source that both read.
    pub starts: SourceOffsets,
}

/// What other versions need to know about a version's topology and settings. Each start updates it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// `i64::MAX` is for ever.
    pub retention_ms: i64,
    pub sources: BTreeSet<String>,
    /// The sources whose journals are compacted.
    pub source_tables: BTreeSet<String>,
    pub repartition_topics: Vec<String>,
    /// The output topics, and whether it computes their results as a follower.
    #[serde(default)]
    pub outputs: BTreeMap<String, bool>,
    /// The outputs that are compacted, or whose sink keeps the last value of each key.
    pub tables: Vec<String>,
    /// The names of its sources of other systems.
    pub connectors: BTreeSet<String>,
    pub max_delay_ms: u64,
    /// Whether it has ever had a correction.
    pub corrects: bool,
    /// Why it cannot be a follower.
    pub obstacle: Option<String>,
    /// The tables whose rows expire, with their retention. The target of a sink keeps its rows, so those are not among them.
    #[serde(default)]
    pub expiring_tables: BTreeMap<String, i64>,
    /// The outputs that would be `tables`, but come from calls that a follower does not make.
    #[serde(default)]
    pub skipped_tables: Vec<String>,
    /// The tables whose topic has `LogAppendTime`.
    #[serde(default)]
    pub broker_timed_tables: BTreeSet<String>,
    /// The tables with a sink whose target stores no offset, and so cannot reject the write of a replaced version.
    #[serde(default)]
    pub unfenced_tables: BTreeSet<String>,
    /// The bound of each source with `sort_within`, and zero for each with `written_by`.
    #[serde(default)]
    pub sort_bounds_ms: BTreeMap<String, i64>,
    #[serde(default)]
    pub paths: Option<Paths>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Whether the source began in the journal of another version.
    pub is_inherited: bool,
    /// When the first of these journals began.
    pub began_ms: i64,
    /// Whether the version had processed records before its journal began.
    pub has_gap: bool,
    /// Whether a warm start preceded the journal.
    pub had_warm_start: bool,
    pub partitions: i32,
    /// The version has every record from this time on.
    pub whole_since: i64,
    /// It lacks records before this time that the service has processed.
    pub lost_before: Option<i64>,
    /// The clock of the followed version when this one began. It bounds the event times of those records.
    #[serde(default)]
    pub lost_clock: Option<i64>,
    /// Whether those include the last record of a key, so that a table would lack rows.
    #[serde(default)]
    pub lacks_rows: bool,
    /// Like `lost_before`, but a history has replaced those records, as far as it reaches back.
    #[serde(default)]
    pub replaced_before: Option<i64>,
    /// Earlier records were the history of another version.
    #[serde(default)]
    pub history_before: Option<i64>,
    /// Whether the manifest had no record of the warm start.
    #[serde(default)]
    pub has_unknown_history: bool,
    /// The low bits of the ID that the topic of its own journal had at first.
    #[serde(default)]
    pub journal_id: Option<u64>,
}

/// What to do with the results that a dead version may or may not have written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum InDoubt {
    /// The new version writes them and makes their calls, so some may come from both versions.
    Repeat,
    /// The new version does not write them, so consumers may miss some.
    Omit,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// The generation that has requested it.
    pub request: i64,
    pub from: String,
    pub to: String,
    pub force: Option<InDoubt>,
    pub accepts_incomplete: bool,
    #[serde(default)]
    pub accepts_doubt: bool,
    /// False if `from` has not yet got the replies of its own predecessor.
    pub copies_replies: bool,
    /// The outputs whose rows are saved for `from`, and those that get the rows of `to`.
    pub saved_tables: Vec<String>,
    pub published_tables: Vec<String>,
    /// The live version is not paused after this time. An instance that a quota delays postpones it by as much, which
    /// extends the timeouts of all others.
    pub expires_ms: i64,
    pub phase: Phase,
    /// The generation at which the phase began.
    pub step: i64,
    /// Rises while a long drain advances: the sum of the offsets of both versions, plus the progress of sorted sources.
    pub drained_offsets: i64,
    /// From the drain on: the last event time that belongs to `from`.
    pub clock: i64,
    /// A source in which the functions of the two versions give one record different event times.
    #[serde(default)]
    pub retimed: Option<String>,
    /// If the versions have different event times, `from` drains to this clock, and `clock` is that of `to` at the same source offsets.
    #[serde(default)]
    pub old_clock: Option<i64>,
    /// The latest source that only `from` reads, and how far it was ahead of all other input before the drain.
    #[serde(default)]
    pub leading_source: Option<(String, i64)>,
    /// For `from` and `to`, the time up to which `finish` has closed its windows.
    #[serde(default)]
    pub finished_until: [Option<i64>; 2],
    /// If forced: the ends of the journals of `from`, and its source offsets.
    pub remains: Option<(SourceOffsets, SourceOffsets)>,
    /// If forced: the first event time whose results `from` may not have written.
    pub in_doubt_from: Option<i64>,
    /// Once the roles have changed: the plan that was accepted.
    #[serde(default)]
    pub plan: Option<Plan>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The candidate is checked, while both versions run.
    Prepare,
    /// Both take no input, and report their clocks. If forced, the live version stops instead.
    Pause,
    /// Both process all input up to the highest of those clocks.
    Drain,
    /// The roles have changed. The new version gets the stored replies, and its tables are published.
    Publish,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub request: i64,
    pub to: String,
    /// `None` if it has succeeded.
    pub rejection: Option<String>,
    pub clock: i64,
    pub in_doubt_from: Option<i64>,
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// By output table.
    #[serde(default)]
    pub rows: BTreeMap<String, RowCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCounts {
    pub written: u64,
    pub deleted: u64,
    /// They differ, but the new version lacks the input to judge them.
    pub left: u64,
    /// Of those written, the rows whose earlier value may have expired before the old version kept rows.
    #[serde(default)]
    pub irreversible: u64,
}

impl Outcome {
    /// Returns the clock times whose results may be repeated or missing.
    pub fn in_doubt(&self) -> Option<RangeInclusive<i64>> {
        let near = self.findings.iter().filter_map(|finding| match finding.verdict {
            Verdict::InDoubt(ms) => Some(((self.clock - ms).max(0), self.clock.saturating_add(ms))),
            _ => None,
        });
        let ranges = near.chain(self.in_doubt_from.map(|from| (from, self.clock)));
        let (first, last) = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        Some(first..=last)
    }
}

impl Switch {
    /// Whether the old version can simply continue.
    pub(super) fn can_cancel(&self) -> bool {
        self.phase == Phase::Prepare || (self.force.is_none() && self.phase < Phase::Publish)
    }
}

impl Service {
    /// Returns `None` if the record is corrupt, or from a newer release.
    pub(in crate::runtime) fn read(bytes: &[u8]) -> Option<Self> {
        let json: serde_json::Value = serde_json::from_slice(bytes).ok()?;
        match u32::try_from(json.get("format")?.as_u64()?).ok()? {
            1 => format1::convert(json),
            FORMAT => serde_json::from_value(json).ok(),
            _ => None,
        }
    }

    /// Ends the promotion in progress.
    pub(super) fn end_switch(&mut self, rejection: Option<String>) {
        if let Some(Switch {
            request,
            to,
            clock,
            in_doubt_from,
            plan,
            ..
        }) = self.switch.take()
        {
            self.outcome = Some(Outcome {
                request,
                to,
                rejection,
                clock,
                in_doubt_from,
                findings: plan.unwrap_or_default().findings,
                rows: BTreeMap::new(),
            });
        }
    }

    pub(super) fn retire(&mut self, id: &str, cause: String) {
        if let Some(version) = self.versions.get_mut(id) {
            version.retired.get_or_insert(cause);
        }
    }

    /// Fails unless the version and its topics may be removed.
    pub fn check_unused(&self, id: &str) -> Result<(), Error> {
        let mut running = self.versions.iter().filter(|(_, version)| version.retired.is_none());
        let follower =
            running.find(|(_, version)| version.follows.as_ref().is_some_and(|follows| follows.version == id));
        let is_switching = self
            .switch
            .as_ref()
            .is_some_and(|switch| switch.from == id || switch.to == id);
        Err(rejection(match follower {
            _ if !self.versions.contains_key(id) => format!("{id} is not a version of a service"),
            _ if self.live == id => format!("{id} is live; first promote another version"),
            _ if is_switching => format!("{id} takes part in a promotion; wait for its end"),
            Some((follower, _)) => format!("{follower} follows {id}; retire that version first"),
            None => return Ok(()),
        }))
    }

    /// Returns a version that may run.
    pub(in crate::runtime) fn version(&self, id: &str) -> Result<&Version, Error> {
        let message = match self.versions.get(id).map(|version| (version, &version.retired)) {
            Some((version, None)) => return Ok(version),
            Some((_, Some(cause))) => format!("the version {id} is retired: {cause}"),
            None => format!("{id} is not a version of a service, because it has not started with a journal"),
        };
        Err(Error::new(ErrorKind::TopologyChanged, message)
            .advised("start the program under a new application ID, with journal() and follow(); see docs/versions.md"))
    }

    pub(super) fn instruction(&self, id: &str, version: &Version) -> Instruction {
        let switch = self
            .switch
            .as_ref()
            .filter(|switch| switch.from == id || switch.to == id);
        let step = switch.map_or(Step::Run, |switch| match switch.phase {
            Phase::Pause => Step::Pause(switch.step),
            Phase::Drain => Step::Drain {
                id: switch.step,
                clock: switch.old_clock.filter(|_| switch.from == id).unwrap_or(switch.clock),
                remains: switch.remains.clone(),
            },
            // The rows of both versions must stay as they are.
            Phase::Publish => Step::Hold,
            Phase::Prepare => Step::Run,
        });
        let sources = version.program.paths.iter().flat_map(|paths| &paths.stores);
        Instruction {
            application_id: id.to_owned(),
            generation: self.generation,
            role_since: version.role_since,
            tables: version.program.tables.clone(),
            // Updates are never withheld. Their version only passes the clock on to its successor.
            written_until: (version.written_until.clone().into_iter())
                .filter(|(output, _)| version.paths_to(output).is_none_or(|paths| !paths.holds.is_empty()))
                .into_map(),
            released: version.released.clone(),
            tombstone_journals: version.tombstone_journals.iter().cloned().collect(),
            stateless_sources: sources
                .filter(|(_, needs)| needs.of_records.ms == 0)
                .map(|(topic, _)| topic.clone())
                .collect(),
            follows: version.follows.clone().map(|follows| (follows.version, follows.starts)),
            step,
        }
    }
}

pub(in crate::runtime) fn rejection(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::TopologyChanged, message).advised("see docs/versions.md")
}
