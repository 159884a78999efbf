//! Makes the requests that the horizons need.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use millstream_core::internal::progress::HorizonIo;

use super::{
    INTERVAL, Layout, ProgressExchange, REFRESH_INTERVAL, REQUEST_TIMEOUT, SharedHorizon, Upstream, layout,
    timestamps::TimestampCheck,
};
use crate::{
    clock::Now,
    cluster::{
        self, Admin, Isolation, OffsetToCommit, TaskId, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse},
    },
    dsl::{
        engine::TopicRef,
        internal::{IntoOrdered, repeats},
        topology::Topology,
    },
    log_throttle,
    runtime::shared::blueprint::Blueprint,
    task::order::{HistoryPhase, Horizon, Horizons, times_seen},
};

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// How often partition counts are looked up while time advances. This is below the default `max_delay`, so that no horizon passes a new partition.
const GROWTH_INTERVAL: Duration = Duration::from_millis(800);

pub(super) struct Lookups {
    /// See [`layout::topics`].
    topics: Vec<(u32, TopicRef)>,
    group: Box<dyn GroupClient>,
    timestamps: TimestampCheck,
    /// Empty until all topics exist.
    layout: Layout,
    /// The instance's tasks at the last lookup of the layout.
    tasks: BTreeSet<TaskId>,
    layout_at: Duration,
    /// The highest time seen at that lookup.
    layout_ms: i64,
    /// The start and end offsets of repartition topics from before ordering was enabled. Checked once for unread
    /// records.
    unordered_bounds: Option<Vec<(TopicPartition, (i64, i64))>>,
    /// When to fetch the committed offsets next. `None` while that request is in flight.
    probe_at: Option<Duration>,
    /// Whether the offsets may have a time that the previous owner of a task has not reported.
    needs_probe: bool,
}

impl Lookups {
    pub(super) fn new(topology: &Topology, topics: Vec<(u32, TopicRef)>, group: Box<dyn GroupClient>) -> Self {
        Self {
            topics,
            group,
            timestamps: TimestampCheck::new(topology),
            layout: Layout::new(),
            tasks: BTreeSet::new(),
            layout_at: Duration::ZERO,
            layout_ms: -1,
            unordered_bounds: None,
            probe_at: Some(Duration::ZERO),
            needs_probe: true,
        }
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.layout
    }
}

pub(super) struct Io<'a> {
    pub(super) admin: &'a mut dyn Admin,
    pub(super) own: &'a mut Lookups,
    pub(super) b: &'a Blueprint,
    pub(super) shared: &'a SharedHorizon,
    pub(super) upstream: &'a [Upstream],
    pub(super) progress: Option<&'a mut ProgressExchange>,
}

