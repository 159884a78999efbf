//! Finds the repartition topics of a sub-topology whose partitioning has changed. A row or record is *misplaced* if its
//! key now hashes to another partition. A `KeyRoute` describes how a repartition topic hashes its keys.
//!
//! A task is *checked* if its offset metadata says that it has verified its stored keys. The changelog of an unchecked
//! task is read in full. For a checked task, the last records are enough, because a new schema changes every key.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{
        engine::TopicRef,
        internal::{KeyRoute, StoreKeys, changes, murmur2},
        topology::{Subtopology, Topology},
    },
    restore::{Finding, PlacementScan},
    runtime::{
        io::retry::AttemptResult,
        shared::{
            routes::partition_key,
            topology::{external_names, internal_names},
        },
        startup::session::{Bounds, Offsets, Session, count_in, partitions_of, tails},
    },
    task::{has_checked_keys, held_records, order::is_marker, partition_of},
};

pub(super) const SAMPLE_RECORDS: i64 = 64;
const SOURCE_SAMPLE_RECORDS: i64 = 1_000;
/// The maximum number of concurrent full scans, which bounds their memory.
const MAX_CONCURRENT_SCANS: usize = 16;

/// The key format of a store, and one partition of its changelog with the offset range.
type Changelog<'a> = (&'a StoreKeys, (TopicPartition, Range<i64>));

pub(super) struct PlacementSurvey<'a> {
    topology: &'a Topology,
    subtopology: &'a Subtopology,
    /// The logged stores whose rows are placed by a repartition topic, each with the name of its changelog.
    stores: &'a [(StoreKeys, String)],
    /// The offset ranges of the inputs and the changelogs.
    bounds: Bounds,
    committed: &'a Offsets,
}

#[derive(Default)]
pub(super) struct Findings {
    /// The repartition topics whose partitioning has changed.
    pub(super) changed: BTreeSet<String>,
    /// The stores with rows whose keys have another type than the keys of the records.
    pub(super) unrouted: BTreeSet<String>,
    pub(super) has_unreadable_keys: bool,
    has_outdated_keys: bool,
    /// The rows that may be misplaced, by repartition topic. Each entry is the row's partition and the hash of its key,
    /// or `None` for a row whose record key is unknown.
    suspect_rows: BTreeMap<String, BTreeSet<Option<(i32, u32)>>>,
}

impl Findings {
    fn add(&mut self, scan: &PlacementScan) {
        let Some(topic) = scan.keys.repartition_topic() else {
            return;
        };
        let (mut suspect_rows, mut is_changed, mut is_unrouted) = (BTreeSet::new(), false, false);
        for finding in scan.findings() {
            match finding {
                Finding::Misplaced => is_changed = true,
                Finding::MaybeMisplaced(hash) => suspect_rows.extend([Some((scan.partition, hash))]),
                Finding::Shared => suspect_rows.extend([None]),
                Finding::Unrouted => is_unrouted = true,
                Finding::Unreadable => self.has_unreadable_keys = true,
                Finding::Outdated => self.has_outdated_keys = true,
            }
        }
        self.changed.extend(is_changed.then(|| topic.clone()));
        self.unrouted
            .extend(is_unrouted.then(|| scan.keys.spec.name.to_string()));
        if !suspect_rows.is_empty() {
            self.suspect_rows
                .entry(topic.clone())
                .or_default()
                .append(&mut suspect_rows);
        }
    }
}

impl<'a> PlacementSurvey<'a> {
    pub(super) fn new(
        topology: &'a Topology,
        subtopology: &'a Subtopology,
        stores: &'a [(StoreKeys, String)],
        committed: &'a Offsets,
        session: &mut Session<'_>,
    ) -> AttemptResult<Self> {
        let inputs: Vec<String> = internal_names(&subtopology.sources, &session.config.application_id).collect();
        let changelogs = Vec::from_iter(stores.iter().map(|(_, changelog)| changelog.clone()));
        // The open transaction of a killed instance can hide the committed records of other instances.
        let mut bounds = session.bounds(&inputs, Isolation::ReadUncommitted)?;
        bounds.append(&mut session.bounds(&changelogs, Isolation::ReadCommitted)?);
        Ok(Self {
            topology,
            subtopology,
            stores,
            bounds,
            committed,
        })
    }

