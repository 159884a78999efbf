//! Exchanges the progress of an ordered topology between its instances, through one topic.
//!
//! An instance *reports* the highest time that it has seen, the committed promises of its writers, and the partitions that
//! it reads. A partition that no report lists is *unreported*: its reader is down, runs an earlier release, or cannot use the
//! topic. Such a partition gets markers, and its time is read from its offset metadata. Both ways carry the same promises, so
//! instances need not agree on one, and a lost report only delays results.

mod ages;
mod channel;
mod finish;
mod outputs;
mod peers;
mod reader;
mod report;
mod upstream;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ages::Ages;
use channel::Channel;
pub(crate) use finish::{Chain, Finished, InputTimes};
use millstream_core::internal::progress::HorizonMachine;
use outputs::Outputs;
use peers::{HEARTBEAT_INTERVAL, Peers, is_awaited};
use report::{Report, TopicReport};
pub(super) use upstream::Upstream;

use super::{
    INTERVAL,
    layout::{Input, Layout},
    shared::{Progress, SharedHorizon},
};
use crate::{
    clock::Now,
    cluster::{Admin, ClusterError, OffsetToCommit, Result, TopicPartition, internal::Waker},
    dsl::internal::{IntoOrdered, Stamp, manifest::progress_topic, mutants::is_injected},
    runtime::{io::retry::AUTHORIZATION_ERRORS, shared::blueprint::Blueprint},
    task::order::{MarkerTargets, Promise, ReportedPromises, fetched_below},
};

/// How long partitions may be unreported before they get markers. A start or a rebalance then needs none.
const MARKER_DELAY: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A shorter failure of the topic is usually part of an outage, which the client logs.
const WARNING_DELAY: Duration = Duration::from_secs(60);
/// Each other instance adds this to the time between two fetches of reports. One fetch for each report would make the
/// broker's requests grow with the square of the instances.
const PAUSE_PER_PEER: Duration = Duration::from_millis(5);
/// How often end offsets are looked up although no promise has changed, because a log can be truncated.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct ProgressExchange {
    b: Arc<Blueprint>,
    client_id: String,
    waker: Arc<dyn Waker>,
    shared: Arc<SharedHorizon>,
    cluster_id: Option<String>,
    /// The key of each input in a report. It is never looked up again, so a zombie's promises do not survive a reset.
    keys: BTreeMap<Arc<str>, u64>,
    outputs: Outputs,
    channel: Option<Channel>,
    open_at: Duration,
    /// No reports are fetched before this time.
    pub(super) receive_at: Duration,
    /// When the channel last worked or was first needed, and whether a failure since then has been logged.
    outage: Option<(Duration, bool)>,
    peers: Peers,
    ages: Ages,
    /// The last report, unless an instance may have missed it.
    sent: Option<Report>,
    unreported_since: Option<Duration>,
    /// The position of each reader in its committed offset. It counts while the partition is unreported.
    committed_positions: BTreeMap<TopicPartition, Stamp>,
    /// Whether reports have arrived since the promises were last compared with those in `progress`.
    has_unchecked_reports: bool,
    refresh_at: Duration,
    progress: Progress,
    /// Only an injected bug uses them.
    earlier_ends: BTreeMap<TopicPartition, i64>,
}

