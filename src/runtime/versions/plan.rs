//! Decides, for each output, whether a promotion is exact and what it must write for that. This is a pure function of the
//! service's record, so a dry run and the coordinator get the same plan.
#![allow(missing_docs, reason = "exported only for the command-line tool")]
use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::service::{InDoubt, Origin, Rows, Service, Switch, Version, rejection};
use crate::{
    dsl::topology::paths::{Hold, HoldKind, Memory, Needs, OutputPaths, Paths},
    error::Result,
    runtime::topics::Topic,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// An output without a finding is exact.
    pub findings: Vec<Finding>,
    /// The outputs whose results do not change hands at the clock of the switch.
    pub cuts: BTreeMap<String, Cut>,
    pub tables: BTreeMap<String, TableCut>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A topic, or empty for the stores, the side effects and `to_dynamic`.
    pub output: String,
    pub verdict: Verdict,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// An earlier release has not described its topology. This needs no consent, as it did not in that release.
    Unchecked,
    /// Results that are due within this many milliseconds of the switch may be repeated or missing.
    InDoubt(i64),
    Incomplete,
}

/// The new version writes the results after this clock, and those after this timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub clock: i64,
    pub timestamp: i64,
}

/// Which rows of an output table the new version knows. All times are timestamps of rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCut {
    pub old_rows: Rows,
    /// From this time on, its rows have the right values.
    pub writes_from: i64,
    /// Its rows before this time come from a history, which has not reached the output.
    pub creates_from: i64,
    /// If it lacks a row from this time on, that row must not exist.
    pub deletes_from: i64,
    /// Like `deletes_from`, but applies only if the output topic can expire.
    pub saved_from: i64,
    /// Retention may have deleted earlier rows, from the output and from the rows of either version.
    pub retained_from: i64,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::Unchecked => "unchecked",
            Verdict::InDoubt(_) => "in doubt",
            Verdict::Incomplete => "incomplete",
        };
        match &*self.output {
            "" => write!(f, "{verdict}: {}", self.reason),
            output => write!(f, "{output} is {verdict}: {}", self.reason),
        }
    }
}

impl Cut {
    /// Returns the cut of an output whose results are due at the same time in both versions.
    pub(super) fn common(switch: &Switch) -> Self {
        let repeated_from = switch.in_doubt_from.filter(|_| switch.force == Some(InDoubt::Repeat));
        Self {
            clock: repeated_from.map_or(switch.clock, |from| from - 1),
            timestamp: i64::MAX,
        }
    }

    /// No result up to this clock belongs to the new version, because none is due before its timestamp.
    pub(super) fn earliest(self) -> i64 {
        self.clock.min(self.timestamp)
    }
}

impl TableCut {
    /// Returns the cut of a table that the new version does not have.
    pub(super) fn leaving_all(old_rows: Rows) -> Self {
        Self {
            old_rows,
            writes_from: i64::MAX,
            creates_from: i64::MAX,
            deletes_from: i64::MAX,
            saved_from: i64::MAX,
            retained_from: i64::MAX,
        }
    }
}

impl Plan {
    /// Before the drain, the caller estimates `switch.clock` and `switch.in_doubt_from`.
    pub fn of(service: &Service, switch: &Switch, now_ms: i64) -> Self {
        let (mut plan, [old, new]) = (
            Self::default(),
            [&switch.from, &switch.to].map(|id| service.versions.get(id)),
        );
        let (Some(old), Some(new)) = (old, new) else {
            return plan;
        };
        for (id, version) in [(&switch.from, old), (&switch.to, new)] {
            if version.program.paths.is_none() {
                let reason =
                    format!("an earlier release has recorded {id}, so the delays of the versions are not compared");
                plan.add("", Verdict::Unchecked, reason);
            }
        }
        let Some(paths) = &new.program.paths else { return plan };
        let planner = Planner {
            switch,
            old,
            new,
            paths,
            now_ms,
        };
        for (output, own) in &paths.outputs {
            planner.check_input(&mut plan, output, &own.sources);
            planner.check_event_time(&mut plan, output, own);
            match switch.published_tables.contains(output) {
                true => planner.cut_table(&mut plan, output, own),
                false => planner.cut_results(&mut plan, output, own),
            }
        }
        if plan.findings.iter().all(|found| found.verdict != Verdict::Incomplete) {
            planner.check_input(&mut plan, "", &paths.stores);
        }
        planner.check_side_effects(&mut plan);
        plan
    }

    pub(super) fn add(&mut self, output: &str, verdict: Verdict, reason: String) {
        let output = output.to_owned();
        self.findings.push(Finding {
            output,
            verdict,
            reason,
        });
    }

