//! The last five minutes of a few metrics, so that the web UI has charts as soon as it is opened.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
    time::Duration,
};

use super::{
    DropReason,
    assemble::partition_report,
    counters::Metrics,
    registry::{Registry, lock},
    thread::{EdgeRates, ThreadSnapshot},
};
use crate::clock::Now;

/// The sampling interval and the number of intervals. `history.js` of the web UI has the same two values.
const STEP_SECONDS: u64 = 5;
const STEPS: usize = 60;
/// A stream thread counts as blocked if it is this late in publishing its metrics.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// The metrics of an instance at one time. The counters are totals since the start of the instance.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub(crate) struct Sample {
    /// The uptime in seconds. The UI aligns the samples of instances by age, so their wall clocks need not agree.
    uptime: f64,
    processed: u64,
    /// The dropped records, without `DropReason::Superseded`, because dropping a superseded record changes no result.
    dropped: u64,
    dead_letters: u64,
    commits: u64,
    commit_seconds: f64,
    aborts: u64,
    failed_threads: u64,
    /// The number of input partitions of the running tasks. It lets the UI check whether a sum over instances covers
    /// all partitions.
    partitions: usize,
    /// The number of partitions whose lag is up to date. `lag` and `lag_seconds` cover only these partitions.
    measured: usize,
    lag: u64,
    lag_seconds: f64,
    /// The seconds of each activity, by thread index.
    #[serde(skip)]
    thread_seconds: BTreeMap<usize, Vec<(&'static str, f64)>>,
}

#[derive(Debug, Default)]
/// The samples, each with the number of its sampling interval since the start of the instance.
pub(crate) struct History(Mutex<VecDeque<(u64, Sample)>>);

impl History {
    /// Returns the samples, oldest first.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        lock(&self.0).iter().map(|(_, sample)| sample.clone()).collect()
    }
}

impl Metrics {
    /// Adds a sample to the history if one is due.
    pub(crate) fn record_history(&self, now: Now, is_paused: bool) {
        let step = now.elapsed.as_secs() / STEP_SECONDS;
        let mut samples = lock(&self.registry.history.0);
        if samples.back().is_some_and(|(last, _)| *last == step) {
            return;
        }
        if samples.len() > STEPS {
            samples.pop_front();
        }
        samples.push_back((step, self.sample(now, is_paused)));
    }

    fn sample(&self, now: Now, is_paused: bool) -> Sample {
        let (counters, unreadable) = (self.snapshot(), self.unreadable());
        let mut dropped = self.registry.globals_dropped();
        let mut sample = Sample {
            uptime: now.elapsed.as_secs_f64(),
            processed: counters.records_processed,
            dead_letters: counters.dead_letters,
            aborts: counters.aborts,
            failed_threads: counters.failed_threads,
            ..Sample::default()
        };
        for (index, thread) in self.registry.threads() {
            sample.thread_seconds.insert(index, thread.time.seconds());
            let commits = thread.commit_latency.histogram();
            sample.commits += commits.count;
            sample.commit_seconds += commits.sum_seconds;
            dropped.add(&thread.dropped);
            // A thread learns end offsets from fetch responses, so the lag of a paused or blocked thread is stale.
            let is_fetching = !is_paused && blocked_for(&thread, now.elapsed).is_none();
            let running = thread.tasks.values().filter(|task| task.is_running);
            for input in running.flat_map(|task| &task.inputs) {
                sample.partitions += 1;
                let is_current = is_fetching && unreadable.iter().all(|failure| failure.partition != input.partition);
                let report = partition_report(input, now.wall_ms);
                if let Some(lag) = report.lag_records.filter(|_| is_current) {
                    sample.measured += 1;
                    sample.lag += lag;
                    sample.lag_seconds = sample.lag_seconds.max(report.lag_seconds.unwrap_or(0.0));
                }
            }
        }
        sample.dropped = dropped.total() - dropped.of(DropReason::Superseded);
        sample
    }
}

impl Registry {
    /// Returns the number of each running stream thread, and its seconds by activity in the last one to two intervals.
    pub(crate) fn recent_thread_seconds(&self) -> Vec<(usize, BTreeMap<&'static str, f64>)> {
        let earlier = (lock(&self.history.0).iter().nth_back(1)).map(|(_, sample)| sample.thread_seconds.clone());
        let recent = |(index, thread): (usize, ThreadSnapshot)| {
            let mut seconds = BTreeMap::from_iter(thread.time.seconds());
            for (activity, before) in earlier.iter().filter_map(|all| all.get(&index)).flatten() {
                seconds.entry(activity).and_modify(|total| *total -= before);
            }
            thread.time.is_running().then_some((index + 1, seconds))
        };
        self.threads().into_iter().filter_map(recent).collect()
    }

    /// Returns the sums of the threads' rates, or `None` if no thread has measured them yet. A blocked thread has none.
    pub(crate) fn edge_rates(&self, uptime: Duration) -> Option<EdgeRates> {
        let mut sums: Option<EdgeRates> = None;
        for (_, thread) in self.threads() {
            let Some(edges) = &thread.edges else { continue };
            let sums = sums.get_or_insert_default();
            for (ends, rate) in edges.iter().filter(|_| blocked_for(&thread, uptime).is_none()) {
                *sums.entry(ends.clone()).or_default() += rate;
            }
        }
        sums
    }

    /// Returns each blocked stream thread as (thread number from 1, how long its metrics are overdue).
    pub(crate) fn blocked_threads(&self, uptime: Duration) -> Vec<(usize, Duration)> {
        let blocked = |(index, thread): (usize, ThreadSnapshot)| Some((index + 1, blocked_for(&thread, uptime)?));
        self.threads().into_iter().filter_map(blocked).collect()
    }
}

fn blocked_for(thread: &ThreadSnapshot, uptime: Duration) -> Option<Duration> {
    let age = uptime.saturating_sub(thread.next_update?);
    (age >= BLOCKED_AFTER).then_some(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_keeps_one_sample_per_step_for_five_minutes() {
        let metrics = Metrics::default();
        for elapsed in (0..=1_000).map(Duration::from_secs) {
            metrics.record_history(Now { elapsed, wall_ms: 0 }, false);
        }
        let times: Vec<f64> = metrics.registry.history.samples().iter().map(|s| s.uptime).collect();
        assert_eq!(times, (700..=1_000).step_by(5).map(f64::from).collect::<Vec<_>>());
    }
}
