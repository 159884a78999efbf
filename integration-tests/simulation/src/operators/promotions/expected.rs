//! What a user expects of the versions in `mod.rs`, without knowing where a promotion has cut an output. Unless a plan has a
//! finding for the output, each result that both programs have is there once, and any other at most once.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;

use millstream::internal::versions::{Finding, Verdict};
use millstream::testing::{Run, SeenRecord};
use millstream::versions::InDoubt;

use super::super::decode_number;
use super::{
    CARDS, CLOSING_CARD, CORRECTION, Corrects, Delays, ERASED_CARD, EXPIRY_MS, Emit, Join, NONE, Program,
    REPLACED_CARD, WINDOW_MS,
};
use crate::versions::ORIGIN;

/// A card and a value.
type Results = Vec<(i64, i64)>;

/// Returns the findings of all promotions. One that only announces repeated results excuses no loss, so it is left out.
fn findings(run: &Run) -> impl Iterator<Item = &Finding> {
    let plans = run.switches().iter().flat_map(|switch| &switch.plan);
    (plans.flat_map(|plan| &plan.findings)).filter(|finding| !announces_only_repeats(&finding.reason))
}

fn announces_only_repeats(reason: &str) -> bool {
    reason.ends_with("may be repeated") || reason.contains("may be repeated up to")
}

/// Returns the worst verdict of any promotion for an output.
pub(super) fn verdict(run: &Run, output: &str) -> &'static str {
    let verdicts = Vec::from_iter(
        findings(run)
            .filter(|found| found.output == output)
            .map(|found| found.verdict),
    );
    match &*verdicts {
        [] => "exact",
        all if all.contains(&Verdict::Incomplete) => "incomplete",
        _ => "in doubt",
    }
}

/// Returns the records of a topic in their order. An expiry gets the time of its row, as a negative value.
fn written(run: &Run, topic: &str) -> Results {
    let decode = |record: &SeenRecord| {
        let [card, value] = [&record.key, &record.value].map(|bytes| decode_number(bytes.as_deref()));
        (card, value, record.timestamp - ORIGIN)
    };
    let records = (run.records(topic).iter().map(decode)).filter(|(card, ..)| *card != CLOSING_CARD);
    Vec::from_iter(records.map(|(card, value, time)| match topic == "recent" && value < 0 {
        true => (card, -(time + value + EXPIRY_MS)),
        false => (card, value),
    }))
}

impl Delays {
    /// Returns `(card, number, time)` of the payments that a program gets.
    fn input(&self, program: Program) -> impl Iterator<Item = (i64, i64, i64)> + Clone {
        let is_kept =
            move |card| card != CLOSING_CARD && (card != ERASED_CARD || program.corrects == Corrects::Nothing);
        let all = self.payments.iter().zip(0..).map(|(&(card, time), n)| (card, n, time));
        all.filter(move |(card, ..)| is_kept(*card))
    }

    /// Returns the results of an uninterrupted run of a program.
    fn results(&self, program: Program, topic: &str) -> Results {
        let ordinary = self.input(program).filter(|(card, ..)| *card < CARDS);
        match topic {
            "windows" => self.windows(program),
            "paired" => self.pairs(program),
            "reminders" => ordinary.map(|(card, n, _)| (card, n)).collect(),
            "recent" => {
                let is_renewed = |card, time| {
                    (ordinary.clone())
                        .any(|(own, _, next)| own == card && (time + 1..time + program.ttl_ms).contains(&next))
                };
                let expiries = ordinary.clone().filter(|(card, _, time)| !is_renewed(*card, *time));
                let updates = ordinary.clone().map(|(card, n, _)| (card, n));
                updates.chain(expiries.map(|(card, _, time)| (card, -time))).collect()
            }
            _ => self.input(program).map(|(card, n, _)| (card, n)).collect(),
        }
    }