impl HorizonIo for Io<'_> {
    fn is_finishing(&self) -> bool {
        self.b.stop.is_finishing()
    }
    fn max_seen_ms(&self) -> i64 {
        self.shared.max_seen_ms()
    }
    fn seen_at(&self, time: i64) -> Option<Duration> {
        self.shared.seen_at(time)
    }
    fn poll_time_after(&self, known_ms: i64) -> bool {
        self.shared.poll_time_after(known_ms)
    }
    fn release_future_times(&self, defers: bool, wall_ms: i64) {
        self.shared.release_future_times(defers, wall_ms);
    }
    fn unordered_ms(&self, topic: &str) -> Option<i64> {
        self.shared.unordered_ms(topic)
    }
    fn take_lookup_request(&self) -> bool {
        self.shared.take_lookup_request()
    }
    fn publish(&self, horizons: Horizons) {
        self.shared.publish(horizons);
    }
    fn uses_broker_time(&mut self, now: Duration) -> bool {
        self.own.timestamps.uses_broker_time(self.admin, now)
    }

    fn add_written_times(&self, times: &mut BTreeMap<String, i64>, common_ms: i64) {
        let (connectors, ended_ms) = (&self.b.connectors, if self.is_finishing() { common_ms } else { -1 });
        for (topic, time) in self.upstream.iter().flat_map(|upstream| upstream.times(ended_ms)) {
            times.insert(topic.clone(), time);
        }
        for topic in connectors.sources.iter().map(|source| &source.endpoint.topic) {
            if let Some(watermark) = connectors.watermark_ms(topic) {
                let time = times.entry(topic.clone()).or_insert(common_ms);
                *time = watermark.min(*time);
            }
        }
    }

    fn source_partitions(&self) -> Option<u32> {
        let sources = (self.own.layout.values()).filter(|input| input.lane.is_some() && input.writers.is_none());
        (!self.own.layout.is_empty()).then(|| sources.map(|input| input.partitions.unsigned_abs()).sum())
    }

    fn update_layout(&mut self, now: Duration) -> cluster::Result<bool> {
        if self.own.unordered_bounds.is_none() {
            self.own.unordered_bounds = Some(self.fetch_unordered_bounds().inspect_err(warn).unwrap_or_default());
        }
        let (own, tasks, seen_ms) = (&mut *self.own, self.shared.tasks(), self.shared.max_seen_ms());
        let may_pass_new_partitions =
            seen_ms > own.layout_ms && now + REFRESH_INTERVAL >= own.layout_at + GROWTH_INTERVAL;
        let application = (&self.b.topology, &*self.b.config.application_id);
        if (tasks != own.tasks || now >= own.layout_at || may_pass_new_partitions)
            && let Some(layout) = layout::look_up(self.admin, application, &own.topics, &tasks)?
        {
            (own.tasks, own.layout_at, own.layout_ms) = (tasks, now + REFRESH_INTERVAL, seen_ms);
            if layout != own.layout {
                layout::warn_of_unawaited_records(self.admin, &own.layout, &layout);
                (own.layout, own.needs_probe) = (layout, true);
                self.progress.iter_mut().for_each(|progress| progress.on_new_layout());
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn probe(&mut self, Now { elapsed: now, wall_ms }: Now) {
        while let Some((_, response)) = self.own.group.poll() {
            self.own.probe_at = Some(now + PROBE_INTERVAL - INTERVAL);
            match response {
                Ok(GroupResponse::FetchOffsets(offsets)) => {
                    offsets
                        .iter()
                        .flat_map(|o| times_seen(&o.metadata))
                        .for_each(|time| self.shared.observe_time(time, wall_ms));
                    self.warn_of_unread_unordered_topics(&offsets);
                    self.update_warm_start(&offsets);
                    self.progress
                        .iter_mut()
                        .for_each(|progress| progress.note_offsets(&offsets));
                }
                Ok(_) => {}
                Err(error) => {
                    warn(&error);
                    self.own.needs_probe = true;
                }
            }
        }
        self.own.needs_probe |= self.b.state.awaits_history()
            || (self.progress.as_deref()).is_none_or(ProgressExchange::has_unreported_partitions);
        let has_lanes = self.own.layout.values().any(|input| input.lane.is_some());
        if self.own.needs_probe && has_lanes && self.own.probe_at.take_if(|at| *at <= now).is_some() {
            self.own.needs_probe = false;
            let unordered = self
                .own
                .unordered_bounds
                .iter()
                .flatten()
                .map(|(partition, _)| partition);
            self.own.group.send(GroupRequest::fetch_offsets(
                layout::partitions(&self.own.layout).chain(unordered.cloned()).collect(),
            ));
        }
    }

    fn look_up(&mut self, time: i64, unreplicated: bool) -> cluster::Result<Horizon> {
        let sources = self.own_sources();
        let ends = end_offsets(self.admin, &sources, unreplicated)?;
        let writers = (self.own.layout.iter()).filter_map(|(name, input)| Some((name.clone(), input.writers.clone()?)));
        let (ends, writers) = (sources.into_iter().zip(ends).into_map(), writers.into_map());
        Ok(Horizon {
            time,
            ends,
            writers,
            ..Horizon::default()
        })
    }

    fn snapshot_size(&mut self, topic: &str, until_ms: i64) -> cluster::Result<Option<i64>> {
        let partitions = self.admin.partitions(&[topic.to_owned()], REQUEST_TIMEOUT)?;
        let size = end_offsets(self.admin, &partitions, false)?.into_iter().sum();
        let updates = (self.admin).offsets_since(&partitions, until_ms.saturating_add(1), REQUEST_TIMEOUT)?;
        Ok(updates.iter().all(Option::is_none).then_some(size))
    }

    fn has_new_leader(&mut self, within: Duration) -> bool {
        self.admin.has_new_leader(&self.own_sources(), within)
    }

    fn report_failure(&mut self, error: &cluster::ClusterError, now: Duration) {
        warn(error);
        self.own.layout_at = now;
    }
}

impl Io<'_> {
    fn own_sources(&self) -> Vec<TopicPartition> {
        let sources = self.own.layout.values().filter(|input| input.writers.is_none());
        Vec::from_iter(sources.flat_map(|input| &input.own).cloned())
    }

    /// Ends the warm start once all tasks of the application have processed their history. A query may need any task.
    fn update_warm_start(&self, committed: &[OffsetToCommit]) {
        if !self.b.state.awaits_history() {
            return;
        }
        let done = committed
            .iter()
            .filter(|o| HistoryPhase::of_offset(&o.metadata) == Some(HistoryPhase::Done));
        let done: BTreeSet<_> = done.map(|o| &o.partition).into_set();
        if layout::partitions(&self.own.layout).all(|partition| done.contains(&partition)) {
            tracing::info!("the history has been processed");
            self.b.state.set_awaits_history(false);
        }
    }

    fn fetch_unordered_bounds(&mut self) -> cluster::Result<Vec<(TopicPartition, (i64, i64))>> {
        let names = self
            .b
            .topology
            .plan()
            .order_plan()
            .unordered_names(&self.b.config.application_id);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let partitions = self.admin.partitions(&names, REQUEST_TIMEOUT)?;
        let bounds = self
            .admin
            .offsets(&partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
        Ok(partitions.into_iter().zip(bounds).collect())
    }

    fn warn_of_unread_unordered_topics(&mut self, committed: &[OffsetToCommit]) {
        for (unordered_partition, (first, end)) in self.own.unordered_bounds.replace(Vec::new()).unwrap_or_default() {
            let from = committed
                .iter()
                .find(|o| o.partition == unordered_partition)
                .map_or(first, |o| o.offset.max(first));
            if from < end {
                let message = "a repartition topic from before EventTime::ordered() was not read to its end, and this version does not read \
                     it; run the previous version until its lag is zero, or reset the application";
                repeats::warn(
                    &format!("{}: {message}", unordered_partition.topic),
                    format!("partition {}, offsets {from} to {end}", unordered_partition.partition),
                );
            }
        }
    }
}

/// Records of open transactions count, because they may still be committed. With a short delay, so do unreplicated ones.
pub(super) fn end_offsets(
    admin: &mut dyn Admin,
    partitions: &[TopicPartition],
    is_short: bool,
) -> cluster::Result<Vec<i64>> {
    match partitions {
        [] => Ok(Vec::new()),
        _ if is_short => admin.log_end_offsets(partitions, REQUEST_TIMEOUT),
        _ => admin.high_watermarks(partitions, REQUEST_TIMEOUT),
    }
}

pub(super) fn warn(error: &cluster::ClusterError) {
    const MESSAGE: &str = "offsets cannot be looked up, so ordered records wait for idle partitions; retrying";
    // If such an error lasts, the client, the consumer or the member reports its cause.
    if error.class == cluster::ErrorClass::Retry {
        tracing::debug!(%error, "{MESSAGE}");
    } else if let Some(left_out) = log_throttle::left_out(MESSAGE) {
        tracing::warn!(%error, left_out, "{MESSAGE}");
    }
}
