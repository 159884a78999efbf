//! Finds the *fast* records of a partition with a time of its own: those that are ahead of their Kafka timestamp while their
//! neighbours are not. Such a record waits alone, so that a wrong clock makes no other record late.

use super::warnings::is_date;

/// A record that is no further ahead has an ordinary clock.
const TOLERANCE_MS: i64 = 1_000;
/// After so many records in a row that are ahead, the others may have paused. The Kafka timestamps then advance the partition.
const NEIGHBOURS: u8 = 100;
/// From then on, a record that is further ahead than the default `max_ahead` has the time of the partition, as in a test.
const MAX_SKEW_MS: i64 = 60_000;
/// The run of a partition that has had no punctual record.
const ALL_AHEAD: u8 = NEIGHBOURS + 1;
/// The run before the first record of a partition that waits for its second anyway.
const EMPTY: u8 = NEIGHBOURS + 2;
/// The run after that first record, if it was ahead. The second decides whether it is like its neighbours.
const FIRST_AHEAD: u8 = NEIGHBOURS + 3;

/// The number of records in a row that are ahead. It depends only on the log, so a backlog gives the same answers.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// That number before `last`.
    run: u8,
    /// The offset of the last record, and whether it is ahead.
    last: Option<(i64, bool)>,
}

impl Pace {
    /// A first record has only later neighbours, so it counts as fast only if it `waits` for them anyway.
    pub fn new(waits: bool) -> Self {
        Self::resumed(if waits { EMPTY } else { ALL_AHEAD }.into())
    }

    /// Continues from [`run_below`](Self::run_below).
    pub fn resumed(run: i64) -> Self {
        Self {
            run: run.clamp(0, FIRST_AHEAD.into()) as u8,
            last: None,
        }
    }

    /// Returns the number of records in a row that are ahead, directly before `offset`.
    #[inline]
    pub fn run_below(&self, offset: i64) -> u8 {
        match self.last.filter(|(last, _)| *last != offset) {
            Some((_, true)) if self.run == EMPTY => FIRST_AHEAD,
            Some((_, true)) if self.run > NEIGHBOURS => ALL_AHEAD,
            Some((_, true)) => NEIGHBOURS.min(self.run + 1),
            Some((_, false)) => 0,
            None => self.run,
        }
    }

    /// Returns whether the next record is fast. It may be passed again.
    #[inline]
    pub fn observe(&mut self, offset: i64, event_time: i64, kafka_timestamp: i64) -> bool {
        let is_ahead = is_ahead(event_time, kafka_timestamp);
        (self.run, self.last) = (self.run_below(offset), Some((offset, is_ahead)));
        self.run != FIRST_AHEAD && self.suspects(event_time, kafka_timestamp)
    }

    /// Returns whether the last record shows that the first was not fast after all. Its time then counts from here on.
    #[inline]
    pub fn clears_first(&self) -> bool {
        self.run == FIRST_AHEAD && self.last.is_some_and(|(_, is_ahead)| is_ahead)
    }

    /// Returns whether a record is likely to be fast, for one that is read out of turn.
    #[inline]
    pub fn suspects(&self, event_time: i64, kafka_timestamp: i64) -> bool {
        is_ahead(event_time, kafka_timestamp)
            && match self.run {
                ALL_AHEAD => false,
                NEIGHBOURS => event_time - kafka_timestamp <= MAX_SKEW_MS,
                _ => true,
            }
    }

    /// Returns the time that the partition has reached with a fast record, if that advances it at all.
    pub fn reached_ms(&self, kafka_timestamp: i64) -> Option<i64> {
        (self.run == NEIGHBOURS).then_some(kafka_timestamp)
    }
}

/// Tests often leave the Kafka timestamp at zero, which says nothing.
#[inline]
fn is_ahead(event_time: i64, kafka_timestamp: i64) -> bool {
    is_date(kafka_timestamp) && event_time.saturating_sub(kafka_timestamp) > TOLERANCE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    /// Returns the offsets of the fast records. Each is observed twice, by a pace that is resumed before it.
    fn fast(mut pace: Pace, ahead_ms: impl IntoIterator<Item = i64>) -> Vec<i64> {
        let is_fast = |(offset, ms): &(i64, i64)| {
            pace = Pace::resumed(pace.run_below(*offset).into());
            let answers = [(); 2].map(|()| pace.observe(*offset, NOW_MS + ms, NOW_MS));
            assert_eq!(answers[0], answers[1]);
            answers[0]
        };
        (0..).zip(ahead_ms).filter(is_fast).map(|(offset, _)| offset).collect()
    }

    #[test]
    fn a_record_is_fast_among_punctual_ones() {
        assert_eq!(fast(Pace::new(false), [0, 1_000, 1_001, 40_000, -5, 40_000]), [2, 3, 5]);
    }

    #[test]
    fn a_partition_that_stays_ahead_has_no_fast_records() {
        assert!(fast(Pace::new(false), [3_000; 300]).is_empty());
        assert_eq!(fast(Pace::new(true), [3_000; 300]), [0]);
    }

    #[test]
    fn the_second_record_decides_about_the_first_also_after_a_restart() {
        for (second_ms, is_cleared) in [(0, false), (3_000, true)] {
            let mut first = Pace::new(true);
            assert!(first.observe(0, NOW_MS + 3_000, NOW_MS) && !first.clears_first());
            let mut restarted = Pace::resumed(first.run_below(1).into());
            assert!(restarted.suspects(NOW_MS + 3_000, NOW_MS), "the first is read again");
            assert!(!restarted.observe(1, NOW_MS + second_ms, NOW_MS));
            assert_eq!(restarted.clears_first(), is_cleared);
        }
    }

    #[test]
    fn a_long_run_after_a_punctual_record_is_fast_unless_it_is_over_a_minute_ahead() {
        for (ahead_ms, last) in [(MAX_SKEW_MS, 300), (MAX_SKEW_MS + 1, 100)] {
            let records = [0].into_iter().chain([ahead_ms; 300]);
            assert_eq!(fast(Pace::new(false), records), Vec::from_iter(1..=last));
        }
        let reached = [99, 100].map(|run| Pace::resumed(run).reached_ms(NOW_MS));
        assert_eq!(reached, [None, Some(NOW_MS)]);
    }

    #[test]
    fn a_kafka_timestamp_that_is_no_date_proves_nothing() {
        assert!(!Pace::resumed(0).observe(0, NOW_MS, 0));
    }
}
