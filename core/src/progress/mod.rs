//! Computes the *horizon* of an ordered topology: the event time up to which an idle source partition is complete.
//!
//! Suppose that some task has seen a record with time T. Producers are assumed to lag by at most `max_delay`, so after
//! that delay all records up to T are in their partitions. The horizon is then T, with the end offsets at that moment.
//! Instances share the highest time they have seen. The order thus depends neither on the
//! instances' clocks nor on the age of the data, and an unreadable partition is never mistaken for an idle one.
//!
//! In an exact topology a time counts only once the wall clock has reached it, so that a fast clock makes no other record late.
//!
//! The common horizon has the shortest `max_delay` of any source. Topics that can lag by more have their own. That of a source connector never
//! exceeds the watermark that the connector has committed. That of a source with a bound or a longer `max_delay` is delayed by that. That of a source
//! with `written_by` is what the other application reports. For such reports, the topics without a lane get a horizon too.

mod delayed;
mod io;
mod snapshots;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

pub use delayed::Age;
use delayed::DelayedTopics;
pub use io::HorizonIo;
use snapshots::Snapshots;

use crate::{
    clock::{Now, before},
    cluster::{ClusterError, Result},
    dsl::{
        internal::{IntoOrdered, mutants::is_injected},
        topology::{EventTime, TopicRef, Topology},
    },
    task::order::{Horizon, Horizons, IdleCheck},
};

pub const INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between two horizons. Each costs a request to every broker and a promise from every idle task.
pub const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// Each horizon makes every idle source task commit its offset, so a large topology has longer intervals between them.
const INTERVAL_PER_PARTITION: Duration = Duration::from_millis(5);
const LONG_DELAY: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_millis(1_500);
/// How often offsets and partition counts are looked up while time does not advance.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
pub const BACKOFF: Duration = Duration::from_millis(500);
/// How long producers may take to find a partition's new leader. Meanwhile the partition only seems idle.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(2);
/// The assumed bound on the skew between the clocks of the brokers, plus the time that a broker takes to append a record
/// after it has read its clock.
const BROKER_MARGIN: Duration = Duration::from_millis(20);

/// Returns the effective `max_delay`. If the brokers set all timestamps, a slow producer cannot write an old one.
pub fn max_delay(settings: EventTime, uses_broker_time: bool) -> Duration {
    if uses_broker_time {
        BROKER_MARGIN
    } else {
        settings.producer_delay()
    }
}

/// Decides which time the horizons have, and when end offsets are looked up for them.
#[derive(Default)]
pub struct HorizonMachine {
    settings: EventTime,
    uses_broker_time: bool,
    /// The `max_delay` and the bound of each source that has either.
    options: BTreeMap<Arc<str>, (Option<Duration>, Duration)>,
    /// The shortest such `max_delay` in a lane.
    shortest: Option<Duration>,
    delayed: DelayedTopics,
    snapshots: Snapshots,
    /// Each topic without a lane has a time of its own.
    unordered: Vec<(Arc<str>, DelayedTopics)>,
    /// The times of the topics that have their own horizon, at the last lookup.
    by_topic: BTreeMap<String, i64>,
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

impl HorizonMachine {
    /// `unordered` has the topics without a lane that need a horizon.
    pub fn new(topology: &Topology, unordered: impl Iterator<Item = Arc<str>>) -> Self {
        let (settings, plan) = (topology.event_time(), topology.plan().order_plan());
        let options = plan.timings.iter().filter_map(|(topic, timing)| {
            let bound = plan.sort_bounds.get(topic).copied();
            (timing.max_delay.or(bound)).map(|_| (topic.clone(), (timing.max_delay, bound.unwrap_or_default())))
        });
        let sources = plan
            .sources
            .iter()
            .filter_map(|topic| Some((topic, plan.timing(topic)?.max_delay)));
        let usual = settings.producer_delay();
        let shortest = sources.clone().filter_map(|(_, delay)| delay).min();
        let common = usual.min(shortest.unwrap_or(usual));
        let is_delayed = |(topic, delay): &(&TopicRef, Option<Duration>)| {
            plan.sort_bound(topic).is_some()
                || delay.unwrap_or(usual) > common
                || (*delay > Some(BROKER_MARGIN) && settings.may_use_broker_time())
        };
        let delayed = |topic: &str| DelayedTopics::new([topic.to_owned()].into_iter());
        Self {
            settings,
            options: options.into_map(),
            shortest,
            delayed: DelayedTopics::new(sources.filter(is_delayed).map(|(topic, _)| topic.name().to_string())),
            unordered: Vec::from_iter(unordered.map(|topic| (topic.clone(), delayed(&topic)))),
            snapshots: Snapshots::of(topology),
            max_seen_ms: -1,
            time: -1,
            ..Self::default()
        }
    }

    /// Returns the highest time that it has taken up.
    pub fn max_seen_ms(&self) -> i64 {
        self.max_seen_ms
    }

