//! Computes the *horizon* of an ordered topology: the event time up to which an idle source partition is complete.
//!
//! Suppose that some task has seen a record with time T. Producers are assumed to lag by at most `max_delay`, so after
//! that delay all records up to T are in their partitions. The horizon is then T, with the end offsets at that moment.
//! Instances share the highest time they have seen (`reports`). The order thus depends neither on the
//! instances' clocks nor on the age of the data, and an unreadable partition is never mistaken for an idle one.
//!
//! In an exact topology a time counts only once the wall clock has reached it, so that a fast clock makes no other record late.
//!
//! Three kinds of topic can lag by more than `max_delay`, and have their own horizons. That of a source connector never
//! exceeds the watermark that the connector has committed. That of a sorted source is delayed by its bound. That of a source
//! with `written_by` is what the other application reports. For such reports, the topics without a lane get a horizon too.

mod delayed;
mod layout;
mod max_delay;
mod reports;
mod shared;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use delayed::DelayedTopics;
use layout::Layout;
use max_delay::MaxDelay;
pub(crate) use reports::{Chain, Finished, InputTimes};
use reports::{ProgressExchange, Upstream};
pub(crate) use shared::SharedHorizon;
use shared::{Horizons, Progress};

use crate::{
    clock::{Now, before},
    cluster::{
        self, Admin, Isolation, OffsetToCommit, TaskId, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse, Waker},
    },
    dsl::{
        engine::TopicRef,
        internal::{IntoOrdered, manifest::progress_topic, mutants::is_injected, repeats},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    log_throttle,
    runtime::{
        Next,
        io::retry::AUTHORIZATION_ERRORS,
        shared::{blueprint::Blueprint, connectors::Connectors, state_machine::StateMachine, stop_flags::StopFlags},
    },
    task::order::{HistoryPhase, Horizon, IdleCheck, time_seen},
};

const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between two horizons. Each costs a request to every broker and a promise from every idle task.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Each horizon makes every idle source task commit its offset, so a large topology has longer intervals between them.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(5);
const MAX_INTERVAL: Duration = Duration::from_millis(1_500);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// How often offsets and partition counts are looked up while time does not advance.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How often partition counts are looked up while it does. This is below the default `max_delay`, so that no horizon passes a new partition.
const GROWTH_INTERVAL: Duration = Duration::from_millis(800);
/// Brokers log each request that they deny.
const DENIED_INTERVAL: Duration = Duration::from_secs(300);
const BACKOFF: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long producers may take to find a partition's new leader. Meanwhile the partition only seems idle.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(2);

/// Keeps the horizons up to date. It runs on the state updater's thread, which may wait for brokers.
pub(crate) struct HorizonTracker {
    topology: Topology,
    /// See [`layout::topics`].
    topics: Vec<(u32, TopicRef)>,
    application_id: String,
    shared: Arc<SharedHorizon>,
    state: Arc<StateMachine>,
    connectors: Arc<Connectors>,
    stop: Arc<StopFlags>,
    sorted: DelayedTopics,
    /// Each topic without a lane has a time of its own.
    unordered: Vec<(Arc<str>, DelayedTopics)>,
    upstream: Vec<Upstream>,
    /// When to look for the progress topic. A topology without lanes needs no horizon until a reader has created that.
    dormant_until: Option<Duration>,
    /// The times of the topics that have their own horizon, at the last lookup.
    by_topic: BTreeMap<String, i64>,
    group: Box<dyn GroupClient>,
    progress: Option<ProgressExchange>,
    /// Empty until all topics exist.
    layout: Layout,
    /// The instance's tasks at the last lookup of the layout.
    tasks: BTreeSet<TaskId>,
    layout_at: Duration,
    /// The highest time seen at that lookup.
    layout_ms: i64,
    /// When end offsets may next be looked up for reported promises.
    promises_at: Duration,
    /// The start and end offsets of repartition topics from before ordering was enabled. Checked once for unread
    /// records.
    unordered_bounds: Option<Vec<(TopicPartition, (i64, i64))>>,
    /// When to fetch the committed offsets next. `None` while that request is in flight.
    probe_at: Option<Duration>,
    /// Whether the offsets may have a time that the previous owner of a task has not reported.
    needs_probe: bool,
    max_delay: MaxDelay,
    step_at: Duration,
    /// With a short delay, a new time causes a step from then on.
    listen_at: Duration,
    refresh_at: Duration,
    retry_at: Duration,
    max_seen_ms: i64,
    /// When `max_seen_ms` last increased. `None` unless the input was *live* then, that is, close to the wall clock.
    live_at: Option<Duration>,
    /// A future horizon time whose delay begins at the next step. It may be newer than the clock reading of this step.
    unscheduled_time: Option<i64>,
    /// Future horizon times, and when each takes effect.
    upcoming_times: VecDeque<(i64, Duration)>,
    time: i64,
}

