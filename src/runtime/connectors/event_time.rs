//! Tracks the watermarks of all splits of a source, including splits on other instances. A *split* is a part of a
//! source that is read independently. Its *watermark* is the event time up to which its messages are in Kafka.
//!
//! Each split commits its watermark to the positions topic, in the same transaction as its records. End offsets that
//! are fetched after reading a watermark therefore include all records up to that watermark.

use std::{sync::Arc, time::Duration};

use super::{position::Position, runner::Context};
use crate::{
    cluster::{StartOffset, TopicPartition, internal::Fetched},
    connect::status::{Role, SlowestSplit, StatusKey},
    dsl::internal::HistoryPlan,
    error::Result,
    log_throttle,
    runtime::{
        io::retry::{AttemptResult, Failure, retry_if_missing},
        shared::connectors::SourcePlan,
    },
};

const BATCH_RECORDS: usize = 1_000;
/// Limits the work of one step, so that tracking does not starve the splits that run on the same thread.
const BATCHES_PER_STEP: usize = 20;
const BACKOFF: Duration = Duration::from_millis(500);

pub(super) struct WatermarkTracker {
    plan: Arc<SourcePlan>,
    positions: TopicPartition,
    /// When to assign `positions` to the consumer. `None` while the partition is assigned.
    assign_at: Option<Duration>,
    /// The watermarks, in the order of `plan.splits`.
    splits: Vec<SplitWatermark>,
}

struct SplitWatermark {
    key: String,
    watermark_ms: i64,
    /// When `watermark_ms` last increased.
    since: Option<Duration>,
}

impl WatermarkTracker {
    pub(super) fn new(plan: &Arc<SourcePlan>, application_id: &str) -> Self {
        let split = |name: &String| SplitWatermark {
            key: plan.key(name),
            watermark_ms: -1,
            since: None,
        };
        Self {
            plan: plan.clone(),
            positions: TopicPartition::new(HistoryPlan::positions_topic(application_id), 0),
            assign_at: Some(Duration::ZERO),
            splits: plan.splits.iter().map(split).collect(),
        }
    }

    /// Reads new positions and updates the source's watermark. Returns whether more can be read immediately.
    pub(super) fn step(&mut self, cx: &mut Context, now: Duration) -> Result<bool> {
        let has_more = match self.read(cx, now) {
            Ok(has_more) => has_more,
            Err(Failure::Unfinished(_)) => true,
            Err(Failure::Fatal(error)) => return Err(error),
            Err(Failure::Pending(error) | Failure::Retriable(error)) => {
                const MESSAGE: &str = "the positions topic cannot be read, so event time waits; retrying";
                if let Some(left_out) = log_throttle::left_out(MESSAGE) {
                    tracing::warn!(%error, left_out, "{MESSAGE}");
                }
                cx.consumer()?.unassign(&self.positions);
                self.assign_at = Some(now + BACKOFF);
                false
            }
        };
        let all = self.splits.iter_mut().zip(&self.plan.splits);
        if let Some((slowest, name)) = all.min_by_key(|(split, _)| split.watermark_ms) {
            self.plan.set_watermark(slowest.watermark_ms);
            let key = StatusKey::new(Role::Source, &self.plan.endpoint.name, name);
            let since = *slowest.since.get_or_insert(now);
            let statuses = &cx.blueprint.metrics.registry.connectors;
            statuses.set_slowest(SlowestSplit { key, since });
        }
        Ok(has_more)
    }

    fn read(&mut self, cx: &mut Context, now: Duration) -> AttemptResult<bool> {
        let consumer = cx.consumer().map_err(Failure::Fatal)?;
        match self.assign_at {
            Some(at) if now < at => return Ok(false),
            // Watermarks never decrease, so it is safe to read old positions first.
            Some(_) => (consumer.assign(&self.positions, StartOffset::Earliest)).map_err(retry_if_missing)?,
            None => {}
        }
        self.assign_at = None;
        for _ in 0..BATCHES_PER_STEP {
            let batch = match (consumer.fetch(&self.positions, BATCH_RECORDS)).map_err(retry_if_missing)? {
                Fetched::Records(batch) if !batch.is_empty() => batch,
                _ => return Ok(false),
            };
            for record in (0..batch.len()).map(|n| batch.get(n)) {
                let split = self.splits.iter_mut().find(|s| record.key == Some(s.key.as_bytes()));
                let time = || Position::decode(record.value?)?.watermark_ms;
                if let Some(split) = split
                    && let Some(time) = time().filter(|time| *time > split.watermark_ms)
                {
                    (split.watermark_ms, split.since) = (time, Some(now));
                }
            }
        }
        Ok(true)
    }
}
