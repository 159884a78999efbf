//! Compares the last keys in the changelogs with what their serdes write now.

use std::{collections::BTreeSet, ops::Range};

use super::survey::SAMPLE_RECORDS;
use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{
        internal::changes::{store_keys, unconvertible_keys},
        topology::{StoreDefinition, Topology},
    },
    error::{Error, ErrorKind},
    restore::PlacementScan,
    runtime::{
        io::retry::AttemptResult,
        startup::{
            facts::KeySamples,
            session::{Session, tails},
        },
    },
};

fn sample_ranges(
    session: &mut Session<'_>,
    store: &StoreDefinition,
) -> AttemptResult<Vec<(TopicPartition, Range<i64>)>> {
    let changelog = Vec::from_iter(
        store
            .changelog
            .iter()
            .map(|topic| topic.full_name(&session.config.application_id)),
    );
    Ok(tails(
        session.bounds(&changelog, Isolation::ReadCommitted)?,
        SAMPLE_RECORDS,
    ))
}

/// Samples the stores whose keys the tasks can convert.
pub(super) async fn sample_keys(session: &mut Session<'_>, topology: &Topology) -> AttemptResult<KeySamples> {
    let mut samples = KeySamples::default();
    for store in topology.all_stores() {
        let Some(keys) = store_keys(topology, &store.spec, &session.config.application_id) else {
            continue;
        };
        let (ranges, name) = (sample_ranges(session, store)?, || store.spec.name.to_string());
        let count = ranges.len() as i32;
        let mut scans = Vec::from_iter((0..count).map(|partition| PlacementScan::new(keys.clone(), partition, count)));
        session
            .read(&ranges, Isolation::ReadCommitted, |index, record| {
                scans[index].add(record)
            })
            .await?;
        samples
            .unreadable
            .extend(scans.iter().any(PlacementScan::is_unreadable).then(name));
        // A partition whose rows have all moved away still ends with an old key, so one current key is decisive.
        if scans.iter().filter_map(PlacementScan::is_outdated).min() == Some(true) {
            samples.outdated.insert(name());
            samples
                .misplaced
                .extend(scans.iter().any(PlacementScan::has_misplaced_rows).then(name));
        }
    }
    Ok(samples)
}

/// Returns the stores whose keys have a new encoding that no task can convert them to. One current key shows that this
/// version has already run, so the store is not listed then.
pub(super) async fn find_unconvertible(
    session: &mut Session<'_>,
    topology: &Topology,
) -> AttemptResult<BTreeSet<String>> {
    let mut stores = BTreeSet::new();
    for store in topology.all_stores() {
        for key in unconvertible_keys(topology, &store.spec.name) {
            let (ranges, name, mut has_current) = (sample_ranges(session, store)?, &store.spec.name, None);
            let read = session.read(&ranges, Isolation::ReadCommitted, |_, record| {
                match record.value.and(record.key).and_then(|row| key.is_current(row)) {
                    Some(Err(error)) if error.is_unavailable() => {
                        let message = format!("the key serde of store {name} is unavailable");
                        return Err(Error::new(ErrorKind::Retry, message).caused_by(error));
                    }
                    found => has_current = has_current.max(found.map(|is_current| is_current.unwrap_or(false))),
                }
                Ok(())
            });
            read.await?;
            stores.extend((has_current == Some(false)).then(|| name.to_string()));
        }
    }
    Ok(stores)
}
