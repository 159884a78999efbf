//! Checks a run against `millstream_out_of_order_records_total`, which must count exactly when the input breaks the rules.
//!
//! After a counted record, the model no longer predicts the results. Each source of such a plan therefore also writes its
//! records to an *audit topic*, which shows what was processed and in which order.

use std::collections::BTreeMap;

use millstream::testing::Run;

use super::super::compare::found;
use super::super::functions::DELETED;
use super::super::plan::{Input, Op, Plan};
use super::{Scenario, arrival};

impl Plan {
    pub(in super::super) fn audit_topic(&self, n: usize) -> Option<String> {
        let is_audited = self.sorting.as_ref()?.breaks_rules() && self.nodes[n].inputs.is_empty();
        is_audited.then(|| format!("audit-{}", self.source_number(n)))
    }
}

/// Checks the run of any plan. `compare` compares it with the model, and returns the number of results.
pub(in super::super) fn check(
    plan: &Plan,
    (run, origin): (&Run, i64),
    compare: impl FnOnce() -> Result<u64, String>,
) -> Result<u64, String> {
    let Some(sorting) = &plan.sorting else {
        return compare();
    };
    let counted = run.happened().get("record out of order").copied().unwrap_or(0);
    if !sorting.breaks_rules() {
        return match (compare(), counted) {
            (outcome, 0) => outcome,
            (Ok(_), _) => Err(format!(
                "the input keeps the rules, but {counted} records count as out of order"
            )),
            (Err(difference), _) => Err(format!("{difference}, and {counted} records count as out of order")),
        };
    }
    let overtaken = plan.sources().map(|source| audit(plan, source, run, origin));
    let overtaken = overtaken.sum::<Result<u64, String>>()?;
    let beyond_bound = match sorting.scenario {
        Scenario::LateRecords => arrival::count_behind(plan, |source| sorting.bounds_ms[source]),
        _ => 0,
    };
    // A record counts again if it is processed again after a failure.
    if counted < overtaken.max(beyond_bound) {
        return Err(format!(
            "{overtaken} records were overtaken and {beyond_bound} are later than their bound, but only {counted} count"
        ));
    }
    match counted {
        0 => compare().map_err(|difference| format!("no record counts as out of order, but {difference}")),
        _ => Ok(plan.input.len() as u64),
    }
}

/// Checks that each record of a source was processed once. Returns how many followed a later record of their partition.
fn audit(plan: &Plan, source: usize, run: &Run, origin: i64) -> Result<u64, String> {
    let (node, topic) = (&plan.nodes[source], plan.audit_topic(source).unwrap_or_default());
    let mut surplus = BTreeMap::<_, i64>::new();
    for record in plan.input.iter().filter(|record| record.source == source) {
        // A table also emits tombstones of its own, so only its rows are compared.
        if matches!(node.op, Op::Source { .. }) || node.algebra.row(record.key, record.value).is_some() {
            *surplus.entry((record.key, record.value, record.time)).or_default() -= 1;
        }
    }
    let (mut highest, mut overtaken) = (BTreeMap::new(), 0);
    for (key, value, time) in found(run, &topic, origin)
        .into_iter()
        .filter(|(_, value, _)| *value != DELETED)
    {
        *surplus.entry((key, value, time)).or_default() += 1;
        let partition = plan.source_partition(&Input {
            source,
            key,
            value,
            time,
        });
        // A repartition topic keeps only the order of each key.
        let place = (partition, plan.producers(source).is_repartitioned.then_some(key));
        let highest = highest.entry(place).or_insert(time);
        *highest = time.max(*highest);
        overtaken += u64::from(time < *highest);
    }
    // A table drops a row that has already expired.
    let may_drop = node.op.ttl().is_some() && run.happened().get("record dropped").is_some_and(|count| *count > 0);
    match surplus.iter().find(|(_, n)| **n > 0 || (**n < 0 && !may_drop)) {
        Some((record, n)) => Err(format!(
            "{topic} has a surplus of {n} of the key, value and time {record:?}"
        )),
        None => Ok(overtaken),
    }
}