    /// Scans for misplaced rows and records. Skips the partitions of checked tasks unless `with_checked` is set.
    pub(super) async fn take(&self, session: &mut Session<'_>, with_checked: bool) -> AttemptResult<Findings> {
        let mut findings = Findings::default();
        let routes = changes::input_routes(self.topology, self.subtopology, &session.config.application_id);
        let mut changelogs: Vec<Changelog<'_>> = Vec::new();
        for (keys, topic) in self.stores {
            changelogs.extend(self.partitions(topic).map(|range| (keys, range)));
        }
        let (mut sampled, mut suspects): (Vec<_>, Vec<_>) = changelogs
            .into_iter()
            .partition(|(_, (partition, _))| self.is_checked(partition.partition));
        sampled.retain(|_| with_checked);
        let samples = self.scan(session, &sampled, SAMPLE_RECORDS).await?;
        let changed = sampled.into_iter().zip(&samples).filter(|(_, s)| s.suggests_change());
        suspects.extend(changed.map(|(changelog, _)| changelog));
        for changelogs in suspects.chunks(MAX_CONCURRENT_SCANS) {
            // Skip the topics that are already known to have changed.
            let is_undecided =
                |(keys, _): &&Changelog<'_>| keys.repartition_topic().is_some_and(|t| !findings.changed.contains(t));
            let changelogs: Vec<_> = changelogs.iter().filter(is_undecided).cloned().collect();
            for scan in self.scan(session, &changelogs, i64::MAX).await? {
                findings.add(&scan);
            }
        }
        for (input, route) in &routes {
            if !findings.changed.contains(&route.topic)
                && (self.has_misplaced_records(session, input, route, with_checked).await?
                    || (with_checked && self.holds_misplaced_records(session, input, route).await?)
                    || self.confirms_suspect_rows(session, route, &findings).await?)
            {
                findings.changed.insert(route.topic.clone());
            }
        }
        Ok(findings)
    }

    /// Returns whether an early release partitioned any of `topics` by input key bytes that differ from our own
    /// encoding.
    pub(super) async fn finds_input_keys(&self, session: &mut Session<'_>, topics: &[String]) -> AttemptResult<bool> {
        let findings = self.take(session, false).await?;
        if findings.has_outdated_keys || topics.iter().any(|topic| findings.changed.contains(topic)) {
            return Ok(true);
        }
        let mut changelogs = self.stores.iter().flat_map(|(_, topic)| self.partitions(topic));
        if changelogs.any(|(_, range)| !range.is_empty()) {
            return Ok(false);
        }
        // There are no rows to examine, so sample the keys of the joined source topics, or else of the upstream ones.
        let id = &session.config.application_id;
        let mut sources: Vec<String> = external_names(&self.subtopology.sources).collect();
        if sources.is_empty() {
            sources = self.upstream_topics();
        }
        let routes = changes::input_routes(self.topology, self.subtopology, id);
        let routes: Vec<_> = routes.iter().filter(|(input, _)| topics.contains(input)).collect();
        let ranges = tails(session.bounds(&sources, session.config.isolation())?, SAMPLE_RECORDS);
        let mut is_foreign = false;
        session
            .read(&ranges, session.config.isolation(), |_, record| {
                let differs = |key, route| partition_key(route, key).is_some_and(|own| own != key);
                is_foreign |= record
                    .key
                    .is_some_and(|key| routes.iter().any(|(_, route)| differs(key, route)));
                Ok(())
            })
            .await?;
        Ok(is_foreign)
    }

    fn partitions(&self, topic: &str) -> impl Iterator<Item = (TopicPartition, Range<i64>)> + use<'_, 'a> {
        self.bounds
            .range(partitions_of(topic))
            .map(|(partition, range)| (partition.clone(), range.clone()))
    }

    fn count(&self, topic: &str) -> i32 {
        match count_in(&self.bounds, topic) {
            // A new topic gets the count of the changelogs.
            0 => self.bounds.keys().map(|p| p.partition + 1).max().unwrap_or(1),
            count => count,
        }
    }

    fn is_checked(&self, partition: i32) -> bool {
        let mut offsets = self.committed.values().filter(|o| o.partition.partition == partition);
        offsets.any(|offset| has_checked_keys(&offset.metadata))
    }