impl ProgressExchange {
    pub(super) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        shared: &Arc<SharedHorizon>,
        waker: &Arc<dyn Waker>,
    ) -> Self {
        Self {
            b: b.clone(),
            client_id: format!("{client_id}-reports"),
            waker: waker.clone(),
            shared: shared.clone(),
            cluster_id: None,
            keys: BTreeMap::new(),
            outputs: Outputs::new(b),
            channel: None,
            open_at: Duration::ZERO,
            receive_at: Duration::ZERO,
            outage: None,
            peers: Peers::default(),
            ages: Ages::default(),
            sent: None,
            unreported_since: None,
            committed_positions: BTreeMap::new(),
            has_unchecked_reports: false,
            refresh_at: Duration::ZERO,
            progress: Progress::default(),
            earlier_ends: BTreeMap::new(),
        }
    }

    pub(super) fn has_unreported_partitions(&self) -> bool {
        self.unreported_since.is_some()
    }

    pub(super) fn note_offsets(&mut self, offsets: &[OffsetToCommit]) {
        let position = |offset: &OffsetToCommit| Some((offset.partition.clone(), fetched_below(&offset.metadata)?));
        self.committed_positions = offsets.iter().filter_map(position).into_map();
    }

    /// Passes on to the readers of the outputs that the inputs have skipped updates.
    pub(super) fn pass_on_skips(&mut self, upstream: &[Upstream]) {
        let skipping = upstream.iter().flat_map(Upstream::skipping_topics);
        self.outputs.skipping_inputs = skipping.cloned().into_set();
    }

    pub(super) fn replaces_markers(&self) -> bool {
        !self.progress.markers.is_empty()
    }

    fn is_large(&self, input: &Input) -> bool {
        input.writers.is_some() && input.partitions > self.b.config.order_limits.marker_partitions
    }

    /// Receives reports, and sends one if a thread has committed promises. With `is_due`, it reports any change.
    /// `max_pause` limits how long reports are left to accumulate.
    pub(super) fn exchange(
        &mut self,
        admin: &mut dyn Admin,
        (layout, machine): (&Layout, &mut HorizonMachine),
        (is_due, max_pause): (bool, Duration),
        now: Now,
    ) {
        if now.elapsed < self.open_at {
            return;
        }
        let channel = self.channel.take().map_or_else(|| self.open(admin, layout, now), Ok);
        let exchanged = channel.and_then(|mut channel| {
            if now.elapsed >= self.receive_at {
                self.receive(&mut channel, machine, max_pause, now)?;
            }
            (self.ages).recall(machine, (&self.b, admin, &self.client_id, &self.waker), &self.keys, now);
            self.outputs.refresh(admin, &mut self.cluster_id, now.elapsed);
            self.send(&mut channel, (layout, machine), is_due, now.elapsed)?;
            Ok(channel)
        });
        self.channel = exchanged.inspect_err(|error| self.back_off(error, now.elapsed)).ok();
    }

    fn open(&mut self, admin: &mut dyn Admin, layout: &Layout, now: Now) -> Result<Channel> {
        self.outage.get_or_insert((now.elapsed, false));
        if self.keys.is_empty() {
            let names = Vec::from_iter(layout.keys().map(ToString::to_string));
            let keys = report::keys(admin, &mut self.cluster_id, &names)?;
            self.keys = layout.keys().cloned().zip(keys).into_map();
        }
        Channel::open(&self.b, admin, (&self.client_id, &self.waker), now)
    }

    fn receive(
        &mut self,
        channel: &mut Channel,
        machine: &mut HorizonMachine,
        max_pause: Duration,
        now: Now,
    ) -> Result<()> {
        for mut report in channel.receive(now.elapsed)? {
            self.ages.take(&mut report, machine, &self.keys, now);
            report.topics.retain(|key, _| self.keys.values().any(|own| own == key));
            if report.topics.is_empty() {
                report.seen_ms = -1;
            }
            for (name, key) in &self.keys {
                if let Some(time) = report.topics.get(key).and_then(|topic| topic.seen_ms) {
                    self.shared.observe_unordered_time(name, time);
                }
            }
            self.shared.observe_time(report.seen_ms, now.wall_ms);
            self.has_unchecked_reports = true;
            if self.peers.add(report, now.elapsed) {
                self.sent = None;
                self.ages.on_new_peer();
            }
            self.receive_at = now.elapsed + max_pause.min(PAUSE_PER_PEER * self.peers.others());
        }
        Ok(())
    }

    fn send(
        &mut self,
        channel: &mut Channel,
        (layout, machine): (&Layout, &HorizonMachine),
        is_due: bool,
        now: Duration,
    ) -> Result<()> {
        let Some(sent_at) = channel.ready_since() else {
            return Ok(());
        };
        // The first report of a channel is empty, and proves less than a real one.
        if self.sent.is_some()
            && let Some((_, true)) = self.outage.replace((now, false))
        {
            tracing::info!("the progress topic can be used again");
        }
        if !(self.shared.take_new_promises() || is_due) {
            return Ok(());
        }
        let report = self.describe(layout);
        let is_known = |sent: &Report| sent.topics == report.topics && sent.outputs == report.outputs;
        if !(self.sent.as_ref().is_some_and(is_known) && self.peers.know_time(report.seen_ms))
            || now >= sent_at + HEARTBEAT_INTERVAL
        {
            let ages = self.ages.describe(machine, &self.keys, now);
            channel.send(
                Report {
                    ages,
                    ..self.sent.insert(report).clone()
                },
                now,
            )?;
        }
        Ok(())
    }

    fn describe(&self, layout: &Layout) -> Report {
        let describe = |(name, input): (&Arc<str>, &Input)| {
            let position = (input.lane.filter(|_| input.writers.is_some())).map(|lane| self.shared.position_of(lane));
            let reads = input.own.iter().map(|own| own.partition);
            // A thread that has lost its tasks keeps their last promises, which must not lower those of other threads.
            let promises = self
                .shared
                .promises_by_thread(name)
                .into_iter()
                .flat_map(|mut promises| {
                    promises.retain(|promise| is_awaited(promise, input.writers.as_deref().unwrap_or_default()));
                    promises.sort_unstable();
                    report::coarsen(promises)
                });
            let mut promises = Vec::from_iter(promises);
            promises.sort_unstable();
            let mut report = TopicReport::new(reads, position.unwrap_or_default(), &promises);
            report.seen_ms = self.shared.unordered_ms(name);
            Some((*self.keys.get(name)?, report))
        };
        Report {
            seen_ms: self.shared.max_seen_ms(),
            topics: layout.iter().filter_map(describe).into_map(),
            outputs: self.outputs.describe(layout, &self.shared.completed()),
            started_ms: self.shared.started_ms(),
            finished: self.shared.finished(&self.b.config.application_id),
            ..Report::EMPTY
        }
    }

    fn back_off(&mut self, error: &ClusterError, now: Duration) {
        // The others may miss this instance's reports now, so all their partitions count as unreported.
        self.peers.expire(Duration::MAX);
        self.sent = None;
        let (since, is_logged) = self.outage.get_or_insert((now, false));
        let lasting = now.saturating_sub(*since);
        self.open_at = now + lasting.clamp(INTERVAL, MAX_BACKOFF);
        if (lasting >= WARNING_DELAY && !error.is_unreachable() || AUTHORIZATION_ERRORS.contains(&error.code))
            && !std::mem::replace(is_logged, true)
        {
            tracing::warn!(
                topic = progress_topic(&self.b.config.application_id),
                %error,
                "the progress topic cannot be used; results stay the same, but ordering costs more and has no back-pressure; \
                 check that the topic exists and has a leader, and that the application has the ACLs READ and WRITE on it"
            );
        }
    }

    /// Gives up the instance's partitions at once, in case their next reader needs markers.
    pub(super) fn close(&mut self, machine: &HorizonMachine, now: Duration) {
        let ages = Ages::default().describe(machine, &self.keys, now);
        if let Some(Err(error)) =
            (self.channel.as_mut()).map(|channel| channel.send(Report { ages, ..Report::EMPTY }, now))
        {
            tracing::debug!(%error, "could not send the last report");
        }
    }

    /// Tells the threads which partitions need markers, and where the slowest readers are.
    pub(super) fn publish_readers(&mut self, layout: &Layout, now: Duration) {
        self.peers.expire(now);
        let is_overdue = self.unreported_since.is_some_and(|since| now >= since + MARKER_DELAY);
        let (mut markers, mut has_unreported) = (MarkerTargets::new(), false);
        self.progress.slowest_readers.clear();
        for (name, input) in layout.iter().filter(|(_, input)| input.lane.is_some()) {
            let readers = self
                .peers
                .readers(self.keys.get(name).copied().unwrap_or(0), input.partitions);
            has_unreported |= readers.contains(&None);
            if self.is_large(input) {
                let unreported = (0..input.partitions).filter(|n| is_overdue && readers[*n as usize].is_none());
                markers.insert(name.clone(), unreported.collect());
            }
            let committed = |n| {
                self.committed_positions
                    .get(&TopicPartition::new(name.clone(), n))
                    .copied()
            };
            let position = |(n, reported): (i32, Option<Stamp>)| reported.or_else(|| committed(n)).unwrap_or_default();
            // A reader that reports does not commit each promise, so offsets cannot replace reports that this instance misses.
            let is_known = input.writers.is_some() && !self.peers.is_empty();
            let slowest = is_known.then(|| (0..).zip(readers).map(position).min()).flatten();
            self.progress
                .slowest_readers
                .extend(slowest.map(|stamp| (name.clone(), stamp)));
        }
        self.has_unchecked_reports |= has_unreported;
        self.unreported_since = has_unreported.then(|| self.unreported_since.unwrap_or(now));
        if *self.progress.markers != markers {
            self.progress.markers = Arc::new(markers);
        }
        self.shared.publish_progress(self.progress.clone());
    }

    pub(super) fn has_unchecked_reports(&self) -> bool {
        self.has_unchecked_reports && self.replaces_markers()
    }

    /// Passes the promises on to the threads if they can release a record, and returns whether it did.
    ///
    /// A promise is reported after its commit, so the writer's earlier records are below the `ends` that are looked up now.
    pub(super) fn apply_promises(
        &mut self,
        layout: &Layout,
        ends: impl FnOnce(&[TopicPartition]) -> Result<Vec<i64>>,
        now: Duration,
    ) -> Result<bool> {
        let (mut partitions, mut promises) = (Vec::new(), Vec::new());
        for (name, input) in layout.iter().filter(|(_, input)| self.is_large(input)) {
            let Some((key, writers)) = self.keys.get(name).zip(input.writers.as_ref()) else {
                continue;
            };
            let newest = Arc::<[Promise]>::from(self.peers.promises(*key, writers));
            // Only the slowest writer matters, but the one that seems slowest may have continued with markers.
            let is_outdated = |known: &[Promise]| match self.has_unreported_partitions() {
                true => *known != *newest,
                false => lowest(known) != lowest(&newest),
            };
            let known = input.own.first().and_then(|own| self.progress.promises.get(own));
            if now >= self.refresh_at || known.is_none_or(|known| is_outdated(&known.promises)) {
                partitions.extend_from_slice(&input.own);
                promises.resize(partitions.len(), newest);
            }
        }
        let (ends, has_changed) = (ends(&partitions)?, !partitions.is_empty());
        self.has_unchecked_reports = false;
        if now >= self.refresh_at {
            self.refresh_at = now + REFRESH_INTERVAL;
        }
        for ((partition, promises), end) in partitions.into_iter().zip(promises).zip(ends) {
            let end = if is_injected("PromiseWithoutEndOffset") { 0 } else { end };
            let end = match is_injected("EndOffsetBeforePromise") {
                true => self.earlier_ends.insert(partition.clone(), end).unwrap_or(0),
                false => end,
            };
            Arc::make_mut(&mut self.progress.promises).insert(partition, ReportedPromises { promises, end });
        }
        if has_changed {
            self.shared.publish_progress(self.progress.clone());
            self.shared.wake_threads();
        }
        Ok(has_changed)
    }

    /// Makes the next call of `apply_promises` cover all partitions, because the instance reads others now.
    pub(super) fn on_new_layout(&mut self) {
        (self.refresh_at, self.has_unchecked_reports) = (Duration::ZERO, true);
    }
}

/// Returns what limits a merge: the number of known writers, the lowest promise with its writer, and the lowest idle time.
fn lowest(promises: &[Promise]) -> impl PartialEq + use<> {
    let stamp = promises.iter().map(|promise| (promise.stamp, promise.writer)).min();
    (
        promises.len(),
        stamp,
        promises.iter().map(|promise| promise.idle_ms).min(),
    )
}
