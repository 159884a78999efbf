//! Compares the pending timers of two versions, whose delays no topology declares. A timer that is pending in only one of
//! them at the switch fires in both versions or in neither. One with different due times may stand for different records.
use std::{collections::BTreeMap, rc::Rc};

use super::{
    comparison::Comparison,
    log::Log,
    plan::{Plan, Verdict},
    records::Key,
    scratch::Space,
    service::{InDoubt, Service, Switch},
};
use crate::{
    dsl::internal::IntoOrdered,
    runtime::io::{retry::AttemptResult, writer::SourceRecord},
};

/// The changelogs of a timer store in the old and in the new version.
type Pair = [String; 2];

#[derive(Default)]
pub(super) struct Timers(BTreeMap<Pair, Comparison<2>>);

/// Returns each output that both versions write, with the timer stores that either has for it. Tables are reconciled anyway.
fn stores(service: &Service, switch: &Switch) -> Vec<(String, Pair)> {
    let paths = |id: &String| service.versions.get(id)?.program.paths.as_ref();
    let (Some(old), Some(new)) = (paths(&switch.from), paths(&switch.to)) else {
        return Vec::new();
    };
    let mut pairs = Vec::new();
    for (output, old) in &old.outputs {
        let Some(new) = new
            .outputs
            .get(output)
            .filter(|_| !switch.published_tables.contains(output))
        else {
            continue;
        };
        // A store may have been renamed. Without a successor, it is compared with a topic that does not exist.
        let mut added = new.timers.iter().filter(|name| !old.timers.contains(name));
        for name in &old.timers {
            let successor = (!new.timers.contains(name))
                .then(|| added.next())
                .flatten()
                .unwrap_or(name);
            let pair = [format!("{}-{name}", switch.from), format!("{}-{successor}", switch.to)];
            pairs.push((output.clone(), pair));
        }
        pairs.extend(added.map(|name| {
            (
                output.clone(),
                [&switch.from, &switch.to].map(|id| format!("{id}-{name}")),
            )
        }));
    }
    pairs
}

/// Returns the due time of a pending timer. That of a wall-clock timer is negative.
fn due_time(record: &Option<SourceRecord>) -> Option<i64> {
    let bytes = record.as_ref()?.value.as_ref()?.first_chunk()?;
    Some(i64::from_be_bytes(*bytes))
}

impl Timers {
    pub(super) async fn read(&mut self, log: &mut Log<'_>, switch: &Switch, space: &Rc<Space>) -> AttemptResult {
        for pair in stores(&log.service, switch)
            .into_iter()
            .map(|(_, pair)| pair)
            .into_set()
        {
            let comparison = (self.0.entry(pair.clone())).or_insert_with(|| Comparison::new(space, pair));
            let differs = |timer: &Key<2>| due_time(&timer.records[0]) != due_time(&timer.records[1]);
            comparison.read_on(log, differs).await?;
        }
        Ok(())
    }

    /// Adds the differences that were read after the drain.
    pub(super) fn report(&self, service: &Service, switch: &Switch, plan: &mut Plan) {
        let Switch { from, to, clock, .. } = switch;
        let repeats_from = switch.in_doubt_from.filter(|_| switch.force == Some(InDoubt::Repeat));
        for (output, pair) in stores(service, switch) {
            let (mut lost, mut repeated, mut moved, mut last) = (0, 0, 0, *clock);
            for key in self.0.get(&pair).into_iter().flat_map(Comparison::keys) {
                // A dead version leaves timers that are due. The new one repeats only those that it has fired in the range in doubt.
                let fired = key.records[1].as_ref().map(|tombstone| tombstone.timestamp);
                let is_lost = |due| due > *clock || (due >= 0 && repeats_from.is_some() && fired < repeats_from);
                let (count, due) = match key.records.each_ref().map(due_time) {
                    [Some(due), None] if is_lost(due) => (&mut lost, due),
                    [None, Some(due)] if due > *clock => (&mut repeated, due),
                    [Some(old), Some(new)] if old.min(new) > *clock => (&mut moved, old.max(new)),
                    _ => continue,
                };
                (*count, last) = (*count + 1, last.max(due));
            }
            if lost + repeated + moved > 0 {
                let reason = format!(
                    "in {}, {lost} timers are pending only in {from} and would never fire, and {repeated} only in {to} and may fire \
                     a second time; {moved} have different due times; the last is due at {last}",
                    pair[0]
                );
                plan.add(&output, Verdict::InDoubt(last - clock), reason);
            }
        }
    }
}
