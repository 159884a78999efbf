//! Connects the horizon's state machine to the brokers and the stream threads, and exchanges progress with other instances.

mod layout;
mod lookups;
mod reports;
mod shared;
mod timestamps;

use std::{sync::Arc, time::Duration};

use layout::Layout;
use lookups::{Lookups, end_offsets, warn};
use millstream_core::internal::progress::{BACKOFF, HorizonMachine, INTERVAL, MIN_INTERVAL, REFRESH_INTERVAL};
pub(crate) use reports::{Chain, Finished, InputTimes};
use reports::{ProgressExchange, Upstream};
use shared::Progress;
pub(crate) use shared::SharedHorizon;

use crate::{
    clock::Now,
    cluster::{Admin, Isolation, TopicPartition, internal::Waker},
    dsl::internal::{manifest::progress_topic, mutants::is_injected},
    error::{Error, ErrorKind, Result},
    runtime::{Next, io::retry::AUTHORIZATION_ERRORS, shared::blueprint::Blueprint},
};

/// Brokers log each request that they deny.
const DENIED_INTERVAL: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the horizons up to date. It runs on the state updater's thread, which may wait for brokers.
pub(crate) struct HorizonTracker {
    machine: HorizonMachine,
    lookups: Lookups,
    b: Arc<Blueprint>,
    shared: Arc<SharedHorizon>,
    upstream: Vec<Upstream>,
    progress: Option<ProgressExchange>,
    /// When to look for the progress topic. A topology without lanes needs no horizon until a reader has created that.
    dormant_until: Option<Duration>,
    /// When end offsets may next be looked up for reported promises.
    promises_at: Duration,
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
        let group = b
            .cluster
            .group(&format!("{client_id}-horizon"), &b.config.application_id, waker)?;
        Ok(Some(Self {
            machine: HorizonMachine::new(&b.topology, unordered.map(|(_, topic)| topic.name().clone())),
            lookups: Lookups::new(&b.topology, topics, group),
            b: b.clone(),
            shared,
            upstream,
            progress,
            dormant_until: is_dormant.then_some(Duration::ZERO),
            promises_at: Duration::ZERO,
        }))
    }

    pub(in crate::runtime) fn step(&mut self, admin: &mut dyn Admin, now: Now) -> Next {
        if let Some(at) = self.await_reader(admin, now.elapsed) {
            return Next::WaitUntil(at);
        }
        let (is_regular, known_ms) = (self.machine.is_regular(now.elapsed), self.machine.max_seen_ms());
        for upstream in &mut self.upstream {
            upstream.step(admin, now.elapsed);
            (upstream.times(-1)).for_each(|(_, time)| self.shared.observe_time(time, now.wall_ms));
        }
        let mut io = lookups::Io {
            admin,
            own: &mut self.lookups,
            b: &self.b,
            shared: &self.shared,
            upstream: &self.upstream,
            progress: self.progress.as_mut(),
        };
        let next = self.machine.step(&mut io, now).map_or(Next::Again, Next::WaitUntil);
        let layout = self.lookups.layout();
        let Some(progress) = self.progress.as_mut().filter(|_| !layout.is_empty()) else {
            return next;
        };
        // Markers announce a new time sooner than a report.
        let announces = self.machine.max_seen_ms() > known_ms && progress.replaces_markers();
        progress.pass_on_skips(&self.upstream);
        let is_short = self.machine.has_short_delay();
        let pace = if is_short { MIN_INTERVAL } else { INTERVAL / 2 };
        progress.exchange(admin, (layout, &mut self.machine), (is_regular || announces, pace), now);
        if is_regular {
            progress.publish_readers(layout, now.elapsed);
        }
        if progress.has_unchecked_reports() && now.elapsed >= self.promises_at {
            let ends = |partitions: &[TopicPartition]| match is_injected("PromiseAtStableOffset") {
                true => (admin.offsets(partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT))
                    .map(|bounds| bounds.into_iter().map(|(_, end)| end).collect()),
                false => end_offsets(admin, partitions, is_short),
            };
            self.promises_at = now.elapsed
                + match progress.apply_promises(layout, ends, now.elapsed).inspect_err(warn) {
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
            self.dormant_until =
                match admin.partition_counts(&[progress_topic(&self.b.config.application_id)], REQUEST_TIMEOUT) {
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
            .for_each(|progress| progress.close(&self.machine, now.elapsed));
    }
}