    /// Returns whether a step would be one of those that repeat every [`INTERVAL`].
    pub fn is_regular(&self, now: Duration) -> bool {
        now >= self.step_at
    }

    /// Returns the `max_delay` of the sources without their own.
    fn usual_delay(&self) -> Duration {
        max_delay(self.settings, self.uses_broker_time)
    }

    /// Returns the delay of the common horizon.
    fn max_delay(&self) -> Duration {
        self.usual_delay().min(self.shortest.unwrap_or(Duration::MAX))
    }

    /// Returns the longest delay of a source, if it is so long that a new instance should not wait for it again.
    fn long_delay(&self) -> Option<Duration> {
        let own = self
            .options
            .values()
            .map(|(delay, bound)| delay.unwrap_or_default().max(*bound));
        Some(own.max()?.max(self.usual_delay())).filter(|delay| *delay > LONG_DELAY)
    }

    /// Returns when the times that are still delayed were first seen, for [`adopt`](Self::adopt) in another process.
    pub fn ages(&self, now: Duration) -> Option<Vec<Age>> {
        Some(self.delayed.ages(self.long_delay()?, now))
    }

    pub fn adopt(&mut self, ages: &[Age], now: Now) {
        let is_due = |(time, _): &Age| *time <= now.wall_ms;
        self.delayed.adopt(ages.iter().copied().filter(is_due), now.elapsed);
    }

    /// Returns whether an exact topology in strict order has less than the usual default. Polling would then add much
    /// to the wait, so threads wake each other. Replication could exceed it, so the horizon has the log end offsets.
    pub fn has_short_delay(&self) -> bool {
        self.settings.is_exact()
            && self.settings.ordering_slack() == Some(Duration::ZERO)
            && self.max_delay() < EventTime::default().producer_delay()
    }

    /// Returns when to step again, or `None` for at once.
    pub fn step(&mut self, io: &mut dyn HorizonIo, now: Now) -> Option<Duration> {
        self.schedule(io, now);
        let is_regular = self.is_regular(now.elapsed);
        if is_regular {
            self.step_at = now.elapsed + INTERVAL;
            match io.update_layout(now.elapsed) {
                Ok(true) => (self.refresh_at, self.retry_at) = (now.elapsed, now.elapsed),
                Ok(false) => {}
                Err(error) => self.back_off(io, &error, now.elapsed),
            }
            io.probe(now);
        }
        let defers = self.distrusts_producers() && !io.is_finishing() && !is_injected("FastClockTrusted");
        io.release_future_times(defers, now.wall_ms);
        let listens = self.has_short_delay() && now.elapsed >= self.listen_at;
        if (listens && io.poll_time_after(self.max_seen_ms)) || is_regular {
            self.choose_next_time(io, now);
        }
        if !self.has_short_delay() {
            self.schedule(io, now);
            if is_regular || self.next_lookup() <= now.elapsed {
                self.advance(io, is_regular, now);
            }
            let lookup_at = Some(self.next_lookup()).filter(|at| *at > now.elapsed);
            return Some(lookup_at.map_or(self.step_at, |at| at.min(self.step_at)));
        }
        self.advance(io, is_regular, now);
        let due_times = self
            .upcoming_times
            .front()
            .map(|(_, at)| *at)
            .into_iter()
            .chain([self.listen_at]);
        let next = due_times
            .filter(|at| *at > now.elapsed)
            .fold(self.step_at, Duration::min);
        self.unscheduled_time.is_none().then_some(next)
    }

    fn back_off(&mut self, io: &mut dyn HorizonIo, error: &ClusterError, now: Duration) {
        io.report_failure(error, now);
        (self.step_at, self.retry_at) = (now + BACKOFF, now + BACKOFF);
    }

    fn choose_next_time(&mut self, io: &mut dyn HorizonIo, now: Now) {
        if io.max_seen_ms() > self.max_seen_ms {
            self.uses_broker_time = io.uses_broker_time(now.elapsed);
            self.listen_at = now.elapsed + (self.max_delay() / 2).clamp(MIN_INTERVAL, INTERVAL);
        }
        let last = self.upcoming_times.back().map_or(self.time, |(time, _)| *time);
        self.unscheduled_time = Some(self.target(io.max_seen_ms(), now)).filter(|target| *target > last);
    }

    fn schedule(&mut self, io: &dyn HorizonIo, now: Now) {
        if let Some(time) = self.unscheduled_time.take() {
            let seen_at = io.seen_at(time).map_or(now.elapsed, |at| at.min(now.elapsed));
            (self.upcoming_times).push_back((time, seen_at.saturating_add(self.max_delay())));
        }
    }

    fn next_lookup(&self) -> Duration {
        let due = self.upcoming_times.front().map_or(Duration::MAX, |(_, at)| *at);
        due.min(self.refresh_at).max(self.retry_at)
    }

