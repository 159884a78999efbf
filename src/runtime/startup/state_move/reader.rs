//! Reads offsets and records for the moves of state at start-up.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use crate::{
    cluster::{Admin, Cluster, GroupRequest, GroupResponse, Isolation, NoopWaker, OffsetToCommit, TopicPartition},
    config::StreamsConfig,
    dsl::engine::RawRecord,
    error::Result,
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            retry::{AttemptResult, Failure, pending, retry_if_transient},
            scan::{Scan, ScanBatch},
        },
        startup::steps::Timer,
    },
};

const POLL: Duration = Duration::from_millis(2);
const READ_TIMEOUT: Duration = REQUEST_TIMEOUT.saturating_mul(2);

pub(super) type Offsets = BTreeMap<TopicPartition, OffsetToCommit>;

/// Reads offsets and records. Its errors have the kind `Retry` if another attempt can succeed.
pub(crate) struct Reader<'a> {
    pub(super) timer: &'a Timer,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) admin: &'a mut dyn Admin,
    pub(super) config: &'a StreamsConfig,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        timer: &'a Timer,
        cluster: &'a dyn Cluster,
        admin: &'a mut dyn Admin,
        config: &'a StreamsConfig,
    ) -> Self {
        Self {
            timer,
            cluster,
            admin,
            config,
        }
    }

    pub(super) fn client_id(&self) -> String {
        format!("{}-start", self.config.application_id)
    }

    pub(super) fn partitions(&mut self, topics: &[String]) -> Result<Vec<TopicPartition>> {
        let partitions = self.admin.partitions(topics, REQUEST_TIMEOUT);
        partitions.map_err(retry_if_transient)
    }

    /// Returns the start and end offsets of all partitions of `topics`. Topics that do not exist are omitted.
    pub(super) fn bounds(
        &mut self,
        topics: &[String],
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>> {
        let partitions = self.partitions(topics)?;
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let offsets = self.admin.offsets(&partitions, isolation, REQUEST_TIMEOUT);
        let ranges = offsets
            .map_err(retry_if_transient)?
            .into_iter()
            .map(|(first, end)| first..end);
        Ok(partitions.into_iter().zip(ranges).collect())
    }

    /// Returns the committed offsets. If `stable` is false, offsets in open transactions are ignored.
    pub(super) async fn committed(&self, partitions: Vec<TopicPartition>, stable: bool) -> Result<Offsets> {
        let group = &self.config.application_id;
        let mut client = self.cluster.group(&self.client_id(), group, Arc::new(NoopWaker))?;
        client.send(GroupRequest::FetchOffsets {
            identity: None,
            partitions,
            require_stable: stable,
        });
        let poll = || client.poll().ok_or_else(|| pending("the brokers do not respond"));
        let (_, response) = poll_to_completion(self.timer, READ_TIMEOUT, poll).await?;
        let GroupResponse::FetchOffsets(offsets) = response.map_err(retry_if_transient)? else {
            return Ok(Offsets::new());
        };
        let offsets = offsets.into_iter().filter(|offset| offset.offset >= 0);
        Ok(offsets.map(|offset| (offset.partition.clone(), offset)).collect())
    }

    /// Passes the records of these ranges to `f`, each with the index of its range.
    pub(super) async fn read(
        &self,
        ranges: &[(TopicPartition, Range<i64>)],
        isolation: Isolation,
        mut f: impl FnMut(usize, &RawRecord<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut scan = Scan::with_isolation(self.cluster, &self.config.application_id, ranges.to_vec(), isolation)?;
        while let Some(batch) = self.next_batch(&mut scan).await? {
            batch.records().try_for_each(|record| f(batch.index, &record))?;
        }
        Ok(())
    }

    pub(super) async fn next_batch(&self, scan: &mut Scan) -> AttemptResult<Option<ScanBatch>> {
        // Start-up can be cancelled only at a pause.
        self.timer.pause(Duration::ZERO).await;
        poll_to_completion(self.timer, READ_TIMEOUT, || scan.next_batch()).await
    }
}

/// Polls an operation until it ends, or makes no progress within `timeout`.
pub(super) async fn poll_to_completion<T>(
    timer: &Timer,
    timeout: Duration,
    mut poll: impl FnMut() -> AttemptResult<T>,
) -> AttemptResult<T> {
    let mut since = timer.now().elapsed;
    loop {
        match poll() {
            Err(Failure::Unfinished(pause)) => {
                timer.pause(pause).await;
                since = timer.now().elapsed;
            }
            Err(Failure::Pending(_)) if timer.now().elapsed < since + timeout => timer.pause(POLL).await,
            result => return result,
        }
    }
}
