//! Reads the *position* (the stored progress) of one source from the application's compacted positions topic.

use std::ops::Range;

use super::{
    retry::{AttemptResult, Failure, retry_if_missing},
    scan::Scan,
};
use crate::{
    cluster::{Admin, Cluster, Isolation, TopicPartition},
    dsl::internal::HistoryPlan,
    runtime::REQUEST_TIMEOUT,
};

pub(in crate::runtime) struct PositionReader {
    application_id: String,
    /// The key of the source's records.
    source: String,
    /// The scan in progress, and the offset at which it ends.
    scan: Option<(Scan, i64)>,
    next: i64,
    /// The partition, and its offsets at the start of the last scan.
    pub(in crate::runtime) retained: Option<(TopicPartition, Range<i64>)>,
    /// The last position that has been read, with its offset.
    pub(in crate::runtime) last: Option<(i64, Vec<u8>)>,
}

impl PositionReader {
    pub(in crate::runtime) fn new(application_id: &str, source: &str) -> Self {
        Self {
            application_id: application_id.to_owned(),
            source: source.to_owned(),
            scan: None,
            next: 0,
            retained: None,
            last: None,
        }
    }

    /// Abandons the scan in progress, so that the next `poll` fetches the end offset again.
    pub(super) fn cancel(&mut self) {
        self.scan = None;
    }

    /// Succeeds once all committed positions up to the end of the topic have been read. If `end` is `ReadCommitted`, it
    /// reads to the last stable offset. It then never waits for an open transaction, but can miss the last commit.
    pub(in crate::runtime) fn poll(
        &mut self,
        cluster: &dyn Cluster,
        admin: &mut dyn Admin,
        end: Isolation,
    ) -> AttemptResult {
        self.poll_with(cluster, admin, end, |_, _| {})
    }

    /// Like `poll`, but also passes the key and value of every record to `visit`, including those of other sources.
    pub(in crate::runtime) fn poll_with(
        &mut self,
        cluster: &dyn Cluster,
        admin: &mut dyn Admin,
        end: Isolation,
        mut visit: impl FnMut(&[u8], Option<&[u8]>),
    ) -> AttemptResult {
        let (mut scan, end) = match self.scan.take() {
            Some(running) => running,
            None => {
                let topic = HistoryPlan::positions_topic(&self.application_id);
                let Some(partition) = admin.partitions(&[topic], REQUEST_TIMEOUT)?.into_iter().next() else {
                    return match end {
                        Isolation::ReadCommitted => Ok(()),
                        Isolation::ReadUncommitted => Err(super::retry::pending("the positions topic is missing")),
                    };
                };
                let bounds = admin.offsets(std::slice::from_ref(&partition), end, REQUEST_TIMEOUT);
                let (first, end) = bounds.map_err(retry_if_missing)?.first().copied().unwrap_or_default();
                self.retained = Some((partition.clone(), first..end));
                let ranges = vec![(partition, first.max(self.next)..end)];
                (Scan::new(cluster, &self.application_id, ranges)?, end)
            }
        };
        let polled = scan.poll(|_, record| {
            if record.key == Some(self.source.as_bytes()) {
                self.last = record.value.map(|value| (record.offset, value.to_vec()));
            }
            visit(record.key.unwrap_or_default(), record.value);
            self.next = record.offset + 1;
            true
        });
        match polled {
            Ok(()) => self.next = self.next.max(end),
            Err(Failure::Pending(_) | Failure::Unfinished(_)) => self.scan = Some((scan, end)),
            Err(_) => {}
        }
        polled
    }
}
