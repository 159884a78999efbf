//! The clients that start-up uses before the instance joins its group, and the requests that its steps share.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use super::steps::Timer;
pub(super) use super::steps::poll_to_completion;
use crate::{
    cluster::{
        Admin, Cluster, GroupAdmin, Isolation, OffsetToCommit, TopicPartition,
        internal::codes::{GROUP_AUTHORIZATION_FAILED, UNSTABLE_OFFSET_COMMIT, UNSUPPORTED_VERSION},
    },
    config::StreamsConfig,
    dsl::{engine::RawRecord, internal::IntoOrdered},
    error::{Error, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            manifests::{ManifestReader, StoredManifest},
            retry::{AttemptResult, BACKOFF, Failure, retry_if_missing},
            scan::{Scan, ScanBatch},
        },
        shared::topology::backup_group,
    },
    task::order::{is_marker, processed_below},
};

/// The most offsets per commit. They form one record batch, which brokers limit to 1 MiB.
pub(super) const BATCH_OFFSETS: usize = 200;
const READ_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_mul(2);

pub(super) type Offsets = BTreeMap<TopicPartition, OffsetToCommit>;
/// The start and end offsets of partitions.
pub(super) type Bounds = BTreeMap<TopicPartition, Range<i64>>;

pub(crate) fn client_id(config: &StreamsConfig) -> String {
    format!("{}-start", config.application_id)
}

/// Returns the range that selects the partitions of a topic in an ordered map.
pub(super) fn partitions_of(topic: &str) -> Range<TopicPartition> {
    TopicPartition::new(topic, 0)..TopicPartition::new(topic, i32::MAX)
}

pub(super) fn count_in<T>(partitions: &BTreeMap<TopicPartition, T>, topic: &str) -> i32 {
    let last = partitions.range(partitions_of(topic)).next_back();
    last.map_or(0, |(last, _)| last.partition + 1)
}

/// Returns the last `count` offsets of each partition.
pub(super) fn tails(bounds: Bounds, count: i64) -> Vec<(TopicPartition, Range<i64>)> {
    let tail = |(partition, all): (_, Range<i64>)| (partition, all.start.max(all.end - count)..all.end);
    bounds.into_iter().map(tail).collect()
}

fn by_partition(offsets: Vec<OffsetToCommit>) -> Offsets {
    offsets
        .into_iter()
        .map(|offset| (offset.partition.clone(), offset))
        .into_map()
}

