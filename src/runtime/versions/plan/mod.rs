//! Decides, for each output, whether a promotion is exact and what it must write for that. This is a pure function of the
//! service's record, so a dry run and the coordinator get the same plan.
//!
//! An output is exact only by a rule. [`difference`] compares every property of its two versions, and [`cuts`] or [`tables`] has an
//! arm for each result. The other modules find what no topology shows: missing [`input`], and the [`caveats`] of a version's past.
#![allow(missing_docs, reason = "exported only for the command-line tool")]
mod caveats;
mod cuts;
mod difference;
mod input;
mod tables;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt};

pub use cuts::Cut;
use difference::Difference;
use serde::{Deserialize, Serialize};
pub use tables::TableCut;

use super::service::{InDoubt, Program, Service, Switch, Version, rejection};
use crate::{
    dsl::internal::{IntoOrdered, paths::Paths},
    error::Result,
    runtime::topics::Topic,
};

/// How far the sources of a service usually are apart, beside `max_delay` and the bounds of sorting.
const USUAL_LAG_MS: i64 = 5_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub findings: Vec<Finding>,
    /// The outputs whose results do not change hands at the clock of the switch.
    pub cuts: BTreeMap<String, Cut>,
    pub tables: BTreeMap<String, TableCut>,
}

/// Why an output is not exact.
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
    /// Results that are due within this many milliseconds of the switch may be repeated or missing.
    InDoubt(i64),
    Incomplete,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::InDoubt(_) => "in doubt",
            Verdict::Incomplete => "incomplete",
        };
        match &*self.output {
            "" => write!(f, "{verdict}: {}", self.reason),
            output => write!(f, "{output} is {verdict}: {}", self.reason),
        }
    }
}

/// The two versions of a promotion.
struct Planner<'a> {
    switch: &'a Switch,
    old: &'a Version,
    new: &'a Version,
    /// Those of the new version.
    paths: &'a Paths,
    now_ms: i64,
}

impl Plan {
    /// Before the drain, the caller estimates `switch.clock` and `switch.in_doubt_from`.
    pub fn of(service: &Service, switch: &Switch, now_ms: i64) -> Self {
        let mut plan = Self::default();
        let [Some(old), Some(new)] = [&switch.from, &switch.to].map(|id| service.versions.get(id)) else {
            return plan;
        };
        let paths = &new.program.paths.clone().unwrap_or_default();
        let planner = &Planner {
            switch,
            old,
            new,
            paths,
            now_ms,
        };
        for output in paths.outputs.keys().chain(new.program.outputs.keys()).into_set() {
            let is_in_doubt = caveats::apply(planner, &mut plan, output);
            let Some(own) = paths.outputs.get(output) else { continue };
            let difference = Difference::between(old.paths_to(output), own);
            input::check(planner, &mut plan, output, difference.sources);
            planner.check_clocks(&mut plan, output, &difference);
            planner.check_waits(&mut plan, output, &difference);
            if switch.published_tables.contains(output) {
                tables::cut(planner, &mut plan, output, &difference);
            } else if !is_in_doubt {
                cuts::cut(planner, &mut plan, output, &difference);
            }
            planner.check_global_tables(&mut plan, output, &difference);
        }
        tables::check_others(planner, &mut plan);
        if plan.findings.iter().all(|found| found.verdict != Verdict::Incomplete) {
            input::check(planner, &mut plan, "", &paths.stores);
        }
        planner.check_side_effects(&mut plan);
        planner.check_held_side_effects(&mut plan);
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

/// Returns a source that both versions read with different event times.
pub(super) fn retimed_source<'a>(switch: &'a Switch, old: &'a Version, new: &'a Version) -> Option<&'a String> {
    if switch.retimed.is_some() {
        return switch.retimed.as_ref();
    }
    let (before, after) = (old.program.paths.as_ref()?, new.program.paths.as_ref()?);
    let mut changed = before.extracted_times.symmetric_difference(&after.extracted_times);
    changed.find(|topic| old.program.sources.contains(*topic) && new.program.sources.contains(*topic))
}

