//! Decides, for each output, whether a promotion is exact and what it must write for that. This is a pure function of the
//! service's record, so a dry run and the coordinator get the same plan.
#![allow(missing_docs, reason = "exported only for the command-line tool")]
use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::service::{InDoubt, Origin, Rows, Service, Switch, Version, rejection};
use crate::{
    dsl::internal::paths::{Hold, HoldKind, Memory, Needs, OutputPaths, Paths, Shape},
    error::Result,
    runtime::topics::Topic,
    task::order::version::Withheld,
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
    /// The results are in doubt at any time, because the versions could not be compared.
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
    /// Set for a join or a TTL, whose output mixes immediate and delayed results.
    #[serde(default)]
    pub delayed: Option<Delayed>,
    /// For the updates of windows: an earlier version has written the final results that would be due up to this clock.
    #[serde(default)]
    pub closed_until: Option<i64>,
}

/// Where the delayed results of an output change hands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delayed {
    /// The old version has written those that are due in the new one up to this clock.
    pub until: i64,
    /// It has released the records or rows up to this timestamp.
    pub released: i64,
    /// The distances of the results that it writes at once. The timestamp of the cut does not apply to those.
    pub immediate: Option<(i64, i64)>,
    /// Whether each is an expiry, which must not follow a later update of its key.
    pub expires: bool,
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
            Verdict::Unchecked | Verdict::InDoubt(_) => "in doubt",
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
            delayed: None,
            closed_until: None,
        }
    }

    /// Whether a withheld result belongs to the new version.
    pub(super) fn includes(&self, result: &Withheld<'_>, distance: Option<i64>) -> bool {
        let is_immediate = |(first, last)| distance.is_none_or(|distance| (first..=last).contains(&distance));
        let is_written = self
            .delayed
            .and_then(|delayed| delayed.immediate)
            .is_some_and(is_immediate);
        result.clock > self.clock || (result.timestamp > self.timestamp && !is_written)
    }

    /// Returns the clock up to which the new version must withhold results.
    pub fn written_until(&self) -> i64 {
        (self.delayed.map(|delayed| delayed.until).or(self.closed_until)).unwrap_or(self.clock)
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
            planner.check_state(&mut plan, output, own);
            planner.check_skipped_table(&mut plan, output);
        }
        planner.check_dropped_tables(&mut plan);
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
                Verdict::Unchecked | Verdict::InDoubt(_) if !switch.accepts_doubt && switch.force.is_none() => {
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

/// Returns a source that both versions read with different event times.
pub(super) fn retimed_source<'a>(switch: &'a Switch, old: &'a Version, new: &'a Version) -> Option<&'a String> {
    if switch.retimed.is_some() {
        return switch.retimed.as_ref();
    }
    let (before, after) = (old.program.paths.as_ref()?, new.program.paths.as_ref()?);
    let mut changed = before.extracted_times.symmetric_difference(&after.extracted_times);
    changed.find(|topic| old.program.sources.contains(*topic) && new.program.sources.contains(*topic))
}