    /// Fails unless the request accepts every finding. One that is forced has accepted results in doubt.
    pub fn require_consent(&self, switch: &Switch) -> Result<()> {
        let (mut parts, mut advice) = (Vec::new(), Vec::new());
        for finding in &self.findings {
            advice.push(match finding.verdict {
                Verdict::Incomplete if !switch.accepts_incomplete => "accept incomplete state (--accept-incomplete)",
                Verdict::InDoubt(_) if !switch.accepts_doubt && switch.force.is_none() => {
                    "accept results in doubt (--accept-doubt)"
                }
                _ => continue,
            });
            parts.push(finding.to_string());
        }
        advice.sort_unstable();
        advice.dedup();
        match parts.is_empty() {
            true => Ok(()),
            false => Err(rejection(format!(
                "{}; to promote it anyway, {}",
                parts.join("; "),
                advice.join(" and ")
            ))),
        }
    }
}

/// Returns a source that both versions read, and whose event time only one takes from the Kafka timestamp.
pub(super) fn retimed_source<'a>(old: &'a Version, new: &'a Version) -> Option<&'a String> {
    let (before, after) = (old.program.paths.as_ref()?, new.program.paths.as_ref()?);
    let mut changed = before.extracted_times.symmetric_difference(&after.extracted_times);
    changed.find(|topic| old.program.sources.contains(*topic) && new.program.sources.contains(*topic))
}

/// What the new version lacks of a source.
struct Loss<'a> {
    topic: &'a str,
    before: i64,
    memory: &'a Memory,
}

impl Loss<'_> {
    fn right_from(&self) -> i64 {
        self.before.saturating_add(self.memory.ms)
    }
}

struct Planner<'a> {
    switch: &'a Switch,
    old: &'a Version,
    new: &'a Version,
    paths: &'a Paths,
    now_ms: i64,
}