impl Planner<'_> {
    /// Finds work that waits for a clock, if the versions have no common one.
    fn check_clocks(&self, plan: &mut Plan, output: &str, difference: &Difference<'_>) {
        let (old, new) = (&self.old.program, &self.new.program);
        // They then agree only on source offsets.
        if let Some((old, topic)) = (old.paths.as_ref()).zip(retimed_source(self.switch, self.old, self.new)) {
            let is_sorted = |source: &String| old.sorted.contains(source) || self.paths.sorted.contains(source);
            if difference.uses_clock || difference.sources.keys().any(is_sorted) || self.switch.force.is_some() {
                let reason = format!(
                    "the versions have different event times for {topic}, so a result can be due in both or in neither"
                );
                plan.add(output, Verdict::InDoubt(i64::MAX), reason);
            }
        }
        let bounds = old.sort_bounds_ms.values().chain(new.sort_bounds_ms.values());
        let usual_ms = (USUAL_LAG_MS + bounds.max().unwrap_or(&0)).saturating_add_unsigned(new.max_delay_ms);
        let leading = (self.switch.leading_source.clone()).filter(|(_, ms)| difference.uses_clock && *ms > usual_ms);
        if let Some((topic, ahead_ms)) = leading {
            let Switch { from, to, .. } = self.switch;
            let reason = format!(
                "{from} also reads {topic}, which is {ahead_ms} ms ahead; {to} would skip that time and withhold the \
                 timers and windows that are due in it; wait until the input of {to} has caught up"
            );
            plan.add(output, Verdict::InDoubt(ahead_ms), reason);
        }
    }

    /// The old version decides when the input is complete up to the switch, so a longer wait of the new one ends early there.
    fn check_waits(&self, plan: &mut Plan, output: &str, difference: &Difference<'_>) {
        let (old, new, Switch { from, to, .. }) = (&self.old.program, &self.new.program, self.switch);
        let bound_ms = |program: &Program, topic| program.sort_bounds_ms.get(topic).copied().unwrap_or(0);
        let wait_ms = |program: &Program, topic| program.paths.as_ref()?.waits_ms.get(topic).copied();
        let sources = difference
            .sources
            .iter()
            .filter(|(topic, _)| old.sources.contains(*topic));
        for (topic, _) in sources.filter(|(_, needs)| difference.uses_clock || needs.of_records.ms > 0) {
            let longer_ms = (wait_ms(new, topic).zip(wait_ms(old, topic))).map_or(0, |(new, old)| new - old);
            let ms = longer_ms.max(bound_ms(new, topic) - bound_ms(old, topic));
            if ms > 0 {
                let reason = format!(
                    "{to} waits {ms} ms longer for {topic} than {from}, but not at the switch, where records that are so late are \
                     out of order or dropped; to avoid that, give {from} the same sort_within and max_delay first"
                );
                plan.add(output, Verdict::InDoubt(ms), reason);
            }
        }
    }

    fn check_global_tables(&self, plan: &mut Plan, output: &String, difference: &Difference<'_>) {
        let has_state = difference.sources.values().any(|needs| needs.of_records.ms > 0);
        if difference.reads_current_rows && (has_state || self.switch.published_tables.contains(output)) {
            let reason = format!(
                "{} may have joined earlier records with later rows of a global table; a versioned one prevents that",
                self.switch.to
            );
            let verdict = match self.new.has_been_live() {
                true => Verdict::InDoubt(0),
                false => Verdict::Incomplete,
            };
            plan.add(output, verdict, reason);
        }
    }

    /// A follower has skipped the side effects of the work in doubt. They can be repeated if it has kept their input.
    fn check_side_effects(&self, plan: &mut Plan) {
        let Some(from) = self.switch.in_doubt_from else { return };
        let (all, repeats) = (&self.paths.side_effects, self.switch.force == Some(InDoubt::Repeat));
        let (lost, cause) = if !repeats {
            (all, "")
        } else if from <= self.new.calls_after || !self.has_results_from(from) {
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

    /// The calls that a dead version still holds were due earlier in the new one, and so are not among those that it repeats.
    fn check_held_side_effects(&self, plan: &mut Plan) {
        let [before, after] = [self.old, self.new].map(|version| version.paths_to("").map_or(0, |own| own.held_ms()));
        if self.switch.force == Some(InDoubt::Repeat) && before > after && !self.paths.side_effects.is_empty() {
            let Switch { from, to, .. } = self.switch;
            let reason = format!(
                "{from} delays the calls of {} by {} ms more than {to}, so those that it still holds may be lost",
                self.paths.side_effects.join(", "),
                before - after
            );
            plan.add("", Verdict::Incomplete, reason);
        }
    }

    /// Whether retention has left all that the follower has withheld from this clock on.
    fn has_results_from(&self, clock: i64) -> bool {
        clock.max(self.new.role_since_ms) >= self.now_ms - Topic::results_ms(self.new.program.retention_ms)
    }
}
