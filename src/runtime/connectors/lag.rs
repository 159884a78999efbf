//! Pauses a source while the application's consumer lag on the source's topic exceeds `SourceOptions::max_lag`.

use std::time::Duration;

use super::runner::{Context, PendingRequest, take_response};
use crate::{
    cluster::{
        self, ErrorClass, Isolation, TopicPartition,
        internal::{GroupRequest, GroupResponse},
    },
    error::Result,
    runtime::REQUEST_TIMEOUT,
    task::order::processed_below,
};

const INTERVAL: Duration = Duration::from_millis(500);
/// In an ordered topology, tasks wait for the source's event time, which advances only when the source reads. A paused
/// source would deadlock with them, so it may read once whenever the lag has not changed for this long.
const ORDERED_STALL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct LagLimit {
    topic: String,
    max: u64,
    partitions: Vec<TopicPartition>,
    request: Option<PendingRequest>,
    check_at: Duration,
    /// The last known lag, and the time at which it reached that value.
    lag: Option<(u64, Duration)>,
    allows_one_read: bool,
}

impl LagLimit {
    pub(super) fn new(topic: &str, max: u64) -> Self {
        Self {
            topic: topic.to_owned(),
            max,
            ..Self::default()
        }
    }

    /// Returns whether the source must pause. An unknown lag counts as too high.
    pub(super) fn is_exceeded(&mut self, cx: &mut Context, now: Duration) -> Result<bool> {
        match self.check(cx, now) {
            Err(error) if error.class == ErrorClass::Fatal => return Err(error.into()),
            Err(error) => tracing::debug!(topic = self.topic, %error, "could not measure the lag"),
            Ok(()) => {}
        }
        Ok(!self.allows_one_read && self.lag.is_none_or(|(lag, _)| lag > self.max))
    }

    pub(super) fn record_read(&mut self) {
        self.allows_one_read = false;
    }

    fn check(&mut self, cx: &mut Context, now: Duration) -> cluster::Result<()> {
        if let Some(GroupResponse::FetchOffsets(committed)) = take_response(&mut self.request).transpose()? {
            let bounds = cx
                .admin
                .offsets(&self.partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
            let lag_of = |(partition, (first, end)): (&TopicPartition, (i64, i64))| {
                let offset = committed.iter().find(|offset| offset.partition == *partition);
                let done = offset.map_or(first, |o| processed_below(o.offset, &o.metadata).max(first));
                u64::try_from(end - done).unwrap_or(0)
            };
            let lag = self.partitions.iter().zip(bounds).map(lag_of).sum();
            let is_ordered = cx.blueprint.topology.event_time().ordering_slack().is_some();
            match self.lag.filter(|(known, _)| *known == lag) {
                Some((_, since)) if !is_ordered || now < since + ORDERED_STALL => {}
                stalled => (self.lag, self.allows_one_read) = (Some((lag, now)), stalled.is_some()),
            }
        }
        if now >= self.check_at && self.request.is_none() {
            self.check_at = now + INTERVAL;
            self.partitions = cx
                .admin
                .partitions(std::slice::from_ref(&self.topic), REQUEST_TIMEOUT)?;
            self.request = Some(cx.send(GroupRequest::fetch_offsets(self.partitions.clone())));
        }
        Ok(())
    }
}