impl HorizonTracker {
    /// Returns `None` if the topology has nothing to order, and no output that another application can follow.
    pub(in crate::runtime) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        shared: Arc<SharedHorizon>,
        waker: Arc<dyn Waker>,
    ) -> Result<Option<Self>> {
        let (plan, topics) = (b.topology.plan().order_plan(), layout::topics(&b.topology));
        let is_dormant = plan.lanes.is_empty();
        if is_dormant && (topics.is_empty() || !b.config.exactly_once() || b.config.group.with_kafka_streams) {
            return Ok(None);
        }
        if b.config.group.with_kafka_streams {
            let message =
                "join_kafka_streams cannot be combined with EventTime::ordered(), which Kafka Streams does not support";
            return Err(Error::new(ErrorKind::Configuration, message)
                .advised("enable ordering after the last Kafka Streams instance has left"));
        }
        b.state
            .set_awaits_history(b.topology.plan().history_plan().cut_over.is_some());
        let reports = is_dormant || b.config.reports_progress(&b.topology);
        let progress = reports.then(|| ProgressExchange::new(b, client_id, &shared, &waker));
        if progress.is_none() {
            shared.publish_progress(Progress::default());
        }
        if !is_dormant {
            shared.activate();
        }
        let upstream = Upstream::all(b, client_id, &shared, &waker)?;
        let unordered = topics.iter().filter(|(_, topic)| plan.lane_of(topic).is_none());
        let delay = b.topology.event_time().producer_delay();
        let delayed = |topic: &TopicRef| DelayedTopics::new([(topic.name().to_string(), delay)].into_iter());
        Ok(Some(Self {
            topology: b.topology.clone(),
            application_id: b.config.application_id.clone(),
            shared,
            state: b.state.clone(),
            connectors: b.connectors.clone(),
            stop: b.stop.clone(),
            sorted: DelayedTopics::new(
                plan.sort_bounds
                    .iter()
                    .map(|(topic, bound)| (topic.to_string(), *bound)),
            ),
            unordered: Vec::from_iter(unordered.map(|(_, topic)| (topic.name().clone(), delayed(topic)))),
            upstream,
            dormant_until: is_dormant.then_some(Duration::ZERO),
            by_topic: BTreeMap::new(),
            group: b
                .cluster
                .group(&format!("{client_id}-horizon"), &b.config.application_id, waker)?,
            progress,
            layout: Layout::new(),
            tasks: BTreeSet::new(),
            layout_at: Duration::ZERO,
            layout_ms: -1,
            promises_at: Duration::ZERO,
            needs_probe: true,
            unordered_bounds: None,
            probe_at: Some(Duration::ZERO),
            max_delay: MaxDelay::new(&b.topology),
            step_at: Duration::ZERO,
            listen_at: Duration::ZERO,
            refresh_at: Duration::ZERO,
            retry_at: Duration::ZERO,
            max_seen_ms: -1,
            live_at: None,
            unscheduled_time: None,
            upcoming_times: VecDeque::new(),
            time: -1,
            topics,
        }))
    }

    pub(in crate::runtime) fn step(&mut self, admin: &mut dyn Admin, now: Now) -> Next {
        if let Some(at) = self.await_reader(admin, now.elapsed) {
            return Next::WaitUntil(at);
        }
        let (is_regular, known_ms) = (now.elapsed >= self.step_at, self.max_seen_ms);
        for upstream in &mut self.upstream {
            upstream.step(admin, now.elapsed);
            (upstream.times(-1)).for_each(|(_, time)| self.shared.observe_time(time, now.wall_ms));
        }
        let next = self.step_horizon(admin, now);
        let Some(progress) = self.progress.as_mut().filter(|_| !self.layout.is_empty()) else {
            return next;
        };
        // Markers announce a new time sooner than a report.
        let announces = self.max_seen_ms > known_ms && progress.replaces_markers();
        progress.pass_on_skips(&self.upstream);
        let is_short = self.max_delay.is_short();
        let pace = if is_short { MIN_INTERVAL } else { INTERVAL / 2 };
        progress.exchange(admin, &self.layout, (is_regular || announces, pace), now);
        if is_regular {
            progress.publish_readers(&self.layout, now.elapsed);
        }
        if progress.has_unchecked_reports() && now.elapsed >= self.promises_at {
            let ends = |partitions: &[TopicPartition]| match is_injected("PromiseAtStableOffset") {
                true => (admin.offsets(partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT))
                    .map(|bounds| bounds.into_iter().map(|(_, end)| end).collect()),
                false => end_offsets(admin, partitions, is_short),
            };
            self.promises_at = now.elapsed
                + match progress
                    .apply_promises(&self.layout, ends, now.elapsed)
                    .inspect_err(warn)
                {
                    Ok(false) => Duration::ZERO,
                    Ok(true) => pace,
                    Err(_) => BACKOFF,
                };
        }
        let promises_at = progress.has_unchecked_reports().then_some(self.promises_at);
        let receive_at = Some(progress.receive_at).filter(|at| *at > now.elapsed);
        match next {
            Next::WaitUntil(at) => Next::WaitUntil(promises_at.into_iter().chain(receive_at).fold(at, Duration::min)),
            next => next,
        }
    }

    pub(in crate::runtime) fn start(&self, now: Now) {
        self.shared.start(now.wall_ms);
    }

    pub(in crate::runtime) fn has_upstream(&self) -> bool {
        !self.upstream.is_empty()
    }

    /// Returns when to look again, while the tracker is dormant.
    fn await_reader(&mut self, admin: &mut dyn Admin, now: Duration) -> Option<Duration> {
        if self.dormant_until.is_some_and(|at| at <= now) {
            self.dormant_until = match admin.partition_counts(&[progress_topic(&self.application_id)], REQUEST_TIMEOUT)
            {
                Ok(found) if !found.is_empty() => {
                    self.shared.activate();
                    None
                }
                Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) => Some(now + DENIED_INTERVAL),
                _ => Some(now + REFRESH_INTERVAL),
            };
        }
        self.dormant_until
    }

    pub(in crate::runtime) fn close(&mut self, now: Now) {
        self.progress
            .iter_mut()
            .for_each(|progress| progress.close(now.elapsed));
    }

    fn step_horizon(&mut self, admin: &mut dyn Admin, now: Now) -> Next {
        self.schedule(now);
        let is_regular = now.elapsed >= self.step_at;
        if is_regular {
            self.step_at = now.elapsed + INTERVAL;
            if self.unordered_bounds.is_none() {
                self.unordered_bounds = Some(self.fetch_unordered_bounds(admin).inspect_err(warn).unwrap_or_default());
            }
            if let Err(error) = self.update_layout(admin, now.elapsed) {
                self.back_off(&error, now.elapsed);
            }
            self.probe(now);
        }
        let defers = self.distrusts_producers() && !self.stop.is_finishing() && !is_injected("FastClockTrusted");
        self.shared.release_future_times(defers, now.wall_ms);
        let listens = self.max_delay.is_short() && now.elapsed >= self.listen_at;
        if (listens && self.shared.poll_time_after(self.max_seen_ms)) || is_regular {
            self.choose_next_time(admin, now);
        }
        if !self.max_delay.is_short() {
            self.schedule(now);
            if is_regular {
                self.advance(admin, now);
            }
            return Next::WaitUntil(self.step_at);
        }
        self.advance(admin, now);
        if self.unscheduled_time.is_some() {
            return Next::Again;
        }
        let due_times = self
            .upcoming_times
            .front()
            .map(|(_, at)| *at)
            .into_iter()
            .chain([self.listen_at]);
        Next::WaitUntil(
            due_times
                .filter(|at| *at > now.elapsed)
                .fold(self.step_at, Duration::min),
        )
    }

    fn update_layout(&mut self, admin: &mut dyn Admin, now: Duration) -> cluster::Result<()> {
        let tasks = self.shared.tasks();
        let seen_ms = self.shared.max_seen_ms();
        let may_pass_new_partitions =
            seen_ms > self.layout_ms && now + REFRESH_INTERVAL >= self.layout_at + GROWTH_INTERVAL;
        if (tasks != self.tasks || now >= self.layout_at || may_pass_new_partitions)
            && let Some(layout) = layout::look_up(admin, (&self.topology, &self.application_id), &self.topics, &tasks)?
        {
            (self.tasks, self.layout_at, self.layout_ms) = (tasks, now + REFRESH_INTERVAL, seen_ms);
            if layout != self.layout {
                layout::warn_of_unawaited_records(admin, &self.layout, &layout);
                (self.layout, self.refresh_at, self.retry_at, self.needs_probe) = (layout, now, now, true);
                self.progress.iter_mut().for_each(ProgressExchange::on_new_layout);
            }
        }
        Ok(())
    }

    fn back_off(&mut self, error: &cluster::ClusterError, now: Duration) {
        warn(error);
        self.step_at = now + BACKOFF;
        (self.retry_at, self.layout_at) = (self.step_at, now);
    }

    fn choose_next_time(&mut self, admin: &mut dyn Admin, now: Now) {
        if self.shared.max_seen_ms() > self.max_seen_ms {
            self.max_delay.check_topics(admin, now.elapsed);
            self.listen_at = now.elapsed + (self.max_delay.get() / 2).clamp(MIN_INTERVAL, INTERVAL);
        }
        let last = self.upcoming_times.back().map_or(self.time, |(time, _)| *time);
        self.unscheduled_time = Some(self.target(now)).filter(|target| *target > last);
    }

    fn schedule(&mut self, now: Now) {
        let at = now.elapsed.saturating_add(self.max_delay.get());
        self.upcoming_times
            .extend(self.unscheduled_time.take().map(|time| (time, at)));
    }

    /// Publishes new horizons if a time has taken effect, or a refresh is due.
    fn advance(&mut self, admin: &mut dyn Admin, now: Now) {
        while let Some(&(time, _)) = self.upcoming_times.front().filter(|(_, at)| *at <= now.elapsed) {
            self.upcoming_times.pop_front();
            (self.time, self.refresh_at) = (time, now.elapsed);
        }
        let by_topic = self.topic_times(now);
        if self.shared.take_lookup_request() || by_topic != self.by_topic {
            (self.by_topic, self.refresh_at) = (by_topic, now.elapsed);
        }
        if now.elapsed < self.refresh_at.max(self.retry_at) || self.layout.is_empty() {
            return;
        }
        match self.look_up(admin, now.elapsed) {
            Ok(None) => self.retry_at = self.step_at,
            Ok(Some(horizons)) => {
                self.shared.publish(horizons);
                (self.refresh_at, self.retry_at) = (now.elapsed + REFRESH_INTERVAL, now.elapsed + self.min_interval());
            }
            // The tasks report a missing topic.
            Err(error) if error.is_unknown_topic() => self.retry_at = self.step_at,
            Err(error) => self.back_off(&error, now.elapsed),
        }
    }

    /// Returns the least time between two horizons.
    fn min_interval(&self) -> Duration {
        let sources = self
            .layout
            .values()
            .filter(|input| input.lane.is_some() && input.writers.is_none());
        let interval = INTERVAL_PER_PARTITION * sources.map(|input| input.partitions.unsigned_abs()).sum();
        match self.max_delay.is_short() {
            true => Duration::ZERO,
            false => interval.min(self.max_delay.get().saturating_mul(2)).min(MAX_INTERVAL),
        }
    }

    /// Fetches the group's committed offsets unless reports replace them. Their metadata has the highest event time that each task has seen.
    fn probe(&mut self, Now { elapsed: now, wall_ms }: Now) {
        while let Some((_, response)) = self.group.poll() {
            self.probe_at = Some(now + PROBE_INTERVAL - INTERVAL);
            match response {
                Ok(GroupResponse::FetchOffsets(offsets)) => {
                    offsets
                        .iter()
                        .filter_map(|o| time_seen(&o.metadata))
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
                    self.needs_probe = true;
                }
            }
        }
        self.needs_probe |= self.state.awaits_history()
            || (self.progress.as_ref()).is_none_or(ProgressExchange::has_unreported_partitions);
        let has_lanes = self.layout.values().any(|input| input.lane.is_some());
        if self.needs_probe && has_lanes && self.probe_at.take_if(|at| *at <= now).is_some() {
            self.needs_probe = false;
            let unordered = self.unordered_bounds.iter().flatten().map(|(partition, _)| partition);
            self.group.send(GroupRequest::fetch_offsets(
                layout::partitions(&self.layout).chain(unordered.cloned()).collect(),
            ));
        }
    }

    /// Ends the warm start once all tasks of the application have processed their history. A query may need any task.
    fn update_warm_start(&self, committed: &[OffsetToCommit]) {
        if !self.state.awaits_history() {
            return;
        }
        let done = committed
            .iter()
            .filter(|o| HistoryPhase::of_offset(&o.metadata) == Some(HistoryPhase::Done));
        let done: BTreeSet<_> = done.map(|o| &o.partition).into_set();
        if layout::partitions(&self.layout).all(|partition| done.contains(&partition)) {
            tracing::info!("the history has been processed");
            self.state.set_awaits_history(false);
        }
    }

    fn fetch_unordered_bounds(&self, admin: &mut dyn Admin) -> cluster::Result<Vec<(TopicPartition, (i64, i64))>> {
        let names = self.topology.plan().order_plan().unordered_names(&self.application_id);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let partitions = admin.partitions(&names, REQUEST_TIMEOUT)?;
        let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT)?;
        Ok(partitions.into_iter().zip(bounds).collect())
    }

    fn warn_of_unread_unordered_topics(&mut self, committed: &[OffsetToCommit]) {
        for (unordered_partition, (first, end)) in self.unordered_bounds.replace(Vec::new()).unwrap_or_default() {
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

    /// Returns the event time up to which all input will be complete after `max_delay` has passed.
    fn target(&mut self, now: Now) -> i64 {
        let settings = self.topology.event_time();
        let (slack, delay) = (settings.ordering_slack().unwrap_or_default(), self.max_delay.get());
        let max_seen_ms = self.shared.max_seen_ms();
        if max_seen_ms > std::mem::replace(&mut self.max_seen_ms, max_seen_ms) {
            let is_live = slack > delay && Duration::from_millis(now.wall_ms.abs_diff(max_seen_ms)) <= slack;
            self.live_at = is_live.then_some(now.elapsed);
        }
        // After live input, let the horizon advance with the clock. Otherwise, after a pause, the first record would be
        // further ahead of the other tasks' event time than the ordering slack allows.
        let live = self
            .live_at
            .map(|at| round_down(max_seen_ms + now.elapsed.saturating_sub(at).as_millis() as i64, slack));
        (live.into_iter().chain(self.idle_target(delay, now))).fold(max_seen_ms, i64::max)
    }

    /// Returns the time that `close_when_idle` allows after `delay`.
    fn idle_target(&self, delay: Duration, now: Now) -> Option<i64> {
        let idle = self.topology.event_time().idle_delay()?;
        Some(round_down(before(now.wall_ms, idle.saturating_sub(delay)), idle))
    }

    /// Returns whether a producer may be behind, or have a fast clock, without making any record late.
    fn distrusts_producers(&self) -> bool {
        self.topology.event_time().is_exact() && !self.max_delay.uses_broker_time()
    }

    fn topic_times(&mut self, now: Now) -> BTreeMap<String, i64> {
        let elapsed_delay = match self.stop.is_finishing() {
            true => Duration::MAX,
            false => self.max_delay.get(),
        };
        let mut times = self.sorted.advance(self.time, elapsed_delay, now.elapsed);
        let idle_ms = self.idle_target(self.topology.event_time().producer_delay(), now);
        for (topic, delayed) in &mut self.unordered {
            let own_ms = idle_ms.max(self.shared.unordered_ms(topic)).unwrap_or(-1);
            times.extend(delayed.advance(own_ms.max(self.max_seen_ms), Duration::ZERO, now.elapsed));
        }
        let ended_ms = if self.stop.is_finishing() { self.time } else { -1 };
        for (topic, time) in self.upstream.iter().flat_map(|upstream| upstream.times(ended_ms)) {
            times.insert(topic.clone(), time);
        }
        for topic in self.connectors.sources.iter().map(|source| &source.endpoint.topic) {
            if let Some(watermark) = self.connectors.watermark_ms(topic) {
                let time = times.entry(topic.clone()).or_insert(self.time);
                *time = watermark.min(*time);
            }
        }
        times
    }

    /// Fetches the end offsets of the instance's source partitions, and builds the horizons, unless it is too early.
    fn look_up(&self, admin: &mut dyn Admin, now: Duration) -> cluster::Result<Option<Horizons>> {
        let sources = self.layout.values().filter(|input| input.writers.is_none());
        let sources = Vec::from_iter(sources.flat_map(|input| &input.own).cloned());
        let ends = end_offsets(admin, &sources, self.max_delay.is_short())?;
        if !self.max_delay.uses_broker_time() && admin.has_new_leader(&sources, LEADER_CHANGE_DELAY) {
            return Ok(None);
        }
        let writers = (self.layout.iter()).filter_map(|(name, input)| Some((name.clone(), input.writers.clone()?)));
        let mut horizon = Horizon {
            time: self.time,
            ends: sources.into_iter().zip(ends).into_map(),
            writers: writers.into_map(),
        };
        let split_off = |(topic, time): (&String, &i64)| Horizon {
            time: *time,
            ends: horizon.ends.extract_if(.., |p, _| *p.topic == **topic).into_map(),
            writers: BTreeMap::new(),
        };
        let by_topic = self.by_topic.iter().map(split_off).collect();
        Ok(Some(Horizons {
            common: horizon,
            check: IdleCheck {
                looked_up_at: now,
                max_delay: self.max_delay.get(),
                awaits_unsorted: self.distrusts_producers(),
                has_input_ended: self.stop.is_finishing(),
            },
            unordered_check: IdleCheck {
                looked_up_at: now,
                max_delay: self.topology.event_time().producer_delay(),
                awaits_unsorted: true,
                has_input_ended: false,
            },
            has_short_delay: self.max_delay.is_short(),
            by_topic,
        }))
    }
}

/// Records of open transactions count, because they may still be committed. With a short delay, so do unreplicated ones.
fn end_offsets(admin: &mut dyn Admin, partitions: &[TopicPartition], is_short: bool) -> cluster::Result<Vec<i64>> {
    match partitions {
        [] => Ok(Vec::new()),
        _ if is_short => admin.log_end_offsets(partitions, REQUEST_TIMEOUT),
        _ => admin.high_watermarks(partitions, REQUEST_TIMEOUT),
    }
}

/// Rounds a time down to a coarse step. Each advance makes every task commit a promise.
fn round_down(time: i64, tolerance: Duration) -> i64 {
    time - time % (tolerance.as_millis() / 8).clamp(100, 1000) as i64
}

fn warn(error: &cluster::ClusterError) {
    const MESSAGE: &str = "offsets cannot be looked up, so ordered records wait for idle partitions; retrying";
    // If such an error lasts, the client, the consumer or the member reports its cause.
    if error.class == cluster::ErrorClass::Retry {
        tracing::debug!(%error, "{MESSAGE}");
    } else if let Some(left_out) = log_throttle::left_out(MESSAGE) {
        tracing::warn!(%error, left_out, "{MESSAGE}");
    }
}