pub(crate) struct Session<'a> {
    pub(super) timer: &'a Timer,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) admin: &'a mut dyn Admin,
    pub(super) config: &'a StreamsConfig,
    pub(super) groups: Box<dyn GroupAdmin>,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        timer: &'a Timer,
        cluster: &'a dyn Cluster,
        admin: &'a mut dyn Admin,
        config: &'a StreamsConfig,
    ) -> Result<Self> {
        let groups = cluster.group_admin(&client_id(config))?;
        Ok(Self {
            timer,
            cluster,
            admin,
            config,
            groups,
        })
    }

    /// Repeats `attempt` until it succeeds, fails fatally, or has failed for `startup_timeout`.
    pub(super) async fn retry<T>(&mut self, mut attempt: impl AsyncFnMut(&mut Self) -> AttemptResult<T>) -> Result<T> {
        let mut since = None;
        loop {
            match attempt(self).await {
                Ok(value) => return Ok(value),
                Err(Failure::Unfinished(pause)) => self.timer.pause(pause).await,
                Err(Failure::Fatal(error)) => return Err(error),
                Err(Failure::Retriable(error) | Failure::Pending(error)) => {
                    self.back_off(&mut since, self.config.startup_timeout, error).await?;
                }
            }
        }
    }

    /// Pauses before a retry, or fails with `error` once `timeout` has passed since the call that set `since`.
    pub(super) async fn back_off(&self, since: &mut Option<Duration>, timeout: Duration, error: Error) -> Result<()> {
        let now = self.timer.now().elapsed;
        if now >= *since.get_or_insert(now) + timeout {
            return Err(error);
        }
        self.timer.pause(BACKOFF).await;
        Ok(())
    }

    /// Returns the partitions of those `topics` that exist.
    pub(super) fn partitions(&mut self, topics: &[String]) -> AttemptResult<Vec<TopicPartition>> {
        match topics {
            [] => Ok(Vec::new()),
            _ => self.admin.partitions(topics, REQUEST_TIMEOUT).map_err(retry_if_missing),
        }
    }

    pub(super) fn bounds(&mut self, topics: &[String], isolation: Isolation) -> AttemptResult<Bounds> {
        let partitions = self.partitions(topics)?;
        if partitions.is_empty() {
            return Ok(Bounds::new());
        }
        let offsets = self.admin.offsets(&partitions, isolation, REQUEST_TIMEOUT);
        let ranges = offsets.map_err(retry_if_missing)?.into_iter();
        Ok(partitions
            .into_iter()
            .zip(ranges.map(|(first, end)| first..end))
            .into_map())
    }

    pub(super) fn count_members(&mut self, group: &str) -> AttemptResult<usize> {
        match self.groups.members(group, REQUEST_TIMEOUT) {
            Err(error) if error.code == UNSUPPORTED_VERSION && self.config.move_state_from.is_none() => Ok(0),
            group => Ok(group?.map_or(0, |group| group.members.len())),
        }
    }

    /// Returns a group's stable offsets. Those of deleted topics are omitted, because they cannot be committed again.
    pub(super) fn committed(&mut self, group: &str) -> AttemptResult<Offsets> {
        let offsets = self.groups.committed(group, REQUEST_TIMEOUT)?;
        self.of_existing_topics(offsets)
    }

    /// Like [`committed`](Self::committed), but does not wait for open transactions. After a crash, that of the predecessor
    /// stays open until a stream thread fences it.
    pub(super) fn last_committed_by(&mut self, group: &str) -> AttemptResult<Offsets> {
        let offsets = self.groups.last_committed(group, REQUEST_TIMEOUT)?;
        self.of_existing_topics(offsets)
    }

    fn of_existing_topics(&mut self, offsets: Vec<OffsetToCommit>) -> AttemptResult<Offsets> {
        let mut offsets = by_partition(offsets);
        let mut topics = Vec::from_iter(offsets.keys().map(|partition| partition.topic.to_string()));
        topics.dedup();
        let existing = self.partitions(&topics)?;
        Ok(existing
            .iter()
            .filter_map(|partition| offsets.remove_entry(partition))
            .into_map())
    }

    /// Returns whether the application's group has offsets, committed or in an open transaction.
    pub(super) fn has_offsets(&mut self) -> AttemptResult<bool> {
        if !self.last_committed_by(&self.config.application_id)?.is_empty() {
            return Ok(true);
        }
        match self.committed(&self.config.application_id) {
            Err(failure) if failure.has_code(&[UNSTABLE_OFFSET_COMMIT]) => Ok(true),
            offsets => Ok(!offsets?.is_empty()),
        }
    }

    pub(super) fn backup_offsets(&mut self) -> AttemptResult<Offsets> {
        match self.committed(&backup_group(self.config)) {
            // Without access to the backup group, the application cannot have created it.
            Err(failure) if failure.has_code(&[GROUP_AUTHORIZATION_FAILED]) => Ok(Offsets::new()),
            committed => committed,
        }
    }

    /// Returns all offsets of the application, from its group or else the backup. Open transactions are ignored.
    pub(super) fn all_last_committed(&mut self) -> AttemptResult<Offsets> {
        let mut found = self.backup_offsets()?;
        found.extend(self.last_committed_by(&self.config.application_id)?);
        Ok(found)
    }

    /// Returns those of [`all_last_committed`](Self::all_last_committed) that belong to `topics`.
    pub(super) fn last_committed(&mut self, topics: &[String]) -> AttemptResult<Offsets> {
        if topics.is_empty() {
            return Ok(Offsets::new());
        }
        let mut found = self.all_last_committed()?;
        found.retain(|partition, _| topics.iter().any(|topic| **topic == *partition.topic));
        Ok(found)
    }

    pub(super) async fn manifest(&mut self, application_id: &str) -> AttemptResult<StoredManifest> {
        Ok(self.manifest_and_cut_overs(application_id).await?.0)
    }

    /// Also returns the cut-over of each source that has ever had a history under this ID.
    pub(super) async fn manifest_and_cut_overs(
        &mut self,
        application_id: &str,
    ) -> AttemptResult<(StoredManifest, BTreeMap<String, i64>)> {
        let (stored, reader) = self.read_manifests(application_id).await?;
        Ok((stored, reader.cut_overs))
    }

    pub(super) async fn read_manifests(
        &mut self,
        application_id: &str,
    ) -> AttemptResult<(StoredManifest, ManifestReader)> {
        let mut reader = ManifestReader::default();
        let poll = || reader.read(self.cluster, self.admin, application_id);
        let stored = poll_to_completion(self.timer, READ_TIMEOUT.min(self.config.startup_timeout), poll).await?;
        Ok((stored, reader))
    }

    /// Passes the records of these ranges to `f`, each with the index of its range.
    pub(super) async fn read(
        &self,
        ranges: &[(TopicPartition, Range<i64>)],
        isolation: Isolation,
        mut f: impl FnMut(usize, &RawRecord<'_>) -> Result<()>,
    ) -> AttemptResult {
        let mut scan = Scan::with_isolation(self.cluster, &self.config.application_id, ranges.to_vec(), isolation)?;
        while let Some(batch) = self.next_batch(&mut scan).await? {
            batch.records().try_for_each(|record| f(batch.index, &record))?;
        }
        Ok(())
    }

    /// Counts the unprocessed records of repartition topics, without ordering markers. Stops soon after `limit`.
    pub(super) async fn count_unread(&self, bounds: Bounds, committed: &Offsets, limit: usize) -> AttemptResult<usize> {
        let unread = bounds.into_iter().map(|(partition, all)| {
            let next = committed
                .get(&partition)
                .map_or(0, |o| processed_below(o.offset, &o.metadata));
            (partition, next.max(all.start)..all.end)
        });
        let (mut scan, mut count) = (
            Scan::new(self.cluster, &self.config.application_id, unread.collect())?,
            0,
        );
        while count < limit
            && let Some(batch) = self.next_batch(&mut scan).await?
        {
            count += batch.records().filter(|record| !is_marker(record.value)).count();
        }
        Ok(count)
    }

    pub(super) async fn next_batch(&self, scan: &mut Scan) -> AttemptResult<Option<ScanBatch>> {
        // Start-up can be cancelled only at a pause.
        self.timer.pause(Duration::ZERO).await;
        poll_to_completion(self.timer, READ_TIMEOUT, || scan.next_batch()).await
    }
}

/// Commits any number of offsets, which brokers reject while the group has members. After a failure, some may be
/// committed.
pub(super) fn commit<'a>(
    session: &mut Session<'_>,
    group: &str,
    offsets: impl IntoIterator<Item = &'a OffsetToCommit>,
) -> AttemptResult {
    for batch in Vec::from_iter(offsets.into_iter().cloned()).chunks(BATCH_OFFSETS) {
        session.groups.commit(group, batch, REQUEST_TIMEOUT)?;
    }
    Ok(())
}
