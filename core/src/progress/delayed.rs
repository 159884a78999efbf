//! Delays the horizon of some topics, such as those with `Consumed::sort_within`, whose records may be later than `max_delay`.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::dsl::internal::IntoOrdered;

#[derive(Default)]
pub(super) struct DelayedTopics {
    /// The bound and the horizon time of each topic.
    topics: BTreeMap<String, (Duration, i64)>,
    /// The common horizon times that some topic has not reached, and when each took effect.
    times: VecDeque<(i64, Duration)>,
}

impl DelayedTopics {
    pub(super) fn new(bounds: impl Iterator<Item = (String, Duration)>) -> Self {
        Self {
            topics: bounds.map(|(topic, bound)| (topic, (bound, -1))).into_map(),
            times: VecDeque::new(),
        }
    }

    /// Returns the horizon time of each topic. The common `time` has already been delayed by `elapsed_delay`.
    pub(super) fn advance(&mut self, time: i64, elapsed_delay: Duration, now: Duration) -> BTreeMap<String, i64> {
        if self.times.back().is_none_or(|(last, _)| *last < time) {
            self.times.push_back((time, now));
        }
        let mut passed_by_all = self.times.len();
        for (bound, time) in self.topics.values_mut() {
            let delay = bound.saturating_sub(elapsed_delay);
            let passed = self.times.partition_point(|(_, at)| now.saturating_sub(*at) >= delay);
            *time = passed
                .checked_sub(1)
                .map_or(*time, |last| self.times[last].0.max(*time));
            passed_by_all = passed_by_all.min(passed);
        }
        self.times.drain(..passed_by_all.saturating_sub(1));
        let times = self.topics.iter();
        times.map(|(topic, (_, time))| (topic.clone(), *time)).into_map()
    }
}