    /// Reads up to `last` records at the end of each changelog.
    async fn scan(
        &self,
        session: &Session<'_>,
        changelogs: &[Changelog<'_>],
        last: i64,
    ) -> AttemptResult<Vec<PlacementScan>> {
        let (mut scans, mut ranges) = (Vec::new(), Vec::new());
        for (keys, (partition, range)) in changelogs {
            let count = keys.repartition_topic().map_or(1, |topic| self.count(topic));
            scans.push(PlacementScan::new((*keys).clone(), partition.partition, count));
            ranges.push((partition.clone(), range.start.max(range.end - last)..range.end));
        }
        // Restoration reads only committed records, whatever the guarantee.
        session
            .read(&ranges, Isolation::ReadCommitted, |index, record| {
                scans[index].add(record)
            })
            .await?;
        Ok(scans)
    }

    /// Returns whether an unread record of the repartition topic `input` is misplaced.
    async fn has_misplaced_records(
        &self,
        session: &Session<'_>,
        input: &str,
        route: &KeyRoute,
        with_checked: bool,
    ) -> AttemptResult<bool> {
        let unread = |(partition, range): (TopicPartition, Range<i64>)| {
            let start = self.committed.get(&partition).map_or(0, |o| o.offset).max(range.start);
            let end = match self.is_checked(partition.partition) {
                true if with_checked => range.end.min(start + SAMPLE_RECORDS),
                true => start,
                false => range.end,
            };
            (partition, start..end)
        };
        let ranges: Vec<_> = self.partitions(input).map(unread).collect();
        let count = self.count(input);
        let finds_one = async |isolation| {
            let mut is_misplaced = false;
            let read = session.read(&ranges, isolation, |index, record| {
                let key = record.key.filter(|_| !is_marker(record.value));
                let bytes = key.and_then(|key| partition_key(route, key));
                is_misplaced |= bytes.is_some_and(|bytes| partition_of(&bytes, count) != ranges[index].0.partition);
                Ok(())
            });
            read.await.map(|()| is_misplaced)
        };
        // Wait for open transactions only if their outcome matters.
        Ok(finds_one(Isolation::ReadUncommitted).await? && finds_one(session.config.isolation()).await?)
    }

    /// Returns whether an async operator holds a misplaced record. Such a record has left the repartition topic
    /// `input`, but has not reached a store yet.
    async fn holds_misplaced_records(
        &self,
        session: &mut Session<'_>,
        input: &str,
        route: &KeyRoute,
    ) -> AttemptResult<bool> {
        let held = held_records(&Vec::from_iter(self.committed.values().cloned())) as i64;
        let (count, mut misplaced) = (self.count(input), BTreeSet::new());
        for store in self.subtopology.stores.iter().filter(|_| held > 0) {
            let (Some(key), Some(changelog)) = (changes::held_key(self.topology, &store.spec.name), &store.changelog)
            else {
                continue;
            };
            let changelog = [changelog.full_name(&session.config.application_id)];
            let ranges = tails(
                session.bounds(&changelog, Isolation::ReadCommitted)?,
                held + SOURCE_SAMPLE_RECORDS,
            );
            let read = session.read(&ranges, Isolation::ReadCommitted, |index, record| {
                let partition = &ranges[index].0;
                let row = (partition.clone(), record.key.map(Vec::from));
                let bytes = record
                    .value
                    .and_then(|value| partition_key(route, &key.outdated(value)?));
                match bytes.is_some_and(|bytes| partition_of(&bytes, count) != partition.partition) {
                    true => misplaced.insert(row),
                    false => misplaced.remove(&row),
                };
                Ok(())
            });
            read.await?;
        }
        Ok(!misplaced.is_empty())
    }

    /// Returns whether a custom store has a misplaced row, in the partition that an input key's original bytes hash to.
    ///
    /// The keys of a custom store need not be the record keys, and always had the application's encoding. The stored
    /// keys alone therefore prove nothing, so they are compared with recent input records.
    async fn confirms_suspect_rows(
        &self,
        session: &mut Session<'_>,
        route: &KeyRoute,
        findings: &Findings,
    ) -> AttemptResult<bool> {
        // The releases that partitioned by those bytes had no ordered topics.
        let is_ordered = self.topology.event_time().ordering_slack().is_some();
        let Some(suspect_rows) = findings.suspect_rows.get(&route.topic).filter(|_| !is_ordered) else {
            return Ok(false);
        };
        let bounds = session.bounds(&self.upstream_topics(), session.config.isolation())?;
        let committed = session.last_committed(&self.upstream_topics())?;
        let processed = |(partition, range): (TopicPartition, Range<i64>)| {
            let end = committed.get(&partition)?.offset.min(range.end);
            Some((partition, range.start.max(end - SOURCE_SAMPLE_RECORDS)..end))
        };
        let ranges: Vec<_> = bounds.into_iter().filter_map(processed).collect();
        let (count, mut is_confirmed) = (self.count(&route.topic), false);
        session
            .read(&ranges, session.config.isolation(), |_, record| {
                if let Some((key, bytes)) = record.key.and_then(|key| Some((key, partition_key(route, key)?))) {
                    let before = partition_of(key, count);
                    let has_row =
                        suspect_rows.contains(&None) || suspect_rows.contains(&Some((before, murmur2(&bytes))));
                    is_confirmed |= has_row && before != partition_of(&bytes, count);
                }
                Ok(())
            })
            .await?;
        Ok(is_confirmed)
    }

    /// Returns the source topics whose records can reach the sub-topology.
    fn upstream_topics(&self) -> Vec<String> {
        let (mut topics, mut next): (Vec<&TopicRef>, _) = (self.subtopology.sources.iter().collect(), 0);
        while let Some(topic) = topics.get(next).copied() {
            let writers = self.topology.subtopologies().iter().filter(|s| s.sinks.contains(topic));
            for source in writers.flat_map(|writer| &writer.sources) {
                if !topics.contains(&source) {
                    topics.push(source);
                }
            }
            next += 1;
        }
        external_names(topics).collect()
    }
}
