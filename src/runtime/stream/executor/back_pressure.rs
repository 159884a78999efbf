//! Keeps a thread's writers from running far ahead of the readers of an ordered topic, so that records wait in their source.
//!
//! The limit is in bytes, because one in event time would throttle a sparse backlog. It becomes a stamp beyond which lanes pause.
//! That stamp is above the slowest reader's position, so the lane for which all others wait never pauses.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    dsl::internal::Stamp,
    runtime::stream::{context::ThreadContext, tasks::TaskManager},
    task::order::SendLimit,
};

/// Sent records are counted in pieces, about this many of which make up the limit.
const PIECES: usize = 1_024;

/// The bytes in each topic that its slowest reader has not passed, by stamp.
#[derive(Default)]
pub(super) struct BackPressure(BTreeMap<Arc<str>, BTreeMap<Stamp, usize>>);

impl BackPressure {
    /// Counts what the last round has sent, and sets the limits for the next.
    pub(super) fn begin_round(&mut self, manager: &mut TaskManager, cx: &ThreadContext) {
        let Some(progress) = cx.updater.horizon.progress() else {
            return;
        };
        let max_bytes = cx.config.order_limits.bytes_ahead;
        for (topic, (stamp, bytes)) in manager
            .running()
            .flat_map(|task| task.take_sent(max_bytes.div_ceil(PIECES)))
        {
            *self.0.entry(topic.clone()).or_default().entry(stamp).or_default() += bytes;
        }
        if self.0.is_empty() {
            return;
        }
        let mut limits = BTreeMap::new();
        self.0.retain(|topic, unread| {
            let reader = progress.slowest_readers.get(topic).copied().unwrap_or(Stamp::MAX);
            unread.extract_if(..=reader, |_, _| true).for_each(drop);
            let mut sum = 0;
            let excess = unread.iter().find(|(_, bytes)| {
                sum += **bytes;
                sum > max_bytes
            });
            // Only a horizon or due work gives a stamp that names no source topic.
            let awaits_horizon = reader.topic().is_none();
            limits.extend(excess.map(|(&until, _)| (topic.clone(), SendLimit { until, awaits_horizon })));
            !unread.is_empty()
        });
        for task in manager.running_mut() {
            task.limit_lanes(|topic| limits.get(topic).copied());
        }
    }
}