/// What the new version lacks of a source.
struct Loss<'a> {
    topic: &'a str,
    before: i64,
    /// No lost record has a later event time.
    clock: i64,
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
            let clock = origin.lost_clock.map_or(before, |clock| clock.min(before));
            Some(Loss {
                topic,
                before,
                clock,
                memory,
            })
        };
        sources.iter().filter_map(loss).collect()
    }

    fn is_current(&self, loss: &Loss<'_>) -> bool {
        !loss.memory.store.is_empty() && loss.right_from() > self.now_ms
    }

    /// Returns the event time until which a loss affects an output, if the switch is earlier. The wall clock cannot tell that
    /// for open windows, or while the input lags.
    fn affects_until(&self, loss: &Loss<'_>, output: &str) -> Option<i64> {
        let own = self.paths.outputs.get(output)?;
        let (before, after) = (self.old.paths_to(output).map_or(0, OutputPaths::held_ms), own.held_ms());
        // What the old version still holds comes from earlier records.
        let memory_ms = loss.memory.ms.saturating_add(before.saturating_sub(after).max(0));
        let until = loss.clock.saturating_add(memory_ms.max(before).max(after));
        let is_lagging = loss.clock < loss.before && loss.clock < self.switch.clock && !loss.memory.store.is_empty();
        Some(until).filter(|until| (own.has_windows || is_lagging) && *until > loss.clock.max(self.switch.clock))
    }

    fn check_input(&self, plan: &mut Plan, output: &str, sources: &'a BTreeMap<String, Needs>) {
        for loss in self.losses(sources) {
            let Memory {
                store, recursive_store, ..
            } = loss.memory;
            let need = match (recursive_store, loss.right_from(), self.affects_until(&loss, output)) {
                (_, i64::MAX, _) => format!("the store {store} depends for ever"),
                (_, until, _) if self.is_current(&loss) => format!("the store {store} depends until {until}"),
                (Some(store), ..) => {
                    format!("the store {store} depends through count_only_if, where each result decides later ones")
                }
                (None, _, Some(until)) => format!("its results depend until event time reaches {until}"),
                (None, _, None) => continue,
            };
            let Loss { topic, before, .. } = loss;
            let reason = format!(
                "the journal lacks the records of {topic} from before {before}, on which {need}; a new \
                 follower can get them as its history"
            );
            plan.add(output, Verdict::Incomplete, reason);
        }
    }

    /// With different event times, the versions agree only on source offsets. Those say nothing about work that waits for a clock.
    fn check_event_time(&self, plan: &mut Plan, output: &str, own: &OutputPaths) {
        let Some((old, topic)) = self
            .old
            .program
            .paths
            .as_ref()
            .zip(retimed_source(self.switch, self.old, self.new))
        else {
            return;
        };
        let is_sorted = own
            .sources
            .keys()
            .any(|source| old.sorted.contains(source) || self.paths.sorted.contains(source));
        let had_clock = old.outputs.get(output).is_some_and(|old| old.has_clock);
        if own.has_clock || had_clock || is_sorted || self.switch.force.is_some() {
            let reason = format!(
                "the versions have different event times for {topic}, so a result can be due in both or in neither"
            );
            plan.add(output, Verdict::InDoubt(i64::MAX), reason);
        }
    }

    fn cut_results(&self, plan: &mut Plan, output: &str, own: &OutputPaths) {
        let Some(old) = self.old.paths_to(output) else {
            return self.check_restored_output(plan, output, own);
        };
        if let Some((until, cause)) = self.unknown_closing(output, (old, own)) {
            let reason =
                format!("{cause}, so the results that are due up to the event time {until} may be repeated or missing");
            return plan.add(
                output,
                Verdict::InDoubt(until.saturating_sub(self.switch.clock).max(old.held_ms())),
                reason,
            );
        }
        let common = Cut::common(self.switch);
        // The old version may still be passing the results that its own predecessor has written.
        let written = (self.old.written_until.get(output)).map_or(common.clock, |clock| common.clock.max(*clock));
        let cut = match old.holds == own.holds {
            true if own.holds.is_empty() => Some(Cut {
                closed_until: Some(written).filter(|written| *written > common.clock),
                ..common
            }),
            // An output that only withholds records of its hold cannot pass that on to a cut of all results.
            true if written == common.clock || !self.old.released.contains_key(output) => Some(Cut {
                clock: written,
                ..common
            }),
            _ if output.is_empty() => None,
            _ => self.cut_between((old, own), common, written),
        };
        if let (Some(_), [before], [after]) = (cut, &*old.holds, &*own.holds)
            && let ms @ 1.. = self.repeated_ms(*before, *after)
        {
            let reason = format!(
                "its results are held for {ms} ms longer, so those of that time before the switch may be repeated"
            );
            plan.add(output, Verdict::InDoubt(ms + self.switch.clock - common.clock), reason);
        }
        let is_kept = |cut: &Cut| cut.earliest() >= common.clock || self.has_results_from(cut.earliest());
        let cause = match cut {
            Some(cut) if cut == common => return,
            Some(cut) if is_kept(&cut) => return plan.cuts.extend([(output.to_owned(), cut)]),
            Some(_) => ", and retention may have deleted those that the follower has withheld",
            None if own.has_one_due_time
                && own.holder.is_none()
                && own.holds.iter().all(|hold| hold.kind != HoldKind::Windows) =>
            {
                ", and a repartition topic may hide which were delayed"
            }
            None => "",
        };
        let (Switch { from, to, .. }, before, after) = (self.switch, old.held_ms(), own.held_ms());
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

    /// The new version may still hold results that a predecessor of the old one has written.
    fn check_restored_output(&self, plan: &mut Plan, output: &str, own: &OutputPaths) {
        let until = (self.old.dropped.get(output)).map(|released| released.saturating_add(own.held_ms()));
        if let Some(until) = until.filter(|until| *until > self.switch.clock) {
            let reason = format!(
                "an earlier version has written it with a shorter delay, so the results that are due up to the event time {until} \
                 may be repeated"
            );
            plan.add(output, Verdict::InDoubt(until - self.switch.clock), reason);
        }
    }

    /// A cut assumes that each version has released what its holds make due at the clock, and nothing else. Returns until when
    /// that may be untrue, and why.
    fn unknown_closing(&self, output: &str, (old, new): (&OutputPaths, &OutputPaths)) -> Option<(i64, String)> {
        let Switch {
            from,
            to,
            finished_until: finished,
            ..
        } = self.switch;
        let is_even = finished[0] == finished[1] && old.holds == new.holds;
        // The promotion writes results that the new version has withheld for as long as the old one holds them.
        let versions = [(from, self.old, old, 0), (to, self.new, new, old.held_ms())];
        let causes = versions
            .into_iter()
            .zip(finished)
            .flat_map(|((id, version, paths, reach_ms), finished)| {
                let redeployed = version.redeployed_until.get(output).copied();
                let finished = finished.filter(|_| !is_even && !paths.holds.is_empty());
                [
                    (redeployed, "a deployment has changed its delay"),
                    (finished, "finish() has closed windows"),
                ]
                .map(|(until, cause)| Some((until?.saturating_add(reach_ms), format!("{cause} in {id}"))))
            });
        causes
            .flatten()
            .filter(|(until, _)| *until > Cut::common(self.switch).clock)
            .max()
    }

    /// Returns the cut between two ways of holding results, if there is one. `old` has written all that is due up to `written`.
    fn cut_between(&self, (old, new): (&OutputPaths, &OutputPaths), common: Cut, written: i64) -> Option<Cut> {
        let hold = |paths: &OutputPaths| match &*paths.holds {
            [hold] if paths.has_one_due_time => Some(*hold),
            _ => paths.updated_windows,
        };
        let (before, after) = (hold(old)?, hold(new)?);
        let released = written.saturating_sub(before.total_ms() + self.repeated_ms(before, after));
        let until = released.saturating_add(after.total_ms());
        let closed_until = Some(until).filter(|until| *until > common.clock);
        let (timestamp, immediate) = match (before.kind, before.shape, after.shape) {
            (kind, ..) if kind != after.kind => return None,
            (HoldKind::Windows, ..) if (before.length_ms, before.shape) != (after.length_ms, after.shape) => {
                return None;
            }
            (HoldKind::Windows, ..) if !new.holds.is_empty() => return Some(Cut { clock: until, ..common }),
            // The windows that are open in the old version get their updates.
            (HoldKind::Windows, Shape::Sessions, _) => {
                return Some(Cut {
                    timestamp: released,
                    closed_until,
                    ..common
                });
            }
            (HoldKind::Windows, Shape::Tumbling, _) => {
                let timestamp = released - released.rem_euclid(before.length_ms) + before.length_ms - 1;
                return Some(Cut {
                    timestamp,
                    closed_until,
                    ..common
                });
            }
            // A late record leaves the join at once, so only its timestamp tells whether the old version holds it.
            (HoldKind::Records, ..) if until <= common.clock => {
                return Some(Cut {
                    timestamp: released,
                    ..common
                });
            }
            (HoldKind::Records, ..) => (released, None),
            (
                HoldKind::Unmatched,
                Shape::Join { distances, is_outer },
                Shape::Join {
                    is_outer: stays_outer, ..
                },
            ) if is_outer == stays_outer => (released, Some(distances)),
            (HoldKind::Ttl, ..) if new.keeps_keys || until >= common.clock => (until, Some((0, 0))),
            _ => return None,
        };
        // Release 06cfba37 has withheld results without their distance.
        let has_distances = immediate.is_none() || self.new.calls_after.is_some_and(|clock| clock <= timestamp.max(0));
        let delayed = Delayed {
            until,
            released,
            immediate,
            expires: before.kind == HoldKind::Ttl,
        };
        (new.holder.is_some() && has_distances).then_some(Cut {
            timestamp,
            delayed: Some(delayed),
            ..common
        })
    }

    /// A dead version writes a late record at once, so one that it has not reached can be older than those that it has released.
    /// A longer hold still has that record, and cannot tell it from the others. Returns how far back it repeats those.
    fn repeated_ms(&self, before: Hold, after: Hold) -> i64 {
        let repeats = self.switch.force == Some(InDoubt::Repeat) && self.switch.in_doubt_from.is_some();
        match repeats && after.kind != HoldKind::Windows {
            true => (after.total_ms() - before.total_ms()).max(0),
            false => 0,
        }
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

    /// Finds state that can be wrong although the journal has all input.
    fn check_state(&self, plan: &mut Plan, output: &String, own: &OutputPaths) {
        let Switch {
            to,
            clock,
            published_tables,
            ..
        } = self.switch;
        let (is_table, is_new) = (published_tables.contains(output), !self.new.has_been_live());
        if (self.new.incomplete_until.get(output)).is_some_and(|until| is_new && (is_table || until > clock)) {
            let reason = format!(
                "a deployment has added a store to {to}, which lacks the earlier records; a new follower has them"
            );
            plan.add(output, Verdict::Incomplete, reason);
        }
        if own.reads_current_rows && (is_table || own.sources.values().any(|needs| needs.of_records.ms > 0)) {
            let reason = format!(
                "{to} may have joined earlier records with later rows of a global table; a versioned one prevents that"
            );
            plan.add(
                output,
                if is_new {
                    Verdict::Incomplete
                } else {
                    Verdict::Unchecked
                },
                reason,
            );
        }
    }

    fn check_dropped_tables(&self, plan: &mut Plan) {
        let (old, new) = (&self.old.program, &self.new.program);
        let is_dropped = |table: &&String| !new.tables.contains(table) && !new.skipped_tables.contains(table);
        for table in old
            .tables
            .iter()
            .filter(is_dropped)
            .filter(|_| new.corrects && !self.new.has_been_live())
        {
            let reason = format!(
                "it is no table of {}, so no correction reaches its rows or its sink",
                self.switch.to
            );
            plan.add(table, Verdict::Unchecked, reason);
        }
    }

    fn check_skipped_table(&self, plan: &mut Plan, output: &String) {
        if self.new.program.skipped_tables.contains(output) {
            let (verdict, effect) = match self.new.program.corrects && !self.new.has_been_live() {
                true => (Verdict::Incomplete, "no correction reaches them"),
                false => (Verdict::Unchecked, "they stay as they are"),
            };
            let reason = format!(
                "a follower does not compute its rows, so {effect}; Async::with_history() makes the calls for them"
            );
            plan.add(output, verdict, reason);
        }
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
