//! Decides which rows of an output table a promotion may write and delete.
use serde::{Deserialize, Serialize};

use super::{Plan, Planner, Verdict, difference::Difference, input::losses};
use crate::{
    dsl::internal::paths::HoldKind,
    runtime::versions::service::{Origin, Rows, Switch},
};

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

impl TableCut {
    /// Returns the cut of a table that the new version does not have.
    pub(in crate::runtime::versions) fn leaving_all(old_rows: Rows) -> Self {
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

pub(super) fn cut(planner: &Planner<'_>, plan: &mut Plan, output: &str, own: &Difference<'_>) {
    let retention_ms = planner.new.program.expiring_tables.get(output);
    let mut cut = TableCut {
        old_rows: planner.old.rows_of(output),
        writes_from: i64::MIN,
        creates_from: i64::MIN,
        deletes_from: i64::MIN,
        saved_from: i64::MIN,
        retained_from: retention_ms.map_or(i64::MIN, |ms| planner.now_ms.saturating_sub(*ms)),
    };
    // A version that has been live has got all rows of the table when it was replaced.
    if !planner.new.has_been_live() {
        let origins = || own.sources.keys().filter_map(|topic| planner.new.origins.get(topic));
        let latest = |time: fn(&Origin) -> Option<i64>| origins().filter_map(time).max();
        let history = latest(|origin| origin.history_before).filter(|_| own.skips_history);
        cut.creates_from = history.unwrap_or(i64::MIN);
        cut.deletes_from = (latest(|origin| origin.replaced_before).max(planner.paths.cut_over)).unwrap_or(i64::MIN);
        for loss in losses(planner, own.sources) {
            // Incomplete state that has been accepted is the best that there is.
            let right_from = if loss.is_current(planner.now_ms) {
                i64::MIN
            } else {
                loss.right_from()
            };
            cut.writes_from = cut.writes_from.max(right_from);
            cut.deletes_from = cut.deletes_from.max(loss.before);
            // It may lack a row because its state was incomplete. An erasure must not wait for that.
            if loss.memory.selects && !planner.new.program.corrects {
                cut.deletes_from = cut.deletes_from.max(right_from);
            }
        }
    }
    match planner.new.rows_of(output) {
        Rows::All => {}
        Rows::Saved => cut.saved_from = planner.new.role_since_ms,
        rows @ (Rows::Recent | Rows::Stale) => {
            cut.deletes_from = i64::MAX;
            cut.writes_from = if rows == Rows::Stale { i64::MAX } else { cut.writes_from };
            let reason = format!(
                "it has become a table while {} was following, so the earlier rows of that version are unknown; a new follower \
                     has them",
                planner.switch.to
            );
            plan.add(output, Verdict::Incomplete, reason);
        }
    }
    check_topic(planner, plan, output, &mut cut);
    plan.tables.insert(output.to_owned(), cut);
}

/// Finds what keeps the table's topic or sink from getting the rows of the new version.
fn check_topic(planner: &Planner<'_>, plan: &mut Plan, output: &str, cut: &mut TableCut) {
    let (old, new, to) = (&planner.old.program, &planner.new.program, &planner.switch.to);
    if old.expiring_tables.contains_key(output) && !new.expiring_tables.contains_key(output) {
        let reason = format!(
            "its topic has deleted old rows, which the sink of {to} would never get; let {to} write them to a new topic"
        );
        plan.add(output, Verdict::Incomplete, reason);
    }
    if new.broker_timed_tables.contains(output) && (0..i64::MAX).contains(&cut.deletes_from) {
        cut.deletes_from = i64::MAX;
        let reason = format!(
            "its rows have the brokers' timestamps, which do not show whether they are older than the input of {to}, so none \
             is deleted"
        );
        plan.add(output, stale_rows(planner), reason);
    }
    if new.unfenced_tables.contains(output) && has_pending_correction(planner) {
        let reason = "its sink stores no offset, so a delayed write of the old version can undo a correction; check the \
                corrected rows after the old version has stopped";
        plan.add(output, Verdict::InDoubt(0), reason.to_owned());
    }
}

/// A version that has been live has published its corrections at its first promotion.
fn has_pending_correction(planner: &Planner<'_>) -> bool {
    planner.new.program.corrects && !planner.new.has_been_live()
}

/// Returns the verdict for rows that stay although the new version may not have them.
fn stale_rows(planner: &Planner<'_>) -> Verdict {
    match has_pending_correction(planner) {
        true => Verdict::Incomplete,
        false => Verdict::InDoubt(0),
    }
}

/// Finds the tables that a promotion does not reconcile, or that the cut of another output affects.
pub(super) fn check_others(planner: &Planner<'_>, plan: &mut Plan) {
    let (old, new, Switch { to, clock, .. }) = (&planner.old.program, &planner.new.program, planner.switch);
    let corrects = has_pending_correction(planner);
    let is_dropped = |table: &&String| !new.tables.contains(table) && !new.skipped_tables.contains(table);
    for table in old.tables.iter().filter(is_dropped).filter(|_| corrects) {
        let reason = format!("it is no table of {to}, so no correction reaches its rows or its sink");
        plan.add(table, Verdict::InDoubt(0), reason);
    }
    for table in &new.skipped_tables {
        let effect = if corrects {
            "no correction reaches them"
        } else {
            "they stay as they are"
        };
        let reason = format!(
            "a follower does not compute its rows, so {effect}; Async::with_history() makes the calls for them"
        );
        plan.add(table, stale_rows(planner), reason);
    }
    // Such a cut makes the store drop the records that the shorter TTL would have dropped.
    let longer_ttls = plan.cuts.iter().filter_map(|(output, cut)| {
        let until = cut
            .delayed
            .filter(|delayed| delayed.expires && delayed.until > *clock)?
            .until;
        let ttl = planner
            .new
            .paths_to(output)?
            .holds
            .iter()
            .find(|hold| hold.kind == HoldKind::Ttl)?;
        Some((output.clone(), ttl, until))
    });
    for (output, ttl, until) in Vec::from_iter(longer_ttls) {
        let has_ttl = |table: &&String| planner.new.paths_to(table).is_some_and(|own| own.holds.contains(ttl));
        for table in planner.switch.published_tables.iter().filter(has_ttl) {
            let reason = format!(
                "so that {output} repeats no expiry, {to} drops a record that is too late for the old TTL until event time \
                 reaches {until}"
            );
            plan.add(table, Verdict::InDoubt(until - clock), reason);
        }
    }
}
