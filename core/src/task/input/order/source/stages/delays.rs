//! Measures how long after their timestamps the records of a partition arrive, while the task has caught up with it.

use std::{collections::VecDeque, ops::RangeInclusive};

/// A measurement is forgotten after one to two such periods with records.
const PERIOD_MS: i64 = 600_000;

#[derive(Default)]
pub(in crate::task::input::order) struct Delays {
    /// The offsets of each buffered batch that was awaited at the end of the log, and when it arrived.
    arrivals: VecDeque<(RangeInclusive<i64>, i64)>,
    /// The largest delays of this period and of the one before it.
    largest_ms: [Option<i64>; 2],
    period_began_ms: i64,
}

impl Delays {
    pub(crate) fn on_arrival(&mut self, offsets: RangeInclusive<i64>, wall_ms: i64) {
        if wall_ms - self.period_began_ms > PERIOD_MS {
            (self.largest_ms, self.period_began_ms) = ([None, self.largest_ms[0]], wall_ms);
        }
        self.arrivals.push_back((offsets, wall_ms));
    }

    /// Takes the event time of the next record.
    #[inline]
    pub(crate) fn observe(&mut self, offset: i64, time: i64) {
        while let Some((offsets, wall_ms)) = self.arrivals.front() {
            if offsets.contains(&offset) && time > 0 {
                self.largest_ms[0] = self.largest_ms[0].max(Some((wall_ms - time).max(0)));
            }
            if offset <= *offsets.end() {
                break;
            }
            self.arrivals.pop_front();
        }
    }

    pub(crate) fn largest_ms(&self) -> Option<i64> {
        self.largest_ms[0].max(self.largest_ms[1])
    }

    pub(crate) fn clear(&mut self) {
        self.arrivals.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_awaited_records_count_and_they_are_forgotten_after_two_periods() {
        let mut delays = Delays::default();
        let mut arrive = |offset: i64, wall_ms, delay_ms| {
            delays.on_arrival(offset..=offset, wall_ms);
            delays.observe(offset - 1, 1);
            delays.observe(offset, wall_ms - delay_ms);
            delays.largest_ms()
        };
        let largest = [(1, 70), (2, 5), (3, 4), (4, -9)].map(|(n, ms)| arrive(10 * n, n * (PERIOD_MS + 1), ms));
        assert_eq!(largest, [70, 70, 5, 4].map(Some));
    }
}