    fn windows(&self, program: Program) -> Results {
        let (mut counts, mut sessions) = (BTreeMap::<(i64, i64), i64>::new(), BTreeMap::new());
        for (card, _, time) in self.input(program).filter(|(card, ..)| *card < CARDS) {
            let (start, last) = sessions.entry(card).or_insert((time, time));
            *start = match self.has_sessions {
                true if time - *last <= WINDOW_MS => *start,
                true => time,
                false => time - (ORIGIN + time) % WINDOW_MS,
            };
            *last = time;
            *counts.entry((card, *start)).or_default() += 1;
        }
        let is_update = program.emit == Emit::Updates;
        let results = counts.into_iter().flat_map(|((card, start), count)| {
            (if is_update { 1 } else { count }..=count)
                .map(move |n| (card, (start * 100 + n) * 2 + i64::from(is_update)))
        });
        results.collect()
    }

    fn pairs(&self, program: Program) -> Results {
        let ([before, after, _], mut pairs) = (program.join_ms.map(|ms| ms as i64), Vec::new());
        for (card, n, time) in self.input(program) {
            let refunds = self.refunds.iter().zip(0..);
            let matches = refunds.filter(|((own, at), _)| *own == card && (time - before..=time + after).contains(at));
            let mut matches = Vec::from_iter(matches.map(|(_, refund)| refund));
            matches.extend((matches.is_empty() && program.join != Join::Inner).then_some(NONE));
            pairs.extend(matches.into_iter().map(|refund| (card, n * 100 + refund)));
        }
        for (&(card, _), refund) in self.refunds.iter().zip(0..).filter(|_| program.join == Join::Outer) {
            let is_matched = pairs.iter().any(|(_, pair)| pair % 100 == refund);
            pairs.extend((!is_matched).then_some((card, NONE * 100 + refund)));
        }
        pairs
    }

    /// Returns what must have a result in some form, however the programs differ: each final count, and each record of an
    /// outer side of a join.
    fn subjects(&self, topic: &str, results: &Results) -> BTreeSet<(i64, i64)> {
        let join = self.programs[0].join;
        let subjects = results.iter().flat_map(|&(card, value)| match topic {
            "windows" => [Some((card, value / 2)), None],
            "paired" => [
                Some((card, value / 100)).filter(|(_, n)| *n != NONE && join != Join::Inner),
                Some((-1, value % 100)).filter(|(_, n)| *n != NONE && join == Join::Outer),
            ],
            _ => [None; 2],
        });
        subjects.flatten().collect()
    }

    fn check_output(&self, run: &Run, topic: &str, doubt: Option<InDoubt>) -> Result<u64, String> {
        let (found, [first, second]) = (written(run, topic), self.programs.map(|own| self.results(own, topic)));
        let fail = |what: String| Err(format!("{topic} {what} in {found:?}"));
        for result in found.iter().chain(&first) {
            let count = found.iter().filter(|other| *other == result).count();
            match (first.contains(result), second.contains(result), count) {
                (false, false, _) => return fail(format!("has the wrong result {result:?}")),
                (true, true, 0) if doubt != Some(InDoubt::Omit) => return fail(format!("lacks {result:?}")),
                (_, _, 2..) if doubt != Some(InDoubt::Repeat) => return fail(format!("repeats {result:?}")),
                _ => {}
            }
        }
        let [served, first, second] = [&found, &first, &second].map(|results| self.subjects(topic, results));
        if let Some(lost) = (&first & &second)
            .difference(&served)
            .next()
            .filter(|_| doubt != Some(InDoubt::Omit))
        {
            return fail(format!("has no result for {lost:?}"));
        }
        // A consumer would delete a row that exists.
        let mut updated = BTreeMap::new();
        for &(card, value) in found.iter().filter(|_| topic == "recent" && doubt.is_none()) {
            if value >= 0 {
                updated.insert(card, self.payments[value as usize].1);
            } else if updated.get(&card) != Some(&-value) {
                return fail(format!("has the expiry {:?} after a later update", (card, value)));
            }
        }
        Ok(found.len() as u64)
    }

