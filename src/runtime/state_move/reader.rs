//! Blocking reads of offsets and records at start-up.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use crate::{
    cluster::{
        Admin, Cluster, ConsumerConfig, ErrorClass, Fetched, GroupRequest, GroupResponse, Isolation, OffsetToCommit,
        StartOffset, TopicPartition,
    },
    config::StreamsConfig,
    dsl::engine::RawRecord,
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        startup::Startup,
        updater::retry_if_transient,
        wake::{Park, ThreadWaker},
    },
};

const BATCH_RECORDS: usize = 1_000;

pub(super) type Offsets = BTreeMap<TopicPartition, OffsetToCommit>;

/// Reads offsets and records. Its errors have the kind `Retry` if another attempt can succeed.
pub(super) struct Reader<'a> {
    pub(super) startup: &'a Startup<'a>,
    pub(super) cluster: &'a dyn Cluster,
    pub(super) admin: &'a mut dyn Admin,
    pub(super) config: &'a StreamsConfig,
}

impl Reader<'_> {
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
    pub(super) fn committed(&self, partitions: Vec<TopicPartition>, stable: bool) -> Result<Offsets> {
        let waker = Arc::new(ThreadWaker::default());
        let group = &self.config.application_id;
        let mut client = self.cluster.group(&self.client_id(), group, waker.clone())?;
        client.send(GroupRequest::FetchOffsets {
            identity: None,
            partitions,
            require_stable: stable,
        });
        let began = self.startup.clock.now().elapsed;
        loop {
            if let Some((_, response)) = client.poll() {
                let GroupResponse::FetchOffsets(offsets) = response.map_err(retry_if_transient)? else {
                    return Ok(Offsets::new());
                };
                let offsets = offsets.into_iter().filter(|offset| offset.offset >= 0);
                return Ok(offsets.map(|offset| (offset.partition.clone(), offset)).collect());
            }
            self.wait(&waker, began)?;
        }
    }

    /// Passes the records of these ranges to `f`, each with the index of its range.
    pub(super) fn read(
        &self,
        ranges: &[(TopicPartition, Range<i64>)],
        mut f: impl FnMut(usize, &RawRecord<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut open: Vec<usize> = (0..ranges.len()).filter(|n| !ranges[*n].1.is_empty()).collect();
        if open.is_empty() {
            return Ok(());
        }
        let (waker, group) = (Arc::new(ThreadWaker::default()), &self.config.application_id);
        let config = ConsumerConfig::new(self.client_id(), self.config.isolation());
        let mut consumer = self.cluster.consumer_of(group, &config, waker.clone())?;
        for (partition, range) in open.iter().map(|index| &ranges[*index]) {
            consumer
                .assign(partition, StartOffset::At(range.start))
                .map_err(retry_if_transient)?;
        }
        let mut moved_at = self.startup.clock.now().elapsed;
        while !open.is_empty() {
            consumer.serve().map_err(retry_if_transient)?;
            let mut has_moved = false;
            for index in std::mem::take(&mut open) {
                let (partition, range) = &ranges[index];
                let mut position = range.start;
                match consumer.fetch(partition, BATCH_RECORDS) {
                    Ok(Fetched::Records(records)) => {
                        for record in (0..records.len()).map(|n| records.get(n)) {
                            (position, has_moved) = (record.offset + 1, true);
                            if record.offset < range.end {
                                f(index, &record)?;
                            }
                        }
                    }
                    Ok(Fetched::End { position: end }) => position = end,
                    Err(error) if error.class == ErrorClass::Fatal => {
                        return Err(Error::from(error).at(partition.topic.clone(), partition.partition));
                    }
                    // Records were deleted since the range was looked up.
                    Err(error) if error.class == ErrorClass::Corrupted => {
                        return Err(Error::new(ErrorKind::Retry, error.message.clone()).caused_by(error));
                    }
                    Ok(Fetched::Nothing) | Err(_) => {}
                }
                match position < range.end {
                    true => open.push(index),
                    false => consumer.unassign(partition),
                }
            }
            if has_moved && !self.startup.cancelled.load(Relaxed) {
                moved_at = self.startup.clock.now().elapsed;
            } else if !open.is_empty() {
                self.wait(&waker, moved_at)?;
            }
        }
        Ok(())
    }

    fn wait(&self, waker: &ThreadWaker, since: Duration) -> Result<()> {
        if self.startup.cancelled.load(Relaxed) || self.startup.clock.now().elapsed > since + 2 * REQUEST_TIMEOUT {
            return Err(Error::new(ErrorKind::Retry, "the brokers do not respond"));
        }
        waker.wait(Duration::from_millis(10));
        Ok(())
    }
}
