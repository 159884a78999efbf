//! Delays the horizon of the topics whose records may be later than those of others, through `sort_within` or their own
//! `max_delay`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{clock::millis, dsl::internal::IntoOrdered};

/// An event time, and how many milliseconds ago the application first saw it, at least.
pub type Age = (i64, i64);

/// The number of ages that describe the longest delay. A new instance advances in steps of that share.
const MAX_AGES: i64 = 128;

#[derive(Default)]
pub(super) struct DelayedTopics {
    /// The horizon time of each topic.
    topics: BTreeMap<String, i64>,
    /// The times that some topic has not reached, and the uptime at which each was seen. That is negative for one that another
    /// process has seen.
    times: VecDeque<(i64, i64)>,
}

impl DelayedTopics {
    pub(super) fn new(topics: impl Iterator<Item = String>) -> Self {
        Self {
            topics: topics.map(|topic| (topic, -1)).into_map(),
            times: VecDeque::new(),
        }
    }

    /// Returns the horizon time of each topic, which has the delay `delay_of`. `time` was seen `age` ago.
    pub(super) fn advance(
        &mut self,
        (time, age): (i64, Duration),
        delay_of: impl Fn(&str) -> Duration,
        now: Duration,
    ) -> BTreeMap<String, i64> {
        let now_ms = millis(now);
        if self.times.back().is_none_or(|(last, _)| *last < time) {
            self.add([(time, now_ms.saturating_sub(millis(age)))]);
        }
        let mut passed_by_all = self.times.len();
        for (topic, own_ms) in &mut self.topics {
            let delay = delay_of(topic);
            let seen_by = now_ms.saturating_sub(millis(delay));
            let passed = self.times.partition_point(|(_, at)| *at <= seen_by);
            let delayed_ms = passed.checked_sub(1).map_or(-1, |last| self.times[last].0);
            *own_ms = delayed_ms.max(if delay <= age { time } else { -1 }).max(*own_ms);
            passed_by_all = passed_by_all.min(passed);
        }
        self.times.drain(..passed_by_all.saturating_sub(1));
        self.topics.clone()
    }

    /// Keeps the times that were not seen after a later one.
    fn add(&mut self, times: impl IntoIterator<Item = (i64, i64)>) {
        for (time, at) in times {
            let index = self.times.partition_point(|(_, known)| *known <= at);
            if index.checked_sub(1).is_none_or(|before| self.times[before].0 < time) {
                let outdated = self
                    .times
                    .range(index..)
                    .take_while(|(known, _)| *known <= time)
                    .count();
                self.times.drain(index..index + outdated);
                self.times.insert(index, (time, at));
            }
        }
    }

    /// Returns a sample of the times that are still delayed, with the oldest and the newest.
    pub(super) fn ages(&self, longest: Duration, now: Duration) -> Vec<Age> {
        let step_ms = (millis(longest) / MAX_AGES).max(1);
        let all = Vec::from_iter(self.times.iter().map(|(time, at)| (*time, millis(now) - at)));
        let steps = all.chunk_by(|a, b| a.1 / step_ms == b.1 / step_ms);
        steps.filter_map(|step| step.last().copied()).collect()
    }

    pub(super) fn adopt(&mut self, ages: impl Iterator<Item = Age>, now: Duration) {
        self.add(ages.map(|(time, age_ms)| (time, millis(now).saturating_sub(age_ms.max(0)))));
    }
}