impl<'a> Planner<'a> {
    fn losses(&self, sources: &'a BTreeMap<String, Needs>) -> Vec<Loss<'a>> {
        let loss = |(topic, needs): (&'a String, &'a Needs)| {
            let origin = self.new.origins.get(topic)?;
            // Compaction keeps the last row of each key, however old.
            let memory = match needs.of_updates.as_ref().filter(|_| !origin.lacks_rows) {
                Some(Memory { ms: 0, .. }) => return None,
                of_updates => of_updates.unwrap_or(&needs.of_records),
            };
            let before = origin.lost_before?;
            Some(Loss { topic, before, memory })
        };
        sources.iter().filter_map(loss).collect()
    }

    fn is_current(&self, loss: &Loss<'_>) -> bool {
        !loss.memory.store.is_empty() && loss.right_from() > self.now_ms
    }

    fn check_input(&self, plan: &mut Plan, output: &str, sources: &'a BTreeMap<String, Needs>) {
        for loss in self.losses(sources) {
            let (store, need) = match (&loss.memory.recursive_store, loss.right_from()) {
                (_, i64::MAX) => (&loss.memory.store, "for ever".to_owned()),
                (_, until) if self.is_current(&loss) => (&loss.memory.store, format!("until {until}")),
                (Some(store), _) => (
                    store,
                    "through count_only_if, where each result decides later ones".to_owned(),
                ),
                (None, _) => continue,
            };
            let Loss { topic, before, .. } = loss;
            let reason = format!(
                "the journal lacks the records of {topic} from before {before}, on which the store {store} depends {need}; a new \
                 follower can get them as its history"
            );
            plan.add(output, Verdict::Incomplete, reason);
        }
    }

    /// With different event times, the versions agree only on source offsets. Those say nothing about work that waits for a clock.
    fn check_event_time(&self, plan: &mut Plan, output: &str, own: &OutputPaths) {
        let Some((old, topic)) = self.old.program.paths.as_ref().zip(retimed_source(self.old, self.new)) else {
            return;
        };
        let is_sorted = own
            .sources
            .keys()
            .any(|source| old.sorted.contains(source) || self.paths.sorted.contains(source));
        let had_clock = old.outputs.get(output).is_some_and(|old| old.has_clock);
        if own.has_clock || had_clock || is_sorted || self.switch.force.is_some() {
            let reason = format!(
                "only one version takes the event time of {topic} from its Kafka timestamps, so a result can be due in both or in neither"
            );
            plan.add(output, Verdict::InDoubt(i64::MAX), reason);
        }
    }

    fn cut_results(&self, plan: &mut Plan, output: &str, own: &OutputPaths) {
        let Some(old) = (self.old.program.paths.as_ref()).and_then(|paths| paths.outputs.get(output)) else {
            return;
        };
        let common = Cut::common(self.switch);
        // The old version may still be passing the results that its own predecessor has written.
        let written = (self.old.written_until.get(output)).map_or(common.clock, |clock| common.clock.max(*clock));
        let shifted = |ms: i64| Cut {
            clock: written.saturating_add(ms),
            ..common
        };
        let cut = match (&*old.holds, &*own.holds) {
            (old, new) if old == new => Some(shifted(0)),
            _ if output.is_empty() || !old.has_one_due_time || !own.has_one_due_time => None,
            ([old], [new]) if (old.kind, old.length_ms) == (new.kind, new.length_ms) => match new.kind {
                HoldKind::Windows => Some(shifted(new.grace_ms - old.grace_ms)),
                // A late record leaves the join at once, so only its timestamp tells whether the old version holds it. With
                // a longer grace period, nothing tells it from a record that the old version has released.
                HoldKind::Records if new.grace_ms < old.grace_ms => Some(Cut {
                    timestamp: written.saturating_sub(old.grace_ms),
                    ..common
                }),
                _ => None,
            },
            _ => None,
        };
        let is_kept = |cut: &Cut| cut.earliest() >= common.clock || self.has_results_from(cut.earliest());
        let cause = match cut {
            Some(cut) if cut == common => return,
            Some(cut) if is_kept(&cut) => return plan.cuts.extend([(output.to_owned(), cut)]),
            Some(_) => ", and retention may have deleted those that the follower has withheld",
            None => "",
        };
        let total = |holds: &[Hold]| {
            let parts = holds.iter().flat_map(|hold| [hold.length_ms, hold.grace_ms]);
            parts.fold(0, i64::saturating_add)
        };
        let (Switch { from, to, .. }, [before, after]) = (self.switch, [total(&old.holds), total(&own.holds)]);
        let subject = match output {
            "" => "side effects and results of to_dynamic",
            _ => "results",
        };
        let reason = format!(
            "{subject} are held in another way, for up to {before} ms in {from} and {after} ms in {to}{cause}; those that are due \
             within that time of the switch may be repeated or missing"
        );
        plan.add(output, Verdict::InDoubt(before.max(after)), reason);
    }

    fn cut_table(&self, plan: &mut Plan, output: &str, own: &'a OutputPaths) {
        let retention_ms = self.new.program.expiring_tables.get(output);
        let mut cut = TableCut {
            old_rows: self.old.rows_of(output),
            writes_from: i64::MIN,
            creates_from: i64::MIN,
            deletes_from: i64::MIN,
            saved_from: i64::MIN,
            retained_from: retention_ms.map_or(i64::MIN, |ms| self.now_ms.saturating_sub(*ms)),
        };
        // A version that has been live has got all rows of the table when it was replaced.
        if !self.new.has_been_live() {
            let origins = || own.sources.keys().filter_map(|topic| self.new.origins.get(topic));
            let latest = |time: fn(&Origin) -> Option<i64>| origins().filter_map(time).max();
            let history = latest(|origin| origin.history_before).filter(|_| own.skips_history);
            cut.creates_from = history.unwrap_or(i64::MIN);
            cut.deletes_from = (latest(|origin| origin.replaced_before).max(self.paths.cut_over)).unwrap_or(i64::MIN);
            for loss in self.losses(&own.sources) {
                // Incomplete state that has been accepted is the best that there is.
                let right_from = if self.is_current(&loss) {
                    i64::MIN
                } else {
                    loss.right_from()
                };
                cut.writes_from = cut.writes_from.max(right_from);
                cut.deletes_from = cut.deletes_from.max(loss.before);
                // It may lack a row because its state was incomplete. An erasure must not wait for that.
                if loss.memory.selects && !self.new.program.corrects {
                    cut.deletes_from = cut.deletes_from.max(right_from);
                }
            }
        }
        match self.new.rows_of(output) {
            Rows::All => {}
            Rows::Saved => cut.saved_from = self.new.role_since_ms,
            rows @ (Rows::Recent | Rows::Stale) => {
                cut.deletes_from = i64::MAX;
                cut.writes_from = if rows == Rows::Stale { i64::MAX } else { cut.writes_from };
                let reason = format!(
                    "it has become a table while {} was following, so the earlier rows of that version are unknown; a new follower \
                     has them",
                    self.switch.to
                );
                plan.add(output, Verdict::Incomplete, reason);
            }
        }
        plan.tables.insert(output.to_owned(), cut);
    }

    /// A follower has skipped the side effects of the work in doubt. They can be repeated if it has kept their input.
    fn check_side_effects(&self, plan: &mut Plan) {
        let Some(from) = self.switch.in_doubt_from else { return };
        let (all, repeats) = (&self.paths.side_effects, self.switch.force == Some(InDoubt::Repeat));
        let (lost, cause) = if !repeats {
            (all, "")
        } else if self.new.calls_after.is_none_or(|clock| from <= clock) || !self.has_results_from(from) {
            (
                all,
                "; their input has expired or was not kept, but a new follower keeps it",
            )
        } else {
            (
                &self.paths.unrepeatable,
                "; their input has no serde, so declare one before for_each in a new follower",
            )
        };
        if !lost.is_empty() {
            let (Switch { to, clock, .. }, lost) = (self.switch, lost.join(", "));
            let reason = format!(
                "{to} does not repeat the calls of {lost} for the event times {from} to {clock}, so those calls and their results \
                 may be lost{cause}"
            );
            plan.add(
                "",
                if repeats {
                    Verdict::Incomplete
                } else {
                    Verdict::InDoubt(0)
                },
                reason,
            );
        }
    }

    /// Whether retention has left all that the follower has withheld from this clock on.
    fn has_results_from(&self, clock: i64) -> bool {
        clock.max(self.new.role_since_ms) >= self.now_ms - Topic::results_ms(self.new.program.retention_ms)
    }
}