    /// Publishes new horizons if a time has taken effect, or a refresh is due.
    fn advance(&mut self, io: &mut dyn HorizonIo, is_regular: bool, now: Now) {
        while let Some(&(time, _)) = self.upcoming_times.front().filter(|(_, at)| *at <= now.elapsed) {
            self.upcoming_times.pop_front();
            (self.time, self.refresh_at) = (time, now.elapsed);
        }
        let by_topic = self.topic_times(io, now);
        // With a short delay there are many steps. The times of the other topics can wait for the next lookup.
        let may_wait = self.shortest.is_some() && self.has_short_delay() && !is_regular;
        if io.take_lookup_request() || (by_topic != self.by_topic && !may_wait) || self.refresh_at <= now.elapsed {
            (self.by_topic, self.refresh_at) = (by_topic, now.elapsed);
        }
        let Some(partitions) = io
            .source_partitions()
            .filter(|_| now.elapsed >= self.refresh_at.max(self.retry_at))
        else {
            return;
        };
        match self.look_up(io, now) {
            Ok(None) => self.retry_at = self.step_at,
            Ok(Some(horizons)) => {
                io.publish(horizons);
                (self.refresh_at, self.retry_at) = (
                    now.elapsed + REFRESH_INTERVAL,
                    now.elapsed + self.min_interval(partitions),
                );
            }
            // The tasks report a missing topic.
            Err(error) if error.is_unknown_topic() => self.retry_at = self.step_at,
            Err(error) => self.back_off(io, &error, now.elapsed),
        }
    }

    /// Returns the least time between two horizons.
    fn min_interval(&self, partitions: u32) -> Duration {
        let interval = INTERVAL_PER_PARTITION * partitions;
        match self.has_short_delay() {
            true => Duration::ZERO,
            false => interval.min(self.max_delay().saturating_mul(2)).min(MAX_INTERVAL),
        }
    }

    /// Returns the event time up to which all input will be complete after `max_delay` has passed.
    fn target(&mut self, max_seen_ms: i64, now: Now) -> i64 {
        let (slack, delay) = (self.settings.ordering_slack().unwrap_or_default(), self.max_delay());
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
        let idle = self.settings.idle_delay()?;
        Some(round_down(before(now.wall_ms, idle.saturating_sub(delay)), idle))
    }

    /// Returns whether a producer may be behind, or have a fast clock, without making any record late.
    fn distrusts_producers(&self) -> bool {
        self.settings.is_exact() && !self.uses_broker_time
    }

    fn topic_times(&mut self, io: &dyn HorizonIo, now: Now) -> BTreeMap<String, i64> {
        let (seen, usual, producers) = (
            (self.time, self.max_delay()),
            self.usual_delay(),
            self.settings.producer_delay(),
        );
        let delay_of = |topic: &str, usual: Duration| {
            let (own, bound) = self.options.get(topic).copied().unwrap_or_default();
            let delay = own.unwrap_or(usual).max(bound);
            if io.is_finishing() { delay.min(usual) } else { delay }
        };
        let mut times = (self.delayed).advance(seen, |topic| delay_of(topic, usual), now.elapsed);
        let idle_ms = self.idle_target(producers, now);
        for (topic, delayed) in &mut self.unordered {
            let own_ms = idle_ms.max(io.unordered_ms(topic)).unwrap_or(-1);
            let seen = (own_ms.max(self.max_seen_ms), Duration::ZERO);
            times.extend(delayed.advance(seen, |topic| delay_of(topic, producers), now.elapsed));
        }
        io.add_written_times(&mut times, self.time);
        times
    }

    /// Builds the horizons with new end offsets, unless it is too early.
    fn look_up(&mut self, io: &mut dyn HorizonIo, now: Now) -> Result<Option<Horizons>> {
        let mut horizon = io.look_up(self.time, self.has_short_delay())?;
        horizon.snapshots = self.snapshots.look_up(io, now)?;
        let now = now.elapsed;
        if !self.uses_broker_time && io.has_new_leader(LEADER_CHANGE_DELAY) {
            return Ok(None);
        }
        let split_off = |(topic, time): (&String, &i64)| Horizon {
            time: *time,
            ends: horizon.ends.extract_if(.., |p, _| *p.topic == **topic).into_map(),
            writers: BTreeMap::new(),
            snapshots: horizon.snapshots.clone(),
        };
        let by_topic = self.by_topic.iter().map(split_off).collect();
        Ok(Some(Horizons {
            common: horizon,
            check: IdleCheck {
                looked_up_at: now,
                max_delay: self.usual_delay(),
                awaits_unsorted: self.distrusts_producers(),
                has_input_ended: io.is_finishing(),
            },
            unordered_check: IdleCheck {
                looked_up_at: now,
                max_delay: self.settings.producer_delay(),
                awaits_unsorted: true,
                has_input_ended: false,
            },
            short_delay: self.has_short_delay().then(|| self.max_delay()),
            by_topic,
        }))
    }
}

/// Rounds a time down to a coarse step. Each advance makes every task commit a promise.
fn round_down(time: i64, tolerance: Duration) -> i64 {
    time - time % (tolerance.as_millis() / 8).clamp(100, 1000) as i64
}
