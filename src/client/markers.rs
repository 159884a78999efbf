//! Checks whether the unprocessed records of ordered repartition topics are all markers. A *marker* is a record without
//! data that reports the event time of the upstream task. Markers keep arriving, so they must not count as lag.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use super::POLL_INTERVAL;
use crate::{
    cluster::{Cluster, Consumer, ConsumerConfig, Fetched, Isolation, StartOffset, TopicPartition},
    error::Result,
    runtime::io::wake::{Park, ThreadWaker},
    task::order::is_marker,
};

/// The timeout for reading the unprocessed records. If it expires, their offsets count as lag.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// An offset range that is longer than this counts as lag without being read.
const MAX_MARKERS: i64 = 100_000;

/// Reads the unprocessed records of repartition topics. Its consumer is created on first use.
#[derive(Default)]
pub(super) struct MarkerReader {
    consumer: Option<Box<dyn Consumer>>,
    waker: Arc<ThreadWaker>,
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
        let config = ConsumerConfig::new(format!("{application_id}-progress"), Isolation::ReadUncommitted);
        let consumer = match &mut self.consumer {
            Some(consumer) => consumer,
            none => none.insert(cluster.consumer_of(application_id, &config, self.waker.clone())?),
        };
        let assigned = unread
            .iter()
            .try_for_each(|(partition, range)| consumer.assign(partition, StartOffset::At(range.start)));
        let deadline = Instant::now() + READ_TIMEOUT;
        let found = assigned.map(|()| {
            unread
                .iter()
                .all(|part| read_only_markers(consumer.as_mut(), part, &self.waker, deadline))
        });
        unread.iter().for_each(|(partition, _)| consumer.unassign(partition));
        Ok(found?)
    }
}

/// Returns whether the range was read to its end before the deadline and contains only markers.
fn read_only_markers(
    consumer: &mut dyn Consumer,
    (partition, range): &(TopicPartition, Range<i64>),
    waker: &ThreadWaker,
    deadline: Instant,
) -> bool {
    let mut next = range.start;
    while next < range.end && Instant::now() < deadline {
        match consumer.fetch(partition, 1000) {
            Ok(Fetched::Records(records)) => {
                for record in (0..records.len()).map(|n| records.get(n)) {
                    if !is_marker(record.value) {
                        return false;
                    }
                    next = record.offset + 1;
                }
            }
            Ok(Fetched::End { position }) => next = position,
            Ok(Fetched::Nothing) if consumer.serve().is_ok() => waker.wait(POLL_INTERVAL),
            // The records may have been purged since the offsets were read.
            Ok(Fetched::Nothing) | Err(_) => return false,
        }
    }
    next >= range.end
}