    /// The table ends as in an uninterrupted run of the last version. Without a change, it also has no other record.
    fn check_totals(&self, run: &Run, is_unchanged: bool) -> Result<(), String> {
        let (program, mut found) = (self.programs[run.switches().len() % 2], written(run, "totals"));
        let (mut sums, mut updates) = (BTreeMap::<i64, i64>::new(), Vec::new());
        for (card, n, _) in self.input(program) {
            let is_replaced = card == REPLACED_CARD && program.corrects != Corrects::Nothing;
            let sum = sums.entry(card).or_default();
            *sum += (if is_replaced { CORRECTION } else { n } + 1) * program.factor;
            updates.push((card, *sum));
        }
        let mut rows = BTreeMap::from_iter(found.iter().copied());
        rows.retain(|_, sum| *sum > 0);
        // A live version corrects nothing, and the second payment can arrive after a switch at its own time. A follower
        // without a clock has processed no payment.
        let first = run.switches().first();
        if program.corrects != Corrects::Nothing
            && first.is_some_and(|s| s.old_clock.unwrap_or(s.clock) <= ORIGIN || s.clock == 0)
        {
            rows.retain(|card, _| *card < REPLACED_CARD);
            sums.retain(|card, _| *card < REPLACED_CARD);
        }
        found.sort_by_key(|(card, _)| *card);
        updates.sort_by_key(|(card, _)| *card);
        match rows == sums && (!is_unchanged || found == updates) {
            true => Ok(()),
            false => Err(format!("totals has {found:?} instead of {updates:?}")),
        }
    }

    /// Whether the manual promises an exact promotion for an output.
    fn must_be_exact(&self, output: &str, is_forced: bool) -> bool {
        let [a, b] = self.programs;
        let is_symmetric = |program: Program| program.join != Join::Outer || program.join_ms[0] == program.join_ms[1];
        let has_same_times = a.shift_ms == b.shift_ms && !b.repairs_times;
        let has_all = has_same_times && !self.journals_expire();
        // A source with a time of its own is sorted, so all its outputs depend on the clock.
        let is_sorted = a.shift_ms.or(b.shift_ms).is_some();
        match output {
            // The follower cannot repeat what the journal had lost.
            "called" if is_forced && self.journals_expire() => false,
            "called" => has_same_times || !(is_forced || is_sorted),
            "paired" => has_all && is_symmetric(a) && is_symmetric(b),
            "windows" | "priced" | "recent" | "totals" => has_all,
            _ => false,
        }
    }

    pub(super) fn check(&self, run: &Run) -> Result<u64, String> {
        let switches = run.switches();
        let doubt = switches
            .iter()
            .find_map(|switch| switch.in_doubt_from.and(switch.force));
        let is_forced = switches.iter().any(|switch| switch.force.is_some());
        // Timers differ after a forced promotion if the old version has left some of them due.
        let is_unchanged = self.programs[0] == self.programs[1] && doubt.is_none() && !self.journals_expire();
        if let Some(finding) = findings(run).find(|found| is_unchanged || self.must_be_exact(&found.output, is_forced))
        {
            return Err(format!("the plan has a needless finding: {finding}"));
        }
        // A rollback restores a table that was incomplete.
        if verdict(run, "totals") != "incomplete" || switches.len().is_multiple_of(2) {
            self.check_totals(run, is_unchanged)?;
        }
        let notified = std::mem::take(&mut *self.notified.lock().unwrap_or_else(PoisonError::into_inner));
        let lost = self.input(self.programs[1]).find(|(_, n, _)| !notified.contains(n));
        if let Some((_, n, _)) = lost.filter(|_| verdict(run, "") == "exact") {
            return Err(format!("for_each was not called for the payment {n}"));
        }
        let outputs = ["windows", "priced", "called", "reminders", "paired", "recent"].into_iter();
        let exact = outputs.filter(|topic| verdict(run, topic) == "exact");
        exact.map(|topic| self.check_output(run, topic, doubt)).sum()
    }
}
