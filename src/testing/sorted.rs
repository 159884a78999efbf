//! Compares the results of a simulation with the results of the test driver, which gets the input sorted by timestamp.

use std::collections::{BTreeMap, BTreeSet};

use super::{checks::CheckResult, report::Records, simulator::Plan};
use crate::{
    dsl::{driver::TopologyTestDriver, internal::IntoOrdered, topology::Subtopology},
    state::Headers,
};

/// Key, value and timestamp.
type Output<'a> = (Option<&'a [u8]>, Option<&'a [u8]>, i64);

/// Returns the number of results that were compared.
pub(super) fn compare(plan: &Plan, records: &Records) -> CheckResult<u64> {
    let failed = |error| format!("the test driver failed on the sorted input: {error}");
    let driver = TopologyTestDriver::builder(&plan.topology)
        .application_id(plan.config.application_id.clone())
        .handlers((*plan.config.handlers).clone())
        .cache_bytes(0)
        .build()
        .map_err(failed)?;
    let input_topics: BTreeSet<&str> = plan.input.iter().map(|input| &*input.topic).into_set();
    let (inputs, outputs): (Vec<_>, Vec<_>) = records.iter().partition(|(topic, _)| input_topics.contains(&***topic));
    let sources = &plan.topology.plan().order_plan().sources;
    let mut input: Vec<_> = inputs.into_iter().flat_map(|(_, records)| records).collect();
    input.sort_by_key(|r| {
        (
            r.timestamp,
            sources.iter().position(|s| *s.name() == r.topic),
            r.partition,
            r.offset,
        )
    });
    for r in input {
        driver
            .pipe_bytes(
                &r.topic,
                r.key.as_deref(),
                r.value.as_deref(),
                r.timestamp,
                &Headers::new(),
            )
            .map_err(failed)?;
    }
    let mut compared = 0;
    for (topic, found) in outputs {
        let expected = driver.produced_to(topic);
        let expected: Vec<Output<'_>> = expected
            .iter()
            .map(|r| (r.key.as_deref(), r.value.as_deref(), r.timestamp.unwrap_or(-1)))
            .collect();
        let found: Vec<Output<'_>> = found
            .iter()
            .map(|r| (r.key.as_deref(), r.value.as_deref(), r.timestamp))
            .collect();
        let caches = |s: &Subtopology| {
            s.sinks.iter().any(|sink| sink.name() == topic) && s.stores.iter().any(|store| store.spec.caching)
        };
        let is_cached = plan.config.record_cache_limit() > 0 && plan.topology.subtopologies().iter().any(caches);
        if let Some(difference) = difference(&found, &expected)
            && !(is_cached && last_values(&found) == last_values(&expected))
        {
            return Err(format!(
                "{topic} differs from the test driver's output for the time-sorted input: {difference}"
            ));
        }
        compared += found.len() as u64;
    }
    Ok(compared)
}

fn difference(found: &[Output<'_>], expected: &[Output<'_>]) -> Option<String> {
    let mut surplus = BTreeMap::new();
    for (records, sign) in [(found, 1), (expected, -1)] {
        records
            .iter()
            .for_each(|record| *surplus.entry(*record).or_insert(0i64) += sign);
    }
    surplus.retain(|_, count| *count != 0);
    let first = surplus.keys().map(|(.., timestamp)| timestamp).min()?;
    let total = |sign: i64| surplus.values().map(|count| (count * sign).max(0)).sum::<i64>();
    Some(format!(
        "{} of {} records are missing and {} are unexpected, the first at timestamp {first}",
        total(-1),
        expected.len(),
        total(1)
    ))
}

fn last_values<'a>(records: &[Output<'a>]) -> BTreeMap<Option<&'a [u8]>, &'a [u8]> {
    let last: BTreeMap<_, _> = records.iter().map(|(key, value, _)| (*key, *value)).into_map();
    last.into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .into_map()
}
