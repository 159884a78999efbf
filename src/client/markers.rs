//! Checks whether the unprocessed records of ordered repartition topics are all markers. A *marker* is a record without
//! data that reports the event time of the upstream task. Markers keep arriving, so they must not count as lag.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, Isolation, TopicPartition},
    error::Result,
    runtime::io::scan::BlockingScan,
    task::order::{is_marker, stamp_time},
};

/// The timeout for reading the unprocessed records. If it expires, their offsets count as lag.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// An offset range that is longer than this counts as lag without being read.
const MAX_MARKERS: i64 = 100_000;

/// Reads the unprocessed records of repartition topics. Its consumer is created on first use.
#[derive(Default)]
pub(super) struct MarkerReader {
    scan: Option<BlockingScan>,
}

impl MarkerReader {
    /// Returns whether there are only markers in these ranges.
    pub(super) fn contains_only_markers(
        &mut self,
        cluster: &dyn Cluster,
        application_id: &str,
        unread: &[(TopicPartition, Range<i64>)],
    ) -> Result<bool> {
        if unread.iter().any(|(_, range)| range.end - range.start > MAX_MARKERS) {
            return Ok(false);
        }
        self.read(cluster, application_id, unread, is_marker)
    }

    /// Returns `None` if there are only markers in these ranges. Otherwise it returns the time of the latest stamp among the
    /// records that it could read in time, or -1.
    pub(super) fn latest_record(
        &mut self,
        cluster: &dyn Cluster,
        application_id: &str,
        unread: &[(TopicPartition, Range<i64>)],
    ) -> Result<Option<i64>> {
        let mut latest = None;
        let is_complete = self.read(cluster, application_id, unread, |value| {
            latest = latest.max((!is_marker(value)).then(|| stamp_time(value).unwrap_or(-1)));
            true
        })?;
        Ok(latest.or((!is_complete).then_some(-1)))
    }

    /// Returns whether all values were read in time, and `visit` has returned true for each.
    fn read(
        &mut self,
        cluster: &dyn Cluster,
        application_id: &str,
        unread: &[(TopicPartition, Range<i64>)],
        mut visit: impl FnMut(Option<&[u8]>) -> bool,
    ) -> Result<bool> {
        let scan = match &mut self.scan {
            Some(scan) => scan,
            none => none.insert(BlockingScan::new(
                &format!("{application_id}-progress"),
                Isolation::ReadUncommitted,
                |config, waker| cluster.consumer_of(application_id, config, waker),
            )?),
        };
        let assigned = unread
            .iter()
            .try_for_each(|(partition, range)| scan.consumer.assign_range(partition, range.clone()));
        let deadline = Instant::now() + READ_TIMEOUT;
        let found = assigned.map(|()| {
            let read: Result<bool> = scan.read(&mut unread.to_vec(), READ_TIMEOUT, |_, batch| {
                Ok(batch.fetched().all(|record| visit(record.value)) && Instant::now() < deadline)
            });
            // The records may have been purged since the offsets were read.
            read.unwrap_or(false)
        });
        unread
            .iter()
            .for_each(|(partition, _)| scan.consumer.unassign(partition));
        Ok(found?)
    }
}
